//! The [`Tier`] of a store: reads old rows from DuckDB, and keeps them in Parquet files.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{UInt32Type, UInt64Type};
use bytes::Bytes;
use futures::TryStreamExt;
use raftduck_duckdb::QueryError;
use raftduck_engine::Store;
use raftduck_model::bounds::Condition;
use raftduck_model::tier::{FileName, OldRows, Slice, Slices};
use raftduck_model::{PartitionId, Table, TableId, limits};
use raftduck_replica::{FileSizes, MovePauses, NewFile, Tier, TierOutcome};
use raftduck_rows::batch;
use raftduck_tier::{Encoded, Error, Files, HeldSlice, Layout, Request, RowGroup};
use tokio::task::spawn_blocking;

pub(crate) struct EngineTier {
    pub engine: Store,
    pub files: Files,
    /// See [`Tier::is_crowded`].
    pub is_crowded: Arc<AtomicBool>,
    pub pauses: MovePauses,
}

impl Tier for EngineTier {
    fn slices(&self, partition: PartitionId, table: TableId) -> Slices {
        self.engine.partition(partition).slices(table)
    }

    fn settled(&self, partition: PartitionId, table: TableId) -> Option<u64> {
        self.engine.settled(partition, table)
    }

    fn sizes(&self) -> FileSizes {
        FileSizes { rows: limits::REWRITTEN_ROWS as u64, unpacked_bytes: self.engine.file_bytes() }
    }

    fn is_crowded(&self) -> bool {
        self.is_crowded.load(Relaxed)
    }

    fn pauses(&self) -> MovePauses {
        self.pauses
    }

    fn count<'a>(&'a self, old: &'a OldRows, most: u64) -> TierOutcome<'a, u64> {
        Box::pin(async move {
            // So that a worker without the location says so before any row is old.
            old.table.tiering().map(|tiering| self.files.location(tiering.location)).transpose().map_err(text)?;
            Ok(self.engine.count_old(old, most).await.map_err(text)?.0)
        })
    }

    fn encode_old<'a>(&'a self, old: &'a OldRows, most: u64, name: FileName) -> TierOutcome<'a, Option<NewFile>> {
        Box::pin(async move { encode(name, &old.table, self.engine.read_old(old, most).await).await })
    }

    fn encode_slices<'a>(
        &'a self,
        partition: PartitionId,
        table: &'a Table,
        slices: Slices,
        name: FileName,
    ) -> TierOutcome<'a, Option<NewFile>> {
        Box::pin(async move { encode(name, table, self.engine.read_slices(partition, table, slices).await).await })
    }

    fn upload<'a>(&'a self, name: &'a FileName, content: Bytes) -> TierOutcome<'a, ()> {
        Box::pin(async move { self.files.upload(name, content).await.map_err(text) })
    }

    fn ids<'a>(&'a self, slice: &'a Slice) -> TierOutcome<'a, Vec<(u32, (u64, u32))>> {
        Box::pin(self.scan(slice, None, |_, group| {
            let (positions, mut ids) = (group.positions()?, Vec::new());
            for rows in group.batches()? {
                let rows = rows?;
                let (indexes, places) =
                    (rows.column(0).as_primitive::<UInt64Type>(), rows.column(1).as_primitive::<UInt32Type>());
                ids.extend(indexes.values().iter().copied().zip(places.values().iter().copied()));
            }
            Ok(positions.into_iter().zip(ids).collect())
        }))
    }

    fn read<'a>(&'a self, slice: &'a Slice, positions: &'a [u32]) -> TierOutcome<'a, Vec<(usize, Bytes)>> {
        Box::pin(self.scan(slice, Some(positions), |layout, group| {
            let batches = group.batches()?.collect::<Result<Vec<_>, _>>()?;
            let Some(first) = batches.first() else { return Ok(Vec::new()) };
            pieces(&layout.to_logged(arrow::compute::concat_batches(first.schema_ref(), &batches)?.columns())?)
        }))
    }
}

impl EngineTier {
    /// Decodes the ids of all of a slice's rows, or all columns of those at some positions.
    async fn scan<T: Send + 'static>(
        &self,
        slice: &Slice,
        positions: Option<&[u32]>,
        decode: fn(&Layout, RowGroup) -> Result<Vec<T>, Error>,
    ) -> Result<Vec<T>, String> {
        let table = self.engine.definition(slice.file.table).ok_or("the table was dropped")?;
        let layout = Arc::new(Layout::new(&table.at(slice.file.version)).map_err(text)?);
        let end = if positions.is_some() { layout.scanned.fields().len() } else { Layout::FIRST_OWN };
        let (columns, positions) = ((Layout::INDEX..end).collect(), positions.map(<[u32]>::to_vec));
        let request = Request { layout: Arc::clone(&layout), columns, condition: Condition::TRUE, positions };
        let groups = self.files.scan(vec![HeldSlice(PartitionId::default(), Arc::new(slice.clone()))], request);
        let decoded = groups.and_then(move |group| {
            let layout = Arc::clone(&layout);
            async move { spawn_blocking(move || decode(&layout, group)).await? }
        });
        decoded.try_concat().await.map_err(text)
    }
}

async fn encode(
    name: FileName,
    table: &Table,
    rows: Result<RecordBatch, QueryError>,
) -> Result<Option<NewFile>, String> {
    let (rows, table) = (rows.map_err(text)?, table.clone());
    let Some(time) = table.tiering().map(|tiering| tiering.position).filter(|_| rows.num_rows() > 0) else {
        return Ok(None);
    };
    let encoded = spawn_blocking(move || raftduck_tier::encode(name, &table, time, &rows)).await.map_err(text)?;
    encoded.map(|Encoded { file, ids, content }| Some(NewFile { file, ids, content })).map_err(text)
}

/// Halves the rows until each piece fits into an entry.
fn pieces(rows: &RecordBatch) -> Result<Vec<(usize, Bytes)>, Error> {
    let (encoded, count) = (batch::encode(rows).map_err(|error| Error::Format(error.to_string()))?, rows.num_rows());
    if encoded.len() <= limits::ENTRY_BYTES || count == 1 {
        return Ok(vec![(count, encoded)]);
    }
    Ok([pieces(&rows.slice(0, count / 2))?, pieces(&rows.slice(count / 2, count - count / 2))?].concat())
}

fn text(error: impl Display) -> String {
    error.to_string()
}
