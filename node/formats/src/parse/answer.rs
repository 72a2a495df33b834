//! Parses the JSON answer of `POST /v1/sql` as rows, so that it can be inserted into a table.

use std::borrow::Cow;
use std::fmt;

use raftduck_model::{ColumnType, limits};
use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::arrow_types::stated_type;
use super::{EXCLUDED, IngestError, RowSink, json, text};
use crate::names::distinct;

/// The answer's columns and rows. Its other fields are not needed.
#[derive(Deserialize)]
pub(super) struct QueryResult<'a> {
    #[serde(borrow, deserialize_with = "columns")]
    columns: Vec<Named<'a>>,
    /// An array. Storing each row separately would take many times the memory of the body.
    #[serde(borrow)]
    rows: &'a RawValue,
    /// Distinguishes an answer from a row of a table that has columns with these names.
    #[serde(rename = "row_count")]
    _row_count: IgnoredAny,
}

#[derive(Deserialize)]
struct Named<'a> {
    #[serde(borrow)]
    name: Cow<'a, str>,
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
}

fn columns<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Named<'de>>, D::Error> {
    input.deserialize_seq(Columns)
}

/// Keeps at most one column more than a table can have, since each column takes several times the memory of its text.
struct Columns;

impl<'de> Visitor<'de> for Columns {
    type Value = Vec<Named<'de>>;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of columns")
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut columns = Vec::new();
        while columns.len() <= limits::COLUMNS
            && let Some(column) = items.next_element()?
        {
            columns.push(column);
        }
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(columns)
    }
}

/// Parses an answer. `None` if the object is something else, such as a single row.
pub(super) fn parse(text: &str) -> Option<QueryResult<'_>> {
    let begins = text.trim_start().strip_prefix('{')?.trim_start().starts_with("\"columns\"");
    begins
        .then(|| serde_json::from_str(text).ok())
        .flatten()
        .filter(|answer: &QueryResult<'_>| answer.rows.get().starts_with('['))
}

/// The names and types that an answer states, as far as tables have such types.
pub(crate) fn stated_types(body: &[u8]) -> Vec<(String, ColumnType)> {
    let columns = text(body).ok().and_then(parse).map(|answer| answer.columns).unwrap_or_default();
    let names = distinct(columns.iter().map(|column| column.name.as_ref()));
    names.into_iter().zip(&columns).filter_map(|(name, column)| Some((name, stated_type(&column.kind)?))).collect()
}

impl QueryResult<'_> {
    pub(crate) fn read(&self, sink: &mut impl RowSink) -> Result<(), IngestError> {
        if self.columns.len() > limits::COLUMNS {
            let reason = format!("the result has more than {} columns", limits::COLUMNS);
            return Err(IngestError::Syntax { row: 0, reason });
        }
        let names = distinct(self.columns.iter().map(|column| column.name.as_ref()));
        let places = names.iter().map(|name| sink.place(name, 0)).collect::<Result<Vec<_>, _>>()?;
        if places.iter().all(|place| *place == EXCLUDED) {
            sink.only(|_| false)?;
        }
        let mut failure = None;
        let read = json::each_value(self.rows.get(), |cells| {
            read_row(cells, &places, sink).map_err(|error| {
                failure = Some(error);
                String::new()
            })
        });
        failure.map_or(read.map_err(|reason| IngestError::Syntax { row: sink.row(), reason }), Err)
    }
}

fn read_row(cells: &RawValue, places: &[usize], sink: &mut impl RowSink) -> Result<(), IngestError> {
    let row = sink.row();
    let syntax = |reason: &str| IngestError::Syntax { row, reason: reason.to_owned() };
    let (mut failure, mut left) = (None, places.iter());
    let read = json::each_item(cells.get(), |cell| {
        let place = left.next().ok_or("it has more values than there are columns")?;
        sink.set(*place, cell).map_err(|error| {
            failure = Some(error);
            String::new()
        })
    });
    match (failure, read) {
        (Some(error), _) => Err(error),
        (None, Err(reason)) => Err(syntax(&reason)),
        (None, Ok(())) if left.next().is_some() => Err(syntax("it has fewer values than there are columns")),
        (None, Ok(())) => sink.end_row(),
    }
}
