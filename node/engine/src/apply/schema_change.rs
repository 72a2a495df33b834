//! Schema changes, which arrive as entries of a partition's log.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::fault::is_volume_full;
use raftduck_duckdb::instance::{BLOCK_BYTES, WholeBlocks};
use raftduck_duckdb::scratch::literal;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{Column, PartitionId, SchemaVersion, Table, TableId};

use crate::apply::catalog::{Catalog, PhysicalTable, column_weight, physical_column};
use crate::apply::conversion;
use crate::expression_columns::ExpressionColumns;
use crate::relation::Relation;
use crate::store::options::row_group_rows;
use crate::{spans, system_tables};

/// The memory that DuckDB takes for each field of an added column, per row. A long default takes more.
const FIELD_BYTES: u64 = 16;

/// How a committed schema change affects the apply thread's catalog.
#[expect(clippy::large_enum_variant, reason = "schema changes are rare")]
pub(crate) enum CatalogChange {
    Nothing,
    Learned { table: Table, physical: Option<PhysicalTable> },
    Forgotten(TableId),
}

impl CatalogChange {
    pub(crate) fn apply_to(self, catalog: &mut Catalog, part: PartitionId) {
        match self {
            Self::Nothing => {}
            Self::Learned { table, physical } => {
                catalog.learn(part, table.id, table.version);
                if let Some(physical) = physical {
                    catalog.set_physical(physical);
                }
            }
            Self::Forgotten(table) => {
                catalog.forget(part, table);
                if catalog.physical(table).is_none() {
                    catalog.learned.pads.forget(table);
                }
            }
        }
    }
}

/// Records that the partition knows this version of a table. The first partition here that learns of the table creates
/// the physical table, and the first one that learns of a later version migrates it.
pub(crate) fn set_schema(
    connection: &Connection,
    catalog: &Catalog,
    part: PartitionId,
    table: &Table,
    sizes: &TableSizes,
) -> Result<CatalogChange, Fault> {
    if catalog.learned.knows(part, table.id, table.version) {
        return Ok(CatalogChange::Nothing);
    }
    let learned = &catalog.learned;
    system_tables::learn_schema(connection, part, table, learned.newest(part, table.id), learned.level())?;
    let physical = migrate_physical(connection, catalog, table, sizes)?;
    Ok(CatalogChange::Learned { table: table.clone(), physical })
}

/// The number of rows of each physical table, by its name. Deleted rows count until they are removed from the file.
pub(crate) type TableSizes = HashMap<String, u64>;

pub(crate) fn table_sizes(connection: &Connection) -> Result<TableSizes, Fault> {
    let sql = "SELECT table_name, estimated_size FROM duckdb_tables() WHERE database_name = 'store'";
    Ok(connection.prepare(sql)?.query_map([], |row| row.try_into())?.collect::<Result<_, _>>()?)
}

/// Prepares the physical tables that these definitions will change, and returns the sizes for [`migrate_physical`]. Call
/// this right before the transaction that changes them, with no checkpoint in between.
///
/// `most` is the number of rows that a row group may have now. Only a larger table gets a new row group. Each new row
/// group takes a block of memory until the next checkpoint, and a snapshot may widen hundreds of tables at once.
pub(crate) fn prepare_migration<'a>(
    connection: &Connection,
    catalog: &Catalog,
    tables: impl IntoIterator<Item = &'a Table>,
    most: u64,
) -> Result<TableSizes, Fault> {
    let is_wider = |table: &&Table| catalog.physical(table.id).is_some_and(|it| it.definition.version < table.version);
    let wider: Vec<String> = tables.into_iter().filter(is_wider).map(|table| table.id.physical_name()).collect();
    if wider.is_empty() {
        return Ok(TableSizes::new());
    }
    let sizes = table_sizes(connection)?;
    for name in wider.iter().filter(|name| sizes.get(*name).is_some_and(|rows| *rows > most)) {
        begin_row_group(connection, name)?;
    }
    Ok(sizes)
}

/// Begins a new row group in a table whose columns are about to change.
///
/// DuckDB 2.0 appends the first rows after such a change to the last row group: `AddColumn` and `RemoveColumn` in its
/// `row_group_collection.cpp` lose the information that a new one is due. That row group may have more rows than are
/// allowed now, since the file is attached with smaller row groups when a wider table is created. Then DuckDB cuts it
/// to the new size, and fails for good. A row that is written before the change begins a new row group, and later rows
/// are added there.
pub(super) fn begin_row_group(connection: &Connection, name: &str) -> Result<(), Fault> {
    // Queries never see this row, since its partition number is that of padding rows. Each statement is its own
    // transaction, because DuckDB creates no row group for rows that are deleted in the same transaction.
    let nobody = u32::MAX;
    let insert = format!("INSERT INTO store.main.{name} (_part, _idx, _ord) VALUES ({nobody}, 0, 0)");
    connection.execute_batch(&insert)?;
    Ok(connection.execute_batch(&format!("DELETE FROM store.main.{name} WHERE _part = {nobody}"))?)
}

/// Migrates the physical table to this definition, or creates it. Returns None if it is as new. `sizes` comes from
/// [`prepare_migration`].
pub(crate) fn migrate_physical(
    connection: &Connection,
    catalog: &Catalog,
    table: &Table,
    sizes: &TableSizes,
) -> Result<Option<PhysicalTable>, Fault> {
    let (name, old) = (table.id.physical_name(), catalog.physical(table.id));
    if old.is_some_and(|old| old.definition.version >= table.version) {
        return Ok(None);
    }
    let mut new = open_physical(connection, table)?;
    match old {
        None => create(connection, Relation::Live(table.id), &name, table)?,
        Some(old) => {
            new.expressions = migrate(connection, catalog, old, &new, sizes.get(&name).copied().unwrap_or_default())?
        }
    }
    if table.is_revised_since(SchemaVersion(0)) {
        system_tables::set_physical(connection, table.id, Some(table))?;
    }
    Ok(Some(new))
}

/// Changes a physical table with this many rows from one definition to a later one. Returns what it keeps of expressions.
fn migrate(
    connection: &Connection,
    catalog: &Catalog,
    PhysicalTable { definition: old, expressions, .. }: &PhysicalTable,
    new: &PhysicalTable,
    rows: u64,
) -> Result<ExpressionColumns, Fault> {
    let (table, name) = (&*new.definition, old.id.physical_name());
    let kept: Vec<_> = (0..old.columns.len()).map(|place| table.position_of(old.column_id(place)).is_some()).collect();
    let expected = if table.is_revised_since(old.version) { &table.at(old.version) } else { table };
    if !expected.columns.iter().take(kept.len()).map(|it| &it.kind).eq(old.columns.iter().map(|it| &it.kind)) {
        let (version, id) = (table.version, table.id);
        return Err(Fault::Statement(format!("version {version} of table {id} changes columns without saying how")));
    }
    // A row group of the new table may not fit the memory. Then a checkpoint comes first, which makes row groups
    // smaller.
    catalog.learned.set_weight(table);
    if catalog.learned.has_past(old.id) {
        rewrite(connection, Relation::Past(old.id), old, table)?;
    }
    let first_added = kept.iter().filter(|is_kept| **is_kept).count();
    if table.converts_since(old.version) || !widen(connection, catalog, new, first_added, rows)? {
        if rows > 0 {
            tracing::info!(table = name, rows, "the table is rewritten with its new columns");
        }
        rewrite(connection, Relation::Live(old.id), old, table)?;
        count_rewritten(catalog, table, rows);
        return Ok(ExpressionColumns::default());
    }
    for place in (0..kept.len()).filter(|place| !kept[*place]) {
        connection
            .execute_batch(&format!("ALTER TABLE store.main.{name} DROP COLUMN {}", physical_column(old, place)))?;
    }
    expressions.retain(connection, old.id, |column| column.source().and_then(|id| table.position_of(id)).is_some())
}

/// Copies all rows into a table with the new definition. Unlike DuckDB's ALTER, this writes each row group to the file
/// once it is full, so the memory does not limit the table's size. Nothing else is applied meanwhile.
fn rewrite(connection: &Connection, relation: Relation, old: &Table, table: &Table) -> Result<(), Fault> {
    let name = relation.name();
    create(connection, relation, &format!("{name}_next"), table)?;
    let rows = conversion::stored_rows(old, format!("store.main.{name}"));
    let select = conversion::select(relation, table, old.version, rows);
    let rewritten = connection.execute_batch(&format!(
        "INSERT INTO store.main.{name}_next {select};
         DROP TABLE store.main.{name};
         ALTER TABLE store.main.{name}_next RENAME TO {name}"
    ));
    // Other stores have other rows, and would not refuse the entry.
    rewritten.map_err(|error| match Fault::from(error) {
        Fault::Statement(text) => Fault::Storage(text),
        fault => fault,
    })
}

fn count_rewritten(catalog: &Catalog, table: &Table, rows: u64) {
    let values = rows.saturating_mul((HIDDEN_COLUMNS.len() + table.columns.len()) as u64);
    catalog.learned.rewritten_values.fetch_add(values, Relaxed);
}

fn create(connection: &Connection, relation: Relation, name: &str, table: &Table) -> Result<(), Fault> {
    let columns =
        table.columns.iter().enumerate().map(|(place, column)| format!(", {}", declare(table, place, column)));
    let columns: String = columns.collect();
    let deleted_by = if let Relation::Past(_) = relation { ", _del UBIGINT" } else { "" };
    Ok(connection.execute_batch(&format!(
        "CREATE TABLE store.main.{name} (_part UINTEGER, _idx UBIGINT, _ord UINTEGER{deleted_by}{columns})"
    ))?)
}

/// Adds the definition's columns from `first` on, like [`add_columns`].
fn widen(
    connection: &Connection,
    catalog: &Catalog,
    wider: &PhysicalTable,
    first: usize,
    rows: u64,
) -> Result<bool, Fault> {
    let (table, mut added) = (&*wider.definition, NewColumns::default());
    for (place, column) in table.columns.iter().enumerate().skip(first) {
        let default = table.initial_default(place).map(|text| format!(" DEFAULT CAST(({text}\n) AS {})", column.kind));
        added.declarations.push(declare(table, place, column) + &default.unwrap_or_default());
        added.fields += column_weight(&column.kind) as u64;
    }
    add_columns(connection, catalog, table, &NewColumns { row_bytes: wider.missing_bytes(first) as u64, ..added }, rows)
}

#[derive(Default)]
pub(super) struct NewColumns {
    pub declarations: Vec<String>,
    /// The sum of their [`column_weight`]s.
    pub fields: u64,
    /// The size of their defaults.
    pub row_bytes: u64,
}

/// Adds columns to a physical table, which has this many rows.
///
/// Until the next checkpoint, DuckDB holds an added column uncompressed for all existing rows, even if it is all NULL:
/// 8 million rows of a BIGINT took 128 MiB. If that may exceed a quarter of the memory, the column is created so that
/// DuckDB can spill it. If that is too much for the spill folder too, this changes nothing and returns false.
pub(super) fn add_columns(
    connection: &Connection,
    catalog: &Catalog,
    table: &Table,
    &NewColumns { ref declarations, fields, row_bytes }: &NewColumns,
    rows: u64,
) -> Result<bool, Fault> {
    let fits = rows.saturating_mul(row_bytes.saturating_mul(2).max(FIELD_BYTES * fields)) <= catalog.memory_bytes / 4;
    let was_full = catalog.learned.spill_was_full.swap(false, Relaxed);
    if fits || !was_full && can_spill(catalog, rows, row_bytes, fields) {
        let _whole_blocks = (!fits).then(|| WholeBlocks::begin(connection)).transpose()?;
        for column in declarations {
            let alter = format!("ALTER TABLE store.main.{} ADD COLUMN {column}", table.id.physical_name());
            let altered = connection.execute_batch(&alter).map_err(Fault::from);
            let altered = if fits { altered } else { altered.map_err(not_spilled) };
            if !fits && matches!(altered, Err(Fault::Memory(_))) {
                catalog.learned.spill_was_full.store(true, Relaxed);
            }
            altered?;
        }
        if !fits {
            count_rewritten(catalog, table, rows);
        }
        return Ok(true);
    }
    Ok(false)
}

/// Whether DuckDB can spill columns with this many fields and `row_bytes` per row, if they are created in
/// [`WholeBlocks`].
fn can_spill(catalog: &Catalog, rows: u64, row_bytes: u64, fields: u64) -> bool {
    // In each row group, a field's last block may be nearly empty, and so may the one that marks its NULLs.
    let group_bytes = 2 * BLOCK_BYTES * fields;
    let groups = rows / row_group_rows(catalog.memory_bytes, catalog.learned.widest()) as u64 + 1;
    let bytes = rows.saturating_mul(row_bytes).saturating_add(groups.saturating_mul(group_bytes));
    // The blocks of a row group stay in memory until it is full. Leave a quarter of the spill folder to queries.
    group_bytes <= catalog.memory_bytes / 8 && bytes <= catalog.spill_bytes / 4 * 3
}

/// Classifies the error of a column that could not be spilled. A full volume counts as a full spill folder, since the
/// table can still be rewritten in the free space of the store's file.
fn not_spilled(fault: Fault) -> Fault {
    match fault {
        Fault::Storage(text) if is_volume_full(&text) => Fault::Memory(text),
        fault => fault,
    }
}

/// Removes the columns that no partition here knows any more from the physical table. The partitions that knew them
/// have dropped the table or are gone. `present` is the number of columns in the physical table, without the hidden
/// ones.
///
/// Otherwise, new rows would not fit the table. Also, a partition that later learns of these columns could not add them
/// with their defaults. This is only done when the store is opened, since the apply thread's catalog has the wide table
/// until then.
pub(crate) fn narrow_physical(
    connection: &Connection,
    relation: Relation,
    table: &Table,
    present: usize,
) -> Result<(), Fault> {
    let name = relation.name();
    if table.columns.len() < present {
        begin_row_group(connection, &name)?;
    }
    for place in table.columns.len()..present {
        let column = physical_column(table, place);
        connection.execute_batch(&format!("ALTER TABLE store.main.{name} DROP COLUMN {column}"))?;
    }
    Ok(())
}

/// Describes the physical table for the apply thread, with evaluated column defaults.
pub(crate) fn open_physical(connection: &Connection, table: &Table) -> Result<PhysicalTable, Fault> {
    let default = |column: &Column| {
        column.default.as_ref().map(|text| literal::value(connection, text, &column.kind)).transpose()
    };
    let defaults = table.columns.iter().map(default).collect::<Result<_, _>>()?;
    Ok(PhysicalTable::new(table.clone(), defaults))
}

fn declare(table: &Table, place: usize, column: &Column) -> String {
    format!("{} {}", physical_column(table, place), column.kind)
}

/// Records that the partition has dropped a table. Its rows stay until the last partition here drops the table too. No
/// query sees them, as table ids are never reused. So dropping the physical table is free, while deleting its rows
/// separately for each of twelve partitions would delay apply.
pub(crate) fn drop_table(
    connection: &Connection,
    catalog: &Catalog,
    part: PartitionId,
    table: TableId,
) -> Result<CatalogChange, Fault> {
    if !catalog.knows(part, table) {
        return Ok(CatalogChange::Nothing);
    }
    connection
        .execute("DELETE FROM store.main.schemas WHERE part = ? AND table_id = ?", duckdb::params![part.0, table.0])?;
    if !catalog.others_know(part, table) {
        drop_physical(connection, table)?;
    }
    Ok(CatalogChange::Forgotten(table))
}

/// Drops a physical table that no partition here knows any more.
pub(crate) fn drop_physical(connection: &Connection, table: TableId) -> Result<(), Fault> {
    system_tables::set_physical(connection, table, None)?;
    spans::delete(connection, table, "true")?;
    connection.execute("DELETE FROM store.main.compacted WHERE table_id = ?", [table.0])?;
    connection.execute_batch(&format!("DROP TABLE IF EXISTS store.main.{}", Relation::Past(table).name()))?;
    Ok(connection.execute_batch(&format!("DROP TABLE IF EXISTS store.main.{}", table.physical_name()))?)
}

#[cfg(test)]
mod tests;
