//! Parses INSERT.

use std::ops::Range;

use super::parser::Parser;
use super::{HeadError, Insert, ParsedStatement};
use crate::token::Token;

impl Parser<'_> {
    /// Parses the rest of an INSERT after its first word.
    pub(super) fn insert(&mut self, with: Option<Range<usize>>) -> Result<ParsedStatement, HeadError> {
        let mut conflict = self.or_action()?;
        self.expect_word("INTO")?;
        let table = self.object_name()?;
        let alias = if self.take("AS") { self.name("another name for the table")? } else { table.name.clone() };
        let by_name = self.take_words(&["BY", "NAME"]);
        if !by_name && self.take("BY") {
            self.expect_word("POSITION")?;
        }
        if with.is_none() && self.take_words(&["DEFAULT", "VALUES"]) {
            let conflict = if conflict.is_none() { self.on_conflict(&alias)? } else { conflict };
            let (columns, rows, returning) = (Some(Vec::new()), String::new(), self.returning()?);
            return self.end(ParsedStatement::InsertValues(Insert {
                table,
                alias,
                columns,
                by_name,
                overrides_identity: false,
                rows,
                conflict,
                returning,
            }));
        }
        // In `(values)`, the word is a column's name. Rows would follow the keyword.
        let ends_name = |token: &Token<'_>| token.is_symbol(')') || token.is_symbol(',');
        let is_column = self.next_token().is_some_and(|token| token.is_word("VALUES"))
            && self.tokens.get(self.at + 2).is_some_and(ends_name);
        let names = self.peek().is_some_and(|token| token.is_symbol('(')) && (is_column || !self.is_query());
        let columns = (names && !by_name && self.take_symbol('(')).then(|| self.names()).transpose()?;
        let overrides_identity = self.take_phrase("OVERRIDING SYSTEM VALUE");
        if !self.is_query() {
            return Err(self.syntax_error("VALUES or a query"));
        }
        if self.is("VALUES") && by_name {
            return Err(self.refuse("VALUES after BY NAME", "write SELECT 1 AS a instead of VALUES (1)"));
        }
        let first = self.at;
        let mut has_values = self.is("VALUES") && with.is_none();
        let rows = match &with {
            Some(with) => self.query_after(with)?,
            None => self.inserted_rows()?,
        };
        // The gateway cannot evaluate rows that read tables.
        let has = |word| self.tokens.iter().take(self.at).skip(first).any(|token| token.is_word(word));
        has_values &= !(has("SELECT") && has("FROM")) || has("DEFAULT");
        if conflict.is_none() {
            conflict = self.on_conflict(&alias)?;
        }
        let insert =
            Insert { table, alias, columns, by_name, overrides_identity, rows, conflict, returning: self.returning()? };
        self.end(if has_values { ParsedStatement::InsertValues(insert) } else { ParsedStatement::InsertSelect(insert) })
    }

    /// Reads the query or the VALUES of an INSERT.
    pub(super) fn inserted_rows(&mut self) -> Result<String, HeadError> {
        let (from, has_values) = (self.offset(), self.take("VALUES"));
        while let Some(token) = self.peek() {
            let is_name = self.previous_token().is_some_and(|before| before.is_symbol('.') || before.is_word("AS"));
            if token.is_word("RETURNING") && !is_name || self.is_on_conflict() {
                break;
            }
            if has_values && !token.is_symbol('(') && !token.is_symbol(',') {
                return Err(self.syntax_error("a row in brackets"));
            }
            self.skip("an opening bracket before")?;
        }
        Ok(self.text.get(from..self.offset()).unwrap_or_default().trim_end().to_owned())
    }

    /// Parses names up to the closing bracket. The opening bracket was already read.
    pub(super) fn names(&mut self) -> Result<Vec<String>, HeadError> {
        let mut names = vec![self.name("a column's name")?];
        while self.take_symbol(',') {
            names.push(self.name("a column's name")?);
        }
        self.expect_symbol(')', "',' or ')'")?;
        Ok(names)
    }
}
