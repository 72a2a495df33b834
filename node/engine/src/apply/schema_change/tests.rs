use std::sync::Arc;

use raftduck_duckdb::instance::SEGMENT_BYTES;
use raftduck_duckdb::scratch::literal::LiteralError;
use raftduck_model::{ColumnType, SchemaVersion};

use super::*;
use crate::apply::padding::PADDING;
use crate::apply::write;
use crate::store::opening::open_file;
use crate::store::options::StoreOptions;

/// Rewriting the table took 22 s for three million rows, and nothing else was applied meanwhile. Deleted rows get the
/// column too. When they were not counted, the column was not spilled.
#[test]
fn a_column_that_is_too_much_for_the_memory_is_spilled_and_the_rows_stay() {
    let folder = tempfile::tempdir().unwrap();
    let options = StoreOptions::new(64 << 20, 1, folder.path().join("spill"), Arc::new(|_| {}));
    std::fs::create_dir(&options.spill).unwrap();
    let opened = open_file(&folder.path().join("store.duckdb"), &options).unwrap();
    let (connection, mut catalog) = (opened.connection, opened.catalog);
    let column =
        |default: Option<&str>| Column { default: default.map(str::to_owned), ..Column::new("a", ColumnType::BigInt) };
    let (id, version) = (TableId(1), SchemaVersion(1));
    let mut table = Table { id, name: "a".into(), version, columns: vec![column(None)], ..Table::default() };
    let name = id.physical_name();
    create(&connection, Relation::Live(id), &name, &table).unwrap();
    let (rows, left) = (6_000_000, 1_000_000);
    let fill = format!("INSERT INTO store.main.{name} SELECT 1, range, 0, 0 FROM range({rows})");
    connection.execute_batch(&format!("{fill}; CHECKPOINT store")).unwrap();
    connection.execute_batch(&format!("DELETE FROM store.main.{name} WHERE _idx = 0 OR _idx > {left}")).unwrap();

    catalog.set_physical(open_physical(&connection, &table).unwrap());
    table.version.0 += 1;
    table.columns.push(column(Some("7")));
    let sizes = prepare_migration(&connection, &catalog, [&table], 0).unwrap();
    write::atomically(&connection, || migrate_physical(&connection, &catalog, &table, &sizes)).unwrap();
    assert!(catalog.learned.rewritten_values.load(Relaxed) > 0, "the column was not spilled");
    let number = |sql: &str| connection.query_row(sql, [], |row| row.get::<_, i64>(0)).unwrap();
    assert_eq!(number("SELECT current_setting('initial_column_segment_size')::BIGINT"), SEGMENT_BYTES as i64);
    let place = format!("SELECT rowid FROM store.main.{name} WHERE _idx = 1");
    assert_eq!(number(&place), 1, "the table was rewritten without the deleted row");
    connection.execute_batch("CHECKPOINT store").unwrap();
    assert_eq!(number(&format!("SELECT count(*) FROM store.main.{name} WHERE c1 = 7")), left);
}

/// The row that begins a row group takes a block of memory, and a snapshot may widen hundreds of tables at once.
#[test]
fn only_a_table_with_more_rows_than_a_row_group_gets_a_new_one() {
    let connection = Connection::open_in_memory().unwrap();
    connection.execute_batch("ATTACH ':memory:' AS store").unwrap();
    let (id, version) = (TableId(1), SchemaVersion(1));
    let mut table = Table { id, name: "a".into(), version, columns: Vec::new(), ..Table::default() };
    let (name, mut catalog) = (id.physical_name(), Catalog::default());
    create(&connection, Relation::Live(id), &name, &table).unwrap();
    connection.execute_batch(&format!("INSERT INTO store.main.{name} SELECT 1, range, 0 FROM range(3)")).unwrap();
    catalog.set_physical(open_physical(&connection, &table).unwrap());
    table.version.0 += 1;
    // The row is deleted at once, but still counts.
    let sizes = [3, 2, 3].map(|most| prepare_migration(&connection, &catalog, [&table], most).unwrap()[&name]);
    assert_eq!(sizes, [3, 3, 4]);
}

#[test]
fn that_a_table_has_long_rows_is_known_until_the_last_partition_drops_it() {
    let connection = Connection::open_in_memory().unwrap();
    connection.execute_batch("ATTACH ':memory:' AS store").unwrap();
    let (id, version) = (TableId(1), SchemaVersion(1));
    let table = Table { id, name: "a".into(), version, columns: Vec::new(), ..Table::default() };
    let (name, mut catalog) = (id.physical_name(), Catalog::default());
    create(&connection, Relation::Live(id), &name, &table).unwrap();
    connection.execute_batch(&format!("INSERT INTO store.main.{name} VALUES ({PADDING}, 1, 0)")).unwrap();
    catalog.set_physical(open_physical(&connection, &table).unwrap());
    catalog.learned.pads.look(&connection, Relation::Live(id)).unwrap();
    let parts = [1, 2].map(PartitionId);
    parts.iter().for_each(|part| catalog.learn(*part, id, version));
    let is_known = parts.map(|part| {
        CatalogChange::Forgotten(id).apply_to(&mut catalog, part);
        catalog.learned.pads.are_in(id)
    });
    assert_eq!(is_known, [true, false]);
}

#[test]
fn a_volume_without_room_to_spill_has_the_table_written_anew() {
    let of = |text: &str| not_spilled(Fault::from_text(text.into()));
    let full = "IO Error: Could not write file \"spill/duckdb_temp_1\": No space left on device";
    assert!(matches!(of(full), Fault::Memory(_)));
    let broken = "IO Error: Could not read from file \"rows/store.duckdb\": Input/output error";
    assert!(matches!(of(broken), Fault::Storage(_)));
}

/// Otherwise, only this store would refuse the table, and lack its rows.
#[test]
fn what_the_store_lacked_is_not_taken_for_a_fault_of_the_default() {
    for fault in [Fault::Interrupted, Fault::Memory("none is left".into())] {
        assert_eq!(Fault::from(LiteralError::Value(fault.clone())), fault);
    }
    assert!(matches!(Fault::from(LiteralError::NotConstant("now()".into())), Fault::Statement(_)));
}

#[test]
fn a_table_takes_rows_after_it_lost_a_column_and_row_groups_became_smaller() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("store.duckdb");
    let connection = Connection::open_in_memory().unwrap();
    let attach = |rows: usize| {
        let attach = format!("ATTACH '{}' AS store (ROW_GROUP_SIZE {rows})", file.display());
        connection.execute_batch(&attach).unwrap();
    };
    let column = Column::new("a", ColumnType::Double);
    let (id, version, columns) = (TableId(1), SchemaVersion(1), vec![column; 2]);
    let mut table = Table { id, name: "a".into(), version, columns, ..Table::default() };
    let name = id.physical_name();

    attach(4_096);
    create(&connection, Relation::Live(id), &name, &table).unwrap();
    let fill = format!("INSERT INTO store.main.{name} SELECT 1, range, 0, 0, 0 FROM range(4000)");
    connection.execute_batch(&format!("{fill}; CHECKPOINT store; DETACH store")).unwrap();
    attach(2_048);
    table.columns.truncate(1);
    narrow_physical(&connection, Relation::Live(id), &table, 2).unwrap();
    connection.execute_batch(&format!("INSERT INTO store.main.{name} VALUES (1, 4000, 0, 0)")).unwrap();
    let count = format!("SELECT count(*) FROM store.main.{name}");
    assert_eq!(connection.query_row(&count, [], |row| row.get::<_, u64>(0)).unwrap(), 4_001);
}
