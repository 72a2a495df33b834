//! The entries that a leader has proposed and that are not applied yet, with their idempotency keys.

use std::collections::HashMap;

use raftduck_model::{BodyDigest, KeyDigest, Part};
use tokio::sync::oneshot;

use super::write::{KnownKey, Write, WriteOutcome};
use crate::admission::Admission;
use crate::rows::Decision;

#[derive(Default)]
pub(crate) struct InFlightEntries {
    entries: HashMap<u64, InFlightEntry>,
    keys: HashMap<KeyDigest, HeldKey>,
    /// How many entries are not known to be committed.
    uncommitted: usize,
    next: u64,
}

struct HeldKey {
    body: BodyDigest,
    entry_id: u64,
}

/// One entry, from when the proposer begins to fill it.
struct InFlightEntry {
    stage: Stage,
    keys: Vec<KeyDigest>,
    _admissions: Vec<Admission>,
}

enum Stage {
    /// Not known to be committed. These writes wait for that.
    Proposed(Vec<Waiter>),
    /// Committed at this index. These writes wait until it is applied, which decides their outcome.
    Deciding(u64, Vec<Waiter>),
    /// Committed at this index, and not applied yet.
    Committed(u64),
}

struct Waiter {
    reply: oneshot::Sender<WriteOutcome>,
    duplicate: bool,
}

impl InFlightEntry {
    /// Answers the write as soon as the entry is committed.
    fn answer(&mut self, reply: oneshot::Sender<WriteOutcome>, duplicate: bool) {
        match &mut self.stage {
            Stage::Proposed(waiters) | Stage::Deciding(_, waiters) => waiters.push(Waiter { reply, duplicate }),
            Stage::Committed(index) => answer(reply, WriteOutcome::Written { index: *index, duplicate }),
        }
    }

    /// Answers all writes that still wait.
    fn give_up(self, outcome: WriteOutcome) {
        if let Stage::Proposed(waiters) | Stage::Deciding(_, waiters) = self.stage {
            waiters.into_iter().for_each(|waiter| answer(waiter.reply, outcome));
        }
    }
}

impl InFlightEntries {
    pub(crate) fn uncommitted(&self) -> usize {
        self.uncommitted
    }

    /// Begins an entry without writes, and returns its id.
    pub(crate) fn begin(&mut self) -> u64 {
        let entry_id = self.next;
        self.next += 1;
        self.uncommitted += 1;
        self.entries
            .insert(entry_id, InFlightEntry { stage: Stage::Proposed(vec![]), keys: vec![], _admissions: vec![] });
        entry_id
    }

    /// Answers a write whose key is in flight, or is `known` from earlier entries. For any other write, returns the
    /// rows, which the caller has to add to the entry `entry_id`.
    pub(crate) fn admit(&mut self, entry_id: u64, write: Write, known: Option<KnownKey>) -> Option<Part> {
        let Write { part, reply, admission, .. } = write;
        if let Some(held) = self.keys.get(&part.key) {
            match self.entries.get_mut(&held.entry_id) {
                _ if held.body != part.body => answer(reply, WriteOutcome::KeyReused { remembered: held.body }),
                Some(entry) => entry.answer(reply, true),
                // This cannot happen: an entry's keys are removed with it. A retry would find out.
                None => answer(reply, WriteOutcome::Unknown),
            }
            return None;
        }
        let outcome = match known {
            Some(found) if found.body != part.body => WriteOutcome::KeyReused { remembered: found.body },
            Some(KnownKey { index: Some(index), .. }) => WriteOutcome::Written { index, duplicate: true },
            Some(KnownKey { index: None, .. }) => WriteOutcome::Unknown,
            None => {
                let entry = self.entries.get_mut(&entry_id)?;
                entry.answer(reply, false);
                entry.keys.push(part.key);
                entry._admissions.push(admission);
                self.keys.insert(part.key, HeldKey { body: part.body, entry_id });
                return Some(part);
            }
        };
        answer(reply, outcome);
        None
    }

    /// What a key in flight is used for.
    pub(crate) fn key(&self, key: KeyDigest) -> Option<KnownKey> {
        let held = self.keys.get(&key)?;
        let index = match self.entries.get(&held.entry_id).map(|entry| &entry.stage) {
            Some(Stage::Committed(index)) => Some(*index),
            Some(Stage::Proposed(_) | Stage::Deciding(..)) | None => None,
        };
        Some(KnownKey { body: held.body, index })
    }

    /// The entry is committed. Its outcome follows with [`Self::decided`], once it is applied.
    pub(crate) fn deciding(&mut self, entry_id: u64, index: u64) {
        let Some(entry) = self.entries.get_mut(&entry_id) else { return };
        if let Stage::Proposed(waiters) = &mut entry.stage {
            entry.stage = Stage::Deciding(index, std::mem::take(waiters));
            self.uncommitted -= 1;
        }
    }

    /// The entry was applied, with this outcome.
    pub(crate) fn decided(&mut self, entry_id: u64, decision: Decision) {
        let Some(entry) = self.entries.get_mut(&entry_id) else { return };
        let Stage::Deciding(index, waiters) = &mut entry.stage else { return };
        for Waiter { reply, duplicate } in waiters.drain(..) {
            let outcome = match decision {
                Decision::Rewritten => WriteOutcome::Written { index: *index, duplicate },
                Decision::Overtaken => WriteOutcome::Overtaken,
                Decision::Blocked { holder } => WriteOutcome::Blocked { holder },
                Decision::TxnEnded => WriteOutcome::TxnEnded,
                Decision::DuplicateKey { row } => WriteOutcome::DuplicateKey { row },
                // The leader has looked up every key, so these cannot happen.
                Decision::Done { .. }
                | Decision::Verdict(_)
                | Decision::KeyReused
                | Decision::NotProposed
                | Decision::Unknown => WriteOutcome::Unknown,
            };
            answer(reply, outcome);
        }
    }

    pub(crate) fn committed(&mut self, entry_id: u64, index: u64) {
        let Some(entry) = self.entries.get_mut(&entry_id) else { return };
        if let Stage::Proposed(waiters) = std::mem::replace(&mut entry.stage, Stage::Committed(index)) {
            self.uncommitted -= 1;
            for Waiter { reply, duplicate } in waiters {
                answer(reply, WriteOutcome::Written { index, duplicate });
            }
        }
    }

    /// Removes an entry that is applied, or will not be under this leadership.
    pub(crate) fn remove(&mut self, entry_id: u64) {
        self.give_up(entry_id, WriteOutcome::Unknown);
    }

    /// Removes an entry, and gives this answer to the writes that still wait for it.
    pub(crate) fn give_up(&mut self, entry_id: u64, outcome: WriteOutcome) {
        if let Some(entry) = self.entries.remove(&entry_id) {
            self.uncommitted -= usize::from(matches!(entry.stage, Stage::Proposed(_)));
            for key in &entry.keys {
                self.keys.remove(key);
            }
            entry.give_up(outcome);
        }
    }

    /// Tells all writes that still wait that their outcome is unknown.
    pub(crate) fn end(self) {
        self.entries.into_values().for_each(|entry| entry.give_up(WriteOutcome::Unknown));
    }
}

/// The receiver may be gone, if the request timed out.
pub(crate) fn answer(reply: oneshot::Sender<WriteOutcome>, outcome: WriteOutcome) {
    let _ = reply.send(outcome);
}
