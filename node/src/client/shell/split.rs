//! Splits a text into statements.

use raftduck_sql::classify;
use raftduck_sql::session::{SessionStatement, split_script};
use raftduck_sql::token::{Kind, scan, tokens};

use super::dot;

/// The statements, each for a request of its own. Those that need one session stay together as a script: a
/// transaction, and everything from the first temporary object on.
pub(super) fn statements(text: &str) -> Vec<&str> {
    grouped(text).0
}

/// Also returns whether a transaction is open at the end.
fn grouped(text: &str) -> (Vec<&str>, bool) {
    // Some editors write a byte order mark at the beginning. It is no part of the first word.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let (mut found, mut start) = (Vec::new(), 0);
    let (mut is_open, mut has_temporary) = (false, false);
    for (offset, sql) in split_script(text) {
        match SessionStatement::parse(sql) {
            Ok(Some(SessionStatement::Begin(_))) => is_open = true,
            Ok(Some(SessionStatement::Commit | SessionStatement::Rollback)) => is_open = false,
            _ => has_temporary |= creates_temporary(sql),
        }
        // The comments before a statement belong to it, but empty statements do not.
        let before = scan(&text[start..offset]).take_while(|token| token.kind == Kind::Blank || token.is_symbol(';'));
        start += before.filter(|token| token.is_symbol(';')).last().map_or(0, |token| token.offset + 1);
        if !is_open && !has_temporary {
            found.push(&text[start..offset + sql.len()]);
            start = offset + sql.len();
        }
    }
    found.extend(text.get(start..).filter(|_| is_open || has_temporary));
    (found.into_iter().map(str::trim).collect(), is_open)
}

/// Whether a statement of the text creates a temporary object.
pub(super) fn creates_temporary(text: &str) -> bool {
    split_script(text).any(|(_, sql)| {
        let mut words = scan(sql).filter(|token| token.kind != Kind::Blank);
        // An index is temporary only if its table is.
        words.next().is_some_and(|word| word.is_word("CREATE"))
            && words.next().is_some_and(|word| !word.is_word("INDEX") && !word.is_word("UNIQUE"))
            && classify(sql).is_ok_and(|head| head.may_define_temporary())
    })
}

/// Whether the prompt may run the text: it ends with a semicolon, is a command of the prompt, or is empty.
pub(super) fn is_complete(text: &str) -> bool {
    let text = text.trim();
    text.is_empty() || dot::is_command(text) || {
        let mut last = tokens(text).into_iter().rev().filter(|token| token.kind != Kind::Blank);
        last.next().is_none_or(|token| token.is_symbol(';')) && !grouped(text).1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_that_need_one_session_stay_together() {
        let expected = ["FROM a", "BEGIN; FROM b; COMMIT", "CREATE TEMP TABLE c AS FROM a; FROM c"];
        assert_eq!(statements(&expected.join("; ")), expected);
        assert!(!is_complete("BEGIN; FROM b;"));
        for temporary in ["CREATE LOCAL TEMPORARY TABLE c (n INT); FROM c", "CREATE VIEW pg_temp.c AS FROM a; FROM c"] {
            assert_eq!(statements(temporary), [temporary]);
        }
        assert_eq!(statements("CREATE TABLE temp (n INT); CREATE INDEX i ON temp (n); FROM temp").len(), 3);
    }

    #[test]
    fn semicolons_in_text_and_comments_end_nothing() {
        let text = "SELECT ';' /* ; */; -- nothing;\n;\nINSERT INTO t VALUES ($$;$$)\n";
        assert_eq!(statements(text), ["SELECT ';' /* ; */", "INSERT INTO t VALUES ($$;$$)"]);
        assert!(statements(" ; -- x").is_empty());
        assert_eq!(statements("\u{feff}SELECT 1;\r\n"), ["SELECT 1"]);
    }

    #[test]
    fn a_statement_is_complete_with_its_semicolon() {
        for complete in ["", "  ", ".tables", "\\q", "exit", "SELECT 1;", "SELECT 1; -- done", "-- only a comment"] {
            assert!(is_complete(complete), "{complete}");
        }
        for open in ["SELECT 1", "SELECT ';", "SELECT 1; SELECT 2", "SELECT /* ;"] {
            assert!(!is_complete(open), "{open}");
        }
    }
}
