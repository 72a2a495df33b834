//! The SQL for a table's changes. A row was inserted by the write in its `_idx`, and deleted by that in its `_del`. A
//! write without a slot commits at its own stamp, and the others with their transactions.

use raftduck_model::time_travel::{CHANGE_TYPE, COMMIT_TIMESTAMP, Origin, POSITION, PastRows};
use raftduck_model::{Slot, Stamp, Table};
use raftduck_txn::{CommittedSpan, TableSnapshot};

use crate::scan::Scan;
use crate::table_rows::STORED_COLUMNS;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Changes {
    origin: Origin,
    /// Without it, each row of the snapshot counts as inserted.
    pub after: Option<Stamp>,
    until: Stamp,
    /// No write up to this stamp has committed between the two.
    settled: Stamp,
    /// The text of a list. DuckDB casts it many times faster than it parses as many constants.
    commits: String,
}

impl Changes {
    /// None if the table is not one of changes.
    pub(crate) fn new(table: &Table, snapshot: &TableSnapshot) -> Option<Self> {
        let PastRows::Changes { after, origin } = table.time_travel?.rows else { return None };
        let firsts = snapshot.commits.iter().map(|commit| commit.span.first.previous());
        let settled = firsts.fold(after.unwrap_or_default(), Stamp::min);
        let mut commits = String::new();
        for CommittedSpan { span, stamp } in &snapshot.commits {
            let (low, high) = (span.first.row_index(span.slot), span.last.row_index(span.slot));
            commits +=
                &format!("{}[{},{low},{high},{stamp}]", if commits.is_empty() { "" } else { "," }, span.partition);
        }
        Some(Self { origin, after, until: snapshot.visibility.stamp, settled, commits })
    }

    /// The snapshot's `rows` as changes. When they were committed is not known.
    pub(crate) fn of_snapshot(&self, rows: &Scan) -> Scan {
        let position = self.origin.position_sql(&self.until.to_string());
        rows.project(format!(
            "{STORED_COLUMNS}, 'insert' AS {CHANGE_TYPE}, NULL::TIMESTAMPTZ AS {COMMIT_TIMESTAMP}, {position} AS {POSITION}"
        ))
    }

    /// No earlier write is among the changes.
    pub(crate) fn first_write(&self) -> u64 {
        self.settled.last_row_index() + 1
    }

    /// The changes after a stamp. `past` has the rows that were deleted from [`Self::first_write`] on.
    pub(crate) fn since(&self, after: Stamp, live: &Scan, past: Option<&Scan>) -> Scan {
        let Self { origin, until, settled, commits, .. } = self;
        let (low, high, slots) = (settled.last_row_index(), until.last_row_index(), Slot::MAX.0);
        // `_other` is the write that has inserted a deleted row, and the reverse.
        let writes = |kind: &str, write: &str, other: &str, rows: &Scan| {
            let rows = rows.clone().filter(format!("{write} > {low} AND {write} <= {high}"));
            rows.select(format!("{STORED_COLUMNS}, '{kind}' AS {CHANGE_TYPE}, {write} AS _write, {other} AS _other"))
        };
        let mut all = vec![writes("insert", "_idx", "NULL::UBIGINT", live)];
        all.extend(
            past.iter()
                .flat_map(|past| [writes("insert", "_idx", "_del", past), writes("delete", "_del", "_idx", past)]),
        );
        let is_of_commit =
            |write: &str| format!("({write} & {slots}) = (txn.low & {slots}) AND {write} BETWEEN txn.low AND txn.high");
        let (all, is_write, is_other) = (all.join(" UNION ALL "), is_of_commit("_write"), is_of_commit("_other"));
        let (position, tick) = (origin.position_sql("_commit"), Stamp(1).unix_micros());
        let first_of_tick = Stamp(1).row_index(Slot::NONE);
        Scan::of(format!(
            "(SELECT {STORED_COLUMNS}, {CHANGE_TYPE}, make_timestamptz(_commit::BIGINT * {tick}) AS {COMMIT_TIMESTAMP},
                     {position} AS {POSITION}
              FROM (SELECT writes.*,
                           CASE WHEN (_write & {slots}) = 0 THEN _write // {first_of_tick} ELSE txn.stamp END AS _commit
                    FROM ({all}) AS writes
                    LEFT JOIN (SELECT it[1] AS part, it[2] AS low, it[3] AS high, it[4] AS stamp
                               FROM (SELECT unnest('[{commits}]'::UBIGINT[][]) AS it)) AS txn
                           ON txn.part = _part AND {is_write}
                    WHERE (_other = _write OR {is_other}) IS NOT TRUE)
              WHERE _commit > {after})"
        ))
    }
}
