//! Changes that users make to a cluster and to its objects.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::core::DynamicObject;
use raftduck_operator_api::AnalyticsCluster;
use serde_json::json;

use crate::cluster::{Cluster, namespace, spec, until};

/// The message with which the API server refused a request.
fn refusal(answer: kube::Result<()>) -> String {
    match answer {
        Err(kube::Error::Api(status)) => status.message.clone(),
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: tests/e2e/run --api"]
async fn the_api_server_refuses_what_cannot_be_and_says_why() {
    let cluster = Cluster::settled("rules", 2, spec(5)).await;
    let message = refusal(cluster.scale(2).await);
    assert!(message.contains("replicationFactor is 3 and workers.replicas is 2"), "{message}");
    for (change, part) in [
        (json!({"workers": {"storage": {"size": "512Mi"}}}), "only grows: its size is 1Gi"),
        (json!({"replicationFactor": 4}), "must be 1, 3 or 5, not 4"),
        (json!({"workers": {"replicas": 65}}), "64"),
        (json!({"tls": {}}), "secretName"),
    ] {
        let message = refusal(cluster.edit(change.clone()).await);
        assert!(message.contains(part), "{change}: {message}");
    }
    cluster.scale(3).await.unwrap();
    cluster.wait_until_settled().await;
    cluster.assert_replicated();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: tests/e2e/run --api"]
async fn a_child_that_is_deleted_or_changed_comes_back_as_it_was() {
    let cluster = Cluster::settled("drift", 3, spec(3)).await;
    let services = cluster.api::<Service>();
    let was = services.get("flights-client").await.unwrap();
    services.delete("flights-client", &DeleteParams::default()).await.unwrap();
    until("the Service is back", async || services.get_opt("flights-client").await.unwrap()).await;
    let sets = cluster.api::<StatefulSet>();
    // Kubernetes' own rolling update would wait forever for a worker that is not ready. The additional worker's store
    // may register at any moment.
    let patch = json!({
        "spec": {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 4}}, "replicas": 4},
        "metadata": {"annotations": {"mine": "stays"}},
    });
    sets.patch("flights-workers", &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
    until("it is the operator's again who restarts workers, and who says how many", async || {
        let set = sets.get("flights-workers").await.unwrap();
        assert!(set.annotations().contains_key("mine"));
        let spec = set.spec.unwrap();
        let mended = spec.update_strategy.unwrap().type_.as_deref() == Some("OnDelete") && spec.replicas == Some(3);
        mended.then_some(())
    })
    .await;
    // Kubernetes refuses this field beside the operator's own.
    let budgets = cluster.api::<PodDisruptionBudget>();
    let patch = json!({"spec": {"maxUnavailable": null, "minAvailable": 1}});
    budgets.patch("flights-workers", &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
    until("it is the operator's again who says how many may be evicted", async || {
        let spec = budgets.get("flights-workers").await.unwrap().spec.unwrap();
        (spec.min_available.is_none() && spec.max_unavailable.is_some()).then_some(())
    })
    .await;
    let now = services.get("flights-client").await.unwrap();
    assert_ne!(was.uid(), now.uid());
    cluster.wait_until_settled().await;
    cluster.assert_replicated();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: tests/e2e/run --api"]
async fn somebody_elses_object_of_a_childs_name_is_left_alone() {
    let (client, namespace) = namespace("foreign").await;
    let services = Api::<Service>::namespaced(client.clone(), &namespace);
    let foreign = json!({"metadata": {"name": "flights-client"}, "spec": {"ports": [{"port": 1}]}});
    services.create(&PostParams::default(), &serde_json::from_value(foreign).unwrap()).await.unwrap();
    let cluster = Cluster::start(client, &namespace, "flights", 4, spec(3)).await;
    until("the conflict is said", async || {
        let (holds, _, message) = cluster.condition("NameConflict").await?;
        (holds && message.contains("Service flights-client")).then_some(())
    })
    .await;
    let left = services.get("flights-client").await.unwrap();
    assert_eq!(left.spec.unwrap().ports.unwrap()[0].port, 1);
    services.delete("flights-client", &DeleteParams::default()).await.unwrap();
    cluster.wait_until_settled().await;
    assert_eq!(cluster.condition("NameConflict").await.map(|found| found.0), Some(false));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: tests/e2e/run --api"]
async fn two_clusters_of_one_namespace_know_nothing_of_each_other() {
    let (client, namespace) = namespace("two").await;
    let one = Cluster::start(client, &namespace, "a", 5, spec(3)).await;
    one.wait_until_settled().await;
    // This name equals the name of the first cluster's StatefulSet.
    let other = one.neighbour("a-workers", 6, spec(3)).await;
    other.wait_until_settled().await;
    let stores = one.stores.lock().meta.clone();
    let before = one.pods().await;
    one.scale(4).await.unwrap();
    one.wait_until_settled().await;
    other.wait_until_settled().await;
    assert!(one.pods().await.is_superset(&before), "a pod was replaced");
    assert_eq!(one.stores.lock().meta.cluster, stores.cluster);
    let pods = one.api::<Pod>().list(&ListParams::default().labels("app.kubernetes.io/instance=a")).await.unwrap();
    assert!(pods.items.iter().filter(|pod| pod.name_any().starts_with("a-workers-")).count() == 4);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: tests/e2e/run --api"]
async fn a_paused_cluster_is_watched_and_not_changed() {
    let cluster = Cluster::settled("pause", 7, spec(3)).await;
    cluster.edit(json!({"paused": true, "workers": {"replicas": 5}})).await.unwrap();
    until("it is paused", async || cluster.condition("Paused").await.filter(|found| found.0)).await;
    cluster.api::<Service>().delete("flights-client", &DeleteParams::default()).await.unwrap();
    until("it says that a worker is missing", async || {
        let (_, reason, message) = cluster.condition("Progressing").await?;
        (reason == "Paused" && message.contains("3 of 5")).then_some(())
    })
    .await;
    assert!(cluster.api::<Service>().get_opt("flights-client").await.unwrap().is_none());
    cluster.edit(json!({"paused": false})).await.unwrap();
    cluster.wait_until_settled().await;
    assert_eq!(cluster.stores.lock().meta.stores.len(), 5);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: tests/e2e/run --api"]
async fn another_operator_restarts_no_pod_until_the_spec_changes() {
    let mut cluster = Cluster::settled("upgrade", 13, spec(3)).await;
    let before = cluster.pods().await;
    let templates = async |cluster: &Cluster| -> Vec<String> {
        let pods = cluster.api::<Pod>().list(&ListParams::default()).await.unwrap();
        pods.items.iter().map(|pod| pod.annotations()["raftduck.io/template-revision"].clone()).collect()
    };
    cluster.change_operator(2).await;
    // Once the operator has restored an object, it has reconciled the cluster.
    let services = cluster.api::<Service>();
    services.delete("flights-client", &DeleteParams::default()).await.unwrap();
    until("the Service is back", async || services.get_opt("flights-client").await.unwrap()).await;
    cluster.wait_until_settled().await;
    assert_eq!((cluster.pods().await, templates(&cluster).await), (before.clone(), vec!["1".to_owned(); 3]));
    cluster.edit(json!({"workers": {"settings": {"threads": 1}}})).await.unwrap();
    cluster.wait_until_settled().await;
    assert_eq!(
        (cluster.pods().await.intersection(&before).count(), templates(&cluster).await),
        (0, vec!["2".into(); 3])
    );
    cluster.assert_replicated();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: tests/e2e/run --api"]
async fn a_resource_that_this_release_does_not_understand_stops_no_other() {
    let cluster = Cluster::settled("newer", 14, spec(3)).await;
    // A later release's definition allows this value. Every test that starts installs this release's definition again,
    // so this is repeated until the resource is created.
    let definitions = Api::<CustomResourceDefinition>::all(cluster.client.clone());
    let path = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/desiredState/enum/-";
    let wider: json_patch::Patch =
        serde_json::from_value(json!([{"op": "add", "path": path, "value": "Hibernating"}])).unwrap();
    let name = raftduck_operator_api::definition().name_any();
    let kind = kube::core::ApiResource::erase::<AnalyticsCluster>(&());
    let resources = Api::<DynamicObject>::namespaced_with(cluster.client.clone(), &cluster.namespace, &kind);
    let mut spec = spec(3);
    spec["desiredState"] = json!("Hibernating");
    let later = DynamicObject::new("later", &kind).data(json!({ "spec": spec }));
    until("the later resource is there", async || {
        definitions.patch(&name, &PatchParams::default(), &Patch::<()>::Json(wider.clone())).await.unwrap();
        resources.create(&PostParams::default(), &later).await.ok()
    })
    .await;
    cluster.scale(4).await.unwrap();
    cluster.wait_until_settled().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: tests/e2e/run --api"]
async fn a_cluster_with_one_copy_of_everything_can_be_rolled_too() {
    let mut single = spec(2);
    single["replicationFactor"] = json!(1);
    let cluster = Cluster::settled("single", 12, single).await;
    cluster.edit(json!({"image": "raftduck:2"})).await.unwrap();
    cluster.wait_until_settled().await;
    cluster.assert_replicated();
    for pod in cluster.api::<Pod>().list(&ListParams::default()).await.unwrap() {
        assert_eq!(pod.spec.unwrap().containers[0].image.as_deref(), Some("raftduck:2"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: tests/e2e/run --api"]
async fn volumes_grow_and_pods_stay() {
    let (client, namespace) = namespace("grow").await;
    let class = json!({
        "metadata": {"name": "grows"}, "provisioner": "example.com/none", "allowVolumeExpansion": true,
    });
    let apply = Patch::Apply(serde_json::from_value::<StorageClass>(class).unwrap());
    let classes = Api::<StorageClass>::all(client.clone());
    classes.patch("grows", &PatchParams::apply("test"), &apply).await.unwrap();
    let mut growing = spec(3);
    growing["workers"]["storage"]["className"] = json!("grows");
    let cluster = Cluster::start(client, &namespace, "flights", 11, growing).await;
    cluster.wait_until_settled().await;
    let before = cluster.pods().await;
    cluster.edit(json!({"workers": {"storage": {"size": "2Gi"}}})).await.unwrap();
    let sets = cluster.api::<StatefulSet>();
    until("the StatefulSet is made anew", async || {
        let set = sets.get_opt("flights-workers").await.unwrap()?;
        let claim = set.spec?.volume_claim_templates?.remove(0);
        (claim.spec?.resources?.requests?["storage"].0 == "2Gi").then_some(())
    })
    .await;
    cluster.wait_until_settled().await;
    let claims = cluster.api::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap();
    for claim in claims {
        assert_eq!(claim.spec.unwrap().resources.unwrap().requests.unwrap()["storage"].0, "2Gi");
    }
    assert_eq!(cluster.pods().await, before);
}
