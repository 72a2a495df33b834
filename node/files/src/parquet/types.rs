//! The types that DuckDB gives to the columns of a Parquet file.

use std::slice::Iter;

use arrow::datatypes::{DataType, TimeUnit};
use parquet::basic::{ConvertedType, LogicalType};
use parquet::schema::types::ColumnDescPtr;
use raftduck_model::ColumnType;

/// For values that are decoded as `from`. `leaves` begin with theirs, and say what Arrow's types do not.
pub(super) fn column_type(
    from: &DataType,
    leaves: &mut Iter<'_, ColumnDescPtr>,
    binary_as_string: bool,
) -> Option<ColumnType> {
    let mut inner = |from: &DataType| column_type(from, leaves, binary_as_string);
    Some(match from {
        DataType::List(item) => ColumnType::List(inner(item.data_type())?.into()),
        DataType::Map(entries, _) => {
            let DataType::Struct(fields) = entries.data_type() else { return None };
            let [key, value] = &fields[..] else { return None };
            ColumnType::Map(inner(key.data_type())?.into(), inner(value.data_type())?.into())
        }
        DataType::Struct(fields) => {
            let fields = fields.iter().map(|field| Some((field.name().clone(), inner(field.data_type())?)));
            ColumnType::Struct(fields.collect::<Option<_>>()?)
        }
        _ => scalar_type(from, leaves.next()?, binary_as_string)?,
    })
}

fn scalar_type(from: &DataType, leaf: &ColumnDescPtr, binary_as_string: bool) -> Option<ColumnType> {
    Some(match from {
        DataType::Boolean => ColumnType::Boolean,
        DataType::Int8 => ColumnType::TinyInt,
        DataType::Int16 => ColumnType::SmallInt,
        DataType::Int32 | DataType::Null => ColumnType::Integer,
        DataType::Int64 => ColumnType::BigInt,
        DataType::UInt8 => ColumnType::UTinyInt,
        DataType::UInt16 => ColumnType::USmallInt,
        DataType::UInt32 => ColumnType::UInteger,
        DataType::UInt64 => ColumnType::UBigInt,
        DataType::Float16 | DataType::Float32 => ColumnType::Float,
        DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) if *precision <= 38 => {
            ColumnType::Decimal { precision: *precision, scale: u8::try_from(*scale).ok()? }
        }
        DataType::Float64 | DataType::Decimal256(..) => ColumnType::Double,
        DataType::Utf8 if leaf.converted_type() == ConvertedType::JSON => ColumnType::Json,
        DataType::Utf8 => ColumnType::Varchar,
        DataType::Binary if binary_as_string => ColumnType::Varchar,
        DataType::FixedSizeBinary(16) if matches!(leaf.logical_type_ref(), Some(LogicalType::Uuid)) => ColumnType::Uuid,
        DataType::Binary | DataType::FixedSizeBinary(_) => ColumnType::Blob,
        DataType::Date32 => ColumnType::Date,
        DataType::Time32(_) | DataType::Time64(_) => ColumnType::Time,
        // The crate gives a zone to the times of old writers too, which DuckDB does not.
        DataType::Timestamp(_, Some(_)) if leaf.logical_type_ref().is_some() => ColumnType::TimestampTz,
        DataType::Timestamp(TimeUnit::Nanosecond, _) => ColumnType::TimestampNs,
        DataType::Timestamp(..) => ColumnType::Timestamp,
        _ => return None,
    })
}
