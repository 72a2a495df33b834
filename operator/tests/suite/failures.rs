//! Lost volumes, nodes and pods. Nothing that is still needed is given up, even if the operator has outdated state.

use proptest::prelude::*;
use raftduck_model::meta::{LEVEL, Meta};
use raftduck_operator::decide::{Step, decide};
use raftduck_operator::validate::Cluster;
use serde_json::{Value, json};

use crate::world::{World, cluster, condition, sized};

/// A cluster of this many workers, in which lost volumes are replaced automatically.
fn replacing(workers: u8, more: Value) -> Cluster {
    let storage = json!({"replaceLost": "AfterNodeDeleted"});
    let mut spec = json!({"workers": {"replicas": workers, "storage": storage}, "partitions": 6});
    json_patch::merge(&mut spec, &more);
    cluster(spec)
}

fn claims(world: &World) -> Vec<String> {
    world.claims.values().filter(|claim| !claim.deleting).map(|claim| claim.uid.clone()).collect()
}

#[test]
fn a_volume_whose_node_was_deleted_is_replaced_from_the_other_copies() {
    let (mut world, wanted) = World::settled(replacing(3, json!({})));
    let before = claims(&world);
    world.lose_node(1);
    world.settle_and_check(&wanted);
    let after = claims(&world);
    assert!(before[0] == after[0] && before[1] != after[1] && before[2] == after[2]);
}

#[test]
fn of_two_nodes_deleted_at_once_no_claim_goes_where_a_group_would_have_no_quorum() {
    let (mut world, wanted) = World::settled(replacing(3, json!({})));
    let before = claims(&world);
    world.lose_node(1);
    world.lose_node(2);
    world.reconcile_times(&wanted, 20);
    assert_eq!(claims(&world), before);
    world.assert_degraded("QuorumLost", &["bring the node back"]);
    // One node returns, so the other volume can be replaced.
    world.claims.get_mut(&1).unwrap().lost_node = None;
    world.end_pod(1);
    world.settle_and_check(&wanted);
    assert!(claims(&world).contains(&before[1]));
}

#[test]
fn where_several_lost_volumes_can_be_replaced_one_follows_the_other() {
    let (mut world, wanted) = World::settled(replacing(5, json!({"replicationFactor": 5})));
    let before = claims(&world);
    world.lose_node(3);
    world.lose_node(4);
    let mut fewest = before.len();
    while claims(&world)[3..] == before[3..] || claims(&world).len() < 5 || claims(&world)[4] == before[4] {
        world.reconcile_times(&wanted, 1);
        fewest = fewest.min(claims(&world).len());
        assert!(world.done.len() < 500, "{:?}", world.done);
    }
    assert_eq!(fewest, 4, "one at a time");
    world.settle_and_check(&wanted);
}

#[test]
fn the_only_copy_is_never_given_up() {
    let (mut world, wanted) = World::settled(replacing(3, json!({"replicationFactor": 1})));
    let before = claims(&world);
    for ordinal in 0..3 {
        world.lose_node(ordinal);
        world.reconcile_times(&wanted, 10);
        assert_eq!(claims(&world), before);
    }
}

#[test]
fn a_node_that_cannot_be_read_for_once_is_where_it_was() {
    let (mut world, wanted) = World::settled(sized(3));
    let zone = |world: &mut World, zone: Option<&str>| {
        world.pods.values_mut().for_each(|pod| pod.zone = zone.map(str::to_owned));
    };
    zone(&mut world, Some("a"));
    world.settle(&wanted);
    let located = world.stores.meta.locations.clone();
    zone(&mut world, None);
    world.reconcile_times(&wanted, 1);
    assert!(located.len() == 3 && world.stores.meta.locations == located, "{:?}", world.done);
}

/// A cluster that is being reduced from four workers to three. Its stores do not know the fourth worker yet, which
/// answers everybody except the operator.
fn with_an_old_map(wanted: &Cluster) -> World {
    let (mut world, _) = World::settled(sized(3));
    world.stale_meta = Some(world.stores.meta.clone());
    world.unreachable.insert(3);
    world.reconcile_times(&sized(4), 20);
    assert!(world.stores.replica_count(world.stores.store_on(3).unwrap()) > 0);
    world.reconcile_times(wanted, 10);
    world
}

#[test]
fn a_silent_worker_that_the_map_does_not_know_yet_stays_until_it_is_empty() {
    let mut world = with_an_old_map(&sized(3));
    assert!(world.pods.contains_key(&3), "{:?}", world.done);
    world.stale_meta = None;
    world.settle_and_check(&sized(3));
}

#[test]
fn no_claim_is_deleted_by_an_old_map() {
    let deleting = cluster(json!({"workers": {"storage": {"whenScaled": "Delete"}}, "partitions": 6}));
    let mut world = with_an_old_map(&deleting);
    // The pod is deleted, as by an eviction, and the StatefulSet already has the smaller size.
    world.end_pod(3);
    world.set.as_mut().unwrap().replicas = 3;
    world.reconcile_times(&deleting, 10);
    assert!(world.claims.contains_key(&3), "{:?}", world.done);
    world.stale_meta = None;
    world.settle_and_check(&deleting);
    assert_eq!(world.claims.len(), 3);
}

/// A cluster whose volumes were restored in another namespace. It knows its workers by their old addresses until they
/// register again.
fn restored(workers: u8) -> World {
    let (mut world, _) = World::settled(sized(workers));
    for info in world.stores.meta.stores.values_mut() {
        info.address = info.address.replace(".team.svc", ".before.svc");
    }
    world
}

#[test]
fn restored_workers_are_emptied_before_they_go_though_the_cluster_knows_old_addresses() {
    let deleting = cluster(json!({"workers": {"storage": {"whenScaled": "Delete"}}, "partitions": 6}));
    let mut world = restored(5);
    // Two of the workers do not answer yet.
    world.unreachable.extend([3, 4]);
    assert!(world.reconcile(&deleting).is_ok());
    assert_eq!(world.set.as_ref().unwrap().replicas, 5, "{:?}", world.done);
    let (_, _, message) = condition(&world.published(), "Progressing");
    assert!(message.contains("2 stores with copies have not said on which worker they are"), "{message}");
    world.unreachable.clear();
    world.settle_and_check(&deleting);
    assert_eq!(world.claims.len(), 3);
}

#[test]
fn a_store_that_answers_on_another_worker_than_before_is_not_lost() {
    let (mut world, wanted) = World::settled(sized(3));
    // Each of two volumes was restored under the other's claim.
    let [one, other] = [1, 2].map(|ordinal| world.stores.store_on(ordinal).unwrap());
    for (store, ordinal) in [(one, 2), (other, 1)] {
        world.stores.meta.stores.get_mut(&store).unwrap().address = wanted.worker_address(ordinal);
    }
    world.settle_and_check(&wanted);
    assert!(world.stores.meta.retired.is_empty(), "{:?}", world.done);
}

#[test]
fn a_store_is_not_lost_where_another_workers_pod_got_the_ip_of_its_own() {
    let (world, wanted) = World::settled(sized(3));
    let mut observed = world.observed();
    // The node has vanished, and Kubernetes has not noticed yet.
    let other = observed.stores.identities[&0].clone();
    observed.stores.identities.insert(2, other);
    observed.pods.get_mut(&2).unwrap().node = Some("vanished".to_owned());
    let after = decide(&wanted, observed.identity.as_ref().unwrap().cluster, &observed).after;
    assert!(!after.iter().any(|step| matches!(step, Step::RetireLost(_) | Step::Locate(..))), "{after:?}");
}

#[test]
fn without_a_quorum_nothing_is_removed() {
    let (mut world, _) = World::settled(sized(5));
    let wanted = cluster(json!({"workers": {"storage": {"whenScaled": "Delete"}}, "partitions": 6}));
    assert!(world.reconcile(&wanted).is_ok());
    for _ in 0..100 {
        world.stores.work(2);
    }
    let emptied = |store: &_| world.stores.replica_count(*store) == 0;
    assert_eq!(world.stores.meta.draining.iter().filter(|store| emptied(store)).count(), 2);
    for ordinal in 0..3 {
        world.stores.stop(ordinal);
    }
    assert!(!world.stores.has_quorum());
    assert!(world.reconcile(&wanted).is_ok());
    assert_eq!((world.set.as_ref().unwrap().replicas, world.claims.len()), (5, 5));
    assert!(world.stores.meta.retired.is_empty());
}

/// The state of a later level may have copies that this operator does not know about.
#[test]
fn of_a_cluster_of_a_later_level_nothing_is_removed_and_the_operator_says_that_it_is_too_old() {
    let (mut world, _) = World::settled(sized(5));
    world.stores.meta.level = LEVEL + 1;
    let wanted = cluster(json!({"level": LEVEL + 2, "partitions": 6}));
    world.reconcile_times(&wanted, 30);
    assert_eq!((world.set.as_ref().unwrap().replicas, world.stores.meta.stores.len()), (5, 5), "{:?}", world.done);
    world.assert_degraded("LevelNotSupported", &["this operator"]);
    world.stores.meta.level = LEVEL;
    world.settle_and_check(&sized(3));
}

#[test]
fn workers_that_never_started_can_be_scaled_away() {
    let (mut world, _) = World::settled(sized(3));
    assert!(world.reconcile(&sized(5)).is_ok());
    // These pods cannot be scheduled.
    world.set.as_mut().unwrap().replicas = 5;
    for ordinal in [3, 4] {
        let pod = raftduck_operator::observe::Pod { uid: format!("p{ordinal}"), ..Default::default() };
        world.pods.insert(ordinal, pod);
    }
    world.settle_and_check(&sized(3));
}

#[test]
fn a_cluster_that_comes_back_with_new_volumes_says_that_its_rows_are_gone_and_how_to_begin_anew() {
    let (mut world, wanted) = World::settled(sized(3));
    let lose_all = |world: &mut World| {
        for ordinal in 0..3 {
            world.lose_volume(ordinal);
        }
        world.claims.clear();
        (world.set, world.stores.meta) = (None, Meta::default());
    };
    lose_all(&mut world);
    world.reconcile_times(&wanted, 20);
    // Stores of this level may still be opening their volumes.
    assert!(world.published().conditions.iter().all(|one| one.reason != "AllVolumesLost"));
    world.stores.level = LEVEL;
    world.reconcile_times(&wanted, 1);
    world.assert_degraded("AllVolumesLost", &["the ConfigMap flights-identity"]);
    lose_all(&mut world);
    let was = world.identity.take().unwrap().cluster;
    world.settle_and_check(&wanted);
    assert_ne!(world.identity.unwrap().cluster, was);
}

#[test]
fn volumes_that_go_with_an_earlier_resource_are_let_go_before_another_cluster_begins() {
    let deleting = json!({"workers": {"storage": {"whenDeleted": "Delete"}}, "partitions": 6});
    let (mut world, wanted) = World::settled(cluster(deleting));
    let was = world.identity.as_ref().unwrap().cluster;
    world.delete();
    // The next resource with this name is created before Kubernetes has deleted the volumes.
    world.claims.values_mut().for_each(|claim| claim.owned = false);
    world.identity.as_mut().unwrap().owned = false;
    world.pending_deletion = vec!["data-flights-workers-0".to_owned(), "flights-identity".to_owned()];
    world.done.clear();
    world.reconcile_times(&wanted, 3);
    assert!(world.done.is_empty() && world.set.is_none(), "{:?}", world.done);
    let refused = world.refused.as_ref().unwrap();
    assert_eq!((refused.condition, refused.reason), ("VolumesFound", "BeingDeleted"));
    assert!(refused.message.contains("data-flights-workers-0, flights-identity"), "{}", refused.message);
    for ordinal in 0..3 {
        world.lose_volume(ordinal);
    }
    world.pending_deletion.clear();
    world.claims.clear();
    (world.identity, world.stores.meta) = (None, Meta::default());
    world.settle_and_check(&wanted);
    assert_ne!(world.identity.unwrap().cluster, was);
}

#[test]
fn volumes_that_are_to_stay_are_kept_at_once_whatever_holds_the_operator_up() {
    let deleting = json!({"workers": {"storage": {"whenDeleted": "Delete"}}, "partitions": 6});
    let (mut world, _) = World::settled(cluster(deleting));
    assert!(world.claims.values().all(|claim| claim.owned) && world.identity.as_ref().unwrap().owned);
    (world.secret, world.operator_state) = (None, Default::default());
    assert!(world.reconcile(&cluster(json!({"paused": true, "partitions": 6}))).is_ok());
    assert_eq!(world.refused.as_ref().unwrap().reason, "CredentialMissing");
    assert!(world.claims.values().all(|claim| !claim.owned) && !world.identity.as_ref().unwrap().owned);
}

/// What can go wrong between two reconciles.
#[derive(Clone, Debug)]
enum Fault {
    /// A worker's node is deleted.
    NodeLost(u8),
    /// All deleted nodes return, with their volumes.
    NodesRestored,
    /// From now on, the stores report the current state, even after it has changed.
    StoresFallBehind,
    /// The operator cannot reach a worker that the others can reach.
    Unreachable(u8),
    SecretDeleted,
    /// After this many further changes, the operator ends and another one takes over.
    OperatorEnds(usize),
    /// The spec requests another number of workers.
    Resized(u8),
}

impl Fault {
    fn any() -> impl Strategy<Value = Self> {
        prop_oneof![
            (0_u8..6).prop_map(Self::NodeLost),
            Just(Self::NodesRestored),
            Just(Self::StoresFallBehind),
            (0_u8..6).prop_map(Self::Unreachable),
            Just(Self::SecretDeleted),
            (0_usize..8).prop_map(Self::OperatorEnds),
            (3_u8..6).prop_map(Self::Resized),
        ]
    }

    fn apply(&self, world: &mut World, wanted: &mut u8) {
        match self {
            Self::NodeLost(ordinal) if world.claims.contains_key(ordinal) => world.lose_node(*ordinal),
            Self::NodeLost(_) => {}
            Self::NodesRestored => world.restore_nodes(),
            Self::StoresFallBehind => world.stale_meta = Some(world.stores.meta.clone()),
            Self::Unreachable(ordinal) => _ = world.unreachable.insert(*ordinal),
            Self::SecretDeleted => world.secret = None,
            Self::OperatorEnds(changes) => world.ends_after = Some(*changes),
            Self::Resized(workers) => *wanted = *workers,
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    /// Combines random faults. The simulation asserts all the time that no copy is removed that a group needs, and that
    /// all workers have the same credential. Once the faults are over, the cluster becomes fully replicated again.
    #[test]
    fn whatever_goes_wrong_together_nothing_is_lost(
        faults in prop::collection::vec((Fault::any(), 0_usize..10), 1..12),
        delete in any::<bool>(),
    ) {
        let policy = if delete { "Delete" } else { "Retain" };
        let wants = |workers: u8| replacing(workers, json!({"workers": {"storage": {"whenScaled": policy}}}));
        let (mut world, _) = World::settled(wants(3));
        let mut workers = 3;
        for (fault, rounds) in &faults {
            fault.apply(&mut world, &mut workers);
            for _ in 0..*rounds {
                world.reconcile_and_advance(&wants(workers));
            }
        }
        (world.stale_meta, world.ends_after) = (None, None);
        world.unreachable.clear();
        world.restore_nodes();
        // The user restores the Secret from a running worker.
        world.secret = world.secret.take().or_else(|| world.known_credentials.values().next().cloned());
        world.settle_and_check(&wants(workers));
    }
}
