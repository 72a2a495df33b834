//! The spooled changes of one partition, which are merged into full log entries when they are written.
//!
//! A piece of the query's result has few rows for each partition, and how well they compress is known only afterwards.
//! Small entries are slow: each leaves a partly deleted row group, which the next checkpoint writes again together with
//! its neighbours.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::compute::concat_batches;
use bytes::Bytes;
use raftduck_cluster::route::Part;
use raftduck_model::codec::Reader;
use raftduck_model::table::HIDDEN_BYTES;
use raftduck_model::{BodyDigest, KeyDigest, PartitionId, RowIds, Table, limits};
use raftduck_query::StatementError;
use raftduck_query::error::internal;
use raftduck_rows::{arrow_schema, batch};
use raftduck_write::dml::found::RowId;
use raftduck_write::dml::replace::replacement;
use raftduck_write::dml::spool::{Spool, Spooled};
use tokio::task::spawn_blocking;

/// The most that merged rows take in memory, with their hidden columns.
const UNPACKED_BYTES: usize = 4 << 20;
const _: () = assert!(UNPACKED_BYTES / HIDDEN_BYTES <= limits::REWRITTEN_ROWS);

#[derive(Default)]
pub(super) struct Queue {
    chunks: VecDeque<Chunk>,
    /// The number of rows that are left to change.
    pub rows: u64,
}

/// Changes that fit into one entry.
struct Chunk {
    changed: u64,
    inserted: u32,
    unpacked_bytes: usize,
    data: Spooled,
    gone: Spooled,
}

impl Queue {
    pub(super) async fn push(&mut self, spool: &mut Spool, part: Part, changed: u64) -> Result<(), StatementError> {
        let unpacked_bytes = batch::unpacked_bytes(&part.data).map_err(internal)? + HIDDEN_BYTES * changed as usize;
        let (data, gone) = (spool.push(part.data).await?, spool.push(part.gone).await?);
        self.chunks.push_back(Chunk { changed, inserted: part.rows, unpacked_bytes, data, gone });
        self.rows += changed;
        Ok(())
    }

    /// Takes the changes for one entry, as a part without a key and a digest.
    pub(super) async fn next_step(
        &mut self,
        table: &Arc<Table>,
        partition: PartitionId,
    ) -> Result<Part, StatementError> {
        let mut parts = Vec::new();
        for Chunk { inserted, data, gone, .. } in self.chunks.iter().take(self.fitting().max(1)) {
            let (data, gone) = (data.clone().read().await?, gone.clone().read().await?);
            parts.push(Part { partition, key: KeyDigest(0), digest: BodyDigest(0), rows: *inserted, data, gone });
        }
        let table = table.clone();
        let merge = move || {
            loop {
                match merged(&table, partition, &parts) {
                    // Together, rows may compress worse.
                    Err(StatementError::TooLarge { .. }) => parts.truncate(parts.len() / 2),
                    part => return part.map(|part| (part, parts.len())),
                }
            }
        };
        let (part, taken) = spawn_blocking(merge).await.map_err(internal)??;
        self.rows -= self.chunks.drain(..taken).map(|chunk| chunk.changed).sum::<u64>();
        Ok(part)
    }

    /// How many of the first chunks should fit into one entry.
    fn fitting(&self) -> usize {
        let (mut data, mut gone, mut unpacked) = (0, 0, 0);
        let fits = |chunk: &&Chunk| {
            (data, gone, unpacked) =
                (data + chunk.data.size(), gone + chunk.gone.size(), unpacked + chunk.unpacked_bytes);
            data <= limits::ENTRY_BYTES && data + gone <= limits::REWRITE_BYTES && unpacked <= UNPACKED_BYTES
        };
        self.chunks.iter().take_while(fits).count()
    }
}

fn merged(table: &Table, partition: PartitionId, parts: &[Part]) -> Result<Part, StatementError> {
    if let [part] = parts {
        return Ok(part.clone());
    }
    let schema = arrow_schema::of_table(table);
    let rows = parts.iter().map(|part| batch::decode(part.data.clone(), &schema));
    let rows = concat_batches(&schema, &rows.collect::<Result<Vec<_>, _>>().map_err(internal)?).map_err(internal)?;
    let ids = |gone: &Bytes| RowIds::decode(&mut Reader::new(gone.clone())).map_err(internal);
    let gone = parts.iter().map(|part| &part.gone).filter(|gone| !gone.is_empty()).map(ids);
    let gone = gone.collect::<Result<Vec<_>, _>>()?;
    replacement(
        partition,
        &rows,
        gone.iter().flat_map(RowIds::iter).map(|(entry, place)| RowId { partition, entry, place }),
    )
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray, Int64Array, RecordBatch};
    use arrow::datatypes::Int64Type;
    use raftduck_cluster::testkit::{column, table};
    use raftduck_model::ColumnType;

    use super::*;

    /// Each chunk replaces the rows of one entry.
    #[tokio::test]
    async fn steps_fill_their_entries_and_have_each_row_once() {
        const ROWS: u32 = 20_000;
        let (table, partition) = (Arc::new(table(vec![column("v", ColumnType::BigInt)])), PartitionId(1));
        let schema = arrow_schema::of_table(&table);
        // The steps end at the limit of memory, or at that of an entry.
        for (is_random, expected) in [(false, [8, 2]), (true, [6, 4])] {
            let (mut queue, mut values) = (Queue::default(), Vec::<i64>::new());
            for entry in 0..10 {
                let new: Vec<i64> = (0..ROWS).map(|_| if is_random { rand::random() } else { entry as i64 }).collect();
                values.extend(&new);
                let rows = RecordBatch::try_new(schema.clone(), vec![Arc::new(Int64Array::from(new))]).unwrap();
                let part = replacement(partition, &rows, (0..ROWS).map(|place| RowId { partition, entry, place }));
                let Part { data, gone, .. } = part.unwrap();
                let unpacked_bytes = (8 + HIDDEN_BYTES) * ROWS as usize;
                let (data, gone) = (Spooled::Memory(data), Spooled::Memory(gone));
                queue.chunks.push_back(Chunk { changed: ROWS.into(), inserted: ROWS, unpacked_bytes, data, gone });
                queue.rows += u64::from(ROWS);
            }
            let (mut sizes, mut written, mut deleted) = (Vec::new(), Vec::<i64>::new(), Vec::new());
            while queue.rows > 0 {
                let part = queue.next_step(&table, partition).await.unwrap();
                sizes.push(part.rows / ROWS);
                written
                    .extend(batch::decode(part.data, &schema).unwrap().column(0).as_primitive::<Int64Type>().values());
                deleted.extend(RowIds::decode(&mut Reader::new(part.gone)).unwrap().iter());
            }
            assert_eq!(sizes, expected);
            assert!(written == values);
            assert!(deleted.into_iter().eq((0..10).flat_map(|entry| (0..ROWS).map(move |place| (entry, place)))));
        }
    }
}
