//! Builds a table's rows, column by column.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanBuilder, UInt32Array, new_null_array};
use arrow::compute::take;
use arrow::datatypes::{DataType, SchemaRef};
use arrow::error::ArrowError;
use arrow::record_batch::{RecordBatch, RecordBatchOptions};
use raftduck_model::{ColumnType, Table};
use raftduck_rows::{arrow_schema, draft};

use super::cell::Cell;
use super::column::{Column, NameLookup};
use super::notation::Notation;
use super::{EXCLUDED, IngestError, MemoryReserver, ROWS_BYTES, RowSink};
use crate::options::{ReadOptions, UnknownFields};

/// How many of a table's columns an error lists.
const LISTED_COLUMNS: usize = 20;

/// The rows of a table that were parsed so far.
pub(crate) struct Rows<'a> {
    table: &'a Table,
    options: &'a ReadOptions,
    notation: Option<Notation<'a>>,
    schema: SchemaRef,
    columns: Vec<Column>,
    places: NameLookup,
    /// The last row in which each column had a value. This detects columns that a row omits or repeats.
    given: Vec<u64>,
    /// For each column with a computed default, its position and the rows that leave it out.
    omitted: Vec<(usize, BooleanBuilder)>,
    /// The number of the current row, from 1.
    row: u64,
    row_bytes: usize,
    /// The additional memory for texts, and for values inside lists and structs.
    value_bytes: usize,
    /// Reserves memory for the rows. `set_aside` is the reserved size.
    room: Option<MemoryReserver>,
    set_aside: usize,
}

/// The initial capacity of a column, in rows. It then doubles, like a `Vec`.
const FIRST_ROWS: u64 = 1_024;

impl<'a> Rows<'a> {
    pub(crate) fn new(table: &'a Table, options: &'a ReadOptions) -> Self {
        let schema = draft::schema(table);
        let columns: Vec<Column> =
            table.columns.iter().map(|column| Column::new(&column.kind, options.unknown_fields())).collect();
        let row_bytes = schema.fields().iter().map(|field| width(field.data_type())).sum();
        let given = vec![0; columns.len()];
        let (places, row, value_bytes, set_aside) = (NameLookup::default(), 1, 0, 0);
        let notation = Notation::of(options);
        Self {
            table,
            options,
            notation,
            schema,
            columns,
            places,
            given,
            omitted: draft::positions(table).map(|place| (place, BooleanBuilder::new())).collect(),
            row,
            row_bytes,
            value_bytes,
            room: None,
            set_aside,
        }
    }

    /// Limits the memory of the rows to what `room` allows.
    pub(crate) fn within(self, room: &MemoryReserver) -> Self {
        Self { room: Some(room.clone()), ..self }
    }

    /// Reserves the memory that the columns take when they grow for the current row. Their capacity doubles, and NULLs
    /// take as much as values. The added half is for the previous buffers, which the allocator frees later.
    fn set_aside(&mut self) -> Result<(), IngestError> {
        let rows = usize::try_from(self.row.next_power_of_two().max(FIRST_ROWS)).unwrap_or(usize::MAX);
        let values = self.value_bytes.checked_next_power_of_two().unwrap_or(usize::MAX);
        let bytes = rows.saturating_mul(self.row_bytes).saturating_add(values).saturating_mul(3) / 2;
        if let Some(room) = self.room.as_ref().filter(|_| bytes > self.set_aside) {
            room(bytes).map_err(|none| none.at(self.row))?;
            self.set_aside = bytes;
        }
        Ok(())
    }

    /// Adds the memory that a value takes beyond its column's width, before it is parsed.
    fn count(&mut self, place: usize, cell: Cell<'_>) -> Result<(), IngestError> {
        let (Cell::Json(text) | Cell::Text(text) | Cell::Number(text)) = cell else { return Ok(()) };
        match self.schema.fields().get(place).map(|field| field.data_type()) {
            Some(kind) if kind.is_nested() => {
                self.value_bytes = self.value_bytes.saturating_add(nested_bytes(text, kind));
                if self.value_bytes > ROWS_BYTES {
                    return Err(IngestError::TooLarge { row: self.row });
                }
                self.set_aside()
            }
            Some(DataType::Utf8 | DataType::Binary) => {
                self.value_bytes = self.value_bytes.saturating_add(text.len());
                Ok(())
            }
            // Numbers and times take the width of their column, however long their text is.
            _ => Ok(()),
        }
    }

    /// Adds a value in the standard notation, except for the `times` within it.
    fn push(&mut self, place: usize, cell: Cell<'_>, times: Option<Notation<'_>>) -> Result<(), IngestError> {
        let row = self.row;
        let table = self.table;
        let unknown = || IngestError::Syntax { row, reason: format!("there is no column {place}") };
        let (Some(column), Some(given)) = (table.columns.get(place), self.given.get_mut(place)) else {
            return Err(unknown());
        };
        let wrong = |reason| IngestError::Value { row, column: column.name.clone(), reason };
        if *given == row {
            return Err(wrong("the row gives it twice".to_owned()));
        }
        *given = row;
        let cell = cell.in_column(Some(&column.kind));
        if cell == Cell::Null && !column.nullable {
            let reason = "NULL, but the column is NOT NULL".to_owned();
            return Err(IngestError::Null { row, column: column.name.clone(), reason });
        }
        self.count(place, cell)?;
        self.columns.get_mut(place).ok_or_else(unknown)?.push_with(cell, &column.kind, times).map_err(wrong)
    }

    pub(crate) fn finish(self) -> Result<RecordBatch, IngestError> {
        let rows = self.row - 1;
        let malformed = |error: ArrowError| IngestError::Syntax { row: rows, reason: error.to_string() };
        let marks = self.omitted.into_iter().map(|(_, mut rows)| Ok(Arc::new(rows.finish()) as ArrayRef));
        let arrays =
            self.columns.into_iter().map(Column::finish).chain(marks).collect::<Result<_, _>>().map_err(malformed)?;
        let options = RecordBatchOptions::new().with_row_count(usize::try_from(rows).ok());
        RecordBatch::try_new_with_options(self.schema, arrays, &options).map_err(malformed)
    }
}

impl RowSink for Rows<'_> {
    fn row(&self) -> u64 {
        self.row
    }

    fn place(&mut self, name: &str, row: u64) -> Result<usize, IngestError> {
        let Some(name) = self.options.column_name(name) else { return Ok(EXCLUDED) };
        let place = self.places.find(name, &self.table.columns, |column| &column.name);
        if place.and_then(|place| self.table.columns.get(place)).is_some_and(|column| column.generated.is_some()) {
            let reason = "it is a generated column: leave it out, or skip it with `exclude`".to_owned();
            return Err(IngestError::Unsupported { column: name.to_owned(), reason });
        }
        place.or(self.options.ignores_unknown().then_some(EXCLUDED)).ok_or_else(|| IngestError::UnknownColumn {
            row,
            column: Cell::Text(name).excerpt().trim_matches('"').to_owned(),
            table: self.table.name.clone(),
            columns: listed_columns(self.table),
        })
    }

    fn only(&self, is_given: impl Fn(usize) -> bool) -> Result<(), IngestError> {
        // It is probably the wrong file, or its first row was taken for the header.
        if self.options.ignores_unknown() && !(0..self.table.columns.len()).any(&is_given) {
            return Err(IngestError::File(format!(
                "table {:?} has none of the file's columns, so `ignore_unknown=true` would leave out all; it has {}",
                self.table.name,
                listed_columns(self.table)
            )));
        }
        let mut columns = self.table.columns.iter().enumerate();
        let missing = columns.find(|(place, column)| {
            !column.nullable && column.default.is_none() && !column.is_computed() && !is_given(*place)
        });
        missing.map_or(Ok(()), |(_, column)| Err(IngestError::Omitted { column: column.name.clone() }))
    }

    fn set(&mut self, place: usize, cell: Cell<'_>) -> Result<(), IngestError> {
        let Some(column) = self.table.columns.get(place) else { return Ok(()) };
        let Some(notation) = self.notation else { return self.push(place, cell, None) };
        let mut text = String::new();
        match notation.standard(cell, &column.kind, &mut text) {
            Ok(cell) => self.push(place, cell, Some(notation)),
            Err(reason) => Err(IngestError::Value { row: self.row, column: column.name.clone(), reason }),
        }
    }

    /// Sets the columns that the row omits to their defaults.
    fn end_row(&mut self) -> Result<(), IngestError> {
        for (place, rows) in &mut self.omitted {
            rows.append_value(self.given.get(*place) != Some(&self.row));
        }
        for place in 0..self.columns.len() {
            if self.given.get(place) == Some(&self.row) {
                continue;
            }
            let Some(column) = self.table.columns.get(place) else { continue };
            if column.is_computed() {
                self.columns.get_mut(place).into_iter().for_each(Column::push_null);
                continue;
            }
            let row = self.row;
            let wrong = |reason: String| IngestError::Value { row, column: column.name.clone(), reason };
            let mut unescaped = String::new();
            let cell = match column.default.as_deref() {
                Some(text) => literal(text, &column.kind, &mut unescaped)
                    .ok_or_else(|| wrong(format!("its default {text} is not a literal")))?,
                None => Cell::Null,
            };
            if cell == Cell::Null && !column.nullable {
                let reason = "the row leaves it out, but the column is NOT NULL and has no default".to_owned();
                return Err(IngestError::Null { row, column: column.name.clone(), reason });
            }
            self.push(place, cell, None)?;
        }
        self.next_row()
    }

    fn next_row(&mut self) -> Result<(), IngestError> {
        let bytes = usize::try_from(self.row).ok().and_then(|rows| rows.checked_mul(self.row_bytes));
        if bytes.is_none_or(|bytes| bytes.saturating_add(self.value_bytes) > ROWS_BYTES) {
            return Err(IngestError::TooLarge { row: self.row });
        }
        self.set_aside()?;
        self.row += 1;
        Ok(())
    }
}

/// The names of a table's columns, for an error.
fn listed_columns(table: &Table) -> String {
    let mut names: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
    if names.len() > LISTED_COLUMNS {
        names.truncate(LISTED_COLUMNS);
        names.push("…");
    }
    names.join(", ")
}

/// Whether this module parses a column's default to the same value as DuckDB. DuckDB has other notations for BLOBs,
/// lists and structs, and casts texts that are not accepted as values.
pub fn reads_default(column: &raftduck_model::Column) -> bool {
    let Some(text) = column.default.as_deref() else { return true };
    match &column.kind {
        kind if *kind == ColumnType::Blob || kind.is_nested() || kind.is_extended() => false,
        ColumnType::Varchar => text.starts_with('\''),
        // Only in ISO 8601 are both sure to agree about the offset.
        ColumnType::Timestamp => matches!(
            literal(text, &column.kind, &mut String::new()),
            Some(Cell::Text(text)) if super::time::timestamp(text).is_some()
        ),
        kind => literal(text, kind, &mut String::new())
            .is_some_and(|cell| Column::new(kind, UnknownFields::Refused).push(cell, kind).is_ok()),
    }
}

/// The values of `count` rows that omit a column.
pub(super) fn defaults(
    table: &Table,
    column: &raftduck_model::Column,
    count: usize,
    first_row: u64,
) -> Result<ArrayRef, IngestError> {
    if column.is_computed() {
        return Ok(new_null_array(&arrow_schema::data_type(&column.kind), count));
    }
    let Table { id, name, version, .. } = table;
    let alone =
        Table { id: *id, name: name.clone(), version: *version, columns: vec![column.clone()], ..Table::default() };
    let options = ReadOptions::default();
    let mut rows = Rows::new(&alone, &options);
    rows.end_row().map_err(|error| match error {
        IngestError::Value { column, reason, .. } => {
            IngestError::Value { row: first_row, column, reason }.of((first_row..).take(count))
        }
        IngestError::Null { column, reason, .. } => {
            IngestError::Null { row: first_row, column, reason }.of((first_row..).take(count))
        }
        other => other,
    })?;
    let malformed = |error: ArrowError| IngestError::Syntax { row: first_row, reason: error.to_string() };
    let one = rows.finish()?;
    take(one.column(0), &UInt32Array::from(vec![0; count]), None).map_err(malformed)
}

/// The size in bytes of an omitted column in a row. It depends on the default's length, and not on the body.
pub(super) fn default_bytes(column: &raftduck_model::Column) -> usize {
    let (kind, text) = (arrow_schema::data_type(&column.kind), column.default.as_deref().unwrap_or_default());
    match &kind {
        DataType::Utf8 | DataType::Binary => width(&kind) + text.len(),
        nested if nested.is_nested() => nested_bytes(text, nested),
        other => width(other),
    }
}

/// The size of the values in the text of a list or struct, including texts: a cell such as `[{},{},…]` can take a
/// thousand times the memory of its text.
fn nested_bytes(text: &str, kind: &DataType) -> usize {
    let values = text.bytes().filter(|byte| *byte == b',').count() + 1;
    values.saturating_mul(item_width(kind)).saturating_add(text.len())
}

/// The most that one more value in the text of a nested value adds to its size.
pub(super) fn item_width(kind: &DataType) -> usize {
    match kind {
        DataType::FixedSizeList(item, _) => width(item.data_type()),
        DataType::Struct(fields) => 1 + fields.iter().map(|field| item_width(field.data_type())).sum::<usize>(),
        other => width(other),
    }
}

/// The smallest size of a value in bytes, also of a NULL.
pub(super) fn width(kind: &DataType) -> usize {
    match kind {
        DataType::Struct(fields) => 1 + fields.iter().map(|field| width(field.data_type())).sum::<usize>(),
        DataType::List(item) | DataType::Map(item, _) => 5 + width(item.data_type()),
        DataType::FixedSizeList(item, length) => {
            width(item.data_type()).saturating_mul(*length as usize).min(ROWS_BYTES) + 1
        }
        DataType::FixedSizeBinary(bytes) => 1 + *bytes as usize,
        other => other.primitive_width().unwrap_or(4) + 1,
    }
}

/// Parses the SQL text of a default: `NULL`, `true`, `1.5`, `'text'`, or one of them in `CAST(… AS type)` with the
/// column's own type. A cast to another type could change the value. `unescaped` stores the text in quotes.
fn literal<'a>(text: &'a str, kind: &ColumnType, unescaped: &'a mut String) -> Option<Cell<'a>> {
    let text = text.trim();
    let upper = text.to_ascii_uppercase();
    match upper.as_str() {
        "NULL" => return Some(Cell::Null),
        "TRUE" => return Some(Cell::Bool(true)),
        "FALSE" => return Some(Cell::Bool(false)),
        _ => {}
    }
    if upper.starts_with("CAST(") && upper.ends_with(')') {
        let inner = text.get(5..text.len() - 1)?;
        let end = inner.to_ascii_uppercase().rfind(" AS ")?;
        let is_own = inner.get(end + 4..)?.trim().eq_ignore_ascii_case(&kind.to_string());
        return if is_own { literal(inner.get(..end)?, kind, unescaped) } else { None };
    }
    if let Some(quoted) = text.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) {
        *unescaped = quoted.replace("''", "'");
        return (!quoted.replace("''", "").contains('\'')).then_some(Cell::Text(unescaped));
    }
    text.parse::<f64>().is_ok().then_some(Cell::Number(text))
}
