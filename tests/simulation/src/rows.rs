//! Replaces DuckDB: rows, keys and applied indexes in memory. They are durable as of the last checkpoint.

mod partition;
mod query;
mod state;
mod tier;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_model::{Command, GroupId, LogId, PartitionId, Payload, StoreId, Table};
use raftduck_replica::Tier;
use raftduck_replica::{Decision, InvalidRows, PartitionRows, QueryAnswer, Statement, TableError};
use raftduck_wire::proto::store::{QueryError, RowsPart};
use tokio::sync::watch;
use tokio::time::timeout;

pub use self::query::FoundRow;
pub use self::state::Partition;

use self::partition::MemoryPartition;
use self::state::Entry;
use crate::bug::InjectedBug;
use crate::check::Checker;
use crate::random::Random;
use crate::slices::SLICES;

/// The rows of all partitions of one store. Clones share them.
#[derive(Clone)]
pub struct MemoryRows {
    store: StoreId,
    check: Arc<Checker>,
    partitions: Arc<Mutex<PartitionStates>>,
    /// The parent of all snapshots' folders.
    folder: PathBuf,
    random: Random,
    apply_delay: Duration,
    /// How many callers wait for entries to be applied.
    waiting: watch::Sender<usize>,
    /// While this is true, nothing is applied.
    is_stuck: watch::Sender<bool>,
}

#[derive(Default)]
struct PartitionStates {
    current: BTreeMap<PartitionId, Partition>,
    /// The state at the last checkpoint, to which a crash returns.
    durable: BTreeMap<PartitionId, Partition>,
    bug: Option<InjectedBug>,
}

/// A row is one number.
pub fn encode(numbers: impl IntoIterator<Item = u64>) -> Bytes {
    numbers.into_iter().flat_map(u64::to_le_bytes).collect()
}

fn decode(data: &[u8]) -> impl Iterator<Item = u64> {
    data.as_chunks().0.iter().copied().map(u64::from_le_bytes)
}

impl MemoryRows {
    pub fn new(store: StoreId, check: Arc<Checker>, folder: PathBuf, random: Random, apply_delay: Duration) -> Self {
        let (waiting, is_stuck) = (watch::Sender::new(0), watch::Sender::new(false));
        Self { store, check, partitions: Arc::default(), folder, random, apply_delay, waiting, is_stuck }
    }

    pub fn set_stuck(&self, is_stuck: bool) {
        self.is_stuck.send_replace(is_stuck);
    }

    /// Returns once a caller waits for entries to be applied, or after `apply_delay`.
    pub async fn hold_back(&self) {
        let mut waiting = self.waiting.subscribe();
        let _ = timeout(self.apply_delay, waiting.wait_for(|count| *count > 0)).await;
        let _ = self.is_stuck.subscribe().wait_for(|is_stuck| !is_stuck).await;
    }

    /// How long an operation takes: usually up to `at_most`, and in one of a hundred cases up to `rarely`.
    pub fn pause(&self, at_most: Duration, rarely: Duration) -> Duration {
        self.random.up_to(if self.random.percent(1) { rarely } else { at_most })
    }

    /// Checks that every replica applies the same entry at this index.
    pub fn applied(&self, group: GroupId, id: LogId, payload: &Payload) {
        let (kind, bytes): (u64, &[u8]) = match payload {
            Payload::Blank => (0, &[]),
            Payload::Command(bytes) => (1, bytes),
            Payload::Membership(bytes) => (2, bytes),
        };
        self.check.applied(self.store, group, id, xxhash_rust::xxh3::xxh3_64_with_seed(bytes, kind));
    }

    /// Applies a command from the log, and returns the reply.
    pub fn command(
        &self,
        partition: PartitionId,
        state: &mut Partition,
        index: u64,
        bytes: Bytes,
    ) -> io::Result<Bytes> {
        let command = Command::decode(bytes).map_err(io::Error::other)?;
        tracing::debug!(target: "simulation", %partition, index, ?command);
        let decision = state.apply(command, Entry { store: self.store, partition, index, check: &self.check });
        Ok(decision.map(Decision::to_bytes).unwrap_or_default())
    }

    /// Changes a partition, and checks that its new state is equal to that of other replicas.
    pub fn update_partition<T>(
        &self,
        partition: PartitionId,
        change: impl FnOnce(&mut Partition) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut partitions = self.partitions.lock();
        // Replicas that forget keys differ in them. The checks have to find what results from that.
        let with_keys = partitions.bug != Some(InjectedBug::ForgetKeys);
        let loses_rows = partitions.bug == Some(InjectedBug::LoseRow);
        let state = partitions.current.entry(partition).or_default();
        let changed = change(state)?;
        if loses_rows && self.random.percent(1) {
            state.rows.values_mut().for_each(|rows| _ = rows.pop_last());
        }
        if let Some(last) = state.last {
            self.check.state(self.store, partition, last, state.digest(with_keys));
        }
        for (child, state) in std::mem::take(&mut state.children) {
            if partitions.current.insert(child, state).is_some() {
                self.check.fail(format!("3: {} creates partition {child} twice", self.store));
            }
        }
        for split in partitions.current.keys().flat_map(|held| SLICES.ancestry(*held)) {
            if partitions.current.get(&split.parent).is_some_and(|parent| parent.generation() < split.number) {
                self.check.fail(format!("3: {} has partition {} from both sides of a cut", self.store, split.parent));
            }
        }
        Ok(changed)
    }

    /// Reads a partition, which is empty if it does not exist.
    pub fn read_partition<T>(&self, partition: PartitionId, read: impl FnOnce(&Partition) -> T) -> T {
        match self.partitions.lock().current.get(&partition) {
            Some(found) => read(found),
            None => read(&Partition::default()),
        }
    }

    /// The last entry that a partition would have after a crash.
    pub fn durable_last(&self, partition: PartitionId) -> Option<LogId> {
        self.partitions.lock().durable.get(&partition)?.last
    }

    /// Makes everything durable that is applied.
    pub fn checkpoint(&self) {
        let mut partitions = self.partitions.lock();
        partitions.durable = partitions.current.clone();
    }

    /// Returns to the last checkpoint.
    pub fn crash(&self) {
        let mut partitions = self.partitions.lock();
        partitions.current = partitions.durable.clone();
    }

    /// Call it at each start of the store.
    pub fn inject(&self, bug: InjectedBug) {
        let mut partitions = self.partitions.lock();
        partitions.bug = Some(bug);
        if bug == InjectedBug::ForgetKeys {
            partitions.current.values_mut().for_each(|partition| partition.keys.clear());
            partitions.durable = partitions.current.clone();
        }
    }
}

impl raftduck_replica::RowStore for MemoryRows {
    fn partition(&self, partition: PartitionId) -> Arc<dyn PartitionRows> {
        Arc::new(MemoryPartition::new(self.clone(), partition))
    }

    fn has(&self, partition: PartitionId) -> bool {
        self.partitions.lock().current.contains_key(&partition)
    }

    /// Rows in memory are never damaged.
    fn damage_reason(&self, _: PartitionId) -> Option<String> {
        None
    }

    fn remove(&self, partition: PartitionId) -> BoxFuture<'_, io::Result<()>> {
        let mut partitions = self.partitions.lock();
        partitions.current.remove(&partition);
        partitions.durable = partitions.current.clone();
        Box::pin(async { Ok(()) })
    }

    fn try_table<'a>(&'a self, _: &'a Arc<Table>) -> BoxFuture<'a, Result<(), TableError>> {
        Box::pin(async { Ok(()) })
    }

    fn unpacked_bytes(&self, data: &Bytes) -> Result<usize, InvalidRows> {
        Ok(data.len())
    }

    fn check(&self, part: &RowsPart, _: &Table) -> Result<(), InvalidRows> {
        if part.data.len() == 8 * part.rows as usize {
            Ok(())
        } else {
            Err(InvalidRows("a row has 8 bytes".to_owned()))
        }
    }

    fn tier(&self) -> Option<&dyn Tier> {
        Some(self)
    }

    fn query(&self, mut statement: Statement) -> BoxFuture<'_, Result<QueryAnswer, QueryError>> {
        let bug = self.partitions.lock().bug;
        match bug {
            Some(InjectedBug::SkipUnappliedRows) => statement.unapplied.clear(),
            Some(InjectedBug::ReadOpenWrites) => statement.visibility.hidden.clear(),
            _ => {}
        }
        Box::pin(async move { Ok(query::query(self, &statement, bug)) })
    }
}
