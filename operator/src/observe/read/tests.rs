use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::extract::RawQuery;
use axum::routing::get;
use axum::{Json, Router};
use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use raftduck_model::meta::Meta;
use raftduck_model::table::Table;
use raftduck_model::{SchemaVersion, StoreId, TableId};
use raftduck_wire::admin::path;
use raftduck_wire::http::{Identity, Space};
use serde_json::{Value, json};
use tower::service_fn;
use uuid::Uuid;

use super::*;
use crate::dataplane::tests::serving;
use crate::validate::tests::read;

/// The API server's response with an object or a list, or with status 404.
pub fn answer(found: Option<Value>) -> http::Result<Response<Body>> {
    let none = json!({"status": "Failure", "reason": "NotFound", "message": "none", "code": 404});
    let status = if found.is_some() { 200_u16 } else { 404 };
    Response::builder().status(status).body(Body::from(found.unwrap_or(none).to_string().into_bytes()))
}

/// The lost node of a volume that is bound to the host `ip-10-0-0-1`, if no node has that name and the nodes `labelled`
/// have that label.
async fn lost(labelled: Value) -> Option<String> {
    let service = service_fn(move |request: Request<Body>| {
        let labelled = labelled.clone();
        async move {
            let terms = json!([{"matchExpressions": [{"key": NODE, "operator": "In", "values": ["ip-10-0-0-1"]}]}]);
            answer(match request.uri().path() {
                "/api/v1/persistentvolumes/disk" => {
                    Some(json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}}))
                }
                "/api/v1/nodes" => Some(json!({"metadata": {}, "items": labelled})),
                _ => None,
            })
        }
    });
    let (client, cluster) = (Client::new(service, "team"), read(json!({})).unwrap());
    let owner = OwnerReference::default();
    let claim = serde_json::from_value(json!({"spec": {"volumeName": "disk"}})).unwrap();
    Kubernetes { client: &client, cluster: &cluster, owner: &owner }.lost_node(&claim).await
}

#[tokio::test]
async fn a_volume_is_lost_where_no_node_has_its_hosts_name_or_label() {
    assert_eq!(lost(json!([{"metadata": {"name": "ip-10-0-0-1.ec2.internal"}}])).await, None);
    assert_eq!(lost(json!([])).await.as_deref(), Some("ip-10-0-0-1"));
}

#[tokio::test]
async fn a_volume_that_was_restored_by_hand_is_found_without_any_label_on_any_page() {
    let service = service_fn(|request: Request<Body>| async move {
        let source = json!({"kind": "VolumeSnapshot", "name": "yesterday"});
        let claim = |name: &str| json!({"metadata": {"name": name}, "spec": {"dataSource": source}});
        let query = request.uri().query().unwrap_or_default();
        answer(match request.uri().path().rsplit('/').next() {
            Some("persistentvolumeclaims") if query.contains("continue=second") => {
                let names = ["data-flights-workers-1", "data-trains-workers-2", "flights-exports"];
                Some(json!({"metadata": {}, "items": names.map(claim)}))
            }
            Some("persistentvolumeclaims") if query.contains("limit=") && !query.contains("labelSelector") => {
                Some(json!({"metadata": {"continue": "second"}, "items": [claim("data-flights-workers-0")]}))
            }
            Some("persistentvolumeclaims" | "pods") => Some(json!({"metadata": {}, "items": []})),
            _ => None,
        })
    });
    let (client, cluster) = (Client::new(service, "team"), read(json!({})).unwrap());
    let owner = OwnerReference::default();
    let found = Kubernetes { client: &client, cluster: &cluster, owner: &owner }.objects().await.unwrap().claims;
    assert!(found.len() == 2 && found[&1].pending && !found[&1].is_empty(), "{found:?}");
}

#[test]
fn a_drivers_own_label_names_a_node_and_a_zones_does_not() {
    let found = |keys: &[&str], selected: &str| {
        let term = |key: &&str| json!({"matchExpressions": [{"key": key, "operator": "In", "values": ["a"]}]});
        let terms: Vec<_> = keys.iter().map(|key| serde_json::from_value(term(key)).unwrap()).collect();
        only_node(&terms, Some(&selected.to_owned())).is_some()
    };
    let own = "topology.topolvm.io/node";
    assert!(found(&[own], "a") && found(&[NODE], "b"));
    assert!(!found(&[own], "b") && !found(&[own, own], "a") && !found(&[ZONE], "a"));
}

#[test]
fn what_an_earlier_resource_of_the_name_owned_goes_with_it() {
    let owner = |name: &str, uid: &str| OwnerReference {
        kind: "AnalyticsCluster".to_owned(),
        name: name.to_owned(),
        uid: uid.to_owned(),
        ..OwnerReference::default()
    };
    let goes = |owners: Vec<OwnerReference>| {
        let metadata = ObjectMeta { owner_references: Some(owners), ..ObjectMeta::default() };
        is_of_earlier(&metadata, &owner("flights", "new"))
    };
    assert!(goes(vec![owner("flights", "old")]));
    assert!(!goes(vec![owner("flights", "new")]) && !goes(vec![owner("trains", "old")]) && !goes(Vec::new()));
}

#[test]
fn gateways_are_outdated_until_kubernetes_has_replaced_the_last_one() {
    let is_outdated = |seen: i64, updated: i32| {
        let status = json!({"observedGeneration": seen, "replicas": 2, "updatedReplicas": updated});
        let deployment = json!({"metadata": {"generation": 2}, "status": status});
        control(&serde_json::from_value(deployment).unwrap(), &[]).is_outdated
    };
    assert!(is_outdated(1, 2) && is_outdated(2, 1) && !is_outdated(2, 2));
}

#[test]
fn gateways_that_cannot_start_say_why_long_before_their_deployment_gives_up() {
    let waiting = json!([{"state": {"waiting": {"reason": "ImagePullBackOff"}}}]);
    let deployment = json!({"status": {"conditions": [{"type": "Progressing", "status": "True"}]}});
    let problem = |status: Value| {
        let pod = json!({"metadata": {"name": "flights-control-1"}, "status": status});
        let pod: KubePod = serde_json::from_value(pod).unwrap();
        control(&serde_json::from_value(deployment.clone()).unwrap(), &[pod]).problem
    };
    assert_eq!(problem(json!({"containerStatuses": waiting})).as_deref(), Some("ImagePullBackOff"));
    assert_eq!(problem(json!({})), None);
    // If a Secret is missing, Kubernetes only says that the containers are being created.
    let unmounted = |phase: &str, since: &str| {
        let conditions = json!([
            {"type": "PodReadyToStartContainers", "status": "False"},
            {"type": "Ready", "status": "False", "lastTransitionTime": since},
        ]);
        problem(json!({"phase": phase, "conditions": conditions}))
    };
    let said = unmounted("Pending", "2020-01-01T09:00:00Z").unwrap();
    assert!(said.contains("kubectl describe pod flights-control-1"), "{said}");
    assert_eq!(unmounted("Failed", "2020-01-01T09:00:00Z"), None, "evicted pods remain in the list");
    assert_eq!(unmounted("Pending", "2999-01-01T09:00:00Z"), None, "the pod has just been created");
}

#[test]
fn tokens_are_brought_back_from_a_gateway_that_runs_with_them() {
    let pod = |name: &str, phase: &str, ready: &str, secret: &str| -> KubePod {
        let volumes = json!([{"name": "tmp"}, {"name": "tokens", "secret": {"secretName": secret}}]);
        let spec = json!({"containers": [], "volumes": volumes});
        let status = json!({"phase": phase, "conditions": [{"type": "Ready", "status": ready}]});
        serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec, "status": status})).unwrap()
    };
    let others = [pod("waits", "Pending", "False", "ours"), pod("older", "Running", "True", "theirs")];
    assert_eq!(mounting(&others, "ours"), None);
    let running = [pod("unready", "Running", "False", "ours"), pod("ready", "Running", "True", "ours")];
    assert_eq!(mounting(&running, "ours").as_deref(), Some("ready"));
    assert_eq!(mounting(&running[..1], "ours").as_deref(), Some("unready"), "it still has them");
}

#[test]
fn a_pod_that_has_ended_does_not_delay_encryption() {
    let lacks = |phase: &str, volume: &str| {
        let (spec, status) = (json!({"containers": [], "volumes": [{"name": volume}]}), json!({"phase": phase}));
        lacks_tls(&serde_json::from_value(json!({"spec": spec, "status": status})).unwrap())
    };
    assert!(lacks("Running", "tmp") && lacks("Pending", "tmp"));
    assert!(!lacks("Running", CLUSTER_TLS) && !lacks("Failed", "tmp"), "evicted pods remain in the list");
    let ending = |due: &str| {
        let pod = json!({"metadata": {"deletionTimestamp": due}, "status": {"phase": "Running"}});
        lacks_tls(&serde_json::from_value(pod).unwrap())
    };
    assert!(ending("2999-01-01T09:00:00Z") && !ending("2020-01-01T09:00:00Z"), "the node of the second is off");
}

#[test]
fn a_pod_that_cannot_end_says_what_holds_it_and_what_to_do() {
    let problem = |due: &str, finalizers: &[&str]| {
        let running = json!([{"state": {"running": {}}}]);
        let pod = json!({
            "metadata": {"deletionTimestamp": due, "finalizers": finalizers},
            "spec": {"containers": [], "nodeName": "node2"},
            "status": {"phase": "Running", "containerStatuses": running},
        });
        read_pod(&serde_json::from_value(pod).unwrap()).problem
    };
    let past = "2020-01-01T09:00:00Z";
    assert_eq!(problem("2999-01-01T09:00:00Z", &["a/b"]), None, "it has time left");
    assert!(problem(past, &[]).unwrap().contains("kubectl taint node node2 node.kubernetes.io/out-of-service="));
    assert!(problem(past, &["a/b", "c/d"]).unwrap().contains("finalizers are removed: a/b, c/d"));
}

#[test]
fn a_pod_counts_as_down_once_it_has_been_unready_for_a_while() {
    let is_down = |metadata: Value, ready: Value| {
        let pod = json!({"metadata": metadata, "status": {"conditions": [ready]}});
        read_pod(&serde_json::from_value(pod).unwrap()).is_down()
    };
    let (past, future) = ("2020-01-01T09:00:00Z", "2999-01-01T09:00:00Z");
    let made = |at: &str| json!({"creationTimestamp": at});
    let ready = |status: &str, since: &str| json!({"type": "Ready", "status": status, "lastTransitionTime": since});
    assert!(is_down(made(past), ready("False", past)) && !is_down(made(past), ready("True", past)));
    assert!(!is_down(made(past), ready("False", future)), "it was ready until now");
    let unscheduled = || json!({"type": "Initialized", "status": "False"});
    assert!(is_down(made(past), unscheduled()) && !is_down(made(future), unscheduled()));
}

#[test]
fn a_volume_grows_as_kubernetes_says_it() {
    let of = |status: Value| {
        let claim = json!({"spec": {"resources": {"requests": {"storage": "20Gi"}}}, "status": status});
        growth(&serde_json::from_value(claim).unwrap())
    };
    let condition = |kind: &str| json!([{"type": kind, "status": "True", "message": "why"}]);
    let small = json!({"storage": "10Gi"});
    assert_eq!(of(Value::Null), Growth::Done);
    assert_eq!(of(json!({"capacity": {"storage": "20Gi"}})), Growth::Done);
    assert_eq!(of(json!({"capacity": small})), Growth::Underway);
    assert_eq!(of(json!({"capacity": small, "conditions": condition("Resizing")})), Growth::Underway);
    assert_eq!(
        of(json!({"capacity": small, "conditions": condition("FileSystemResizePending")})),
        Growth::FileSystemPending
    );
    for kind in ["ControllerResizeError", "NodeResizeError"] {
        assert_eq!(of(json!({"capacity": small, "conditions": condition(kind)})), Growth::Failed("why".into()));
    }
    for said in ["ControllerResizeInfeasible", "NodeResizeFailed"] {
        let failed = json!({"capacity": small, "allocatedResourceStatuses": {"storage": said}});
        assert_eq!(of(failed), Growth::Failed(said.into()));
    }
}

const CLUSTER: ClusterId = ClusterId(Uuid::nil());
/// The current number of concurrent requests for the state, and the maximum so far.
static ASKED: AtomicUsize = AtomicUsize::new(0);
static MOST: AtomicUsize = AtomicUsize::new(0);

async fn identity() -> Json<Identity> {
    Json(Identity {
        free_bytes: None,
        lacks_room_to_split: false,
        store: StoreId(Uuid::nil()),
        cluster: Some(CLUSTER),
        level: 1,
        version: String::new(),
        leads: 1,
        leads_meta: false,
        space: Space::Enough,
        stopped: Vec::new(),
    })
}

/// Responds like a store of an earlier release, which always includes the tables.
async fn state(RawQuery(asked): RawQuery) -> Json<Meta> {
    assert_eq!(asked.as_deref(), Some(path::WITHOUT_TABLES));
    MOST.fetch_max(ASKED.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
    // Gives concurrent requests the time to arrive before this one ends.
    for _ in 0..1000 {
        tokio::task::yield_now().await;
    }
    ASKED.fetch_sub(1, Ordering::SeqCst);
    let (id, version) = (TableId(1), SchemaVersion(1));
    let table = Table { id, name: "rows".to_owned(), version, columns: Vec::new(), ..Table::default() };
    Json(Meta { cluster: Some(CLUSTER), ..Meta::from_iter([table]) })
}

#[tokio::test]
async fn states_are_read_one_at_a_time_and_kept_without_their_tables() {
    let router = Router::new().route(path::IDENTITY, get(identity)).route(path::CLUSTER, get(state));
    let mut plane = serving(router).await;
    let pod = Pod { ip: Some(Ipv4Addr::LOCALHOST.into()), ..Pod::default() };
    let pods: BTreeMap<u8, Pod> = (0..3).map(|ordinal| (ordinal, pod.clone())).collect();
    let view = stores(&mut plane, &pods, CLUSTER).await;
    assert!(view.meta.unwrap().tables.is_empty());
    assert_eq!(MOST.load(Ordering::SeqCst), 1);
}
