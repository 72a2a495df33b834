//! The status that the resource gets.

use raftduck_model::GroupId;
use raftduck_operator::build::Evictions;
use raftduck_operator::decide::{Decision, decide};
use raftduck_operator::observe::read::read_pod;
use raftduck_operator::status::{
    ReconcileOutcome, Refused, Report, allowed_evictions, can_postpone, condition_events, refused, status,
};
use raftduck_operator::validate::Cluster;
use raftduck_operator_api::{AnalyticsCluster, AnalyticsClusterStatus, MemberState};
use serde_json::{Value, json};

use crate::world::{World, cluster, condition, sized};

fn report(world: &World, cluster: &Cluster) -> Report {
    let observed = world.observed();
    let decision = decide(cluster, observed.identity.as_ref().unwrap().cluster, &observed);
    Report { cluster: cluster.clone(), observed, decision, outcome: ReconcileOutcome::default() }
}

fn said(world: &World, cluster: &Cluster, was: Option<&AnalyticsClusterStatus>) -> AnalyticsClusterStatus {
    status(&report(world, cluster), Some(1), was)
}

#[test]
fn a_cluster_where_all_is_well_says_so_and_who_holds_what() {
    let (world, wanted) = World::settled(sized(3));
    let now = said(&world, &wanted, None);
    assert_eq!(condition(&now, "Available").1, "Serving");
    assert_eq!(condition(&now, "Progressing").1, "AsExpected");
    assert_eq!(condition(&now, "Degraded").1, "AsExpected");
    assert_eq!((now.replicas, now.ready_replicas), (3, 3));
    assert!(now.members.iter().all(|member| member.state == MemberState::Serving && member.copies == 7));
    assert_eq!(allowed_evictions(&world.observed(), &Decision::default()), Evictions::OneReady);
    let again = said(&world, &wanted, Some(&now));
    assert_eq!(again, now, "the status changed without a reason");
}

#[test]
fn a_cluster_is_ready_once_it_serves_or_is_stopped_as_wanted_and_nothing_is_under_way() {
    let (mut world, wanted) = World::settled(sized(3));
    let is_ready = |world: &World, wanted: &Cluster| condition(&said(world, wanted, None), "Ready").0;
    assert!(is_ready(&world, &wanted) && !is_ready(&world, &sized(4)));
    let stopped = cluster(json!({"desiredState": "Stopped", "partitions": 6}));
    assert!(!is_ready(&world, &stopped), "its pods are still there");
    world.reconcile_times(&stopped, 3);
    assert!(is_ready(&world, &stopped) && !is_ready(&world, &wanted));
    assert_eq!(condition(&said(&world, &stopped, None), "Available").1, "Stopped");
    let spec = json!({"image": "raftduck:1", "workers": {"storage": {"size": "10Gi"}}});
    let mut resource = AnalyticsCluster::new("flights", serde_json::from_value(spec).unwrap());
    resource.status = Some(said(&world, &stopped, None));
    let refusal = Refused { condition: "Degraded", reason: "InvalidSpec", message: "mend it".into() };
    assert!(!condition(&refused(refusal, &resource), "Ready").0);
}

#[test]
fn a_paused_cluster_says_that_its_disruption_budget_stays_as_it_is() {
    let (world, _) = World::settled(sized(3));
    let (holds, _, message) = condition(&said(&world, &cluster(json!({"paused": true})), None), "Paused");
    assert!(holds && message.contains("may refuse to be drained"), "{message}");
}

#[test]
fn a_cluster_with_a_new_volume_is_not_ready_until_all_copies_are_there() {
    let (mut world, wanted) = World::settled(sized(3));
    world.lose_volume(1);
    while !world.pods.get(&1).is_some_and(|pod| pod.ready) {
        world.advance(&wanted);
    }
    let now = said(&world, &wanted, None);
    let (holds, _, message) = condition(&now, "Ready");
    assert!(now.ready_replicas == 3 && !holds && message.contains("partitions are to get more copies"), "{message}");
    world.settle_and_check(&wanted);
    assert!(condition(&said(&world, &wanted, None), "Ready").0);
}

#[test]
fn figures_that_change_all_the_time_are_written_now_and_then_and_everything_else_at_once() {
    let (mut world, wanted) = World::settled(sized(3));
    let was = said(&world, &wanted, None);
    world.stores.meta.epoch.0 += 1;
    world.stores.overcounts_leads = Some(1);
    world.stores.meta.replicas.rotate_left(1);
    let figures = said(&world, &wanted, Some(&was));
    let of = |status: &AnalyticsClusterStatus| {
        let map = status.partition_map.clone().unwrap();
        (map.epoch, status.members[1].leads, status.raft.clone().unwrap().leader)
    };
    let ((epoch, leads, leader), now) = (of(&was), of(&figures));
    assert!(epoch != now.0 && leads != now.1 && leader != now.2);
    world.end_pod(2);
    let more = said(&world, &wanted, Some(&was));

    let mut resource: AnalyticsCluster = serde_json::from_value(json!({
        "apiVersion": "raftduck.io/v1alpha1", "kind": "AnalyticsCluster", "metadata": {"managedFields": [
            {"manager": "kubectl", "subresource": "status", "time": "2026-01-01T09:00:00Z"},
            {"manager": "raftduck-operator", "time": "2026-01-01T09:00:00Z"},
            {"manager": "raftduck-operator", "subresource": "status", "time": "2026-01-01T10:00:00Z"},
        ]},
        "spec": {"image": "raftduck:1", "partitions": 6, "workers": {"storage": {"size": "1Gi"}}},
    }))
    .unwrap();
    resource.status = Some(was);
    // The API server's clock may also be ahead.
    for (at, waits) in [("09:59:30", true), ("10:00:30", true), ("10:00:40", false), ("12:00:00", false)] {
        let at = format!("2026-01-01T{at}Z").parse().unwrap();
        assert_eq!(can_postpone(&resource, &figures, at), waits, "{at}");
        assert!(!can_postpone(&resource, &more, at), "{at}");
    }
    let at = "2026-01-01T10:00:00Z".parse().unwrap();
    resource.status = None;
    assert!(!can_postpone(&resource, &figures, at), "there is no earlier status");
}

#[test]
fn a_worker_that_is_away_is_no_reason_to_stop_and_one_to_evict_nobody() {
    let (mut world, wanted) = World::settled(sized(3));
    let before = said(&world, &wanted, None);
    world.end_pod(2);
    let now = said(&world, &wanted, Some(&before));
    assert!(condition(&now, "Available").0);
    let (holds, reason, message) = condition(&now, "Degraded");
    assert_eq!((holds, reason.as_str()), (true, "UnderReplicated"));
    assert!(message.contains("6 partitions have fewer copies than 3"), "{message}");
    assert_eq!(allowed_evictions(&world.observed(), &Decision::default()), Evictions::OnlyUnready);
    let events = condition_events(Some(&before), &now);
    assert!(events.iter().any(|(_, reason, _)| reason == "DegradedTrue"), "{:?}", events.len());
}

#[test]
fn nobody_is_evicted_while_a_volume_would_go_with_its_pod() {
    // With one copy of everything, no copy is missing.
    let (mut world, _) = World::settled(cluster(json!({"replicationFactor": 1, "partitions": 6})));
    assert_eq!(allowed_evictions(&world.observed(), &Decision::default()), Evictions::OneReady);
    world.claims.get_mut(&1).unwrap().deleting = true;
    assert_eq!(allowed_evictions(&world.observed(), &Decision::default()), Evictions::Never);
}

#[test]
fn nobody_is_evicted_while_the_operator_restarts_a_worker() {
    let (mut world, wanted) = World::settled(sized(3));
    world.set.as_mut().unwrap().revision = Some("2".into());
    let Report { observed, decision, .. } = report(&world, &wanted);
    assert_eq!(allowed_evictions(&observed, &decision), Evictions::OnlyUnready);
}

#[test]
fn nobody_is_evicted_while_a_copy_of_the_meta_group_has_stopped() {
    let (mut world, _) = World::settled(sized(3));
    world.stores.stopped.insert(2, vec![GroupId::META]);
    assert_eq!(allowed_evictions(&world.observed(), &Decision::default()), Evictions::OnlyUnready);
}

#[test]
fn while_workers_run_two_releases_the_older_one_is_said() {
    let (world, cluster) = World::settled(sized(3));
    let mut report = report(&world, &cluster);
    for (identity, version) in report.observed.stores.identities.values_mut().zip(["0.10.0", "0.9.1", "0.10.0"]) {
        identity.version = version.to_owned();
    }
    let now = status(&report, Some(1), None);
    assert_eq!(now.version.as_deref(), Some("0.9.1"));
}

#[test]
fn a_message_is_no_longer_than_kubernetes_takes_it() {
    let (world, cluster) = World::settled(sized(3));
    let mut report = report(&world, &cluster);
    report.outcome.refused.push("ä".repeat(40_000));
    let now = status(&report, Some(1), None);
    assert_eq!(condition(&now, "Degraded").2.chars().count(), 32_768);
}

#[test]
fn what_was_refused_before_is_not_said_beside_what_is_refused_now() {
    let (mut world, wanted) = World::settled(sized(3));
    world.end_pod(2);
    let spec = json!({"image": "raftduck:1", "workers": {"storage": {"size": "10Gi"}}});
    let mut resource = AnalyticsCluster::new("flights", serde_json::from_value(spec).unwrap());
    resource.status = Some(said(&world, &wanted, None));
    let mut refuse = |condition: &'static str, reason: &'static str| {
        let message = format!("mend {reason}");
        let now = refused(Refused { condition, reason, message }, &resource);
        resource.status = Some(now.clone());
        now
    };
    let first = refuse("VolumesFound", "ManualInterventionRequired");
    assert_eq!(condition(&first, "Degraded").1, "UnderReplicated", "nothing shows that this problem is solved");
    let second = refuse("Degraded", "InvalidSpec");
    assert!(condition(&second, "Degraded").0 && !condition(&second, "VolumesFound").0);
    let third = refuse("NameConflict", "ForeignObject");
    assert!(condition(&third, "NameConflict").0 && !condition(&third, "Degraded").0);
}

#[test]
fn a_worker_whose_claim_finds_no_volume_says_how_to_ask_for_another() {
    let (mut world, wanted) = World::settled(sized(3));
    world.pods.get_mut(&1).unwrap().problem = Some("Unschedulable".into());
    let message = |world: &World| condition(&said(world, &wanted, None), "Degraded").2;
    assert!(!message(&world).contains("delete pvc"), "the claim has a volume");
    world.claims.get_mut(&1).unwrap().pending = true;
    assert!(message(&world).contains("kubectl delete pvc data-flights-workers-1"), "{}", message(&world));
}

#[test]
fn a_copy_that_has_stopped_is_missing() {
    let (mut world, wanted) = World::settled(sized(3));
    world.stores.stopped.insert(2, vec![GroupId(1)]);
    let (_, reason, message) = condition(&said(&world, &wanted, None), "Degraded");
    assert_eq!(reason, "CopiesStopped");
    assert!(
        message.contains("groups 1 on worker 2") && message.contains("1 partitions have fewer copies"),
        "{message}"
    );
    assert_eq!(allowed_evictions(&world.observed(), &Decision::default()), Evictions::OnlyUnready);
}

#[test]
fn a_lost_quorum_is_said_with_what_a_person_must_do() {
    let (mut world, wanted) = World::settled(sized(3));
    for ordinal in [1, 2] {
        world.lose_volume(ordinal);
    }
    world.reconcile_times(&wanted, 3);
    let now = said(&world, &wanted, None);
    assert_eq!(condition(&now, "Available").1, "NoQuorum");
    let (_, reason, message) = condition(&now, "Degraded");
    assert_eq!(reason, "QuorumLost");
    assert!(
        message.contains("7 groups have no quorum without it") && message.contains("docs/operating/recovery.md"),
        "{message}"
    );
}

#[test]
fn a_leadership_that_moves_while_stores_are_asked_is_no_lost_quorum_and_one_that_stays_away_is() {
    let (mut world, wanted) = World::settled(sized(3));
    let before = said(&world, &wanted, None);
    for ordinal in [1, 2] {
        world.end_pod(ordinal);
    }
    let first = said(&world, &wanted, Some(&before));
    assert_eq!(condition(&first, "Available").1, "Serving");
    // So the next reconcile follows soon.
    let (holds, _, message) = condition(&first, "Progressing");
    assert!(holds && message.contains("7 groups are between two leaders"), "{message}");
    let second = said(&world, &wanted, Some(&first));
    assert_eq!(condition(&second, "Available").1, "NoQuorum");
    let third = said(&world, &wanted, Some(&second));
    assert_eq!(condition(&third, "Available").1, "NoQuorum");
}

#[test]
fn a_leader_that_is_ready_and_does_not_answer_the_operator_is_no_lost_quorum() {
    let (mut world, wanted) = World::settled(sized(3));
    let mut now = said(&world, &wanted, None);
    let leader = world.observed().meta_leader().unwrap();
    world.unreachable.insert(leader);
    for _ in 0..3 {
        now = said(&world, &wanted, Some(&now));
        assert!(now.partition_map.as_ref().unwrap().without_leader > 0);
        assert_eq!(condition(&now, "Available").1, "Serving");
    }
    // Once the quorum is considered lost, only an answer from the leader changes that.
    for ready in [false, true] {
        world.pods.get_mut(&leader).unwrap().ready = ready;
        now = said(&world, &wanted, Some(&now));
        assert_eq!(condition(&now, "Available").1, "NoQuorum");
    }
    world.unreachable.clear();
    assert_eq!(condition(&said(&world, &wanted, Some(&now)), "Available").1, "Serving");
}

#[test]
fn an_operator_that_is_kept_from_all_workers_says_so_and_calls_it_no_lost_quorum() {
    let (mut world, wanted) = World::settled(sized(3));
    let before = said(&world, &wanted, None);
    world.unreachable.extend([0, 1, 2]);
    let now = said(&world, &wanted, Some(&before));
    let (holds, reason, _) = condition(&now, "Available");
    assert_eq!((holds, reason.as_str()), (true, "NoAnswer"));
    let (holds, _, message) = condition(&now, "Ready");
    assert!(!holds && message.contains("port 8081, such as a network policy"), "{message}");
    assert!(!condition(&said(&world, &wanted, None), "Available").0, "it may never have served");
    // Kubernetes notices that the workers are down.
    world.pods.values_mut().for_each(|pod| pod.ready = false);
    assert_eq!(condition(&said(&world, &wanted, Some(&now)), "Available").1, "NoQuorum");
}

#[test]
fn a_pod_that_does_not_run_says_why_whoever_made_the_container_at_fault() {
    let problem = |status: Value| read_pod(&serde_json::from_value(json!({ "status": status })).unwrap()).problem;
    let waiting = |reason: &str| json!({"waiting": {"reason": reason}});
    let ended = json!({"terminated": {"reason": "OOMKilled", "exitCode": 137}});
    let worker = json!({"containerStatuses": [{"state": waiting("CrashLoopBackOff"), "lastState": ended}]});
    assert_eq!(problem(worker).as_deref(), Some("CrashLoopBackOff: OOMKilled"));
    for (written, said) in [
        ("{}\nraftduck: no role\n", "CrashLoopBackOff: Error: raftduck: no role"),
        ("{\"level\":\"INFO\"}\n", "CrashLoopBackOff: Error"),
    ] {
        let ended = json!({"terminated": {"reason": "Error", "exitCode": 1, "message": written}});
        let gateway = json!({"containerStatuses": [{"state": waiting("CrashLoopBackOff"), "lastState": ended}]});
        assert_eq!(problem(gateway).as_deref(), Some(said));
    }
    let injected = json!({
        "initContainerStatuses": [{"state": waiting("ImagePullBackOff")}],
        "containerStatuses": [{"state": waiting("PodInitializing")}],
    });
    assert_eq!(problem(injected).as_deref(), Some("ImagePullBackOff"));
    assert_eq!(problem(json!({"containerStatuses": [{"state": waiting("ContainerCreating")}]})), None);
}
