//! The shape of a statement: its text without what varies between the runs of one line in a program.

use raftduck_sql::token::{Kind, Token};

/// The rest of a longer shape is left out.
const MOST_BYTES: usize = 64 << 10;

/// Constants and parameters become `?`, and comments and repeated white space are dropped. A list after IN has one
/// `?`, and equal rows of VALUES become one.
#[derive(Default)]
pub(super) struct Shape {
    pub text: String,
    is_spaced: bool,
    /// Where each open parenthesis is.
    groups: Vec<usize>,
}

impl Shape {
    /// Adds the statement's next token.
    pub(super) fn push(&mut self, token: &Token<'_>) {
        let Self { text, is_spaced, groups } = self;
        if text.len() >= MOST_BYTES || token.kind == Kind::Blank || token.is_symbol(';') {
            *is_spaced = true;
            return;
        }
        let is_tight = text.is_empty() || text.ends_with('(') || token.is_symbol(',') || token.is_symbol(')');
        if (std::mem::take(is_spaced) || text.ends_with(',')) && !is_tight {
            text.push(' ');
        }
        if is_constant(token, text) {
            push_constant(text);
            return;
        }
        text.push_str(token.text);
        if token.is_symbol('(') {
            groups.push(text.len() - 1);
        } else if token.is_symbol(')')
            && let Some((before, group)) = groups.pop().and_then(|start| text.split_at_checked(start))
            && let Some(before) = before.strip_suffix(", ").filter(|before| before.ends_with(group))
        {
            text.truncate(before.len());
        }
    }
}

fn is_constant(token: &Token<'_>, before: &str) -> bool {
    match token.kind {
        Kind::Text | Kind::Number | Kind::Parameter | Kind::Unclosed => true,
        // Not those of IS NULL and NOT NULL.
        _ => ["NULL", "TRUE", "FALSE"].iter().any(|word| token.is_word(word)) && expects_value(before),
    }
}

fn expects_value(before: &str) -> bool {
    before.trim_end().ends_with(['(', '[', ',', '=', '<', '>'])
}

fn push_constant(text: &mut String) {
    if text.strip_suffix('-').is_some_and(expects_value) {
        text.pop();
    }
    let before_list = text.strip_suffix("(?, ").map(str::trim_end);
    if before_list.and_then(|before| before.rsplit(' ').next()).is_some_and(|word| word.eq_ignore_ascii_case("IN")) {
        text.truncate(text.len() - ", ".len());
    } else {
        text.push('?');
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query_log::text::condensed;

    fn shape(sql: &str) -> String {
        let mut shape = Shape::default();
        condensed(sql, |token| shape.push(token));
        shape.text
    }

    #[test]
    fn a_long_insert_has_the_shape_of_a_short_one() {
        for rows in [0, 200, 9_000] {
            let sql = format!("INSERT INTO t VALUES {}(2, 'b') ON CONFLICT DO NOTHING", "(1, 'a'), ".repeat(rows));
            assert_eq!(shape(&sql), "INSERT INTO t VALUES (?, ?) ON CONFLICT DO NOTHING");
        }
    }

    #[test]
    fn a_shape_has_no_constants_and_does_not_depend_on_their_number() {
        for (sql, expected) in [
            (
                "/* job 8 */ SELECT  a,b FROM t\nWHERE c = 'it''s' AND d < -1.5;",
                "SELECT a, b FROM t WHERE c = ? AND d < ?",
            ),
            ("FROM t WHERE a IN ( 1,-2, $3 ) AND b - 1 IS NOT NULL", "FROM t WHERE a IN (?) AND b - ? IS NOT NULL"),
            (
                "INSERT INTO t VALUES (1, 'a'), (2, NULL),(3,true) RETURNING a",
                "INSERT INTO t VALUES (?, ?) RETURNING a",
            ),
            ("SELECT substr(a, 1, 2), min(a), (b), $$x$$ || 'open", "SELECT substr(a, ?, ?), min(a), (b), ? || ?"),
            (") é, (", ") é, ("),
        ] {
            assert_eq!(shape(sql), expected);
        }
        assert_eq!(shape(&"(".repeat(2 * MOST_BYTES)).len(), MOST_BYTES);
    }
}
