//! Parses INSERT.

use std::ops::Range;

use super::parser::Parser;
use super::{HeadError, Insert, ParsedStatement};
use crate::token::Token;

/// What to do instead of changing a row if there is one with the same key.
pub(super) const NO_UPSERT: &str = "there are no unique keys: UPDATE the rows that are there, then INSERT the others; \
                                    or INSERT all, and read the newest row of each key; an Idempotency-Key keeps \
                                    retries from doubling rows";

impl Parser<'_> {
    /// Parses the rest of an INSERT after its first word.
    pub(super) fn insert(&mut self, with: Option<Range<usize>>) -> Result<ParsedStatement, HeadError> {
        if self.is("OR") {
            return Err(self.refuse("INSERT OR …", NO_UPSERT));
        }
        self.expect_word("INTO")?;
        let table = self.object_name()?;
        if self.is("AS") {
            return Err(self.refuse("INSERT with an alias", "leave the alias out"));
        }
        let by_name = self.take_words(&["BY", "NAME"]);
        if !by_name && self.take("BY") {
            self.expect_word("POSITION")?;
        }
        if self.is("DEFAULT") {
            return Err(self.refuse("INSERT … DEFAULT VALUES", "give at least one value"));
        }
        // In `(values)`, the word is a column's name. Rows would follow the keyword.
        let ends_name = |token: &Token<'_>| token.is_symbol(')') || token.is_symbol(',');
        let is_column = self.next_token().is_some_and(|token| token.is_word("VALUES"))
            && self.tokens.get(self.at + 2).is_some_and(ends_name);
        let names = self.peek().is_some_and(|token| token.is_symbol('(')) && (is_column || !self.is_query());
        let columns = (names && !by_name && self.take_symbol('(')).then(|| self.names()).transpose()?;
        if !self.is_query() {
            return Err(self.syntax_error("VALUES or a query"));
        }
        if !self.is("VALUES") {
            // A join may be on a column of this name.
            let is_upsert = |words: &[Token<'_>]| {
                let [on, conflict, then] = words else { return false };
                on.is_word("ON") && conflict.is_word("CONFLICT") && (then.is_word("DO") || then.is_symbol('('))
            };
            if let Some(place) = self.tokens.get(self.at..).unwrap_or_default().windows(3).position(is_upsert) {
                self.at += place;
                return Err(self.refuse("ON CONFLICT", NO_UPSERT));
            }
            let rows = match &with {
                Some(with) => self.query_after(with)?,
                None => self.rest(),
            };
            return Ok(ParsedStatement::InsertSelect(Insert { table, columns, by_name, rows }));
        }
        if by_name || with.is_some() {
            return Err(self.refuse("VALUES after WITH or BY NAME", "write SELECT 1 AS a instead of VALUES (1)"));
        }
        let insert = Insert { table, columns, by_name, rows: self.rest() };
        while let Some(token) = self.peek() {
            if token.is_word("ON") {
                return Err(self.refuse("ON CONFLICT", NO_UPSERT));
            }
            if token.is_word("RETURNING") {
                return Err(self.refuse("RETURNING", "query the rows afterwards"));
            }
            if token.is_symbol('(') {
                self.skip_brackets()?;
            } else if token.is_symbol(',') || token.is_word("VALUES") {
                self.at += 1;
            } else {
                return Err(self.syntax_error("a row in brackets"));
            }
        }
        Ok(ParsedStatement::InsertValues(insert))
    }

    /// Parses names up to the closing bracket. The opening bracket was already read.
    fn names(&mut self) -> Result<Vec<String>, HeadError> {
        let mut names = vec![self.name("a column's name")?];
        while self.take_symbol(',') {
            names.push(self.name("a column's name")?);
        }
        self.expect_symbol(')', "',' or ')'")?;
        Ok(names)
    }
}
