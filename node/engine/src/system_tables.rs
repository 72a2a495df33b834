//! The store's own tables, beside those of users: which entries are applied, and which idempotency keys and table
//! schemas each partition knows. Applied entries and keys are here as of the last time that [`crate::apply::journal`]
//! wrote them.
//!
//! Rows are inserted and sometimes deleted, but never updated, since a checkpoint fails during an update. There are no
//! primary keys or indexes: a partition's newest row is the one with the highest `idx`.

use std::collections::BTreeMap;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{UInt32Type, UInt64Type};
use bytes::Bytes;
use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_model::{
    BodyDigest, Feature, KeyDigest, LogId, LogIndex, LogTime, PartitionId, ReplicaId, SchemaVersion, Split, Table,
    TableId,
};

use crate::apply::aliases::Aliases;
use crate::apply::keys::{KeyIndex, KeyRecord, KeyScope, unknown_intents};
use crate::apply::{padding, write};
use crate::snapshot::manifest::{Manifest, older};
use crate::spans;
use crate::store::state::Applied;

pub(crate) mod values;

/// The version of the tables below, in `format`.
const FORMAT: u32 = 1;

/// The partition under which `schemas` has the definitions of physical tables: see [`set_physical`].
const PHYSICAL: PartitionId = PartitionId(u32::MAX);

/// Creates the tables if the file is new, and refuses a file of another format.
pub(crate) fn prepare(connection: &Connection) -> Result<(), Fault> {
    connection.execute_batch(&format!(
        "BEGIN TRANSACTION;
         CREATE TABLE IF NOT EXISTS store.main.format (version UINTEGER);
         CREATE TABLE IF NOT EXISTS store.main.applied (
             part UINTEGER, idx UBIGINT, term UBIGINT, leader UBIGINT, time UBIGINT);
         CREATE TABLE IF NOT EXISTS store.main.memberships (part UINTEGER, idx UBIGINT, data BLOB);
         CREATE TABLE IF NOT EXISTS store.main.keys (
             part UINTEGER, idx UBIGINT, ord UINTEGER, high UBIGINT, low UBIGINT, body UBIGINT, rows UINTEGER,
             time UBIGINT);
         CREATE TABLE IF NOT EXISTS store.main.schemas (
             part UINTEGER, table_id UINTEGER, version UINTEGER, definition VARCHAR);
         CREATE TABLE IF NOT EXISTS store.main.gone (
             part UINTEGER, table_id UINTEGER, idx UBIGINT, ord UINTEGER);
         CREATE TABLE IF NOT EXISTS store.main.compacted (
             part UINTEGER, table_id UINTEGER, sort_key VARCHAR, idx UBIGINT, ord UINTEGER, open_rows UBIGINT);
         CREATE TABLE IF NOT EXISTS store.main.aliases (parent UINTEGER, child UINTEGER);
         {}
         {}
         COMMIT;",
        values::TABLES,
        spans::TABLE
    ))?;
    if read_format(connection)?.is_none() {
        connection.execute("INSERT INTO store.main.format VALUES (?)", [FORMAT])?;
    }
    check_format(connection)
}

/// Whether the file has the tables, which the first checkpoint writes.
pub(crate) fn is_prepared(connection: &Connection) -> Result<bool, Fault> {
    has_table(connection, "format")
}

pub(crate) fn has_table(connection: &Connection, name: &str) -> Result<bool, Fault> {
    let sql = "SELECT count(*) FROM duckdb_tables() WHERE database_name = 'store' AND table_name = ?";
    Ok(connection.query_row(sql, [name], |row| row.get::<_, i64>(0))? > 0)
}

fn read_format(connection: &Connection) -> Result<Option<u32>, Fault> {
    Ok(connection.query_row("SELECT max(version) FROM store.main.format", [], |row| row.get(0))?)
}

pub(crate) fn check_format(connection: &Connection) -> Result<(), Fault> {
    match read_format(connection)? {
        Some(FORMAT) => Ok(()),
        found => {
            let found = found.map_or("none".to_owned(), |found| found.to_string());
            let text = format!("the file has format {found}, this build reads {FORMAT}: run the build that wrote it");
            Err(Fault::Storage(text))
        }
    }
}

/// Each partition's applied state, from its newest row.
pub(crate) fn read_applied(connection: &Connection) -> Result<BTreeMap<PartitionId, Applied>, Fault> {
    let mut statement = connection.prepare(
        "SELECT a.part, a.idx, a.term, a.leader, a.time, m.data
         FROM (SELECT * FROM store.main.applied QUALIFY row_number() OVER (PARTITION BY part ORDER BY idx DESC) = 1) a
         LEFT JOIN (SELECT * FROM store.main.memberships
                    QUALIFY row_number() OVER (PARTITION BY part ORDER BY idx DESC) = 1) m ON m.part = a.part",
    )?;
    let rows = statement.query_map([], |row| {
        let id = LogId { index: row.get(1)?, term: row.get(2)?, leader: ReplicaId(row.get(3)?) };
        let membership = row.get::<_, Option<Vec<u8>>>(5)?.map(Bytes::from).unwrap_or_default();
        Ok((PartitionId(row.get(0)?), Applied { last: Some(id), time: LogTime(row.get(4)?), membership }))
    })?;
    Ok(rows.collect::<Result<_, _>>()?)
}

/// The last entry of each partition that has rows in the table.
pub(crate) fn read_last_rows(
    connection: &Connection,
    table: TableId,
) -> Result<BTreeMap<PartitionId, LogIndex>, Fault> {
    let (table, padding) = (table.physical_name(), padding::PADDING);
    let sql = format!("SELECT _part, max(_idx) FROM store.main.{table} WHERE _part < {padding} GROUP BY _part");
    let mut statement = connection.prepare(&sql)?;
    let rows = statement.query_map([], |row| Ok((PartitionId(row.get(0)?), LogIndex(row.get(1)?))))?;
    Ok(rows.collect::<Result<_, _>>()?)
}

/// The columns of a key without its partition, in the order of [`select_keys`].
pub(crate) const KEY_COLUMNS: [&str; 7] = ["idx", "ord", "high", "low", "body", "rows", "time"];

/// The bit of a key's `ord` that marks [`KeyScope::Transaction`]. No key has it below level 9.
const IN_TRANSACTION: u32 = 1 << 31;

pub(crate) fn scope_bit(scope: KeyScope) -> u32 {
    if scope == KeyScope::Transaction { IN_TRANSACTION } else { 0 }
}

/// The statement that selects a partition's keys, including forgotten ones.
pub(crate) fn select_keys(part: PartitionId) -> String {
    format!("SELECT {} FROM store.main.keys WHERE part = {part}", KEY_COLUMNS.join(", "))
}

/// The keys of each partition, or of one. Forgotten ones are left out, except those of ended transactions.
pub(crate) fn read_keys(
    connection: &Connection,
    part: Option<PartitionId>,
    applied: &BTreeMap<PartitionId, Applied>,
    limit: usize,
) -> Result<BTreeMap<PartitionId, KeyIndex>, Fault> {
    let mut indexes: BTreeMap<PartitionId, KeyIndex> = BTreeMap::new();
    let only = part.map(|part| format!("WHERE part = {part}")).unwrap_or_default();
    let mut statement = connection.prepare(&format!(
        "SELECT part, idx, high, low, body, rows, time, ord FROM store.main.keys {only} ORDER BY part, idx, ord"
    ))?;
    for batch in statement.stream_arrow([])? {
        insert_keys(&batch?, limit, &mut indexes);
    }
    for (part, index) in &mut indexes {
        index.trim(applied.get(part).map(|applied| applied.time).unwrap_or_default(), unknown_intents);
    }
    Ok(indexes)
}

/// Adds rows with the columns part, idx, high, low, body, rows, time, ord.
fn insert_keys(batch: &RecordBatch, limit: usize, indexes: &mut BTreeMap<PartitionId, KeyIndex>) {
    let narrow = |column: usize| batch.column(column).as_primitive::<UInt32Type>();
    let wide = |column: usize| batch.column(column).as_primitive::<UInt64Type>();
    let (part, rows, ord) = (narrow(0), narrow(5), narrow(7));
    let (index, high, low, body, time) = (wide(1), wide(2), wide(3), wide(4), wide(6));
    for row in 0..batch.num_rows() {
        let key = KeyDigest(u128::from(high.value(row)) << 64 | u128::from(low.value(row)));
        let record =
            KeyRecord { body: BodyDigest(body.value(row)), rows: rows.value(row), index: LogIndex(index.value(row)) };
        let keys = indexes.entry(PartitionId(part.value(row))).or_insert_with(|| KeyIndex::new(limit));
        let scope = if ord.value(row) & IN_TRANSACTION == 0 { KeyScope::Request } else { KeyScope::Transaction };
        keys.insert(scope, key, record, LogTime(time.value(row)));
        if batch.num_rows() == row + 1 {
            // A file may have many more keys than are remembered, so they are trimmed after each batch.
            keys.trim(LogTime(time.value(row)), unknown_intents);
        }
    }
}

/// Every version of a table that each partition knows.
pub(crate) fn read_versions(connection: &Connection) -> Result<Vec<(PartitionId, TableId, SchemaVersion)>, Fault> {
    let sql = "SELECT part, table_id, version FROM store.main.schemas WHERE version > 0 AND part <> ?";
    let mut statement = connection.prepare(sql)?;
    let rows = statement.query_map([PHYSICAL.0], |row| {
        Ok((PartitionId(row.get(0)?), TableId(row.get(1)?), SchemaVersion(row.get(2)?)))
    })?;
    Ok(rows.collect::<Result<_, _>>()?)
}

/// Each table at the newest version that any partition knows, which also defines the older versions.
///
/// DuckDB reads 2,048 definitions at a time. Files from before definitions had padding rows between them may have so
/// many there that they exceed its memory limit. DuckDB does not count that memory if a query selects a few definitions
/// by columns that are not in its result.
pub(crate) fn read_tables(connection: &Connection) -> Result<BTreeMap<TableId, Table>, Fault> {
    let mut statement = connection.prepare(
        "SELECT DISTINCT newest.part, newest.version FROM (
             SELECT max({'version': version, 'part': part}) AS newest FROM store.main.schemas GROUP BY table_id)",
    )?;
    let newest = statement.query_map([], |row| Ok((row.get::<_, u32>(0)?, row.get::<_, u32>(1)?)))?;
    let mut tables = BTreeMap::new();
    for (part, version) in newest.collect::<Result<Vec<_>, _>>()? {
        let sql = format!("SELECT definition FROM store.main.schemas WHERE part = {part} AND version = {version}");
        for batch in connection.prepare(&sql)?.stream_arrow([])? {
            for definition in batch?.column(0).as_string::<i32>().iter().flatten() {
                let table = Table::from_json(definition.as_bytes())
                    .map_err(|error| Fault::Storage(format!("partition {part} has a damaged schema: {error}")))?;
                table.join(&mut tables);
            }
        }
    }
    Ok(tables)
}

/// Adds a schema version to those that the partition knows. `newest` is the newest of them so far.
pub(crate) fn learn_schema(
    connection: &Connection,
    part: PartitionId,
    table: &Table,
    newest: Option<SchemaVersion>,
    level: u32,
) -> Result<(), Fault> {
    match newest.filter(|_| Feature::NewestColumns.is_at(level)) {
        None => insert_schema(connection, part, table),
        Some(newest) if newest > table.version => insert_schema(connection, part, &older(table, table.version, level)),
        Some(newest) => {
            // Its padding rows remain: versions from before that level may need them.
            let delete = "DELETE FROM store.main.schemas WHERE part = ? AND table_id = ? AND version = ?";
            connection.execute(delete, duckdb::params![part.0, table.id.0, newest.0])?;
            insert_schema(connection, part, &older(table, newest, level))?;
            insert_schema(connection, part, table)
        }
    }
}

/// Records or forgets the definition of a physical table in which columns were changed or dropped. That cannot be
/// undone, so the definition has to outlast the partitions that know it.
pub(crate) fn set_physical(connection: &Connection, id: TableId, definition: Option<&Table>) -> Result<(), Fault> {
    connection.execute("DELETE FROM store.main.schemas WHERE part = ? AND table_id = ?", [PHYSICAL.0, id.0])?;
    definition.map_or(Ok(()), |table| insert_schema(connection, PHYSICAL, table))
}

fn insert_schema(connection: &Connection, part: PartitionId, table: &Table) -> Result<(), Fault> {
    let definition = table.to_json().map_err(|error| Fault::Statement(error.to_string()))?;
    let insert = "INSERT INTO store.main.schemas VALUES (?, ?, ?, ?)";
    connection.execute(insert, duckdb::params![part.0, table.id.0, table.version.0, definition])?;
    // A long definition is followed by padding rows, as `padding` explains. Older releases read these as a version that
    // no log names. The first releases know no table without a key, so the padding has one.
    let between = definition.len() / padding::SHARE;
    if between > 0 {
        let id = table.id.0;
        connection.execute_batch(&format!(
            r#"INSERT INTO store.main.schemas
               SELECT {}, {id}, 0, '{{"id":{id},"name":"","version":0,"columns":[],"key":0}}' FROM range({between})"#,
            part.0
        ))?;
    }
    Ok(())
}

/// Those of partitions that were removed may be among them.
pub(crate) fn read_aliases(connection: &Connection) -> Result<Aliases, Fault> {
    // A file of an earlier release gets the table only when a store opens it.
    if !has_table(connection, "aliases")? {
        return Ok(Aliases::default());
    }
    let mut statement = connection.prepare("SELECT parent, child FROM store.main.aliases")?;
    let rows = statement.query_map([], |row| Ok((PartitionId(row.get(0)?), PartitionId(row.get(1)?))))?;
    Ok(Aliases(rows.collect::<Result<_, _>>()?))
}

pub(crate) fn set_alias(connection: &Connection, parent: PartitionId, child: Option<PartitionId>) -> Result<(), Fault> {
    connection.execute("DELETE FROM store.main.aliases WHERE parent = ?", [parent.0])?;
    if let Some(child) = child {
        connection.execute("INSERT INTO store.main.aliases VALUES (?, ?)", [parent.0, child.0])?;
    }
    Ok(())
}

/// Gives the child its parent's schemas and hidden spans, and its own rows.
pub(crate) fn cut(connection: &Connection, Split { parent, child, .. }: Split) -> Result<(), Fault> {
    for table in ["store.main.schemas", "store.main.spans"] {
        let inherited = format!("SELECT * REPLACE ({child} AS part) FROM {table} WHERE part = {parent}");
        connection.execute(&format!("INSERT INTO {table} {inherited}"), [])?;
    }
    set_alias(connection, parent, None)
}

/// Deletes the partition's state, but not its rows in the users' tables.
pub(crate) fn delete_partition(connection: &Connection, part: PartitionId) -> Result<(), Fault> {
    for table in ["applied", "memberships", "keys", "kv", "kv_pieces", "schemas", "spans"] {
        connection.execute(&format!("DELETE FROM store.main.{table} WHERE part = ?"), [part.0])?;
    }
    Ok(())
}

/// Replaces the partition's state by the manifest's tables. The partition then has no keys, no values and no applied
/// index.
pub(crate) fn replace_partition(
    connection: &Connection,
    part: PartitionId,
    new: &Manifest,
    level: u32,
) -> Result<(), Fault> {
    delete_partition(connection, part)?;
    // That of a parent which was removed before its cut.
    connection.execute("DELETE FROM store.main.aliases WHERE child = ?", [part.0])?;
    for table in new.every_version(level) {
        insert_schema(connection, part, &table)?;
    }
    Ok(())
}

/// Sets the partition's applied index from the manifest. Without one, no query sees the partition's rows.
pub(crate) fn insert_position(connection: &Connection, part: PartitionId, new: &Manifest) -> Result<(), Fault> {
    if let Some(last) = new.last {
        let insert = "INSERT INTO store.main.applied VALUES (?, ?, ?, ?, ?)";
        connection.execute(insert, duckdb::params![part.0, last.index, last.term, last.leader.0, new.time.0])?;
        if !new.membership.is_empty() {
            let insert = "INSERT INTO store.main.memberships VALUES (?, ?, ?)";
            connection.execute(insert, duckdb::params![part.0, last.index, new.membership.to_vec()])?;
        }
    }
    Ok(())
}

/// Deletes rows that newer ones have replaced, and the keys before the oldest one that each partition remembers.
pub(crate) fn prune(connection: &Connection, oldest_keys: &[(PartitionId, KeyScope, LogIndex)]) -> Result<(), Fault> {
    let keys: Vec<String> =
        oldest_keys.iter().map(|(part, scope, index)| format!("({part}, {}, {index})", scope_bit(*scope))).collect();
    write::atomically(connection, || {
        for table in ["applied", "memberships"] {
            connection.execute_batch(&format!(
                "DELETE FROM store.main.{table} AS t USING (SELECT part, max(idx) AS newest FROM store.main.{table}
                 GROUP BY part) AS n WHERE t.part = n.part AND t.idx < n.newest"
            ))?;
        }
        if !keys.is_empty() {
            connection.execute_batch(&format!(
                "DELETE FROM store.main.keys AS t USING (VALUES {}) AS n(part, scope_bit, oldest)
                 WHERE t.part = n.part AND (t.ord & {IN_TRANSACTION}) = n.scope_bit AND t.idx < n.oldest",
                keys.join(", ")
            ))?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use raftduck_model::meta::LEVEL;
    use raftduck_model::{Column, ColumnType, Distribution};

    use super::*;
    use raftduck_duckdb::instance::{self, InstanceLimits};

    #[test]
    fn definitions_without_padding_may_take_more_than_the_memory_limit() {
        let folder = tempfile::tempdir().unwrap();
        let connection =
            instance::open(&InstanceLimits { memory_bytes: 512 << 20, threads: 1, io_threads: 0, spill: None })
                .unwrap();
        let file = folder.path().join("store.duckdb");
        connection.execute_batch(&format!("ATTACH '{}' AS store", file.display())).unwrap();
        prepare(&connection).unwrap();
        let (kind, nullable, default) = (ColumnType::Double, true, None);
        let column = Column { nullable, default, ..Column::new(String::new(), kind) };
        let columns = (0..1_600).map(|place| Column { name: format!("{place:0250}"), ..column.clone() }).collect();
        let table =
            Table { id: TableId(1), name: "wide".into(), version: SchemaVersion(1), columns, ..Table::default() };
        let insert = "INSERT INTO store.main.schemas SELECT range, 1, 1, CAST(? AS VARCHAR) FROM range(200)";
        connection.execute(insert, [serde_json::to_string(&table).unwrap()]).unwrap();
        connection.execute_batch("CHECKPOINT store; SET memory_limit = '128MB'").unwrap();
        assert_eq!(read_tables(&connection).unwrap().into_values().collect::<Vec<_>>(), [table]);
        assert_eq!(read_versions(&connection).unwrap().len(), 200);
    }

    /// Regression: they refused to open the file after a table with some 350 columns was created.
    #[test]
    fn the_first_releases_can_read_what_follows_a_long_definition() {
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch("ATTACH ':memory:' AS store").unwrap();
        prepare(&connection).unwrap();
        let name = "x".repeat(2 * padding::SHARE);
        let table = Table {
            id: TableId(7),
            name,
            version: SchemaVersion(1),
            columns: Vec::new(),
            distribution: Distribution::Hash(0),
            ..Table::default()
        };
        insert_schema(&connection, PartitionId(1), &table).unwrap();
        let padding = "SELECT min(definition), count(*) FROM store.main.schemas WHERE version = 0";
        let found: (String, i64) = connection.query_row(padding, [], |row| Ok((row.get(0)?, row.get(1)?))).unwrap();
        assert_eq!(found, (r#"{"id":7,"name":"","version":0,"columns":[],"key":0}"#.to_owned(), 2));
    }

    #[test]
    fn only_the_newest_version_that_a_partition_knows_has_its_columns() {
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch("ATTACH ':memory:' AS store").unwrap();
        prepare(&connection).unwrap();
        let kind = ColumnType::Double;
        let column = |place: u32| Column::new(place.to_string(), kind.clone());
        let columns = (1..=9).map(column).collect();
        let table =
            Table { id: TableId(1), name: "wide".into(), version: SchemaVersion(9), columns, ..Table::default() };
        let mut newest = None;
        // Rows for an older version may arrive late.
        for version in [1, 2, 5, 9, 3].map(SchemaVersion) {
            learn_schema(&connection, PartitionId(1), &table.at(version), newest, LEVEL).unwrap();
            newest = newest.max(Some(version));
        }
        assert_eq!(read_tables(&connection).unwrap().into_values().collect::<Vec<_>>(), [table]);
        assert_eq!(read_versions(&connection).unwrap().len(), 5);
        let with_columns = "SELECT count(*) FROM store.main.schemas WHERE contains(definition, 'nullable')";
        assert_eq!(connection.query_row(with_columns, [], |row| row.get::<_, i64>(0)).unwrap(), 1);
    }
}
