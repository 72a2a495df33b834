//! Shortens a long statement for the log, so that no padding can hide what it does.

use std::borrow::Cow;
use std::collections::HashSet;

use raftduck_model::limits::STATEMENT_BYTES;
use raftduck_sql::token::{Kind, Token, scan};

/// A statement up to this size is logged as it is.
const VERBATIM_BYTES: usize = 1_000;
/// So much of a longer one is logged token by token.
const HEAD_BYTES: usize = 4 << 10;
/// Longer tokens are cut off. No name is that long.
const TOKEN_BYTES: usize = 520;
/// After one of these words, a string may name a table or a file.
const BEFORE_NAMES: [&str; 9] = ["FROM", "USING", "TO", "TABLE", "SUMMARIZE", "DESCRIBE", "SHOW", "PIVOT", "UNPIVOT"];

/// The statement without its passwords.
pub(super) fn redacted(sql: &str) -> Cow<'_, str> {
    // A longer statement does not run.
    raftduck_sql::redacted(sql.get(..sql.floor_char_boundary(STATEMENT_BYTES)).unwrap_or_default())
}

/// A long statement loses its comments, its repeated white space and the ends of long constants. If it is still long,
/// its beginning is followed by `…` and by each further word and name, once.
///
/// `visit` gets all tokens, so that a megabyte of VALUES is not lexed again for its shape.
pub(super) fn condensed(sql: &str, visit: impl FnMut(&Token<'_>)) -> String {
    let mut tokens = scan(sql).inspect(visit);
    if sql.len() <= VERBATIM_BYTES {
        tokens.for_each(drop);
        return sql.to_owned();
    }
    let (mut text, mut strings_may_name) = (String::new(), false);
    let mut may_name = |token: &Token<'_>| {
        strings_may_name |= token.kind == Kind::Word && BEFORE_NAMES.iter().any(|word| token.is_word(word));
        matches!(token.kind, Kind::Word | Kind::Quoted) || token.kind == Kind::Text && strings_may_name
    };
    while text.len() < HEAD_BYTES {
        let Some(token) = tokens.next() else { return text };
        may_name(&token);
        if token.kind != Kind::Blank {
            push(&mut text, token.text);
        } else if !text.is_empty() && !text.ends_with(' ') {
            text.push(' ');
        }
    }
    text.push_str(" …");
    let mut seen = HashSet::new();
    for token in tokens.filter(|token| may_name(token) && seen.insert(token.text)) {
        text.push(' ');
        push(&mut text, token.text);
    }
    text
}

fn push(text: &mut String, token: &str) {
    if token.len() <= TOKEN_BYTES {
        text.push_str(token);
    } else {
        text.extend(token.chars().take(32).chain(['…']).chain(token.chars().next_back()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condensed(sql: &str) -> String {
        super::condensed(sql, |_| {})
    }

    #[test]
    fn a_short_statement_stays_as_it_is() {
        assert_eq!(condensed("/* dbt */ SELECT  1"), "/* dbt */ SELECT  1");
    }

    #[test]
    fn padding_hides_nothing() {
        let (long, cut) = ("é".repeat(9_000), "é".repeat(31));
        for (sql, expected) in [
            (format!("/* {long} */ DELETE FROM t"), "DELETE FROM t".to_owned()),
            (format!("DELETE{}FROM -- {long}\n t", " \n/**/".repeat(9_000)), "DELETE FROM t".to_owned()),
            (format!("SELECT '{long}' AS \"{long}\" FROM t"), format!("SELECT '{cut}…' AS \"{cut}…\" FROM t")),
        ] {
            assert_eq!(condensed(&sql), expected);
        }
        let aliases: String = (0..9_000).map(|number| format!("1 AS a{number}, ")).collect();
        for padding in ["1, 'a', ".repeat(9_000), aliases] {
            let text = condensed(&format!("SELECT {padding}* FROM hr.\"all people\", 'pay'"));
            assert!(text.starts_with("SELECT 1") && text.ends_with(" FROM hr \"all people\" 'pay'"));
        }
    }

    #[test]
    fn the_rows_of_an_insert_are_left_out() {
        let rows: String = (0..9_000).map(|number| format!("({number}, 'v{number}', NULL), ")).collect();
        let text = condensed(&format!("INSERT INTO t VALUES {rows}((FROM u))"));
        assert!(text.len() < HEAD_BYTES + 100 && text.ends_with("… NULL FROM u"), "{text}");
    }
}
