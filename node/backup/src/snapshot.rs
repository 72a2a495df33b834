//! What a backup needs of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::stream::BoxStream;
use jiff::Timestamp;
use raftduck_model::catalog::NextValues;
use raftduck_model::meta::Meta;
use raftduck_model::{PartitionId, Table, TableId};

use crate::error::Error;
use crate::manifest::{PendingWrites, Positions};
use crate::parquet_file::ParquetFile;

pub type Batches<'a> = BoxStream<'a, Result<RecordBatch, Error>>;
pub type Files<'a> = BoxStream<'a, Result<ParquetFile, Error>>;

/// The log entries after which a snapshot has to report changes.
#[derive(Clone, Debug, Default)]
pub struct Since {
    pub rows: Positions,
    pub keys: Positions,
}

/// A cluster's rows at one stamp, and each partition's keys at one position of its log. Stores hold read transactions
/// until it is dropped.
pub struct Snapshot {
    /// See [`crate::Point`].
    pub began: Timestamp,
    pub ended: Timestamp,
    pub meta: Arc<Meta>,
    /// Past all values in the rows.
    pub next_values: NextValues,
    /// The log indexes of the keys. No later entry has a write of the snapshot.
    pub positions: Positions,
    /// No row has a higher `_idx`. A later snapshot gains rows up to these only by `pending` writes.
    pub row_bounds: Positions,
    /// The tables with writes up to `positions` that the snapshot does not have, and those among them up to `row_bounds`.
    pub pending: BTreeMap<TableId, Vec<PendingWrites>>,
    /// The tables that entries after [`Since::rows`] may have changed.
    pub changed_tables: BTreeSet<TableId>,
    /// The partitions whose keys may have changed.
    pub changed_keys: BTreeMap<PartitionId, KeyExport>,
    pub source: Box<dyn Source>,
}

/// Which keys [`Source::keys`] returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyExport {
    Changes,
    All,
}

/// Reads a snapshot. Each result must be read to its end before the next is asked for.
pub trait Source: Send {
    /// Runs a SELECT over `ids`, which has the hidden columns and DuckDB's `rowid` of a table's rows. Several stores
    /// may run it, each over other partitions, and their results are interleaved.
    fn query_ids(&mut self, table: &Table, sql: String) -> Batches<'_>;

    /// The rows that meet a condition on the same columns. The hidden columns follow the table's own. Stores encode
    /// them with [`crate::to_parquet`], so that only compressed files travel.
    fn rows(&mut self, table: &Table, condition: String) -> Files<'_>;

    /// The columns `key`, `value` and `revision`. A deleted key has no value.
    fn keys(&mut self, partition: PartitionId) -> Batches<'_>;
}
