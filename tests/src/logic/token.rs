//! SQL tokens, to find out what a statement creates, changes and names.

use raftduck_sql::token::{Kind, Token};

/// The tokens of a statement, without comments and whitespace.
pub(crate) fn tokens(sql: &str) -> Vec<Token<'_>> {
    let mut tokens = raftduck_sql::token::tokens(sql);
    tokens.retain(|token| token.kind != Kind::Blank);
    tokens
}

/// The name that the token may stand for, in lower case. Functions take names as string literals.
pub(crate) fn name_of(token: &Token<'_>) -> String {
    token.text.trim_matches(['"', '\'']).replace("\"\"", "\"").to_lowercase()
}

/// The statements of a text, without their semicolons.
pub(crate) fn statements(sql: &str) -> Vec<&str> {
    let (mut found, mut from) = (Vec::new(), 0);
    let ends = tokens(sql).into_iter().filter(|token| token.text == ";").map(|token| token.offset);
    for end in ends.chain([sql.len()]) {
        let statement = sql.get(from..end).unwrap_or_default().trim();
        if !tokens(statement).is_empty() {
            found.push(statement);
        }
        from = end + 1;
    }
    found
}

/// The names in a column list that begins with the token at `open`.
pub(crate) fn columns(tokens: &[Token<'_>], open: usize) -> Vec<String> {
    let (mut names, mut depth) = (Vec::new(), 0);
    for (at, token) in tokens.iter().enumerate().skip(open) {
        match token.text {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        let begins = depth == 1 && (token.text == "(" || token.text == ",");
        if let Some(name) = tokens.get(at + 1).filter(|_| begins) {
            let constraint =
                ["PRIMARY", "UNIQUE", "FOREIGN", "CHECK", "CONSTRAINT"].iter().any(|word| name.is_word(word));
            if !constraint {
                names.push(name.text.to_owned());
            }
        }
        if depth == 0 {
            break;
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_end_outside_quotes_and_comments() {
        let sql = "SELECT ';' -- ;\n; /* ; */ SELECT $$;$$, \"a;\"\"b\";;";
        assert_eq!(statements(sql), ["SELECT ';' -- ;", "/* ; */ SELECT $$;$$, \"a;\"\"b\""]);
    }

    #[test]
    fn columns_are_the_first_words_between_commas() {
        let sql = "CREATE TABLE t(a DECIMAL(4, 2), \"b c\" STRUCT(x INT, y INT), PRIMARY KEY (a)) AS";
        assert_eq!(columns(&tokens(sql), 3), ["a", "\"b c\""]);
    }
}
