//! Clusters that lose a majority of their stores for good, and recover from the remaining ones.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use raftduck_model::ledger::{KeyedRequest, TxnId};
use raftduck_model::meta::{LEVEL, Meta};
use raftduck_model::{BodyDigest, GroupId, LogId, PartitionId, Stamp, StoreId, Table};
use raftduck_txn::{Coordinator, Reply, Verdict};
use raftduck_wal::{Entry, Options, RealDisk, Wal, abort_process};
use raftduck_wire::credential::Credential;
use raftduck_wire::proto::store::RowsPart;
use raftduck_wire::proto::store::part_outcome::Outcome;
use raftduck_worker::recover::{OfflineVolume, PlanError, RecoveryPlan, Report, StoreProbe, plan, probe_stores};

use crate::support::{TOKEN, Workers, eventually, key};

const PARTITIONS: u32 = 4;

/// Writes ten rows to every partition, with keys and values made from `number`. Returns how many rows that are.
async fn write(cluster: &Workers, table: &Table, partitions: u32, number: u32) -> i64 {
    for partition in 1..=partitions {
        cluster.append(table, PartitionId(partition), key(partition, number), &[i64::from(number); 10]).await;
    }
    i64::from(partitions) * 10
}

/// The reports of these stores, whose workers have ended.
async fn survey(cluster: &Workers, stores: &[usize]) -> Vec<Report> {
    let mut reports = Vec::new();
    for store in stores {
        reports.push(open_volume(cluster, *store).await.survey().unwrap());
    }
    reports
}

/// The recovery plan if only these stores are left.
async fn make_plan(cluster: &Workers, stores: &[usize]) -> RecoveryPlan {
    plan(&survey(cluster, stores).await).unwrap()
}

/// Opens the volume of a worker that has ended. Its last tasks hold the lock a little longer. So does a process that
/// another test starts at this moment, until it executes its program.
async fn open_volume(cluster: &Workers, store: usize) -> OfflineVolume {
    eventually(async || OfflineVolume::open(cluster.folder(store), LEVEL)).await
}

fn has_three_replicas(meta: &Meta) -> bool {
    let settled = meta.change.is_none() && meta.partitions.iter().all(|partition| partition.change.is_none());
    settled && meta.replicas.len() == 3 && meta.partitions.iter().all(|partition| partition.replicas.len() == 3)
}

/// Writes a row of the transaction, and returns its stamp.
async fn write_in(cluster: &Workers, txn: &mut Coordinator, table: &Table, partition: u32, number: u32) -> Stamp {
    let (writer, after) = txn.send_to(PartitionId(partition));
    let part = cluster.part(table, PartitionId(partition), key(partition, number), &[1]);
    let part = RowsPart { txn: Some(writer.txn.into()), after: after.0, ..part };
    let Outcome::Written(written) = cluster.send(part).await else { panic!("the row is refused") };
    txn.observe(Stamp(written.begun), Stamp(written.stamp));
    Stamp(written.stamp)
}

async fn commit(cluster: &Workers, txn: &Coordinator, number: u32) -> Reply {
    let call = txn.commit(vec![KeyedRequest { key: key(0, number), body: BodyDigest(1), rows: 1 }], Stamp::default());
    let outcome = cluster.send(RowsPart::of_ledger(txn.id().home, &call)).await;
    let Outcome::Written(written) = outcome else { panic!("{outcome:?}") };
    serde_json::from_slice(&written.reply).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_has_lost_a_write_is_reported_and_cannot_commit() {
    let mut cluster = Workers::start(3, 2).await;
    let (table, begin) =
        (cluster.create_table("t").await, |number| Coordinator::new(TxnId { home: PartitionId(1), number }));
    let (mut whole, mut torn, mut later) = (begin(1), begin(2), begin(3));
    // As from a leader whose clock is wrong.
    let ahead = write_in(&cluster, &mut whole, &table, 1, 1).await.later_by(Duration::from_secs(3_600));
    assert!(matches!(commit(&cluster, &whole, 1).await, Reply::Verdict(Verdict::Committed(_))));
    torn.observe(Stamp::MAX, ahead);
    let kept = write_in(&cluster, &mut torn, &table, 1, 2).await;
    cluster.wait_rows(2, &table, 1).await;
    cluster.stop(2).await;
    write_in(&cluster, &mut torn, &table, 2, 2).await;
    cluster.lose(0).await;
    cluster.lose(1).await;

    let plan = make_plan(&cluster, &[2]).await;
    assert_eq!(plan.incomplete.as_ref().map(|incomplete| incomplete.tables.join(",")), Some("t".to_owned()));
    open_volume(&cluster, 2).await.apply(&plan).unwrap();
    cluster.restart(2).await;
    assert_eq!(commit(&cluster, &torn, 2).await, Reply::Verdict(Verdict::Aborted));
    assert!(write_in(&cluster, &mut later, &table, 2, 3).await > kept);
    assert!(matches!(commit(&cluster, &later, 3).await, Reply::Verdict(Verdict::Committed(_))));
    assert_eq!(cluster.count_and_sum(2, &table).await.0, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_cluster_recovers_from_the_last_of_three_stores() {
    let mut cluster = Workers::start(3, PARTITIONS).await;
    let table = cluster.create_table("t").await;
    let kept = write(&cluster, &table, PARTITIONS, 1).await + write(&cluster, &table, PARTITIONS, 2).await;
    cluster.wait_rows(2, &table, kept).await;
    let (lost, left) = ([cluster.id(0).await, cluster.id(1).await], cluster.id(2).await);
    cluster.stop(2).await;
    // Acknowledged by the two stores that are lost next, so no other store has it.
    write(&cluster, &table, PARTITIONS, 3).await;
    cluster.lose(0).await;
    cluster.lose(1).await;
    cluster.restart(2).await;
    let part = cluster.part(&table, PartitionId(1), key(1, 4), &[4; 10]);
    let outcome = cluster.try_send(2, part, Duration::from_millis(300)).await;
    assert!(!matches!(outcome, Outcome::Written(_)), "{outcome:?}");
    assert!(OfflineVolume::open(cluster.folder(2), LEVEL).is_err(), "its worker runs");
    cluster.stop(2).await;

    let plan = make_plan(&cluster, &[2]).await;
    assert!(plan.groups.iter().all(|group| group.lost_quorum && !group.is_lost()));
    assert_eq!(plan.given_up.iter().map(|(store, _)| *store).collect::<BTreeSet<_>>(), lost.into());
    open_volume(&cluster, 2).await.apply(&plan).unwrap();
    cluster.restart(2).await;
    cluster.wait(|leaders| leaders.len() == PARTITIONS as usize).await;

    assert_eq!(cluster.count_and_sum(2, &table).await.0, kept);
    for partition in 1..=PARTITIONS {
        let again = cluster.append(&table, PartitionId(partition), key(partition, 2), &[2; 10]).await;
        assert!(again.duplicate, "a key from before is known");
        let lost = cluster.append(&table, PartitionId(partition), key(partition, 3), &[3; 10]).await;
        assert!(!lost.duplicate, "what is lost may be sent again");
    }
    let mut rows = kept + i64::from(PARTITIONS) * 10;
    let other = cluster.create_table("u").await;
    assert!(other.id > table.id);
    write(&cluster, &other, PARTITIONS, 101).await;

    let new = [cluster.add().await, cluster.add().await];
    let meta = cluster.wait_meta(2, has_three_replicas).await;
    rows += write(&cluster, &table, PARTITIONS, 5).await;
    for store in new.into_iter().chain([2]) {
        cluster.wait_rows(store, &table, rows).await;
        cluster.wait_rows(store, &other, i64::from(PARTITIONS) * 10).await;
    }
    assert_eq!(meta.retired, lost.into());

    // One of the lost volumes is found. The cluster has retired its store.
    cluster.bring_back(0).await;
    assert!(!lost.contains(&cluster.id(0).await));
    assert!(cluster.folder(0).join(format!("retired-{}/log", lost[0])).exists());
    assert_eq!(cluster.count_and_sum(2, &table).await.0, rows);
    // Restart from the volume, since nothing may depend on what was in memory.
    cluster.stop(2).await;
    cluster.restart(2).await;
    assert_eq!(cluster.id(2).await, left);
    let again = cluster.append(&table, PartitionId(1), key(1, 1), &[1; 10]).await;
    assert!(again.duplicate);
}

/// The stores with a replica of the partition.
fn holders(meta: &Meta, partition: u32) -> Vec<StoreId> {
    meta.partition(PartitionId(partition)).unwrap().replicas.iter().map(|replica| replica.store).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn two_of_five_stores_recover_all_partitions_that_either_has() {
    const PARTITIONS: u32 = 5;
    let mut cluster = Workers::start(5, PARTITIONS).await;
    let table = cluster.create_table("t").await;
    write(&cluster, &table, PARTITIONS, 1).await;
    let left = [3, 4];
    let meta = cluster.meta(3).await;
    let ids = [cluster.id(3).await, cluster.id(4).await];
    let held = |partition: u32, store: usize| holders(&meta, partition).contains(&ids[store - 3]);
    let gone: Vec<u32> = (1..=PARTITIONS).filter(|id| !held(*id, 3) && !held(*id, 4)).collect();
    assert_eq!(gone, [1], "one partition was only on the stores that are lost");
    for partition in 2..=PARTITIONS {
        for store in left.into_iter().filter(|store| held(partition, *store)) {
            eventually(async || match cluster.count_of(store, &table, PartitionId(partition)).await {
                10 => Ok(()),
                found => Err(format!("{found} rows of {partition} on {store}")),
            })
            .await;
        }
    }
    for store in 0..3 {
        cluster.lose(store).await;
    }
    for store in left {
        cluster.stop(store).await;
    }
    let plan = make_plan(&cluster, &left).await;
    assert_eq!(plan, make_plan(&cluster, &[4, 3]).await, "the order of the reports does not matter");
    assert_eq!(plan.groups.iter().filter(|group| group.is_lost()).map(|group| group.group.0).collect::<Vec<_>>(), gone);
    let [first, second] = if ids[0] == plan.recovery.meta.store { [3, 4] } else { [4, 3] };
    open_volume(&cluster, first).await.apply(&plan).unwrap();
    cluster.restart(first).await;
    cluster.wait_meta(first, |meta: &Meta| meta.stores.len() == 2).await;
    // Its worker would delete the data that the plan takes from it.
    let why = cluster.start_refused(second, LEVEL).await;
    assert!(why.contains("the plan was not applied"), "{why}");
    open_volume(&cluster, second).await.apply(&plan).unwrap();
    cluster.restart(second).await;
    // Two replicas of every partition, since there are two stores.
    let both = |meta: &Meta| {
        let two =
            |partition: &raftduck_model::meta::Partition| partition.replicas.len() == 2 && partition.change.is_none();
        meta.stores.len() == 2 && meta.partitions.iter().all(two)
    };
    for store in left {
        cluster.wait_meta(store, both).await;
    }
    let rows = 10 * i64::from(PARTITIONS - 1);
    for store in left {
        assert_eq!(cluster.count_and_sum(store, &table).await.0, rows);
        assert_eq!(cluster.count_of(store, &table, PartitionId(1)).await, 0);
    }
    let more = write(&cluster, &table, PARTITIONS, 2).await;
    cluster.wait_rows(3, &table, rows + more).await;
}

/// The names of a folder's files, without records that are being written.
fn file_names(folder: &Path) -> BTreeSet<String> {
    let names = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !name.ends_with(".new")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_retired_store_that_learns_it_late_sets_its_data_aside() {
    let mut cluster = Workers::start(3, PARTITIONS).await;
    let table = cluster.create_table("t").await;
    write(&cluster, &table, PARTITIONS, 1).await;
    let old = cluster.id(0).await;
    for store in [0, 1] {
        cluster.lose(store).await;
    }
    cluster.stop(2).await;
    let plan = make_plan(&cluster, &[2]).await;
    open_volume(&cluster, 2).await.apply(&plan).unwrap();
    cluster.bring_back(0).await;
    let held = std::fs::read_to_string(cluster.folder(0).join("replicas.json")).unwrap();
    cluster.restart(2).await;
    let why = cluster.wait_for_exit(0).await;
    assert!(why.contains("halted"), "{why}");
    let mut used = file_names(cluster.folder(0));
    std::fs::write(cluster.folder(0).join("cluster-token"), TOKEN).unwrap();
    cluster.restart(0).await;
    let aside = cluster.folder(0).join(format!("retired-{old}"));
    // Everything that the store created is set aside, and nothing else.
    used.retain(|name| !["lock", "store.json"].contains(&name.as_str()));
    assert_eq!(file_names(&aside), used);
    assert_eq!(std::fs::read_to_string(aside.join("replicas.json")).unwrap(), held);
    assert_ne!(cluster.id(0).await, old);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn running_stores_are_detected_and_a_majority_needs_no_recovery() {
    let mut cluster = Workers::start(3, 1).await;
    // Wait for all stores, since one that never had its replica counts as one that lost it.
    let table = cluster.create_table("t").await;
    let rows = write(&cluster, &table, 1, 1).await;
    for store in [1, 2] {
        cluster.wait_rows(store, &table, rows).await;
    }
    cluster.stop(2).await;
    let plan_alone = make_plan(&cluster, &[2]).await;
    let answers = probe_stores(&plan_alone.given_up, &Credential::new(TOKEN)).await;
    assert_eq!(answers, [StoreProbe::Running, StoreProbe::Running]);
    let strange = probe_stores(&plan_alone.given_up, &Credential::new("another")).await;
    assert_eq!(strange, [StoreProbe::Unauthorized, StoreProbe::Unauthorized]);
    cluster.lose(0).await;
    cluster.stop(1).await;
    let quiet = probe_stores(&plan_alone.given_up, &Credential::new(TOKEN)).await;
    assert_eq!(quiet, [StoreProbe::NotFound, StoreProbe::NotFound]);
    // Two of three stores are a majority, so there is nothing to recover.
    assert_eq!(plan(&survey(&cluster, &[1, 2]).await), Err(PlanError::NothingLost));
    cluster.restart(1).await;
    cluster.restart(2).await;
    cluster.wait(|leaders| leaders.len() == 1).await;
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn volumes_restored_from_different_times_recover_from_the_newest_copies() {
    let mut cluster = Workers::start(3, PARTITIONS).await;
    let table = cluster.create_table("t").await;
    let mut rows = write(&cluster, &table, PARTITIONS, 1).await;
    let snapshots = tempfile::tempdir().unwrap();
    let snapshot = |store: usize| snapshots.path().join(store.to_string());
    for store in 0..2 {
        cluster.stop(store).await;
        copy(cluster.folder(store), &snapshot(store));
        cluster.restart(store).await;
        // Acknowledged by a majority that includes the third store.
        rows += write(&cluster, &table, PARTITIONS, 2 + store as u32).await;
        cluster.wait_rows(2, &table, rows).await;
    }
    for store in 0..3 {
        cluster.stop(store).await;
    }
    for store in 0..2 {
        std::fs::remove_dir_all(cluster.folder(store)).unwrap();
        copy(&snapshot(store), cluster.folder(store));
    }

    let plan = make_plan(&cluster, &[0, 1, 2]).await;
    assert!(plan.given_up.is_empty() && plan.groups.iter().all(|group| !group.lost_quorum));
    // Only one store has done its part when the reports are made again.
    open_volume(&cluster, 2).await.apply(&plan).unwrap();
    let plan = make_plan(&cluster, &[0, 1, 2]).await;
    for store in 0..3 {
        open_volume(&cluster, store).await.apply(&plan).unwrap();
    }
    for store in 0..3 {
        cluster.restart(store).await;
    }
    cluster.wait_meta(0, has_three_replicas).await;
    rows += write(&cluster, &table, PARTITIONS, 9).await;
    for store in 0..3 {
        cluster.wait_rows(store, &table, rows).await;
    }
}

/// For example if volumes were restored from snapshots, and workers started on them without a plan.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_replica_with_a_foreign_committed_entry_is_replaced() {
    let mut cluster = Workers::start(3, 1).await;
    let table = cluster.create_table("t").await;
    let mut rows = write(&cluster, &table, 1, 1).await;
    cluster.wait_rows(2, &table, rows).await;
    let (group, third) = (GroupId(1), cluster.id(2).await);
    let before = cluster.meta(0).await.replica_on(group, third).unwrap().id;
    // The third store is started last. By then the others have a later term than its log.
    for store in 0..3 {
        cluster.stop(store).await;
    }
    let log = cluster.folder(2).join("log");
    let wal = eventually(async || Wal::open(Arc::new(RealDisk), &log, Options::default(), abort_process())).await;
    let log = wal.group(group);
    let last = log.state().last.unwrap();
    let more = LogId { index: last.index + 1, ..last };
    // An empty entry, like a leader's first one.
    log.append(vec![Entry { id: more, payload: vec![1, 0].into() }], Box::new(|| {}));
    log.save_committed(more);
    wal.close();
    drop((log, wal));

    for store in 0..2 {
        cluster.restart(store).await;
    }
    rows += write(&cluster, &table, 1, 2).await;
    cluster.restart(2).await;
    let anew = |meta: &Meta| {
        has_three_replicas(meta) && meta.replica_on(group, third).is_some_and(|replica| replica.id != before)
    };
    cluster.wait_meta(0, anew).await;
    for store in 0..3 {
        cluster.wait_rows(store, &table, rows).await;
    }
}
