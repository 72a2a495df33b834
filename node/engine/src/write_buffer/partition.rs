//! The buffered rows of one table and partition, in log order, and how many of them make the next run. Pure.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use raftduck_model::LogId;
use raftduck_rows::batch::held_bytes;

/// Chunks with fewer rows are merged once there are so many, since each costs a scan as much as a thousand rows.
const SMALL_ROWS: usize = 1_024;
const SMALL_CHUNKS: usize = 8;

/// Rows of consecutive entries, with all columns of their physical table. There is at least one.
pub(crate) struct Chunk {
    /// Its first entry, or an earlier one.
    first: LogId,
    last: LogId,
    rows: Arc<RecordBatch>,
    /// The memory that it holds, including rows that were cut off.
    pub(super) bytes: usize,
    row_bytes: usize,
}

impl Chunk {
    pub(crate) fn new(first: LogId, rows: RecordBatch) -> Self {
        let bytes = held_bytes(&rows);
        Self {
            first,
            last: first,
            bytes,
            row_bytes: bytes.div_ceil(rows.num_rows().max(1)).max(1),
            rows: Arc::new(rows),
        }
    }
}

/// Batches that have left the buffer while queries or backups had them, each with its memory.
#[derive(Default)]
pub(super) struct HeldRows(Vec<(Weak<RecordBatch>, usize)>);

impl HeldRows {
    /// Call it before the chunk gives up its batch.
    fn note(&mut self, chunk: &Chunk) {
        if Arc::strong_count(&chunk.rows) > 1 {
            self.0.push((Arc::downgrade(&chunk.rows), chunk.bytes));
        }
    }

    /// The most that readers still hold. A chunk that was flushed in parts may count once for each.
    pub(super) fn bytes(&mut self) -> usize {
        self.0.retain(|(rows, _)| rows.strong_count() > 0);
        self.0.iter().map(|(_, bytes)| bytes).sum()
    }
}

#[derive(Clone, Copy)]
pub(crate) struct RunLimits {
    pub group_rows: usize,
    pub bytes: usize,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct NextRun {
    /// Whole row groups, if there are rows for one.
    pub rows: usize,
    /// Whether more rows would not make it longer.
    pub is_complete: bool,
}

#[derive(Default)]
pub(super) struct PartitionBuffer {
    chunks: VecDeque<Chunk>,
    pub rows: usize,
    pub bytes: usize,
    /// Whether the rows before these were flushed as a run.
    pub follows_run: bool,
    /// The row groups of a complete run.
    pub run_groups: usize,
}

impl PartitionBuffer {
    pub(super) fn push(&mut self, chunk: Chunk, held: &mut HeldRows) {
        self.append(chunk);
        let Some(start) = self.chunks.len().checked_sub(SMALL_CHUNKS) else { return };
        if self.chunks.range(start..).any(|chunk| chunk.rows.num_rows() >= SMALL_ROWS) {
            return;
        }
        let Chunk { first, ref rows, .. } = self.chunks[start];
        if let Ok(merged) = concat_batches(rows.schema_ref(), self.chunks.range(start..).map(|chunk| &*chunk.rows)) {
            let last = self.chunks[self.chunks.len() - 1].last;
            self.rows -= merged.num_rows();
            for chunk in self.chunks.drain(start..) {
                self.bytes -= chunk.bytes;
                held.note(&chunk);
            }
            self.append(Chunk { last, ..Chunk::new(first, merged) });
        }
    }

    fn append(&mut self, chunk: Chunk) {
        self.rows += chunk.rows.num_rows();
        self.bytes += chunk.bytes;
        self.chunks.push_back(chunk);
    }

    pub(super) fn first_entry(&self) -> Option<LogId> {
        self.chunks.front().map(|chunk| chunk.first)
    }

    /// The entry of the last of the oldest `rows`, or a later one.
    pub(super) fn last_entry(&self, rows: usize) -> Option<LogId> {
        let mut before = 0;
        let reaches = |chunk: &&Chunk| {
            before += chunk.rows.num_rows();
            before >= rows
        };
        self.chunks.iter().find(reaches).map(|chunk| chunk.last)
    }

    pub(super) fn batches(&self) -> impl Iterator<Item = Arc<RecordBatch>> {
        self.chunks.iter().map(|chunk| Arc::clone(&chunk.rows))
    }

    pub(super) fn next_run(&self, RunLimits { group_rows, mut bytes }: RunLimits) -> NextRun {
        let (most, mut fitting) = (self.run_groups * group_rows, 0);
        for chunk in &self.chunks {
            let rows = chunk.rows.num_rows().min(bytes / chunk.row_bytes).min(most - fitting);
            fitting += rows;
            bytes -= rows * chunk.row_bytes;
            if rows < chunk.rows.num_rows() {
                break;
            }
        }
        let rows = if fitting < group_rows { fitting.max(1) } else { fitting - fitting % group_rows };
        NextRun { rows, is_complete: fitting < self.rows || fitting == most }
    }

    /// The oldest rows.
    pub(super) fn front(&self, mut rows: usize) -> Vec<RecordBatch> {
        let cut = |chunk: &Chunk| {
            let taken = rows.min(chunk.rows.num_rows());
            rows -= taken;
            (taken > 0).then(|| chunk.rows.slice(0, taken))
        };
        self.chunks.iter().map_while(cut).collect()
    }

    /// Removes the oldest rows.
    pub(super) fn remove(&mut self, mut rows: usize, were_run: bool, held: &mut HeldRows) {
        self.rows -= rows;
        self.follows_run = were_run;
        while let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.rows.num_rows() <= rows) {
            rows -= chunk.rows.num_rows();
            self.bytes -= chunk.bytes;
            held.note(&chunk);
        }
        if let Some(chunk) = self.chunks.front_mut().filter(|_| rows > 0) {
            held.note(chunk);
            chunk.rows = Arc::new(chunk.rows.slice(rows, chunk.rows.num_rows() - rows));
        }
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, AsArray, Int64Array};
    use arrow::datatypes::Int64Type;

    use super::*;

    fn filled(chunks: i64, rows: i64) -> PartitionBuffer {
        let mut buffer = PartitionBuffer { run_groups: 4, ..PartitionBuffer::default() };
        for chunk in 0..chunks {
            let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(chunk * rows..(chunk + 1) * rows));
            let chunk = Chunk::new(LogId::default(), RecordBatch::try_from_iter([("n", numbers)]).unwrap());
            buffer.push(chunk, &mut HeldRows::default());
        }
        buffer
    }

    #[test]
    fn a_run_has_whole_row_groups_within_its_bytes() {
        let next = |chunks, bytes| filled(chunks, 3_000).next_run(RunLimits { group_rows: 4_000, bytes });
        assert_eq!(next(1, usize::MAX), NextRun { rows: 3_000, is_complete: false });
        assert_eq!(next(5, usize::MAX), NextRun { rows: 12_000, is_complete: false });
        assert_eq!(next(6, usize::MAX), NextRun { rows: 16_000, is_complete: true });
        assert_eq!(next(5, 90_000), NextRun { rows: 8_000, is_complete: true });
        assert_eq!(next(5, 0), NextRun { rows: 1, is_complete: true });
    }

    #[test]
    fn flushed_rows_count_once_until_their_last_reader_ends() {
        let (mut buffer, mut held) = (filled(3, 2_000), HeldRows::default());
        let (all, first, second) = (buffer.bytes, Vec::from_iter(buffer.batches()), Vec::from_iter(buffer.batches()));
        for rows in [2_000, 500, 3_500] {
            buffer.remove(rows, false, &mut held);
        }
        assert_eq!(held.bytes(), all);
        drop(first);
        assert_eq!(held.bytes(), all);
        drop(second);
        assert_eq!(held.bytes(), 0);
    }

    #[test]
    fn rows_leave_in_their_order_however_they_were_merged() {
        for rows in [1, 300, 2_000] {
            let (mut buffer, mut left) = (filled(100, rows), Vec::new());
            assert!(rows as usize >= SMALL_ROWS || buffer.chunks.len() < 25, "{}", buffer.chunks.len());
            while buffer.rows > 0 {
                let count = buffer.rows.min(777);
                for batch in buffer.front(count) {
                    left.extend(batch.column(0).as_primitive::<Int64Type>().values().iter().copied());
                }
                buffer.remove(count, false, &mut HeldRows::default());
            }
            assert_eq!((left, buffer.bytes), (Vec::from_iter(0..100 * rows), 0));
        }
    }
}
