//! Finds the columns of Arrow and Parquet, which state their types.

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, TimeUnit, UInt64Type};
use arrow::error::ArrowError;
use raftduck_model::ColumnType;

use super::{Detected, Guess, Request};
use crate::error::IngestError;
use crate::format::Format;
use crate::parse::{arrow_types, stream};
use crate::partial_type::PartialType;
use crate::unpack::DataFile;

/// Of a stream in memory. Only a file of an archive has others beside it, so that its values matter.
pub(super) fn detect_in_memory(file: &DataFile, request: Request<'_>) -> Result<Detected, IngestError> {
    let bytes = file.input.bytes()?;
    let schema = stream::schema(bytes.clone())?;
    if !file.member.is_empty()
        && let Ok(found) = detect_batches(file, &schema, Some(stream::uncompressed_batches(bytes)?), request)
    {
        return Ok(found);
    }
    detect_batches(file, &schema, None::<std::iter::Empty<_>>, request)
}

/// Like [`detect`](super::detect()) for Arrow and Parquet. `batches` show what matters beside other files: parts without
/// values, to which programs give any type, and integers that a DOUBLE would round.
pub fn detect_batches(
    file: &DataFile,
    schema: &Schema,
    batches: Option<impl Iterator<Item = Result<RecordBatch, ArrowError>>>,
    request: Request<'_>,
) -> Result<Detected, IngestError> {
    let mut found = Detected::new(Format::Arrow, request.options);
    let mut batches = batches.filter(|_| request.table.is_none());
    let mut columns = Vec::new();
    for (place, field) in schema.fields().iter().enumerate() {
        let Some(name) = request.options.column_name(field.name()) else { continue };
        if matches!(field.data_type(), DataType::Timestamp(TimeUnit::Nanosecond, _))
            && request.target(name) != Some(&ColumnType::TimestampNs)
        {
            found.notes.push(format!("column {name:?} is in nanoseconds, and keeps microseconds"));
        }
        let field = arrow_types::with_entry_names(field);
        let kind = request.target(name).is_none().then(|| stated_type(&field)).transpose()?;
        let stated = match &kind {
            None => PartialType::Unknown,
            Some(kind) => match PartialType::of_arrow(kind, field.data_type(), None) {
                stated if batches.is_none() || matches!(stated, PartialType::Unknown) => stated,
                _ => PartialType::Declared(kind.clone()),
            },
        };
        // Integers that are not read may be of any size.
        let is_long = batches.is_none() && has_64_bits(field.data_type());
        let guess = Guess { stated, is_long, ..Guess::default() };
        columns.push(Column { name, place, from: field.data_type().clone(), kind, guess });
    }
    while columns.iter().any(Column::is_open)
        && let Some(batch) = batches.as_mut().and_then(Iterator::next)
    {
        let batch = batch.map_err(|error| IngestError::File(format!("it cannot be read to its end: {error}")))?;
        for column in &mut columns {
            if let Some(values) = batch.columns().get(column.place) {
                column.observe(values);
            }
        }
    }
    found.columns = columns.into_iter().map(|column| (column.name.to_owned(), column.guess)).collect();
    found.with_constants(file, request)
}

struct Column<'a> {
    name: &'a str,
    /// Its position and its type in the file.
    place: usize,
    from: DataType,
    /// The type that holds its values. `None` if the table or an option decides.
    kind: Option<ColumnType>,
    guess: Guess,
}

impl Column<'_> {
    /// Whether more values could change the guess.
    fn is_open(&self) -> bool {
        self.kind.is_some() && (self.guess.stated.lacks_values() || has_64_bits(&self.from) && !self.guess.is_long)
    }

    fn observe(&mut self, values: &ArrayRef) {
        let Some(kind) = &self.kind else { return };
        let seen = PartialType::of_arrow(kind, &self.from, Some(values));
        // All batches have the same type, so they always have one in common.
        self.guess.stated = std::mem::take(&mut self.guess.stated).join(seen, false).unwrap_or_default();
        let signed = values.as_primitive_opt::<Int64Type>().into_iter().flatten().flatten().map(i64::unsigned_abs);
        let unsigned = values.as_primitive_opt::<UInt64Type>().into_iter().flatten().flatten();
        self.guess.is_long |= signed.chain(unsigned).any(|size| size > 1 << f64::MANTISSA_DIGITS);
    }
}

fn has_64_bits(kind: &DataType) -> bool {
    matches!(kind, DataType::Int64 | DataType::UInt64)
}

fn stated_type(field: &Field) -> Result<ColumnType, IngestError> {
    let unsupported = |reason| IngestError::Unsupported { column: field.name().clone(), reason };
    let kind = arrow_types::column_type(field);
    let kind = kind.ok_or_else(|| unsupported(format!("no column type holds Arrow's {}", field.data_type())))?;
    // Arrow's structs may have duplicate or empty names, which a table's cannot.
    kind.to_string().parse::<ColumnType>().map_err(|error| unsupported(error.to_string()))?;
    Ok(kind)
}
