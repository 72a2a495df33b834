//! Parses DESCRIBE, and those forms of SHOW that list the catalog.

use raftduck_model::access::Securable;
use raftduck_model::catalog::{ObjectName, QualifiedName};
use raftduck_model::ident::literal;

use super::access::{CURRENT_USER, Objects};
use super::parser::Parser;
use super::{HeadError, ParsedStatement};
use crate::token::Kind;

/// The forms of SHOW that are queries of system tables.
const LISTS: [(&[&str], &str); 7] = [
    (
        &["ALL", "TABLES"],
        "SELECT database_name AS database, schema_name AS schema, table_name AS name, \
         list(column_name ORDER BY column_index) AS column_names, list(data_type ORDER BY column_index) AS column_types, \
         database_name = 'temp' AS temporary FROM system.duckdb_columns GROUP BY 1, 2, 3 ORDER BY 1, 2, 3",
    ),
    (
        &["SCHEMAS"],
        "SELECT database_name, schema_name, schema_name = current_schema() AS current FROM system.duckdb_schemas ORDER BY 2",
    ),
    (&["DATABASES"], "SELECT current_database() AS database_name"),
    (&["ROLES"], "FROM raftduck.roles ORDER BY name"),
    (&["USERS"], "FROM raftduck.roles WHERE can_login ORDER BY name"),
    (&["TOKENS"], "FROM raftduck.tokens ORDER BY ALL"),
    (&["POLICIES"], "FROM raftduck.policies ORDER BY ALL"),
];

impl Parser<'_> {
    /// Parses the rest of a SHOW after its first word, if it lists the catalog.
    pub(super) fn show_catalog(&mut self) -> Result<Option<ParsedStatement>, HeadError> {
        let statement = if let Some((_, query)) = LISTS.into_iter().find(|(words, _)| self.take_words(words)) {
            ParsedStatement::Select { text: query.to_owned(), explain: None }
        } else if self.take_words(&["CREATE", "TABLE"]) {
            ParsedStatement::Describe { table: self.object_name()?, as_sql: true }
        } else if self.take("GRANTS") {
            ParsedStatement::Select { text: self.grants_query()?, explain: None }
        } else if self.take("TABLES") {
            ParsedStatement::ShowTables { schema: if self.take("FROM") { Some(self.schema_name()?) } else { None } }
        } else {
            return Ok(None);
        };
        self.end(statement).map(Some)
    }

    /// `[ON objects] [FOR role]`. A role's grants include those that it inherits.
    fn grants_query(&mut self) -> Result<String, HeadError> {
        let mut sql = "FROM raftduck.grants WHERE true".to_owned();
        if self.take("ON") {
            let schema = |name: &str| {
                Some(name).filter(|name| !name.eq_ignore_ascii_case("public")).unwrap_or("main").to_owned()
            };
            let is = |on: Securable| format!("(kind, object) = ({}, {})", literal(on.kind()), literal(&on.name()));
            let named = |kind, name: ObjectName| match &name.schema {
                Some(written) => is(Securable::object(kind, &QualifiedName::new(schema(written).as_str(), name.name))),
                None => format!("ends_with('.' || object, lower({}))", literal(&format!(".{}", name.name))),
            };
            let conditions: Vec<_> = match self.objects()? {
                Objects::Named(kind, names) => names.into_iter().map(|name| named(kind, name)).collect(),
                Objects::Schemas(names) => names.iter().map(|name| is(Securable::schema(&schema(name)))).collect(),
                Objects::Other(all) => all.into_iter().map(is).collect(),
                Objects::AllIn(..) | Objects::Future { .. } => {
                    return Err(self.refuse("this SHOW", "query raftduck.grants"));
                }
            };
            sql += &format!(" AND ({})", conditions.join(" OR "));
        }
        if self.take("FOR") {
            let role = self.role().map(|role| if role == CURRENT_USER { role } else { literal(&role) })?;
            sql += &format!(
                " AND (grantee = {role} OR grantee IN (SELECT unnest(inherits) FROM raftduck.roles WHERE name = {role}))"
            );
        }
        Ok(sql + " ORDER BY ALL")
    }

    /// Parses the rest of a DESCRIBE after its first word.
    pub(super) fn describe(&mut self) -> Result<ParsedStatement, HeadError> {
        self.take("TABLE");
        if self.is_query() {
            return Ok(ParsedStatement::Select { text: self.text.to_owned(), explain: None });
        }
        if self.peek().is_some_and(|token| token.kind == Kind::Text)
            || self.next_token().is_some_and(|it| it.is_symbol('('))
        {
            // A path, or a table function.
            return Ok(ParsedStatement::Select { text: format!("DESCRIBE FROM {}", self.rest()), explain: None });
        }
        let table = self.object_name()?;
        self.end(ParsedStatement::Describe { table, as_sql: false })
    }
}
