//! Plans a transaction before anything is written: which rows to insert, which were already written under the same
//! idempotency key, and the outcome of each entry. Pure.

mod slices;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use raftduck_model::kv::{Change, Changes, KeyEvent, KeyValues, KeyView, Transaction};
use raftduck_model::ledger::{KeyedRequest, LedgerCommand, LedgerOp};
use raftduck_model::{KeyDigest, LogId, LogIndex, LogTime, PartitionId, Stamp, TableId};
use raftduck_txn::{Effect, Intent, Ledger, Span, Update, Verdict};

use crate::apply::decode::{Action, AppendPart, AppendRows, EncodedRows, RowChange};
use crate::apply::keys::{KeyIndex, KeyRecord, KeyScope, RememberedKey, oldest_intent};
use crate::apply::reply::{ApplyOutcome, PartOutcome};

#[derive(Debug, Clone)]
pub(crate) struct DecodedEntry {
    pub part: PartitionId,
    pub id: LogId,
    /// The entry's log time, or zero if it has none.
    pub time: LogTime,
    pub ledger: Option<Arc<LedgerCommand>>,
    pub action: Action,
    /// What a rewrite does besides appending its rows.
    pub change: Option<Arc<RowChange>>,
}

impl DecodedEntry {
    pub(crate) fn new(part: PartitionId, id: LogId, time: LogTime, action: Action) -> Self {
        Self { part, id, time, ledger: None, action, change: None }
    }

    fn key_scope(&self, part: usize) -> KeyScope {
        let writer = match self.ledger.as_ref().map(|command| &command.op) {
            Some(LedgerOp::Write { parts, .. }) => parts.get(part).and_then(|part| part.writer),
            _ => None,
        };
        writer.map_or(KeyScope::Request, |_| KeyScope::Transaction)
    }
}

/// The rows of one part, with their position in the partition's log.
#[derive(Debug)]
pub(crate) struct PlacedRows {
    pub part: PartitionId,
    pub entry: LogId,
    /// The `_idx` of the rows, and the `_ord` of the first.
    pub index: u64,
    pub first: u32,
    pub rows: EncodedRows,
}

/// An idempotency key that is written together with its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NewKey {
    pub part: PartitionId,
    pub scope: KeyScope,
    pub key: KeyDigest,
    pub record: KeyRecord,
    pub time: LogTime,
    /// The position of the key within its entry.
    pub ord: u32,
}

/// A partition's position after the transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Advance {
    pub last: LogId,
    pub time: LogTime,
    pub membership: Option<Bytes>,
}

/// All changes of one transaction.
#[derive(Debug, Default)]
pub(crate) struct TransactionPlan {
    pub rows: BTreeMap<TableId, Vec<PlacedRows>>,
    /// The rows that go to the write buffer instead of the file.
    pub buffered: BTreeMap<TableId, Vec<PlacedRows>>,
    pub keys: Vec<NewKey>,
    pub values: BTreeMap<PartitionId, Changes>,
    /// Every single change of a key's value, in order.
    pub changed: BTreeMap<PartitionId, Vec<KeyEvent>>,
    pub advances: BTreeMap<PartitionId, Advance>,
    /// The outcome of each entry, in order.
    pub outcomes: Vec<ApplyOutcome>,
    /// What the ledger says of the rows of each entry.
    pub effects: Vec<Effect>,
    /// The writes that are undone, each with the entry that does so.
    pub undone: Vec<(Span, LogIndex)>,
    /// The intents that each rewrite meets in its partition, by the position of its entry.
    pub intents: BTreeMap<usize, Vec<Intent>>,
    /// For each of those that delete spans, the newest earlier write that may have deleted rows of its table there.
    pub last_deletions: BTreeMap<usize, Stamp>,
    /// And the number of moved rows in its spans. None if these would take only a part of a slice.
    pub moved_rows: BTreeMap<usize, Option<usize>>,
}

impl TransactionPlan {
    /// Leaves out the rows that its own entries undo. Returns the undone writes that began before it.
    pub(crate) fn skip_undone(&mut self) -> Vec<Span> {
        let spans = || self.undone.iter().map(|(span, _)| *span);
        let begins = |rows: &PlacedRows, span: &Span| {
            (rows.part, rows.index) == (span.partition, span.first.row_index(span.slot))
        };
        let earlier = spans().filter(|span| !self.rows.values().flatten().any(|rows| begins(rows, span))).collect();
        self.rows.retain(|table, placed| {
            placed.retain(|rows| !spans().any(|span| span.has(*table, rows.part, rows.index)));
            !placed.is_empty()
        });
        earlier
    }

    /// The size of the unpacked rows for the file, and of the changed keys and values, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let changed = |(key, (_, value)): (&Bytes, &(LogIndex, Option<Bytes>))| {
            (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64
        };
        self.rows.values().flatten().map(|placed| placed.rows.bytes as u64).sum::<u64>()
            + self.values.values().flatten().map(changed).sum::<u64>()
    }
}

/// A partition's keys, values and log time before the transaction.
pub(crate) struct StateBefore<'a> {
    pub keys: &'a KeyIndex,
    pub values: &'a KeyValues,
    pub time: LogTime,
}

/// Plans the transaction for these entries, which are in log order for each partition. The result does not depend on
/// how entries are divided among transactions.
pub(crate) fn plan<'a>(
    entries: &[DecodedEntry],
    before: impl Fn(PartitionId) -> Option<&'a StateBefore<'a>>,
) -> TransactionPlan {
    let mut plan = TransactionPlan::default();
    let mut all_keys: HashMap<PartitionId, PendingKeys<'a>> = HashMap::new();
    for entry in entries {
        let Some(known) = before(entry.part) else { continue };
        let previous = plan.advances.get(&entry.part).map_or(known.time, |advance| advance.time);
        // A new leader's clock may be behind the previous leader's, but log time never goes back.
        let time = previous.max(entry.time);
        let keys = all_keys.entry(entry.part).or_insert_with(|| PendingKeys::new(entry.part, known));
        let (effect, verdict) = apply_to_ledger(&mut plan, keys, entry, time);
        let outcome = match &entry.action {
            Action::Nothing if entry.ledger.is_some() => ApplyOutcome::Verdict(verdict),
            Action::Blocked(holder) => ApplyOutcome::Blocked { holder: *holder },
            Action::Nothing | Action::ChangeTable(_) | Action::DropTable(_) | Action::Membership(_) => {
                ApplyOutcome::Done
            }
            Action::Rejected(reason) => ApplyOutcome::Rejected { reason: reason.clone() },
            Action::KeysChecked { duplicate } => ApplyOutcome::KeysChecked { duplicate: *duplicate },
            Action::Rows(rows) => append(&mut plan, keys, entry, rows, &effect, time),
            Action::Transaction(transaction) => apply_transaction(&mut plan, keys, entry, transaction, time),
            Action::Maintenance(transaction) => {
                let held = apply_changes(&mut plan, known.values, entry, transaction);
                ApplyOutcome::KeyTransaction { held, index: LogIndex(entry.id.index) }
            }
        };
        slices::add(&mut plan, known.values, entry, (&effect, &outcome));
        plan.outcomes.push(outcome);
        if let Effect::Undo(spans) = &effect {
            plan.undone.extend(spans.iter().map(|span| (*span, LogIndex(entry.id.index))));
        }
        plan.effects.push(effect);
        let advance = plan.advances.entry(entry.part).or_insert(Advance { last: entry.id, time, membership: None });
        advance.last = entry.id;
        advance.time = time;
        if let Action::Membership(membership) = &entry.action {
            advance.membership = Some(membership.clone());
        }
    }
    plan
}

/// A partition's idempotency keys in the middle of a transaction.
struct PendingKeys<'a> {
    part: PartitionId,
    before: &'a StateBefore<'a>,
    /// The keys that the transaction has written so far.
    written: HashMap<KeyDigest, RememberedKey>,
    /// The next sequence number of each scope.
    next: [u64; 2],
}

impl<'a> PendingKeys<'a> {
    fn new(part: PartitionId, before: &'a StateBefore<'a>) -> Self {
        Self {
            part,
            before,
            written: HashMap::new(),
            next: KeyScope::ALL.map(|scope| before.keys.next_sequence(scope)),
        }
    }

    fn get(&self, plan: &TransactionPlan, key: KeyDigest, now: LogTime) -> Option<KeyRecord> {
        let found = self.written.get(&key).copied().or_else(|| self.before.keys.find(key))?;
        let unchanged = Changes::new();
        let keys = KeyView { before: self.before.values, since: plan.values.get(&self.part).unwrap_or(&unchanged) };
        let oldest_intent = || oldest_intent(Ledger { partition: self.part, keys });
        self.before.keys.is_live(&found, self.next[found.scope as usize], now, oldest_intent).then_some(found.record)
    }

    fn insert(&mut self, plan: &mut TransactionPlan, new: NewKey) {
        let NewKey { scope, key, record, time, .. } = new;
        self.written.insert(key, RememberedKey { record, time, scope, sequence: self.next[scope as usize] });
        self.next[scope as usize] += 1;
        plan.keys.push(new);
    }
}

fn append(
    plan: &mut TransactionPlan,
    keys: &mut PendingKeys<'_>,
    entry: &DecodedEntry,
    rows: &AppendRows,
    effect: &Effect,
    time: LogTime,
) -> ApplyOutcome {
    let mut before = 0;
    let mut outcomes = Vec::with_capacity(rows.parts.len());
    for (ord, part) in rows.parts.iter().enumerate() {
        let AppendPart { key, body, rows: packed } = part;
        let count = packed.count;
        let first_id = match effect {
            Effect::Write(indexes) => indexes.get(ord).copied().flatten().map(|index| (index, 0)),
            _ => Some((entry.id.index, before)),
        };
        outcomes.push(match (keys.get(plan, *key, time), first_id) {
            (_, None) => PartOutcome::Refused,
            (Some(found), _) if found.body == *body => PartOutcome::Duplicate { index: found.index, rows: found.rows },
            (Some(found), _) => PartOutcome::KeyReused { index: found.index },
            (None, Some((index, first))) => {
                let record = KeyRecord { body: *body, rows: count, index: LogIndex(entry.id.index) };
                let scope = entry.key_scope(ord);
                keys.insert(plan, NewKey { part: entry.part, scope, key: *key, record, time, ord: ord as u32 });
                if count > 0 {
                    let placed = PlacedRows { part: entry.part, entry: entry.id, index, first, rows: packed.clone() };
                    plan.rows.entry(rows.table).or_default().push(placed);
                }
                PartOutcome::Written { rows: count }
            }
        });
        before += count;
    }
    ApplyOutcome::Parts(outcomes)
}

/// The ledger's keys have no watchers, so its changes are not among [`TransactionPlan::changed`].
fn apply_to_ledger(
    plan: &mut TransactionPlan,
    keys: &mut PendingKeys<'_>,
    entry: &DecodedEntry,
    time: LogTime,
) -> (Effect, Verdict) {
    let Some(command) = entry.ledger.as_deref() else { return (Effect::None, Verdict::Done) };
    let is_key_used = command.op.requests().iter().any(|request| keys.get(plan, request.key, time).is_some());
    let (index, known) = (LogIndex(entry.id.index), keys.before.values);
    let changes = plan.values.entry(entry.part).or_default();
    let ledger = Ledger { partition: entry.part, keys: KeyView { before: known, since: changes } };
    if let Some(table) =
        entry.action.table().filter(|_| entry.change.as_ref().is_some_and(|it| !it.gone.spans().is_empty()))
    {
        plan.last_deletions.insert(plan.outcomes.len(), ledger.history(table).deleted);
    }
    let Update { changes: new, effect, verdict } = ledger.apply(command, index, entry.time, is_key_used);
    changes.extend(new.into_iter().map(|change| (change.key, (index, change.value))));
    if entry.change.is_some() {
        let ledger = Ledger { partition: entry.part, keys: KeyView { before: known, since: changes } };
        plan.intents.insert(plan.outcomes.len(), ledger.intents());
    }
    let committed = if verdict == Verdict::Committed(command.stamp) { command.op.requests() } else { &[] };
    for (ord, &KeyedRequest { key, body, rows }) in (0..).zip(committed) {
        let record = KeyRecord { body, rows, index };
        keys.insert(plan, NewKey { part: entry.part, scope: KeyScope::Request, key, record, time, ord });
    }
    (effect, verdict)
}

/// Applies a transaction on keys, or returns the outcome of the earlier one if this request is a retry.
fn apply_transaction(
    plan: &mut TransactionPlan,
    keys: &mut PendingKeys<'_>,
    entry: &DecodedEntry,
    transaction: &Transaction,
    time: LogTime,
) -> ApplyOutcome {
    let index = LogIndex(entry.id.index);
    match keys.get(plan, transaction.request, time) {
        Some(found) if found.body == transaction.body => {
            return ApplyOutcome::KeyTransaction { held: found.rows > 0, index: found.index };
        }
        Some(found) => return ApplyOutcome::Parts(vec![PartOutcome::KeyReused { index: found.index }]),
        None => {}
    }
    let held = apply_changes(plan, keys.before.values, entry, transaction);
    let record = KeyRecord { body: transaction.body, rows: held.into(), index };
    keys.insert(
        plan,
        NewKey { part: entry.part, scope: KeyScope::Request, key: transaction.request, record, time, ord: 0 },
    );
    ApplyOutcome::KeyTransaction { held, index }
}

/// Evaluates the conditions of a transaction on keys, given the changes that this plan has so far, and adds its
/// changes. Returns whether the conditions held.
fn apply_changes(
    plan: &mut TransactionPlan,
    known: &KeyValues,
    entry: &DecodedEntry,
    transaction: &Transaction,
) -> bool {
    let index = LogIndex(entry.id.index);
    let changes = plan.values.entry(entry.part).or_default();
    let (held, written) = transaction.decide(KeyView { before: known, since: changes });
    // Copy the bytes, since they stay in memory for a long time, and a slice would keep the whole entry.
    let copied = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
    let written =
        written.iter().map(|Change { key, value }| Change { key: copied(key), value: value.as_ref().map(copied) });
    let written: Vec<Change> = written.collect();
    changes.extend(written.iter().map(|change| (change.key.clone(), (index, change.value.clone()))));
    let changed = |change: &Change| KeyEvent { revision: index, key: change.key.clone(), value: change.value.clone() };
    plan.changed.entry(entry.part).or_default().extend(written.iter().map(changed));
    held
}

#[cfg(test)]
mod tests;
