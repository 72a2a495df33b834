//! What replicas need from the storage of their rows.

mod tier;

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use raftduck_consensus::{Proposal, ProposeError, StateMachine};
use raftduck_model::kv::{KeyEvent, Lineage, VersionedValue};
use raftduck_model::ledger::TxnId;
use raftduck_model::{
    BodyDigest, CommittedAppend, KeyDigest, LogId, LogIndex, LogTime, Part, PartitionId, SchemaVersion, Split, Table,
    TableId,
};
use raftduck_txn::{TableSnapshot, Verdict, Visibility};
use raftduck_wire::proto::store::query_frame::Frame;
use raftduck_wire::proto::store::{Premise, QueryError, QueryFrame, RowsPart};
use serde::{Deserialize, Serialize};

pub use self::tier::{FileSizes, MovePauses, NewFile, Tier, TierOutcome};

/// The rows of all partitions on a store.
pub trait RowStore: Send + Sync + 'static {
    /// A partition's state machine. It is empty if the store has no data of the partition.
    fn partition(&self, partition: PartitionId) -> Arc<dyn PartitionRows>;

    /// Whether there may be data of the partition here.
    fn has(&self, partition: PartitionId) -> bool;

    /// Why the partition's rows here are damaged or incomplete. None if they are fine.
    fn damage_reason(&self, partition: PartitionId) -> Option<String>;

    /// Waits until some of the rows here turn out to be unreadable. This store then cannot copy them to followers, so
    /// other stores should lead.
    fn damaged(&self) -> BoxFuture<'_, ()> {
        Box::pin(pending())
    }

    /// The space that the rows of all partitions take on the volume.
    fn stored_bytes(&self) -> u64 {
        0
    }

    /// Deletes a partition. Returns once it would not come back after a crash.
    fn remove(&self, partition: PartitionId) -> BoxFuture<'_, io::Result<()>>;

    /// Checks a definition by creating the table, as replicas will.
    fn try_table<'a>(&'a self, table: &'a Arc<Table>) -> BoxFuture<'a, Result<(), TableError>>;

    /// Checks that rows of the version `sent` convert to valid rows of a later one.
    fn try_conversion(&self, _part: &Part, _sent: &Table, _later: Arc<Table>) -> BoxFuture<'_, Result<(), TableError>> {
        Box::pin(async { Err(TableError::Impossible("this store does not convert rows".to_owned())) })
    }

    /// The size of a part's rows once they are unpacked, computed without unpacking them.
    fn unpacked_bytes(&self, data: &Bytes) -> Result<usize, InvalidRows>;

    /// The most bytes of unpacked rows that a statement may read from [`Statement::unapplied`].
    fn unapplied_limit(&self) -> usize {
        usize::MAX
    }

    /// Checks that a part's rows are valid for the table, so that applying them cannot fail.
    fn check(&self, part: &RowsPart, table: &Table) -> Result<(), InvalidRows>;

    /// None if its tables cannot move rows.
    fn tier(&self) -> Option<&dyn Tier> {
        None
    }

    /// Starts a statement over the current rows. Returns as soon as it has its view of them.
    fn query(&self, statement: Statement) -> BoxFuture<'_, Result<QueryAnswer, QueryError>>;
}

/// One partition's rows: the state machine of its log, and the reads that its leader needs.
pub trait PartitionRows: StateMachine {
    /// What was written with an idempotency key, if the key is remembered.
    fn key(&self, key: KeyDigest) -> Option<AppliedKey>;

    /// Whether the partition's log has defined this version of the table.
    fn has_schema(&self, table: TableId, version: SchemaVersion) -> bool;

    /// The tables that the partition's log has defined and not dropped.
    fn tables(&self) -> Vec<TableId>;

    /// The newest entry's time.
    fn time(&self) -> LogTime;

    fn value(&self, key: &[u8]) -> Option<VersionedValue>;

    /// The keys with this prefix that come after `after`, in order, with their values.
    fn values(&self, range: Range<'_>) -> Vec<(Bytes, VersionedValue)>;

    /// The changes of keys with this prefix that came after the entry `after`, in order, and the last entry that they
    /// cover. None if some of these changes are no longer remembered.
    fn changes(&self, after: LogIndex, prefix: &[u8]) -> Option<(Vec<KeyEvent>, LogIndex)>;

    /// How many more bytes of keys and values the store may hold.
    fn value_room(&self) -> usize;

    /// The last entry whose effects are in a finished checkpoint. The log may be purged up to it.
    fn checkpointed(&self) -> Option<LogId>;

    fn lineage(&self) -> Lineage {
        Lineage::decode(self.value(Lineage::KEY))
    }

    /// Does the work of the partition's next split for the rows that it has now, so that the cut takes no time. No reader can
    /// tell. It can be dropped, and called again.
    fn prepare_split(&self, _split: Split) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Waits for other work that would delay a cut, and postpones more of it for at most this time.
    fn expect_cut(&self, _time: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// The most keys in one read, during which all keys of the partition are locked. The caller parses them on a
/// thread that also sends Raft's heartbeats.
const READ_BATCH: usize = 500;

/// Calls `note` for every key with this prefix, in order, with its value.
pub(crate) async fn read_all(rows: &dyn PartitionRows, prefix: &[u8], mut note: impl FnMut(Bytes, VersionedValue)) {
    let mut after = Bytes::new();
    loop {
        let found = rows.values(Range { prefix, after: &after, limit: READ_BATCH, bytes: usize::MAX });
        let Some((last, _)) = found.last() else { return };
        after = last.clone();
        found.into_iter().for_each(|(key, stored)| note(key, stored));
        tokio::task::yield_now().await;
    }
}

/// Waits for a command's outcome.
pub(crate) async fn decided(mut proposal: Proposal) -> Decision {
    match proposal.applied().await {
        Ok(answer) => Decision::from_bytes(answer),
        Err(ProposeError::Unknown) => Decision::Unknown,
        Err(_) => Decision::NotProposed,
    }
}

/// Which keys to read.
#[derive(Clone, Copy, Debug)]
pub struct Range<'a> {
    pub prefix: &'a [u8],
    /// Only keys after this one.
    pub after: &'a [u8],
    /// The most keys to return.
    pub limit: usize,
    /// The most bytes to return, unless the first value is larger.
    pub bytes: usize,
}

/// The outcome of a command that is decided when it is applied. [`StateMachine::apply`] returns it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Decision {
    Done {
        held: bool,
        /// The entry that applied it first.
        index: LogIndex,
    },
    /// The rows were replaced, now or earlier under the same key.
    Rewritten,
    /// Nothing was changed, since some of the rows to delete no longer existed.
    Overtaken,
    /// Nothing was changed, since the primary key of the row at this position is taken.
    DuplicateKey { row: u32 },
    /// Nothing was changed, since an unsettled transaction has written one of the rows or keys.
    Blocked { holder: TxnId },
    /// Nothing was changed, since the ledger takes no writes of the transaction.
    TxnEnded,
    /// The outcome of a command for the ledger.
    Verdict(Verdict),
    /// The idempotency key was used for another command.
    KeyReused,
    /// The command is in no log and never will be: this replica does not lead, or has no quorum.
    NotProposed,
    /// The outcome is not known any more.
    Unknown,
}

impl Decision {
    /// Encodes the outcome for the proposer. The bytes never leave the process.
    pub fn to_bytes(self) -> Bytes {
        serde_json::to_vec(&self).unwrap_or_default().into()
    }

    pub(crate) fn from_bytes(answer: Bytes) -> Self {
        serde_json::from_slice(&answer).unwrap_or(Self::Unknown)
    }
}

/// A remembered idempotency key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppliedKey {
    /// The digest of what was sent with it.
    pub body: BodyDigest,
    /// The entry that wrote it.
    pub index: u64,
    /// For a transaction, whether its conditions held. Always false for rows.
    pub held: bool,
    /// The number of rows that were inserted.
    pub rows: u32,
}

/// Why a table's definition was not accepted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TableError {
    /// The definition cannot be checked now.
    #[error("{0}")]
    Untried(String),
    /// No store can hold the table.
    #[error("{0}")]
    Impossible(String),
}

/// Why a part's rows are invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRows(pub String);

/// A query over the rows of a store.
#[derive(Clone, Debug)]
pub struct Statement {
    /// A SELECT over the tables' public names.
    pub sql: String,
    /// The DuckDB build that parsed the statement and found it to be a SELECT.
    pub checked_by: String,
    /// The tables that the statement names, each at the version to use.
    pub tables: Vec<Table>,
    pub partitions: Vec<PartitionId>,
    /// Tables that exist only for this statement, with their rows in the format of a store's answers.
    pub temporary_tables: Vec<(Table, Vec<Bytes>)>,
    /// Whether rows may come in another order than they are stored in. An ORDER BY is kept anyway.
    pub in_any_order: bool,
    /// The number of rows after which the answer is cut off.
    pub max_rows: Option<u64>,
    /// A memory limit that is lower than the store's own.
    pub memory_bytes: Option<u64>,
    /// Distinguishes the clients that send statements, so that none of them keeps the others waiting. 0 if unknown.
    pub caller: u64,
    /// The gateway's number for the statement that this is a part of. 0 if unknown.
    pub number: u64,
    /// How long it may take, including the wait for its turn and for its reader.
    pub timeout: Duration,
    /// Tables for which the answer also contains the last entry of each partition that changed them.
    pub watched: Vec<TableId>,
    /// Whether a cached answer will do, whichever tables are watched.
    pub accepts_cached: bool,
    /// Those entries from an earlier answer. If they are still the last ones, the new answer says so and has no rows.
    /// Empty if there was no earlier answer.
    pub unless_changed_since: BTreeMap<PartitionId, LogIndex>,
    /// The statement runs only if all of these hold.
    pub premises: Vec<Premise>,
    /// The last entry of each partition that a linearizable read has to see, besides those of `unapplied`. All of them
    /// are applied here. Empty for a stale read.
    pub least: BTreeMap<PartitionId, LogIndex>,
    /// Later entries that it has to see. They add their rows to `tables`, in the same versions. Some may be applied by
    /// the time that the statement begins.
    pub unapplied: Vec<CommittedAppend>,
    pub visibility: Visibility,
    /// The snapshots of the tables with a [`Table::time_travel`], by their names.
    pub table_snapshots: BTreeMap<String, TableSnapshot>,
    /// Whether any later snapshot would do as well.
    pub accepts_later: bool,
    /// Whether the answer's end has the operators of its plan.
    pub is_profiled: bool,
    /// Whether this worker reads the answer's rows again, to divide them among others or to write them.
    pub is_read_here: bool,
}

/// A running answer. Dropping it ends the statement.
pub struct QueryAnswer {
    /// The last entry of each partition that was applied when the rows were read. A partition that is no longer here is
    /// left out.
    pub applied: BTreeMap<PartitionId, LogIndex>,
    /// Whether no partition here had a row of one of the tables. That table is new, or was dropped.
    pub without_rows: bool,
    pub outcome: BoxFuture<'static, QueryOutcome>,
}

pub enum QueryOutcome {
    /// A start, batches and an end. An error may come at any point.
    Frames(BoxStream<'static, QueryFrame>),
    /// The statement had to begin anew, for example for lack of memory, and reads a later state.
    BegunAgain(QueryAnswer),
}

impl QueryAnswer {
    /// An answer that needs no further work.
    pub fn complete(applied: BTreeMap<PartitionId, LogIndex>, without_rows: bool, frames: Vec<Frame>) -> Self {
        let frames = stream::iter(frames).map(|frame| QueryFrame { frame: Some(frame) }).boxed();
        Self { applied, without_rows, outcome: Box::pin(ready(QueryOutcome::Frames(frames))) }
    }
}
