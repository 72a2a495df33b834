//! Recognises a statement by its first words, and passes it to the parser for its kind.

use super::parser::Parser;
use super::{HeadError, ParsedStatement};

/// First words of unsupported statements, with advice on what to do instead.
const REFUSED: &[(&str, &str)] = &[
    ("EXPORT IMPORT", "`raftduck dump` writes all tables to a directory, with a script that restores them"),
    ("ATTACH DETACH USE", "all tables are in one catalog"),
    ("PRAGMA SET RESET", "settings belong to the cluster's configuration"),
    ("BEGIN START COMMIT ROLLBACK ABORT END", "every statement is a transaction of its own"),
    ("INSTALL LOAD", "extensions are chosen when Raftduck is built"),
    ("CALL", "query tables with SELECT"),
    ("CHECKPOINT FORCE", "the workers do it"),
    ("REINDEX", "workers keep indexes up to date by themselves"),
    ("PREPARE EXECUTE DEALLOCATE", "send params with the statement"),
    ("SHOW", "use SHOW TABLES, or DESCRIBE for one table"),
];

impl Parser<'_> {
    pub(super) fn statement(mut self) -> Result<ParsedStatement, HeadError> {
        if self.take("EXPLAIN") {
            return self.explain();
        }
        if let Some(statement) = self.access()? {
            return Ok(statement);
        }
        if let Some(statement) = self.with_writes()? {
            return Ok(statement);
        }
        let with = self.with_before_change();
        if self.is_query() {
            return Ok(ParsedStatement::Select { text: self.rest(), explain: None });
        }
        let Some(first) = self.peek() else { return Err(HeadError::Empty) };
        self.at += 1;
        match first.text.to_ascii_uppercase().as_str() {
            "CREATE" => return self.create(),
            "DROP" => return self.drop_objects(),
            "UNDROP" => return self.undrop(),
            "REFRESH" => return self.refresh(),
            "COMMENT" => return self.comment(),
            "ALTER" => return self.alter_name()?.map_or_else(|| self.alter(), Ok),
            "INSERT" => return self.insert(with),
            "COPY" => return self.copy(),
            "DELETE" => return self.delete(with),
            "UPDATE" => return self.update(with),
            "MERGE" => return self.merge(with),
            "TRUNCATE" => return self.truncate(),
            "CALL" => match self.timescale_call()? {
                Some(statement) => return Ok(statement),
                None => self.at = 0,
            },
            "DESCRIBE" | "DESC" => return self.describe(),
            "SHOW" => match self.show_catalog()? {
                Some(statement) => return Ok(statement),
                None => self.at = 0,
            },
            "SUMMARIZE" => return Ok(ParsedStatement::Select { text: self.text.to_owned(), explain: None }),
            _ => self.at = 0,
        }
        match self.refused(REFUSED) {
            Some((word, advice)) => Err(self.refuse(&word, advice)),
            None => Err(self.syntax_error(
                "SELECT, INSERT, UPDATE, DELETE, CREATE TABLE, ALTER TABLE, DROP TABLE, SHOW TABLES or DESCRIBE",
            )),
        }
    }
}
