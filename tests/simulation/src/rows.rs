//! Replaces DuckDB: rows, keys and applied indexes in memory. They are durable as of the last checkpoint.

mod partition;
mod query;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_model::kv::{Changes, KeyValues, KeyView, Transaction, VersionedValue};
use raftduck_model::{
    Command, CommandBody, GroupId, KeyDigest, LogId, LogIndex, LogTime, Part, PartitionId, Payload, SchemaVersion,
    StoreId, Table, TableId, limits,
};
use raftduck_replica::{Decision, InvalidRows, PartitionRows, QueryAnswer, Range, Statement, TableError};
use raftduck_wire::proto::store::{QueryError, RowsPart};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;

use self::partition::MemoryPartition;
use crate::check::Checker;
use crate::random::Random;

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
    /// Whether a bug was injected that loses keys. Replicas may then differ in their keys, and the checks have to find
    /// what results from that.
    loses_keys: bool,
    /// Whether a bug was injected that loses rows.
    loses_rows: bool,
    /// Whether a bug was injected by which queries see only applied rows.
    skips_unapplied: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Partition {
    pub last: Option<LogId>,
    pub membership: Vec<u8>,
    pub time: LogTime,
    /// Every row of every table, and the index of the entry that wrote it.
    pub rows: BTreeMap<TableId, BTreeMap<u64, u64>>,
    keys: BTreeMap<u64, IdempotencyKey>,
    /// The values of keys, and the index of the entry that wrote each. The keys are in hexadecimal, because JSON has no
    /// binary keys, and their order stays the same.
    values: BTreeMap<String, (Vec<u8>, u64)>,
    named: BTreeSet<(TableId, SchemaVersion)>,
    dropped: BTreeSet<TableId>,
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn bytes(hex: &str) -> Bytes {
    let pairs = hex.as_bytes().chunks(2).filter_map(|pair| std::str::from_utf8(pair).ok());
    pairs.filter_map(|pair| u8::from_str_radix(pair, 16).ok()).collect::<Vec<u8>>().into()
}

fn transaction_reply(held: bool, index: u64) -> Bytes {
    Decision::Done { held, index: LogIndex(index) }.to_bytes()
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// As [`raftduck_model::BodyDigest`].
    pub body: u64,
    pub index: u64,
    time: LogTime,
    /// For a transaction: whether its conditions held.
    pub held: bool,
}

impl IdempotencyKey {
    fn is_remembered(&self, now: LogTime) -> bool {
        self.time.0.saturating_add(limits::KEY_AGE.as_micros() as u64) >= now.0
    }
}

impl Partition {
    /// The idempotency key, if it is still remembered.
    pub fn key(&self, key: KeyDigest) -> Option<IdempotencyKey> {
        self.keys.get(&(key.0 as u64)).copied().filter(|found| found.is_remembered(self.time))
    }

    pub fn knows(&self, table: TableId, version: SchemaVersion) -> bool {
        self.named.contains(&(table, version))
    }

    /// The tables that the log has defined and not dropped.
    pub fn tables(&self) -> BTreeSet<TableId> {
        self.named.iter().map(|(table, _)| *table).collect()
    }

    /// A hash of all rows and values, and of the idempotency keys if `with_keys`.
    fn digest(&self, with_keys: bool) -> u64 {
        let mut hash = xxhash_rust::xxh3::Xxh3::new();
        let mut add = |number: u64| hash.update(&number.to_le_bytes());
        for (table, rows) in &self.rows {
            add(table.0.into());
            for (row, index) in rows {
                add(*row);
                add(*index);
            }
        }
        for (key, (value, index)) in &self.values {
            add(xxhash_rust::xxh3::xxh3_64(key.as_bytes()));
            add(xxhash_rust::xxh3::xxh3_64(value));
            add(*index);
        }
        for (key, IdempotencyKey { index, .. }) in self.keys.iter().filter(|_| with_keys) {
            add(*key);
            add(*index);
        }
        hash.digest()
    }

    /// The keys in a range, with their values.
    pub fn values(&self, range: Range<'_>) -> Vec<(Bytes, VersionedValue)> {
        let (prefix, after) = (hex(range.prefix), hex(range.after));
        let from = self.values.range(prefix.clone().max(after.clone())..);
        let found = from.take_while(|(key, _)| key.starts_with(&prefix)).filter(|(key, _)| **key > after);
        let found = found.take(range.limit);
        let stored =
            |value: &[u8], index| VersionedValue { value: Bytes::copy_from_slice(value), revision: LogIndex(index) };
        found.map(|(key, (value, index))| (bytes(key), stored(value, *index))).collect()
    }

    /// Runs a transaction, once for each request.
    fn transact(&mut self, transaction: &Transaction, index: u64) -> Bytes {
        if let Some(found) = self.key(transaction.request) {
            return transaction_reply(found.held, found.index);
        }
        let held = self.decide(transaction, index);
        let key = IdempotencyKey { body: transaction.body.0, index, time: self.time, held };
        self.keys.insert(transaction.request.0 as u64, key);
        transaction_reply(held, index)
    }

    /// Makes a transaction's changes. Returns whether its conditions held.
    fn decide(&mut self, transaction: &Transaction, index: u64) -> bool {
        let all = self.values(Range { prefix: &[], after: &[], limit: usize::MAX, bytes: usize::MAX }).into_iter();
        let all: Changes = all.map(|(key, stored)| (key, (stored.revision, Some(stored.value)))).collect();
        let (held, changes) = transaction.decide(KeyView { before: &KeyValues::default(), since: &all });
        for change in changes.iter() {
            let key = hex(&change.key);
            match &change.value {
                Some(value) => _ = self.values.insert(key, (value.to_vec(), index)),
                None => _ = self.values.remove(&key),
            }
        }
        held
    }

    fn append(&mut self, table: TableId, part: &Part, index: u64, store: StoreId, check: &Checker) {
        if self.key(part.key).is_some() {
            // The leader looks up every key, so no entry should contain one that was already written.
            check.fail(format!("2: {store}: entry {index} carries a key that was written before"));
            return;
        }
        self.keys.insert(part.key.0 as u64, IdempotencyKey { body: part.body.0, index, time: self.time, held: false });
        let rows = self.rows.entry(table).or_default();
        for row in part.data.chunks_exact(8) {
            let row = u64::from_le_bytes(row.try_into().unwrap_or_default());
            if let Some(before) = rows.insert(row, index) {
                check.fail(format!("2: {store}: row {row} is written by entry {before} and again by entry {index}"));
            }
        }
    }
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
    pub fn command(&self, state: &mut Partition, index: u64, bytes: Bytes) -> io::Result<Bytes> {
        let command = Command::decode(bytes).map_err(io::Error::other)?;
        state.time = command.time;
        // The engine does this too. Otherwise, the keys of a year would be kept.
        let now = state.time;
        state.keys.retain(|_, key| key.is_remembered(now));
        match command.body {
            CommandBody::Transaction(transaction) => return Ok(state.transact(&transaction, index)),
            CommandBody::Maintenance(transaction) => {
                return Ok(transaction_reply(state.decide(&transaction, index), index));
            }
            // The rows were already on their way when the table was dropped.
            CommandBody::Append(append) if state.dropped.contains(&append.table) => {}
            CommandBody::Append(append) => {
                if !state.knows(append.table, append.version) {
                    let store = self.store;
                    self.check.fail(format!(
                        "{store}: entry {index} has rows of a table version that the log has not defined"
                    ));
                }
                append.parts.iter().for_each(|part| state.append(append.table, part, index, self.store, &self.check));
            }
            CommandBody::Rewrite(_) | CommandBody::Upsert(..) => {
                self.check.fail(format!("entry {index} removes rows, which no client requested"))
            }
            CommandBody::SetSchema(table) => {
                state.named.insert((table.id, table.version));
            }
            CommandBody::DropTable(table) => {
                state.rows.remove(&table);
                state.named.retain(|(named, _)| *named != table);
                state.dropped.insert(table);
            }
        }
        Ok(Bytes::new())
    }

    /// Changes a partition, and checks that its new state is equal to that of other replicas.
    pub fn update_partition<T>(
        &self,
        partition: PartitionId,
        change: impl FnOnce(&mut Partition) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut partitions = self.partitions.lock();
        let (with_keys, loses_rows) = (!partitions.loses_keys, partitions.loses_rows);
        let state = partitions.current.entry(partition).or_default();
        let changed = change(state)?;
        if loses_rows && self.random.percent(1) {
            state.rows.values_mut().for_each(|rows| _ = rows.pop_last());
        }
        if let Some(last) = state.last {
            self.check.state(self.store, partition, last, state.digest(with_keys));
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

    /// From now on, loses the newest row now and then.
    pub fn lose_rows(&self) {
        self.partitions.lock().loses_rows = true;
    }

    pub fn skip_unapplied_rows(&self) {
        self.partitions.lock().skips_unapplied = true;
    }

    /// Loses all idempotency keys, as a build would that does not store them.
    pub fn forget_keys(&self) {
        let mut partitions = self.partitions.lock();
        partitions.loses_keys = true;
        partitions.current.values_mut().for_each(|partition| partition.keys.clear());
        partitions.durable = partitions.current.clone();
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

    fn query(&self, mut statement: Statement) -> BoxFuture<'_, Result<QueryAnswer, QueryError>> {
        if self.partitions.lock().skips_unapplied {
            statement.unapplied.clear();
        }
        Box::pin(async move { query::query(self, &statement) })
    }
}
