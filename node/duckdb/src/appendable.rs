//! Converts arrays so that the `duckdb` crate passes them to DuckDB correctly.
//!
//! `duckdb` 1.20001.0 (`arrow_interop/to_duckdb.rs`) has three faults. It drops the NULLs of intervals. It leaves the
//! fields of a NULL struct as they were, so that reading such a field returns a value. And it copies all values of a
//! list array for every 2048 rows of it. So intervals are passed as text that DuckDB casts back, NULLs of structs are
//! copied to their fields, and every batch is divided into pieces.

mod chunk_writer;
mod dictionary;
mod texts;
mod vector;

use std::error::Error;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, FixedSizeBinaryArray, FixedSizeListArray, ListArray, MapArray, RecordBatch,
    StringBuilder, StructArray, UInt32Array, make_array,
};
use arrow::buffer::NullBuffer;
use arrow::compute::{cast, take};
use arrow::datatypes::{DataType, Field, FieldRef, IntervalMonthDayNanoType, IntervalUnit, Schema, SchemaRef};
use arrow::error::ArrowError;
use duckdb::Appender;
use duckdb::core::{DataChunkHandle, LogicalTypeHandle};
use duckdb::vtab::to_duckdb_logical_type_for_field;

pub(crate) use self::chunk_writer::ChunkWriter;
use crate::allocation_limit;
use crate::fault::Fault;

/// DuckDB's vector size.
pub const PIECE: usize = 2048;

/// Converts the batch for DuckDB, and divides it into pieces of one vector each.
pub(crate) fn pieces(batch: &RecordBatch) -> Result<Vec<RecordBatch>, ArrowError> {
    divide(batch, is_plain)
}

/// The same for a [`ChunkWriter`], which also takes columns of texts as dictionaries.
pub(crate) fn encoded_pieces(batch: &RecordBatch) -> Result<Vec<RecordBatch>, ArrowError> {
    divide(batch, |kind| is_plain(kind) || dictionary::is_encoded_text(kind))
}

fn divide(batch: &RecordBatch, is_kept: fn(&DataType) -> bool) -> Result<Vec<RecordBatch>, ArrowError> {
    let plain = batch.schema().fields().iter().all(|field| is_kept(field.data_type()));
    let starts = (0..batch.num_rows()).step_by(PIECE);
    starts
        .map(|from| {
            let rows = PIECE.min(batch.num_rows() - from);
            if plain { Ok(batch.slice(from, rows)) } else { piece(batch, from, rows, is_kept) }
        })
        .collect()
}

pub fn append(appender: &mut Appender<'_>, batch: &RecordBatch) -> Result<(), Fault> {
    for piece in pieces(batch)? {
        allocation_limit::exempt(|| appender.append_record_batch(piece))?;
    }
    Ok(())
}

/// The schema of the [`pieces`] of batches that have this one.
pub(crate) fn schema(schema: SchemaRef) -> Result<SchemaRef, ArrowError> {
    Ok(piece(&RecordBatch::new_empty(schema), 0, 0, is_plain)?.schema())
}

/// DuckDB's types for the columns of pieces with this schema.
pub(crate) fn types(schema: &Schema) -> Result<Vec<LogicalTypeHandle>, Box<dyn Error>> {
    schema.fields().iter().map(|field| to_duckdb_logical_type_for_field(field)).collect()
}

/// Makes a piece the output of a table function, whose columns have to be the [`types`] of its schema. Without a piece,
/// the scan ends.
pub(crate) fn write_chunk(piece: Option<&RecordBatch>, output: &mut DataChunkHandle) -> Result<(), Box<dyn Error>> {
    let kinds = piece.map(|piece| types(piece.schema_ref())).transpose()?.unwrap_or_default();
    if !(0..output.num_columns()).zip(&kinds).all(|(place, it)| is_same(it, &output.flat_vector(place).logical_type()))
    {
        return Err("the rows do not have the types of the scan".into());
    }
    // SAFETY: The chunk is alive, and has these types.
    #[expect(unsafe_code, reason = "the `duckdb` crate has no wrapper for a chunk's raw vectors")]
    unsafe {
        ChunkWriter::default().write(piece, output.get_ptr())
    }
}

fn is_same(one: &LogicalTypeHandle, other: &LogicalTypeHandle) -> bool {
    let outline = |it: &LogicalTypeHandle| (it.raw_id(), it.num_children(), it.decimal_width(), it.decimal_scale());
    outline(one) == outline(other)
        && (0..one.num_children()).all(|child| is_same(&one.child(child), &other.child(child)))
}

fn piece(
    batch: &RecordBatch,
    from: usize,
    rows: usize,
    is_kept: fn(&DataType) -> bool,
) -> Result<RecordBatch, ArrowError> {
    let indices = UInt32Array::from_iter_values((from..from + rows).map(|row| row as u32));
    let cut = |(field, column): (&FieldRef, &ArrayRef)| {
        let column = match column.data_type() {
            kind if is_kept(kind) => column.slice(from, rows),
            // `take` copies only the values of the selected lists, while a slice keeps all of them.
            kind if has_list(kind) => rewrite(&take(column, &indices, None)?)?,
            _ => rewrite(&column.slice(from, rows))?,
        };
        Ok((Field::clone(field).with_data_type(column.data_type().clone()), column))
    };
    let columns = batch.schema_ref().fields().iter().zip(batch.columns()).map(cut);
    let (fields, columns): (Vec<_>, _) = columns.collect::<Result<_, ArrowError>>()?;
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
}

/// Whether a column of this type needs no conversion.
fn is_plain(kind: &DataType) -> bool {
    !kind.is_nested() && !matches!(kind, DataType::Interval(_) | DataType::Dictionary(..))
}

fn has_list(kind: &DataType) -> bool {
    match kind {
        DataType::List(_) | DataType::Map(..) => true,
        DataType::FixedSizeList(item, _) => has_list(item.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| has_list(field.data_type())),
        _ => false,
    }
}

fn rewrite(array: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    match array.data_type() {
        DataType::Interval(IntervalUnit::MonthDayNano) => Ok(interval_text(array)),
        DataType::List(item) => {
            let list = array.as_list::<i32>();
            let values = rewrite(list.values())?;
            let item = Arc::new(Field::clone(item).with_data_type(values.data_type().clone()));
            let list = ListArray::try_new(item, list.offsets().clone(), values, list.nulls().cloned())?;
            Ok(Arc::new(list))
        }
        DataType::FixedSizeList(item, length) => {
            let nulls = array.nulls().map(|nulls| nulls.expand(*length as usize));
            let values = rewrite(&under_nulls(array.as_fixed_size_list().values(), nulls.as_ref())?)?;
            let item = Arc::new(Field::clone(item).with_data_type(values.data_type().clone()));
            Ok(Arc::new(FixedSizeListArray::try_new(item, *length, values, array.nulls().cloned())?))
        }
        DataType::Map(..) => {
            let (field, offsets, entries, nulls, sorted) = array.as_map().clone().into_parts();
            let entries = rewrite(&(Arc::new(entries) as ArrayRef))?;
            let field = Arc::new(Field::clone(&field).with_data_type(entries.data_type().clone()));
            Ok(Arc::new(MapArray::try_new(field, offsets, entries.as_struct().clone(), nulls, sorted)?))
        }
        // DuckDB returns an ENUM like this.
        DataType::Dictionary(_, labels) => cast(array, labels),
        DataType::Struct(fields) => {
            let rows = array.as_struct();
            let mut new_fields = Vec::with_capacity(fields.len());
            let mut columns = Vec::with_capacity(fields.len());
            for (field, column) in fields.iter().zip(rows.columns()) {
                let column = rewrite(&under_nulls(column, rows.nulls())?)?;
                new_fields.push(Arc::new(Field::clone(field).with_data_type(column.data_type().clone())));
                columns.push(column);
            }
            Ok(Arc::new(StructArray::try_new(new_fields.into(), columns, rows.nulls().cloned())?))
        }
        _ => Ok(Arc::clone(array)),
    }
}

/// The array, with NULL wherever its parent struct is NULL.
fn under_nulls(array: &ArrayRef, parent: Option<&NullBuffer>) -> Result<ArrayRef, ArrowError> {
    let Some(parent) = parent else { return Ok(Arc::clone(array)) };
    if let Some(bytes) = array.as_any().downcast_ref::<FixedSizeBinaryArray>() {
        let nulls = NullBuffer::union(bytes.nulls(), Some(parent));
        return Ok(Arc::new(FixedSizeBinaryArray::try_new(bytes.value_length(), bytes.values().clone(), nulls)?));
    }
    let nulls = NullBuffer::union(array.nulls(), Some(parent));
    Ok(make_array(array.to_data().into_builder().nulls(nulls).build()?))
}

/// Converts intervals to text that DuckDB reads back exactly: three parts, each with its own sign.
fn interval_text(array: &ArrayRef) -> ArrayRef {
    let mut text = StringBuilder::new();
    for value in array.as_primitive::<IntervalMonthDayNanoType>() {
        match value {
            None => text.append_null(),
            Some(value) => text.append_value(format!(
                "{} months {} days {} microseconds",
                value.months,
                value.days,
                value.nanoseconds / 1_000
            )),
        }
    }
    Arc::new(text.finish())
}

/// Checks that all values that pass validation can be appended.
#[cfg(test)]
mod tests;
