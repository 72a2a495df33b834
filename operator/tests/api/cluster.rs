//! One cluster under test, with its resource, its operator, and simulated stores, controllers and kubelets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::{Client, Resource, ResourceExt};
use parking_lot::Mutex;
use raftduck_operator::validate;
use raftduck_operator_api::AnalyticsCluster;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::kubernetes::Kubernetes;
use crate::operator::{Budget, Operator};
use crate::plane;
use crate::stores::Stores;

/// The time limit for reaching an expected state.
const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) struct Cluster {
    pub client: Client,
    pub namespace: String,
    pub name: String,
    pub stores: Arc<Mutex<Stores>>,
    pub budget: Budget,
    port: u16,
    operator: Option<Operator>,
    kubernetes: JoinHandle<()>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kubernetes.abort();
    }
}

/// The smallest spec with this many workers.
pub(crate) fn spec(workers: u8) -> Value {
    json!({"image": "raftduck:1", "partitions": 6, "workers": {"replicas": workers, "storage": {"size": "1Gi"}}})
}

/// Creates a namespace for one test, and installs the definition of the resource.
pub(crate) async fn namespace(name: &str) -> (Client, String) {
    let client = Client::try_default().await.unwrap();
    let definition = raftduck_operator_api::definition();
    let definitions = Api::<CustomResourceDefinition>::all(client.clone());
    let apply = PatchParams::apply("test").force();
    definitions.patch(&definition.name_any(), &apply, &Patch::Apply(&definition)).await.unwrap();
    let name = format!("{name}-{:08x}", uuid::Uuid::new_v4().as_fields().0);
    let namespaces = Api::<Namespace>::all(client.clone());
    let namespace: Namespace = serde_json::from_value(json!({"metadata": {"name": name}})).unwrap();
    namespaces.create(&PostParams::default(), &namespace).await.unwrap();
    let resources = Api::<AnalyticsCluster>::namespaced(client.clone(), &name);
    until("the definition is served", async || resources.list(&Default::default()).await.is_ok().then_some(())).await;
    (client, name)
}

/// Repeats `look` until it returns a value.
pub(crate) async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let end = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < end, "{what}: not within {PATIENCE:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

impl Cluster {
    /// Creates a cluster in its own namespace, and waits until it is as specified. `number` keeps its stores' addresses
    /// apart from those of other clusters.
    pub(crate) async fn settled(test: &str, number: u8, spec: Value) -> Self {
        let (client, namespace) = namespace(test).await;
        let cluster = Self::start(client, &namespace, "flights", number, spec).await;
        cluster.wait_until_settled().await;
        cluster
    }

    /// Applies a resource and starts its operator.
    pub(crate) async fn start(client: Client, namespace: &str, name: &str, number: u8, spec: Value) -> Self {
        let mut cluster = Self::scripted(client, namespace, name, number, 0, spec).await;
        cluster.restart_operator().await;
        cluster
    }

    /// Applies another resource in this namespace, which this cluster's operator reconciles too. An operator of its own
    /// would watch the same namespace without a Lease, and the two would overwrite each other's status.
    pub(crate) async fn neighbour(&self, name: &str, number: u8, spec: Value) -> Self {
        Self::scripted(self.client.clone(), &self.namespace, name, number, self.port, spec).await
    }

    /// Applies a resource without starting an operator. Its stores listen at `port`, or at any free port if that is 0.
    pub(crate) async fn scripted(
        client: Client,
        namespace: &str,
        name: &str,
        number: u8,
        port: u16,
        spec: Value,
    ) -> Self {
        let stores = Arc::new(Mutex::new(Stores::new()));
        let budget = Budget::default();
        let mut resource = AnalyticsCluster::new(name, serde_json::from_value(spec.clone()).unwrap());
        resource.metadata.namespace = Some(namespace.to_owned());
        let read = Arc::new(validate::Cluster::read(&resource).unwrap());
        let port = plane::serve(number, port, read.clone(), stores.clone(), budget.clone()).await;
        let scripted = Kubernetes { client: client.clone(), cluster: read, number, stores: stores.clone() };
        let cluster = Self {
            client,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            stores,
            budget,
            port,
            operator: None,
            kubernetes: tokio::spawn(scripted.run()),
        };
        cluster.apply(spec).await.unwrap();
        cluster
    }

    /// Stops the simulated controllers and kubelets. All objects remain.
    pub(crate) fn stop_kubernetes(&self) {
        self.kubernetes.abort();
    }

    pub(crate) async fn restart_operator(&mut self) {
        self.change_operator(1).await;
    }

    /// Replaces the operator with one whose newest revision of the pods' template is `newest_template`.
    pub(crate) async fn change_operator(&mut self, newest_template: i32) {
        self.operator = None;
        self.operator = Some(Operator::start(&self.namespace, self.port, newest_template, &self.budget).await);
    }

    pub(crate) fn resources(&self) -> Api<AnalyticsCluster> {
        self.api()
    }

    pub(crate) fn api<K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Like `kubectl apply`.
    pub(crate) async fn apply(&self, spec: Value) -> kube::Result<()> {
        let resource = json!({
            "apiVersion": AnalyticsCluster::api_version(&()),
            "kind": AnalyticsCluster::kind(&()),
            "metadata": {"name": self.name},
            "spec": spec,
        });
        let parameters = PatchParams::apply("kubectl").force();
        self.resources().patch(&self.name, &parameters, &Patch::Apply(resource)).await.map(drop)
    }

    /// Like `kubectl edit`.
    pub(crate) async fn edit(&self, spec: Value) -> kube::Result<()> {
        let patch = json!({ "spec": spec });
        self.resources().patch(&self.name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
    }

    /// Like `kubectl scale`.
    pub(crate) async fn scale(&self, replicas: i32) -> kube::Result<()> {
        let patch = json!({"spec": {"replicas": replicas}});
        self.resources().patch_scale(&self.name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
    }

    /// The UIDs of the workers' pods.
    pub(crate) async fn pods(&self) -> BTreeSet<String> {
        let pods = self.api::<Pod>().list(&ListParams::default()).await.unwrap();
        pods.items.iter().filter_map(ResourceExt::uid).collect()
    }

    /// Whether a condition is true, its reason and its message.
    pub(crate) async fn condition(&self, kind: &str) -> Option<(bool, String, String)> {
        let resource = self.resources().get(&self.name).await.unwrap();
        let found = resource.status?.conditions.into_iter().find(|one| one.type_ == kind)?;
        Some((found.status == "True", found.reason, found.message))
    }

    /// Waits until the status says that the cluster is as specified in the newest spec.
    pub(crate) async fn wait_until_settled(&self) {
        until("the cluster settles", async || {
            assert!(
                !self.kubernetes.is_finished(),
                "an assertion of the simulated Kubernetes failed: see its panic above"
            );
            self.is_settled().await.then_some(())
        })
        .await;
    }

    pub(crate) async fn is_settled(&self) -> bool {
        let resource = self.resources().get(&self.name).await.unwrap();
        let Some(status) = resource.status else { return false };
        let is = |kind: &str, holds: &str| {
            status.conditions.iter().any(|one| {
                one.type_ == kind && one.status == holds && one.observed_generation == resource.metadata.generation
            })
        };
        let wanted = resource.spec.workers.replicas;
        is("Progressing", "False")
            && is("Available", "True")
            && is("Degraded", "False")
            && status.replicas == wanted
            && status.ready_replicas == wanted
            && self.stores.lock().meta.stores.len() == wanted as usize
    }

    /// Asserts that every partition has all its copies, on registered stores.
    pub(crate) fn assert_replicated(&self) {
        let stores = self.stores.lock();
        for partition in &stores.meta.partitions {
            assert_eq!(partition.replicas.len(), stores.meta.replication as usize);
            assert!(partition.replicas.iter().all(|replica| stores.meta.stores.contains_key(&replica.store)));
        }
        assert!(stores.meta.draining.is_empty() && stores.meta.restart.is_none());
    }
}
