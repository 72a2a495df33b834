//! Copies of the state with only some of its tables.

use super::*;

#[test]
fn nothing_but_the_other_tables_is_left_out() {
    let mut meta = cluster();
    let first =
        MetaCommand::ChangeOnce { request: Uuid::from_u128(1), since: 0, change: Box::new(create_t()), at: None };
    meta.apply(first).unwrap();
    meta.apply(create_everywhere("d")).unwrap();
    assert_eq!(meta.with_tables(|_| true), meta);
    let mut part = meta.with_tables(|table| table.name == "d");
    assert!(part.table("d").is_some() && part.table("t").is_none());
    part.tables.clone_from(&meta.tables);
    assert_eq!(part, meta);
}
