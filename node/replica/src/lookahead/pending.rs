//! The entries of a partition that are committed and not applied, and their effects on keys. Pure.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use raftduck_model::kv::{Change, Changes, KeyEvent, KeyView, StoredKeys, Transaction, memory_bytes};
use raftduck_model::ledger::KeyedRequest;
use raftduck_model::{
    Command, CommandBody, CommittedAppend, KeyDigest, LogIndex, LogTime, PartitionId, SchemaVersion, TableId,
};
use raftduck_txn::{Effect as LedgerEffect, Ledger, Update, Verdict};

use crate::rows::{AppliedKey, Decision};

/// For how many entries memory is kept after a backlog.
const IDLE_CAPACITY: usize = 256;

#[derive(Default)]
pub(super) struct Pending {
    partition: PartitionId,
    applied: Option<LogIndex>,
    last: Option<LogIndex>,
    time: LogTime,
    /// Those that have an effect, oldest first.
    entries: VecDeque<Entry>,
    values: Changes,
    /// The last entry with each idempotency key, and the outcome if it is a transaction on keys.
    requests: HashMap<KeyDigest, (LogIndex, Option<AppliedKey>)>,
}

struct Entry {
    index: LogIndex,
    requests: Vec<KeyDigest>,
    /// Those of the ledger that it changes.
    ledger_keys: Vec<Bytes>,
    effect: Effect,
}

enum Effect {
    Keys {
        events: Vec<KeyEvent>,
        growth: isize,
    },
    /// Adds exactly these rows, which have this version of their table.
    Rows(SchemaVersion, CommittedAppend),
    /// The write with this `_idx` changes the table's rows. How, is known once it is applied.
    Rewrite(TableId, u64),
    /// How it changes these tables' rows is known once it is applied.
    Tables(Vec<TableId>),
}

pub(super) enum Preview {
    /// A transaction on keys, after which these take `growth` more bytes.
    Decided {
        decision: Decision,
        growth: isize,
    },
    /// A command that is only for the ledger.
    Verdict(Verdict),
    Noted,
    /// Nothing was noted. See [`raftduck_consensus::StateMachine::preview`].
    Unknown,
}

/// The entries of a partition that a query of some tables has to see.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct TableChanges {
    /// Up to here, they have to be applied.
    pub applied: LogIndex,
    /// The later ones, which only add rows.
    pub appends: Vec<CommittedAppend>,
}

impl TableChanges {
    /// Once this entry is applied, all of them are.
    pub(crate) fn last(&self) -> LogIndex {
        self.appends.last().map_or(self.applied, |append| append.index)
    }
}

impl Pending {
    pub(super) fn after(partition: PartitionId, applied: Option<LogIndex>) -> Self {
        Self { partition, applied, last: applied, ..Self::default() }
    }

    /// The last entry that is known to be applied.
    pub(super) fn applied(&self) -> Option<LogIndex> {
        self.applied
    }

    /// The last entry that is previewed or applied.
    pub(super) fn last(&self) -> Option<LogIndex> {
        self.last
    }

    pub(super) fn time(&self) -> LogTime {
        self.time
    }

    pub(super) fn values(&self) -> &Changes {
        &self.values
    }

    /// The outcome of the transaction with this idempotency key.
    pub(super) fn decided(&self, request: KeyDigest) -> Option<AppliedKey> {
        self.requests.get(&request)?.1
    }

    /// The last entry with this idempotency key, unless its outcome is known.
    pub(super) fn undecided(&self, request: KeyDigest) -> Option<LogIndex> {
        self.requests.get(&request).filter(|(_, outcome)| outcome.is_none()).map(|(index, _)| *index)
    }

    pub(super) fn ledger<'a>(&'a self, stored: &'a dyn StoredKeys) -> Ledger<'a> {
        Ledger { partition: self.partition, keys: KeyView { before: stored, since: &self.values } }
    }

    pub(super) fn events_after(&self, after: LogIndex) -> impl Iterator<Item = &KeyEvent> {
        let later = self.entries.range(self.entries.partition_point(|entry| entry.index <= after)..);
        later.flat_map(|entry| match &entry.effect {
            Effect::Keys { events, .. } => events.as_slice(),
            Effect::Rows(..) | Effect::Rewrite(..) | Effect::Tables(_) => &[],
        })
    }

    /// Adds the next entry. `stored` and `is_remembered` have the values and idempotency keys as of any entry from
    /// [`Self::applied`] to [`Self::last`].
    pub(super) fn preview(
        &mut self,
        index: LogIndex,
        command: Option<Command>,
        stored: &dyn StoredKeys,
        is_remembered: impl Fn(KeyDigest) -> bool,
    ) -> Preview {
        // Whether a used key still counts depends on how many others are remembered by then, and so on the outcome of
        // every rewrite before. Leaders look keys up, so this is rare.
        let is_used = |key: KeyDigest| self.requests.contains_key(&key) || is_remembered(key);
        let Some(Command { time, ledger, body }) = command else {
            self.last = Some(index);
            return Preview::Noted;
        };
        let requests = ledger.as_ref().map_or(&[][..], |command| command.op.requests());
        let is_key_used = requests.iter().any(|request| is_used(request.key));
        let Update { changes, effect, verdict } = ledger
            .as_ref()
            .map(|command| self.ledger(stored).apply(command, index, time, is_key_used))
            .unwrap_or_default();
        if verdict == Verdict::Duplicate {
            return Preview::Unknown;
        }
        let preview = match body {
            CommandBody::Cut(_) => return Preview::Unknown,
            CommandBody::Transaction(transaction) if is_used(transaction.request) => return Preview::Unknown,
            CommandBody::Transaction(transaction) => self.decide(index, &transaction, true, stored),
            CommandBody::Maintenance(transaction) => self.decide(index, &transaction, false, stored),
            CommandBody::Append(append) => {
                let requests: Vec<KeyDigest> = append.parts.iter().map(|part| part.key).collect();
                let row_indexes: Option<Vec<u64>> = if let LedgerEffect::Write(indexes) = effect {
                    indexes.into_iter().collect()
                } else {
                    Some(Vec::new())
                };
                let effect = match row_indexes.filter(|_| !requests.iter().copied().any(is_used)) {
                    Some(indexes) => {
                        Effect::Rows(append.version, CommittedAppend::new(self.partition, index, append, &indexes))
                    }
                    None => Effect::Tables(vec![append.table]),
                };
                self.note(index, requests, changes, effect)
            }
            CommandBody::Rewrite(rewrite) | CommandBody::Upsert(rewrite, _) => {
                let row_index =
                    if let LedgerEffect::Write(indexes) = effect { indexes.first().copied().flatten() } else { None };
                let effect = row_index
                    .map_or_else(|| Effect::Tables(vec![rewrite.table]), |it| Effect::Rewrite(rewrite.table, it));
                self.note(index, vec![rewrite.part.key], changes, effect)
            }
            CommandBody::DropTable(table) => self.note(index, Vec::new(), changes, Effect::Tables(vec![table])),
            CommandBody::Empty => {
                let undone = if let LedgerEffect::Undo(spans) = effect { spans } else { Vec::new() };
                let is_committed = ledger.as_ref().is_some_and(|command| verdict == Verdict::Committed(command.stamp));
                let committed = if is_committed { requests } else { &[] };
                let tables = undone.iter().map(|span| span.table).collect();
                self.note(index, committed.iter().map(|it| it.key).collect(), changes, Effect::Tables(tables));
                for &KeyedRequest { key, body, rows } in committed {
                    self.requests.insert(key, (index, Some(AppliedKey { body, index: index.0, held: rows > 0, rows })));
                }
                Preview::Verdict(verdict)
            }
            // A query converts stored rows to the version that it names.
            CommandBody::SetSchema(_) => Preview::Noted,
            // It sees the same rows before and after this.
            CommandBody::Tier(_) => Preview::Noted,
        };
        (self.last, self.time) = (Some(index), self.time.max(time));
        preview
    }

    fn note(&mut self, index: LogIndex, requests: Vec<KeyDigest>, ledger: Vec<Change>, effect: Effect) -> Preview {
        self.requests.extend(requests.iter().map(|request| (*request, (index, None))));
        let ledger_keys = ledger.iter().map(|change| change.key.clone()).collect();
        self.values.extend(ledger.into_iter().map(|change| (change.key, (index, change.value))));
        self.entries.push_back(Entry { index, requests, ledger_keys, effect });
        Preview::Noted
    }

    fn decide(
        &mut self,
        index: LogIndex,
        transaction: &Transaction,
        is_keyed: bool,
        stored: &dyn StoredKeys,
    ) -> Preview {
        let (held, changes) = transaction.decide(KeyView { before: stored, since: &self.values });
        let (mut events, mut growth) = (Vec::with_capacity(changes.len()), 0);
        for change in changes.iter() {
            let bytes = |value: Option<&Bytes>| value.map_or(0, |value| memory_bytes(&change.key, value)).cast_signed();
            let before = KeyView { before: stored, since: &self.values }.get(&change.key);
            growth += bytes(change.value.as_ref()) - bytes(before.as_ref().map(|before| &before.value));
            // The map would keep the bytes of an equal key, and with them an entry that is long applied.
            self.values.remove(&change.key);
            self.values.insert(change.key.clone(), (index, change.value.clone()));
            events.push(KeyEvent { revision: index, key: change.key.clone(), value: change.value.clone() });
        }
        let requests = Vec::from_iter(is_keyed.then_some(transaction.request));
        let outcome = AppliedKey { body: transaction.body, index: index.0, held, rows: held.into() };
        self.requests.extend(requests.iter().map(|request| (*request, (index, Some(outcome)))));
        self.entries.push_back(Entry {
            index,
            requests,
            ledger_keys: Vec::new(),
            effect: Effect::Keys { events, growth },
        });
        Preview::Decided { decision: Decision::Done { held, index }, growth }
    }

    /// Removes the entries up to one that is applied. Returns the sum of their growth.
    pub(super) fn forget(&mut self, applied: LogIndex) -> isize {
        (self.applied, self.last) = (Some(applied), self.last.max(Some(applied)));
        let mut sum = 0;
        while let Some(Entry { index, requests, ledger_keys: mut keys, effect }) =
            self.entries.pop_front_if(|entry| entry.index <= applied)
        {
            for request in requests {
                if self.requests.get(&request).is_some_and(|(last, _)| *last == index) {
                    self.requests.remove(&request);
                }
            }
            if let Effect::Keys { events, growth } = effect {
                sum += growth;
                keys.extend(events.into_iter().map(|event| event.key));
            }
            for key in keys {
                if self.values.get(&key).is_some_and(|(last, _)| *last == index) {
                    self.values.remove(&key);
                }
            }
        }
        if self.entries.is_empty() {
            self.entries.shrink_to(IDLE_CAPACITY);
            self.requests.shrink_to(IDLE_CAPACITY);
        }
        sum
    }

    /// See [`super::Lookahead::table_changes`].
    pub(super) fn table_changes(
        &self,
        tables: &[TableId],
        upto: LogIndex,
        can_read: impl Fn(TableId, SchemaVersion) -> bool,
        sees: impl Fn(TableId, u64) -> bool,
    ) -> TableChanges {
        let mut changes = TableChanges { applied: self.applied.unwrap_or_default().min(upto), appends: Vec::new() };
        for Entry { index, effect, .. } in self.entries.iter().take_while(|entry| entry.index <= upto) {
            let is_needed = match effect {
                Effect::Rows(_, append) if append.parts.is_empty() || !tables.contains(&append.table) => false,
                Effect::Rows(version, append) if can_read(append.table, *version) => {
                    changes.appends.push(append.clone());
                    false
                }
                Effect::Rows(..) => true,
                Effect::Rewrite(table, row_index) => tables.contains(table) && sees(*table, *row_index),
                Effect::Tables(changed) => changed.iter().any(|table| tables.contains(table)),
                Effect::Keys { .. } => false,
            };
            if is_needed {
                changes = TableChanges { applied: *index, appends: Vec::new() };
            }
        }
        changes
    }
}
