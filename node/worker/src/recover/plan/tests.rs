use raftduck_model::meta::StoreInfo;
use raftduck_model::{Column, Distribution, PartitionId, SchemaVersion, Stamp};
use uuid::Uuid;

use super::*;
use crate::recover::transactions::LedgerReport;

fn store(number: u128) -> StoreId {
    StoreId(Uuid::from_u128(number))
}

/// The state of a cluster with five stores. Both partitions are created, each on three stores, and the meta group is on
/// the stores 1, 2 and 3.
fn state() -> Meta {
    let mut meta = Meta::default();
    let replicas = (1..=3).map(|number| Replica { id: ReplicaId(number), store: store(number.into()) });
    meta.apply(MetaCommand::Bootstrap {
        cluster: ClusterId(Uuid::from_u128(9)),
        stores: (1..=5).map(|number| (store(number), StoreInfo::at(format!("s{number}:1")))).collect(),
        replicas: replicas.collect(),
        partitions: 2,
        replication: 3,
        placement: Default::default(),
    })
    .unwrap();
    for partition in 1..=2 {
        meta.apply(MetaCommand::PartitionCreated { partition: PartitionId(partition) }).unwrap();
    }
    meta
}

fn at(term: u64, index: u64) -> Option<LogId> {
    Some(LogId { term, leader: ReplicaId(1), index })
}

/// The report of a store: its replicas of the groups in `state`, each with a log up to `last`.
fn report(state: &Meta, number: u128, last: Option<LogId>) -> Report {
    let mut report = Report::new(state.cluster.unwrap(), state.level, store(number));
    for group in state.groups() {
        let Some(replica) = state.replica_on(group, store(number)) else { continue };
        let (voters, _) = state.group(group).unwrap();
        report.replicas.push(ReplicaReport {
            group,
            replica: replica.id,
            term: 7,
            last,
            committed: last,
            applied: last,
            voters: vec![voters.to_vec()],
            learners: vec![],
            unusable: None,
            ledger: None,
        });
        if group == GroupId::META {
            report.meta = Some(state.clone());
        }
    }
    report
}

fn table(id: u32, name: &str, version: u32) -> Table {
    let column = Column::new("a", "INTEGER".parse().unwrap());
    Table {
        id: TableId(id),
        name: name.to_owned(),
        version: SchemaVersion(version),
        columns: vec![column],
        distribution: Distribution::Hash(0),
        ..Table::default()
    }
}

#[test]
fn a_volume_that_missed_a_recovery_is_told_from_one_that_was_only_away() {
    let state = state();
    let recovered = plan(&[report(&state, 3, at(7, 40))]).unwrap().recovery;
    let later = Replica { id: recovered.next_replica, ..recovered.meta };
    assert!(missed_recovery(&state.replicas, &[recovered.meta]));
    assert!(
        !missed_recovery(&[recovered.meta], &[recovered.meta, later])
            && !missed_recovery(&[recovered.meta], &state.replicas)
    );
}

#[test]
fn the_only_store_that_is_left_holds_everything_alone_and_the_others_are_given_up() {
    let state = state();
    let plan = plan(&[report(&state, 3, at(7, 40))]).unwrap();
    let given_up: Vec<StoreId> = plan.given_up.iter().map(|(store, _)| *store).collect();
    assert_eq!(given_up, [store(1), store(2), store(4), store(5)]);
    assert_eq!(plan.seeds, [(store(3), "s3:1".to_owned())]);
    assert_eq!(plan.groups.iter().map(|group| group.group).collect::<Vec<_>>(), state.groups().collect::<Vec<_>>());
    let ids: BTreeSet<ReplicaId> = plan.groups.iter().map(|group| group.replica.id).collect();
    assert_eq!(ids.len(), 3);
    assert!(ids.first() > Some(&state.next_replica));
    for group in &plan.groups {
        assert_eq!((group.replica.store, group.last, group.lost_quorum), (store(3), at(7, 40), true));
        assert!(group.voted);
        assert!(group.term > 7);
    }
    // The state accepts the command that is written into the log, and then has no other voter anywhere.
    let mut recovered = state.clone();
    recovered.apply(MetaCommand::Recover(plan.recovery.clone())).unwrap();
    for group in recovered.groups() {
        assert_eq!(recovered.group(group).unwrap().0, [plan.groups[group.0 as usize].replica]);
    }
}

#[test]
fn tables_with_writes_after_the_shortest_log_are_reported_and_stamps_go_on_after_the_longest() {
    let (mut state, stamp) = (state(), |ticks| Stamp::FIRST.plus(ticks));
    state.tables.extend([(1, "early"), (2, "late")].map(|(id, name)| (TableId(id), table(id, name, 1))));
    let ledger = |last, settled, tables: [u64; 2]| {
        let tables = (1..).map(TableId).zip(tables.map(stamp)).collect();
        Some(LedgerReport { stamp: stamp(last), settled: stamp(settled), tables })
    };
    let mut left = report(&state, 3, at(7, 40));
    (left.replicas[1].ledger, left.replicas[2].ledger) = (ledger(50, 20, [10, 21]), ledger(90, 90, [20, 90]));
    let made = plan(&[left.clone()]).unwrap();
    assert_eq!(made.incomplete, Some(Incomplete { after: Some(stamp(20)), tables: vec!["late".into()] }));
    assert_eq!(made.recovery.stamp, stamp(90));

    left.replicas.remove(1);
    let all = Incomplete { after: None, tables: vec!["early".into(), "late".into()] };
    assert_eq!(plan(&[left]).unwrap().incomplete, Some(all));
}

#[test]
fn each_group_begins_from_the_newest_log_that_is_left_of_it() {
    let state = state();
    let (mut one, mut two) = (report(&state, 2, at(7, 40)), report(&state, 3, at(7, 41)));
    // The newer log is the one with the later last term. The length counts only for equal terms.
    one.replicas[0].last = at(8, 12);
    two.replicas[1].term = 90;
    // Without this, every group would have its quorum.
    one.replicas[2].last = None;
    let made = plan(&[one.clone(), two.clone()]).unwrap();
    assert_eq!(made.groups.iter().map(|group| group.replica.store).collect::<Vec<_>>(), [store(2), store(3), store(3)]);
    assert!(made.groups[1].term > 90, "a term that only the other store has seen");
    assert_eq!(made.groups[0].logs, [(store(2), at(8, 12)), (store(3), at(7, 41))]);
    assert_eq!(plan(&[two, one]).unwrap(), made, "the order of the reports does not matter");
}

#[test]
fn a_group_lost_its_quorum_where_the_logs_that_are_left_are_no_majority_of_every_set_of_voters() {
    let state = state();
    // Partition 1 is on the stores 1, 2 and 3, partition 2 on 2, 3 and 4.
    let [two, three, four] = [2, 3, 4].map(|number| report(&state, number, at(7, 40)));
    let lost = |reports: &[Report]| -> Vec<bool> {
        plan(reports).unwrap().groups.iter().map(|group| group.lost_quorum).collect()
    };
    assert_eq!(lost(&[four.clone(), three.clone()]), [true, true, false]);
    let mut joint = two.clone();
    let others = [1, 4, 5].map(|number| Replica { id: ReplicaId(50 + number), store: store(number.into()) });
    joint.replicas[1].voters.push(others.to_vec());
    joint.replicas[1].last = at(7, 99);
    assert_eq!(lost(&[joint, three.clone()]), [false, true, false]);
    // A voter whose volume is empty does not count as remaining.
    let mut empty = two.clone();
    empty.replicas[2].last = None;
    assert_eq!(lost(&[empty, three.clone()]), [false, false, true]);
    assert_eq!(plan(&[two, three]), Err(PlanError::NothingLost));
}

#[test]
fn volumes_of_several_moments_begin_again_from_the_newest_though_they_are_a_majority() {
    let state = state();
    let lasts = [10, 15, 20, 20, 20];
    let mut reports: Vec<Report> = (1..).zip(lasts).map(|(number, last)| report(&state, number, at(7, last))).collect();
    let made = plan(&reports).unwrap();
    assert!(made.given_up.is_empty());
    assert!(made.groups.iter().all(|group| group.last == at(7, 20) && !group.lost_quorum));
    // Volumes learn late what is committed, so the end of a log may have been acknowledged.
    for replica in reports.iter_mut().flat_map(|report| &mut report.replicas) {
        replica.committed = at(7, 10);
    }
    assert!(plan(&reports).unwrap().groups.iter().all(|group| group.last == at(7, 20)));
    // Now a majority has the end of the newest log.
    for replica in reports.iter_mut().flat_map(|report| &mut report.replicas) {
        replica.last = at(7, 20);
    }
    reports[0].replicas.iter_mut().for_each(|replica| replica.last = at(7, 15));
    assert_eq!(plan(&reports), Err(PlanError::NothingLost));
}

#[test]
fn a_recovery_that_only_some_stores_have_done_is_made_anew_for_all() {
    let state = state();
    let mut reports: Vec<Report> = (1..=5).map(|number| report(&state, number, at(7, 40))).collect();
    for report in &mut reports {
        report.epoch = Some(state.epoch);
    }
    assert_eq!(plan(&reports), Err(PlanError::NothingLost));
    let done = Epoch(state.epoch.0 + u64::from(Recovery::ID_GAP));
    reports[4].epoch = Some(done);
    assert!(plan(&reports).unwrap().recovery.epoch > done);
}

#[test]
fn where_a_store_fails_in_the_midst_of_a_recovery_the_older_copies_are_taken() {
    let state = state();
    let mut reports = [2, 3, 4].map(|number| report(&state, number, at(7, 40)));
    reports[2].replicas[0].last = at(7, 41);
    // Without this, nothing would be lost.
    reports[0].epoch = Some(Epoch(state.epoch.0 + u64::from(Recovery::ID_GAP)));
    let first = plan(&reports).unwrap();
    let stores: Vec<StoreId> = first.groups.iter().map(|group| group.replica.store).collect();
    assert_eq!(stores, [store(2), store(2), store(4)]);
    let mut recovered = state.clone();
    recovered.apply(MetaCommand::Recover(first.recovery.clone())).unwrap();

    // The stores 2 and 3 have done their part, and have an older copy of partition 2 that a majority had.
    let [mut two, mut three, _] = reports;
    for (copy, group) in two.replicas.iter_mut().zip(&first.groups[..2]) {
        (copy.replica, copy.last, copy.voters) = (group.replica.id, at(group.term, 41), vec![vec![group.replica]]);
    }
    (two.epoch, two.meta) = (Some(recovered.epoch), Some(recovered.clone()));
    (three.epoch, three.meta) = (Some(recovered.epoch), None);
    three.replicas.remove(0);
    let second = plan(&[two, three]).unwrap();
    assert_eq!(second.groups.iter().map(|group| group.lost_quorum).collect::<Vec<_>>(), [false, false, true]);
    assert_eq!(second.groups[2].last, at(7, 40));
}

#[test]
fn nothing_is_given_out_again_where_only_a_state_from_before_another_recovery_is_left() {
    let mut left = report(&state(), 3, at(7, 40));
    let first = plan(std::slice::from_ref(&left)).unwrap().recovery;
    // The cluster continued from there, and the store with the newer state is lost.
    left.epoch = Some(Epoch(first.epoch.0 + 9));
    let second = plan(&[left]).unwrap().recovery;
    let skipped = u64::from(Recovery::ID_GAP);
    assert_eq!(second.epoch.0, first.epoch.0 + 9 + skipped);
    assert!(second.catalog_version >= first.catalog_version + skipped);
    assert!(second.next_table.0 >= first.next_table.0 + Recovery::ID_GAP);
    assert!(second.meta.id.0 >= first.next_replica.0 + skipped);
}

#[test]
fn a_copy_without_a_vote_is_taken_where_there_is_no_other_and_said_to_be_one() {
    let state = state();
    let mut report = report(&state, 3, at(7, 40));
    let learner = Replica { id: report.replicas[1].replica, store: store(3) };
    report.replicas[1].voters = vec![vec![Replica { id: ReplicaId(80), store: store(1) }]];
    report.replicas[1].learners = vec![learner];
    let made = plan(&[report]).unwrap();
    assert_eq!(made.groups.iter().map(|group| group.voted).collect::<Vec<_>>(), [true, false, true]);
    assert_eq!((made.groups[1].last, made.groups[1].lost_quorum), (at(7, 40), true));
}

#[test]
fn a_partition_of_which_nothing_is_left_begins_empty_on_the_emptiest_store() {
    let state = state();
    // Store 1 has nothing of partition 2, and store 5 nothing at all.
    let made = plan(&[report(&state, 1, at(7, 40)), report(&state, 5, None)]).unwrap();
    let [_, one, two] = made.groups.as_slice() else { panic!("{made:?}") };
    assert_eq!((one.replica.store, one.is_lost()), (store(1), false));
    assert_eq!((two.replica.store, two.last, two.is_lost()), (store(5), None, true));
    assert_eq!(made.recovery.partitions.iter().map(|one| one.empty).collect::<Vec<_>>(), [false, true]);
}

#[test]
fn tables_that_only_the_partitions_know_are_kept_and_dropped_ones_stay_dropped() {
    let mut state = state();
    for name in ["t", "u"] {
        let columns = table(1, "", 1).columns;
        let create = MetaCommand::CreateTable { name: name.to_owned(), columns, key: Some(0), if_not_exists: false };
        state.apply(create).unwrap();
    }
    state.apply(MetaCommand::DropTable { name: "u".to_owned(), if_exists: false }).unwrap();
    let mut report = report(&state, 3, at(7, 40));
    let wider = Table { columns: [table(1, "t", 1).columns, table(1, "t", 1).columns].concat(), ..table(1, "t", 2) };
    // In this order: a newer version of a known table, a dropped table, a new table, and a new table with the name of
    // an existing one.
    report.tables = vec![wider.clone(), table(2, "u", 1), table(3, "new", 1), table(4, "T", 1)];
    let recovery = plan(&[report]).unwrap().recovery;
    assert_eq!(recovery.tables, [wider, table(3, "new", 1), table(4, "T_4", 1)]);
    assert!(recovery.next_table > TableId(5));
}

#[test]
fn tables_that_had_one_name_after_each_other_are_not_kept_under_one() {
    let mut state = state();
    for name in ["a", "b"] {
        let columns = table(1, "", 1).columns;
        let create = MetaCommand::CreateTable { name: name.to_owned(), columns, key: Some(0), if_not_exists: false };
        state.apply(create).unwrap();
    }
    let (mut one, mut two) = (report(&state, 3, at(7, 40)), report(&state, 4, at(7, 40)));
    // One store does not know that the first `new` was dropped. The catalog does not know that `a` was dropped, and
    // that `b` was then renamed to `a`.
    one.tables = vec![table(3, "new", 1)];
    two.tables = vec![table(2, "a", 2), table(4, "new", 1)];
    let tables = plan(&[one, two]).unwrap().recovery.tables;
    assert_eq!(tables, [table(2, "a_2", 2), table(3, "new", 1), table(4, "new_4", 1)]);
}

#[test]
fn the_partition_of_tables_that_every_store_has_is_found_without_the_catalog() {
    let state = state();
    let mut report = report(&state, 3, at(7, 40));
    report.tables = vec![Table { distribution: Distribution::Replicated, ..table(1, "d", 1) }];
    // Another partition learnt of the table through a request's key.
    let lost = plan(std::slice::from_ref(&report)).unwrap();
    assert!(lost.groups[3].is_lost() && lost.recovery.partitions[2].empty);
    report.replicas.push(ReplicaReport { group: GroupId(3), replica: ReplicaId(90), ..report.replicas[1].clone() });
    let kept = plan(&[report]).unwrap();
    assert_eq!((kept.groups[3].last, kept.recovery.partitions[2].empty), (at(7, 40), false));
}

#[test]
fn reports_that_make_no_plan_are_refused() {
    let mut state = state();
    let three = report(&state, 3, at(7, 40));
    assert_eq!(plan(&[]), Err(PlanError::NoMeta));
    assert_eq!(plan(&[report(&state, 4, at(7, 40))]), Err(PlanError::NoMeta));
    assert_eq!(plan(&[three.clone(), three.clone()]), Err(PlanError::DuplicateReport(store(3))));
    let other = Report::new(ClusterId(Uuid::from_u128(8)), 1, store(4));
    assert!(matches!(plan(&[three.clone(), other]), Err(PlanError::OtherCluster(..))));
    state.apply(MetaCommand::RetireStore { store: store(3) }).unwrap();
    let newer = report(&state, 2, at(8, 1));
    assert_eq!(plan(&[newer, three.clone()]), Err(PlanError::Retired(store(3))));
    let mut newer = three.clone();
    newer.meta.as_mut().unwrap().level = LEVEL + 1;
    assert_eq!(plan(&[newer]), Err(PlanError::TooNew(LEVEL + 1)));
    let mut unborn = three;
    unborn.meta = Some(Meta::default());
    assert!(matches!(plan(&[unborn]), Err(PlanError::Meta(MetaError::NotBootstrapped))));
}
