//! Distributes rows by the hash of a column, which has to be of a type that a partition key can have.

use std::collections::BTreeMap;

use arrow::array::{Array, AsArray};
use arrow::datatypes::{
    DataType, Date32Type, Decimal128Type, Int8Type, Int16Type, Int32Type, Int64Type, TimeUnit,
    TimestampMicrosecondType, TimestampNanosecondType, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use raftduck_model::hash::{KeyValue, key_hash};
use raftduck_model::{PartitionId, Partitioning};

/// The indices of each partition's rows, if `column` is the partition key. `None` if its type cannot be a key.
pub fn rows_by_hash(column: &dyn Array, map: Partitioning) -> Option<BTreeMap<PartitionId, Vec<u32>>> {
    // Partitions are numbered from 1.
    let (mut rows, mut next) = (vec![Vec::new(); map.nth(map.count()).0 as usize], 0);
    // Rows with one key often follow each other.
    for run in key_hashes(column)?.chunk_by(u64::eq) {
        let (partition, end) = (map.of_hash(*run.first()?), next + run.len() as u32);
        rows.get_mut(partition.0 as usize)?.extend(std::mem::replace(&mut next, end)..end);
    }
    Some((0..).map(PartitionId).zip(rows).filter(|(_, rows)| !rows.is_empty()).collect())
}

/// The hash of each row's value. `None` if the column's type cannot be a key.
pub fn key_hashes(column: &dyn Array) -> Option<Vec<u64>> {
    macro_rules! integers {
        ($kind:ty) => {
            hashes(column.as_primitive::<$kind>(), |value| Some(KeyValue::Integer(i128::from(value))))
        };
    }
    let timestamp = |value| Some(KeyValue::Timestamp(value));
    match column.data_type() {
        DataType::Boolean => hashes(column.as_boolean(), |value| Some(KeyValue::Boolean(value))),
        DataType::Int8 => integers!(Int8Type),
        DataType::Int16 => integers!(Int16Type),
        DataType::Int32 => integers!(Int32Type),
        DataType::Int64 => integers!(Int64Type),
        DataType::UInt8 => integers!(UInt8Type),
        DataType::UInt16 => integers!(UInt16Type),
        DataType::UInt32 => integers!(UInt32Type),
        DataType::UInt64 => integers!(UInt64Type),
        DataType::Decimal128(_, 0) => integers!(Decimal128Type),
        DataType::Utf8 => hashes(column.as_string::<i32>(), |value| Some(KeyValue::Text(value))),
        DataType::FixedSizeBinary(16) => {
            hashes(column.as_fixed_size_binary(), |value| uuid::Uuid::from_slice(value).ok().map(KeyValue::Uuid))
        }
        DataType::Date32 => hashes(column.as_primitive::<Date32Type>(), |value| Some(KeyValue::Date(value))),
        DataType::Timestamp(TimeUnit::Nanosecond, None) => {
            hashes(column.as_primitive::<TimestampNanosecondType>(), timestamp)
        }
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            hashes(column.as_primitive::<TimestampMicrosecondType>(), timestamp)
        }
        _ => hashes((0..column.len()).map(|row| column.is_valid(row).then_some(())), |()| None),
    }
}

fn hashes<'a, T>(
    values: impl IntoIterator<Item = Option<T>>,
    key: impl Fn(T) -> Option<KeyValue<'a>>,
) -> Option<Vec<u64>> {
    values.into_iter().map(|value| value.map_or(Some(KeyValue::Null), &key).map(key_hash)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{
        ArrayRef, BooleanArray, Date32Array, FixedSizeBinaryArray, Float64Array, Int8Array, StringArray,
        TimestampMicrosecondArray, UInt64Array,
    };
    use raftduck_model::hash::partition_of;

    use super::*;

    #[test]
    fn rows_go_to_the_partitions_of_their_keys_in_their_order() {
        fn rows<T: Copy>(value: T) -> Vec<Option<T>> {
            vec![Some(value), Some(value), None, Some(value)]
        }
        let uuids = FixedSizeBinaryArray::try_from_sparse_iter_with_size(rows([7_u8; 16]).into_iter(), 16).unwrap();
        let columns: [(ArrayRef, _); 7] = [
            (Arc::new(BooleanArray::from(rows(true))), KeyValue::Boolean(true)),
            (Arc::new(Int8Array::from(rows(-3))), KeyValue::Integer(-3)),
            (Arc::new(UInt64Array::from(rows(u64::MAX))), KeyValue::Integer(u64::MAX.into())),
            (Arc::new(StringArray::from(rows("a"))), KeyValue::Text("a")),
            (Arc::new(uuids), KeyValue::Uuid(uuid::Uuid::from_bytes([7; 16]))),
            (Arc::new(Date32Array::from(rows(9))), KeyValue::Date(9)),
            (Arc::new(TimestampMicrosecondArray::from(rows(9))), KeyValue::Timestamp(9)),
        ];
        let count = std::num::NonZeroU32::new(1_000).unwrap();
        for (column, key) in columns {
            let expected = [(key, vec![0, 1, 3]), (KeyValue::Null, vec![2])];
            let expected = expected.map(|(key, rows)| (partition_of(key, count), rows));
            assert_eq!(rows_by_hash(&column, count.into()), Some(expected.into()), "{key:?}");
        }
        assert_eq!(rows_by_hash(&Float64Array::from(rows(1.0)), count.into()), None);
    }
}
