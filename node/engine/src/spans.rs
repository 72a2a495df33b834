//! Deletes many rows by hiding them. A hidden row stays in its physical table, but counts as a row of the past table.
//!
//! That is one store's choice, which no log or snapshot shows: another replica may have moved the same rows. A span gains no
//! rows, because all writes within it were settled, and its rows were counted with those that a rollback could bring back.

use std::collections::BTreeMap;
use std::sync::Arc;

use duckdb::{Connection, params};
use parking_lot::Mutex;
use raftduck_duckdb::Fault;
use raftduck_model::{PartitionId, Stamp, TableId};

use crate::apply::aliases::Aliases;
use crate::ranges::Ranges;

/// The [`HiddenSpan::deleted_by`] of rows that no snapshot has any more. Every snapshot sees that write.
const EXPIRED: u64 = 0;

pub(crate) const TABLE: &str = "CREATE TABLE IF NOT EXISTS store.main.spans (
    part UINTEGER, table_id UINTEGER, first UBIGINT, last UBIGINT, del UBIGINT);";

/// A partition's rows with an `_idx` from `first` to `last`. A row in several spans was deleted by the earliest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct HiddenSpan {
    pub part: PartitionId,
    pub first: u64,
    pub last: u64,
    /// The `_del` of its rows.
    pub deleted_by: u64,
}

impl HiddenSpan {
    pub(crate) fn is_expired(&self) -> bool {
        self.deleted_by == EXPIRED
    }
}

/// The spans of each table that has any, in the order of their deletions.
pub(crate) type SpansByTable = BTreeMap<TableId, Arc<[HiddenSpan]>>;

/// A copy of the table `spans`: see [`crate::store::shared::Shared::commit_spans`].
#[derive(Default)]
pub(crate) struct HiddenSpans(pub Mutex<SpansByTable>);

impl HiddenSpans {
    pub(crate) fn of(&self, table: TableId) -> Arc<[HiddenSpan]> {
        self.0.lock().get(&table).cloned().unwrap_or_default()
    }

    /// The first table with expired spans, and their `_idx` in each partition.
    pub(crate) fn expired(&self) -> Option<(TableId, BTreeMap<PartitionId, Ranges>)> {
        let all = self.0.lock();
        let (table, spans) = all.iter().find(|(_, spans)| spans.first().is_some_and(HiddenSpan::is_expired))?;
        let mut expired = BTreeMap::<PartitionId, Ranges>::new();
        for span in spans.iter().take_while(|span| span.is_expired()) {
            expired.entry(span.part).or_default().insert(span.first..=span.last);
        }
        Some((*table, expired))
    }
}

pub(crate) fn read(connection: &Connection) -> Result<SpansByTable, Fault> {
    let mut statement =
        connection.prepare("SELECT table_id, part, first, last, del FROM store.main.spans ORDER BY del")?;
    let mut all = BTreeMap::<TableId, Vec<HiddenSpan>>::new();
    for row in statement.query_map([], |row| row.try_into())? {
        let (table, part, first, last, deleted_by) = row?;
        all.entry(TableId(table)).or_default().push(HiddenSpan { part: PartitionId(part), first, last, deleted_by });
    }
    Ok(all.into_iter().map(|(table, spans)| (table, spans.into())).collect())
}

pub(crate) fn insert(connection: &Connection, table: TableId, span: &HiddenSpan) -> Result<(), Fault> {
    let values = params![span.part.0, table.0, span.first, span.last, span.deleted_by];
    connection.execute("INSERT INTO store.main.spans VALUES (?, ?, ?, ?, ?)", values)?;
    Ok(())
}

/// Deletes the table's spans that meet a condition on the columns `part` and `del`.
pub(crate) fn delete(connection: &Connection, table: TableId, condition: &str) -> Result<(), Fault> {
    connection.execute(&format!("DELETE FROM store.main.spans WHERE table_id = {} AND {condition}", table.0), [])?;
    Ok(())
}

/// Call it in the transaction that finds their rows gone.
pub(crate) fn delete_expired(connection: &Connection, table: TableId) -> Result<(), Fault> {
    delete(connection, table, &format!("del = {EXPIRED}"))
}

/// Marks those that were deleted up to a stamp.
pub(crate) fn expire(connection: &Connection, part: PartitionId, table: TableId, stamp: Stamp) -> Result<(), Fault> {
    let due = format!("part = {part} AND del > {EXPIRED} AND del <= {}", stamp.last_row_index());
    let marked =
        format!("SELECT * REPLACE ({EXPIRED} AS del) FROM store.main.spans WHERE table_id = {} AND {due}", table.0);
    connection.execute(&format!("INSERT INTO store.main.spans {marked}"), [])?;
    delete(connection, table, &due)
}

/// The same rows in spans that do not overlap, sorted by partition and `_idx`.
pub(crate) fn disjoint(spans: &[HiddenSpan]) -> Vec<HiddenSpan> {
    let (mut covered, mut pieces) = (BTreeMap::<PartitionId, Ranges>::new(), Vec::new());
    for span in spans {
        let new = covered.entry(span.part).or_default().insert(span.first..=span.last);
        pieces.extend(new.into_iter().map(|range| HiddenSpan { first: *range.start(), last: *range.end(), ..*span }));
    }
    pieces.sort_unstable_by_key(|piece| (piece.part, piece.first));
    pieces
}

/// The SQL for the `_del` of a row in one of these [`disjoint`] spans. It halves them, since a retention leaves many.
pub(crate) fn deleted_by(pieces: &[HiddenSpan], aliases: &Aliases) -> String {
    fn search(pieces: &[HiddenSpan]) -> String {
        match pieces.split_at(pieces.len() / 2) {
            (_, []) => "NULL".to_owned(),
            ([], [only, ..]) => only.deleted_by.to_string(),
            (lower, upper) => {
                format!("CASE WHEN _idx < {} THEN {} ELSE {} END", upper[0].first, search(lower), search(upper))
            }
        }
    }
    let by_part = pieces.chunk_by(|one, next| one.part == next.part);
    let cases = by_part.map(|pieces| format!(" WHEN {} THEN {}", aliases.rows_of(pieces[0].part), search(pieces)));
    format!("(CASE{} END)", String::from_iter(cases))
}
