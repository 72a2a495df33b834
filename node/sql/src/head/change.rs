//! Parses UPDATE, DELETE and TRUNCATE.

use std::ops::Range;

use raftduck_model::limits::COLUMNS;

use super::parser::Parser;
use super::{Assignment, Change, HeadError, ParsedStatement};
use crate::token::{Kind, Token};

/// Keywords that cannot follow a condition, except within brackets. Otherwise the condition would continue like a
/// query, and select different rows.
#[rustfmt::skip]
const QUERY_KEYWORDS: [&str; 12] = [
    "UNION", "INTERSECT", "EXCEPT", "GROUP", "HAVING", "QUALIFY", "WINDOW", "ORDER", "LIMIT", "OFFSET", "FETCH",
    "USING",
];

impl Parser<'_> {
    /// Parses the rest of a DELETE after its first word.
    pub(super) fn delete(&mut self, with: Option<Range<usize>>) -> Result<ParsedStatement, HeadError> {
        self.expect_word("FROM")?;
        let change = self.parse_target(with, &["USING", "WHERE", "RETURNING"])?;
        let others = self.take("USING").then(|| self.read_until(&["WHERE", "RETURNING"])).transpose()?;
        self.finish_change(Change { others, ..change })
    }

    /// Parses the rest of an UPDATE after its first word.
    pub(super) fn update(&mut self, with: Option<Range<usize>>) -> Result<ParsedStatement, HeadError> {
        let change = self.parse_target(with, &["SET"])?;
        let set = Some(self.assignments(&change.alias)?);
        let others = self.take("FROM").then(|| self.read_until(&["WHERE", "RETURNING"])).transpose()?;
        self.finish_change(Change { others, set, ..change })
    }

    /// Parses SET and what follows it.
    pub(super) fn assignments(&mut self, alias: &str) -> Result<Vec<Assignment>, HeadError> {
        self.expect_word("SET")?;
        let mut set: Vec<Assignment> = Vec::new();
        while set.is_empty() || self.take_symbol(',') {
            if self.take_symbol('(') {
                self.assign_several(alias, &mut set)?;
                continue;
            }
            let column = self.assigned_column(alias, &set)?;
            self.expect_symbol('=', "'='")?;
            set.push((column, self.read_until(&[",", "FROM", "WHERE", "RETURNING", "WHEN"])?));
        }
        Ok(set)
    }

    /// Parses `(a, b) = (1, 2)` after the first bracket.
    fn assign_several(&mut self, alias: &str, set: &mut Vec<Assignment>) -> Result<(), HeadError> {
        let first = set.len();
        while set.len() == first || self.take_symbol(',') {
            let column = self.assigned_column(alias, set)?;
            set.push((column, 0..0));
        }
        self.expect_symbol(')', "',' or ')'")?;
        self.expect_symbol('=', "'='")?;
        self.take("ROW");
        self.expect_symbol('(', "'(' and a value for each column")?;
        if self.is("SELECT") || self.is("WITH") {
            return Err(self.refuse("SET of several columns by one query", "write SET a = (SELECT …), b = (SELECT …)"));
        }
        for (position, (_, value)) in set.iter_mut().skip(first).enumerate() {
            if position > 0 {
                self.expect_symbol(',', "',' and a value for each column")?;
            }
            *value = self.read_until(&[",", ")", "FROM", "WHERE"])?;
        }
        self.expect_symbol(')', "')' after one value for each column")
    }

    /// Parses the name of a column that SET gives a value.
    fn assigned_column(&mut self, alias: &str, set: &[Assignment]) -> Result<String, HeadError> {
        // The number of columns is limited because each one is compared with all previous ones.
        if set.len() >= COLUMNS {
            return Err(self.refuse("SET of more columns than a table has", "name each column once"));
        }
        let mut column = self.name("a column's name")?;
        if column.eq_ignore_ascii_case(alias) && self.take_symbol('.') {
            column = self.name("a column's name")?;
        }
        if self.peek().is_some_and(|token| token.is_symbol('.') || token.is_symbol('[')) {
            return Err(self.refuse("SET of a part of a column", "give the column its whole new value"));
        }
        if set.iter().any(|(known, _)| known.eq_ignore_ascii_case(&column)) {
            return Err(self.syntax_error("a column that SET has not named before"));
        }
        Ok(column)
    }

    /// Parses the rest of a TRUNCATE after its first word.
    pub(super) fn truncate(&mut self) -> Result<ParsedStatement, HeadError> {
        self.take("TABLE");
        let change = self.parse_target(None, &["WHERE", "RESTART", "CONTINUE", "CASCADE", "RESTRICT"])?;
        let mut tables = vec![change.table.clone()];
        while self.take_symbol(',') {
            tables.push(self.table_name()?);
        }
        let restarts_identity = !self.take_phrase("CONTINUE IDENTITY") && self.take_phrase("RESTART IDENTITY");
        // Foreign keys are not enforced, so there is nothing to cascade to.
        self.cascade();
        self.end(if tables.len() > 1 || restarts_identity {
            ParsedStatement::Truncate { tables, restarts_identity }
        } else {
            ParsedStatement::Change(Change { is_truncate: true, ..change })
        })
    }

    /// Parses the table to change and its alias. The words in `next` may follow it, and are not read as an alias.
    pub(super) fn parse_target(&mut self, with: Option<Range<usize>>, next: &[&str]) -> Result<Change, HeadError> {
        self.take("ONLY");
        let from = self.offset();
        let table = self.object_name()?;
        let named = self.take("AS") || self.peek().is_some_and(|token| token.name().is_some());
        // If a word such as LIMIT were read as an alias, the statement would change all rows.
        let alias = if named && !next.iter().chain(&QUERY_KEYWORDS).any(|word| self.is(word)) {
            self.name("another name for the table")?
        } else {
            table.name.clone()
        };
        let (target, returning) = (from..self.previous_end(), Vec::new());
        Ok(Change {
            table,
            alias,
            with,
            target,
            others: None,
            set: None,
            filter: None,
            merge: None,
            is_truncate: false,
            returning,
        })
    }

    /// Parses WHERE, up to the end of the statement.
    fn finish_change(&mut self, mut change: Change) -> Result<ParsedStatement, HeadError> {
        if self.take("WHERE") {
            if self.is("CURRENT") {
                return Err(self.refuse("WHERE CURRENT OF", "name the rows by a condition"));
            }
            change.filter = Some(self.read_until(&["RETURNING"])?);
        }
        change.returning = self.returning()?;
        self.end(ParsedStatement::Change(change))
    }

    /// Parses RETURNING, if it comes next.
    pub(super) fn returning(&mut self) -> Result<Vec<Range<usize>>, HeadError> {
        if self.take("RETURNING") { self.expressions(&[",", "FROM", "WHERE"]) } else { Ok(Vec::new()) }
    }

    /// Reads expressions with commas between them.
    pub(super) fn expressions(&mut self, ends: &[&str]) -> Result<Vec<Range<usize>>, HeadError> {
        let mut all = vec![self.read_until(ends)?];
        while self.take_symbol(',') {
            all.push(self.read_until(ends)?);
        }
        Ok(all)
    }

    /// Reads everything up to one of these words or symbols outside of brackets and CASE, or up to the end of the
    /// statement. Fails if that is nothing.
    pub(super) fn read_until(&mut self, ends: &[&str]) -> Result<Range<usize>, HeadError> {
        let (from, first, mut cases) = (self.offset(), self.at, 0);
        while let Some(token) = self.peek() {
            // In IS DISTINCT FROM, the word FROM is part of an operator.
            let compares =
                token.is_word("FROM") && self.previous_token().is_some_and(|before| before.is_word("DISTINCT"));
            let is_column = self.previous_token().is_some_and(|before| before.is_symbol('.'));
            let is = |end: &&str| !is_column && token.is_word(end) || token.kind == Kind::Symbol && token.text == *end;
            cases += i32::from(is(&"CASE")) - i32::from(is(&"END"));
            if !compares && cases <= 0 && ends.iter().any(is) {
                break;
            }
            if QUERY_KEYWORDS.iter().any(|word| token.is_word(word)) && !is_column && !self.is_join_using(token) {
                return Err(self.syntax_error("the end of the statement"));
            }
            self.skip("an opening bracket before")?;
        }
        if self.at == first { Err(self.syntax_error("an expression")) } else { Ok(from..self.previous_end()) }
    }

    /// Whether the word is the USING of a join: `a JOIN b USING (k)`.
    fn is_join_using(&self, token: Token<'_>) -> bool {
        token.is_word("USING") && self.next_token().is_some_and(|next| next.is_symbol('('))
    }
}
