//! Removes undone writes, and takes rows out of past tables: back into their tables, or for good.

use std::slice;
use std::sync::Arc;

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::ledger::TxnId;
use raftduck_model::{PartitionId, Stamp, TableId};
use raftduck_txn::{Effect, Span};

use super::aliases::Aliases;
use super::catalog::{Catalog, PhysicalTable};
use super::sweep::Sweep;
use super::{Applier, no_outcome};
use crate::apply::plan::DecodedEntry;
use crate::apply::reply::ApplyOutcome;
use crate::query::snapshot::is_in;
use crate::write_buffer::Scope;
use crate::{past, spans};

/// The most spans in the condition of one sweep.
const SWEPT_SPANS: usize = 64;

impl Applier {
    /// Applies an entry whose effect may be [`Effect::Undo`] or [`Effect::Purge`].
    pub(super) fn apply_to_past(&mut self, entry: DecodedEntry) -> Result<ApplyOutcome, Fault> {
        match self.plan(slice::from_ref(&entry)).effects.pop() {
            Some(Effect::Undo(spans)) => self.undo(entry, spans),
            Some(Effect::Purge(table, stamp)) => {
                let part = entry.part;
                let (outcome, ()) = if self.shared.spans.of(table).is_empty() {
                    (self.commit_one(entry)?, ())
                } else {
                    self.commit_with(entry, |connection, _| spans::expire(connection, part, table, stamp))?
                };
                self.purge(part, table, stamp).map(|()| outcome)
            }
            _ => self.commit_one(entry),
        }
    }

    fn undo(&mut self, entry: DecodedEntry, spans: Vec<Span>) -> Result<ApplyOutcome, Fault> {
        self.sweep_writes(spans.clone())?;
        let aliases = self.shared.aliases();
        let (outcome, rows) = self.commit_with(entry, |connection, catalog| {
            let with_past = spans.iter().filter(|span| catalog.learned.has_past(span.table));
            with_past.filter_map(|span| Some(restore(connection, catalog.physical(span.table)?, &aliases, span))).sum()
        })?;
        self.note_deleted(rows);
        Ok(outcome)
    }

    /// Applies an entry without rows, in one transaction with work on deleted rows.
    fn commit_with<T>(
        &mut self,
        entry: DecodedEntry,
        work: impl Fn(&Connection, &Catalog) -> Result<T, Fault>,
    ) -> Result<(ApplyOutcome, T), Fault> {
        let (entries, shared) = ([entry], Arc::clone(&self.shared));
        let plan = self.plan(&entries);
        let (_, (done, committed)) = self.write_entries(&entries, None, |connection, catalog, journal| {
            let done = shared.commit_spans(connection, || work(connection, catalog))?;
            journal.note(&plan);
            Ok(done)
        })?;
        let outcome = self.publish(plan).pop();
        drop(committed);
        Ok((outcome.ok_or_else(no_outcome)?, done))
    }

    /// Whether undoing a transaction's applied writes may bring rows back.
    pub(super) fn may_restore(&self, part: PartitionId, txn: TxnId) -> bool {
        let intent = self.shared.partitions.get(part).with_ledger(part, |ledger| ledger.intent(txn));
        intent.is_some_and(|intent| intent.tables.iter().any(|table| self.catalog.learned.has_past(*table)))
    }

    /// Deletes the rows that these writes have inserted, before the entries that undo them are applied. They may lie in more
    /// row groups than one transaction can delete from. No reader sees them any more, and after a crash the entries are
    /// applied again.
    pub(super) fn sweep_writes(&mut self, mut spans: Vec<Span>) -> Result<(), Fault> {
        spans.retain(|span| self.catalog.physical(span.table).is_some());
        spans.sort_unstable_by_key(|span| (span.table, span.first));
        spans.iter().try_for_each(|span| self.settle(Scope::Rows(span.table, span.partition)))?;
        for spans in spans.chunk_by(|one, next| one.table == next.table).flat_map(|spans| spans.chunks(SWEPT_SPANS)) {
            let swept = self.sweep(Sweep::of_writes(&self.shared.aliases(), spans[0].table, spans))?;
            self.note_deleted(swept.deleted);
        }
        Ok(())
    }

    /// If the process ends before all rows are gone, the next purge finds them.
    fn purge(&mut self, part: PartitionId, table: TableId, stamp: Stamp) -> Result<(), Fault> {
        if self.catalog.learned.has_past(table) {
            let swept = self.sweep(Sweep::of_past(&self.shared.aliases(), part, table, stamp))?;
            self.note_deleted(swept.deleted);
        }
        Ok(())
    }

    fn note_deleted(&self, rows: u64) {
        if rows > super::rewrite::SPAN_DISCOUNT as u64 {
            self.shared.force_memory_check();
        }
        self.shared.checkpoints.note(&self.shared.options, 0, rows);
    }
}

/// Puts back the rows that the writes have deleted, unless they have inserted them too. Returns the number of both.
fn restore(connection: &Connection, physical: &PhysicalTable, aliases: &Aliases, span: &Span) -> Result<u64, Fault> {
    spans::delete(connection, span.table, &format!("part = {} AND {}", span.partition, is_in("del", span)))?;
    let (live, past) = (span.table.physical_name(), past::name(span.table));
    let parts = aliases.rows_of(span.partition);
    let (inserted, deleted) = (is_in("_idx", span), is_in("_del", span));
    let from = format!("FROM store.main.{past} WHERE {parts} AND {deleted}");
    let rows = format!("SELECT * EXCLUDE (_del) {from} AND NOT ({inserted})");
    let rows = physical.expressions.completing(&physical.definition, rows);
    connection.execute(&format!("INSERT INTO store.main.{live} {rows}"), [])?;
    Ok(connection.execute(&format!("DELETE {from}"), [])? as u64)
}
