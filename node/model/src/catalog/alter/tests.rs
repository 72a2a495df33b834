use super::*;
use crate::ids::ColumnId;
use crate::table::Distribution;

fn table() -> Table {
    let columns = ["a", "k", "b"].map(|name| Column::new(name, ColumnType::Integer)).into();
    Table { version: SchemaVersion(1), columns, distribution: Distribution::Hash(1), ..Table::default() }
}

fn add(name: &str) -> TableChange {
    TableChange::AddColumn { column: Column::new(name, ColumnType::Varchar), if_not_exists: false }
}

fn alter(column: &str, change: ColumnChange) -> TableChange {
    TableChange::AlterColumn { column: column.to_owned(), change }
}

#[test]
fn every_earlier_version_follows_from_the_newest() {
    let mut versions = vec![table()];
    for change in [
        add("c"),
        alter("a", ColumnChange::Drop),
        add("a"),
        alter("b", ColumnChange::Rename { to: "d".into() }),
        alter("k", ColumnChange::SetType { kind: ColumnType::BigInt, conversion: Conversion::Cast }),
        alter("a", ColumnChange::Drop),
        add("b"),
    ] {
        versions.push(versions.last().unwrap().clone().altered(change).unwrap());
    }
    let newest = versions.last().unwrap();
    assert_eq!((newest.key(), newest.column_id(3)), (Some(0), ColumnId(5)));
    for earlier in &versions {
        assert_eq!(newest.at(earlier.version), *earlier);
        assert_eq!(newest.width_at(earlier.version), earlier.columns.len());
    }
}

#[test]
fn a_change_that_rows_may_violate_is_made_only_while_it_is_pending() {
    let (id, change) = (Uuid::from_u128(1), ColumnChange::SetNullable { nullable: false });
    assert!(table().altered(alter("a", change.clone())).is_err());
    let prepare =
        |id| TableChange::Prepare(PendingChange { id, column: "a".into(), change: change.clone(), expires: 9 });
    let prepared = table().altered(prepare(id)).unwrap();
    assert_eq!(prepared.clone().altered(TableChange::Abort { id }), Ok(table()));
    for (meanwhile, commits) in [
        (add("c"), true),
        (TableChange::Abort { id: Uuid::nil() }, true),
        (TableChange::Abort { id }, false),
        (prepare(Uuid::nil()), false),
        (alter("b", ColumnChange::Drop), false),
    ] {
        let committed = prepared.clone().altered(meanwhile.clone()).unwrap().altered(TableChange::Commit { id });
        assert_eq!(committed.is_ok_and(|table| !table.columns[0].nullable), commits, "{meanwhile:?}");
    }
}

#[test]
fn a_history_keeps_its_golden_text() {
    let retype = ColumnChange::SetType { kind: ColumnType::Double, conversion: Conversion::Using("a + b".into()) };
    let table = table().with_change("b", retype).unwrap().with_change("a", ColumnChange::Drop).unwrap();
    let golden = concat!(
        r#"{"revisions":[{"version":2,"position":2,"before":{"name":"b","type":"INTEGER","nullable":true,"id":2},"#,
        r#""conversion":{"using":"a + b"}},"#,
        r#"{"version":3,"position":0,"before":{"name":"a","type":"INTEGER","nullable":true,"id":0},"#,
        r#""is_dropped":true}]}"#
    );
    assert_eq!(serde_json::to_string(&table.history).unwrap(), golden);
}
