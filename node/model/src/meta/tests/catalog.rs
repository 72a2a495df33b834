use super::*;
use crate::catalog::{ObjectKind, QualifiedName, SchemaName, SearchPath};

pub(super) fn batch(meta: &mut Meta, ops: Vec<CatalogOp>) -> Result<MetaReply, MetaError> {
    meta.apply(meta.command(ops)?)
}

pub(super) fn schema(name: &str, expires: Option<u64>) -> CatalogOp {
    CatalogOp::CreateSchema { name: name.into(), if_not_exists: false, expires }
}

pub(super) fn table(schema: &str, name: &str) -> CatalogOp {
    let table =
        Table { schema: schema.into(), name: name.into(), columns: vec![column("a", "BIGINT")], ..Table::default() };
    CatalogOp::CreateTable { table: Box::new(table), if_not_exists: false }
}

pub(super) fn drop_until(name: &str, until: u64) -> CatalogOp {
    CatalogOp::Drop {
        kind: ObjectKind::Table,
        name: QualifiedName::main(name),
        if_exists: false,
        keep_until: Some(until),
    }
}

#[test]
fn a_batch_is_one_change_or_none_even_if_it_is_repeated() {
    let mut meta = cluster();
    let before = meta.clone();
    assert!(batch(&mut meta, vec![schema("s", None), table("s", "t"), table("S", "T")]).is_err());
    assert_eq!(meta, before);
    let change = Box::new(meta.command(vec![schema("r", None), schema("s", None)]).unwrap());
    for _ in 0..2 {
        meta.apply(MetaCommand::ChangeOnce { request: Uuid::from_u128(1), since: 0, change: change.clone(), at: None })
            .unwrap();
        assert_eq!(meta.catalog_version, before.catalog_version + 1);
    }
}

#[test]
fn level_7_gets_its_own_commands_or_an_error() {
    let meta = Meta { level: 7, ..cluster() };
    assert!(matches!(meta.command(vec![table("main", "t")]), Ok(MetaCommand::CreateTable { .. })));
    assert!(matches!(meta.command(vec![drop_until("t", 9)]), Ok(MetaCommand::DropTable { .. })));
    for ops in [vec![schema("s", None)], vec![table("s", "t")], vec![drop_until("t", 9), table("main", "t")]] {
        assert_eq!(meta.command(ops), Err(MetaError::LevelTooLow { needed: 8, cluster: 7 }));
    }
}

#[test]
fn rows_are_kept_until_they_expire_or_their_room_is_needed() {
    let mut meta = cluster();
    for until in 1..=crate::limits::DROPPED_TABLES as u64 + 1 {
        batch(&mut meta, vec![table("main", "t"), drop_until("t", until)]).unwrap();
    }
    let purged = |meta: &Meta| [1, 2, 3, 4].map(|id| meta.is_purged(TableId(id)));
    assert_eq!(purged(&meta), [true, false, false, false]);
    batch(&mut meta, vec![CatalogOp::Purge { tables: vec![TableId(4)], now: 2 }]).unwrap();
    assert_eq!(purged(&meta), [true, true, false, true]);
}

#[test]
fn a_temporary_schema_belongs_to_its_session_and_expires_unless_it_is_renewed() {
    let (mut meta, own) = (cluster(), SchemaName::temporary(Uuid::from_u128(1)));
    batch(&mut meta, vec![schema(&own, Some(10)), table(&own, "t")]).unwrap();
    let name = crate::catalog::ObjectName { schema: Some(own.to_string()), name: "t".into() };
    let path = |session| SearchPath {
        temporary: Some(SchemaName::temporary(Uuid::from_u128(session))),
        ..SearchPath::default()
    };
    assert!(meta.find_table(&name, &path(2)).is_none() && meta.table_by_path(&name.to_string()).is_none());
    let purge = |now| CatalogOp::Purge { tables: Vec::new(), now };
    batch(&mut meta, vec![CatalogOp::Renew { schemas: vec![own], expires: 20 }, purge(19)]).unwrap();
    assert!(meta.find_table(&name, &path(1)).is_some());
    batch(&mut meta, vec![purge(20)]).unwrap();
    assert!(meta.schemas.is_empty() && meta.is_purged(TableId(1)));
}

#[test]
fn every_table_has_a_path_of_its_own() {
    let mut meta = cluster();
    batch(&mut meta, vec![table("main", "a.b"), schema("a", None), table("a", "b"), table("a", "c.d")]).unwrap();
    for (table, path) in meta.tables.values().zip(["a.b", "raftduck.a.b", "a.c.d"]) {
        assert_eq!(meta.path_of(&table.qualified_name()), path);
        assert_eq!(meta.table_by_path(path), Some(table));
    }
}
