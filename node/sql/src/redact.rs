//! Removes passwords from statements, also from those with mistakes.

use std::borrow::Cow;

use raftduck_model::ident::mentions;

use crate::token::{Kind, Token, scan};

const MASK: &str = "'***'";
/// Texts after these words are no secrets.
const BEFORE_PLAIN_TEXTS: [&str; 4] = ["GROUP", "IS", "SET", "UNTIL"];

/// The statement or script as logs may have it.
pub fn redacted(sql: &str) -> Cow<'_, str> {
    if !["user", "role", "password"].iter().any(|word| mentions(sql, word)) {
        return Cow::Borrowed(sql);
    }
    let (mut text, mut statement) = (String::with_capacity(sql.len()), Statement::default());
    for token in scan(sql) {
        text += if token.kind != Kind::Blank && statement.is_secret(token) { MASK } else { token.text };
    }
    Cow::Owned(text)
}

#[derive(Default)]
struct Statement<'a> {
    previous: Option<Token<'a>>,
    is_about_role: bool,
    has_plain_texts: bool,
    awaits_password: bool,
}

impl<'a> Statement<'a> {
    fn is_secret(&mut self, token: Token<'a>) -> bool {
        let previous = self.previous.replace(token);
        let is = |token: Token<'_>, words: &[&str]| words.iter().any(|word| token.is_word(word));
        let follows = |words: &[&str]| previous.is_some_and(|previous| is(previous, words));
        let is_text = matches!(token.kind, Kind::Text | Kind::Unclosed);
        if token.is_symbol(';') {
            *self = Self::default();
        } else if !self.is_about_role {
            self.is_about_role = follows(&["CREATE", "ALTER"]) && is(token, &["USER", "ROLE", "GROUP"]);
            // The body of a DO is a text.
            return is_text && (follows(&["PASSWORD"]) || mentions(token.text, "password '"));
        } else if is(token, &["PASSWORD", "IDENTIFIED"]) && !self.awaits_password {
            (self.awaits_password, self.has_plain_texts) = (true, false);
        } else if self.awaits_password && !token.is_symbol('=') && !is(token, &["BY", "TO"]) {
            // Without its quotes, it may go on up to the statement's end.
            self.awaits_password = !is_text && !token.is_word("NULL");
            return !token.is_word("NULL");
        } else {
            self.has_plain_texts |= is(token, &BEFORE_PLAIN_TEXTS);
            return is_text && !self.has_plain_texts;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_hidden_however_it_is_written() {
        for sql in [
            "SELECT 1; create user a with password /* new */ 'secret'",
            "ALTER ROLE a VALID UNTIL '2030-01-01' PASSWORD $$secret$$",
            "CREATE USER a PASSWORD top-secret",
            "CREATE USER a PASSWORD \"secret\"",
            "CREATE USER a PASWORD 'secret'",
            "CRATE USER a PASSWORD 'secret",
            "CREATE USER a IDENTIFIED BY 'secret'",
            "ALTER USER a SET password = 'secret'",
            "DO $$ BEGIN CREATE ROLE a PASSWORD 'secret'; END $$",
        ] {
            assert!(!redacted(sql).contains("secret"), "{}", redacted(sql));
        }
        let kept = "CREATE USER a PASSWORD '***' SUPERUSER VALID UNTIL '2030-01-01'; FROM users WHERE role = 'x'";
        assert_eq!(redacted(&kept.replace("***", "secret")), kept);
    }
}
