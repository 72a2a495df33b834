//! A store's counters, from which the worker makes metrics.

/// A store's counters since it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// Transactions of the apply thread.
    pub transactions: u64,
    /// Rows that they wrote.
    pub rows: u64,
    /// Bytes in the apply queue.
    pub queued_bytes: u64,
    /// Bytes in the write buffer.
    pub buffered_bytes: u64,
    pub checkpoints: u64,
    /// The total time that they took, in microseconds.
    pub checkpoint_micros: u64,
    /// How often the file was re-attached, to free what DuckDB keeps in memory about its segments.
    pub reattachments: u64,
    /// Rows that compaction has moved, and rows that await it or are in the write buffer.
    pub compacted_rows: u64,
    pub pending_compaction_rows: u64,
    /// The pairs of an index and a partition whose filters are being built.
    pub pending_index_partitions: u64,
    pub running_queries: u64,
    /// Those of DuckDB's file and of the indexes.
    pub file_bytes: u64,
}

impl EngineStats {
    pub(crate) fn applied_transaction(&mut self, rows: u64) {
        self.transactions += 1;
        self.rows += rows;
    }
}
