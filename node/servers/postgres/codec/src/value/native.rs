//! Values in the notations of the core: that of JSON rows, and that of DuckDB's casts from text.

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use bytes::{BufMut, BytesMut};
use jiff::tz::TimeZone;
use serde_json::value::RawValue;

use super::{Value, datetime, enclosed, numeric, put, quote_from};
use crate::error::{Error, Result};

/// Writes a value as the core reads it from a text column of Arrow: nested values in JSON, bytes in base64.
pub(crate) fn cell(value: &Value<'_>, out: &mut BytesMut) {
    match *value {
        Value::Bool(value) => put!(out, "{value}"),
        Value::Int(value) => put!(out, "{value}"),
        Value::Float4(value) => numeric::float(value, 1e6, out),
        Value::Float8(value) => numeric::float(value, 1e15, out),
        Value::Decimal { unscaled, scale } => numeric::decimal(unscaled, scale, out),
        Value::Text(ref text) => out.put_slice(text.as_bytes()),
        Value::Bytes(ref bytes) => put!(out, "{}", Base64Display::new(bytes, &BASE64_STANDARD)),
        Value::Date { days } => dated(out, |out| datetime::date(days, out)),
        Value::Time { micros } => datetime::time(micros, out),
        Value::Timestamp { micros } => dated(out, |out| datetime::timestamp(micros, None, out)),
        Value::TimestampTz { micros } => dated(out, |out| datetime::timestamp(micros, Some(&TimeZone::UTC), out)),
        Value::Interval { months, days, micros } => {
            put!(out, "{months} months {days} days ");
            datetime::time(micros, out);
        }
        Value::Null | Value::List(_) | Value::Object(_) => json(value, out),
    }
}

/// Writes a text that DuckDB casts to the value.
pub(crate) fn literal(value: &Value<'_>, out: &mut BytesMut) {
    match value {
        Value::Bytes(bytes) => bytes.iter().for_each(|byte| match byte {
            b' '..=b'~' if *byte != b'\\' => out.put_u8(*byte),
            _ => put!(out, "\\x{byte:02X}"),
        }),
        Value::List(items) => enclosed(*b"[]", items, out, |item, out| {
            let start = out.len();
            literal(item, out);
            if !matches!(item, Value::Null | Value::Int(_) | Value::List(_)) {
                quote_from(start, out);
            }
        }),
        _ => cell(value, out),
    }
}

/// DuckDB reads the text of a `JSON[]` as one JSON array, in which SQL's NULL cannot be written.
pub(crate) fn json_list(value: &Value<'_>, out: &mut BytesMut) -> Result<()> {
    let is_json =
        |item: &Value<'_>| matches!(item, Value::Text(text) if serde_json::from_str::<&RawValue>(text).is_ok());
    match value {
        Value::List(items) if items.iter().all(is_json) => enclosed(*b"[]", items, out, cell),
        _ => return Err(Error::unsupported("each element of a json[] parameter has to be valid JSON, and not NULL")),
    }
    Ok(())
}

fn json(value: &Value<'_>, out: &mut BytesMut) {
    match value {
        Value::Null => out.put_slice(b"null"),
        Value::Bool(_) | Value::Int(_) | Value::Decimal { .. } => cell(value, out),
        Value::Float4(number) if number.is_finite() => cell(value, out),
        Value::Float8(number) if number.is_finite() => cell(value, out),
        Value::List(items) => enclosed(*b"[]", items, out, json),
        Value::Object(entries) => enclosed(*b"{}", entries, out, |(key, value), out| {
            json_string(key, out);
            out.put_u8(b':');
            json(value, out);
        }),
        _ => json_string(value, out),
    }
}

fn json_string(value: &Value<'_>, out: &mut BytesMut) {
    let mut text = BytesMut::new();
    cell(value, &mut text);
    // Writing to memory cannot fail.
    let _ = serde_json::to_writer(out.writer(), &String::from_utf8_lossy(&text));
}

fn dated(out: &mut BytesMut, write: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    write(out);
    if out.ends_with(b" BC") {
        let text = out.split_off(start);
        out.put_slice(datetime::with_duckdb_era(&String::from_utf8_lossy(&text)).as_bytes());
    }
}
