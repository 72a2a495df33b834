//! The idempotency keys that a partition remembers.
//!
//! This depends only on the log: of each [`KeyScope`], the last `limit` keys that were written, except those that have
//! expired. Both rules forget the oldest keys first. So the remembered keys of a scope are always the end of the
//! sequence of all its keys. Forgotten keys that are still in memory or in the file affect no entry's outcome.

mod queue;

use std::cell::LazyCell;
use std::time::Duration;

use raftduck_model::ledger::TxnId;
use raftduck_model::{BodyDigest, KeyDigest, LogIndex, LogTime, limits};
use raftduck_txn::Ledger;

use self::queue::KeyQueue;

/// If a copy of a transaction's write arrives after its key has expired, it begins a new intent, which never commits.
/// That is safe, but may block other writers until it is undone. So keys outlast the requests that are on their way.
const MIN_TRANSACTION_KEY_AGE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyScope {
    /// The key of a write or commit that has taken effect. Clients may retry it for [`limits::KEY_AGE`].
    Request,
    /// The key of a write in a transaction, which is only retried while that is open.
    Transaction,
}

/// What was written under an idempotency key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyRecord {
    pub body: BodyDigest,
    pub rows: u32,
    /// The entry that wrote the rows.
    pub index: LogIndex,
}

/// A key's record, with the data that determines when it is forgotten.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RememberedKey {
    pub record: KeyRecord,
    pub time: LogTime,
    pub scope: KeyScope,
    /// The number of keys that its scope had before this one, counted from an arbitrary start.
    pub sequence: u64,
}

#[derive(Debug)]
pub(crate) struct KeyIndex {
    limit: u64,
    queues: [KeyQueue; 2],
    floor: IntentFloor,
}

/// No intent that is open, or begins later, has an index below this one.
#[derive(Clone, Copy, Debug)]
struct IntentFloor {
    index: LogIndex,
    /// The transaction whose intent began there, if any.
    txn: Option<TxnId>,
}

impl IntentFloor {
    /// Decodes all intents. `ledger` is the state after the entry `applied`.
    fn read(ledger: Ledger<'_>, applied: LogIndex) -> Self {
        match ledger.intents().iter().min_by_key(|intent| intent.index) {
            Some(oldest) => Self { index: oldest.index, txn: Some(oldest.txn) },
            None => Self { index: LogIndex(applied.0 + 1), txn: None },
        }
    }

    fn is_open(self, ledger: Ledger<'_>) -> bool {
        self.txn.and_then(|txn| ledger.intent(txn)).is_some_and(|intent| intent.index == self.index)
    }
}

impl KeyScope {
    pub(crate) const ALL: [Self; 2] = [Self::Request, Self::Transaction];
}

/// The entry that began the partition's oldest intent. No open transaction has written a key before it.
pub(crate) fn oldest_intent(ledger: Ledger<'_>) -> Option<LogIndex> {
    ledger.intents().iter().map(|intent| intent.index).min()
}

/// Stands in for [`oldest_intent`] where the ledger is not at hand, so that no key expires too early.
pub(crate) fn unknown_intents() -> Option<LogIndex> {
    Some(LogIndex(0))
}

impl KeyIndex {
    /// An empty index that remembers at most `limit` keys of each scope.
    pub(crate) fn new(limit: usize) -> Self {
        let floor = IntentFloor { index: LogIndex(0), txn: None };
        Self { limit: limit as u64, queues: KeyScope::ALL.map(KeyQueue::new), floor }
    }

    pub(crate) fn next_sequence(&self, scope: KeyScope) -> u64 {
        self.queues[scope as usize].next_sequence()
    }

    /// Whether the key is still remembered after `written` keys of its scope in total, at log time `now`.
    pub(crate) fn is_live(
        &self,
        key: &RememberedKey,
        written: u64,
        now: LogTime,
        oldest_intent: impl FnOnce() -> Option<LogIndex>,
    ) -> bool {
        let is_within = |age: Duration| key.time.0.saturating_add(age.as_micros() as u64) >= now.0;
        let may_be_open = || oldest_intent().is_some_and(|begun| begun <= key.record.index);
        key.sequence + self.limit >= written
            && match key.scope {
                KeyScope::Request => is_within(limits::KEY_AGE),
                KeyScope::Transaction => is_within(MIN_TRANSACTION_KEY_AGE) || may_be_open(),
            }
    }

    /// What was written under the key. `now` is the log time of the last applied entry. The key of an ended transaction
    /// is found until it is trimmed.
    pub(crate) fn get(&self, key: KeyDigest, now: LogTime) -> Option<KeyRecord> {
        let found = self.find(key)?;
        self.is_live(&found, self.next_sequence(found.scope), now, unknown_intents).then_some(found.record)
    }

    /// The key's newest entry, even if it counts as forgotten: [`Self::is_live`] decides that.
    pub(crate) fn find(&self, key: KeyDigest) -> Option<RememberedKey> {
        self.queues.iter().filter_map(|queue| queue.find(key)).max_by_key(|found| found.record.index)
    }

    /// Adds a key that is not remembered.
    pub(crate) fn insert(&mut self, scope: KeyScope, key: KeyDigest, record: KeyRecord, time: LogTime) {
        self.queues[scope as usize].push(key, record, time);
    }

    /// Frees the memory of keys that are forgotten at log time `now`. Returns their number.
    pub(crate) fn trim(&mut self, now: LogTime, oldest_intent: impl FnOnce() -> Option<LogIndex>) -> usize {
        let (oldest_intent, mut gone) = (LazyCell::new(oldest_intent), 0);
        for scope in KeyScope::ALL {
            let is_live = |key: &RememberedKey| self.is_live(key, self.next_sequence(scope), now, || *oldest_intent);
            let forgotten = self.queues[scope as usize].iter().take_while(|(_, key)| !is_live(key)).count();
            self.queues[scope as usize].remove_oldest(forgotten);
            gone += forgotten;
        }
        gone
    }

    /// Frees the same keys as [`Self::trim`] with [`oldest_intent`], after the entry `applied`. It decodes all intents
    /// only if the last known floor keeps an old key and may have risen: about once a minute under a steady load.
    pub(crate) fn trim_by_ledger(&mut self, now: LogTime, applied: LogIndex, ledger: Ledger<'_>) -> usize {
        let (scope, known) = (KeyScope::Transaction, self.floor);
        let gone = self.trim(now, || Some(known.index));
        let oldest = self.queues[scope as usize].iter().next();
        let is_kept = oldest.is_some_and(|(_, key)| !self.is_live(&key, self.next_sequence(scope), now, || None));
        if !is_kept || known.is_open(ledger) {
            return gone;
        }
        let floor = IntentFloor::read(ledger, applied);
        self.floor = floor;
        gone + self.trim(now, || Some(floor.index))
    }

    /// The index of the entry that wrote the scope's oldest key in memory. The file needs none of earlier entries.
    pub(crate) fn oldest_index(&self, scope: KeyScope) -> Option<LogIndex> {
        self.queues[scope as usize].iter().next().map(|(_, key)| key.record.index)
    }

    /// Scope by scope.
    pub(crate) fn oldest_first(&self) -> impl Iterator<Item = (KeyDigest, RememberedKey)> {
        self.queues.iter().flat_map(KeyQueue::iter)
    }

    pub(crate) fn len(&self) -> usize {
        self.queues.iter().map(KeyQueue::len).sum()
    }
}

#[cfg(test)]
mod tests;
