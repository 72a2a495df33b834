//! Whatever the spec requests and whatever happens, the cluster gets there, and nothing that is still needed is
//! removed.

use proptest::prelude::*;
use raftduck_model::meta::LEVEL;
use raftduck_operator::decide::{Step, decide, origin};
use raftduck_operator::observe::{Claim, DOWN_AFTER, Observed, Pod};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::world::{RESOURCE, World, cluster, sized};

#[test]
fn a_cluster_is_made_once_and_then_left_alone() {
    let (mut world, wanted) = (World::new(), sized(3));
    world.settle_and_check(&wanted);
    assert_eq!(world.times("create a cluster"), 1);
    let before = world.done.len();
    world.settle(&wanted);
    assert_eq!(world.done.len(), before);
}

#[test]
fn a_cluster_that_is_made_smaller_before_it_was_founded_is_founded_all_the_same() {
    // All five workers answer before the size is reduced to three.
    let mut world = World::new();
    world.reconcile_times(&sized(5), 1);
    assert!(world.pods.len() == 5 && world.stores.meta.cluster.is_none());
    world.settle_and_check(&sized(3));

    // Two of the five pods cannot be scheduled.
    let mut world = World::new();
    assert!(world.reconcile(&sized(5)).is_ok());
    for ordinal in [3, 4] {
        let (uid, revision) = (format!("waits-{ordinal}"), Some("1".to_owned()));
        world.claims.insert(ordinal, Claim { uid: uid.clone(), pending: true, ..Claim::default() });
        world.pods.insert(ordinal, Pod { uid, revision, ..Pod::default() });
    }
    world.reconcile_times(&sized(5), 5);
    assert!(world.stores.meta.cluster.is_none());
    world.settle_and_check(&sized(3));
}

#[test]
fn a_worker_that_never_started_on_its_volume_holds_a_new_cluster_up_only_until_it_is_scaled_away() {
    let silent = |level: u32| {
        let mut world = World::new();
        world.stores.level = level;
        world.unreachable.insert(4);
        world.reconcile_times(&sized(5), 5);
        assert!(world.claims.contains_key(&4) && world.stores.meta.cluster.is_none());
        world
    };
    silent(LEVEL).settle_and_check(&sized(3));
    // A store of an old release may still be opening its volume.
    let mut world = silent(1);
    world.reconcile_times(&sized(3), 5);
    assert!(world.stores.meta.cluster.is_none() && world.pods.len() == 5);
    // A volume that existed before may have rows.
    let mut world = silent(LEVEL);
    world.claims.get_mut(&4).unwrap().restored = true;
    world.reconcile_times(&sized(3), 5);
    assert!(world.stores.meta.cluster.is_none() && world.pods.len() == 5);
}

#[test]
fn a_worker_goes_only_once_nothing_is_on_it_and_its_volume_stays_unless_told() {
    let (mut world, _) = World::settled(sized(5));
    let wanted = sized(3);
    world.settle_and_check(&wanted);
    assert_eq!(world.stores.meta.retired.len(), 2);
    assert_eq!(world.claims.values().filter(|claim| claim.retired).count(), 2);
    let deleting = cluster(json!({"workers": {"storage": {"whenScaled": "Delete"}}, "partitions": 6}));
    world.settle(&deleting);
    assert_eq!(world.claims.len(), 3);
}

#[test]
fn a_volume_that_only_has_a_workers_name_is_neither_deleted_nor_goes_with_the_resource() {
    let deleting = json!({"workers": {"storage": {"whenScaled": "Delete", "whenDeleted": "Delete"}}, "partitions": 6});
    let (mut world, wanted) = World::settled(cluster(deleting));
    // The user restores it for later use.
    world.claims.insert(3, Claim { uid: "restored".into(), restored: true, ..Claim::default() });
    world.settle(&wanted);
    let (ours, restored) = (&world.claims[&0], &world.claims[&3]);
    assert!(!restored.deleting && !restored.owned && !restored.protected, "{:?}", world.done);
    assert!(ours.owned && ours.protected);
}

#[test]
fn a_change_of_mind_half_way_takes_the_drain_back() {
    let (mut world, _) = World::settled(sized(5));
    world.reconcile_times(&sized(3), 1);
    assert_eq!(world.stores.meta.draining.len(), 2);
    world.settle_and_check(&sized(5));
    assert!(world.stores.meta.retired.is_empty(), "no store should have been retired");
}

#[test]
fn a_store_that_is_about_to_be_registered_is_waited_for() {
    let (mut world, _) = World::settled(sized(3));
    // Two pods are created and answer, but their stores are not registered yet when the size is reduced again.
    world.reconcile_times(&sized(5), 1);
    assert_eq!((world.pods.len(), world.stores.meta.stores.len()), (5, 3));
    assert!(world.reconcile(&sized(3)).is_ok());
    assert_eq!(world.set.as_ref().unwrap().replicas, 5);
    world.settle_and_check(&sized(3));
    assert_eq!(world.stores.meta.retired.len(), 2, "both stores should have registered, been drained and been retired");
}

#[test]
fn a_store_that_was_registered_while_its_pod_was_taken_comes_back_to_be_emptied() {
    // With one copy, no other store has its data.
    let (mut world, wanted) = World::settled(cluster(json!({"replicationFactor": 1, "partitions": 6})));
    // The store only answers other stores. It registers and gets copies, and its pod is deleted at that moment.
    world.stores.start(3);
    world.stores.join(3, &wanted.worker_address(3));
    for _ in 0..20 {
        world.stores.work(2);
    }
    world.stores.stop(3);
    let late = world.stores.store_on(3).unwrap();
    assert!(world.stores.replica_count(late) > 0);
    let claim = world.claims[&0].clone();
    world.claims.insert(3, Claim { uid: "late".into(), ..claim });
    world.settle_and_check(&wanted);
    assert!(world.stores.meta.retired.contains(&late));
}

#[test]
fn a_stopped_cluster_starts_with_every_store_it_had() {
    let (mut world, _) = World::settled(sized(5));
    // Two workers are being removed when the cluster is stopped.
    assert!(world.reconcile(&sized(3)).is_ok());
    let stopped = cluster(json!({"desiredState": "Stopped", "workers": {"storage": {"whenDeleted": "Delete"}}}));
    world.reconcile_times(&stopped, 3);
    assert!(world.pods.is_empty());
    assert_eq!(world.claims.len(), 5);
    world.settle_and_check(&sized(3));
}

#[test]
fn a_resource_that_comes_back_finds_its_rows() {
    let (mut world, _) = World::settled(sized(5));
    let made = world.stores.meta.clone();
    world.delete();
    // The UUID comes first from the ConfigMap, then from the claims alone.
    for by_claims in [false, true] {
        if by_claims {
            world.identity = None;
            assert!(world.reconcile(&cluster(json!({"bootstrap": {"new": {}}}))).is_ok());
            assert_eq!(world.refused.as_ref().unwrap().reason, "ManualInterventionRequired");
        }
        world.settle_and_check(&sized(3));
        assert_eq!(world.stores.meta.cluster, made.cluster);
        assert_eq!(world.times("create a cluster"), 1);
        world.delete();
    }
}

#[test]
fn a_lost_volume_is_given_up_where_the_others_have_its_rows() {
    let (mut world, wanted) = World::settled(sized(3));
    world.lose_volume(1);
    world.settle_and_check(&wanted);
    assert_eq!(world.stores.meta.retired.len(), 1);
}

#[test]
fn two_lost_volumes_are_left_to_a_person() {
    let (mut world, wanted) = World::settled(sized(3));
    for ordinal in [1, 2] {
        world.lose_volume(ordinal);
    }
    for by_claims in [false, true] {
        if by_claims {
            world.identity = None;
        }
        world.reconcile_times(&wanted, 20);
        assert!(world.stores.meta.retired.is_empty());
        assert_eq!(world.times("create a cluster"), 1);
    }
}

#[test]
fn a_roll_restarts_one_worker_at_a_time_and_the_meta_leader_last() {
    let (mut world, wanted) = World::settled(sized(3));
    world.set.as_mut().unwrap().revision = Some("2".into());
    world.done.clear();
    world.settle_and_check(&wanted);
    let order: Vec<&String> = world.done.iter().filter(|step| step.starts_with("restart worker")).collect();
    let begins = |at: usize, ordinal: u8| order[at].starts_with(&format!("restart worker {ordinal}"));
    assert!(order.len() == 3 && begins(0, 2) && begins(1, 1) && begins(2, 0), "{order:?}");
}

#[test]
fn a_broken_release_stops_at_the_first_worker_and_can_be_taken_back() {
    let (mut world, wanted) = World::settled(sized(3));
    world.set.as_mut().unwrap().revision = Some("broken".into());
    world.done.clear();
    for _ in 0..10 {
        world.reconcile_times(&wanted, 1);
        for (ordinal, pod) in &mut world.pods {
            if pod.revision.as_deref() == Some("broken") {
                (pod.ready, pod.ip, pod.problem) = (false, None, Some("CrashLoopBackOff".into()));
                world.stores.stop(*ordinal);
            }
        }
    }
    assert_eq!(world.times("restart worker"), 1, "{:?}", world.done);
    world.set.as_mut().unwrap().revision = Some("1".into());
    world.settle_and_check(&wanted);
}

#[test]
fn no_worker_gets_a_release_that_fails_elsewhere_because_its_node_is_away_for_a_while() {
    let (mut world, wanted) = World::settled(sized(3));
    world.set.as_mut().unwrap().revision = Some("broken".into());
    let mut observed = world.observed();
    let (revision, problem) = (Some("broken".to_owned()), Some("ImagePullBackOff".to_owned()));
    let first = observed.pods[&2].clone();
    observed.pods.insert(2, Pod { revision, problem, ready: false, ..first });
    // Another worker's node starts again. Without a quorum, the last worker is not ready either.
    for ordinal in [0, 1] {
        let pod = observed.pods.get_mut(&ordinal).unwrap();
        (pod.ready, pod.unready_for) = (false, DOWN_AFTER);
    }
    observed.stores.identities.retain(|ordinal, _| *ordinal == 0);
    observed.stores.identities.get_mut(&0).unwrap().leads = 0;
    let uuid = observed.identity.as_ref().unwrap().cluster;
    let decision = decide(&wanted, uuid, &observed);
    assert!(decision.after.is_empty(), "{:?}", decision.after);
    assert!(decision.waits.iter().any(|why| why.contains("ImagePullBackOff")), "{:?}", decision.waits);
    // A container that ends again and again has no problem while it runs.
    let first = observed.pods.get_mut(&2).unwrap();
    (first.problem, first.unready_for) = (None, DOWN_AFTER);
    assert!(decide(&wanted, uuid, &observed).after.is_empty());
    // A worker that keeps failing with its own release may get any other.
    let pod = observed.pods.get_mut(&1).unwrap();
    (pod.problem, pod.unready_for) = (Some("CrashLoopBackOff".to_owned()), DOWN_AFTER / 3);
    assert!(decide(&wanted, uuid, &observed).after.is_empty());
    observed.pods.get_mut(&1).unwrap().unready_for = DOWN_AFTER;
    let after = decide(&wanted, uuid, &observed).after;
    assert!(matches!(after[..], [Step::DeletePod { ordinal: 1, .. }]), "{after:?}");
}

/// Regression: the release to go back to counted as broken, because one of its workers was away.
#[test]
fn a_release_that_cost_the_quorum_is_taken_back_while_another_workers_node_is_away() {
    let (world, wanted) = World::settled(sized(3));
    let mut observed = world.observed();
    observed.pods.values_mut().for_each(|pod| (pod.ready, pod.unready_for) = (false, DOWN_AFTER));
    observed.pods.get_mut(&2).unwrap().revision = Some("broken".into());
    observed.stores.identities.values_mut().for_each(|identity| identity.leads = 0);
    observed.stores.identities.remove(&1);
    let uuid = observed.identity.as_ref().unwrap().cluster;
    let after = decide(&wanted, uuid, &observed).after;
    assert!(matches!(after[..], [Step::Restart { ordinal: 2, serving: false, .. }]), "{after:?}");
    observed.stores.identities.remove(&2);
    let after = decide(&wanted, uuid, &observed).after;
    assert!(matches!(after[..], [Step::DeletePod { ordinal: 2, .. }]), "{after:?}");
}

#[test]
fn a_worker_that_is_to_go_gets_the_mended_release_where_it_does_not_run() {
    // With one copy, no other store has its data.
    let of = |workers: u8| cluster(json!({"replicationFactor": 1, "partitions": 6, "workers": {"replicas": workers}}));
    let (mut world, _) = World::settled(of(4));
    world.stores.stop(3);
    let pod = world.pods.get_mut(&3).unwrap();
    (pod.ready, pod.revision, pod.unready_for) = (false, Some("broken".into()), DOWN_AFTER);
    assert!(world.reconcile(&of(3)).is_ok());
    assert!(world.pods.contains_key(&3), "the clock of the pod's node may be slow: {:?}", world.done);
    world.now += DOWN_AFTER;
    assert!(world.reconcile(&of(3)).is_ok());
    assert!(!world.pods.contains_key(&3), "{:?}", world.done);
    world.settle_and_check(&of(3));
}

#[test]
fn workers_that_stall_while_others_restart_are_left_alone_until_they_are_down() {
    let (mut world, wanted) = World::settled(sized(3));
    world.set.as_mut().unwrap().revision = Some("2".into());
    let mut observed = world.observed();
    let ended = |observed: &Observed| -> Vec<u8> {
        let after = decide(&wanted, observed.identity.as_ref().unwrap().cluster, observed).after;
        let ended = |step: &Step| match step {
            Step::DeletePod { ordinal, .. } | Step::Restart { ordinal, .. } => Some(*ordinal),
            _ => None,
        };
        after.iter().filter_map(ended).collect()
    };
    for ordinal in [0, 1] {
        observed.stores.identities.remove(&ordinal);
        let pod = observed.pods.get_mut(&ordinal).unwrap();
        (pod.ready, pod.unready_for) = (false, DOWN_AFTER / 3);
    }
    assert!(ended(&observed).is_empty());
    observed.pods.get_mut(&0).unwrap().unready_for = DOWN_AFTER;
    assert_eq!(ended(&observed), [0_u8]);
    // Kubernetes creates the pod again, and the next worker waits for it.
    let pod = observed.pods.get_mut(&0).unwrap();
    (pod.revision, pod.unready_for) = (Some("2".into()), DOWN_AFTER / 3);
    assert!(ended(&observed).is_empty());
}

#[test]
fn workers_that_find_no_quorum_with_a_broken_release_are_replaced_without_waiting_for_the_first() {
    let (mut world, wanted) = World::settled(sized(3));
    world.set.as_mut().unwrap().revision = Some("mended".into());
    let mut observed = world.observed();
    observed.pods.values_mut().for_each(|pod| pod.ready = false);
    observed.pods.get_mut(&2).unwrap().revision = Some("mended".into());
    let uuid = observed.identity.as_ref().unwrap().cluster;
    assert!(!decide(&wanted, uuid, &observed).restarts(), "with a quorum, the first worker is waited for");
    observed.stores.identities.values_mut().for_each(|identity| identity.leads = 0);
    assert!(!decide(&wanted, uuid, &observed).restarts(), "the groups may only be electing new leaders");
    observed.pods.values_mut().for_each(|pod| pod.unready_for = DOWN_AFTER);
    let after = decide(&wanted, uuid, &observed).after;
    assert!(matches!(after[..], [Step::Restart { ordinal: 1, serving: false, .. }]), "{after:?}");
}

#[test]
fn a_resource_says_how_its_cluster_begins() {
    let uuid = Uuid::from_u128(7);
    let begin = |how: Value| cluster(json!({"bootstrap": how}));
    let claim = |uuid| Claim { cluster: Some(uuid), ..Claim::default() };
    let found = Observed { claims: [(0, claim(uuid))].into(), ..Observed::default() };
    let several = Observed { claims: [(0, claim(uuid)), (1, claim(Uuid::from_u128(8)))].into(), ..Observed::default() };
    let nothing = Observed::default();
    let adopt = begin(json!({"adopt": {"clusterUuid": uuid.to_string()}}));
    assert_eq!(origin(&sized(3), RESOURCE, &nothing), Ok(None));
    assert_eq!(origin(&sized(3), RESOURCE, &found), Ok(Some(uuid)));
    assert_eq!(origin(&adopt, RESOURCE, &found), Ok(Some(uuid)));
    assert!(origin(&adopt, RESOURCE, &nothing).unwrap_err().to_string().contains("no claim"));
    assert!(origin(&begin(json!({"new": {}})), RESOURCE, &found).unwrap_err().to_string().contains("says new"));
    assert!(origin(&sized(3), RESOURCE, &several).unwrap_err().to_string().contains("several"));
    // Restored from a snapshot, with a claim that has no labels and waits for its pod.
    let restored = Claim { pending: true, restored: true, ..Claim::default() };
    let restored = Observed { claims: [(0, restored)].into(), ..Observed::default() };
    for wanted in [&sized(3), &adopt] {
        let refusal = origin(wanted, RESOURCE, &restored).unwrap_err().to_string();
        assert!(refusal.contains("label pvc data-flights-workers-0 raftduck.io/cluster-uuid=UUID"), "{refusal}");
    }
    assert_eq!(origin(&begin(json!({"new": {}})), RESOURCE, &restored), Ok(None));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Requests different sizes, some while the previous change is still in progress, and ends the operator at any
    /// point. In the end, the cluster is fully replicated. The simulation's own assertions hold all the time.
    #[test]
    fn whatever_sizes_are_wanted_nothing_is_lost_on_the_way(
        sizes in prop::collection::vec((3_u8..8, 0_usize..12, prop::option::of(0_usize..12)), 1..6),
        delete in any::<bool>(),
    ) {
        let policy = if delete { "Delete" } else { "Retain" };
        let wants = |workers: u8| cluster(json!({
            "workers": {"replicas": workers, "storage": {"whenScaled": policy}}, "partitions": 6,
        }));
        let (mut world, _) = World::settled(wants(3));
        for (workers, rounds, ends) in &sizes {
            world.ends_after = *ends;
            for _ in 0..*rounds {
                world.reconcile_and_advance(&wants(*workers));
            }
        }
        let last = wants(sizes.last().unwrap().0);
        world.settle_and_check(&last);
    }
}
