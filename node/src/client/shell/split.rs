//! Splits a text into statements.

use raftduck_sql::token::{Kind, tokens};

use super::dot;

/// The statements between the semicolons, without those that contain only blanks and comments.
pub(super) fn statements(text: &str) -> Vec<&str> {
    // Some editors write a byte order mark at the beginning. It is no part of the first word.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut found = Vec::new();
    let (mut start, mut has_content) = (0, false);
    for token in tokens(text) {
        if token.is_symbol(';') {
            found.extend(text.get(start..token.offset).filter(|_| has_content));
            (start, has_content) = (token.offset + 1, false);
        } else {
            has_content |= token.kind != Kind::Blank;
        }
    }
    found.extend(text.get(start..).filter(|_| has_content));
    found.into_iter().map(str::trim).collect()
}

/// Whether the prompt may run the text: it ends with a semicolon, is a command of the prompt, or is empty.
pub(super) fn is_complete(text: &str) -> bool {
    let text = text.trim();
    text.is_empty() || dot::is_command(text) || {
        let mut last = tokens(text).into_iter().rev().filter(|token| token.kind != Kind::Blank);
        last.next().is_none_or(|token| token.is_symbol(';'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
