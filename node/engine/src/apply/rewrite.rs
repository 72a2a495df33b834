//! Applies an UPDATE or DELETE: an entry that deletes rows and may insert others in their place. It gets its own
//! transaction.
//!
//! The gateway read the rows before it proposed the entry. If one of them no longer exists, another statement has
//! changed it, and this entry changes nothing. So no update is lost.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use duckdb::{Connection, params};
use raftduck_model::{Append, LogId, LogIndex, LogTime, PartitionId, Rewrite, RowIds, RowRange, TableId};

use super::{Applier, no_outcome};
use crate::apply::decode::{self, Action};
use crate::apply::padding;
use crate::apply::plan::{DecodedEntry, TransactionPlan};
use crate::apply::reply::{ApplyOutcome, PartOutcome};
use crate::apply::sweep::HAS_TOMBSTONE;
use crate::apply::write;
use crate::fault::Fault;
use crate::store::options::BLOCK_BYTES;

impl Applier {
    /// Applies the entry. The outcome is that of the inserted part, or the refusal of the whole entry.
    pub(super) fn rewrite(
        &mut self,
        part: PartitionId,
        id: LogId,
        rewrite: Rewrite,
        time: LogTime,
    ) -> Result<ApplyOutcome, Fault> {
        let Rewrite { table, version, part: sent, gone } = rewrite;
        let action = decode::append(&self.catalog, part, Append { table, version, parts: vec![sent] });
        let entry = DecodedEntry { part, id, time, action };
        let plan = self.plan(std::slice::from_ref(&entry));
        if !is_accepted(&plan) {
            return self.commit_one(entry);
        }
        let mut are_there = true;
        let shared = Arc::clone(&self.shared);
        let (held, is_large) = self.held_by_deleting(table, &gone)?;
        let written = self.write_entries(std::slice::from_ref(&entry), None, |connection, catalog, journal| {
            let ((), committed) = shared.commit(connection, || {
                let delete = if is_large { write_tombstones } else { delete };
                are_there = delete(connection, part, table, &gone)? == gone.rows();
                if !are_there {
                    return Err(Fault::Statement(
                        "rows that this entry deletes no longer exist, or have changed".into(),
                    ));
                }
                if !is_large && catalog.learned.pads.are_in(table) {
                    delete(connection, padding::partition_of(part), table, &gone)?;
                }
                write::insert(connection, catalog, &plan)?;
                shared.check_memory(connection, plan.bytes())
            })?;
            journal.note(&plan);
            Ok(committed)
        });
        match written {
            Ok((_, committed)) => {
                // Record the change here, since the plan does not include the deleted rows.
                self.shared.partitions.get(part).0.changes.lock().note(table, LogIndex(id.index));
                if is_large {
                    *self.shared.tombstones.lock() = Some((part, table));
                } else {
                    self.shared.uncheckpointed.fetch_add(held, Relaxed);
                }
                let outcome = self.publish(plan).pop();
                drop(committed);
                self.shared.checkpoints.note(&self.shared.options, 0, gone.rows() as u64);
                self.sweep_tombstones()?;
                outcome.ok_or_else(no_outcome)
            }
            Err(Fault::Statement(reason)) => {
                if are_there {
                    tracing::error!(%part, entry = %id, %reason, "a committed entry cannot be applied");
                }
                self.commit_one(DecodedEntry { part, id, time, action: Action::Rejected(reason) })
            }
            Err(fault) => Err(fault),
        }
    }

    /// The bytes that DuckDB holds until the next checkpoint if these rows are deleted, and whether they are too many
    /// for one transaction. In that case, the rows get tombstones, and are deleted in several transactions.
    fn held_by_deleting(&self, table: TableId, gone: &RowIds) -> Result<(u64, bool), Fault> {
        let shared = &self.shared;
        let is_large = |held: u64| shared.may_split() && held > shared.options.memory_bytes / 4;
        let held = most_blocks(gone) * BLOCK_BYTES;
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

/// Whether the entry is to be applied: its idempotency key is new, and its table exists.
fn is_accepted(plan: &TransactionPlan) -> bool {
    match plan.outcomes.as_slice() {
        [ApplyOutcome::Parts(parts)] => matches!(parts.as_slice(), [PartOutcome::Written { .. }]),
        _ => false,
    }
}

/// The most blocks that DuckDB holds for these deleted rows. Rows of the same entry are stored together.
fn most_blocks(gone: &RowIds) -> u64 {
    let entries = gone.runs().chunk_by(|one, next| one.index == next.index).count();
    (2 * entries + gone.rows() / 2_048) as u64
}

/// The number of rows in the table. None while a checkpoint re-attaches the file, since there are no tables then.
fn rows_of(connection: &Connection, table: TableId) -> Result<Option<u64>, Fault> {
    const SIZE: &str = "SELECT max(estimated_size)::UBIGINT FROM duckdb_tables()
                        WHERE database_name = 'store' AND table_name = ?";
    Ok(connection.query_row(SIZE, [table.physical_name()], |row| row.get(0))?)
}

/// The SQL that turns the texts of [`lists`] back into rows.
const ROWS: &str = "
    SELECT idx, unnest(range(first, last + 1)) AS ord FROM (
        SELECT unnest(CAST(string_split(?, ',') AS UBIGINT[])) AS idx,
               unnest(CAST(string_split(?, ',') AS BIGINT[])) AS first,
               unnest(CAST(string_split(?, ',') AS BIGINT[])) AS last)";

/// The entry, first row and last row of each run, as three texts. DuckDB parses one long text much faster than many
/// constants.
fn lists(gone: &RowIds) -> [String; 3] {
    let list =
        |of: fn(&RowRange) -> u64| gone.runs().iter().map(|run| of(run).to_string()).collect::<Vec<_>>().join(",");
    [list(|run| run.index), list(|run| run.first.into()), list(|run| run.last.into())]
}

/// Writes a tombstone for each row, and returns how many of the rows exist. They are deleted later: see
/// [`Applier::sweep_tombstones`].
fn write_tombstones(connection: &Connection, part: PartitionId, table: TableId, gone: &RowIds) -> Result<usize, Fault> {
    let insert = format!("INSERT INTO store.main.gone SELECT {}, {}, * FROM ({ROWS})", part.0, table.0);
    connection.execute(&insert, lists(gone))?;
    let (table, part) = (table.physical_name(), part.0);
    let count = format!("SELECT count(*) FROM store.main.{table} WHERE _part = {part} AND {HAS_TOMBSTONE}");
    Ok(connection.query_row(&count, [], |row| row.get::<_, u64>(0))? as usize)
}

/// Deletes the rows, and returns how many existed.
fn delete(connection: &Connection, part: PartitionId, table: TableId, gone: &RowIds) -> Result<usize, Fault> {
    let (Some(first), Some(last)) = (gone.runs().first(), gone.runs().last()) else { return Ok(0) };
    let delete = format!(
        "DELETE FROM store.main.{} USING ({ROWS}) AS gone
         WHERE _part = ? AND _idx BETWEEN ? AND ? AND _idx = gone.idx AND _ord = gone.ord",
        table.physical_name()
    );
    let [entries, firsts, lasts] = lists(gone);
    Ok(connection.execute(&delete, params![entries, firsts, lasts, part.0, first.index, last.index])?)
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
