//! Applies a command to a ledger. The result never depends on rows.

use bytes::Bytes;
use raftduck_model::kv::{Change, Changes, KeyRange, KeyView, StoredKeys, VersionedValue};
use raftduck_model::ledger::{LedgerCommand, LedgerOp};
use raftduck_model::{LogIndex, LogTime, Stamp, TableId};
use serde::{Deserialize, Serialize};

use super::Ledger;
use super::records::{Clock, Key};
use crate::visibility::Span;

/// Most records are shorter.
const VALUE_BYTES: usize = 128;

#[derive(Default)]
pub struct Update {
    pub changes: Vec<Change>,
    pub effect: Effect,
    pub verdict: Verdict,
}

/// What a command does to rows.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Effect {
    #[default]
    None,
    /// The `_idx` for each part. One without is refused.
    Write(Vec<Option<u64>>),
    /// The rows that these writes have inserted go, and those that they have deleted return.
    Undo(Vec<Span>),
    /// No snapshot has the rows that were deleted up to this stamp.
    Purge(TableId, Stamp),
}

/// The answer to whoever has proposed a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    #[default]
    Done,
    /// More writes are left to undo.
    Unfinished,
    Committed(Stamp),
    /// The transaction will never commit.
    Aborted,
    /// One of its idempotency keys is used: by another transaction, or by this one if the home has forgotten its commit.
    Duplicate,
}

/// A ledger while a command changes it.
pub(super) struct Draft<'a> {
    before: Ledger<'a>,
    changes: Changes,
    pub clock: Clock,
    pub index: LogIndex,
    pub time: LogTime,
}

impl Ledger<'_> {
    /// Applies the entry at `index`. `is_key_used` says whether the partition remembers one of a commit's idempotency keys.
    pub fn apply(self, command: &LedgerCommand, index: LogIndex, time: LogTime, is_key_used: bool) -> Update {
        let mut draft = Draft { before: self, changes: Changes::new(), clock: self.clock(), index, time };
        let (effect, verdict) = match &command.op {
            LedgerOp::Write { table, parts } => {
                (Effect::Write(draft.write(*table, command.stamp, parts)), Verdict::Done)
            }
            LedgerOp::Undo { writer, after, begun } => draft.undo(*writer, command.stamp, *after, *begun),
            LedgerOp::Settle { commits } => {
                draft.settle(commits);
                (Effect::None, Verdict::Done)
            }
            LedgerOp::Expire { table, horizon } => {
                (Effect::Purge(*table, draft.expire(*table, *horizon)), Verdict::Done)
            }
            LedgerOp::Tick => (Effect::None, Verdict::Done),
            LedgerOp::Commit(commit) => (Effect::None, draft.commit(commit, command.stamp, is_key_used)),
            LedgerOp::Renew { txn, begun, waits_for, owner } => {
                (Effect::None, draft.renew(*txn, *begun, *waits_for, owner.clone()))
            }
            LedgerOp::Abandon { txn, begun, forced } => (Effect::None, draft.abandon(*txn, *begun, *forced)),
            LedgerOp::Abort { txn } => (Effect::None, draft.abort(*txn)),
            LedgerOp::Release { writer, tables } => {
                draft.release(*writer, tables, command.stamp);
                (Effect::None, Verdict::Done)
            }
            LedgerOp::Forget { txns } => {
                txns.iter().for_each(|txn| draft.forget(*txn));
                (Effect::None, Verdict::Done)
            }
        };
        draft.put(Key::Clock, &Clock { stamp: draft.clock.stamp.max(command.last_stamp()), ..draft.clock });
        let changes = draft.changes.into_iter().map(|(key, (_, value))| Change { key, value }).collect();
        Update { changes, effect, verdict }
    }
}

impl Draft<'_> {
    /// The ledger with the changes so far, except for those of the clock.
    pub(super) fn now(&self) -> Ledger<'_> {
        Ledger { keys: KeyView { before: &self.before, since: &self.changes }, ..self.before }
    }

    pub(super) fn put(&mut self, key: Key, value: &impl Serialize) {
        // Values stay in memory, so none may have spare capacity.
        let short = postcard::to_slice(value, &mut [0; VALUE_BYTES]).map(|value| Bytes::copy_from_slice(value));
        let long = |_| postcard::to_extend(value, Vec::new()).map(|value| value.into_boxed_slice().into());
        self.change(key, short.or_else(long).ok());
    }

    pub(super) fn delete(&mut self, key: Key) {
        self.change(key, None);
    }

    fn change(&mut self, key: Key, value: Option<Bytes>) {
        self.changes.insert(key.stored(), (self.index, value));
    }
}

impl StoredKeys for Ledger<'_> {
    fn value(&self, key: &[u8]) -> Option<VersionedValue> {
        self.keys.get(key)
    }

    fn scan<'a>(&'a self, prefix: &'a [u8], after: &'a [u8]) -> KeyRange<'a> {
        Box::new(self.keys.range(prefix, after))
    }
}

#[cfg(test)]
mod tests;
