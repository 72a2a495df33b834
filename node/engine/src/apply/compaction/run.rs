//! Finds and moves a run: rows of one partition that follow each other in its log. A complete run fills whole row
//! groups, since DuckDB would merge one that is not full with those of other partitions.

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::table::HIDDEN_BYTES;
use raftduck_model::{ColumnType, LogIndex, PartitionId, Table};

use crate::apply::catalog::physical_column;
use crate::apply::conflicts::RowId;
use crate::apply::padding;
use crate::apply::write::move_to_end;

/// The most memory that a value of fixed size takes, or that another takes besides its content.
const VALUE_BYTES: usize = 16;

/// A partition's rows in a physical table, from one of them up to the entry `applied`.
pub(super) struct Tail<'a> {
    pub connection: &'a Connection,
    pub table: &'a Table,
    pub part: PartitionId,
    pub first: RowId,
    pub applied: LogIndex,
    /// The rows of a full row group in the file.
    pub stored_group_rows: u64,
    /// The row groups of a complete run.
    pub run_groups: u64,
}

/// The first rows of a [`Tail`].
#[derive(Clone, Copy)]
pub(super) struct Run {
    pub last: RowId,
    pub rows: u64,
    pub bytes: u64,
    /// About how many row groups have some of the rows now.
    pub source_groups: u64,
    /// DuckDB's lowest and highest row id among them. A checkpoint may change these.
    rowids: (i64, i64),
}

pub(super) enum NextRun {
    /// No more rows can join it.
    Complete(Run),
    /// All rows of the tail.
    Open(Run),
    /// These rows stay where they are: they take too much memory, or have to keep their padding.
    Immovable(Run),
}

impl Tail<'_> {
    pub(super) fn count(&self) -> Result<u64, Fault> {
        let count = format!("SELECT count(*) {}", self.rows(self.part, self.first, None));
        Ok(self.connection.query_row(&count, [], |row| row.get(0))?)
    }

    /// The longest run within `max_bytes`. None if there are no rows.
    pub(super) fn next_run(&self, group_rows: u64, max_bytes: u64, is_padded: bool) -> Result<Option<NextRun>, Fault> {
        let mut run: Option<Run> = None;
        for group in self.next_groups(group_rows)? {
            let first = run.map_or(self.first, Run::next);
            let longer = run.map_or(group, |run| run.followed_by(group));
            if longer.bytes > max_bytes || is_padded && self.has_padding(first, group.last)? {
                return Ok(Some(run.map_or(NextRun::Immovable(group), NextRun::Complete)));
            }
            run = Some(longer);
        }
        Ok(run.map(
            |run| if run.rows < self.run_groups * group_rows { NextRun::Open(run) } else { NextRun::Complete(run) },
        ))
    }

    /// Moves the run to the end of the table, in the current transaction. No checkpoint may have run since it was found.
    pub(super) fn relocate(&self, run: Run, columns: &str, order: &str) -> Result<(), Fault> {
        let moved = move_to_end(self.connection, &self.table.id.physical_name(), columns, &self.rows_of(run), order)?;
        if moved != run.rows {
            return Err(Fault::Statement(format!("of {} rows, {moved} were moved", run.rows)));
        }
        Ok(())
    }

    /// The rows for each row group of the next run. The last may not be full. This takes few statements, since each
    /// checks the statistics of all row groups in the table.
    fn next_groups(&self, group_rows: u64) -> Result<Vec<Run>, Fault> {
        let (rows, most) = (self.rows(self.part, self.first, None), self.run_groups * group_rows);
        // Any such number of rows bounds the run. Those that DuckDB finds first are about the oldest.
        let bound = format!("SELECT coalesce(max(_idx), 0) FROM (SELECT _idx {rows} LIMIT {most})");
        let bound: u64 = self.connection.query_row(&bound, [], |row| row.get(0))?;
        let (bytes, stored_rows) = (row_bytes(self.table), self.stored_group_rows);
        let mut groups = self.connection.prepare(&format!(
            "SELECT max(_idx), arg_max(_ord, place), count(*), sum(bytes)::UBIGINT,
                    count(DISTINCT id // {stored_rows}), min(id), max(id)
             FROM (SELECT *, row_number() OVER (ORDER BY _idx, _ord) - 1 AS place
                   FROM (SELECT _idx, _ord, rowid AS id, {bytes} AS bytes {rows} AND _idx <= {bound}))
             WHERE place < {most} GROUP BY place // {group_rows} ORDER BY place // {group_rows}"
        ))?;
        let groups = groups.query_map([], |row| {
            let (last, rowids) = ((row.get(0)?, row.get(1)?), (row.get(5)?, row.get(6)?));
            Ok(Run { last, rows: row.get(2)?, bytes: row.get(3)?, source_groups: row.get(4)?, rowids })
        })?;
        Ok(groups.collect::<Result<_, _>>()?)
    }

    fn has_padding(&self, first: RowId, last: RowId) -> Result<bool, Fault> {
        let rows = self.rows(padding::partition_of(self.part), first, Some(last));
        Ok(self.connection.query_row(&format!("SELECT EXISTS ({rows})"), [], |row| row.get(0))?)
    }

    /// Selects the run's rows, and not their copies, which have higher row ids.
    fn rows_of(&self, Run { last, rowids: (lowest, highest), .. }: Run) -> String {
        format!("{} AND rowid BETWEEN {lowest} AND {highest}", self.rows(self.part, self.first, Some(last)))
    }

    /// The clauses FROM and WHERE, in a form by which DuckDB skips row groups.
    fn rows(&self, part: PartitionId, (index, place): RowId, last: Option<RowId>) -> String {
        let end = last.map(|(index, place)| format!(" AND _idx <= {index} AND (_idx < {index} OR _ord <= {place})"));
        let (name, end) =
            (self.table.id.physical_name(), end.unwrap_or_else(|| format!(" AND _idx <= {}", self.applied.0)));
        format!(
            "FROM store.main.{name} WHERE _part = {part} AND _idx >= {index} AND (_idx > {index} OR _ord >= {place}){end}"
        )
    }
}

impl Run {
    /// The lowest id that a row after the run can have.
    pub(super) fn next(self) -> RowId {
        (self.last.0, self.last.1 + 1)
    }

    fn followed_by(self, next: Self) -> Self {
        let rowids = (self.rowids.0.min(next.rowids.0), self.rowids.1.max(next.rowids.1));
        let source_groups = self.source_groups + next.source_groups;
        Self { last: next.last, rows: self.rows + next.rows, bytes: self.bytes + next.bytes, source_groups, rowids }
    }
}

/// The SQL for the memory that a row takes. A sum with `+` would nest too deeply for a wide table.
pub(in crate::apply) fn row_bytes(table: &Table) -> String {
    row_bytes_of(table, |place| physical_column(table, place))
}

/// The same, given the SQL for the column at each position.
pub(crate) fn row_bytes_of(table: &Table, value: impl Fn(usize) -> String) -> String {
    let sizes = table.columns.iter().enumerate();
    let sizes = sizes.filter_map(|(place, column)| content_bytes(&value(place), &column.kind));
    let sizes: String = sizes.map(|size| format!(", {size}")).collect();
    let fixed = HIDDEN_BYTES + VALUE_BYTES * table.columns.len();
    format!("list_sum([{fixed}{sizes}])::BIGINT")
}

/// The SQL for a value's size beyond [`VALUE_BYTES`]. None if it has no more.
fn content_bytes(value: &str, kind: &ColumnType) -> Option<String> {
    let items = |list: &str, item| match content_bytes("item", item) {
        Some(size) => format!("list_sum(list_transform({list}, lambda item: {VALUE_BYTES} + coalesce({size}, 0)))"),
        None => format!("{VALUE_BYTES} * len({list})"),
    };
    Some(match kind {
        ColumnType::Varchar | ColumnType::Json => format!("strlen({value})"),
        ColumnType::Blob => format!("octet_length({value})"),
        ColumnType::List(item) => items(value, item),
        // A NULL takes the room of all items too.
        ColumnType::Array(item, length) => format!("coalesce({}, {VALUE_BYTES} * {length})", items(value, item)),
        ColumnType::Map(key, item) => {
            format!("{} + {}", items(&format!("map_keys({value})"), key), items(&format!("map_values({value})"), item))
        }
        ColumnType::Struct(fields) => {
            let sizes = (1..).zip(fields);
            let sizes =
                sizes.filter_map(|(at, (_, kind))| content_bytes(&format!("struct_extract_at({value}, {at})"), kind));
            format!(
                "list_sum([{}{}])",
                VALUE_BYTES * fields.len(),
                sizes.map(|size| format!(", {size}")).collect::<String>()
            )
        }
        _ => return None,
    })
}
