//! Just enough of SQL's lexical rules to split a text into statements, and to parse those that this server runs itself.

use crate::error::{Error, Result, sqlstate};

/// A position in a text of SQL. As an iterator, it yields the text of each token.
#[derive(Clone)]
pub struct Lexer<'a> {
    sql: &'a str,
    /// Where the next token begins.
    offset: usize,
}

impl<'a> Iterator for Lexer<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let token = self.peek()?;
        self.offset += token.len();
        self.skip_space();
        Some(token)
    }
}

impl<'a> Lexer<'a> {
    pub fn new(sql: &'a str) -> Self {
        let mut lexer = Self { sql, offset: 0 };
        lexer.skip_space();
        lexer
    }

    pub fn offset(&self) -> usize {
        self.offset
    }

    pub fn rest(&self) -> &'a str {
        &self.sql[self.offset..]
    }

    /// The next token. One that is not closed takes the rest of the text, and the core's parser reports it.
    pub fn peek(&self) -> Option<&'a str> {
        let rest = self.rest();
        let word = |from: usize| from + rest.bytes().skip(from).take_while(|byte| is_word(*byte)).count();
        let length = match rest.as_bytes() {
            [] => return None,
            [b'/', b'*', ..] => None,
            [b'\'' | b'"', ..] => quoted_length(rest.as_bytes(), false),
            [b'e' | b'E', b'\'', ..] => quoted_length(&rest.as_bytes()[1..], true).map(|length| length + 1),
            [b'$', b'0'..=b'9', ..] => Some(word(1)),
            [b'$', ..] => match rest.split_at_checked(word(1) + 1) {
                Some((tag, body)) if tag.ends_with('$') => body.find(tag).map(|length| length + 2 * tag.len()),
                _ => Some(word(1)),
            },
            [first, ..] if is_word(*first) => rest.bytes().position(|byte| !is_word(byte) && byte != b'$'),
            _ => Some(1),
        };
        Some(length.map_or(rest, |length| &rest[..length]))
    }

    /// Takes the keywords or symbols, which spaces separate, if all of them come next.
    pub fn eat(&mut self, tokens: &str) -> bool {
        let mut ahead = self.clone();
        let matches =
            tokens.split(' ').all(|wanted| ahead.next().is_some_and(|token| token.eq_ignore_ascii_case(wanted)));
        if matches {
            *self = ahead;
        }
        matches
    }

    pub fn require(&mut self, tokens: &str) -> Result<()> {
        if self.eat(tokens) { Ok(()) } else { Err(self.expected(tokens)) }
    }

    /// Takes an identifier. One without quotes is folded to lower case.
    pub fn identifier(&mut self) -> Result<String> {
        let token = self.peek().unwrap_or_default();
        let name = match unquoted(token, '"') {
            Some(name) if !name.is_empty() => name.replace("\"\"", "\""),
            _ if token.bytes().next().is_some_and(is_word) && !token.contains('\'') => token.to_ascii_lowercase(),
            _ => return Err(self.expected("a name")),
        };
        self.next();
        Ok(name)
    }

    /// Takes `a, b, c`.
    pub fn identifiers(&mut self) -> Result<Vec<String>> {
        let mut names = vec![self.identifier()?];
        while self.eat(",") {
            names.push(self.identifier()?);
        }
        Ok(names)
    }

    /// Takes a string constant.
    pub fn string(&mut self) -> Result<Vec<u8>> {
        let token = self.peek().unwrap_or_default();
        let escaped = token.strip_prefix(['e', 'E']);
        let text =
            unquoted(escaped.unwrap_or(token), '\'').ok_or_else(|| self.expected("a string"))?.replace("''", "'");
        self.next();
        Ok(if escaped.is_some() { unescape(text.as_bytes()) } else { text.into_bytes() })
    }

    /// Takes the tokens before `end`, or all. Brackets hide `end`. Returns their text without trailing comments.
    pub fn until(&mut self, end: &str) -> &'a str {
        let (start, mut last, mut depth) = (self.offset, self.offset, 0_usize);
        while let Some(token) = self.peek().filter(|token| depth > 0 || *token != end) {
            depth = (depth + usize::from(matches!(token, "(" | "[" | "{")))
                .saturating_sub(usize::from(matches!(token, ")" | "]" | "}")));
            last = self.offset + token.len();
            self.offset = last;
            self.skip_space();
        }
        &self.sql[start..last]
    }

    /// Takes the next statement that is not empty. Returns its offset and its text.
    pub fn statement(&mut self) -> Option<(usize, &'a str)> {
        while self.eat(";") {}
        (!self.rest().is_empty()).then(|| (self.offset, self.until(";")))
    }

    pub fn expected(&self, what: &str) -> Error {
        let place = self.peek().map_or("end of input".to_owned(), |token| format!("or near \"{token:.60}\""));
        Error::new(sqlstate::SYNTAX_ERROR, format!("syntax error at {place}: expected {what}")).at(self.offset)
    }

    fn skip_space(&mut self) {
        loop {
            let rest = self.rest();
            let length = match rest.as_bytes() {
                [b'-', b'-', ..] => rest.find(['\n', '\r']).or(Some(rest.len())),
                [b'/', b'*', ..] => comment_length(rest.as_bytes()),
                [byte, ..] if byte.is_ascii_whitespace() => Some(1),
                _ => None,
            };
            let Some(length) = length else { return };
            self.offset += length;
        }
    }
}

/// Resolves the backslash escapes that `E'…'` and COPY's text format have in common.
pub fn unescape(text: &[u8]) -> Vec<u8> {
    let mut bytes = text.iter().copied().peekable();
    let mut out = Vec::with_capacity(text.len());
    while let Some(byte) = bytes.next() {
        let Some(escaped) = bytes.next_if(|_| byte == b'\\') else {
            out.push(byte);
            continue;
        };
        let is_hex = escaped == b'x' && bytes.peek().is_some_and(u8::is_ascii_hexdigit);
        let mut number = |first: u8, radix: u32| {
            let digit = || char::from(bytes.next_if(|byte| char::from(*byte).is_digit(radix))?).to_digit(radix);
            std::iter::from_fn(digit).take(2).fold(u32::from(first), |sum, digit| sum * radix + digit) as u8
        };
        out.push(match escaped {
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 0x0b,
            b'0'..=b'7' => number(escaped - b'0', 8),
            _ if is_hex => number(0, 16),
            _ => escaped,
        });
    }
    out
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

fn unquoted(token: &str, quote: char) -> Option<&str> {
    token.strip_prefix(quote)?.strip_suffix(quote)
}

fn quoted_length(text: &[u8], has_escapes: bool) -> Option<usize> {
    let (quote, mut at) = (text.first()?, 1);
    loop {
        at += match text.get(at)? {
            b'\\' if has_escapes => 2,
            byte if byte != quote => 1,
            _ if text.get(at + 1) == Some(quote) => 2,
            _ => return Some(at + 1),
        };
    }
}

/// Block comments nest.
fn comment_length(text: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (2, 1_usize);
    while depth > 0 {
        (at, depth) = match text.get(at..at + 2)? {
            b"/*" => (at + 2, depth + 1),
            b"*/" => (at + 2, depth - 1),
            _ => (at + 1, depth),
        };
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn semicolons_in_quotes_and_comments_end_no_statement() {
        let statements =
            [r#"a ';''' ";""#, r"b E'\';' '\'", "c $x$;$$;$x$ $1 d$$", "é /* /* ; */ ; */ -- ;\n f", "g ';"];
        let sql = statements.join(" /**/ ;; ");
        let mut lexer = Lexer::new(&sql);
        let found: Vec<_> = std::iter::from_fn(|| lexer.statement()).map(|(_, text)| text).collect();
        assert_eq!(found, statements);
        assert_eq!(Lexer::new("; -- ping").statement(), None);
    }
}
