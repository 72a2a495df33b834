//! Parses JSON rows. serde_json checks the syntax, and values keep their text.

use std::borrow::Cow;
use std::fmt;

use raftduck_model::{json_depth, limits};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::cell::Cell;
use super::{IngestError, RefusedRows, RowSink};

/// Parses an array of row objects, or a single row object.
pub(super) fn read_array(text: &str, rows: &mut impl RowSink) -> Result<(), IngestError> {
    if text.trim_start().starts_with('{') {
        return read_row(text, rows, "one JSON object or an array of them; several lines are application/x-ndjson");
    }
    let mut failure = None;
    let mut input = serde_json::Deserializer::from_str(text);
    let read = input.deserialize_seq(Array { rows, failure: &mut failure }).and_then(|()| input.end());
    settle(text, read, failure, rows.row(), "a JSON array of objects")
}

/// Parses one row object per line. Empty lines are skipped.
pub(super) fn read_lines(text: &str, rows: &mut impl RowSink) -> Result<(), IngestError> {
    let mut refused = RefusedRows::default();
    for line in text.split('\n').filter(|line| !line.trim().is_empty()) {
        read_row(line, rows, "a JSON object").or_else(|error| refused.add(error, rows))?;
    }
    refused.settle()
}

fn read_row(text: &str, rows: &mut impl RowSink, wanted: &str) -> Result<(), IngestError> {
    let row = rows.row();
    let mut failure = None;
    let mut input = serde_json::Deserializer::from_str(text);
    let read = Row { rows, failure: &mut failure }.deserialize(&mut input).and_then(|()| input.end());
    settle(text, read, failure, row, wanted)
}

/// Calls `item` for every value of an array.
pub(crate) fn each_item(text: &str, mut item: impl FnMut(Cell<'_>) -> Result<(), String>) -> Result<(), String> {
    each_value(text, |raw| with_cell(raw, &mut item).unwrap_or_else(Err))
}

/// Calls `item` for the text of every value of an array.
pub(super) fn each_value(text: &str, item: impl FnMut(&RawValue) -> Result<(), String>) -> Result<(), String> {
    let mut failure = None;
    let mut input = serde_json::Deserializer::from_str(text);
    let read = input.deserialize_seq(Items { item, failure: &mut failure }).and_then(|()| input.end());
    failure.map_or(read.map_err(|_| format!("{} is not a JSON array", Cell::Json(text).excerpt())), Err)
}

/// Calls `field` for every member of an object.
pub(crate) fn each_field(text: &str, field: impl FnMut(&str, Cell<'_>) -> Result<(), String>) -> Result<(), String> {
    let mut failure = None;
    let mut input = serde_json::Deserializer::from_str(text);
    let read = input.deserialize_map(Members { field, failure: &mut failure }).and_then(|()| input.end());
    failure.map_or(read.map_err(|_| format!("{} is not a JSON object", Cell::Json(text).excerpt())), Err)
}

fn settle(
    text: &str,
    read: serde_json::Result<()>,
    failure: Option<IngestError>,
    row: u64,
    wanted: &str,
) -> Result<(), IngestError> {
    let reason = |error: serde_json::Error| {
        if is_at_special(text, &error) {
            format!("{error}; JSON has neither NaN nor Infinity: write them in quotes")
        } else {
            format!("{error}; the body must be {wanted}")
        }
    };
    failure.map_or(read.map_err(|error| IngestError::Syntax { row, reason: reason(error) }), Err)
}

/// Whether the parser stopped at `NaN` or `Infinity`, which Python writes without quotes.
fn is_at_special(text: &str, error: &serde_json::Error) -> bool {
    let line = text.split('\n').nth(error.line().saturating_sub(1)).unwrap_or_default();
    // The column, from 1, is that of the word's first letter. It could also be that of the sign before.
    let near: Vec<u8> = line.bytes().skip(error.column().saturating_sub(2)).take(10).collect();
    [b"NaN".as_slice(), b"Infinity"].iter().any(|word| near.windows(word.len()).any(|part| part == *word))
}

/// Passes a value to `then` as a cell.
fn with_cell<T>(raw: &RawValue, then: impl FnOnce(Cell<'_>) -> T) -> Result<T, String> {
    let text = raw.get().trim();
    match text.as_bytes().first() {
        Some(b'"') => {
            let unescaped: Cow<'_, str> = match text.get(1..text.len() - 1) {
                Some(inner) if !inner.contains('\\') => Cow::Borrowed(inner),
                _ => Cow::Owned(serde_json::from_str(text).map_err(|error| error.to_string())?),
            };
            Ok(then(Cell::Text(&unescaped)))
        }
        Some(b'[' | b'{') if json_depth(text) > limits::JSON_DEPTH => {
            Err(format!("JSON nests more than {} deep", limits::JSON_DEPTH))
        }
        Some(b'[' | b'{') => Ok(then(Cell::Json(text))),
        Some(b't') => Ok(then(Cell::Bool(true))),
        Some(b'f') => Ok(then(Cell::Bool(false))),
        Some(b'n') => Ok(then(Cell::Null)),
        _ => Ok(then(Cell::Number(text))),
    }
}

/// A member's name, borrowed if it has no escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// Stores the typed error in `failure` and stops the parser: serde's errors only contain text.
fn stop<E: serde::de::Error, F>(failure: &mut Option<F>, error: F) -> E {
    *failure = Some(error);
    E::custom("stopped")
}

struct Array<'r, S> {
    rows: &'r mut S,
    failure: &'r mut Option<IngestError>,
}

impl<'de, S: RowSink> Visitor<'de> for Array<'_, S> {
    type Value = ();
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of objects")
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(Row { rows: &mut *self.rows, failure: &mut *self.failure })?.is_some() {}
        Ok(())
    }
}

struct Row<'r, S> {
    rows: &'r mut S,
    failure: &'r mut Option<IngestError>,
}

impl<'de, S: RowSink> DeserializeSeed<'de> for Row<'_, S> {
    type Value = ();
    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_map(self)
    }
}

impl<'de, S: RowSink> Visitor<'de> for Row<'_, S> {
    type Value = ();
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with the row's values by column")
    }
    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let Self { rows, failure } = self;
        while let Some(Name(name)) = members.next_key()? {
            let place = rows.place(&name, rows.row()).map_err(|error| stop(failure, error))?;
            let raw: &RawValue = members.next_value()?;
            let row = rows.row();
            let set = with_cell(raw, |cell| rows.set(place, cell))
                .unwrap_or_else(|reason| Err(IngestError::Value { row, column: name.clone().into_owned(), reason }));
            set.map_err(|error| stop(failure, error))?;
        }
        rows.end_row().map_err(|error| stop(failure, error))
    }
}

struct Items<'r, F> {
    item: F,
    failure: &'r mut Option<String>,
}

impl<'de, F: FnMut(&RawValue) -> Result<(), String>> Visitor<'de> for Items<'_, F> {
    type Value = ();
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }
    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        while let Some(raw) = items.next_element::<&RawValue>()? {
            (self.item)(raw).map_err(|reason| stop(self.failure, reason))?;
        }
        Ok(())
    }
}

struct Members<'r, F> {
    field: F,
    failure: &'r mut Option<String>,
}

impl<'de, F: FnMut(&str, Cell<'_>) -> Result<(), String>> Visitor<'de> for Members<'_, F> {
    type Value = ();
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }
    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        while let Some(Name(name)) = members.next_key()? {
            let raw: &RawValue = members.next_value()?;
            let taken = with_cell(raw, |cell| (self.field)(&name, cell)).unwrap_or_else(Err);
            taken.map_err(|reason| stop(self.failure, reason))?;
        }
        Ok(())
    }
}
