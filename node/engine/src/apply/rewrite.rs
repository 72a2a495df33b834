//! Plans the entries whose outcome depends on a table's rows: those that delete rows and may insert others in their place,
//! and all that write to a table with a primary key. Such entries of one table share their statements.
//!
//! The gateway read the rows to delete before it proposed the entry. If one of them no longer exists, another statement
//! has changed it, and the entry changes nothing. So no update is lost.

mod deletion;
mod key_check;
mod sort_hint;
mod table_rewrite;
mod unsettled;

use std::collections::BTreeMap;
use std::sync::Arc;

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::instance::BLOCK_BYTES;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::tier::TierChange;
use raftduck_model::{EntrySpan, Feature, KeyDigest, LogIndex, PartitionId, RowIds, Stamp, Table, TableId};
use raftduck_txn::Effect;

use self::deletion::{Deletion, ListedRow};
use self::key_check::Replaced;
use self::sort_hint::SortHint;
use self::table_rewrite::TableRewrite;
use self::unsettled::Unsettled;
use super::Applier;
use crate::apply::catalog::PhysicalTable;
use crate::apply::decode::{Action, AppendRows, RowChange};
use crate::apply::plan::{DecodedEntry, TransactionPlan};
use crate::apply::reply::{ApplyOutcome, PartOutcome};
use crate::past;
use crate::spans::HiddenSpan;
use crate::store::layout::Compaction;
use crate::write_buffer::Scope;

pub(super) const OVERTAKEN: &str = "rows that this entry deletes no longer exist, or have changed";
/// So many rows of spans bring the next checkpoint as much closer as one other row. A restart deletes them that much faster.
pub(super) const SPAN_DISCOUNT: usize = 64;
/// The most separate ranges of a table's hidden rows in one partition.
const MAX_HIDDEN_RANGES: usize = 32;
/// The same for short ranges beside a floor, such as old rows that arrived late.
const MAX_SHORT_RANGES: usize = 4;

/// A rewrite that is to be applied: its idempotency key is new, its table exists, and the ledger takes it.
struct Write {
    /// Its place among the transaction's entries.
    position: usize,
    /// The check of its keys may change the action.
    entry: DecodedEntry,
    change: Arc<RowChange>,
    /// Its `_idx`.
    index: u64,
    unsettled: Unsettled,
    /// See [`TransactionPlan::last_deletions`].
    last_deletion: Option<Stamp>,
    /// See [`TransactionPlan::moved_rows`].
    moved_rows: Option<usize>,
}

impl Write {
    fn takes_effect(&self) -> bool {
        matches!(self.entry.action, Action::Rows(_))
    }

    /// Whether its spans surely have the rows that the gateway has counted. It has seen all writes up to their end.
    fn has_intact_spans(&self) -> bool {
        let end = self.change.gone.spans().last().map(|span| Stamp::of_row(span.last).0);
        self.last_deletion.zip(end).is_some_and(|(deleted, end)| deleted <= end)
    }
}

impl Applier {
    /// The plan of a transaction once the keys of its rewrites are checked, and what these delete from each table.
    pub(super) fn plan_rewrites(
        &mut self,
        entries: &[DecodedEntry],
    ) -> Result<(TransactionPlan, Vec<TableRewrite>), Fault> {
        let mut assumed = self.plan(entries);
        let tables = accepted_writes(entries, &assumed);
        if tables.is_empty() {
            return Ok((assumed, Vec::new()));
        }
        let (mut decided, mut rewrites, mut positions) = (entries.to_vec(), Vec::new(), Vec::new());
        for (table, mut writes) in tables {
            if self.compactor.is_moving(table) {
                self.finish_relocation()?;
            }
            writes.iter().try_for_each(|write| self.flush(Scope::Rows(table, write.entry.part)))?;
            let replaced = self.check_keys(self.physical_table(table)?, entries, &mut writes)?;
            rewrites.push(self.table_rewrite(table, &writes, replaced)?);
            for Write { position, entry, .. } in writes {
                decided[position] = entry;
                positions.push(position);
            }
        }
        let is_large = rewrites.iter().any(|it| it.is_large) || self.is_large(rewrites.iter().map(|it| it.held).sum());
        if is_large && entries.len() > 1 {
            return Err(Fault::Statement("they delete too many rows for one transaction".into()));
        }
        // Only the check of keys changes entries.
        if entries.iter().filter_map(|entry| entry.change.as_ref()).all(|change| change.on_conflict.is_none()) {
            return Ok((assumed, rewrites));
        }
        let plan = self.plan(&decided);
        // A write that takes no effect leaves its idempotency key to later entries.
        for position in positions {
            if is_written(&plan.outcomes[position]) || !matches!(decided[position].action, Action::Rows(_)) {
                assumed.outcomes[position] = plan.outcomes[position].clone();
            }
        }
        if assumed.outcomes != plan.outcomes {
            return Err(Fault::Statement("they depend on each other's outcomes".into()));
        }
        Ok((plan, rewrites))
    }

    /// Deletes the rows that an entry moves to a file. It has no ledger, so they do not go to the past table.
    pub(super) fn offload(&self, entry: &DecodedEntry, change: &TierChange) -> Result<TableRewrite, Fault> {
        let (table, gone) = (change.table, change.offloaded.clone());
        let write = Write {
            position: 0,
            entry: DecodedEntry { action: Action::Rows(AppendRows { table, parts: Vec::new() }), ..entry.clone() },
            change: Arc::new(RowChange { request: KeyDigest::default(), gone, on_conflict: None }),
            index: entry.id.index,
            unsettled: Unsettled::default(),
            last_deletion: None,
            moved_rows: Some(0),
        };
        self.table_rewrite(table, &[write], Replaced::default())
    }

    fn table_rewrite(&self, table: TableId, writes: &[Write], replaced: Replaced) -> Result<TableRewrite, Fault> {
        let (physical, Replaced { keys, rows: mut gone }) = (self.physical_table(table)?, replaced);
        let writes: Vec<&Write> = writes.iter().filter(|write| write.takes_effect()).collect();
        for Write { entry, change, index, .. } in &writes {
            gone.extend(change.gone.iter().map(|row| (entry.part, row, *index)));
        }
        // A row that two entries delete counts twice, so the transaction fails.
        let listed = gone.len();
        gone.sort_unstable();
        gone.dedup_by_key(|(part, row, _)| (*part, *row));
        let by_key = keys.as_ref().map_or(0, |(sought, _)| 2 * sought.keys.num_rows() as u64);
        let run_groups = self.shared.layout(&physical.definition).groups;
        let (mut blocks, mut spanned) = (by_key + most_listed_blocks(&gone, run_groups), 0);
        let (mut deletions, mut hidden, mut counted) =
            (self.listed_deletions(physical, &gone, &writes)?, Vec::new(), Vec::new());
        for write @ Write { entry, change, index, .. } in &writes {
            let Some(deletion) = Deletion::of_spans(&self.shared, table, entry.part, &change.gone, *index) else {
                continue;
            };
            let local = write.moved_rows.and_then(|moved| change.gone.rows().checked_sub(moved));
            let local = local.ok_or_else(|| Fault::Statement(OVERTAKEN.into()))?;
            spanned += local;
            if entry.ledger.is_some() && self.may_hide(table, entry.part, &change.gone) {
                let span =
                    |&EntrySpan { first, last, .. }| HiddenSpan { part: entry.part, first, last, deleted_by: *index };
                hidden.extend(change.gone.spans().iter().map(span));
                if write.has_intact_spans() {
                    spanned -= local;
                } else {
                    counted.push(deletion);
                }
                continue;
            }
            let mut estimate = most_span_blocks(&change.gone, run_groups);
            // Counting takes as long as deleting, but less than tombstones.
            if self.held_by_deleting(table, estimate)?.1 {
                estimate =
                    2 * self.write(|connection, _, _| deletion.row_groups(connection, self.shared.row_group_rows()))?;
            }
            blocks += estimate;
            deletions.push((deletion, None));
        }
        let (held, is_large) = self.held_by_deleting(table, blocks)?;
        let deletes = !deletions.is_empty() || !hidden.is_empty() || keys.is_some();
        let has_past = deletes && writes.iter().all(|write| write.entry.ledger.is_some());
        if has_past {
            self.create_past(table)?;
        }
        Ok(TableRewrite {
            definition: Arc::clone(&physical.definition),
            has_past,
            entries: writes.iter().map(|write| (write.entry.part, LogIndex(write.entry.id.index))).collect(),
            keys,
            deletions,
            hidden,
            counted,
            listed,
            spanned,
            replaced: 0,
            held,
            is_large,
        })
    }

    /// Whether to hide spans instead of moving their rows. The first range makes every scan read `_idx`, and
    /// each further one costs it a little.
    fn may_hide(&self, table: TableId, part: PartitionId, gone: &RowIds) -> bool {
        let shared = &self.shared;
        let mut ranges = shared.table_rows(table, [part]).hidden().remove(&part).unwrap_or_default();
        let before = ranges.len();
        gone.spans().iter().for_each(|span| drop(ranges.insert(span.first..=span.last)));
        let is_long = gone.rows() as u64 >= shared.row_group_rows() || shared.options.compaction == Compaction::Eager;
        let most = match (is_long, ranges.floor()) {
            (true, _) => MAX_HIDDEN_RANGES,
            (false, 0) => 0,
            (false, _) => MAX_SHORT_RANGES,
        };
        Feature::HiddenSpans.is_at(shared.schemas.level()) && ranges.len() <= most.max(before)
    }

    /// One for each partition that has a hint, and one for all others.
    fn listed_deletions(
        &self,
        physical: &PhysicalTable,
        gone: &[ListedRow],
        writes: &[&Write],
    ) -> Result<Vec<(Deletion, Option<SortHint>)>, Fault> {
        let (table, mut deletions, mut others) = (physical.definition.id, Vec::new(), Vec::new());
        for rows in gone.chunk_by(|one, next| one.0 == next.0) {
            match self.sort_hint(physical, rows[0].0, writes) {
                Some(hint) => {
                    deletions.extend(Deletion::of_listed(&self.shared, table, rows)?.map(|it| (it, Some(hint))))
                }
                None => others.extend_from_slice(rows),
            }
        }
        deletions.extend(Deletion::of_listed(&self.shared, table, &others)?.map(|it| (it, None)));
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

    fn sort_hint(&self, physical: &PhysicalTable, part: PartitionId, writes: &[&Write]) -> Option<SortHint> {
        let column = *self.shared.sort_keys.lock().get(&physical.definition.id)?.first()?;
        let replacements = writes.iter().filter_map(|write| match &write.entry.action {
            Action::Rows(rows) if write.entry.part == part => Some(&rows.parts.first()?.rows),
            _ => None,
        });
        SortHint::of(replacements, physical, column)
    }

    pub(super) fn physical_table(&self, table: TableId) -> Result<&PhysicalTable, Fault> {
        let damaged = || Fault::Storage(format!("table {table} is missing from the file, which is damaged"));
        self.catalog.physical(table).ok_or_else(damaged)
    }

    /// The bytes that DuckDB holds until the next checkpoint if rows in at most so many blocks are deleted, and whether
    /// they are too many for one transaction. In that case, the rows get tombstones, and are deleted in several.
    fn held_by_deleting(&self, table: TableId, blocks: u64) -> Result<(u64, bool), Fault> {
        let shared = &self.shared;
        let held = blocks * BLOCK_BYTES;
        if !self.is_large(held) {
            return Ok((held, false));
        }
        let Some(rows) = shared.with_retries(|| rows_of(&self.connection, table))? else { return Ok((held, true)) };
        // Some row groups are not full, so a change may take four times as much.
        let whole_table = 2 * (rows / shared.row_group_rows() + 2) * BLOCK_BYTES;
        let held = held.min(whole_table);
        Ok((held, self.is_large(held)))
    }

    fn is_large(&self, held: u64) -> bool {
        self.shared.may_split() && held > self.shared.options.memory_bytes / 4
    }
}

fn accepted_writes(entries: &[DecodedEntry], plan: &TransactionPlan) -> BTreeMap<TableId, Vec<Write>> {
    let mut tables = BTreeMap::<TableId, Vec<Write>>::new();
    for (position, entry) in entries.iter().enumerate() {
        let (Some(change), Some(table)) = (&entry.change, entry.action.table()) else { continue };
        let index = match &plan.effects[position] {
            Effect::Write(indexes) => indexes.first().copied().flatten(),
            _ => Some(entry.id.index),
        };
        if let Some(index) = index.filter(|_| is_written(&plan.outcomes[position])) {
            let (entry, change, unsettled) = (entry.clone(), Arc::clone(change), Unsettled::of(plan, position, entry));
            let last_deletion = plan.last_deletions.get(&position).copied();
            let moved_rows = plan.moved_rows.get(&position).copied().unwrap_or(Some(0));
            let write = Write { position, entry, change, index, unsettled, last_deletion, moved_rows };
            tables.entry(table).or_default().push(write);
        }
    }
    tables
}

fn is_written(outcome: &ApplyOutcome) -> bool {
    matches!(outcome, ApplyOutcome::Parts(parts) if matches!(parts.as_slice(), [PartOutcome::Written { .. }]))
}

fn stored_columns(table: &Table) -> usize {
    table.columns.len() + HIDDEN_COLUMNS.len()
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
