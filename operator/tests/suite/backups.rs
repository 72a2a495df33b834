//! Schedules, retention and restores, also while operators end and buckets fail.

use std::time::Duration;

use kube::ResourceExt;
use raftduck_operator::state::ReconcileState;
use raftduck_operator::status::status;
use raftduck_operator::validate::Cluster;
use raftduck_operator_api::{AnalyticsBackup, AnalyticsBackupSpec};
use serde_json::{Value, json};

use crate::world::{World, cluster, condition};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn located(mut spec: Value) -> Cluster {
    spec["locations"] = json!([{"name": "safe", "claimName": "backups"}]);
    cluster(spec)
}

fn daily() -> Cluster {
    located(json!({"backup": {"location": "safe", "continuous": false, "schedule": "@daily", "retention": "36h"}}))
}

fn restoring(backup: &str) -> Cluster {
    located(json!({"backup": {"location": "safe"}, "bootstrap": {"restore": {"location": "safe", "backup": backup}}}))
}

fn single(name: &str) -> AnalyticsBackup {
    AnalyticsBackup::new(name, AnalyticsBackupSpec { cluster: "flights".to_owned(), location: None })
}

fn with_backups(ids: &[&str]) -> World {
    let mut world = World::new();
    world.gateways.bucket.extend(ids.iter().map(ToString::to_string));
    world
}

fn pass_days(world: &mut World, cluster: &Cluster, days: u32) {
    world.now += days * DAY;
    world.reconcile_times(cluster, 15);
}

/// The backups' names up to their dates.
fn names(world: &World) -> Vec<String> {
    world.gateways.backups.iter().map(|backup| format!("{:.16}", backup.name_any())).collect()
}

#[test]
fn scheduled_backups_expire_and_others_stay() {
    let (mut world, cluster) = World::settled(daily());
    world.gateways.create(single("mine"));
    for days in [0, 1, 1, 1] {
        pass_days(&mut world, &cluster, days);
    }
    assert_eq!(names(&world), ["mine", "flights-19700103", "flights-19700104"]);
    assert_eq!(world.gateways.bucket.len(), 3);
    let (holds, _, message) = condition(&world.published(), "Restorable");
    assert!(holds && message.contains("1970-01-04T"), "{message}");

    // Ten missed days give one backup, and files that somebody has deleted are no obstacle.
    world.gateways.bucket.pop_first();
    pass_days(&mut world, &cluster, 10);
    assert_eq!(names(&world), ["mine", "flights-19700114"]);
}

#[test]
fn the_last_good_backup_stays_while_new_ones_fail() {
    let (mut world, cluster) = World::settled(daily());
    pass_days(&mut world, &cluster, 0);
    world.gateways.bucket_is_down = true;
    for _ in 0..3 {
        pass_days(&mut world, &cluster, 1);
    }
    assert_eq!(names(&world), ["flights-19700101", "flights-19700102"]);
    assert_eq!(world.times("start operation kubernetes-delete"), 0);
    assert!(world.times("start operation") < 8, "{:?}", world.done);
    world.assert_degraded("BackupFailing", &["flights-19700102", "the bucket is down"]);
    assert_eq!(["Ready", "Restorable"].map(|kind| condition(&world.published(), kind).0), [true, false]);
    world.gateways.bucket_is_down = false;
    pass_days(&mut world, &cluster, 1);
    assert!(condition(&world.published(), "Restorable").0);
}

#[test]
fn backups_of_an_earlier_cluster_of_the_name_never_expire() {
    let (mut world, cluster) = World::settled(daily());
    pass_days(&mut world, &cluster, 0);
    let mut world = {
        let mut next = World::new();
        next.gateways = world.gateways;
        next
    };
    world.settle(&cluster);
    pass_days(&mut world, &cluster, 5);
    assert_eq!(names(&world), ["flights-19700101", "flights-19700106"]);
}

#[test]
fn a_backup_waits_for_a_paused_cluster_and_ends_with_its_resource() {
    let spec = |paused: bool| located(json!({"paused": paused, "backup": {"location": "safe", "continuous": false}}));
    let (mut world, cluster) = World::settled(spec(false));
    world.gateways.create(single("mine"));
    world.reconcile_times(&spec(true), 3);
    assert_eq!(world.gateways.backups[0].status.as_ref().unwrap().conditions[0].message, "spec.paused is true");
    world.reconcile_times(&cluster, 1);
    world.gateways.backups.clear();
    world.reconcile_times(&cluster, 3);
    assert_eq!((world.times("start operation"), world.times("cancel operation")), (1, 1));
    assert!(world.gateways.bucket.is_empty());
}

#[test]
fn only_a_schedule_needs_the_new_definition() {
    let (mut world, plain) = (World::new(), cluster(json!({})));
    (world.gateways.lacks_definition, world.gateways.is_silent) = (true, true);
    world.settle_and_check(&plain);
    let published = world.published();
    assert!(!condition(&published, "Degraded").0 && published.backup.is_none());
    assert!(published.conditions.iter().all(|one| !one.type_.starts_with("Restor")));
    world.reconcile_times(&daily(), 1);
    world.assert_degraded("BackupFailing", &["definition of AnalyticsBackup"]);
}

#[test]
fn the_last_restorable_time_outlasts_the_archive_and_the_gateways() {
    let (mut world, cluster) = World::settled(located(json!({"backup": {"location": "safe"}})));
    world.assert_degraded("BackupFailing", &["do not archive"]);
    let mut was = None;
    for (state, is_silent, works) in [("ok", false, true), ("failing", false, false), ("ok", true, false)] {
        let archive = json!({"location": "safe", "state": state, "restorable_to": "2026-03-01T09:30:00Z"});
        (world.gateways.view.archive, world.gateways.is_silent) = (serde_json::from_value(archive).unwrap(), is_silent);
        world.reconcile_times(&cluster, 1);
        let now = status(world.report.as_ref().unwrap(), Some(1), was.as_ref());
        let (holds, _, message) = condition(&now, "Restorable");
        assert!(holds == works && message.ends_with("2026-03-01T09:30:00Z"), "{message}");
        assert_eq!(condition(&now, "Degraded").0, !works);
        was = Some(now);
    }
}

#[test]
fn a_cluster_is_restored_once_and_before_it_serves_wherever_an_operator_ends() {
    for changes in 0..18 {
        let (mut world, cluster) = (with_backups(&["a"]), restoring("a"));
        world.ends_after = Some(changes);
        for _ in 0..15 {
            world.reconcile_and_advance(&cluster);
            if world.ends_after == Some(0) {
                world.reconcile_and_advance(&cluster);
                (world.ends_after, world.operator_state) = (None, ReconcileState::default());
            }
            let is_available = world.report.is_some() && condition(&world.published(), "Available").0;
            let is_used = is_available || world.gateways.serve_clients || world.gateways.archives;
            assert!(!is_used || !world.gateways.restored.is_empty(), "{:?}", world.done);
        }
        // Gateways forget old operations.
        world.gateways.view.operations.clear();
        world.reconcile_times(&cluster, 3);
        assert_eq!(world.gateways.restored, ["a"]);
        assert!(world.gateways.serve_clients && world.gateways.archives);
        assert_eq!(["Ready", "Restored"].map(|kind| condition(&world.published(), kind).0), [true, true]);
    }
}

#[test]
fn a_restore_that_fails_can_be_corrected_or_given_up() {
    for (next, restored) in [(restoring("b"), vec!["b"]), (cluster(json!({})), vec![])] {
        let mut world = with_backups(&["a", "b"]);
        pass_days(&mut world, &restoring("typo"), 0);
        world.assert_degraded("RestoreFailing", &["no backup typo"]);
        world.gateways.bucket_is_down = true;
        pass_days(&mut world, &restoring("a"), 1);
        world.assert_degraded("RestoreFailing", &["the bucket is down"]);
        assert!(!condition(&world.published(), "Ready").0);
        world.gateways.bucket_is_down = false;
        pass_days(&mut world, &next, 1);
        assert_eq!(world.gateways.restored, restored);
        assert!(condition(&world.published(), "Ready").0 && world.times("cancel operation") == 1);
    }
}

#[test]
fn nothing_is_restored_into_a_cluster_that_exists() {
    for keeps_identity in [true, false] {
        let mut world = with_backups(&["a"]);
        world.settle(&cluster(json!({})));
        world.delete();
        world.identity.take_if(|_| !keeps_identity);
        world.settle(&restoring("a"));
        assert_eq!(condition(&world.published(), "Restored").1, "ExistingCluster");
        assert!(world.gateways.serve_clients && world.times("start operation") == 0);
    }
}
