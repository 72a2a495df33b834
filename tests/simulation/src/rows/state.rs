//! What a partition holds, and how commands change it. It follows the engine's `apply`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use raftduck_model::kv::{
    Change, Changes, KeyRange, KeyValues, KeyView, Lineage, StoredKeys, Transaction, VersionedValue,
};
use raftduck_model::ledger::{LedgerCommand, LedgerOp};
use raftduck_model::tier::{self, FileName, Slice, TierChange};
use raftduck_model::{
    BodyDigest, Command, CommandBody, KeyDigest, LogId, LogIndex, LogTime, Part, PartitionId, Rewrite, SchemaVersion,
    Slot, Split, Stamp, StoreId, TableId, limits,
};
use raftduck_replica::Decision;
use raftduck_txn::{Effect, Ledger, Span, Update, Verdict};
use serde::{Deserialize, Serialize};

use super::tier::decode_rows;
use crate::bucket::Bucket;
use crate::check::Checker;
use crate::slices::{SLICES, row_hash};

static NO_CHANGES: Changes = Changes::new();

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Partition {
    pub last: Option<LogId>,
    pub membership: Vec<u8>,
    pub time: LogTime,
    /// The rows of each table by their values, including deleted ones that are not purged.
    pub rows: BTreeMap<TableId, BTreeMap<u64, Row>>,
    pub keys: BTreeMap<u64, IdempotencyKey>,
    /// The values of keys, and the index of the entry that wrote each.
    #[serde(with = "pairs")]
    values: BTreeMap<Vec<u8>, (Vec<u8>, u64)>,
    named: BTreeSet<(TableId, SchemaVersion)>,
    dropped: BTreeSet<TableId>,
    /// Those that cuts have made, until the store takes them.
    #[serde(skip)]
    pub children: Vec<(PartitionId, Partition)>,
}

/// The hidden columns `_idx`, `_ord` and `_del`.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub id: (u64, u32),
    pub deleted_by: Option<u64>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct IdempotencyKey {
    pub body: BodyDigest,
    pub index: u64,
    time: LogTime,
    /// For a transaction on keys: whether its conditions held.
    pub held: bool,
}

/// Where a command is applied.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    pub store: StoreId,
    pub partition: PartitionId,
    pub index: u64,
    pub check: &'a Checker,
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

    pub fn ledger(&self, partition: PartitionId) -> Ledger<'_> {
        Ledger { partition, keys: self.view() }
    }

    /// The rows of a table that are here, and those of these slices.
    pub fn with_moved_rows(&self, table: TableId, slices: &[Slice], bucket: &Bucket) -> Vec<(u64, Row)> {
        let moved = slices.iter().flat_map(|slice| bucket.rows(slice));
        let moved = moved.map(|(_, (value, id))| (value, Row { id, deleted_by: None }));
        self.rows.get(&table).into_iter().flatten().map(|(value, row)| (*value, *row)).chain(moved).collect()
    }

    /// Those of all slices.
    pub fn files(&self) -> Vec<FileName> {
        self.scan(&tier::SLICES, &[]).filter_map(|(_, stored)| Some(Slice::decode(&stored)?.file.name)).collect()
    }

    /// A hash of all rows and values, and of the idempotency keys if `with_keys`.
    pub fn digest(&self, with_keys: bool) -> u64 {
        let mut hash = xxhash_rust::xxh3::Xxh3::new();
        let mut add = |numbers: &[u64]| numbers.iter().for_each(|number| hash.update(&number.to_le_bytes()));
        for (table, rows) in &self.rows {
            add(&[table.0.into()]);
            for (value, Row { id, deleted_by }) in rows {
                add(&[*value, id.0, id.1.into(), deleted_by.unwrap_or_default()]);
            }
        }
        for (key, (value, index)) in &self.values {
            add(&[xxhash_rust::xxh3::xxh3_64(key), xxhash_rust::xxh3::xxh3_64(value), *index]);
        }
        for (key, IdempotencyKey { index, .. }) in self.keys.iter().filter(|_| with_keys) {
            add(&[*key, *index]);
        }
        hash.digest()
    }

    /// Returns the outcome for the proposer, unless that needs none.
    pub fn apply(&mut self, Command { time, ledger, body }: Command, entry: Entry<'_>) -> Option<Decision> {
        self.time = self.time.max(time);
        let Update { effect, verdict, .. } =
            ledger.as_ref().map(|command| self.apply_to_ledger(command, time, entry)).unwrap_or_default();
        let Entry { store, index, check, .. } = entry;
        let row_index = |part: usize| if let Effect::Write(indexes) = &effect { indexes[part] } else { Some(index) };
        match body {
            CommandBody::Transaction(transaction) => return Some(self.transact(&transaction, index)),
            CommandBody::Maintenance(transaction) => {
                return Some(Decision::Done { held: self.decide(&transaction, index), index: LogIndex(index) });
            }
            // The rows were already on their way when the table was dropped.
            CommandBody::Append(append) if self.dropped.contains(&append.table) => {}
            CommandBody::Append(append) => {
                if !self.knows(append.table, append.version) {
                    check.fail(format!("{store}: entry {index} has rows of a table version that is not defined"));
                }
                let mut before = 0;
                for (place, part) in append.parts.iter().enumerate() {
                    if let Some(row_index) = row_index(place) {
                        self.insert(append.table, part, (row_index, before), entry);
                    }
                    before += if ledger.is_some() { 0 } else { part.rows };
                }
            }
            CommandBody::Rewrite(rewrite) => {
                return Some(row_index(0).map_or(Decision::TxnEnded, |it| self.rewrite(&rewrite, it, entry)));
            }
            CommandBody::Tier(change) => {
                return Some(Decision::Done { held: self.change_tier(&change, entry), index: LogIndex(index) });
            }
            CommandBody::Cut(split) => self.cut(split, index),
            CommandBody::Upsert(..) => check.fail(format!("entry {index} checks keys, which no table has")),
            CommandBody::SetSchema(table) => _ = self.named.insert((table.id, table.version)),
            CommandBody::DropTable(table) => {
                self.rows.remove(&table);
                self.change(&tier::deletion::drop_table(self.view(), table), index);
                self.named.retain(|(named, _)| *named != table);
                self.dropped.insert(table);
            }
            CommandBody::Empty => {
                match effect {
                    Effect::Undo(spans) => spans.iter().for_each(|span| self.undo(span)),
                    Effect::Purge(table, stamp) => self.purge(table, stamp),
                    Effect::None | Effect::Write(_) => {}
                }
                return Some(Decision::Verdict(verdict));
            }
        }
        None
    }

    pub fn generation(&self) -> u32 {
        Lineage::decode(self.value(Lineage::KEY)).generation()
    }

    fn cut(&mut self, split: Split, index: u64) {
        let mut values = KeyValues::default();
        values.change(&self.scan(&[], &[]).map(|(key, stored)| (key, (stored.revision, Some(stored.value)))).collect());
        let Some(cut) = values.cut(split, LogIndex(index)) else { return };
        let mut child = Self { membership: Vec::new(), values: BTreeMap::new(), children: Vec::new(), ..self.clone() };
        for (half, changes, moves) in [(&mut *self, cut.parent, false), (&mut child, cut.child, true)] {
            changes.into_iter().for_each(|(key, (revision, value))| half.change(&[Change { key, value }], revision.0));
            half.rows.values_mut().for_each(|rows| rows.retain(|row, _| split.moves(row_hash(*row)) == moves));
        }
        self.children.push((split.child, child));
    }

    fn apply_to_ledger(&mut self, command: &LedgerCommand, time: LogTime, entry: Entry<'_>) -> Update {
        let commit = if let LedgerOp::Commit(commit) = &command.op { Some(commit) } else { None };
        let is_key_used = command.op.requests().iter().any(|request| self.key(request.key).is_some());
        let ledger = self.ledger(entry.partition);
        entry.check.stamped(entry.partition, entry.index, ledger.stamp(), command.stamp);
        let update = ledger.apply(command, LogIndex(entry.index), time, is_key_used);
        self.change(&update.changes, entry.index);
        if let Some(commit) = commit.filter(|_| update.verdict == Verdict::Committed(command.stamp)) {
            for request in &commit.requests {
                self.remember(request.key, request.body, entry.index, request.rows > 0);
                entry.check.history().committed(commit.txn.number, request.key, command.stamp);
            }
        }
        update
    }

    pub fn view(&self) -> KeyView<'_> {
        KeyView { before: self, since: &NO_CHANGES }
    }

    fn remember(&mut self, key: KeyDigest, body: BodyDigest, index: u64, held: bool) {
        self.keys.insert(key.0 as u64, IdempotencyKey { body, index, time: self.time, held });
    }

    /// Runs a transaction on keys, once for each request.
    fn transact(&mut self, transaction: &Transaction, index: u64) -> Decision {
        if let Some(found) = self.key(transaction.request) {
            return Decision::Done { held: found.held, index: LogIndex(found.index) };
        }
        let held = self.decide(transaction, index);
        self.remember(transaction.request, transaction.body, index, held);
        Decision::Done { held, index: LogIndex(index) }
    }

    /// Makes a transaction's changes. Returns whether its conditions held.
    fn decide(&mut self, transaction: &Transaction, index: u64) -> bool {
        let (held, changes) = transaction.decide(self.view());
        self.change(&changes, index);
        held
    }

    fn change(&mut self, changes: &[Change], index: u64) {
        for Change { key, value } in changes {
            match value {
                Some(value) => _ = self.values.insert(key.to_vec(), (value.to_vec(), index)),
                None => _ = self.values.remove(&key[..]),
            }
        }
    }

    /// `first` has the `_idx` and `_ord` of the first row.
    fn insert(&mut self, table: TableId, part: &Part, first: (u64, u32), entry: Entry<'_>) {
        let Entry { store, index, check, .. } = entry;
        if self.key(part.key).is_some() {
            // The leader looks up every key, so no entry should contain one that was already written.
            return check.fail(format!("2: {store}: entry {index} carries a key that was written before"));
        }
        self.remember(part.key, part.body, index, false);
        for (value, place) in super::decode(&part.data).zip(first.1..) {
            if SLICES.at(self.generation()).of_hash(row_hash(value)) != entry.partition {
                check.fail(format!("3: entry {index} of partition {} has a row of another", entry.partition));
            }
            let row = Row { id: (first.0, place), deleted_by: None };
            if self.rows.entry(table).or_default().insert(value, row).is_some() {
                check.fail(format!("2: {store}: row {value} is written again by entry {index}"));
            }
        }
        let commit = match Stamp::of_row(first.0) {
            // A leader that has not heard of the new level gives no stamps. Such writes precede all others.
            (stamp, _) if stamp < Stamp::FIRST => Stamp(index),
            (stamp, Slot::NONE) => stamp,
            _ => return,
        };
        check.history().committed(part.key.0 as u64, part.key, commit);
    }

    fn rewrite(&mut self, Rewrite { table, part, gone, .. }: &Rewrite, row_index: u64, entry: Entry<'_>) -> Decision {
        if self.key(part.key).is_some() {
            return Decision::Rewritten;
        }
        let is_gone = |row: &Row| gone.iter().any(|id| id == row.id);
        let found = self.rows.get(table).into_iter().flat_map(BTreeMap::values).filter(|row| is_gone(row));
        let deleters: Vec<Option<u64>> = found.map(|row| row.deleted_by).collect();
        if deleters.len() < gone.rows() || deleters.iter().any(Option::is_some) {
            let intents = self.ledger(entry.partition).intents();
            let writer = |row_index| {
                let (stamp, slot) = Stamp::of_row(row_index);
                intents.iter().find(|intent| intent.slot == slot && intent.first <= stamp).map(|intent| intent.txn)
            };
            let holder = deleters.into_iter().flatten().filter_map(writer).find(|txn| Some(*txn) != writer(row_index));
            return holder.map_or(Decision::Overtaken, |holder| Decision::Blocked { holder });
        }
        let rows = self.rows.entry(*table).or_default().values_mut();
        rows.filter(|row| is_gone(row)).for_each(|row| row.deleted_by = Some(row_index));
        self.insert(*table, part, (row_index, 0), entry);
        Decision::Rewritten
    }

    /// Returns whether it takes effect.
    fn change_tier(&mut self, change: &TierChange, Entry { store, index, check, .. }: Entry<'_>) -> bool {
        let is_offloaded = |row: &Row| row.deleted_by.is_none() && change.offloaded.contains(row.id);
        let found = self.rows.get(&change.table).into_iter().flat_map(BTreeMap::values).filter(|row| is_offloaded(row));
        let has_rows = found.count() == change.offloaded.rows() && self.tables().contains(&change.table);
        if change.moves_rows() && !has_rows || !self.decide(&change.keys, index) {
            return false;
        }
        let recalled = change.recalled.as_ref().map(|(_, data)| decode_rows(data)).unwrap_or_default();
        check.moved(change.offloaded.rows(), recalled.len());
        self.rows.entry(change.table).and_modify(|rows| rows.retain(|_, row| !is_offloaded(row)));
        for (value, id) in recalled {
            if self.rows.entry(change.table).or_default().insert(value, Row { id, deleted_by: None }).is_some() {
                check.fail(format!("2: {store}: row {value} returns twice, by entry {index}"));
            }
        }
        true
    }

    fn undo(&mut self, span: &Span) {
        let is_undone = |row_index: &mut u64| span.has(span.table, span.partition, *row_index);
        self.rows.entry(span.table).or_default().retain(|_, row| {
            row.deleted_by.take_if(is_undone);
            !is_undone(&mut row.id.0)
        });
    }

    fn purge(&mut self, table: TableId, stamp: Stamp) {
        if let Some(rows) = self.rows.get_mut(&table) {
            rows.retain(|_, row| row.deleted_by.is_none_or(|row_index| row_index > stamp.last_row_index()));
        }
    }
}

fn versioned((value, index): &(Vec<u8>, u64)) -> VersionedValue {
    VersionedValue { value: Bytes::copy_from_slice(value), revision: LogIndex(*index) }
}

impl StoredKeys for Partition {
    fn value(&self, key: &[u8]) -> Option<VersionedValue> {
        self.values.get(key).map(versioned)
    }

    fn scan<'a>(&'a self, prefix: &'a [u8], after: &'a [u8]) -> KeyRange<'a> {
        let from = self.values.range::<[u8], _>((Bound::Included(prefix.max(after)), Bound::Unbounded));
        let found = from.take_while(move |(key, _)| key.starts_with(prefix)).filter(move |(key, _)| &key[..] > after);
        Box::new(found.map(|(key, stored)| (Bytes::copy_from_slice(key), versioned(stored))))
    }
}

/// A map as a list of pairs, since JSON has no binary keys.
mod pairs {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serializer};

    type Values = BTreeMap<Vec<u8>, (Vec<u8>, u64)>;

    pub fn serialize<S: Serializer>(values: &Values, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(values)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Values, D::Error> {
        Vec::deserialize(from).map(Values::from_iter)
    }
}
