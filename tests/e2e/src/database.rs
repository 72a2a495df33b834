//! An `AnalyticsCluster` on Kubernetes, and its clients.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod, Secret, Service};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Client as Kube, Resource, ResourceExt};
use raftduck_operator_api::{AnalyticsCluster, Member};
use raftduck_tests::load::{Load, LoadConfig};
use raftduck_tests::{check, content};
use raftduck_wire::client::{Client, ClientConfig};
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, json};

use crate::operator;
use crate::wait::{TIMEOUT, until};

/// Enough rows to have some in every partition.
const ROWS: u64 = 5_000;

/// A cluster that runs the image under test, in a namespace of its own.
pub struct Database {
    pub kube: Kube,
    pub namespace: String,
}

/// The name of all test databases. Each is in a namespace of its own.
pub const NAME: &str = "flights";

impl Database {
    /// Creates a database and its operator, and waits until it is ready. `spec` is merged into a minimal one.
    pub async fn ready(namespace: &str, spec: Value) -> Result<Self> {
        operator::install().await?;
        let database = Self::create(namespace, spec).await?;
        database.wait_settled().await?;
        Ok(database)
    }

    /// Creates a database like [`Self::ready`], and starts clients that write to it.
    pub async fn loaded(namespace: &str, spec: Value) -> Result<(Self, Writers)> {
        let database = Self::ready(namespace, spec).await?;
        let writers = database.load().await?;
        Ok((database, writers))
    }

    /// Checks that every acknowledged row is stored once, and deletes the namespace.
    pub async fn verify_and_delete(self, writers: Writers) -> Result<()> {
        println!("{} rows there exactly once", writers.check().await?);
        self.delete_namespace().await
    }

    /// Applies a resource in a new namespace.
    pub async fn create(namespace: &str, spec: Value) -> Result<Self> {
        let kube = Kube::try_default().await.context("KUBECONFIG names no cluster: use tests/e2e/run")?;
        // Pods that violate the restricted security standard would not start.
        let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
        let object = serde_json::from_value(json!({"metadata": {"name": namespace, "labels": labels}}))?;
        Api::<Namespace>::all(kube.clone()).create(&PostParams::default(), &object).await?;
        let database = Self { kube, namespace: namespace.to_owned() };
        database.apply(spec).await?;
        Ok(database)
    }

    /// Does what `kubectl apply` does.
    pub async fn apply(&self, spec: Value) -> Result<()> {
        let (repository, tag) = operator::image()?;
        let mut whole = json!({
            "image": format!("{repository}:{tag}"),
            "workers": {"storage": {"size": "1Gi"}, "settings": {"memory": "256Mi", "spill": "512Mi"}},
            "control": {"memory": "256Mi", "service": {"type": "NodePort"}},
        });
        json_patch::merge(&mut whole, &spec);
        let resource = json!({
            "apiVersion": AnalyticsCluster::api_version(&()),
            "kind": AnalyticsCluster::kind(&()),
            "metadata": {"name": NAME},
            "spec": whole,
        });
        let parameters = PatchParams::apply("kubectl").force();
        self.resources().patch(NAME, &parameters, &Patch::Apply(resource)).await?;
        Ok(())
    }

    /// Does what `kubectl patch` does.
    pub async fn edit(&self, spec: Value) -> Result<()> {
        let patch = json!({ "spec": spec });
        self.resources().patch(NAME, &PatchParams::default(), &Patch::Merge(patch)).await?;
        Ok(())
    }

    /// Like [`Self::edit`], and waits until the operator has made at least `least` changes: objects written, or steps
    /// done. Returns their number. Unlike an intermediate state, which may be over before it is seen in the status,
    /// changes stay counted.
    pub async fn edit_until_changed(&self, spec: Value, least: u64) -> Result<u64> {
        let before = until("an operator is there", async || operator::changes(&self.kube).await.ok()).await?;
        self.edit(spec).await?;
        let changed = async || Some(operator::changes(&self.kube).await.ok()?.saturating_sub(before));
        until("the operator does something", async || changed().await.filter(|done| *done >= least)).await
    }

    /// Does what `kubectl scale` does.
    pub async fn scale(&self, replicas: i32) -> Result<()> {
        let patch = json!({"spec": {"replicas": replicas}});
        self.resources().patch_scale(NAME, &PatchParams::default(), &Patch::Merge(patch)).await?;
        Ok(())
    }

    pub fn resources(&self) -> Api<AnalyticsCluster> {
        self.api()
    }

    /// Objects of any kind in the namespace.
    pub fn api<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(&self) -> Api<K> {
        Api::namespaced(self.kube.clone(), &self.namespace)
    }

    /// The reason and message of a condition, if its status is `holds`.
    pub async fn condition(&self, kind: &str, holds: bool) -> Option<String> {
        let status = self.resources().get(NAME).await.ok()?.status?;
        let text = if holds { "True" } else { "False" };
        let found = status.conditions.into_iter().find(|one| one.type_ == kind && one.status == text)?;
        Some(format!("{} {}", found.reason, found.message))
    }

    /// Waits until the operator reports that the newest spec is completely applied.
    pub async fn wait_settled(&self) -> Result<()> {
        let settled = until(&format!("{NAME} settles"), async || self.is_settled().await.then_some(())).await;
        if settled.is_err() {
            let status = self.resources().get(NAME).await?.status;
            return settled.with_context(|| format!("{status:#?}"));
        }
        Ok(())
    }

    async fn is_settled(&self) -> bool {
        let Ok(resource) = self.resources().get(NAME).await else { return false };
        let Some(status) = resource.status else { return false };
        let is = |kind: &str, holds: &str| {
            let newest = resource.metadata.generation;
            let mut conditions = status.conditions.iter();
            conditions.any(|one| one.type_ == kind && one.status == holds && one.observed_generation == newest)
        };
        let wanted = resource.spec.workers.replicas;
        let all = status.replicas == wanted && status.ready_replicas == wanted;
        let map = status.partition_map.unwrap_or_default();
        let whole = map.under_replicated == 0 && map.moving == 0 && map.without_leader == 0;
        all && whole && is("Available", "True") && is("Progressing", "False") && is("Degraded", "False")
    }

    /// The token of a role, from the Secret that the operator created.
    pub async fn token(&self, role: &str) -> Result<String> {
        let secret = self.api::<Secret>().get(&format!("{NAME}-tokens")).await?;
        let bytes = secret.data.and_then(|mut data| data.remove(role)).with_context(|| format!("no token {role}"))?;
        Ok(String::from_utf8(bytes.0)?)
    }

    /// The Service's address from outside of the cluster: its port on the first node.
    pub async fn service(&self) -> Result<String> {
        let service = self.api::<Service>().get(&format!("{NAME}-client")).await?;
        let ports = service.spec.and_then(|spec| spec.ports).unwrap_or_default();
        let port = ports.first().and_then(|port| port.node_port).context("the Service has no port of the nodes")?;
        let nodes = Api::<Node>::all(self.kube.clone()).list(&ListParams::default()).await?;
        let first = nodes.items.into_iter().min_by_key(ResourceExt::name_any).context("there is no node")?;
        let addresses = first.status.and_then(|status| status.addresses).unwrap_or_default();
        let internal = addresses.into_iter().find(|one| one.type_ == "InternalIP").context("a node has no address")?;
        Ok(format!("http://{}:{port}", internal.address))
    }

    /// A client of the Service that retries temporary failures.
    pub async fn client(&self) -> Result<Client> {
        let config = ClientConfig { token: Some(self.token("admin").await?), ..ClientConfig::default() };
        Ok(Client::new(&self.service().await?, config)?)
    }

    /// Starts clients that write, and retry, until they are stopped.
    pub async fn load(&self) -> Result<Writers> {
        let patient = self.client().await?;
        patient.ddl(content::CREATE).await?;
        let config = ClientConfig {
            token: Some(self.token("admin").await?),
            attempt_timeout: Duration::from_secs(10),
            retries: 0,
            ..ClientConfig::default()
        };
        let client = Client::new(&self.service().await?, config)?;
        // Some tests interrupt writes for minutes, during which the clients retry. The load is light, since all nodes
        // share one machine.
        let timeout = Duration::from_secs(600);
        let config = LoadConfig { clients: 2, max_rows: 300, timeout, ..LoadConfig::default() };
        let writers = Writers { load: Load::start(vec![client], config), client: patient };
        writers.wait_for_writes().await?;
        Ok(writers)
    }

    /// The single value that a query returns.
    pub async fn ask(&self, sql: &str) -> Result<Value> {
        let answer = self.client().await?.query(&SqlRequest::new(sql.to_owned())).await?;
        ensure!(!answer.is_partial, "{sql}: a partition is missing");
        answer.rows.first().and_then(|row| row.first()).cloned().with_context(|| format!("{sql}: no rows"))
    }

    /// One of the workers, as the operator reports it.
    pub async fn member(&self, pod: &str) -> Option<Member> {
        self.members().await?.into_iter().find(|member| member.name == pod)
    }

    /// The workers, as the operator reports them.
    pub async fn members(&self) -> Option<Vec<Member>> {
        Some(self.resources().get(NAME).await.ok()?.status?.members)
    }

    /// Waits until there are this many workers and each has replicas. Before that, a new worker does not help the
    /// others.
    pub async fn wait_spread_over(&self, workers: usize) -> Result<()> {
        until("every worker holds copies", async || {
            let members = self.members().await?;
            (members.len() == workers && members.iter().all(|member| member.copies > 0)).then_some(())
        })
        .await
    }

    /// Waits until the namespace has no pods.
    pub async fn wait_for_no_pods(&self) -> Result<()> {
        until("no pod is left", async || {
            self.api::<Pod>().list(&ListParams::default()).await.ok()?.items.is_empty().then_some(())
        })
        .await
    }

    /// How often containers in the namespace were restarted.
    pub async fn restarts(&self) -> Result<i32> {
        let pods = self.api::<Pod>().list(&ListParams::default()).await?;
        let statuses = pods.items.into_iter().filter_map(|pod| pod.status?.container_statuses);
        Ok(statuses.flatten().map(|container| container.restart_count).sum())
    }

    /// The names and UIDs of the pods with a role.
    pub async fn pods(&self, component: &str) -> Result<Vec<(String, String)>> {
        let labels = format!("app.kubernetes.io/instance={NAME},app.kubernetes.io/component={component}");
        let pods = self.api::<Pod>().list(&ListParams::default().labels(&labels)).await?;
        Ok(pods.items.iter().map(|pod| (pod.name_any(), pod.uid().unwrap_or_default())).collect())
    }

    /// Deletes pods, as somebody might do by mistake, and waits until they are gone. Until then, they still serve
    /// clients and are listed beside the pods that replace them.
    pub async fn delete_pods(&self, names: &[&str]) -> Result<()> {
        let (pods, mut deleted) = (self.api::<Pod>(), Vec::new());
        for name in names {
            deleted.extend(pods.delete(name, &DeleteParams::default()).await?.left().and_then(|pod| pod.uid()));
        }
        until("the deleted pods are gone", async || {
            let now = pods.list(&ListParams::default()).await.ok()?;
            now.iter().filter_map(Pod::uid).all(|uid| !deleted.contains(&uid)).then_some(())
        })
        .await
    }

    /// Deletes the namespace, and waits until it is gone.
    pub async fn delete_namespace_and_wait(self) -> Result<()> {
        self.delete_namespace().await?;
        let namespaces = Api::<Namespace>::all(self.kube.clone());
        until("the namespace is gone", async || {
            matches!(namespaces.get_opt(&self.namespace).await, Ok(None)).then_some(())
        })
        .await
    }

    /// Deletes the namespace without waiting.
    pub async fn delete_namespace(&self) -> Result<()> {
        Api::<Namespace>::all(self.kube.clone()).delete(&self.namespace, &DeleteParams::default()).await?;
        Ok(())
    }
}

pub struct Writers {
    load: Load,
    client: Client,
}

impl Writers {
    /// Waits until the clients have written more rows.
    pub async fn wait_for_writes(&self) -> Result<()> {
        self.load.wait_for_rows(self.load.rows() + ROWS, "rows are written", TIMEOUT).await
    }

    /// Stops the clients, and checks every acknowledged row. Returns the number of rows.
    ///
    /// # Errors
    ///
    /// If rows are lost or duplicated, with a list of them.
    pub async fn check(self) -> Result<u64> {
        let written = self.load.stop().await?;
        Ok(check::exactly_once(&self.client, &written).await?.rows)
    }
}
