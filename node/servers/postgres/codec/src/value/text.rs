//! PostgreSQL's text format.

use std::borrow::Cow;

use bytes::{BufMut, BytesMut};
use jiff::tz::TimeZone;
use pgwire::api::Type;
use raftduck_model::jsonb;

use super::{ARRAY_DIMENSIONS, ARRAY_ELEMENTS, Value, array_too_large, datetime, enclosed, native, quote_from};
use crate::error::{Error, Result, sqlstate};
use crate::types;

pub(crate) fn encode(value: &Value<'_>, ty: &Type, zone: &TimeZone, out: &mut BytesMut) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    match *value {
        Value::Bool(value) => out.put_u8(if value { b't' } else { b'f' }),
        Value::Bytes(ref bytes) => {
            out.put_slice(b"\\x");
            out.extend(bytes.iter().flat_map(|byte| [HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]));
        }
        Value::Date { days } => datetime::date(days, out),
        Value::Timestamp { micros } => datetime::timestamp(micros, None, out),
        Value::TimestampTz { micros } => datetime::timestamp(micros, Some(zone), out),
        Value::Interval { months, days, micros } => datetime::interval(months, days, micros, out),
        Value::Text(ref text) if *ty == Type::JSONB => {
            out.put_slice(jsonb::canonical(text).as_deref().unwrap_or(text).as_bytes())
        }
        Value::List(ref items) if matches!(*ty, Type::INT2_VECTOR | Type::OID_VECTOR) => {
            for (place, item) in items.iter().enumerate() {
                out.put_bytes(b' ', place.min(1));
                native::cell(item, out);
            }
        }
        Value::List(ref items) if !matches!(*ty, Type::JSON | Type::JSONB) => {
            enclosed(*b"{}", items, out, |item, out| {
                if matches!(item, Value::Null) {
                    return out.put_slice(b"NULL");
                }
                let start = out.len();
                encode(item, &Type::JSON, zone, out);
                let text = &out[start..];
                let is_special = |byte: &u8| b"{},\"\\ \t\n\r\x0b\x0c".contains(byte);
                if text.is_empty() || text.eq_ignore_ascii_case(b"NULL") || text.iter().any(is_special) {
                    quote_from(start, out);
                }
            })
        }
        _ => native::cell(value, out),
    }
}

/// Parses what PostgreSQL writes otherwise than DuckDB. The rest stays text, for the core to parse.
pub(crate) fn decode<'a>(text: &'a str, ty: &Type, zone: &TimeZone) -> Result<Value<'a>> {
    let trimmed = text.trim_ascii();
    let value = match *ty {
        Type::TEXT => Some(Value::Text(text.into())),
        Type::BOOL => boolean(trimmed).map(Value::Bool),
        Type::INT2 | Type::INT4 | Type::INT8 | Type::OID => trimmed.parse().ok().map(Value::Int),
        Type::FLOAT4 | Type::FLOAT8 | Type::NUMERIC | Type::UUID => Some(Value::Text(trimmed.into())),
        Type::BYTEA => bytea(text.as_bytes()).map(|bytes| Value::Bytes(bytes.into())),
        Type::DATE | Type::TIMESTAMP => Some(Value::Text(match datetime::with_duckdb_era(trimmed) {
            Cow::Borrowed(text) => datetime::without_offset(text).into(),
            Cow::Owned(text) => datetime::without_offset(&text).to_owned().into(),
        })),
        Type::TIME => Some(Value::Text(datetime::time_without_offset(trimmed).into())),
        Type::TIMESTAMPTZ if let Some(text) = datetime::with_offset_of_zone(trimmed) => Some(Value::Text(text.into())),
        Type::TIMESTAMPTZ => {
            let is_local = datetime::without_offset(trimmed).len() == trimmed.len();
            Some(match is_local.then(|| datetime::local_instant(trimmed, zone)).flatten() {
                Some(micros) => Value::TimestampTz { micros },
                None => Value::Text(datetime::with_duckdb_era(trimmed)),
            })
        }
        Type::INTERVAL => Some(Value::Text(super::interval::normalized(trimmed).map_or(trimmed.into(), Cow::Owned))),
        Type::JSONB => Some(Value::Text(jsonb::canonical(text).map_or(text.into(), Cow::Owned))),
        _ => match types::element(ty) {
            Some(element) => {
                let mut parser = ArrayParser { rest: trimmed, element, zone, elements: 0 };
                parser.array(1)?.filter(|_| parser.rest.is_empty())
            }
            None => Some(Value::Text(text.into())),
        },
    };
    value.ok_or_else(|| {
        let format = if types::element(ty).is_some() { ": write an array as {a,b}" } else { "" };
        Error::new(sqlstate::INVALID_TEXT_REPRESENTATION, format!("\"{text:.60}\" is not a value of type {ty}{format}"))
    })
}

pub(crate) fn boolean(text: &str) -> Option<bool> {
    let among = |words: [&str; 6]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    let is_true = among(["t", "true", "y", "yes", "on", "1"]);
    (is_true || among(["f", "false", "n", "no", "off", "0"])).then_some(is_true)
}

/// Reads `\x6162`, or the older notation with octal escapes.
fn bytea(mut text: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(hex) = text.strip_prefix(b"\\x") {
        let mut digits =
            hex.iter().filter(|byte| !byte.is_ascii_whitespace()).map(|byte| char::from(*byte).to_digit(16));
        while let Some(high) = digits.next() {
            bytes.push((high? << 4 | digits.next()??) as u8);
        }
        return Some(bytes);
    }
    loop {
        let (byte, rest) = match text {
            [] => return Some(bytes),
            [b'\\', b'\\', rest @ ..] => (b'\\', rest),
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', rest @ ..] => {
                ((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'), rest)
            }
            [b'\\', ..] => return None,
            [byte, rest @ ..] => (*byte, rest),
        };
        bytes.push(byte);
        text = rest;
    }
}

/// Reads `{1,NULL,"a b"}`. Its methods return `None` if the syntax is wrong.
struct ArrayParser<'a> {
    rest: &'a str,
    element: &'a Type,
    zone: &'a TimeZone,
    elements: usize,
}

impl ArrayParser<'_> {
    fn array(&mut self, dimension: usize) -> Result<Option<Value<'static>>> {
        if !self.eat('{') {
            return Ok(None);
        }
        let mut items = Vec::new();
        while !self.eat('}') {
            if !items.is_empty() && !self.eat(',') {
                return Ok(None);
            }
            self.elements += 1;
            if self.elements > ARRAY_ELEMENTS || dimension > ARRAY_DIMENSIONS {
                return Err(array_too_large());
            }
            let item = if self.rest.starts_with('{') { self.array(dimension + 1)? } else { self.scalar()? };
            let Some(item) = item else { return Ok(None) };
            items.push(item);
        }
        Ok(Some(Value::List(items)))
    }

    fn scalar(&mut self) -> Result<Option<Value<'static>>> {
        let is_quoted = self.rest.starts_with('"');
        let mut chars = self.rest.char_indices().skip(is_quoted.into());
        // Space after an unquoted element is no part of it, unless it is escaped.
        let (mut text, mut significant) = (String::new(), 0);
        let end = loop {
            let Some((at, char)) = chars.next() else { return Ok(None) };
            match char {
                '"' if is_quoted => break at + 1,
                ',' | '}' if !is_quoted => break at,
                '"' | '{' if !is_quoted => return Ok(None),
                '\\' => text.extend(chars.next().map(|(_, escaped)| escaped)),
                _ => text.push(char),
            }
            if is_quoted || !char.is_ascii_whitespace() {
                significant = text.len();
            }
        };
        let (source, rest) = self.rest.split_at(end);
        self.rest = rest.trim_ascii_start();
        Ok(match source.trim_ascii_end() {
            "" => None,
            source if source.eq_ignore_ascii_case("NULL") => Some(Value::Null),
            _ => Some(decode(&text[..significant], self.element, self.zone)?.into_owned()),
        })
    }

    fn eat(&mut self, char: char) -> bool {
        let Some(rest) = self.rest.strip_prefix(char) else { return false };
        self.rest = rest.trim_ascii_start();
        true
    }
}
