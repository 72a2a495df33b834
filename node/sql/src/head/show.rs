//! Parses DESCRIBE, and those forms of SHOW that list the catalog.

use super::parser::Parser;
use super::{HeadError, ParsedStatement};

/// The forms of SHOW that are queries of system tables.
const LISTS: [(&[&str], &str); 3] = [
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
];

impl Parser<'_> {
    /// Parses the rest of a SHOW after its first word, if it lists the catalog.
    pub(super) fn show_catalog(&mut self) -> Result<Option<ParsedStatement>, HeadError> {
        let statement = if let Some((_, query)) = LISTS.into_iter().find(|(words, _)| self.take_words(words)) {
            ParsedStatement::Select { text: query.to_owned(), explain: None }
        } else if self.take_words(&["CREATE", "TABLE"]) {
            ParsedStatement::Describe { table: self.object_name()?, as_sql: true }
        } else if self.take("TABLES") {
            ParsedStatement::ShowTables { schema: if self.take("FROM") { Some(self.schema_name()?) } else { None } }
        } else {
            return Ok(None);
        };
        self.end(statement).map(Some)
    }

    /// Parses the rest of a DESCRIBE after its first word.
    pub(super) fn describe(&mut self) -> Result<ParsedStatement, HeadError> {
        self.take("TABLE");
        if self.is_query() {
            return Ok(ParsedStatement::Select { text: self.text.to_owned(), explain: None });
        }
        let table = self.object_name()?;
        self.end(ParsedStatement::Describe { table, as_sql: false })
    }
}
