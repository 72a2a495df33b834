//! Parses DROP and UNDROP.

use super::catalog::CatalogStatement;
use super::parser::Parser;
use super::{HeadError, ParsedStatement};

impl Parser<'_> {
    /// Parses the rest of a DROP after its first word.
    pub(super) fn drop_objects(&mut self) -> Result<ParsedStatement, HeadError> {
        let is_materialized = self.is("MATERIALIZED");
        let statement = if let Some(kind) = self.object_kind() {
            let (if_exists, names) = (self.take_words(&["IF", "EXISTS"]), self.comma_separated(Self::object_name)?);
            // As in DuckDB, a view does not depend on what it names.
            self.cascade();
            CatalogStatement::Drop { kind, names, if_exists, purge: self.take("PURGE"), is_materialized }
        } else if self.take("SCHEMA") {
            let (if_exists, names) = (self.take_words(&["IF", "EXISTS"]), self.comma_separated(Self::schema_name)?);
            CatalogStatement::DropSchema { names, if_exists, cascade: self.cascade(), purge: self.take("PURGE") }
        } else if self.take("INDEX") {
            self.take("CONCURRENTLY");
            self.take_words(&["IF", "EXISTS"]);
            let names = self.comma_separated(Self::object_name)?;
            self.cascade();
            CatalogStatement::DropIndex { names }
        } else {
            return Err(self.refuse("this DROP", "there are tables, views, schemas, macros, sequences and types"));
        };
        self.end(statement.into())
    }

    /// Parses the rest of an UNDROP after its first word.
    pub(super) fn undrop(&mut self) -> Result<ParsedStatement, HeadError> {
        self.expect_word("TABLE")?;
        let name = self.object_name()?;
        self.end(CatalogStatement::Undrop { name }.into())
    }

    pub(super) fn cascade(&mut self) -> bool {
        !self.take("RESTRICT") && self.take("CASCADE")
    }
}
