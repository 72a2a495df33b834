//! Requests that arrive again, because the gateway did not get the first answer, or because the network delayed them.

use super::*;
use crate::catalog::Catalog;

fn once(request: u128, meta: &Meta, change: MetaCommand) -> MetaCommand {
    MetaCommand::ChangeOnce {
        request: Uuid::from_u128(request),
        since: meta.catalog_version,
        change: Box::new(change),
        at: None,
    }
}

fn table(reply: MetaReply) -> Table {
    let MetaReply::Table { table } = reply else { panic!("{reply:?}") };
    table
}

#[test]
fn a_drop_that_arrives_again_leaves_the_next_table_of_the_name_alone() {
    let mut meta = cluster();
    meta.apply(create_t()).unwrap();
    let drop = once(1, &meta, drop_table("t", false));
    assert_eq!(meta.apply(drop.clone()), Ok(MetaReply::Done));
    meta.apply(create_t()).unwrap();
    let before = meta.clone();
    assert_eq!(meta.apply(drop), Ok(MetaReply::Done));
    assert_eq!(meta, before);
    // Another request with the same content refers to the new table.
    meta.apply(once(2, &meta.clone(), drop_table("t", false))).unwrap();
    assert_eq!(meta.table("t"), None);
}

#[test]
fn a_create_that_arrives_again_finds_its_own_table_and_another_request_does_not() {
    let mut meta = cluster();
    let first = once(1, &meta, create_t());
    let made = table(meta.apply(first.clone()).unwrap());
    meta.apply(add("t", column("b", "INTEGER"), false)).unwrap();
    assert_eq!(table(meta.apply(first.clone()).unwrap()), made, "as it was made");
    let other = once(2, &meta, create_t());
    assert!(matches!(refused(&mut meta, other), MetaError::TableExists { .. }));
    // The table is dropped, and another client creates one with the same name. The first request did not create that
    // one.
    meta.apply(drop_table("t", false)).unwrap();
    meta.apply(create_t()).unwrap();
    let before = meta.clone();
    assert_eq!(meta.apply(first), Ok(MetaReply::Done));
    assert_eq!(meta, before);
}

#[test]
fn an_added_column_that_arrives_again_finds_its_own_and_another_request_does_not() {
    let mut meta = cluster();
    meta.apply(create_t()).unwrap();
    let first = once(1, &meta, add("t", column("b", "INTEGER"), false));
    let altered = table(meta.apply(first.clone()).unwrap());
    assert_eq!(table(meta.apply(first).unwrap()), altered);
    let other = once(2, &meta, add("t", column("b", "INTEGER"), false));
    assert!(matches!(refused(&mut meta, other), MetaError::ColumnExists { .. }));
}

#[test]
fn what_was_refused_or_found_nothing_to_do_may_be_done_when_it_arrives_again() {
    let mut meta = cluster();
    let drop = once(1, &meta, drop_table("t", true));
    assert_eq!(meta.apply(drop.clone()), Ok(MetaReply::Done));
    let strict = once(2, &meta, drop_table("t", false));
    assert!(matches!(refused(&mut meta, strict.clone()), MetaError::NoSuchTable { .. }));
    meta.apply(create_t()).unwrap();
    assert_eq!(meta.apply(strict), Ok(MetaReply::Done));
    assert_eq!(meta.table("t"), None);
}

#[test]
fn a_request_that_may_be_forgotten_is_refused_and_the_state_stays_small() {
    let mut meta = cluster();
    let first = once(1, &meta, create_t());
    meta.apply(first.clone()).unwrap();
    for request in 0..500 {
        let change = if request % 2 == 0 { drop_table("t", false) } else { create_t() };
        meta.apply(once(10 + request, &meta.clone(), change)).unwrap();
    }
    meta.apply(drop_table("t", true)).unwrap();
    let error = refused(&mut meta, first);
    assert_eq!(error, MetaError::RequestTooOld { catalog_version: meta.catalog_version });
    // A client that never sent the request before sends it with the new version.
    let anew = once(1, &meta, create_t());
    table(meta.apply(anew).unwrap());
    assert!(serde_json::to_string(&meta.requests).unwrap().len() < 10_000);
}

#[test]
fn only_changes_of_the_catalog_are_taken_under_a_number() {
    let mut meta = cluster();
    let nested = once(2, &meta, create_t());
    for command in [MetaCommand::RetireStore { store: store(1) }, nested] {
        let command = once(1, &meta, command);
        assert!(matches!(refused(&mut meta, command), MetaError::Invalid { .. }));
    }
}

#[test]
fn a_table_stands_as_the_newest_catalog_says() {
    let mut meta = cluster();
    let old = table(meta.apply(create_t()).unwrap());
    let new = table(meta.apply(add("t", column("b", "INTEGER"), false)).unwrap());
    let standing = |meta: &Meta, table: &Table| meta.table_status(table.id, table.version);
    assert_eq!((standing(&meta, &old), standing(&meta, &new)), (TableStatus::Altered, TableStatus::Current));
    let behind = Meta::from_iter([old.clone()]);
    assert_eq!(standing(&behind, &new), TableStatus::Unknown);
    assert_eq!(
        standing(&Meta { catalog: Catalog { next_table: old.id, ..Catalog::default() }, ..meta.clone() }, &old),
        TableStatus::Unknown
    );
    meta.apply(drop_table("t", false)).unwrap();
    assert_eq!((standing(&meta, &old), standing(&meta, &new)), (TableStatus::Dropped, TableStatus::Dropped));
}
