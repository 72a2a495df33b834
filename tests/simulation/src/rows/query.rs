//! Queries over the rows in memory. Whatever the statement's text, the result is the rows of its tables.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftduck_model::{LogIndex, PartitionId, TableId};
use raftduck_replica::{QueryAnswer, Statement};
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{PartitionBound, QueryEnd, QueryStart};

use super::state::Row;
use super::{MemoryRows, Partition, decode, encode};
use crate::bug::InjectedBug;
use crate::history::Coin;
use raftduck_model::tier::{self, Positions};

/// A row of a result.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FoundRow {
    pub value: u64,
    pub table: TableId,
    pub partition: PartitionId,
    /// Its `_idx` and `_ord`.
    pub id: (u64, u32),
}

impl FoundRow {
    pub fn coin(&self) -> Coin {
        Coin { value: self.value, table: self.table }
    }

    fn to_numbers(self) -> [u64; 5] {
        [self.value, self.table.0.into(), self.partition.0.into(), self.id.0, self.id.1.into()]
    }

    pub fn of_batch(batch: &Bytes) -> Vec<Self> {
        let row = |&[value, table, partition, index, place]: &[u64; 5]| {
            let (table, partition) = (TableId(table as u32), PartitionId(partition as u32));
            Self { value, table, partition, id: (index, place as u32) }
        };
        Vec::from_iter(decode(batch)).as_chunks().0.iter().map(row).collect()
    }
}

pub fn query(rows: &MemoryRows, statement: &Statement, bug: Option<InjectedBug>) -> QueryAnswer {
    let (mut applied, mut found) = (BTreeMap::new(), Vec::new());
    for &partition in &statement.partitions {
        rows.read_partition(partition, |state| {
            let Some(last) = state.last else { return };
            applied.insert(partition, LogIndex(last.index));
            for table in &statement.tables {
                let mut slices = tier::slices(state.view(), table.id);
                if bug == Some(InjectedBug::ReadRecalledRows) {
                    slices.iter_mut().for_each(|slice| slice.recalled = Positions::default());
                }
                let applied = state.with_moved_rows(table.id, &slices, &rows.check.bucket());
                found.extend(visible_rows(state, partition, (table.id, applied), statement));
            }
            for append in statement.unapplied.iter().filter(|it| it.partition == partition && last.index < it.index.0) {
                for (part, (index, first)) in &append.parts {
                    let row = |(value, place)| FoundRow { value, table: append.table, partition, id: (*index, place) };
                    found.extend(decode(&part.data).zip(*first..).map(row));
                }
            }
        });
    }
    let bound =
        |(partition, index): (&PartitionId, &LogIndex)| PartitionBound { partition: partition.0, least_index: index.0 };
    let frames = [
        Frame::Start(QueryStart { answered: applied.iter().map(bound).collect(), ..QueryStart::default() }),
        Frame::Batch(encode(found.iter().flat_map(|row| row.to_numbers()))),
        Frame::End(QueryEnd { rows: found.len() as u64, ..QueryEnd::default() }),
    ];
    QueryAnswer::complete(applied, found.is_empty(), frames.into())
}

fn visible_rows(
    state: &Partition,
    partition: PartitionId,
    (table, rows): (TableId, Vec<(u64, Row)>),
    statement: &Statement,
) -> Vec<FoundRow> {
    let intents = std::iter::once(state.ledger(partition)).flat_map(|ledger| ledger.intents());
    let visibility = statement.visibility.as_applied(table, intents.map(|intent| (partition, intent)));
    let sees = |row_index| visibility.sees(table, partition, row_index);
    let rows = rows.into_iter().filter(|(_, row)| sees(row.id.0) && !row.deleted_by.is_some_and(sees));
    rows.map(|(value, row)| FoundRow { value, table, partition, id: row.id }).collect()
}
