//! Partitions of one store learn of changed columns at their own pace.

use raftduck_duckdb::QueryError;
use raftduck_engine::Store;
use raftduck_model::catalog::TableChange;
use raftduck_model::table::{ColumnChange, Conversion};
use raftduck_model::{ColumnType, PartitionId, Table};

use crate::support::snapshot::{ONE, moved};
use crate::support::types::all_types;
use crate::support::{
    apply, apply_all, column, events, fresh, insert, reopen, rows, run, set_schema, spec, text, written,
};

/// `events`, in which a new column was computed from one that is dropped.
fn altered() -> Table {
    let add = TableChange::AddColumn { column: column("n", ColumnType::Varchar), if_not_exists: false };
    let conversion = Conversion::Using("substr(v, 2)::INTEGER * 10 + k".into());
    let retype = ColumnChange::SetType { kind: ColumnType::Integer, conversion };
    events().altered(add).unwrap().with_change("n", retype).unwrap().with_change("v", ColumnChange::Drop).unwrap()
}

async fn content(store: &Store) -> Vec<String> {
    text(store, "FROM events ORDER BY k", &[altered()]).await
}

#[tokio::test]
async fn a_partition_that_is_behind_has_the_same_rows_after_snapshots_and_restarts() {
    let (folder, store) = fresh();
    apply_all(&store, 1, 1, vec![set_schema(&events()), insert(&events(), 1, &rows(1, 1))]).await;
    assert_eq!(content(&store).await, ["1|11"]);
    let unconverted = store.export(ONE).await.unwrap();
    let (_ahead_folder, ahead) = fresh();
    apply(&ahead, 2, 1, set_schema(&altered())).await;
    ahead.install(ONE, &unconverted.folder).await.unwrap();

    apply(&store, 2, 1, set_schema(&altered())).await;
    let (copy_folder, copy) = moved(&store).await;
    // No partition that is left knows the physical table's version.
    store.remove(PartitionId(2)).await.unwrap();
    for store in [ahead, reopen(store, folder.path()), reopen(copy, copy_folder.path())] {
        assert!(!store.knows(ONE, altered().id, altered().version));
        assert_eq!(apply(&store, 1, 3, insert(&events(), 2, &rows(2, 1))).await, written(1));
        apply(&store, 1, 4, set_schema(&altered())).await;
        assert_eq!(content(&store).await, ["1|11", "2|22"]);
        let outdated = run(&store, spec("FROM events", &[events()])).await;
        assert_eq!(outdated.err(), Some(QueryError::Altered("events".into())));
    }
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn values_of_every_type_convert_alike_from_the_table_the_log_and_a_snapshot() {
    let (old, batch) = all_types();
    let to_text = ColumnChange::SetType { kind: ColumnType::Varchar, conversion: Conversion::Cast };
    let others = old.columns.iter().filter(|column| Some(*column) != old.key_column());
    let new = others.fold(old.clone(), |table, column| table.with_change(&column.name, to_text.clone()).unwrap());
    let (sql, tables) = (format!("SELECT t::VARCHAR FROM \"{}\" t ORDER BY ALL", old.name), [new]);
    let [stored, logged, installed] = [fresh(), fresh(), fresh()];
    let log = || vec![set_schema(&old), insert(&old, 1, &batch)];
    apply_all(&stored.1, 1, 1, log()).await;
    let (expected, snapshot) = (text(&stored.1, &sql, &tables).await, stored.1.export(ONE).await.unwrap());
    assert_eq!(expected.len(), batch.num_rows());
    for (_, store) in [&stored, &logged, &installed] {
        apply(store, 2, 1, set_schema(&tables[0])).await;
    }
    apply_all(&logged.1, 1, 1, log()).await;
    installed.1.install(ONE, &snapshot.folder).await.unwrap();
    for (_, store) in [&stored, &logged, &installed] {
        assert_eq!(text(store, &sql, &tables).await, expected);
    }
}
