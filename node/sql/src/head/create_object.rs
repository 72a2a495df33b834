//! Parses CREATE of schemas, views, macros and indexes, and the words that every CREATE may have.

use raftduck_model::catalog::{Macro, MacroOverload, MacroParameter, ObjectName, SchemaName};

use super::catalog::{CatalogStatement, Existing};
use super::parser::Parser;
use super::{HeadError, ParsedStatement};

/// Calls are matched with every overload and parameter.
const MACRO_PARTS: usize = 256;

/// PostgreSQL's kinds of objects that do not exist here, with what to do instead.
const MISSING: &[(&str, &str)] = &[
    (
        "TRIGGER CONSTRAINT EVENT RULE",
        "use a default, a generated column, a CHECK or a materialized view, or follow changes()",
    ),
    ("PROCEDURE LANGUAGE", "run the statements from the application, or by a schedule"),
    ("AGGREGATE OPERATOR CAST", "use CREATE MACRO name(parameters) AS expression"),
    ("TEXT", "there is no full-text search: use ILIKE or a regular expression"),
    ("FOREIGN SERVER SUBSCRIPTION", "CREATE SOURCE copies the tables of another database"),
    ("PUBLICATION", "follow a table with changes()"),
    ("STATISTICS TABLESPACE", "workers manage their statistics and volumes: leave it out"),
];

/// The words between CREATE and the kind of object.
#[derive(Clone, Copy)]
pub(super) struct Modifiers {
    or_replace: bool,
    is_temporary: bool,
}

impl Parser<'_> {
    pub(super) fn modifiers(&mut self) -> Modifiers {
        let or_replace = self.take_words(&["OR", "REPLACE"]);
        let is_temporary =
            ["TEMP", "TEMPORARY"].iter().any(|word| self.take(word) || self.take_words(&["LOCAL", word]));
        // It only permits losing rows.
        self.take("UNLOGGED");
        Modifiers { or_replace, is_temporary }
    }

    /// Parses `[IF NOT EXISTS] name`. A temporary object gets the schema `temp`.
    pub(super) fn new_name(&mut self, modifiers: Modifiers) -> Result<(ObjectName, Existing), HeadError> {
        let (existing, at) = (self.existing(modifiers)?, self.at);
        let mut name = self.object_name()?;
        if modifiers.is_temporary {
            let schema = name.schema.replace("temp".to_owned()).as_deref().map(SchemaName::from).unwrap_or_default();
            if !schema.is_main() && !schema.is_temporary_alias() {
                self.at = at;
                return Err(self.refuse("a temporary object in another schema", "leave the schema out"));
            }
        }
        Ok((name, existing))
    }

    fn existing(&mut self, modifiers: Modifiers) -> Result<Existing, HeadError> {
        match (modifiers.or_replace, self.take_words(&["IF", "NOT", "EXISTS"])) {
            (false, false) => Ok(Existing::Fail),
            (false, true) => Ok(Existing::Keep),
            (true, false) => Ok(Existing::Replace),
            (true, true) => Err(self.refuse("OR REPLACE with IF NOT EXISTS", "leave one of them out")),
        }
    }

    /// Parses the rest of a CREATE after its modifiers, if it is of one of this module's kinds.
    pub(super) fn create_object(&mut self, modifiers: Modifiers) -> Result<Option<ParsedStatement>, HeadError> {
        let statement = if !modifiers.is_temporary && self.take("SCHEMA") {
            let existing = self.existing(modifiers)?;
            CatalogStatement::CreateSchema { name: self.schema_name()?, existing }
        } else if self.take("VIEW") {
            let ((name, existing), aliases) = (self.new_name(modifiers)?, self.column_aliases()?);
            let is_invoker = self.take("WITH") && self.view_options(true)?.unwrap_or(false);
            self.expect_word("AS")?;
            if !self.is_query() && !self.is("DESCRIBE") && !self.is("SUMMARIZE") {
                return Err(self.syntax_error("a query"));
            }
            CatalogStatement::CreateView {
                name,
                aliases,
                sql: self.text_until("a query", |_| false)?,
                existing,
                is_invoker,
            }
        } else if !modifiers.is_temporary && self.take_words(&["MATERIALIZED", "VIEW"]) {
            return self.create_materialized_view(modifiers).map(Some);
        } else if self.take("MACRO") || self.take("FUNCTION") {
            let (name, existing) = self.new_name(modifiers)?;
            CatalogStatement::CreateMacro { name, definition: self.macro_definition()?, existing }
        } else if self.take("SEQUENCE") {
            let (name, existing) = self.new_name(modifiers)?;
            let sequence = self.new_sequence()?;
            return self.end(ParsedStatement::CreateSequence { name, sequence, existing }).map(Some);
        } else if self.take("TYPE") {
            return self.create_type(modifiers).map(Some);
        } else if self.take("DOMAIN") {
            return self.create_domain(modifiers).map(Some);
        } else if self.take("EXTENSION") {
            self.create_extension()?
        } else if let Some((kind, advice)) = self.refused(MISSING) {
            return Err(self.refuse(&format!("CREATE {kind}"), advice));
        } else if self.take("INDEX") {
            self.create_index(false)?
        } else if self.take_phrase("UNIQUE INDEX") {
            self.create_index(true)?
        } else {
            return Ok(None);
        };
        self.end(statement.into()).map(Some)
    }

    /// Migrations begin with these, mostly to make UUIDs.
    fn create_extension(&mut self) -> Result<CatalogStatement, HeadError> {
        self.take_phrase("IF NOT EXISTS");
        let name = self.name("an extension's name")?;
        if ["timescaledb", "timescaledb_toolkit"].iter().any(|known| name.eq_ignore_ascii_case(known)) {
            self.at = self.tokens.len();
            let notice = "CREATE EXTENSION has no effect: TimescaleDB's common functions are built in";
            return Ok(CatalogStatement::Ignored { tag: "CREATE EXTENSION", notice });
        }
        let built_in = ["pg_stat_statements", "pgcrypto", "plpgsql", "uuid-ossp"];
        if !built_in.iter().any(|known| name.eq_ignore_ascii_case(known)) {
            return Err(self
                .refuse(&format!("the extension {name:.60}"), "there are no extensions: use the built-in functions"));
        }
        self.at = self.tokens.len();
        let notice = "CREATE EXTENSION has no effect: gen_random_uuid() and pg_stat_statements are built in";
        Ok(CatalogStatement::Ignored { tag: "CREATE EXTENSION", notice })
    }

    /// Parses `(a, b)`, if it follows.
    pub(super) fn column_aliases(&mut self) -> Result<Vec<String>, HeadError> {
        if !self.take_symbol('(') {
            return Ok(Vec::new());
        }
        let names = self.comma_separated(|parser| parser.name("a column's name"))?;
        self.expect_symbol(')', "',' or ')'")?;
        Ok(names)
    }

    fn macro_definition(&mut self) -> Result<Macro, HeadError> {
        let (kinds, overloads): (Vec<bool>, Vec<MacroOverload>) =
            self.comma_separated(Self::overload)?.into_iter().unzip();
        let is_table = kinds.contains(&true);
        if is_table && kinds.contains(&false) {
            return Err(self.refuse("a macro that is both a value and a table", "create two macros"));
        }
        let mut counts: Vec<usize> = overloads.iter().map(|overload| overload.parameters.len()).collect();
        counts.sort_unstable();
        counts.dedup();
        if counts.len() < overloads.len() {
            return Err(self.refuse("overloading by type", "give each overload another number of parameters"));
        }
        Ok(Macro { is_table, overloads })
    }

    /// Parses `(parameters) AS [TABLE] body`. Also returns whether it is a table.
    fn overload(&mut self) -> Result<(bool, MacroOverload), HeadError> {
        self.expect_symbol('(', "'(' and the parameters")?;
        let mut parameters: Vec<MacroParameter> = Vec::new();
        while !self.take_symbol(')') {
            let (at, parameter) = (self.at, self.macro_parameter()?);
            let expected = if parameters.len() >= MACRO_PARTS {
                "')' after at most 256 parameters"
            } else if parameters.iter().any(|other| other.name.eq_ignore_ascii_case(&parameter.name)) {
                "a name that no other parameter has"
            } else if parameter.default.is_none() && parameters.last().is_some_and(|last| last.default.is_some()) {
                "a parameter with a default, like the one before"
            } else {
                parameters.push(parameter);
                self.take_symbol(',');
                continue;
            };
            self.at = at;
            return Err(self.syntax_error(expected));
        }
        if self.is("RETURNS") || self.is("LANGUAGE") {
            return Err(self.refuse("a stored function", "use CREATE MACRO name(parameters) AS expression"));
        }
        self.expect_word("AS")?;
        let is_table = self.take("TABLE");
        // A query has commas of its own.
        let is_end = |parser: &mut Self| {
            parser.take_symbol(',') && (!is_table || parser.skip("").is_ok() && parser.take_words(&["AS", "TABLE"]))
        };
        Ok((is_table, MacroOverload { parameters, body: self.text_until("the macro's body", is_end)? }))
    }

    fn macro_parameter(&mut self) -> Result<MacroParameter, HeadError> {
        let name = self.name("a parameter's name")?;
        let is_end = |parser: &mut Self| parser.take_symbol(',') || parser.take_symbol(')');
        let assigns = |parser: &mut Self| {
            parser.take_symbol(':') && parser.take_symbol('=') || parser.take_symbol('=') && parser.take_symbol('>')
        };
        let kind = self.text_until("a type", |parser| is_end(parser) || assigns(parser)).ok();
        let default = if assigns(self) { Some(self.text_until("a default", is_end)?) } else { None };
        Ok(MacroParameter { name, kind, default })
    }

    /// Reads at least one token, up to the end or to where `is_end` holds outside of brackets. It may look ahead.
    pub(super) fn text_until(
        &mut self,
        expected: &'static str,
        is_end: impl Fn(&mut Self) -> bool,
    ) -> Result<String, HeadError> {
        let start = self.offset();
        while self.peek().is_some() && !is_end(&mut Self { ..*self }) {
            self.skip(expected)?;
        }
        let text = self.text.get(start..self.previous_end()).filter(|text| !text.is_empty());
        text.map(str::to_owned).ok_or(self.syntax_error(expected))
    }
}
