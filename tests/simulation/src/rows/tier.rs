//! Moves rows in memory to the [`Bucket`](crate::bucket::Bucket), whose requests are slow and often fail.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftduck_model::tier::{self, Chunk, File, FileName, OldRows, Slice, Slices};
use raftduck_model::{PartitionId, RowIds, Table, TableId};
use raftduck_replica::{FileSizes, MovePauses, NewFile, Tier, TierOutcome};
use xxhash_rust::xxh3::xxh3_64;

use super::{MemoryRows, decode, encode};
use crate::bucket::MovedRow;

const FILE_ROWS: u64 = 12;
/// A recall takes several entries if it has more rows.
const PIECE_ROWS: usize = 3;
const PAUSES: MovePauses = MovePauses { search: Duration::from_millis(40), remainder: Duration::from_secs(1) };
/// How long a request takes: usually, and rarely.
const LATENCY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(3));
const FAILURE_PERCENT: u32 = 2;

fn encode_rows(rows: &[MovedRow]) -> Bytes {
    encode(rows.iter().flat_map(|(value, (index, place))| [*value, *index, u64::from(*place)]))
}

pub(super) fn decode_rows(data: &[u8]) -> Vec<MovedRow> {
    Vec::from_iter(decode(data))
        .as_chunks()
        .0
        .iter()
        .map(|&[value, index, place]| (value, (index, place as u32)))
        .collect()
}

fn new_file(name: FileName, table: &Table, rows: &[MovedRow]) -> Option<NewFile> {
    let (content, indexes) = (encode_rows(rows), rows.iter().map(|(_, (index, _))| *index));
    let file = File {
        footer: Chunk { hash: xxh3_64(name.path.as_bytes()), ..Chunk::default() },
        name,
        table: table.id,
        version: table.version,
        rows: rows.len() as u32,
        indexes: (indexes.clone().min()?, indexes.max()?),
        ..File::default()
    };
    Some(NewFile { file, ids: RowIds::new(rows.iter().map(|(_, id)| *id).collect()), content })
}

impl MemoryRows {
    /// Two in three rows are old.
    fn old_rows(&self, old: &OldRows, most: u64) -> Vec<MovedRow> {
        self.read_partition(old.partition, |state| {
            let rows = state.rows.get(&old.table.id).into_iter().flatten();
            let rows =
                rows.filter(|(value, row)| *value % 3 > 0 && row.deleted_by.is_none() && row.id.0 <= old.settled);
            rows.map(|(value, row)| (*value, row.id)).take(most as usize).collect()
        })
    }

    async fn travel(&self) -> Result<(), String> {
        tokio::time::sleep(self.pause(LATENCY.0, LATENCY.1)).await;
        if self.random.percent(FAILURE_PERCENT) { Err("the bucket does not respond".to_owned()) } else { Ok(()) }
    }
}

impl Tier for MemoryRows {
    fn slices(&self, partition: PartitionId, table: TableId) -> Slices {
        self.read_partition(partition, |state| tier::slices(state.view(), table).into_iter().map(Arc::new).collect())
    }

    fn settled(&self, partition: PartitionId, table: TableId) -> Option<u64> {
        self.read_partition(partition, |state| {
            state.tables().contains(&table).then(|| state.ledger(partition).settled_index(table))
        })
    }

    fn sizes(&self) -> FileSizes {
        FileSizes { rows: FILE_ROWS, unpacked_bytes: u64::MAX }
    }

    fn is_crowded(&self) -> bool {
        self.store.0.as_u128().is_multiple_of(2)
    }

    fn pauses(&self) -> MovePauses {
        PAUSES
    }

    fn count<'a>(&'a self, old: &'a OldRows, most: u64) -> TierOutcome<'a, u64> {
        Box::pin(async move { Ok(self.old_rows(old, most).len() as u64) })
    }

    fn encode_old<'a>(&'a self, old: &'a OldRows, most: u64, name: FileName) -> TierOutcome<'a, Option<NewFile>> {
        Box::pin(async move { Ok(new_file(name, &old.table, &self.old_rows(old, most))) })
    }

    fn encode_slices<'a>(
        &'a self,
        _: PartitionId,
        table: &'a Table,
        slices: Slices,
        name: FileName,
    ) -> TierOutcome<'a, Option<NewFile>> {
        Box::pin(async move {
            self.travel().await?;
            let rows = slices.iter().flat_map(|slice| self.check.bucket().rows(slice));
            Ok(new_file(name, table, &Vec::from_iter(rows.map(|(_, row)| row))))
        })
    }

    /// The file may arrive although the request fails.
    fn upload<'a>(&'a self, name: &'a FileName, content: Bytes) -> TierOutcome<'a, ()> {
        Box::pin(async move {
            self.travel().await?;
            self.check.bucket().put(name.clone(), decode_rows(&content));
            self.travel().await
        })
    }

    fn ids<'a>(&'a self, slice: &'a Slice) -> TierOutcome<'a, Vec<(u32, (u64, u32))>> {
        Box::pin(async move {
            self.travel().await?;
            Ok(self.check.bucket().rows(slice).into_iter().map(|(position, (_, id))| (position, id)).collect())
        })
    }

    fn read<'a>(&'a self, slice: &'a Slice, positions: &'a [u32]) -> TierOutcome<'a, Vec<(usize, Bytes)>> {
        Box::pin(async move {
            self.travel().await?;
            let rows = self.check.bucket().rows(slice).into_iter().filter(|(position, _)| positions.contains(position));
            let rows = Vec::from_iter(rows.map(|(_, row)| row));
            Ok(rows.chunks(PIECE_ROWS).map(|piece| (piece.len(), encode_rows(piece))).collect())
        })
    }
}
