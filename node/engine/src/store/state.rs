//! The state of a store's partitions in memory. Only the apply thread changes it, after each commit, and all threads
//! read it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use raftduck_model::kv::{Changes, History, KeyEvent, KeyValues, KeyView, VersionedValue};
use raftduck_model::tier::{self, Slices};
use raftduck_model::{KeyDigest, LogId, LogIndex, LogTime, PartitionId, Stamp, TableId};
use raftduck_txn::Ledger;
use tokio::sync::watch;

use crate::apply::keys::{KeyIndex, KeyRecord};
use crate::store::changed_keys::{ChangedKeys, KeyCopy};

/// The number of keys that are copied under one lock. Writers of keys and jobs wait for it, on threads that others need
/// too.
const COPIED_AT_ONCE: usize = 4_096;

/// A partition's applied position.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Applied {
    /// The last applied entry. None before the first.
    pub last: Option<LogId>,
    /// The log time of the last applied entry.
    pub time: LogTime,
    /// The last applied membership, in its encoded form. Empty before the first.
    pub membership: Bytes,
}

impl Applied {
    /// The index of the last applied entry, or 0 before the first.
    pub fn index(&self) -> LogIndex {
        LogIndex(self.last.map_or(0, |id| id.index))
    }
}

/// A partition's state in this store. Cheap to clone. A handle stays valid after the partition is removed: it is empty
/// then, and shows the partition again if that is added again.
#[derive(Clone, Debug)]
pub struct Partition(pub(crate) Arc<PartitionState>);

#[derive(Debug)]
pub(crate) struct PartitionState {
    pub applied: watch::Sender<Applied>,
    /// The last completed checkpoint contains at least the entries up to this one. None before the first.
    pub checkpointed: watch::Sender<Option<LogId>>,
    pub keys: Mutex<KeyIndex>,
    pub values: Mutex<KeyValues>,
    /// Locked after `values`.
    changed_keys: Mutex<ChangedKeys>,
    /// The decoded slices of the tables that were asked for. Changed only with the lock of `values`.
    slices: Mutex<BTreeMap<TableId, Slices>>,
    pub history: Mutex<History>,
    pub changes: Mutex<LastChanges>,
}

/// For each table, the last entry of a partition that changed its rows.
#[derive(Debug, Default)]
pub(crate) struct LastChanges {
    /// Nothing is known of the entries up to this one, so any of them may have changed any table.
    since: LogIndex,
    tables: BTreeMap<TableId, LogIndex>,
}

impl LastChanges {
    pub(crate) fn since(since: LogIndex) -> Self {
        Self { since, tables: BTreeMap::new() }
    }

    pub(crate) fn note(&mut self, table: TableId, index: LogIndex) {
        self.tables.entry(table).and_modify(|last| *last = index.max(*last)).or_insert(index);
    }

    /// Forgets a dropped table. No statement can read it any more, since ids are never reused.
    pub(crate) fn forget(&mut self, table: TableId) {
        self.tables.remove(&table);
    }

    /// The last entry that may have changed the table's rows.
    pub(crate) fn of(&self, table: TableId) -> LogIndex {
        self.tables.get(&table).copied().unwrap_or(self.since)
    }
}

impl Partition {
    pub(crate) fn new(applied: Applied, keys: KeyIndex, values: KeyValues) -> Self {
        Self(Arc::new(PartitionState {
            // This state was read from the file, so it is on the disk.
            checkpointed: watch::Sender::new(applied.last),
            keys: Mutex::new(keys),
            values: Mutex::new(values),
            changed_keys: Mutex::default(),
            slices: Mutex::default(),
            history: Mutex::new(History::since(applied.index())),
            changes: Mutex::new(LastChanges::since(applied.index())),
            applied: watch::Sender::new(applied),
        }))
    }

    /// Empties the state for all holders of a handle, once the partition is removed.
    pub(crate) fn clear(&self, remembered: usize) {
        // Clear this first, so that the log is not purged because of a checkpoint that no longer counts.
        self.0.checkpointed.send_replace(None);
        *self.0.keys.lock() = KeyIndex::new(remembered);
        *self.0.changes.lock() = LastChanges::default();
        // Change both under one lock, since `changes` reads them so.
        let mut history = self.0.history.lock();
        *history = History::default();
        self.0.applied.send_replace(Applied::default());
        drop(history);
        // Clear the values last. A reader that finds no value here checks the position next, and sees that the
        // partition is gone.
        self.replace_values(KeyValues::default());
    }

    /// The applied position, which queries that begin now see. Empty if the partition was removed.
    pub fn applied(&self) -> Applied {
        self.0.applied.borrow().clone()
    }

    /// The last entry that a checkpoint contains. This store does not need the log up to there any more, even after a
    /// crash.
    pub fn checkpointed(&self) -> Option<LogId> {
        *self.0.checkpointed.borrow()
    }

    /// What was written under the idempotency key, if the partition still remembers it.
    pub fn key(&self, key: KeyDigest) -> Option<KeyRecord> {
        let now = self.0.applied.borrow().time;
        self.0.keys.lock().get(key, now)
    }

    pub fn value(&self, key: &[u8]) -> Option<VersionedValue> {
        self.0.values.lock().get(key).cloned()
    }

    /// A table's moved rows. It is the same list until they change.
    pub fn slices(&self, table: TableId) -> Slices {
        if let Some(known) = self.0.slices.lock().get(&table) {
            return Arc::clone(known);
        }
        let values = self.0.values.lock();
        let decoded = tier::slices(KeyView { before: &*values, since: &Changes::new() }, table);
        Arc::clone(self.0.slices.lock().entry(table).or_insert_with(|| decoded.into_iter().map(Arc::new).collect()))
    }

    /// Reads the applied ledger of this partition, which is `id`.
    pub(crate) fn with_ledger<T>(&self, id: PartitionId, read: impl FnOnce(Ledger<'_>) -> T) -> T {
        with_ledger(id, &self.0.values.lock(), read)
    }

    /// No applied row has a higher `_idx`, and every later one has.
    pub(crate) fn last_row_index(&self, id: PartitionId) -> u64 {
        let index = self.applied().index().0;
        let stamp = self.with_ledger(id, |ledger| ledger.stamp());
        if stamp < Stamp::FIRST { index } else { stamp.last_row_index() }
    }

    /// The next keys with this prefix after `after`, with their values. Returns at most `limit` keys and `most` bytes,
    /// but always the first key.
    pub fn values(&self, prefix: &[u8], after: &[u8], limit: usize, most: usize) -> Vec<(Bytes, VersionedValue)> {
        let values = self.0.values.lock();
        let mut bytes = 0;
        let found = values.range(prefix, after).take(limit).take_while(|(key, stored)| {
            let is_first = bytes == 0;
            bytes += key.len() + stored.value.len();
            is_first || bytes <= most
        });
        found.map(|(key, stored)| (key.clone(), stored.clone())).collect()
    }

    /// All keys with their values, in parts. They may change between two parts unless the caller holds
    /// `Shared::commits`.
    pub(crate) fn all_values(&self) -> Vec<Vec<(Bytes, VersionedValue)>> {
        let (mut parts, mut after) = (Vec::new(), Bytes::new());
        loop {
            let part = self.values(b"", &after, COPIED_AT_ONCE, usize::MAX);
            let last = part.last().map(|(key, _)| key.clone()).filter(|_| part.len() == COPIED_AT_ONCE);
            parts.push(part);
            match last {
                Some(last) => after = last,
                None => return parts,
            }
        }
    }

    /// The keys that a backup lacks if it has those at the entry `after`. The caller holds `Shared::commits`.
    pub(crate) fn copy_keys(&self, after: LogIndex) -> KeyCopy {
        let (applied, values) = (self.applied().index(), self.0.values.lock());
        self.0.changed_keys.lock().copy(after, &values, applied)
    }

    pub(crate) fn replace_values(&self, values: KeyValues) {
        *self.0.changed_keys.lock() = ChangedKeys::default();
        let mut held = self.0.values.lock();
        let before = std::mem::replace(&mut *held, values);
        self.0.slices.lock().clear();
        drop(held);
        // Free the old ones after the lock is released, since that takes a while with millions of keys.
        drop(before);
    }

    /// The changes after the entry `after` of keys with this prefix, and the last entry that they cover. None if some
    /// of these changes are no longer remembered.
    pub fn changes(&self, after: LogIndex, prefix: &[u8]) -> Option<(Vec<KeyEvent>, LogIndex)> {
        let history = self.0.history.lock();
        // The history already has the changes of all entries that are applied by now.
        let applied = self.0.applied.borrow().index();
        let found: Vec<KeyEvent> = history.after(after, prefix)?.cloned().collect();
        let upto = found.last().map_or(applied, |last| last.revision.max(applied));
        Some((found, upto.max(after)))
    }

    /// The memory that its keys and values take, in bytes.
    pub fn value_bytes(&self) -> usize {
        self.0.values.lock().bytes()
    }

    /// The number of remembered idempotency keys.
    pub fn keys(&self) -> usize {
        self.0.keys.lock().len()
    }
}

pub(crate) fn with_ledger<T>(partition: PartitionId, values: &KeyValues, read: impl FnOnce(Ledger<'_>) -> T) -> T {
    read(Ledger { partition, keys: KeyView { before: values, since: &Changes::new() } })
}

/// All partitions that this store has or had.
#[derive(Debug)]
pub(crate) struct Partitions {
    map: RwLock<BTreeMap<PartitionId, Partition>>,
    keys_per_partition: usize,
    /// See [`Self::value_bytes`].
    value_bytes: AtomicUsize,
}

impl Partitions {
    pub(crate) fn new(map: BTreeMap<PartitionId, Partition>, keys_per_partition: usize) -> Self {
        let partitions = Self { map: RwLock::new(map), keys_per_partition, value_bytes: AtomicUsize::new(0) };
        partitions.count_value_bytes();
        partitions
    }

    /// The memory that the keys and values of all partitions take, in bytes. Every put asks for it, so it is not summed
    /// up each time.
    pub(crate) fn value_bytes(&self) -> usize {
        self.value_bytes.load(Relaxed)
    }

    /// Sums it up again. The apply thread calls this after it has replaced all values of a partition.
    pub(crate) fn count_value_bytes(&self) {
        let sum = self.map.read().values().map(Partition::value_bytes).sum();
        self.value_bytes.store(sum, Relaxed);
    }

    /// Changes values of a partition. Only the apply thread may call this.
    pub(crate) fn change_values(&self, id: PartitionId, changes: &Changes) {
        let partition = self.get(id);
        let mut values = partition.0.values.lock();
        let before = values.bytes();
        values.change(changes);
        for table in changes.keys().filter_map(|key| tier::table_of(key)) {
            partition.0.slices.lock().remove(&table);
        }
        partition.0.changed_keys.lock().note(changes, &values);
        // Both operations wrap around, so the sum is also right if the values take less than before.
        self.value_bytes.fetch_add(values.bytes().wrapping_sub(before), Relaxed);
    }

    /// The partition's state. It is empty if this store has never had the partition.
    pub(crate) fn get(&self, id: PartitionId) -> Partition {
        if let Some(found) = self.map.read().get(&id) {
            return found.clone();
        }
        let new = || Partition::new(Applied::default(), KeyIndex::new(self.keys_per_partition), KeyValues::default());
        self.map.write().entry(id).or_insert_with(new).clone()
    }

    pub(crate) fn has(&self, id: PartitionId) -> bool {
        self.map.read().get(&id).is_some_and(|partition| partition.0.applied.borrow().last.is_some())
    }

    pub(crate) fn count(&self) -> usize {
        self.map.read().len()
    }

    /// The last applied entry of each partition that has one.
    pub(crate) fn indexes(&self) -> BTreeMap<PartitionId, LogIndex> {
        let index = |(id, partition): (&PartitionId, &Partition)| {
            let last = partition.0.applied.borrow().last?;
            Some((*id, LogIndex(last.index)))
        };
        self.map.read().iter().filter_map(index).collect()
    }

    /// For each of these partitions, the last entry that may have changed the rows of any of these tables. Partitions
    /// without an applied entry are omitted. Empty if there are no tables.
    pub(crate) fn last_changes(
        &self,
        tables: &[TableId],
        partitions: impl Iterator<Item = PartitionId>,
    ) -> BTreeMap<PartitionId, LogIndex> {
        if tables.is_empty() {
            return BTreeMap::new();
        }
        let map = self.map.read();
        let last = |partition: PartitionId| {
            let state = &map.get(&partition)?.0;
            state.applied.borrow().last?;
            let changes = state.changes.lock();
            Some((partition, tables.iter().map(|table| changes.of(*table)).max().unwrap_or_default()))
        };
        partitions.filter_map(last).collect()
    }

    pub(crate) fn all(&self) -> Vec<(PartitionId, Partition)> {
        self.map.read().iter().map(|(id, partition)| (*id, partition.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_keys_are_copied_a_few_at_a_time() {
        for count in [0, 1, COPIED_AT_ONCE, 2 * COPIED_AT_ONCE + 1] {
            let key = |number: usize| Bytes::from(format!("{number:08}"));
            let changes: Changes = (0..count).map(|number| (key(number), (LogIndex(1), Some(Bytes::new())))).collect();
            let mut values = KeyValues::default();
            values.change(&changes);
            let parts = Partition::new(Applied::default(), KeyIndex::new(1), values).all_values();
            assert!(parts.iter().all(|part| part.len() <= COPIED_AT_ONCE));
            assert!(parts.iter().flatten().map(|(key, _)| key).eq(changes.keys()), "{count}");
        }
    }
}
