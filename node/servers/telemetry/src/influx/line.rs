//! Parses line protocol: `measurement,tag=text field=1.5,other="text" 1700000000000000000`.

use std::borrow::Cow;

use raftduck_model::limits;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::table::point::{NANOS_COLUMN, TIME_COLUMN};

use crate::rows::Value;
use crate::tables::TIMES;

#[derive(PartialEq, Debug)]
pub(super) struct Line<'a> {
    pub measurement: Cow<'a, str>,
    /// The tags, and then the fields.
    pub values: Vec<(Cow<'a, str>, Value<'a>)>,
    pub tag_count: usize,
    pub nanos: Option<i128>,
}

type Parsed<T> = Result<T, &'static str>;

/// The points of a body, each with the offset at which it begins.
pub(super) fn lines(body: &[u8], unit_nanos: i64) -> impl Iterator<Item = (usize, Parsed<Line<'_>>)> {
    let mut parser = Parser { rest: body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body) };
    std::iter::from_fn(move || {
        loop {
            parser.rest = parser.rest.trim_ascii_start();
            if *parser.rest.first()? != b'#' {
                break;
            }
            parser.until(b"\n");
        }
        let start = parser.rest;
        let line = parser.line(unit_nanos);
        if line.is_err() {
            // A string without its closing quote must not take the following lines with it.
            parser.rest = start;
            parser.until(b"\n");
        }
        Some((body.len() - start.len(), line))
    })
}

struct Parser<'a> {
    rest: &'a [u8],
}

impl<'a> Parser<'a> {
    fn line(&mut self, unit_nanos: i64) -> Parsed<Line<'a>> {
        let measurement = self.name(b", \n", b", =")?;
        let mut values = Vec::new();
        while self.eat(b',') {
            let (key, value) = (self.key(values.len())?, self.text(b", \n", b", =")?);
            if value.is_empty() {
                return Err("a tag has no value");
            }
            values.push((key, Value::Text(value)));
        }
        let tag_count = values.len();
        if !self.eat(b' ') {
            return Err("there are no fields");
        }
        while self.eat(b' ') {}
        loop {
            values.push((self.key(values.len())?, self.value()?));
            if !self.eat(b',') {
                break;
            }
        }
        let nanos = match self.until(b"\n").trim_ascii() {
            [] => None,
            digits => {
                let nanos =
                    i128::from(number::<i64>(digits).ok_or("the time is not an integer")?) * i128::from(unit_nanos);
                let is_valid = i64::try_from(nanos.div_euclid(1_000)).is_ok_and(|micros| TIMES.contains(&micros));
                Some(is_valid.then_some(nanos).ok_or("the time is not in the years 1 to 9999: is `precision` right?")?)
            }
        };
        Ok(Line { measurement, values, tag_count, nanos })
    }

    /// The key of a tag or field, with its equals sign.
    fn key(&mut self, earlier_keys: usize) -> Parsed<Cow<'a, str>> {
        let key = self.name(b", =\n", b", =")?;
        let mut reserved = HIDDEN_COLUMNS.iter().chain(&[TIME_COLUMN, NANOS_COLUMN]);
        if !self.eat(b'=') {
            Err("a tag or field has no value")
        } else if reserved.any(|reserved| key.eq_ignore_ascii_case(reserved)) {
            Err("a tag or field has a reserved name, such as time")
        } else if earlier_keys + 1 >= limits::COLUMNS {
            Err("there are more tags and fields than a table can have")
        } else {
            Ok(key)
        }
    }

    fn value(&mut self) -> Parsed<Value<'a>> {
        if self.eat(b'"') {
            let text = self.text(b"\"", b"\"\\")?;
            let is_closed = self.eat(b'"') && self.rest.first().is_none_or(|next| b", \r\n".contains(next));
            return if is_closed { Ok(Value::Text(text)) } else { Err("a string does not end with a quote") };
        }
        let value = match self.until(b", \r\n") {
            b"t" | b"T" | b"true" | b"True" | b"TRUE" => Some(Value::Bool(true)),
            b"f" | b"F" | b"false" | b"False" | b"FALSE" => Some(Value::Bool(false)),
            [digits @ .., b'i'] => number(digits).map(Value::Int),
            [digits @ .., b'u'] => number(digits).map(Value::UInt),
            digits => number::<f64>(digits).filter(|value| value.is_finite()).map(Value::Float),
        };
        value.ok_or("a field is not a number of 64 bits, a boolean or a string in quotes")
    }

    fn name(&mut self, ends: &[u8], escaped: &[u8]) -> Parsed<Cow<'a, str>> {
        let name = self.text(ends, escaped)?;
        let is_valid = (1..=limits::NAME_BYTES).contains(&name.len()) && !name.contains('\0');
        if is_valid { Ok(name) } else { Err("a name is empty, too long, or has a NUL") }
    }

    /// The text up to one of `ends`. A backslash is an ordinary character, unless one of `escaped` follows.
    #[inline]
    fn text(&mut self, ends: &[u8], escaped: &[u8]) -> Parsed<Cow<'a, str>> {
        let mut text = Cow::Borrowed("");
        loop {
            let piece = self.take_while(|byte| byte != b'\\' && !ends.contains(&byte));
            text += str::from_utf8(piece).map_err(|_| "the text is not UTF-8")?;
            if !self.eat(b'\\') {
                return Ok(text);
            }
            text.to_mut().push(escaped.iter().copied().find(|byte| self.eat(*byte)).unwrap_or(b'\\').into());
        }
    }

    fn until(&mut self, ends: &[u8]) -> &'a [u8] {
        self.take_while(|byte| !ends.contains(&byte))
    }

    fn take_while(&mut self, is_taken: impl Fn(u8) -> bool) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(self.rest.iter().take_while(|byte| is_taken(**byte)).count());
        self.rest = rest;
        taken
    }

    fn eat(&mut self, byte: u8) -> bool {
        self.rest.strip_prefix(&[byte]).inspect(|rest| self.rest = rest).is_some()
    }
}

fn number<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_depend_on_their_place() {
        let body =
            concat!("# note\n\n", r#"a\ b\,c,k\==C:\d\ e s="\"x\\, \n"#, "\n", r#"",i=-1i,u=2u,f=1e3,b=T -1"#, "\r\n");
        let values = [
            ("k=", Value::text(r"C:\d e")),
            ("s", Value::text("\"x\\, \\n\n")),
            ("i", Value::Int(-1)),
            ("u", Value::UInt(2)),
            ("f", Value::Float(1000.0)),
            ("b", Value::Bool(true)),
        ];
        let values = values.map(|(key, value)| (key.into(), value)).into();
        let expected = Line { measurement: "a b,c".into(), values, tag_count: 1, nanos: Some(-1) };
        assert_eq!(lines(body.as_bytes(), 1).collect::<Vec<_>>(), [(8, Ok(expected))]);
    }

    #[test]
    fn an_invalid_line_does_not_affect_the_next() {
        let invalid =
            r#"m|m |m,t= v=1|m v=|m v=NaN|m v=1.5i|m v=-1u|m v="a|m v=1,|m Time=1|m v=1 x|m v=1 999999999999|m\"#;
        for line in invalid.split('|') {
            let body = format!("{line}\nm s=\"b\"");
            let valid: Vec<_> = lines(body.as_bytes(), 1_000_000_000).map(|(_, line)| line.is_ok()).collect();
            assert_eq!(valid, [false, true], "{line}");
        }
    }
}
