//! The partition of the replicated tables, which every store has.

use super::*;
use crate::table::Column;
use crate::{ColumnType, Distribution};

/// Like [`cluster`], with one partition and a replicated table, whose partition is the second.
fn cluster_with_table(stores: usize) -> (Meta, StoreObservations) {
    let (mut meta, seen) = cluster(stores, 1, 3);
    let column = Column::new("a", ColumnType::BigInt);
    let (name, columns, key) = ("d".to_owned(), vec![column], Distribution::Replicated.into());
    meta.apply(MetaCommand::CreateTable { name, columns, key, if_not_exists: false }).unwrap();
    meta.apply(MetaCommand::PartitionCreated { partition: PartitionId(2) }).unwrap();
    (meta, seen)
}

/// Runs the planner until nothing changes. Returns the stores of the replicated tables' partition too.
fn settled(meta: Meta, seen: &StoreObservations) -> (Meta, BTreeSet<usize>) {
    let meta = Simulation::new(meta, seen.clone(), 1).run().meta;
    let stores = holders(&meta, 2);
    (meta, stores)
}

#[test]
fn it_follows_the_stores_that_come_and_go() {
    let (mut meta, mut seen) = cluster_with_table(3);
    assert_eq!(plan(&meta, &seen), []);
    (3..5).for_each(|number| register(&mut meta, &mut seen, number));
    assert!(plan(&meta, &seen).contains(&begin(&meta, 2, Some(4), None)), "before anything is balanced");
    let (mut meta, stores) = settled(meta, &seen);
    assert_eq!(stores, [0, 1, 2, 3, 4].into());
    drain(&mut meta, 1, true);
    let (mut meta, stores) = settled(meta, &seen);
    assert_eq!((stores, count_groups_on(&meta, store(1))), ([0, 2, 3, 4].into(), 0));
    drain(&mut meta, 1, false);
    lose(&mut seen, 4);
    assert_eq!(settled(meta, &seen).1, [0, 1, 2, 3].into());
}

#[test]
fn a_replica_that_is_lost_is_made_anew_and_too_few_are_not_made_fewer() {
    let (mut meta, mut seen) = cluster_with_table(4);
    (meta, _) = settled(meta, &seen);
    seen.lost.insert(meta.replica_on(GroupId(2), store(2)).unwrap().id);
    assert_eq!(go(&mut meta, &seen), [begin(&meta, 2, None, Some(2))]);
    end_change(&mut meta, GroupId(2), true);
    assert_eq!(go(&mut meta, &seen), [begin(&meta, 2, Some(2), None)]);

    let (meta, mut seen) = cluster_with_table(3);
    lose(&mut seen, 2);
    assert_eq!(plan(&meta, &seen), [], "a store that is gone may return");
}

#[test]
fn a_store_that_can_take_none_holds_up_no_drain() {
    let (meta, mut seen) = cluster_with_table(5);
    seen.full.insert(store(4));
    let (mut meta, stores) = settled(meta, &seen);
    assert_eq!(stores, [0, 1, 2, 3].into());
    drain(&mut meta, 0, true);
    let (meta, stores) = settled(meta, &seen);
    assert_eq!((stores, count_groups_on(&meta, store(0))), ([1, 2, 3].into(), 0));
    seen.full.clear();
    assert_eq!(settled(meta, &seen).1, [1, 2, 3, 4].into());
}
