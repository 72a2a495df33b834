//! Changes that cannot be made as specified. The status reports each, and they do not block others.

use raftduck_model::meta::Partition;
use raftduck_operator::decide::{Step, decide};
use raftduck_operator::observe::{Growth, Observed};
use raftduck_operator::quantity::Bytes;
use serde_json::{Value, json};

use crate::world::{World, cluster, condition, sized};

fn larger(more: Value) -> raftduck_operator::validate::Cluster {
    let mut spec = json!({"workers": {"storage": {"size": "20Gi"}}, "partitions": 6});
    json_patch::merge(&mut spec, &more);
    cluster(spec)
}

#[test]
fn partitions_and_copies_follow_the_spec() {
    let (mut world, _) = World::settled(sized(3));
    (world.stores.level, world.stores.meta.level) = (9, 9);
    for (copies, workers) in [(5, 5), (1, 1), (3, 3)] {
        let wanted = cluster(json!({"replicationFactor": copies, "partitions": 12, "workers": {"replicas": workers}}));
        world.reconcile_times(&wanted, 60);
        world.settle_and_check(&wanted);
        assert_eq!((world.stores.meta.partitions.len(), world.stores.meta.growth.max_bytes), (12, None));
    }
    world.reconcile_times(&sized(3), 3);
    world.assert_degraded("SpecConflictsWithCluster", &["partitions is 6", "do not merge", "partitions: 12"]);
    world.reconcile_times(&cluster(json!({})), 3);
    assert_eq!(world.stores.meta.growth.max_bytes, None);
    for least in [14, 6] {
        let wanted = cluster(json!({"autoSplit": true, "partitions": least}));
        world.reconcile_times(&wanted, 10);
        world.settle_and_check(&wanted);
        assert_eq!((world.stores.meta.partitions.len(), world.stores.meta.growth.max_bytes.is_some()), (14, true));
    }
}

#[test]
fn a_volume_that_gets_full_grows_up_to_its_limit() {
    let (mut world, _) = World::settled(sized(3));
    world.grows = true;
    world.reconcile_times(&cluster(json!({"partitions": 6, "workers": {"storage": {"maxSize": "20Gi"}}})), 10);
    // Only the first worker has less than a quarter free.
    let sizes: Vec<_> = world.claims.values().map(|claim| claim.requested).collect();
    assert_eq!(sizes, ["20Gi", "10Gi", "10Gi"].map(|size| size.parse().ok()));
}

#[test]
fn fewer_copies_wait_for_the_end_of_an_upgrade() {
    let (mut world, _) = World::settled(sized(3));
    world.stores.meta.level = 8;
    let again = cluster(json!({"replicationFactor": 1, "partitions": 24, "level": 8, "workers": {"replicas": 1}}));
    world.reconcile_times(&again, 30);
    world.assert_replicated(&sized(3));
    world.assert_degraded("SpecConflictsWithCluster", &["replicationFactor: 3", "partitions: 6", "spec.level 9"]);
    // One of three workers is absent. If there were only one copy of everything, that would not keep the others from
    // restarting.
    world.set.as_mut().unwrap().revision = Some("2".into());
    world.stores.stop(0);
    world.done.clear();
    assert!(world.reconcile(&again).is_ok());
    assert_eq!(world.times("restart worker"), 0, "{:?}", world.done);
}

#[test]
fn volumes_that_cannot_grow_are_said_and_tried_less_and_less_while_all_else_goes_on() {
    let (mut world, _) = World::settled(sized(3));
    world.grows = false;
    let wanted = larger(json!({"workers": {"replicas": 4}}));
    world.settle_and_check(&wanted);
    let size: Option<Bytes> = "20Gi".parse().ok();
    assert_eq!(world.claims[&3].requested, size, "a new volume has the new size");
    // The last copies have moved since the last reconcile. After that, the new store's location is set.
    for _ in 0..2 {
        assert!(world.reconcile(&wanted).is_ok());
    }
    world.assert_degraded("ChangeRefused", &["allowVolumeExpansion"]);
    let (holds, _, message) = condition(&world.published(), "Progressing");
    assert!(!holds, "nothing is in progress, but the status says: {message}");
    // Ten minutes.
    let begun = world.now;
    world.reconcile_times(&wanted, 300);
    let tries = world.tried.iter().filter(|step| *step == "grow volume data-flights-workers-0").count();
    assert!((3..10).contains(&tries), "{tries}");
    // The storage class now supports larger volumes.
    world.grows = true;
    while world.claims.values().any(|claim| claim.requested != size) {
        world.reconcile_times(&wanted, 1);
        assert!(world.now < begun + std::time::Duration::from_secs(3600), "no more retries");
    }
}

#[test]
fn volumes_grow_and_pods_stay_and_one_that_nobody_uses_grows_once_its_worker_comes_back() {
    let (mut world, _) = World::settled(sized(5));
    world.settle_and_check(&sized(3));
    let pods = world.pods.clone();
    world.settle_and_check(&larger(json!({})));
    let size: Option<Bytes> = "20Gi".parse().ok();
    assert_eq!((&world.pods, world.size), (&pods, size));
    let grown = |world: &World| world.claims.values().filter(|claim| claim.requested == size).count();
    assert_eq!((world.claims.len(), grown(&world)), (5, 3));
    world.settle_and_check(&larger(json!({"workers": {"replicas": 5}})));
    assert_eq!(grown(&world), 5);
}

#[test]
fn a_stateful_set_stays_as_long_as_kubernetes_would_refuse_the_one_with_larger_volumes() {
    let (mut world, _) = World::settled(sized(3));
    world.invalid = Some("spec.template.spec.containers[0].resources.requests: Invalid value");
    world.reconcile_times(&larger(json!({})), 3);
    assert!(world.set.is_some(), "{:?}", world.done);
    world.assert_degraded("ChangeRefused", &["resources.requests"]);
    world.invalid = None;
    world.settle_and_check(&larger(json!({})));
    assert_eq!(world.size, "20Gi".parse().ok());
}

#[test]
fn a_resource_that_is_applied_again_with_another_storage_class_can_be_changed() {
    // The resource was deleted with `--cascade=orphan`, so its StatefulSet still exists.
    let (mut world, _) = World::settled(sized(3));
    let pods = |world: &World| world.pods.values().take(3).map(|pod| pod.uid.clone()).collect::<Vec<_>>();
    let before = pods(&world);
    let storage = json!({"className": "fast"});
    world.settle_and_check(&cluster(json!({"workers": {"replicas": 4, "storage": storage}, "partitions": 6})));
    assert_eq!((world.class.as_deref(), world.times("recreate the StatefulSet")), (Some("fast"), 1));
    assert_eq!(pods(&world), before);
}

#[test]
fn a_stateful_set_that_a_policy_changes_each_time_is_made_anew_less_and_less_often() {
    let (mut world, wanted) = World::settled(cluster(json!({"partitions": 6})));
    // Ten minutes.
    for _ in 0..300 {
        world.class = Some("of-the-policy".to_owned());
        world.reconcile_times(&wanted, 1);
    }
    let made_anew = world.times("recreate the StatefulSet");
    assert!((3..10).contains(&made_anew), "{made_anew}");
}

#[test]
fn a_stateful_set_stays_where_a_policy_refuses_only_new_ones() {
    let (mut world, _) = World::settled(sized(3));
    world.denied = Some("a policy wants a label");
    let wanted = larger(json!({}));
    world.reconcile_times(&wanted, 3);
    assert!(world.set.is_some(), "{:?}", world.done);
    world.assert_degraded("ChangeRefused", &["flights-workers: a policy wants a label"]);
    world.denied = None;
    world.reconcile_times(&wanted, 20);
    assert_eq!(world.size, "20Gi".parse().ok());
    world.settle_and_check(&wanted);
}

/// The lowest number of copies on existing volumes that any partition has.
fn fewest(world: &World) -> usize {
    let there: Vec<_> = (0..3).filter_map(|ordinal| world.stores.store_on(ordinal)).collect();
    let copies = |partition: &Partition| partition.replicas.iter().filter(|one| there.contains(&one.store)).count();
    world.stores.meta.partitions.iter().map(copies).min().unwrap()
}

#[test]
fn volumes_whose_claims_are_deleted_are_replaced_one_after_the_other() {
    let (mut world, _) = World::settled(sized(3));
    world.grows = false;
    let wanted = larger(json!({}));
    world.settle(&wanted);
    world.claims.values_mut().for_each(|claim| claim.deleting = true);
    let size: Option<Bytes> = "20Gi".parse().ok();
    while world.claims.values().any(|claim| claim.requested != size) {
        world.reconcile_times(&wanted, 1);
        assert!(fewest(&world) >= 2 && world.done.len() < 500, "{:?}", world.done);
    }
    world.settle_and_check(&wanted);
}

#[test]
fn where_a_worker_is_down_whose_claim_was_deleted_the_command_that_replaces_it_is_said() {
    let (world, wanted) = World::settled(sized(3));
    let mut observed = world.observed();
    let says_it = |observed: &Observed| {
        let waits = decide(&wanted, observed.identity.as_ref().unwrap().cluster, observed).waits;
        waits.iter().any(|why| why.contains("kubectl delete pod flights-workers-1"))
    };
    observed.claims.get_mut(&1).unwrap().deleting = true;
    assert!(!says_it(&observed), "the operator replaces it by itself");
    let pod = observed.pods.get_mut(&1).unwrap();
    (pod.ready, pod.problem) = (false, Some("CrashLoopBackOff".to_owned()));
    assert!(says_it(&observed));
}

#[test]
fn a_cluster_stops_once_no_volume_would_go_with_its_pod() {
    let (mut world, _) = World::settled(sized(3));
    world.claims.values_mut().for_each(|claim| claim.deleting = true);
    let stopped = cluster(json!({"desiredState": "Stopped", "partitions": 6}));
    for _ in 0..200 {
        world.reconcile_times(&stopped, 1);
        assert!(fewest(&world) >= 2, "{:?}", world.done);
    }
    assert!(world.pods.is_empty(), "{:?}", world.done);
    world.settle_and_check(&sized(3));
}

#[test]
fn a_volume_with_the_only_copy_stays_though_its_claim_is_deleted() {
    let (mut world, wanted) = World::settled(cluster(json!({"replicationFactor": 1, "partitions": 6})));
    world.claims.values_mut().for_each(|claim| claim.deleting = true);
    world.reconcile_times(&wanted, 20);
    world.assert_replicated(&wanted);
}

#[test]
fn a_volume_that_is_on_its_way_to_its_size_is_under_way_and_one_that_failed_needs_a_person() {
    let (mut world, _) = World::settled(sized(3));
    for (growth, kind, part) in [
        (Growth::Underway, "Progressing", "is being enlarged"),
        (Growth::FileSystemPending, "Progressing", "kubectl delete pod flights-workers-1"),
        (Growth::Failed("no room".into()), "Degraded", "no room"),
    ] {
        world.claims.get_mut(&1).unwrap().growth = growth;
        assert!(world.reconcile(&sized(3)).is_ok());
        let (holds, _, message) = condition(&world.published(), kind);
        assert!(holds && message.contains(part), "{message}");
    }
}

#[test]
fn a_cluster_that_is_stopped_and_enlarged_at_once_stops() {
    let (mut world, _) = World::settled(sized(3));
    let stopped = larger(json!({"desiredState": "Stopped"}));
    world.reconcile_times(&stopped, 5);
    assert!(world.pods.is_empty(), "{:?}", world.done);
    assert_eq!(world.claims.len(), 3);
    // File systems are enlarged when the pods start, so the user is not told to restart one.
    world.claims.get_mut(&1).unwrap().growth = Growth::FileSystemPending;
    world.reconcile_times(&stopped, 1);
    let (holds, _, message) = condition(&world.published(), "Progressing");
    assert!(!holds, "{message}");
    world.claims.get_mut(&1).unwrap().growth = Growth::Done;
    world.settle(&larger(json!({})));
    world.assert_replicated(&sized(3));
    let size: Option<Bytes> = "20Gi".parse().ok();
    assert!(world.claims.values().all(|claim| claim.requested == size));
}

#[test]
fn a_level_is_raised_by_one_and_only_once_no_older_gateway_would_end_by_it() {
    let (mut world, _) = World::settled(sized(3));
    let next = world.stores.meta.level + 1;
    world.stores.meta.stores.values_mut().for_each(|store| store.level = next);
    let decided = |level: u32, is_outdated: bool| {
        let wanted = cluster(json!({"level": level, "partitions": 6}));
        let mut observed = world.observed();
        observed.control.is_outdated = is_outdated;
        decide(&wanted, observed.identity.as_ref().unwrap().cluster, &observed)
    };
    let raises = Step::Finalise(next);
    assert!(decided(next, false).after.contains(&raises));
    let held = decided(next, true);
    assert!(!held.after.contains(&raises) && held.waits.iter().any(|why| why.contains("gateway pods")), "{held:?}");
    let further = decided(next + 1, false);
    let said = format!("set spec.level to {next} first");
    assert!(
        further.after.is_empty() && further.manual_actions.iter().any(|(_, why)| why.contains(&said)),
        "{further:?}"
    );
}

#[test]
fn a_cluster_that_no_quota_lets_begin_says_so_and_begins_once_it_may() {
    let (mut world, wanted) = (World::new(), sized(3));
    world.quota_reached_for = Some("ConfigMap");
    world.reconcile_times(&wanted, 2);
    let refused = world.refused.as_ref().unwrap();
    assert_eq!((refused.condition, refused.reason), ("Degraded", "ChangeRefused"));
    assert!(refused.message.contains("ConfigMap flights-identity: exceeded quota"), "{}", refused.message);
    world.quota_reached_for = Some("Secret");
    world.reconcile_times(&wanted, 2);
    world.assert_degraded("ChangeRefused", &["Secret flights-credential: exceeded quota"]);
    world.quota_reached_for = None;
    world.settle_and_check(&wanted);
}

#[test]
fn what_kubernetes_refuses_beside_the_processes_is_said_and_holds_nothing_up() {
    let (mut world, _) = World::settled(sized(3));
    world.undeletable = Some("Ingress");
    let monitoring = json!({"labels": {"release": "no label"}});
    let wanted = cluster(json!({"workers": {"replicas": 4}, "partitions": 6, "monitoring": monitoring}));
    world.settle_and_check(&wanted);
    let words =
        ["delete Ingress flights-client: a policy keeps it", "write PodMonitor flights-metrics: metadata.labels"];
    world.assert_degraded("ChangeRefused", &words);
}

#[test]
fn an_object_whose_webhook_does_not_answer_is_said_and_holds_nothing_up() {
    let mut world = World::new();
    world.webhook_fails_for = Some("Ingress");
    let ingress = json!({"host": "rows.example.com"});
    world.settle_and_check(&cluster(json!({"partitions": 6, "control": {"ingress": ingress}})));
    world.assert_degraded("ChangeRefused", &["write Ingress flights-client: failed calling webhook"]);
}

#[test]
fn nobody_is_told_to_delete_volumes_where_a_quota_refuses_larger_ones() {
    let grow = Step::Grow(sized(3).name.claim(0), sized(3).workers.volume_size);
    let class = "only dynamically provisioned pvc can be resized and the storageclass must support resize";
    assert!(grow.if_refused(class).contains("delete the claims"));
    assert_eq!(grow.if_refused("exceeded quota: disks, requested: requests.storage=10Gi"), "");
}

#[test]
fn an_autoscaler_has_the_last_word_on_running_gateways() {
    let autoscaled = |state: &str| cluster(json!({"control": {"autoscaled": true}, "desiredState": state}));
    let mut world = World::settled(cluster(json!({"control": {"replicas": 4}}))).0;
    for (spec, scales_to, replicas) in [
        (autoscaled("Running"), None, 4),
        (autoscaled("Running"), Some(7), 7),
        (autoscaled("Stopped"), None, 0),
        (autoscaled("Running"), None, 2),
        (cluster(json!({})), Some(7), 2),
    ] {
        world.gateways.scales_to = scales_to;
        world.reconcile_times(&spec, 2);
        assert_eq!(world.gateways.replicas, replicas);
    }
}
