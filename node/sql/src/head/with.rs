//! Parses a WITH clause before INSERT, UPDATE or DELETE. It is put before the query that finds the statement's rows,
//! because DuckDB can serialise only SELECT.

use std::ops::Range;

use super::HeadError;
use super::parser::Parser;

impl Parser<'_> {
    /// Parses a WITH clause if INSERT, UPDATE or DELETE follows it. Otherwise it belongs to a query, and nothing is
    /// read.
    pub(super) fn with_before_change(&mut self) -> Option<Range<usize>> {
        let (first, from) = (self.at, self.offset());
        let is_before_change = self.take("WITH") && self.skip_entries().is_ok() && self.is_write();
        if is_before_change {
            return Some(from..self.previous_end());
        }
        self.at = first;
        None
    }

    pub(super) fn is_write(&self) -> bool {
        ["INSERT", "UPDATE", "DELETE", "MERGE"].iter().any(|word| self.is(word))
    }

    /// Skips the entries of a WITH clause, such as `a(b) AS (SELECT 1), c AS (SELECT 2)`. Returns the tokens of each one's
    /// query, with its brackets.
    pub(super) fn skip_entries(&mut self) -> Result<Vec<Range<usize>>, HeadError> {
        let mut queries = Vec::new();
        loop {
            while self.peek().is_some_and(|token| !token.opens()) {
                self.at += 1;
            }
            let start = self.at;
            self.skip_brackets()?;
            // Brackets with an entry's columns or key come before its query. After that, there may be another entry.
            if !self.is("AS") && !self.is("USING") {
                queries.push(start..self.at);
                if !self.take_symbol(',') {
                    return Ok(queries);
                }
            }
        }
    }

    /// Reads the query of an INSERT after a WITH clause, and returns both as one query. Offsets in it are those in the
    /// statement.
    pub(super) fn query_after(&mut self, with: &Range<usize>) -> Result<String, HeadError> {
        // A query with a WITH clause of its own becomes a subquery. Others do not: of two columns with the same name, a
        // subquery renames one, and BY NAME could write it to another column of the table.
        let first = self.tokens.iter().skip(self.at).find(|token| !token.is_symbol('('));
        let has_clause = first.is_some_and(|token| token.is_word("WITH"));
        let (opening, closing) = if has_clause { ("FROM (", "\n)") } else { ("", "") };
        let blanks = " ".repeat(self.offset().saturating_sub(with.end + opening.len()));
        let (before, query) = (self.text.get(..with.end).unwrap_or_default(), self.inserted_rows()?);
        Ok(format!("{before}{blanks}{opening}{query}{closing}"))
    }
}
