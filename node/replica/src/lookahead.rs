//! A partition's state as of its last committed entry, although that is not applied yet.
//!
//! Entries are applied in log order, and rows can take long. So each entry is previewed as soon as it is committed. A
//! transaction on keys is decided and answered then, and its changes hide the applied values until it is applied too,
//! with the same result. Of an entry with rows, only its table is noted, so that a query knows which entries it needs.
//!
//! The preview is in memory only: checkpoints, snapshots and backups have the applied state.

mod pending;

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicIsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_consensus::machine::{AppliedState, CommittedEntry, Snapshot, Streaming};
use raftduck_consensus::{Group, StateMachine, Stopped};
use raftduck_model::kv::{KeyEvent, KeyRange, KeyView, Lineage, StoredKeys, VersionedValue};
use raftduck_model::{
    Command, KeyDigest, LogId, LogIndex, LogTime, PartitionId, Payload, SchemaVersion, Split, Stamp, TableId,
};
use raftduck_txn::Ledger;
use tokio::sync::watch;

use self::pending::{Pending, Preview};
use crate::rows::{AppliedKey, Decision, PartitionRows, Range};

pub(crate) use self::pending::TableChanges;

/// The most applied keys that are copied at once for a scan.
const MAX_PAGE: usize = 512;

/// By how many bytes the keys of all partitions on a store grow when their previewed entries are applied.
pub(crate) type KeyGrowth = Arc<AtomicIsize>;

pub(crate) struct Lookahead {
    applied: Arc<dyn PartitionRows>,
    /// Held while `applied` is read. That may advance meanwhile, but only by entries that are in here.
    pending: Mutex<Pending>,
    /// [`Pending::last`], for those who wait.
    position: watch::Sender<Option<LogIndex>>,
    key_changes: watch::Sender<()>,
    growth: KeyGrowth,
    /// The highest stamp at which a leader has closed the partition for this store, and after which entry.
    closed: Mutex<(Stamp, LogIndex)>,
}

impl Lookahead {
    /// `last` is the last entry that is applied.
    pub(crate) fn new(
        partition: PartitionId,
        applied: Arc<dyn PartitionRows>,
        last: Option<LogId>,
        growth: KeyGrowth,
    ) -> Self {
        let last = last.map(|id| LogIndex(id.index));
        let (position, key_changes) = (watch::Sender::new(last), watch::Sender::new(()));
        Self {
            applied,
            pending: Mutex::new(Pending::after(partition, last)),
            position,
            key_changes,
            growth,
            closed: Mutex::default(),
        }
    }

    /// The last entry that reads of keys see.
    pub(crate) fn position(&self) -> Option<LogIndex> {
        *self.position.borrow()
    }

    /// Waits until [`Self::position`] has reached `index`. The caller has to set a timeout.
    pub(crate) async fn reach(&self, group: &Group, index: LogIndex) -> Result<(), Stopped> {
        if self.position() >= Some(index) {
            return Ok(());
        }
        let mut position = self.position.subscribe();
        tokio::select! {
            biased;
            Ok(_) = position.wait_for(|position| *position >= Some(index)) => Ok(()),
            applied = group.observe_applied(index) => applied,
        }
    }

    /// Notifies of changes of [`Self::position`].
    pub(crate) fn positions(&self) -> watch::Receiver<Option<LogIndex>> {
        self.position.subscribe()
    }

    /// Reads the ledger as of [`Self::position`], or of a later entry that is applied.
    pub(crate) fn with_ledger<T>(&self, read: impl FnOnce(Ledger<'_>) -> T) -> T {
        read(self.pending.lock().ledger(&AppliedKeys(&*self.applied)))
    }

    /// The entry that has last changed the ledger, as [`Self::with_ledger`] sees it, or a later one.
    pub(crate) fn position_of_ledger(&self) -> Option<LogIndex> {
        self.with_ledger(|ledger| ledger.index()).max(self.position())
    }

    /// An entry after which none has a stamp up to this one, if one is known.
    pub(crate) fn closed_at(&self, stamp: Stamp) -> Option<LogIndex> {
        let (closed, index) = *self.closed.lock();
        if stamp <= closed.max(Stamp::FIRST.previous()) {
            return Some(index);
        }
        (stamp <= self.with_ledger(|ledger| ledger.stamp())).then(|| self.position_of_ledger()).flatten()
    }

    pub(crate) fn note_closed(&self, stamp: Stamp, index: LogIndex) {
        let mut closed = self.closed.lock();
        *closed = (stamp, index).max(*closed);
    }

    /// An entry with this idempotency key whose outcome is known only once it is applied.
    pub(crate) fn unapplied_use(&self, key: KeyDigest) -> Option<LogIndex> {
        self.pending.lock().undecided(key)
    }

    /// Notifies of entries that may have changed keys.
    pub(crate) fn key_changes(&self) -> watch::Receiver<()> {
        self.key_changes.subscribe()
    }

    /// What a query of these tables needs to see all entries up to `upto`, which [`Self::position`] has reached.
    /// `can_read` says whether it can read rows of a table's version from the log's entries, and `sees` whether its
    /// snapshot has the write with an `_idx`.
    pub(crate) fn table_changes(
        &self,
        tables: &[TableId],
        upto: LogIndex,
        can_read: impl Fn(TableId, SchemaVersion) -> bool,
        sees: impl Fn(TableId, u64) -> bool,
    ) -> TableChanges {
        self.pending.lock().table_changes(tables, upto, can_read, sees)
    }

    /// Whether the keys as of `least` are still here. The replica may be being removed, or replaced by a snapshot.
    pub(crate) async fn has_keys_of(&self, least: Option<LogIndex>) -> bool {
        let needed = least.min(self.pending.lock().applied());
        let applied = self.applied.applied().await.ok().and_then(|state| state.last);
        // Before its first entry is applied, a partition has only those that are previewed.
        applied.map(|last| LogIndex(last.index)) >= needed && self.position().is_some()
    }

    /// Forgets the entries up to `last`, which are applied now.
    fn advance(&self, last: Option<LogId>) {
        let Some(last) = last.map(|id| LogIndex(id.index)) else { return };
        let mut pending = self.pending.lock();
        self.growth.fetch_sub(pending.forget(last), Relaxed);
        if self.position() < pending.last() {
            self.position.send_replace(pending.last());
            self.key_changes.send_replace(());
        }
    }
}

impl Drop for Lookahead {
    fn drop(&mut self) {
        self.growth.fetch_sub(self.pending.get_mut().forget(LogIndex(u64::MAX)), Relaxed);
    }
}

impl StateMachine for Lookahead {
    fn applied(&self) -> BoxFuture<'_, io::Result<AppliedState>> {
        self.applied.applied()
    }

    fn preview(&self, entry: &mut CommittedEntry) -> bool {
        let command = match &entry.payload {
            Payload::Command(bytes) => match Command::decode(bytes.clone()) {
                Ok(command) => Some(command),
                // Applying it stops the replica.
                Err(_) => return false,
            },
            Payload::Blank | Payload::Membership(_) => None,
        };
        let (index, applied) = (LogIndex(entry.id.index), AppliedKeys(&*self.applied));
        let mut pending = self.pending.lock();
        let preview = pending.preview(index, command, &applied, |key| self.applied.key(key).is_some());
        if matches!(preview, Preview::Unknown) {
            return false;
        }
        self.position.send_replace(Some(index));
        drop(pending);
        let decision = match preview {
            Preview::Decided { decision, growth } => {
                self.growth.fetch_add(growth, Relaxed);
                self.key_changes.send_replace(());
                decision
            }
            Preview::Verdict(verdict) => Decision::Verdict(verdict),
            Preview::Noted | Preview::Unknown => return true,
        };
        if let Some(done) = entry.done.take() {
            done(decision.to_bytes());
        }
        true
    }

    fn apply(&self, entries: Vec<CommittedEntry>) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let last = entries.last().map(|entry| entry.id);
            self.applied.apply(entries).await?;
            self.advance(last);
            Ok(())
        })
    }

    fn set_waiting(&self, awaited: bool) {
        self.applied.set_waiting(awaited);
    }

    fn snapshot(&self) -> BoxFuture<'_, io::Result<Snapshot>> {
        self.applied.snapshot()
    }

    fn streaming(&self) -> Option<&dyn Streaming> {
        self.applied.streaming()
    }

    fn verify<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        self.applied.verify(snapshot)
    }

    fn install<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            self.applied.install(snapshot).await?;
            self.advance(snapshot.last);
            Ok(())
        })
    }
}

impl PartitionRows for Lookahead {
    fn key(&self, key: KeyDigest) -> Option<AppliedKey> {
        let pending = self.pending.lock();
        pending.decided(key).or_else(|| self.applied.key(key))
    }

    fn has_schema(&self, table: TableId, version: SchemaVersion) -> bool {
        self.applied.has_schema(table, version)
    }

    fn tables(&self) -> Vec<TableId> {
        self.applied.tables()
    }

    fn time(&self) -> LogTime {
        let previewed = self.pending.lock().time();
        previewed.max(self.applied.time())
    }

    fn value(&self, key: &[u8]) -> Option<VersionedValue> {
        KeyView { before: &AppliedKeys(&*self.applied), since: self.pending.lock().values() }.get(key)
    }

    fn values(&self, range: Range<'_>) -> Vec<(Bytes, VersionedValue)> {
        let pending = self.pending.lock();
        if pending.values().is_empty() {
            return self.applied.values(range);
        }
        let view = KeyView { before: &AppliedKeys(&*self.applied), since: pending.values() };
        let mut bytes = 0;
        let found = view.range(range.prefix, range.after).take(range.limit).take_while(|(key, stored)| {
            let is_first = bytes == 0;
            bytes += key.len() + stored.value.len();
            is_first || bytes <= range.bytes
        });
        found.collect()
    }

    fn changes(&self, after: LogIndex, prefix: &[u8]) -> Option<(Vec<KeyEvent>, LogIndex)> {
        let pending = self.pending.lock();
        let (mut changes, upto) = self.applied.changes(after, prefix)?;
        changes.extend(pending.events_after(upto).filter(|event| event.key.starts_with(prefix)).cloned());
        Some((changes, upto.max(pending.last().unwrap_or_default())))
    }

    fn value_room(&self) -> usize {
        self.applied.value_room().saturating_add_signed(-self.growth.load(Relaxed))
    }

    fn checkpointed(&self) -> Option<LogId> {
        self.applied.checkpointed()
    }

    fn lineage(&self) -> Lineage {
        self.applied.lineage()
    }

    fn prepare_split(&self, split: Split) -> BoxFuture<'_, io::Result<()>> {
        self.applied.prepare_split(split)
    }

    fn expect_cut(&self, time: Duration) -> BoxFuture<'_, ()> {
        self.applied.expect_cut(time)
    }
}

struct AppliedKeys<'a>(&'a dyn PartitionRows);

impl StoredKeys for AppliedKeys<'_> {
    fn value(&self, key: &[u8]) -> Option<VersionedValue> {
        self.0.value(key)
    }

    fn scan<'a>(&'a self, prefix: &'a [u8], after: &'a [u8]) -> KeyRange<'a> {
        // Most scans end at their first key, so the pages begin small.
        let mut next = Some((Bytes::copy_from_slice(after), 1));
        let pages = std::iter::from_fn(move || {
            let (after, limit) = next.take()?;
            let page = self.0.values(Range { prefix, after: &after, limit, bytes: usize::MAX });
            next = page.get(limit - 1).map(|(last, _)| (last.clone(), MAX_PAGE.min(4 * limit)));
            Some(page)
        });
        Box::new(pages.flatten())
    }
}

#[cfg(test)]
mod tests;
