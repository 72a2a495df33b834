//! Replicated tables, which every store has completely.

use super::*;

#[test]
fn the_first_of_them_makes_their_partition_which_stays_and_is_not_counted() {
    let mut meta = cluster();
    let before = meta.clone();
    meta.apply(create_everywhere("d")).unwrap();
    let made = meta.everywhere.clone().unwrap();
    assert_eq!((made.id, made.state, meta.epoch.0), (PartitionId(5), PartitionState::Creating, before.epoch.0 + 1));
    let stores = |partition: &Partition| partition.replicas.iter().map(|replica| replica.store).collect::<Vec<_>>();
    assert_eq!(stores(&made), stores(&meta.partitions[0]));
    assert_eq!((meta.bucket_count(), meta.groups().count()), (before.bucket_count(), 6));
    assert_eq!(meta.partition(PartitionId(5)), Some(&made));

    raises_the_epoch_once(&mut meta, MetaCommand::PartitionCreated { partition: PartitionId(5) });
    meta.apply(begin(5, Some(3), None)).unwrap();
    assert!(meta.replica_on(GroupId(5), store(3)).is_some());
    meta.apply(create_everywhere("e")).unwrap();
    for name in ["d", "e"] {
        meta.apply(drop_table(name, false)).unwrap();
    }
    assert_eq!(meta.everywhere.unwrap().replicas, made.replicas);
}

#[test]
fn there_is_none_until_every_release_knows_of_them() {
    let mut meta = Meta { level: 6, ..cluster() };
    let MetaError::Invalid { reason } = refused(&mut meta, create_everywhere("d")) else { panic!("another error") };
    assert!(reason.contains("raftduck finalise"), "{reason}");
}
