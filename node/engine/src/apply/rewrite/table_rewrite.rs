//! The rows that a transaction deletes from one table.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::{LogIndex, PartitionId, Table, TableId};

use super::deletion::{Deletion, TableShape};
use super::sort_hint::SortHint;
use super::{OVERTAKEN, SPAN_DISCOUNT, stored_columns};
use crate::apply::catalog::Catalog;
use crate::apply::stored_keys::SoughtKeys;
use crate::spans::{self, HiddenSpan};
use crate::store::shared::Shared;

pub(in crate::apply) struct TableRewrite {
    pub(super) definition: Arc<Table>,
    pub(super) has_past: bool,
    /// The entries that take effect.
    pub(super) entries: Vec<(PartitionId, LogIndex)>,
    /// See [`super::key_check::Replaced::keys`].
    pub(super) keys: Option<(SoughtKeys, Vec<u64>)>,
    pub(super) deletions: Vec<(Deletion, Option<SortHint>)>,
    pub(super) hidden: Vec<HiddenSpan>,
    /// The deletions that only hide their rows, and may have lost some.
    pub(super) counted: Vec<Deletion>,
    /// The numbers of rows that have to be found: listed ones and those in spans. And of those that were found by their keys.
    pub(super) listed: usize,
    pub(super) spanned: usize,
    pub(super) replaced: usize,
    /// See [`crate::apply::Applier::held_by_deleting`].
    pub(super) held: u64,
    pub(super) is_large: bool,
}

impl TableRewrite {
    pub(in crate::apply) fn changes(&self, table: TableId, part: PartitionId) -> bool {
        table == self.definition.id && self.entries.iter().any(|(changed, _)| *changed == part)
    }

    pub(in crate::apply) fn hides_rows(&self) -> bool {
        !self.hidden.is_empty()
    }

    /// Call it before the new rows are inserted.
    pub(in crate::apply) fn delete_by_key(&mut self, connection: &Connection) -> Result<(), Fault> {
        if let Some((keys, writes)) = &self.keys {
            let writes = self.has_past.then_some(writes.as_slice());
            self.replaced = keys.delete(connection, writes)?;
        }
        Ok(())
    }

    /// Call it after the new rows are inserted, since it may delete some of them. Fails unless all rows exist.
    pub(in crate::apply) fn delete_by_id(&self, connection: &Connection, catalog: &Catalog) -> Result<(), Fault> {
        let (has_padding, columns) =
            (catalog.learned.pads.are_in(self.definition.id), stored_columns(&self.definition));
        let (shape, mut found) = (TableShape { has_past: self.has_past, has_padding, columns }, 0);
        for (deletion, hint) in &self.deletions {
            found += if self.is_large {
                deletion.write_tombstones(connection, shape)?
            } else {
                deletion.delete(connection, shape, hint.as_ref())?
            };
        }
        for deletion in &self.counted {
            found += deletion.count(connection)? as usize;
        }
        self.hidden.iter().try_for_each(|span| spans::insert(connection, self.definition.id, span))?;
        if found == self.listed + self.spanned { Ok(()) } else { Err(Fault::Statement(OVERTAKEN.into())) }
    }

    /// Updates the state in memory, before queries see the transaction.
    pub(in crate::apply) fn publish(&self, shared: &Shared) {
        let table = self.definition.id;
        match self.entries.as_slice() {
            [(part, _)] if self.is_large && !self.deletions.is_empty() => {
                *shared.tombstones.lock() = Some((*part, table))
            }
            _ => _ = shared.uncheckpointed.fetch_add(self.held, Relaxed),
        }
        for (part, index) in &self.entries {
            shared.partitions.get(*part).0.changes.lock().note(table, *index);
        }
    }

    /// Brings the next checkpoint and its merges closer.
    pub(in crate::apply) fn count_deleted(&self, shared: &Shared) {
        let moved = if self.hides_rows() { 0 } else { self.spanned / SPAN_DISCOUNT };
        shared.checkpoints.note(&shared.options, 0, (self.listed + moved) as u64);
        shared.merges.add((self.listed + self.replaced) as u64);
    }
}
