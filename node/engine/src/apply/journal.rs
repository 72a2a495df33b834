//! Buffers each partition's applied position, membership and keys until the next checkpoint.
//!
//! The file has no write-ahead log, so a transaction becomes durable only with the next checkpoint. Until then, this
//! data stays in memory. It is written right before a checkpoint begins, and no transaction comes between
//! ([`crate::store::checkpoints::Checkpoints`]). So the file on disk always has the rows of exactly those entries that
//! it records as applied. Writing this data with the rows of each transaction took three quarters of the time of a
//! small one.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, BinaryArray, RecordBatch, UInt32Array, UInt64Array};
use arrow::error::ArrowError;
use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::insert::append;
use raftduck_model::PartitionId;
use raftduck_model::kv::Changes;

use crate::apply::plan::{Advance, NewKey, TransactionPlan};
use crate::apply::write::atomically;
use crate::system_tables::scope_bit;
use crate::system_tables::values::{self, StoredSize, ValueLayout};

/// Applied changes that are not in the file's system tables yet.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    keys: Vec<NewKey>,
    values: BTreeMap<PartitionId, Changes>,
    advances: BTreeMap<PartitionId, Advance>,
    /// The values that were written to the file since [`Self::take_flushed`].
    flushed: BTreeMap<PartitionId, StoredSize>,
}

impl Journal {
    /// Adds the changes of a transaction. Call this before the next one begins.
    pub(crate) fn note(&mut self, plan: &TransactionPlan) {
        self.keys.extend_from_slice(&plan.keys);
        for (part, changes) in &plan.values {
            self.values.entry(*part).or_default().extend(changes.clone());
        }
        for (part, advance) in &plan.advances {
            let before = self.advances.remove(part).and_then(|before| before.membership);
            let membership = advance.membership.clone().or(before);
            self.advances.insert(*part, Advance { membership, ..advance.clone() });
        }
    }

    /// Discards the partition's changes, because it was removed, or replaced together with its rows in the system
    /// tables.
    pub(crate) fn forget(&mut self, part: PartitionId) {
        self.keys.retain(|key| key.part != part);
        self.values.remove(&part);
        self.advances.remove(&part);
    }

    /// Writes everything to the file in one transaction, and empties the journal. After an error, nothing has changed.
    pub(crate) fn flush(&mut self, connection: &Connection, form: ValueLayout) -> Result<(), Fault> {
        if self.advances.is_empty() {
            return Ok(());
        }
        atomically(connection, || {
            if !self.keys.is_empty() {
                append(connection, "keys", &self.key_rows()?)?;
            }
            if !self.values.is_empty() {
                append(connection, form.table(), &form.rows(self.changes())?)?;
            }
            append(connection, "applied", &self.position_rows()?)?;
            match self.membership_rows()? {
                Some(memberships) => append(connection, "memberships", &memberships),
                None => Ok(()),
            }
        })?;
        for (part, changes) in &self.values {
            *self.flushed.entry(*part).or_default() += values::changed(changes);
        }
        *self = Self { flushed: self.take_flushed(), ..Self::default() };
        Ok(())
    }

    pub(crate) fn take_flushed(&mut self) -> BTreeMap<PartitionId, StoredSize> {
        std::mem::take(&mut self.flushed)
    }

    fn key_rows(&self) -> Result<RecordBatch, ArrowError> {
        let narrow =
            |of: fn(&NewKey) -> u32| -> ArrayRef { Arc::new(UInt32Array::from_iter_values(self.keys.iter().map(of))) };
        let wide =
            |of: fn(&NewKey) -> u64| -> ArrayRef { Arc::new(UInt64Array::from_iter_values(self.keys.iter().map(of))) };
        RecordBatch::try_from_iter([
            ("part", narrow(|key| key.part.0)),
            ("idx", wide(|key| key.record.index.0)),
            ("ord", narrow(|key| key.ord | scope_bit(key.scope))),
            ("high", wide(|key| (key.key.0 >> 64) as u64)),
            ("low", wide(|key| key.key.0 as u64)),
            ("body", wide(|key| key.record.body.0)),
            ("rows", narrow(|key| key.record.rows)),
            ("time", wide(|key| key.time.0)),
        ])
    }

    fn changes(&self) -> impl Iterator<Item = values::Row<'_>> {
        self.values.iter().flat_map(|(part, changes)| {
            changes.iter().map(|(key, (index, value))| (*part, *index, key.as_ref(), value.as_deref()))
        })
    }

    fn position_rows(&self) -> Result<RecordBatch, ArrowError> {
        let wide = |of: fn(&Advance) -> u64| -> ArrayRef {
            Arc::new(UInt64Array::from_iter_values(self.advances.values().map(of)))
        };
        RecordBatch::try_from_iter([
            ("part", Arc::new(UInt32Array::from_iter_values(self.advances.keys().map(|part| part.0))) as ArrayRef),
            ("idx", wide(|advance| advance.last.index)),
            ("term", wide(|advance| advance.last.term)),
            ("leader", wide(|advance| advance.last.leader.0)),
            ("time", wide(|advance| advance.time.0)),
        ])
    }

    fn membership_rows(&self) -> Result<Option<RecordBatch>, ArrowError> {
        let changed =
            |(part, advance): (&PartitionId, &Advance)| Some((part.0, advance.last.index, advance.membership.clone()?));
        let changed: Vec<_> = self.advances.iter().filter_map(changed).collect();
        if changed.is_empty() {
            return Ok(None);
        }
        let part: ArrayRef = Arc::new(UInt32Array::from_iter_values(changed.iter().map(|(part, ..)| *part)));
        let index: ArrayRef = Arc::new(UInt64Array::from_iter_values(changed.iter().map(|(_, index, _)| *index)));
        let data: ArrayRef = Arc::new(BinaryArray::from_iter_values(changed.iter().map(|(.., data)| data.as_ref())));
        RecordBatch::try_from_iter([("part", part), ("idx", index), ("data", data)]).map(Some)
    }
}
