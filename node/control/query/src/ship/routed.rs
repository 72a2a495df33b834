//! Divides a table that stores are given by the partitions in which its rows can have a match.

use std::collections::BTreeMap;

use arrow::array::UInt32Array;
use arrow::compute::{concat_batches, take_record_batch};
use bytes::Bytes;
use raftduck_model::{PartitionId, Partitioning, Table};
use raftduck_rows::batch::{self, Pieces};
use raftduck_rows::{arrow_schema, keys};
use raftduck_wire::proto::store::GivenTable;

/// A table that unpacks to more is given whole, since the gateway would have to hold it twice.
const MAX_UNPACKED_BYTES: usize = 32 << 20;

pub(super) struct RoutedTable {
    definition: Bytes,
    rows: BTreeMap<PartitionId, Vec<Bytes>>,
}

impl RoutedTable {
    /// Divides the rows by the hash of `column`. None if that is not possible, so that each store needs all.
    pub(super) fn split(given: &GivenTable, table: &Table, column: usize, map: Partitioning) -> Option<Self> {
        let bytes: Option<usize> = given.rows.iter().map(|rows| batch::unpacked_bytes(rows).ok()).sum();
        bytes.filter(|bytes| *bytes <= MAX_UNPACKED_BYTES)?;
        let schema = arrow_schema::of_answer(table);
        let batches: Option<Vec<_>> = given.rows.iter().map(|rows| batch::decode(rows.clone(), &schema).ok()).collect();
        let all = concat_batches(&schema, &batches?).ok()?;
        let encode = |(partition, rows): (PartitionId, Vec<u32>)| {
            let rows = take_record_batch(&all, &UInt32Array::from(rows)).ok()?;
            Some((partition, Pieces::of(&rows).collect::<Result<_, _>>().ok()?))
        };
        let rows = keys::rows_by_hash(all.columns().get(column)?, map)?.into_iter().map(encode);
        Some(Self { definition: given.table.clone(), rows: rows.collect::<Option<_>>()? })
    }

    /// The tables for a store that reads these partitions: those in `given`, of which this one has fewer rows.
    pub(super) fn narrow(&self, given: &[GivenTable], partitions: &[PartitionId]) -> Vec<GivenTable> {
        let mut given = given.to_vec();
        for table in given.iter_mut().filter(|table| table.table == self.definition) {
            table.rows =
                partitions.iter().filter_map(|partition| self.rows.get(partition)).flatten().cloned().collect();
        }
        given
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{AsArray, Int32Array, RecordBatch};
    use arrow::datatypes::Int32Type;
    use raftduck_cluster::testkit;
    use raftduck_model::ColumnType;
    use raftduck_model::hash::{KeyValue, partition_of};

    use super::*;

    #[test]
    fn a_store_gets_the_rows_of_its_partitions_and_all_other_tables() {
        let table = testkit::table(vec![testkit::column("k", ColumnType::Integer)]);
        let (schema, count) = (arrow_schema::of_answer(&table), std::num::NonZeroU32::new(4).unwrap());
        let encode = |keys: std::ops::Range<i32>| {
            let keys = Arc::new(Int32Array::from_iter_values(keys));
            batch::encode(&RecordBatch::try_new(schema.clone(), vec![keys]).unwrap()).unwrap()
        };
        let routed = GivenTable { table: "t".into(), rows: vec![encode(0..50), encode(50..99)], id: Bytes::new() };
        let given = [GivenTable { table: "other".into(), ..routed.clone() }, routed];

        let partitions = [PartitionId(1), PartitionId(3)];
        let narrowed = RoutedTable::split(&given[1], &table, 0, count.into()).unwrap().narrow(&given, &partitions);
        assert_eq!(narrowed[0], given[0]);
        let batches = narrowed[1].rows.iter().map(|rows| batch::decode(rows.clone(), &schema).unwrap());
        let mut keys: Vec<i32> =
            batches.flat_map(|rows| rows.column(0).as_primitive::<Int32Type>().values().to_vec()).collect();
        keys.sort_unstable();
        let is_there = |key: &i32| partitions.contains(&partition_of(KeyValue::Integer((*key).into()), count));
        assert_eq!(keys, (0..99).filter(is_there).collect::<Vec<_>>());
    }
}
