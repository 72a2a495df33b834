//! New rows that other processes write for a transaction.
//!
//! A delegate only appends. The gateway renews the transaction, and after any failure it rolls back to a savepoint, whose
//! new epoch refuses what is still on its way.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::ledger::Writer;
use raftduck_model::{KeyDigest, Stamp, Table};
use raftduck_txn::Coordinator;
use raftduck_wire::credential::Credential;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Transaction;
use super::write::to_stored_version;
use crate::metrics::Metrics;
use crate::route::{AppendError, Part, Router, Spread, WriteMode};
use crate::view::{self, Stores};
use crate::write_error::WriteError;

/// How long a delegate waits for the partition map.
const MAP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it tries to write some parts. Its gateway may reach leaders that it does not, and a statement may have no limit.
const APPEND_TIMEOUT: Duration = Duration::from_secs(60);

/// What a delegate has to know of the transaction.
#[derive(Clone, Copy, Debug)]
pub struct Delegation {
    pub writer: Writer,
    /// Its writes get higher stamps.
    pub after: Stamp,
    /// See [`WriteMode::planned_at`].
    pub planned_at: Option<u64>,
}

impl Transaction {
    /// Lets others add rows to a table that has no primary or unique key. Before the transaction goes on, the caller has to
    /// [end](Self::end_delegation) that, or to roll back to a savepoint from before.
    pub async fn delegate(
        &self,
        table: &Table,
        planned_at: Option<u64>,
        deadline: Instant,
    ) -> Result<Delegation, WriteError> {
        let before = self.savepoint();
        // No answer to a write arrives here. With a record, its home knows a stamp below all of them.
        let txn = self.register(deadline).await?;
        self.note_write(table.id);
        self.tables.lock().entry(table.id).or_insert(before.rows);
        let (map, mut coordinator) = (self.control.router.map(), self.coordinator(txn.home).lock());
        coordinator.follow(map);
        let partitions = if table.is_replicated() { vec![map.replicated()] } else { map.partitions().collect() };
        let (writer, after) = coordinator.delegate(partitions);
        Ok(Delegation { writer, after: after.max(self.control.router.stamp()), planned_at })
    }

    /// Call it once all delegates have succeeded, with their highest [`Delegate::stamp`].
    pub fn end_delegation(&self, delegation: Delegation, stamp: Stamp) -> Result<(), WriteError> {
        let stamp = stamp.max(delegation.after);
        self.control.router.observe(stamp);
        self.coordinator(delegation.writer.txn.home).lock().observe(stamp, stamp);
        self.check_alive()
    }

    /// Returns once it is no longer open.
    pub async fn ended(&self) {
        let mut state = self.state.subscribe();
        drop(state.wait_for(|state| state.has_ended()).await);
    }
}

/// Appends rows to one table for another process's transaction. It follows the cluster for as long as it lives.
pub struct Delegate {
    router: Router,
    table: Arc<Table>,
    mode: Mutex<WriteMode>,
    deadline: Instant,
    /// See [`APPEND_TIMEOUT`].
    patience: Duration,
    _following: DropGuard,
}

impl Delegate {
    /// `seed` is the address of a store.
    pub async fn start(
        seed: String,
        credential: Credential,
        delegation: Delegation,
        table: Arc<Table>,
        deadline: Instant,
    ) -> Result<Self, WriteError> {
        let (stores, stop) = (Arc::new(Stores::new(credential)), CancellationToken::new());
        let (mut view, _) = view::watch(vec![seed], stores.clone(), None, stop.clone());
        let following = stop.drop_guard();
        let known = view.wait_for(|view| view.meta.partitioning().is_some());
        let is_known = matches!(timeout_at(deadline.min(Instant::now() + MAP_TIMEOUT), known).await, Ok(Ok(_)));
        if !is_known {
            return Err(WriteError::NotReady);
        }
        let Delegation { writer, after, planned_at } = delegation;
        let metrics = Arc::new(Metrics::new().map_err(WriteError::internal)?);
        let coordinator = Arc::new(Mutex::new(Coordinator::delegated(writer, after)));
        let router = Router::new(view, stores, metrics, Duration::ZERO).within(coordinator);
        let mode = WriteMode { if_current: true, renames: Some(table.renames), planned_at, ..WriteMode::default() };
        Ok(Self { router, table, mode: Mutex::new(mode), deadline, patience: APPEND_TIMEOUT, _following: following })
    }

    /// The partitions for the next rows. Those without a partition key go to others each time.
    pub fn spread(&self) -> Spread {
        let map = self.router.map();
        Spread { map, home: map.of_hash(rand::random()) }
    }

    /// Later writes get stamps above that of a snapshot which was read.
    pub fn observe(&self, snapshot: Stamp) {
        self.router.observe(snapshot);
    }

    /// The highest stamp that it has written or observed.
    pub fn stamp(&self) -> Stamp {
        self.router.stamp()
    }

    /// Writes the parts that were made for `spread`. It waits a while for room and leaders, but for no other transaction.
    pub async fn append(&self, spread: Spread, mut parts: Vec<Part>) -> Result<(), WriteError> {
        let stored = self.table.is_provisional().then(|| to_stored_version(&self.table, &mut parts)).transpose()?;
        parts.iter_mut().for_each(|part| part.key = KeyDigest(rand::random()));
        let has_rows = parts.iter().any(|part| part.rows > 0);
        let mode = *self.mode.lock();
        let router = self.router.with(WriteMode { splits: spread.map.splits, ..mode });
        let (table, mut failed) = (stored.as_ref().unwrap_or(&self.table), AppendError::default());
        let deadline = self.deadline.min(Instant::now() + self.patience);
        for result in router.send_each(Some(table), parts, false, deadline).await {
            if let Err(failure) = result.written {
                failed.add(result.partition, failure);
            }
        }
        if !failed.failed.is_empty() {
            return Err(WriteError::Unwritten(failed.nothing_written()));
        }
        if has_rows {
            // Whoever locks the table now waits for this intent, and leaders convert later rows if the table is altered.
            *self.mode.lock() = WriteMode { precedes_lock: true, ..WriteMode::default() };
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftduck_model::{ColumnType, PartitionId, limits};

    use super::*;
    use crate::route::Chunk;
    use crate::testkit;

    #[tokio::test]
    async fn a_delegate_that_reaches_no_leader_does_not_wait_for_its_statements_deadline() {
        let control = testkit::control_with(Default::default());
        let delegate = Delegate {
            router: control.router.clone(),
            table: Arc::new(testkit::table(vec![testkit::column("k", ColumnType::BigInt)])),
            mode: Mutex::default(),
            deadline: Instant::now() + limits::STATEMENT_TIME,
            patience: Duration::from_millis(10),
            _following: CancellationToken::new().drop_guard(),
        };
        let chunk = Chunk { partition: PartitionId(1), ordinal: 0, count: 1, rows: 1, data: Bytes::new() };
        let appended = delegate.append(delegate.spread(), vec![chunk.into()]).await;
        assert!(matches!(appended, Err(WriteError::Unwritten(_))));
    }
}
