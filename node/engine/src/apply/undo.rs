//! Applies the entries that take rows out of past tables: back into their tables, or for good.

use std::slice;
use std::sync::Arc;

use duckdb::Connection;
use raftduck_model::{LogIndex, PartitionId, Stamp, TableId};
use raftduck_txn::{Effect, Span};

use super::sweep::Sweep;
use super::{Applier, no_outcome, padding};
use crate::apply::plan::DecodedEntry;
use crate::apply::reply::ApplyOutcome;
use crate::fault::Fault;
use crate::past;
use crate::query::snapshot::is_in;
use crate::write_buffer::Scope;

impl Applier {
    /// Applies an entry whose effect may be [`Effect::Undo`] or [`Effect::Purge`].
    pub(super) fn apply_to_past(&mut self, entry: DecodedEntry) -> Result<ApplyOutcome, Fault> {
        match self.plan(slice::from_ref(&entry)).effects.pop() {
            Some(Effect::Undo(spans)) => self.undo(entry, spans),
            Some(Effect::Purge(table, stamp)) => {
                let part = entry.part;
                let outcome = self.commit_one(entry)?;
                self.purge(part, table, stamp).map(|()| outcome)
            }
            _ => self.commit_one(entry),
        }
    }

    fn undo(&mut self, entry: DecodedEntry, mut spans: Vec<Span>) -> Result<ApplyOutcome, Fault> {
        spans.retain(|span| self.catalog.physical(span.table).is_some());
        spans.iter().try_for_each(|span| self.settle(Scope::Rows(span.table, span.partition)))?;
        // They may lie in more row groups than one transaction can delete from. No reader sees them any more, and after a
        // crash the entry is applied again.
        for span in &spans {
            let swept = self.sweep(Sweep::of_writes(span))?;
            self.note_deleted(swept.deleted);
        }
        let (entries, shared) = ([entry], Arc::clone(&self.shared));
        let plan = self.plan(&entries);
        let (_, (rows, committed)) = self.write_entries(&entries, None, |connection, catalog, journal| {
            let with_past = spans.iter().filter(|span| catalog.learned.has_past(span.table));
            let restored = with_past.map(|span| restore(connection, span));
            let done = shared.commit(connection, || restored.sum::<Result<u64, Fault>>())?;
            journal.note(&plan);
            Ok(done)
        })?;
        let [DecodedEntry { part, id, .. }] = entries;
        spans.iter().for_each(|span| shared.partitions.get(part).0.changes.lock().note(span.table, LogIndex(id.index)));
        let outcome = self.publish(plan).pop();
        drop(committed);
        self.note_deleted(rows);
        outcome.ok_or_else(no_outcome)
    }

    /// If the process ends before all rows are gone, the next purge finds them.
    fn purge(&mut self, part: PartitionId, table: TableId, stamp: Stamp) -> Result<(), Fault> {
        if self.catalog.learned.has_past(table) {
            let swept = self.sweep(Sweep::of_past(part, table, stamp))?;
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
fn restore(connection: &Connection, span: &Span) -> Result<u64, Fault> {
    let (live, past) = (span.table.physical_name(), past::name(span.table));
    let parts = format!("_part IN ({}, {})", span.partition, padding::partition_of(span.partition));
    let (inserted, deleted) = (is_in("_idx", span), is_in("_del", span));
    let from = format!("FROM store.main.{past} WHERE {parts} AND {deleted}");
    let insert = format!("INSERT INTO store.main.{live} SELECT * EXCLUDE (_del) {from} AND NOT ({inserted})");
    connection.execute(&insert, [])?;
    Ok(connection.execute(&format!("DELETE {from}"), [])? as u64)
}
