//! Reads words, numbers and strings.

use crate::error::{Error, Result, excerpt};

#[derive(Clone, Copy)]
pub(super) struct Cursor<'a> {
    text: &'a str,
    /// Never begins with space or a comment.
    rest: &'a str,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let mut cursor = Self { text, rest: text };
        cursor.take(0);
        cursor
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    /// Also skips the space and the comments after these bytes.
    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest.trim_ascii_start();
        while self.rest.starts_with('#') {
            self.rest = self.rest.trim_start_matches(|c| c != '\n' && c != '\r').trim_ascii_start();
        }
        taken
    }

    pub(super) fn eat(&mut self, symbol: &str) -> bool {
        self.eat_any(&[symbol]).is_some()
    }

    pub(super) fn eat_any(&mut self, symbols: &[&str]) -> Option<&'a str> {
        symbols.iter().find(|&symbol| self.rest.starts_with(symbol)).map(|symbol| self.take(symbol.len()))
    }

    pub(super) fn expect(&mut self, symbol: &str) -> Result<()> {
        if self.eat(symbol) { Ok(()) } else { Err(self.expected(&format!("{symbol:?}"))) }
    }

    /// A keyword, or the name of a metric, label or function.
    pub(super) fn word(&mut self) -> Option<&'a str> {
        let len = self.rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"_:".contains(byte)).count();
        (len > 0 && !self.rest.starts_with(|first: char| first.is_ascii_digit())).then(|| self.take(len))
    }

    pub(super) fn eat_keyword(&mut self, keyword: &str) -> bool {
        let mut after = *self;
        let is_next = after.word().is_some_and(|word| word.eq_ignore_ascii_case(keyword));
        if is_next {
            *self = after;
        }
        is_next
    }

    /// A number without a sign. A duration is that of its seconds.
    pub(super) fn number(&mut self) -> Result<Option<f64>> {
        if !self.rest.strip_prefix('.').unwrap_or(self.rest).starts_with(|first: char| first.is_ascii_digit()) {
            return Ok(self
                .eat_keyword("inf")
                .then_some(f64::INFINITY)
                .or(self.eat_keyword("nan").then_some(f64::NAN)));
        }
        let (start, bytes) = (*self, self.rest.as_bytes());
        let is_hexadecimal = matches!(bytes, [b'0', b'x' | b'X', ..]);
        let fits = |&index: &usize| match bytes[index] {
            b'+' | b'-' => !is_hexadecimal && bytes[index - 1].eq_ignore_ascii_case(&b'e'),
            byte => byte.is_ascii_alphanumeric() || b"._".contains(&byte),
        };
        let text = self.take((0..bytes.len()).take_while(fits).count());
        let number = seconds(text).or_else(|| number(text, is_hexadecimal));
        number.map(Some).ok_or_else(|| start.error(&format!("bad number or duration syntax: {}", excerpt(text))))
    }

    /// A string with Go's escapes, or without any between backticks.
    pub(super) fn string(&mut self) -> Result<Option<String>> {
        let [quote @ (b'"' | b'\'' | b'`'), rest @ ..] = self.rest.as_bytes() else { return Ok(None) };
        let (mut rest, mut bytes) = (rest, Vec::new());
        loop {
            match rest.split_off_first() {
                Some(byte) if byte == quote => break,
                Some(b'\\') if *quote != b'`' => unescape(&mut rest, *quote, &mut bytes).ok_or_else(|| {
                    self.error(r"unknown escape sequence in this string: write a backslash as \\, or use backticks")
                })?,
                Some(&byte) if byte != b'\n' || *quote == b'`' => bytes.push(byte),
                _ => return Err(self.error("unterminated quoted string")),
            }
        }
        let string = String::from_utf8(bytes).map_err(|_| self.error("the string is not valid UTF-8"))?;
        self.take(self.rest.len() - rest.len());
        Ok(Some(string))
    }

    /// An error at the line and column of the cursor.
    pub(super) fn error(&self, cause: &str) -> Error {
        let before = &self.text[..self.text.len() - self.rest.len()];
        let (line, column) = (before.split('\n').count(), before.chars().rev().take_while(|&c| c != '\n').count() + 1);
        Error::Invalid(format!("{line}:{column}: parse error: {cause}"))
    }

    pub(super) fn unexpected(&self) -> Error {
        self.error(&format!("unexpected {}", self.next_token()))
    }

    pub(super) fn expected(&self, what: &str) -> Error {
        self.error(&format!("unexpected {}, expected {what}", self.next_token()))
    }

    fn next_token(mut self) -> String {
        match (self.peek(), self.word()) {
            (_, Some(word)) => excerpt(word),
            (Some(character), _) => format!("character {character:?}"),
            (None, _) => "end of input".into(),
        }
    }
}

/// The seconds of a duration such as `1h30m`. Its units are in descending order.
pub(super) fn seconds(mut text: &str) -> Option<f64> {
    const DAY: f64 = 86_400e3;
    let units = [("y", 365.0 * DAY), ("w", 7.0 * DAY), ("d", DAY), ("h", 3600e3), ("m", 60e3), ("s", 1e3), ("ms", 1.0)];
    let (mut units, mut milliseconds) = (units.into_iter(), None);
    while !text.is_empty() {
        let (count, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
        let (unit, rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_alphabetic).count());
        *milliseconds.get_or_insert(0.0) += count.parse::<f64>().ok()? * units.find(|known| known.0 == unit)?.1;
        text = rest;
    }
    Some(milliseconds? / 1000.0)
}

/// As in Go, an underscore may stand between digits, and an integer with a leading zero is octal.
fn number(text: &str, is_hexadecimal: bool) -> Option<f64> {
    let is_digit =
        |c: char| if is_hexadecimal { c.is_ascii_hexdigit() || "xX".contains(c) } else { c.is_ascii_digit() };
    if text.match_indices('_').any(|(at, _)| !text[..at].ends_with(is_digit) || !text[at + 1..].starts_with(is_digit)) {
        return None;
    }
    let digits = text.replace('_', "");
    if is_hexadecimal {
        return i64::from_str_radix(&digits[2..], 16).ok().map(|integer| integer as f64);
    }
    let octal = digits.strip_prefix('0').and_then(|digits| i64::from_str_radix(digits, 8).ok());
    octal.map(|integer| integer as f64).or_else(|| digits.parse().ok().filter(|number: &f64| number.is_finite()))
}

/// Reads what follows a backslash.
fn unescape(rest: &mut &[u8], quote: u8, bytes: &mut Vec<u8>) -> Option<()> {
    let code = |rest: &mut &[u8], len: usize, radix: u32| {
        let digits = rest.split_off(..len)?;
        digits.iter().try_fold(0, |code, &digit| Some(code * radix + char::from(digit).to_digit(radix)?))
    };
    let byte = match *rest.split_off_first()? {
        b'a' => 0x07,
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        b'x' => code(rest, 2, 16)? as u8,
        first @ b'0'..=b'3' => (first - b'0') * 64 + code(rest, 2, 8)? as u8,
        letter @ (b'u' | b'U') => {
            let character = char::from_u32(code(rest, if letter == b'u' { 4 } else { 8 }, 16)?)?;
            bytes.extend(character.encode_utf8(&mut [0; 4]).bytes());
            return Some(());
        }
        byte => (byte == b'\\' || byte == quote).then_some(byte)?,
    };
    bytes.push(byte);
    Some(())
}
