//! Applies entries whose outcome depends on a table's rows: those that delete rows and may insert others in their place,
//! and all that write to a table with a primary key. Such entries of one table share a transaction, and one scan for
//! their keys.
//!
//! The gateway read the rows to delete before it proposed the entry. If one of them no longer exists, another statement
//! has changed it, and the entry changes nothing. So no update is lost.

mod deletion;
mod sort_hint;
mod unsettled;

use std::collections::BTreeMap;
use std::iter::repeat_n;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use duckdb::Connection;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{KeyDigest, LogIndex, OnConflict, PartitionId, RowIds, TableId};
use raftduck_rows::batch;
use raftduck_rows::primary_key::PrimaryKeys;
use raftduck_txn::Effect;

use self::deletion::{Deletion, ListedRow, TableShape};
use self::sort_hint::SortHint;
use self::unsettled::Unsettled;
use super::{Applier, no_outcome};
use crate::apply::catalog::PhysicalTable;
use crate::apply::conflicts::{KeyHolders, Verdict};
use crate::apply::decode::{Action, EncodedRows};
use crate::apply::plan::{DecodedEntry, TransactionPlan};
use crate::apply::reply::{ApplyOutcome, PartOutcome};
use crate::apply::{stored_keys, write};
use crate::fault::Fault;
use crate::past;
use crate::store::options::BLOCK_BYTES;
use crate::write_buffer::Scope;

const OVERTAKEN: &str = "rows that this entry deletes no longer exist, or have changed";
/// So many rows of spans bring the next checkpoint as much closer as one other row. A restart deletes them that much faster.
pub(super) const SPAN_DISCOUNT: usize = 64;

pub(super) struct RewriteEntry {
    /// The entry as an append of its new rows.
    pub append: DecodedEntry,
    pub table: TableId,
    pub request: KeyDigest,
    pub gone: RowIds,
    /// None if no keys have to be checked.
    pub on_conflict: Option<OnConflict>,
}

/// What a transaction does to its table.
#[derive(Default)]
struct Effects {
    /// The keys whose rows are deleted first, if there are such rows, and the `_idx` of each key's write.
    replaced_keys: Option<(RecordBatch, Vec<u64>)>,
    appends: Vec<DecodedEntry>,
    /// The `_idx` of each.
    indexes: Vec<u64>,
    /// The rows that are deleted last. Some may be those of `appends`. All have to exist.
    gone: Vec<ListedRow>,
}

impl Applier {
    /// Whether the entry needs a transaction of its own. In a shared one, all entries count as new requests.
    fn is_rewritten_alone(&self, entry: &RewriteEntry) -> bool {
        let DecodedEntry { part, id, action, .. } = &entry.append;
        !matches!(action, Action::Rows(_))
            || !entry.gone.spans().is_empty()
            || self.shared.failed_entries.piece(*part, id.index).is_some()
            || self.shared.partitions.get(*part).0.keys.lock().find(entry.request).is_some()
    }

    /// Applies entries of one table, of which all or none check keys.
    pub(super) fn rewrite(&mut self, entries: &[RewriteEntry]) -> Result<Vec<ApplyOutcome>, Fault> {
        if entries.iter().any(|entry| self.compactor.is_moving(entry.table)) {
            self.finish_relocation()?;
        }
        entries.iter().try_for_each(|entry| self.flush(Scope::Rows(entry.table, entry.append.part)))?;
        if let [first, _, ..] = entries
            && !entries.iter().any(|entry| self.is_rewritten_alone(entry))
        {
            match self.try_rewrite(first.table, entries) {
                Err(Fault::Statement(reason)) => tracing::debug!(%reason, "applying changes of rows one by one"),
                outcomes => return outcomes,
            }
        }
        entries.iter().map(|entry| self.rewrite_alone(entry)).collect()
    }

    fn rewrite_alone(&mut self, entry: &RewriteEntry) -> Result<ApplyOutcome, Fault> {
        if !is_accepted(&self.plan(slice::from_ref(&entry.append))) {
            return self.commit_one(entry.append.clone());
        }
        match self.try_rewrite(entry.table, slice::from_ref(entry)) {
            Err(Fault::Statement(reason)) => {
                let DecodedEntry { part, id, .. } = entry.append;
                if reason != OVERTAKEN {
                    tracing::error!(%part, entry = %id, %reason, "a committed entry cannot be applied");
                }
                let action = self.deleter_of_some(entry)?.map_or(Action::Rejected(reason), Action::Blocked);
                self.commit_one(DecodedEntry { action, ..entry.append.clone() })
            }
            outcomes => outcomes?.pop().ok_or_else(no_outcome),
        }
    }

    /// Applies all entries in one transaction, or none of them.
    fn try_rewrite(&mut self, table: TableId, entries: &[RewriteEntry]) -> Result<Vec<ApplyOutcome>, Fault> {
        let Effects { replaced_keys, appends, indexes, mut gone } = self.effects(table, entries)?;
        // A row that two entries delete counts twice, so the transaction fails.
        let listed = gone.len();
        gone.sort_unstable();
        gone.dedup_by_key(|(part, row, _)| (*part, *row));
        let by_key = replaced_keys.as_ref().map_or(0, |(keys, _)| 2 * keys.num_rows() as u64);
        let run_groups = self.shared.layout(&self.physical_table(table)?.definition).groups;
        let (mut blocks, mut expected) = (by_key + most_listed_blocks(&gone, run_groups), listed);
        let mut deletions = self.listed_deletions(table, &gone, &appends)?;
        for (entry, index) in entries.iter().zip(indexes) {
            let Some(deletion) = Deletion::of_spans(table, entry.append.part, &entry.gone, index) else { continue };
            let mut estimate = most_span_blocks(&entry.gone, run_groups);
            // Counting takes as long as deleting, but less than tombstones.
            if self.held_by_deleting(table, estimate)?.1 {
                estimate =
                    2 * self.write(|connection, _, _| deletion.row_groups(connection, self.shared.row_group_rows()))?;
            }
            blocks += estimate;
            expected += entry.gone.rows();
            deletions.push((deletion, None));
        }
        let (held, is_large) = self.held_by_deleting(table, blocks)?;
        if is_large && entries.len() > 1 {
            return Err(Fault::Statement("they delete too many rows for one transaction".into()));
        }
        let deletes = !deletions.is_empty() || replaced_keys.is_some();
        let has_past = deletes && entries.iter().all(|entry| entry.append.ledger.is_some());
        if has_past {
            self.create_past(table)?;
        }
        let (plan, shared, physical) = (self.plan(&appends), Arc::clone(&self.shared), self.physical_table(table)?);
        let (has_padding, mut replaced) = (self.catalog.learned.pads.are_in(table), 0);
        let shape =
            TableShape { has_past, has_padding, columns: physical.definition.columns.len() + HIDDEN_COLUMNS.len() };
        let (_, committed) = self.write_entries(&appends, None, |connection, catalog, journal| {
            let ((), committed) = shared.commit(connection, || {
                if let Some((keys, writes)) = &replaced_keys {
                    replaced = stored_keys::delete(connection, &physical.definition, keys, has_past.then_some(writes))?;
                }
                write::insert(connection, catalog, &plan)?;
                let mut found = 0;
                for (deletion, hint) in &deletions {
                    found += if is_large {
                        deletion.write_tombstones(connection, shape)?
                    } else {
                        deletion.delete(connection, shape, hint.as_ref())?
                    };
                }
                if found != expected {
                    return Err(Fault::Statement(OVERTAKEN.into()));
                }
                shared.check_memory(connection, plan.bytes())
            })?;
            journal.note(&plan);
            Ok(committed)
        })?;
        match entries {
            [entry] if is_large && !deletions.is_empty() => {
                *shared.tombstones.lock() = Some((entry.append.part, table))
            }
            _ => _ = shared.uncheckpointed.fetch_add(held, Relaxed),
        }
        // The plan does not include the deleted rows.
        for entry in appends.iter().filter(|entry| matches!(entry.action, Action::Rows(_))) {
            shared.partitions.get(entry.part).0.changes.lock().note(table, LogIndex(entry.id.index));
        }
        let outcomes = self.publish(plan);
        drop(committed);
        shared.checkpoints.note(&shared.options, 0, (listed + (expected - listed) / SPAN_DISCOUNT) as u64);
        shared.vacuum.add((listed + replaced) as u64);
        self.sweep_tombstones()?;
        Ok(outcomes)
    }

    /// One for each partition that has a hint, and one for all others.
    fn listed_deletions(
        &self,
        table: TableId,
        gone: &[ListedRow],
        appends: &[DecodedEntry],
    ) -> Result<Vec<(Deletion, Option<SortHint>)>, Fault> {
        let (physical, mut deletions, mut others) = (self.physical_table(table)?, Vec::new(), Vec::new());
        for rows in gone.chunk_by(|one, next| one.0 == next.0) {
            match self.sort_hint(physical, rows[0].0, appends) {
                Some(hint) => deletions.extend(Deletion::of_listed(table, rows)?.map(|it| (it, Some(hint)))),
                None => others.extend_from_slice(rows),
            }
        }
        deletions.extend(Deletion::of_listed(table, &others)?.map(|it| (it, None)));
        Ok(deletions)
    }

    fn create_past(&self, table: TableId) -> Result<(), Fault> {
        let shared = &self.shared;
        if !shared.schemas.has_past(table) {
            let _locks = self.write_with_lock(Some(&shared.schema_lock), |connection, _, _| {
                shared.commit(connection, || past::create(connection, table))
            })?;
            shared.schemas.pasts.write().insert(table);
        }
        Ok(())
    }

    fn sort_hint(&self, physical: &PhysicalTable, part: PartitionId, appends: &[DecodedEntry]) -> Option<SortHint> {
        let column = *self.shared.sort_keys.lock().get(&physical.definition.id)?.first()?;
        let replacements = appends.iter().filter_map(|append| match &append.action {
            Action::Rows(rows) if append.part == part => Some(&rows.parts.first()?.rows),
            _ => None,
        });
        SortHint::of(replacements, physical, column)
    }

    fn physical_table(&self, table: TableId) -> Result<&PhysicalTable, Fault> {
        let damaged = || Fault::Storage(format!("table {table} is missing from the file, which is damaged"));
        self.catalog.physical(table).ok_or_else(damaged)
    }

    fn effects(&self, table: TableId, entries: &[RewriteEntry]) -> Result<Effects, Fault> {
        let appends: Vec<_> = entries.iter().map(|entry| entry.append.clone()).collect();
        let plan = self.plan(&appends);
        let index = |(append, effect): (&DecodedEntry, &Effect)| match effect {
            Effect::Write(indexes) => indexes.first().copied().flatten(),
            _ => Some(append.id.index),
        };
        let indexes: Option<_> = appends.iter().zip(&plan.effects).map(index).collect();
        let indexes = indexes.ok_or_else(|| Fault::Statement("the ledger refuses one of them".into()))?;
        let mut effects = Effects { appends, indexes, ..Effects::default() };
        if entries.iter().any(|entry| entry.on_conflict.is_some()) {
            self.resolve_conflicts(
                self.physical_table(table)?,
                entries,
                &Unsettled::of(self, table, &plan),
                &mut effects,
            )?;
        }
        for ((entry, append), index) in entries.iter().zip(&effects.appends).zip(&effects.indexes) {
            if matches!(append.action, Action::Rows(_)) {
                effects.gone.extend(entry.gone.iter().map(|row| (append.part, row, *index)));
            }
        }
        Ok(effects)
    }

    /// Leaves only those rows in the appends that are inserted, and adds the rows that they replace.
    fn resolve_conflicts(
        &self,
        physical: &PhysicalTable,
        entries: &[RewriteEntry],
        unsettled: &Unsettled,
        effects: &mut Effects,
    ) -> Result<(), Fault> {
        let table = &physical.definition;
        let columns = effects.appends.iter_mut().map(|append| key_columns(new_rows(append)?, physical));
        let columns = columns.collect::<Result<Vec<_>, Fault>>()?;
        let Some(first) = columns.first() else { return Ok(()) };
        let all = concat_batches(first.schema_ref(), &columns)?;
        let keys = columns.iter().map(PrimaryKeys::new).collect::<Result<Vec<_>, _>>()?;

        // Rows that are replaced in any case need not be found first. Only conflicts, padding and tombstones need their ids.
        let replaces = |entry: &RewriteEntry| {
            entry.on_conflict == Some(OnConflict::Replace)
                && entry.gone.rows() == 0
                && !unsettled.has_others(&entry.append)
        };
        let mut holders: BTreeMap<PartitionId, KeyHolders<'_>> = BTreeMap::new();
        if entries.iter().all(replaces)
            && past::can_move(all.num_rows(), table.columns.len() + HIDDEN_COLUMNS.len())
            && !self.catalog.learned.pads.are_in(table.id)
            && !self.held_by_deleting(table.id, 2 * all.num_rows() as u64)?.1
        {
            let writes =
                columns.iter().zip(&effects.indexes).flat_map(|(keys, index)| repeat_n(*index, keys.num_rows()));
            effects.replaced_keys = Some((all, writes.collect()));
        } else {
            let since = unsettled.since().filter(|_| self.catalog.learned.has_past(table.id));
            let (_, (found, deleted)) = self.write_entries(&effects.appends, None, |connection, _, _| {
                let deleted =
                    since.map(|since| stored_keys::find_deleted(connection, table, &all, since)).transpose()?;
                Ok((stored_keys::find(connection, table, &all)?, deleted.unwrap_or_default()))
            })?;
            let keys =
                entries.iter().zip(&keys).flat_map(|(entry, keys)| keys.iter().map(|key| (entry.append.part, key)));
            let keys: Vec<_> = keys.collect();
            for ((part, key), row) in keys.iter().zip(found).filter_map(|(key, row)| Some((*key, row?))) {
                holders.entry(part).or_default().stored(key, row);
            }
            for ((part, key), deleted_by) in deleted.into_iter().map(|(position, write)| (keys[position], write)) {
                holders.entry(part).or_default().stored_past(key, deleted_by);
            }
        }
        for (((entry, keys), append), index) in
            entries.iter().zip(&keys).zip(&mut effects.appends).zip(&effects.indexes)
        {
            let (action, holders) = (entry.on_conflict.unwrap_or_default(), holders.entry(append.part).or_default());
            if let Some(holder) = unsettled.other_writer(append, || holders.writes(keys, &entry.gone)) {
                append.action = Action::Blocked(holder);
                continue;
            }
            match holders.decide(*index, keys, &entry.gone, action) {
                Verdict::Duplicate(row) => append.action = Action::KeysChecked { duplicate: Some(row) },
                Verdict::Free => append.action = Action::KeysChecked { duplicate: None },
                Verdict::Write { kept, replaced } => {
                    effects.gone.extend(replaced.into_iter().map(|row| (append.part, row, *index)));
                    retain(new_rows(append)?, kept, physical)?;
                }
            }
        }
        Ok(())
    }

    /// The bytes that DuckDB holds until the next checkpoint if rows in at most so many blocks are deleted, and whether
    /// they are too many for one transaction. In that case, the rows get tombstones, and are deleted in several.
    fn held_by_deleting(&self, table: TableId, blocks: u64) -> Result<(u64, bool), Fault> {
        let shared = &self.shared;
        let is_large = |held: u64| shared.may_split() && held > shared.options.memory_bytes / 4;
        let held = blocks * BLOCK_BYTES;
        if !is_large(held) {
            return Ok((held, false));
        }
        let Some(rows) = shared.with_retries(|| rows_of(&self.connection, table))? else { return Ok((held, true)) };
        // Some row groups are not full, so a change may take four times as much.
        let whole_table = 2 * (rows / shared.row_group_rows() + 2) * BLOCK_BYTES;
        let held = held.min(whole_table);
        Ok((held, is_large(held)))
    }
}

fn new_rows(append: &mut DecodedEntry) -> Result<&mut EncodedRows, Fault> {
    let Action::Rows(rows) = &mut append.action else { return Err(no_outcome()) };
    rows.parts.first_mut().map(|part| &mut part.rows).ok_or_else(no_outcome)
}

fn key_columns(rows: &EncodedRows, physical: &PhysicalTable) -> Result<RecordBatch, Fault> {
    let positions = physical.layout(rows.version).definition.primary_key_positions();
    if positions.is_empty() {
        return Err(Fault::Statement(format!("table {} has no primary key", physical.definition.id)));
    }
    Ok(rows.read(physical).map_err(Fault::Statement)?.project(&positions)?)
}

fn retain(rows: &mut EncodedRows, kept: Vec<bool>, physical: &PhysicalTable) -> Result<(), Fault> {
    if kept.contains(&false) {
        let left = filter_record_batch(&rows.read(physical).map_err(Fault::Statement)?, &BooleanArray::from(kept))?;
        rows.data = batch::encode(&left).map_err(|error| Fault::Statement(error.to_string()))?;
        rows.count = left.num_rows() as u32;
    }
    Ok(())
}

/// Whether the entry is to be applied: its idempotency key is new, and its table exists.
fn is_accepted(plan: &TransactionPlan) -> bool {
    match plan.outcomes.as_slice() {
        [ApplyOutcome::Parts(parts)] => matches!(parts.as_slice(), [PartOutcome::Written { .. }]),
        _ => false,
    }
}

/// The most blocks that DuckDB holds for these deleted rows. Rows of the same entry are stored together, or
/// sorted within the runs of compaction.
fn most_listed_blocks(gone: &[ListedRow], run_groups: u64) -> u64 {
    let entries = gone.chunk_by(|(part, (entry, _), _), next| (*part, *entry) == (next.0, next.1.0));
    entries.map(|rows| rows.len() as u64).map(|rows| rows.clamp(2, 2 * run_groups) + rows / 2_048).sum()
}

fn most_span_blocks(gone: &RowIds, run_groups: u64) -> u64 {
    let spans = gone.spans().iter().map(|span| {
        let rows = u64::from(span.rows);
        ((span.last - span.first).min(rows) + 1) * 2 * run_groups + rows / 2_048
    });
    spans.sum()
}

/// The number of rows in the table. None while a checkpoint re-attaches the file, since there are no tables then.
fn rows_of(connection: &Connection, table: TableId) -> Result<Option<u64>, Fault> {
    const SIZE: &str = "SELECT max(estimated_size)::UBIGINT FROM duckdb_tables()
                        WHERE database_name = 'store' AND table_name = ?";
    Ok(connection.query_row(SIZE, [table.physical_name()], |row| row.get(0))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_no_known_size_while_the_file_is_not_attached() {
        let (connection, table) = (Connection::open_in_memory().unwrap(), TableId(1));
        assert_eq!(rows_of(&connection, table).unwrap(), None);
        let made = format!("ATTACH ':memory:' AS store; CREATE TABLE store.{} (a INTEGER)", table.physical_name());
        connection.execute_batch(&made).unwrap();
        assert_eq!(rows_of(&connection, table).unwrap(), Some(0));
    }
}
