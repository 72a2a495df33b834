//! Finds the place of an error in the request's SQL by the name that DuckDB's message mentions. The place that DuckDB
//! reports refers to the text that it ran, which the gateway may have rewritten.

use raftduck_sql::token::{Kind, Token, tokens};

use crate::StatementError;

impl StatementError {
    /// Adds the offset of the name that the message mentions, if the request's SQL has this name exactly once.
    pub fn with_offset_in(mut self, sql: &str) -> Self {
        if let Self::Statement { detail, offset: offset @ None } = &mut self {
            *offset = subject(detail).and_then(|name| only_occurrence(sql, name));
        }
        self
    }
}

/// The name or text that a message is about.
fn subject(message: &str) -> Option<&str> {
    let line = message.lines().next()?;
    if let Some((_, name)) = line.split_once(" with name ") {
        return name.split_whitespace().next();
    }
    // `Table "t" does not have a column named "c"`.
    if let Some(name) = line.rsplit('"').nth(1) {
        return Some(name);
    }
    // If the value comes from a column, the same text in the statement may be unrelated.
    let quoted = line.split('\'').nth(1).filter(|_| !line.contains("source column"))?;
    // `'sum(VARCHAR)'` is a function with the types of its arguments.
    quoted.split('(').next()
}

/// The offset of a name or text, if it occurs exactly once.
fn only_occurrence(sql: &str, name: &str) -> Option<usize> {
    let is_it = |token: &Token<'_>| match token.kind {
        Kind::Text => token.text.trim_matches('\'') == name,
        _ => token.name().is_some_and(|own| own.eq_ignore_ascii_case(name)),
    };
    let mut places = tokens(sql).into_iter().filter(is_it).map(|token| token.offset);
    places.next().filter(|_| places.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_gets_the_offset_of_a_name_that_occurs_once() {
        for (sql, message, place) in [
            ("SELECT * FROM t WHERE custmer = 1", "Referenced column \"custmer\" not found in FROM clause!", Some(22)),
            ("SELECT \"Cust mer\" FROM t", "Referenced column \"Cust mer\" not found in FROM clause!", Some(7)),
            ("SELECT NoFunc(id) FROM t", "Scalar Function with name nofunc does not exist!\nDid you mean", Some(7)),
            ("SELECT t.b FROM t", "Table \"t\" does not have a column named \"b\"", Some(9)),
            ("SELECT sum(b) FROM t", "No function matches the given name and argument types 'sum(VARCHAR)'.", Some(7)),
            ("SELECT 'abc'::INTEGER", "Could not convert string 'abc' to INT32", Some(7)),
            ("SELECT b::INTEGER, 'x' FROM t", "Could not convert string 'x' to INT32 from source column b", None),
            ("SELECT c, c FROM t", "Referenced column \"c\" not found in FROM clause!", None),
            ("SELECT 1", "out of range", None),
        ] {
            assert_eq!(StatementError::statement(message).with_offset_in(sql).offset(), place, "{sql}");
        }
    }
}
