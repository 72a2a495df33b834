//! Writes a table's rows again, in their order. That changes no row, and so no reader can tell.

use duckdb::Connection;
use raftduck_duckdb::Fault;

use super::compaction::row_bytes;
use super::{Applier, write};
use crate::relation::Relation;

const STEP_GROUPS: u64 = 2;
const VECTOR_ROWS: i64 = 2_048;

/// The rows of a table in the file that are to be moved.
pub(super) struct Move<'a> {
    pub name: &'a str,
    pub condition: &'a str,
    /// The first and the last row id.
    pub rowids: (i64, i64),
}

impl Applier {
    /// Moves the first of these rows, and at least a vector. Returns the next row id and the bytes, or None if none is left.
    pub(super) fn move_rows(&self, rows: &Move<'_>, most_bytes: u64) -> Result<Option<(i64, u64)>, Fault> {
        let (shared, relation) = (&self.shared, Relation::parse(rows.name));
        let physical = relation.and_then(|relation| self.catalog.physical(relation.table()));
        let size = physical.map_or_else(|| "strlen(t::VARCHAR)".to_owned(), |physical| row_bytes(&physical.definition));
        let live = physical.filter(|_| matches!(relation, Some(Relation::Live(_))));
        let columns = live.map(|physical| physical.expressions.clone()).unwrap_or_default().moved();
        let most_rows = (STEP_GROUPS * shared.row_group_rows()) as i64;
        let moved = self.write(|connection, _, _| {
            write::atomically(connection, || {
                let moved = rows.run(connection, &columns, &size, (most_rows, most_bytes))?;
                shared.check_memory(connection, moved.map_or(0, |(_, bytes)| bytes)).map(|()| moved)
            })
        })?;
        if let Some((_, bytes)) = moved {
            shared.attachment.count_written(bytes / size_of::<u64>() as u64);
            shared.checkpoints.note(&shared.options, 0, 0);
        }
        Ok(moved)
    }
}

impl Move<'_> {
    /// `size` is the SQL for the bytes of the row `t`.
    fn run(
        &self,
        connection: &Connection,
        columns: &str,
        size: &str,
        (most_rows, most_bytes): (i64, u64),
    ) -> Result<Option<(i64, u64)>, Fault> {
        let Self { name, condition, rowids: (first, last) } = *self;
        let rows =
            |first, last| format!("FROM store.main.{name} AS t WHERE rowid BETWEEN {first} AND {last} AND {condition}");
        let lowest = format!("SELECT min(rowid) {}", rows(first, last));
        let Some(first): Option<i64> = connection.query_row(&lowest, [], |row| row.get(0))? else { return Ok(None) };
        let vectors = format!(
            "SELECT max(rowid) AS id, sum({size}) AS bytes {} GROUP BY (rowid - {first}) // {VECTOR_ROWS}",
            rows(first, last.min(first + most_rows - 1))
        );
        let fitting = format!(
            "SELECT max(id), sum(bytes)::UBIGINT
             FROM (FROM ({vectors}) QUALIFY sum(bytes) OVER (ORDER BY id) <= {most_bytes} OR id = min(id) OVER ())"
        );
        let (last, bytes): (i64, u64) = connection.query_row(&fitting, [], |row| row.try_into())?;
        write::move_to_end(connection, name, columns, &rows(first, last), "rowid")?;
        Ok(Some((last + 1, bytes)))
    }
}
