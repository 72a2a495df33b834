//! Reads the [`Bounds`] of a column from the statistics of a Parquet file.

use arrow::datatypes::{DataType, TimeUnit};
use parquet::basic::{ConvertedType, LogicalType, TimeUnit as StoredUnit};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::statistics::Statistics;
use raftduck_model::bounds::{Bounds, Value};

/// For a column at the top of the schema that is read as `kind`, in a row group of so many rows.
pub fn bounds(chunk: &ColumnChunkMetaData, kind: &DataType, rows: u64) -> Option<Bounds> {
    let statistics = chunk.statistics().filter(|_| !kind.is_nested())?;
    let nulls = statistics.null_count_opt();
    // Old writers compared all values as signed numbers.
    let is_ordered = !statistics.is_min_max_deprecated() || kind.is_signed_integer() || kind.is_temporal();
    let range = range(statistics, kind).filter(|ends| !matches!(ends, [Some(min), Some(max)] if min > max));
    let [min, max] = range.filter(|_| is_ordered && has_unit(chunk, kind)).unwrap_or_default();
    Some(Bounds { min, max, has_nulls: nulls != Some(0), has_values: nulls != Some(rows) })
}

/// Whether the stored numbers are those of `kind`.
fn has_unit(chunk: &ColumnChunkMetaData, kind: &DataType) -> bool {
    let column = chunk.column_descr();
    let DataType::Timestamp(unit, _) = kind else {
        let scale = if let DataType::Decimal128(_, scale) = kind { i32::from(*scale) } else { 0 };
        return scale == column.type_scale().max(0);
    };
    let stored = match (column.logical_type_ref(), column.converted_type()) {
        (Some(LogicalType::Timestamp(stored)), _) => stored.unit,
        (None, ConvertedType::TIMESTAMP_MILLIS) => StoredUnit::MILLIS,
        (None, ConvertedType::TIMESTAMP_MICROS) => StoredUnit::MICROS,
        _ => return false,
    };
    matches!(
        (unit, stored),
        (TimeUnit::Millisecond, StoredUnit::MILLIS)
            | (TimeUnit::Microsecond, StoredUnit::MICROS)
            | (TimeUnit::Nanosecond, StoredUnit::NANOS)
    )
}

fn range(statistics: &Statistics, kind: &DataType) -> Option<[Option<Value>; 2]> {
    let is_signed = kind.is_signed_integer()
        || matches!(kind, DataType::Date32 | DataType::Timestamp(..) | DataType::Decimal128(..));
    let numbers = |ends: [Option<i128>; 2]| Some(ends.map(|end| end.map(Value::Int)));
    match statistics {
        Statistics::Boolean(it) => numbers([it.min_opt(), it.max_opt()].map(|end| Some((*end?).into()))),
        Statistics::Int32(it) if is_signed => numbers([it.min_opt(), it.max_opt()].map(|end| Some((*end?).into()))),
        Statistics::Int64(it) if is_signed => numbers([it.min_opt(), it.max_opt()].map(|end| Some((*end?).into()))),
        Statistics::Int32(it) if kind.is_unsigned_integer() => {
            numbers([it.min_opt(), it.max_opt()].map(|end| Some(end?.cast_unsigned().into())))
        }
        Statistics::Int64(it) if kind.is_unsigned_integer() => {
            numbers([it.min_opt(), it.max_opt()].map(|end| Some(end?.cast_unsigned().into())))
        }
        Statistics::FixedLenByteArray(it) if matches!(kind, DataType::Decimal128(..=18, _)) => {
            numbers([it.min_opt(), it.max_opt()].map(|end| signed_big_endian(end?.data())))
        }
        Statistics::ByteArray(it) if matches!(kind, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View) => {
            Some([it.min_opt(), it.max_opt()].map(|end| Some(Value::Text(end?.as_utf8().ok()?.to_owned()))))
        }
        _ => None,
    }
}

fn signed_big_endian(bytes: &[u8]) -> Option<i128> {
    let (first, rest) = bytes.split_first().filter(|_| bytes.len() <= size_of::<i128>())?;
    Some(rest.iter().fold(first.cast_signed().into(), |number: i128, byte| number << 8 | i128::from(*byte)))
}
