//! Distributes rows by the hash of a column, which has to be of a type that a partition key can have.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use arrow::array::{Array, AsArray};
use arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Int8Type, Int16Type, Int32Type, Int64Type, TimeUnit,
    TimestampMicrosecondType, TimestampNanosecondType, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use raftduck_model::PartitionId;
use raftduck_model::hash::{KeyValue, partition_of};

/// The indices of each partition's rows, if `column` is the partition key. `None` if its type cannot be a key.
pub fn rows_by_hash(column: &dyn Array, partitions: NonZeroU32) -> Option<BTreeMap<PartitionId, Vec<u32>>> {
    let mut rows: BTreeMap<PartitionId, Vec<u32>> = BTreeMap::new();
    for row in 0..column.len() {
        rows.entry(partition_of(key_at(column, row)?, partitions)).or_default().push(row as u32);
    }
    Some(rows)
}

/// The value of a column in one row, as it is hashed. `None` if the column's type cannot be a key.
pub fn key_at(column: &dyn Array, row: usize) -> Option<KeyValue<'_>> {
    if column.is_null(row) {
        return Some(KeyValue::Null);
    }
    macro_rules! integer {
        ($kind:ty) => {
            KeyValue::Integer(i128::from(column.as_primitive::<$kind>().value(row)))
        };
    }
    Some(match column.data_type() {
        DataType::Boolean => KeyValue::Boolean(column.as_boolean().value(row)),
        DataType::Int8 => integer!(Int8Type),
        DataType::Int16 => integer!(Int16Type),
        DataType::Int32 => integer!(Int32Type),
        DataType::Int64 => integer!(Int64Type),
        DataType::UInt8 => integer!(UInt8Type),
        DataType::UInt16 => integer!(UInt16Type),
        DataType::UInt32 => integer!(UInt32Type),
        DataType::UInt64 => integer!(UInt64Type),
        DataType::Decimal128(_, 0) => integer!(Decimal128Type),
        DataType::Utf8 => KeyValue::Text(column.as_string::<i32>().value(row)),
        DataType::FixedSizeBinary(16) => {
            KeyValue::Uuid(uuid::Uuid::from_slice(column.as_fixed_size_binary().value(row)).ok()?)
        }
        DataType::Date32 => KeyValue::Date(column.as_primitive::<Date32Type>().value(row)),
        DataType::Timestamp(TimeUnit::Nanosecond, None) => {
            KeyValue::Timestamp(column.as_primitive::<TimestampNanosecondType>().value(row))
        }
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            KeyValue::Timestamp(column.as_primitive::<TimestampMicrosecondType>().value(row))
        }
        _ => return None,
    })
}
