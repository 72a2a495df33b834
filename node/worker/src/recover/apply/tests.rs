use std::fs;

use bytes::Bytes;
use raftduck_consensus::machine::AppliedState;
use raftduck_consensus::recover::read;
use raftduck_model::meta::{LEVEL, RecoveredPartition, Recovery, Replica, StoreInfo};
use raftduck_model::{
    Column, ColumnType, Epoch, LogId, PartitionId, ReplicaId, SchemaVersion, StoreId, Table, TableId,
};
use raftduck_replica::Replicas;
use uuid::Uuid;

use super::*;
use crate::recover::{OfflineVolume, plan};

fn other(number: u128) -> StoreId {
    StoreId(Uuid::from_u128(number))
}

const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(9));

/// A volume as the first of a cluster's three stores leaves it, with one partition that has no rows yet.
fn remaining_volume() -> (tempfile::TempDir, Volume) {
    let folder = tempfile::tempdir().unwrap();
    let identity = r#"{"format":1,"store":"00000000-0000-0000-0000-000000000001"}"#;
    fs::write(folder.path().join("store.json"), identity).unwrap();
    let volume = Volume::open(folder.path(), LEVEL).unwrap();
    let stores = [volume.store(), other(2), other(3)];
    let meta: Vec<Replica> =
        stores.iter().zip(1..).map(|(store, id)| Replica { id: ReplicaId(id), store: *store }).collect();
    let seeds: Vec<_> = stores.iter().map(|store| (*store, format!("{store}:1"))).collect();
    volume.join(&Membership { cluster: CLUSTER, level: LEVEL, meta: meta.clone(), seeds: seeds.clone() }).unwrap();
    let groups = [(GroupId::META, ReplicaId(1)), (GroupId(1), ReplicaId(4))];
    volume.records().set_replicas(&Replicas { replicas: groups.into(), ..Replicas::default() }).unwrap();
    let bootstrap = MetaCommand::Bootstrap {
        cluster: CLUSTER,
        stores: seeds.into_iter().map(|(store, address)| (store, StoreInfo::at(address))).collect(),
        replicas: meta.clone(),
        partitions: 1,
        replication: 3,
        placement: Default::default(),
    };
    let created = MetaCommand::PartitionCreated { partition: PartitionId(1) };
    let commands: Vec<Bytes> = [bootstrap, created].iter().map(|command| encode_command(command).unwrap()).collect();
    let wal = open_log(&volume).unwrap();
    // The log of a single voter is good enough here, since only its length matters.
    make_sole_voter(&wal.group(GroupId::META), None, meta[0], 3, &commands).unwrap();
    make_sole_voter(&wal.group(GroupId(1)), None, Replica { id: ReplicaId(4), store: volume.store() }, 3, &[]).unwrap();
    wal.close();
    (folder, volume)
}

/// The plan if only that volume is left.
fn planned(volume: &Volume) -> RecoveryPlan {
    let replica = |id| Replica { id: ReplicaId(id), store: volume.store() };
    let group = |group, id, index| GroupPlan {
        group: GroupId(group),
        replica: replica(id),
        term: 1_000,
        last: Some(LogId { term: 3, leader: ReplicaId(if group == 0 { 1 } else { 4 }), index }),
        committed: None,
        lost_quorum: true,
        voted: true,
        logs: vec![],
    };
    RecoveryPlan {
        id: "0123456789abcdef".to_owned(),
        cluster: CLUSTER,
        level: LEVEL,
        recovery: Recovery {
            stores: [volume.store()].into(),
            meta: replica(100),
            partitions: vec![RecoveredPartition { replica: replica(101), empty: false }],
            tables: vec![],
            epoch: Epoch(1_000),
            catalog_version: 1_000,
            next_replica: ReplicaId(200),
            next_table: TableId(200),
            stamp: Default::default(),
        },
        groups: vec![group(0, 100, 2), group(1, 101, 0)],
        given_up: vec![(other(2), "b:1".to_owned()), (other(3), "c:1".to_owned())],
        seeds: vec![(volume.store(), "a:1".to_owned())],
        incomplete: None,
    }
}

/// Everything on the volume that a worker depends on.
fn content(volume: &Volume) -> (Vec<String>, Vec<raftduck_consensus::recover::ReplicaLogState>) {
    let records = ["store.json", "cluster.json", "replicas.json", "meta/meta.json", "recovered-0123456789abcdef.json"];
    let folder = volume.subfolder(".").unwrap();
    let texts = records.map(|name| fs::read_to_string(folder.join(name)).unwrap());
    let wal = open_log(volume).unwrap();
    let standings = wal.groups().into_iter().map(|group| match group.partition() {
        None => replay(volume, &wal.group(group)).unwrap().1,
        Some(_) => read(&wal.group(group), &AppliedState::default(), |_| Ok(())).unwrap(),
    });
    let standings = standings.collect();
    wal.close();
    (texts.to_vec(), standings)
}

#[test]
fn killed_after_any_step_no_worker_opens_it_and_done_again_it_is_as_if_never_killed() {
    let whole = {
        let (_folder, volume) = remaining_volume();
        apply(&volume, &planned(&volume)).unwrap();
        content(&volume)
    };
    for killed in 0..=STEPS.len() {
        for half in [false, true] {
            let (folder, volume) = remaining_volume();
            let plan = planned(&volume);
            let wal = open_log(&volume).unwrap();
            for step in &STEPS[..killed] {
                run_step(*step, &volume, &wal, &plan).unwrap();
            }
            if half && STEPS.get(killed) == Some(&Step::Logs) {
                make_sole_voter(&wal.group(GroupId(1)), plan.groups[1].last, plan.groups[1].replica, 1_000, &[])
                    .unwrap();
            }
            wal.close();
            drop((wal, volume));
            let opened = Volume::open(folder.path(), LEVEL);
            let refused = matches!(opened, Err(VolumeError::HalfRecovered { .. }));
            assert_eq!(refused, (1..STEPS.len()).contains(&killed), "killed after {killed} steps");
            drop(opened);
            if killed < STEPS.len() {
                let recovering = OfflineVolume::open(folder.path(), LEVEL).unwrap();
                assert_eq!(recovering.begun().unwrap(), refused.then(|| plan.clone()));
                recovering.apply(&plan).unwrap();
            }
            let volume = Volume::open(folder.path(), LEVEL).unwrap();
            let content = content(&volume);
            assert_eq!(content, whole, "killed after {killed} steps");
            for (standing, group) in content.1.iter().zip(&plan.groups) {
                assert_eq!(standing.voters, [vec![group.replica]]);
            }
        }
    }
}

/// Regression: the plan was refused only after it was recorded. From then on, no worker opened the volume, and no other
/// plan was accepted.
#[test]
fn tables_that_the_catalog_lacks_may_exceed_a_log_entry() {
    let (_folder, volume) = remaining_volume();
    let mut plan = planned(&volume);
    let column = |place| Column::new(format!("{place:0250}"), ColumnType::BigInt);
    let columns: Vec<Column> = (0..1_600).map(column).collect();
    let table = |id| {
        let (name, columns) = (format!("t{id}"), columns.clone());
        Table { id: TableId(id), name, version: SchemaVersion(2), columns, ..Table::default() }
    };
    plan.recovery.tables = (1..=9).map(table).collect();
    apply(&volume, &plan).unwrap();
    let wal = open_log(&volume).unwrap();
    let log = wal.group(GroupId::META);
    assert_eq!(replay(&volume, &log).unwrap().0.state().tables.len(), 9);
    assert_eq!(log.state().bytes, 0, "another store would be sent an entry that fits no frame");
    wal.close();
}

#[test]
fn what_a_volume_holds_makes_the_plan_that_it_takes() {
    let (folder, volume) = remaining_volume();
    drop(volume);
    let recovering = OfflineVolume::open(folder.path(), LEVEL).unwrap();
    let report = recovering.survey().unwrap();
    assert_eq!(recovering.survey().unwrap(), report, "a survey changes nothing");
    // The membership in this log has one voter, so nothing was lost.
    assert_eq!(plan(std::slice::from_ref(&report)), Err(crate::recover::PlanError::NothingLost));
    let mut three = report;
    for replica in &mut three.replicas {
        replica.voters[0]
            .extend([Replica { id: ReplicaId(70), store: other(2) }, Replica { id: ReplicaId(71), store: other(3) }]);
    }
    let made = plan(&[three]).unwrap();
    recovering.apply(&made).unwrap();
    let after = recovering.survey().unwrap();
    let meta = after.meta.unwrap();
    assert_eq!((meta.replicas, meta.retired), (vec![made.recovery.meta], [other(2), other(3)].into()));
    for (replica, group) in after.replicas.iter().zip(&made.groups) {
        assert_eq!((replica.replica, replica.term), (group.replica.id, group.term));
    }
}

#[test]
fn a_copy_that_no_worker_would_open_counts_for_nothing_and_the_others_are_taken() {
    let (folder, volume) = remaining_volume();
    let wal = open_log(&volume).unwrap();
    // The partition's applied state is gone, and the log no longer has it.
    wal.group(GroupId(1)).purge(LogId { term: 3, leader: ReplicaId(4), index: 0 });
    wal.close();
    drop((wal, volume));
    let report = OfflineVolume::open(folder.path(), LEVEL).unwrap().survey().unwrap();
    let [meta, partition] = report.replicas.as_slice() else { panic!("{report:?}") };
    assert_eq!((meta.last.map(|last| last.index), &meta.unusable), (Some(2), &None));
    assert_eq!((partition.replica, partition.last), (ReplicaId(4), None));
    assert!(partition.unusable.as_ref().is_some_and(|why| why.contains("is gone")), "{partition:?}");
    // This store alone has a majority of the meta group, and nothing of the partition.
    let made = plan(&[report]).unwrap();
    assert!(!made.groups[0].lost_quorum && made.groups[1].is_lost());
}

#[test]
fn a_copy_of_the_cluster_state_that_is_not_taken_votes_no_more_and_helps_where_the_other_is_lost() {
    let (_folder, volume) = remaining_volume();
    let mut plan = planned(&volume);
    let elsewhere = |group: &mut Replica| group.store = other(2);
    plan.recovery.stores.insert(other(2));
    elsewhere(&mut plan.recovery.meta);
    plan.groups.iter_mut().for_each(|group| elsewhere(&mut group.replica));
    for _ in 0..2 {
        apply(&volume, &plan).unwrap();
    }
    // The partition's record stays until the new partition map is known, which no longer names its replica.
    let replicas = volume.records().replicas().unwrap().unwrap().replicas;
    assert_eq!(replicas.into_iter().collect::<Vec<_>>(), [(GroupId(1), ReplicaId(4))]);
    let recovering = OfflineVolume { volume };
    let report = recovering.survey().unwrap();
    let copies = report.replicas.iter().map(|copy| (copy.replica, copy.last.map(|last| last.index), copy.voters.len()));
    assert_eq!(copies.collect::<Vec<_>>(), [(ReplicaId(1), Some(2), 0), (ReplicaId(4), Some(0), 1)]);

    // The store from which the state was to be taken is lost before it has done its part.
    let alone = crate::recover::plan(&[report]).unwrap();
    assert!(alone.groups[0].lost_quorum && !alone.groups[0].voted);
    recovering.apply(&alone).unwrap();
    let meta = recovering.survey().unwrap().meta.unwrap();
    assert_eq!((meta.replicas, meta.epoch), (vec![alone.recovery.meta], alone.recovery.epoch));

    // Other stores have the recovered cluster's state, so this copy would only be an old one.
    let (_folder, volume) = remaining_volume();
    apply(&volume, &plan).unwrap();
    let mut membership = volume.membership().unwrap().unwrap();
    membership.meta.push(Replica { id: ReplicaId(150), store: other(3) });
    volume.records().set_membership(&membership).unwrap();
    assert_eq!(OfflineVolume { volume }.survey().unwrap().meta, None);
}

#[test]
fn a_plan_for_others_is_refused_before_anything_is_written() {
    let (_folder, volume) = remaining_volume();
    let plan = planned(&volume);
    let foreign = RecoveryPlan { cluster: ClusterId(Uuid::from_u128(8)), ..plan.clone() };
    assert!(matches!(apply(&volume, &foreign), Err(ApplyError::OtherCluster(_))));
    let mut without = plan.clone();
    without.recovery.stores = [other(2)].into();
    assert!(matches!(apply(&volume, &without), Err(ApplyError::NotKept)));
    assert_eq!(volume.records().recovery::<RecoveryPlan>().unwrap(), None);
    volume.records().begin_recovery(&plan).unwrap();
    let another = RecoveryPlan { id: "another".to_owned(), ..plan.clone() };
    assert!(matches!(apply(&volume, &another), Err(ApplyError::Other(id)) if id == plan.id));
    let survey = OfflineVolume { volume }.survey();
    assert!(matches!(survey, Err(crate::recover::SurveyError::Begun(_))), "{survey:?}");
}

#[test]
fn a_folder_without_a_store_is_refused_and_stays_as_it_is() {
    let folder = tempfile::tempdir().unwrap();
    assert!(matches!(Volume::open_to_recover(folder.path(), LEVEL), Err(VolumeError::NoStore(_))));
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    let (folder, held) = remaining_volume();
    assert!(matches!(Volume::open_to_recover(folder.path(), LEVEL), Err(VolumeError::InUse(_))));
    assert!(matches!(Volume::open(folder.path(), LEVEL), Err(VolumeError::InUse(_))));
    drop(held);
    assert!(Volume::open_to_recover(folder.path(), LEVEL).is_ok());
}

/// Existing volumes have this text, so it has to stay readable for ever.
#[test]
fn a_plan_has_this_text_on_a_volume() {
    let (folder, volume) = remaining_volume();
    let plan = RecoveryPlan { level: 1, ..planned(&volume) };
    volume.records().begin_recovery(&plan).unwrap();
    let text = fs::read_to_string(folder.path().join("recovery.json")).unwrap();
    let dense: String = text.split_whitespace().collect();
    assert_eq!(
        dense.replace("00000000-0000-0000-0000-00000000000", ""),
        r#"{"format":1,"id":"0123456789abcdef","cluster":"9","level":1,"recovery":{"stores":["1"],"meta":{"id":100,"store":"1"},"partitions":[{"replica":{"id":101,"store":"1"}}],"epoch":1000,"catalog_version":1000,"next_replica":200,"next_table":200},"groups":[{"group":0,"replica":{"id":100,"store":"1"},"term":1000,"last":{"term":3,"leader":1,"index":2},"committed":null,"lost_quorum":true,"voted":true,"logs":[]},{"group":1,"replica":{"id":101,"store":"1"},"term":1000,"last":{"term":3,"leader":4,"index":0},"committed":null,"lost_quorum":true,"voted":true,"logs":[]}],"given_up":[["2","b:1"],["3","c:1"]],"seeds":[["1","a:1"]]}"#
    );
    assert_eq!(volume.records().recovery::<RecoveryPlan>().unwrap(), Some(plan));
}
