//! Parses constraints and indexes.

use raftduck_model::catalog::ObjectName;
use raftduck_model::table::{Index, IndexKey};

use super::parser::Parser;
use super::{CatalogStatement, HeadError};

/// A constraint or index as it is written. Its expressions have the names of columns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConstraintClause {
    pub name: Option<String>,
    /// Empty for a check and an index.
    pub columns: Vec<String>,
    pub kind: ClauseKind,
    /// Those of [`OPTIONS`] that it has.
    pub options: Vec<&'static str>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClauseKind {
    PrimaryKey,
    Unique,
    Check(String),
    /// Without columns, it refers to the primary key.
    References {
        table: ObjectName,
        columns: Vec<String>,
    },
    Index(Index),
}

/// In the order in which PostgreSQL writes them.
#[rustfmt::skip]
const OPTIONS: &[&str] = &[
    "MATCH FULL", "ON UPDATE CASCADE", "ON UPDATE RESTRICT", "ON UPDATE SET NULL", "ON UPDATE SET DEFAULT",
    "ON DELETE CASCADE", "ON DELETE RESTRICT", "ON DELETE SET NULL", "ON DELETE SET DEFAULT", "DEFERRABLE",
    "INITIALLY DEFERRED", "NOT VALID", "NOT ENFORCED",
];
/// They say what holds anyway.
#[rustfmt::skip]
const DEFAULT_OPTIONS: &[&str] = &[
    "MATCH SIMPLE", "ON UPDATE NO ACTION", "ON DELETE NO ACTION", "NOT DEFERRABLE", "INITIALLY IMMEDIATE", "NO INHERIT",
];

impl Parser<'_> {
    /// Parses a constraint, if one follows. `column` is that in whose definition it stands.
    pub(super) fn constraint(&mut self, column: Option<&str>) -> Result<Option<ConstraintClause>, HeadError> {
        let start = self.at;
        let name = self.take("CONSTRAINT").then(|| self.name("a constraint's name")).transpose()?;
        let key = |parser: &mut Self| match column {
            Some(column) => Ok(vec![column.to_owned()]),
            None => parser.expect_symbol('(', "'(' and the columns").and_then(|()| parser.names()),
        };
        let (columns, kind) = if self.take_phrase("PRIMARY KEY") {
            (key(self)?, ClauseKind::PrimaryKey)
        } else if self.take("UNIQUE") {
            self.nulls_distinct()?;
            (key(self)?, ClauseKind::Unique)
        } else if self.take("CHECK") {
            self.expect_symbol('(', "'(' and a condition")?;
            let condition = self.text_until("a condition", |parser| parser.take_symbol(')'))?;
            self.expect_symbol(')', "')'")?;
            (Vec::new(), ClauseKind::Check(condition))
        } else if self.take_phrase("FOREIGN KEY") || self.is("REFERENCES") {
            let own = key(self)?;
            self.expect_word("REFERENCES")?;
            (own, ClauseKind::References { table: self.object_name()?, columns: self.column_aliases()? })
        } else if name.is_some() && column.is_none() {
            return Err(self.refuse("this constraint", "there are PRIMARY KEY, UNIQUE, CHECK and FOREIGN KEY"));
        } else {
            self.at = start;
            return Ok(None);
        };
        self.index_storage()?;
        let mut found = Vec::new();
        while let Some(option) = OPTIONS.iter().chain(DEFAULT_OPTIONS).find(|option| self.take_phrase(option)) {
            found.push(*option);
        }
        if found.contains(&"NOT ENFORCED") && !matches!(kind, ClauseKind::References { .. }) {
            return Err(self.refuse("NOT ENFORCED for anything but a foreign key", "leave the constraint out"));
        }
        let options = OPTIONS.iter().copied().filter(|option| found.contains(option)).collect();
        Ok(Some(ConstraintClause { name, columns, kind, options }))
    }

    /// Parses the rest of a CREATE INDEX after these words.
    pub(super) fn create_index(&mut self, is_unique: bool) -> Result<CatalogStatement, HeadError> {
        self.take("CONCURRENTLY");
        let if_not_exists = self.take_phrase("IF NOT EXISTS");
        let name = if self.is("ON") { None } else { self.dotted_name("an index's name")?.pop() };
        self.expect_word("ON")?;
        let table = self.table_name()?;
        let method = if self.take("USING") { self.name("a method")?.to_ascii_lowercase() } else { "btree".to_owned() };
        self.expect_symbol('(', "'(' and the index's columns")?;
        let keys = self.comma_separated(Self::index_key)?;
        self.expect_symbol(')', "',' or ')'")?;
        self.index_storage()?;
        let predicate = self.take("WHERE").then(|| self.text_until("a condition", |_| false)).transpose()?;
        let kind = ClauseKind::Index(Index { is_unique, method, keys, predicate });
        let index = ConstraintClause { name, columns: Vec::new(), kind, options: Vec::new() };
        Ok(CatalogStatement::CreateIndex { table, index, if_not_exists })
    }

    fn index_key(&mut self) -> Result<IndexKey, HeadError> {
        let ends_key = |parser: &mut Self| parser.take_symbol(',') || parser.take_symbol(')');
        // A collation is a part of the expression, since it decides which values are equal.
        let begins_options = |parser: &mut Self| {
            let is_class = parser.peek().is_some_and(|token| token.text.ends_with("_ops"));
            is_class || ["ASC", "DESC", "NULLS"].iter().any(|word| parser.is(word))
        };
        let first = self.at;
        let expression = self.text_until("a column or an expression", |parser| {
            parser.at > first && begins_options(parser) || ends_key(parser)
        })?;
        Ok(IndexKey { expression, options: self.text_until("", ends_key).unwrap_or_default() })
    }

    /// Skips the clauses that say how an index is stored.
    fn index_storage(&mut self) -> Result<(), HeadError> {
        loop {
            self.nulls_distinct()?;
            if !["INCLUDE", "WITH", "TABLESPACE", "USING INDEX TABLESPACE"].iter().any(|it| self.take_phrase(it)) {
                return Ok(());
            }
            self.skip("the clause's value")?;
        }
    }

    fn nulls_distinct(&mut self) -> Result<(), HeadError> {
        if self.take_phrase("NULLS NOT DISTINCT") {
            return Err(self.refuse("NULLS NOT DISTINCT", "create a unique index on coalesce(column, value)"));
        }
        self.take_phrase("NULLS DISTINCT");
        Ok(())
    }
}
