//! Reads the current state from Kubernetes and the stores, without a cache.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet as KubeStatefulSet};
use k8s_openapi::api::core::v1::{
    ConfigMap, Node, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim, Pod as KubePod, PodStatus, Secret,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use raftduck_model::ClusterId;
use raftduck_operator_api::AnalyticsBackup;

use super::{Claim, ControlStatus, DOWN_AFTER, Growth, Observed, Pod, RecordedIdentity, StatefulSet, StoresView};
use crate::build::labels::{
    ADOPTED, ARGO_CD, BOOTSTRAPPED, CLUSTER_UUID, Component, DEFAULT_RESOURCES, NODE, RESOURCE_UID, RESTORED,
    RESTORING, RETIRED, ZONE, of_component,
};
use crate::build::{CLUSTER_TLS, CREDENTIAL, UUID_KEY};
use crate::dataplane::DataPlane;
use crate::kubernetes::Kubernetes;
use crate::names::DATA_VOLUME;
use crate::quantity::Bytes;

mod ending;

/// The maximum number of stores that are asked for the cluster's state. The meta group's leader is asked first.
const MAX_STATE_READS: usize = 3;
/// The annotation of a claim that names the node for which its volume was created.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The number of claims that are read at once. A namespace may have thousands, of a few kilobytes each.
const CLAIMS_PAGE: u32 = 500;

impl Kubernetes<'_> {
    /// Reads the cluster's objects from Kubernetes. Does not ask the stores.
    pub(crate) async fn objects(&self) -> kube::Result<Observed> {
        let name = &self.cluster.name;
        let (identity, set, deployment) = tokio::try_join!(
            async { self.api::<ConfigMap>().get_opt(&name.identity()).await },
            async { self.api::<KubeStatefulSet>().get_opt(&name.workers()).await },
            async { self.api::<Deployment>().get_opt(&name.control()).await },
        )?;
        let of = |component| ListParams::default().labels(&of_component(name, component));
        let (workers, gateways, pods) = (of(Component::Worker), of(Component::Control), self.api::<KubePod>());
        let (pods, gateways, claims) =
            tokio::try_join!(pods.list(&workers), pods.list(&gateways), self.workers_claims())?;
        let kept = identity.iter().map(|map| &map.metadata).chain(claims.values().map(|claim| &claim.metadata));
        let pending_deletion =
            kept.filter(|one| is_of_earlier(one, self.owner)).filter_map(|one| one.name.clone()).collect();
        let lacks_tls = pods.items.iter().chain(&gateways.items).any(lacks_tls);
        let pods = self.pods(pods.items).await;
        Ok(Observed {
            identity: identity.as_ref().and_then(|map| recorded_identity(map, &self.owner.uid)),
            pending_deletion,
            claims: self.claims(claims, &pods).await,
            pods,
            stateful_set: set.as_ref().map(stateful_set),
            control: deployment.as_ref().map(|one| control(one, &gateways.items)).unwrap_or_default(),
            lacks_tls,
            gateway_with_tokens: mounting(&gateways.items, &name.tokens().to_string()),
            stores: StoresView::default(),
        })
    }

    /// The cluster's credential, if its Secret exists.
    pub(crate) async fn credential(&self) -> kube::Result<Option<String>> {
        let secret = self.api::<Secret>().get_opt(&self.cluster.name.credential().to_string()).await?;
        let bytes = secret.and_then(|secret| secret.data).and_then(|mut data| data.remove(CREDENTIAL));
        Ok(bytes.and_then(|bytes| String::from_utf8(bytes.0).ok()))
    }

    /// The cluster's AnalyticsBackups, the oldest first.
    pub(crate) async fn backups(&self) -> kube::Result<Vec<AnalyticsBackup>> {
        let mut backups = self.api::<AnalyticsBackup>().list(&ListParams::default()).await?.items;
        backups.retain(|backup| backup.spec.cluster == self.cluster.name.as_str());
        backups.sort_by_key(ResourceExt::creation_timestamp);
        Ok(backups)
    }

    async fn pods(&self, listed: Vec<KubePod>) -> BTreeMap<u8, Pod> {
        let ours = listed.iter().filter_map(|pod| Some((self.cluster.name.ordinal(&pod.name_any())?, read_pod(pod))));
        let mut pods: BTreeMap<u8, Pod> = ours.collect();
        let nodes: BTreeSet<String> = pods.values().filter_map(|pod| pod.node.clone()).collect();
        let zones = join_all(nodes.into_iter().map(|node| async move {
            // Without permission to read nodes, the zones are unknown, and everything else works.
            let found = Api::<Node>::all(self.client.clone()).get_opt(&node).await.ok().flatten()?;
            Some((node, found.labels().get(ZONE)?.clone()))
        }))
        .await;
        let zones: BTreeMap<String, String> = zones.into_iter().flatten().collect();
        for pod in pods.values_mut() {
            pod.zone = pod.node.as_ref().and_then(|node| zones.get(node)).cloned();
        }
        pods
    }

    /// The claims of this cluster's workers, by ordinal. They are found by name, since a claim that a user restored
    /// from a snapshot may have no labels.
    async fn workers_claims(&self) -> kube::Result<BTreeMap<u8, PersistentVolumeClaim>> {
        let (api, mut page) = (self.api::<PersistentVolumeClaim>(), ListParams::default().limit(CLAIMS_PAGE));
        let mut claims = BTreeMap::new();
        loop {
            let listed = api.list(&page).await?;
            claims.extend(listed.items.into_iter().filter_map(|claim| Some((self.worker_of(&claim)?, claim))));
            // All pages show the same moment.
            page.continue_token = listed.metadata.continue_.filter(|token| !token.is_empty());
            if page.continue_token.is_none() {
                return Ok(claims);
            }
        }
    }

    /// The ordinal of this cluster's worker that the claim belongs to, if any.
    fn worker_of(&self, claim: &PersistentVolumeClaim) -> Option<u8> {
        let name = claim.name_any();
        self.cluster.name.ordinal(name.strip_prefix(DATA_VOLUME)?.strip_prefix('-')?)
    }

    async fn claims(
        &self,
        listed: BTreeMap<u8, PersistentVolumeClaim>,
        pods: &BTreeMap<u8, Pod>,
    ) -> BTreeMap<u8, Claim> {
        let mut claims = BTreeMap::new();
        for (ordinal, claim) in listed {
            // If the volume's node was deleted, the pod cannot be scheduled. So only these volumes are checked.
            let unscheduled = pods.get(&ordinal).is_some_and(|pod| pod.node.is_none());
            let lost_node = if unscheduled { self.lost_node(&claim).await } else { None };
            claims.insert(ordinal, Claim { lost_node, ..read_claim(&claim, &self.owner.uid) });
        }
        claims
    }

    /// The only node on which the claim's volume can be used, if that node was deleted.
    async fn lost_node(&self, claim: &PersistentVolumeClaim) -> Option<String> {
        let volume = claim.spec.as_ref()?.volume_name.as_ref()?;
        let volume = Api::<PersistentVolume>::all(self.client.clone()).get_opt(volume).await.ok()??;
        let terms = volume.spec?.node_affinity?.required?.node_selector_terms;
        let (label, node) = only_node(&terms, claim.annotations().get(SELECTED_NODE))?;
        // The label's value may differ from the node's name, as in some clouds. The node is lost only if the API server
        // confirms that neither exists. An error proves nothing.
        let nodes = Api::<Node>::all(self.client.clone());
        let labelled = ListParams::default().labels(&format!("{label}={node}"));
        let gone = matches!(nodes.get_opt(node).await, Ok(None))
            && matches!(nodes.list_metadata(&labelled).await, Ok(found) if found.items.is_empty());
        gone.then(|| node.to_owned())
    }
}

/// The only node on which a volume can be used, and the label that names it. Drivers of local volumes have their own
/// labels for this, with the `selected` node as the value. Zone labels do not count, since a zone may have the same
/// name as its only node.
fn only_node<'a>(terms: &'a [NodeSelectorTerm], selected: Option<&String>) -> Option<(&'a str, &'a str)> {
    // With several terms, the volume can be used in several places.
    let [term] = terms else { return None };
    let names_node = |key: &str, value: &String| {
        key == NODE || (selected == Some(value) && !key.starts_with("topology.kubernetes.io/"))
    };
    let mut expressions = term.match_expressions.iter().flatten().filter(|one| one.operator == "In");
    expressions.find_map(|one| match one.values.as_deref() {
        Some([value]) if names_node(&one.key, value) => Some((one.key.as_str(), value.as_str())),
        _ => None,
    })
}

/// Asks all stores of `pods` for their identities, and some for the cluster's state. Sets the stores that `plane` calls
/// from now on. Ignores stores of clusters other than `ours`.
pub async fn stores(plane: &mut DataPlane, pods: &BTreeMap<u8, Pod>, ours: ClusterId) -> StoresView {
    let reachable = pods.iter().filter_map(|(ordinal, pod)| Some((*ordinal, pod.ip?)));
    let stores = &*plane;
    let answers =
        join_all(reachable.map(|(ordinal, ip)| async move { Some((ordinal, ip, stores.identity(ip).await.ok()?)) }))
            .await;
    let mut view = StoresView::default();
    let mut members = Vec::new();
    for (ordinal, ip, identity) in answers.into_iter().flatten() {
        match identity.cluster {
            Some(other) if other != ours => {
                view.foreign_volumes.insert(ordinal, other);
                continue;
            }
            // A store that leads no group may still be opening its volume, and not know the cluster's state yet.
            Some(_) => members.push((!identity.leads_meta, identity.leads == 0, ip)),
            None => {}
        }
        view.identities.insert(ordinal, identity);
    }
    members.sort_unstable();
    let members: Vec<IpAddr> = members.into_iter().map(|(.., ip)| ip).collect();
    // One after the other, since a response may have megabytes, and many clusters are reconciled at the same time.
    for ip in members.iter().take(MAX_STATE_READS) {
        let Ok(meta) = stores.cluster(*ip).await else { continue };
        if meta.cluster == Some(ours) && view.meta.as_ref().is_none_or(|known| known.epoch < meta.epoch) {
            view.meta = Some(meta);
        }
    }
    plane.set_members(members);
    view
}

fn recorded_identity(map: &ConfigMap, resource: &str) -> Option<RecordedIdentity> {
    let annotation = |key: &str| map.annotations().get(key).cloned();
    Some(RecordedIdentity {
        cluster: map.data.as_ref()?.get(UUID_KEY)?.parse().ok()?,
        resource: annotation(RESOURCE_UID),
        adopted: annotation(ADOPTED).is_some_and(|text| text == "true"),
        default_resources: annotation(DEFAULT_RESOURCES).is_some_and(|text| text == "true"),
        bootstrapped: annotation(BOOTSTRAPPED).is_some(),
        is_restoring: annotation(RESTORING).is_some(),
        restored: annotation(RESTORED),
        owned: is_owned(&map.metadata, resource),
    })
}

fn storage(quantities: &BTreeMap<String, Quantity>) -> Option<Bytes> {
    quantities.get("storage")?.0.parse().ok()
}

fn requested(claim: &PersistentVolumeClaim) -> Option<Bytes> {
    storage(claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?)
}

fn stateful_set(set: &KubeStatefulSet) -> StatefulSet {
    let spec = set.spec.as_ref();
    // Until the controller has processed the newest template, the status has the revision of an older one.
    let status = set.status.as_ref().filter(|status| status.observed_generation == set.metadata.generation);
    StatefulSet {
        uid: set.uid().unwrap_or_default(),
        generation: set.metadata.generation,
        replicas: spec.and_then(|spec| spec.replicas).and_then(|count| u8::try_from(count).ok()).unwrap_or_default(),
        revision: status.and_then(|status| status.update_revision.clone()),
        deleting: set.metadata.deletion_timestamp.is_some(),
    }
}

fn control(deployment: &Deployment, pods: &[KubePod]) -> ControlStatus {
    let wanted = deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
    let status = deployment.status.clone().unwrap_or_default();
    let ready = status.ready_replicas.unwrap_or_default();
    let old = status.replicas.unwrap_or_default() - status.updated_replicas.unwrap_or_default();
    let waits = if old > 0 {
        Some(format!("{old} gateway pods are to be replaced"))
    } else if ready < wanted {
        Some(format!("{ready} of {wanted} gateway pods are ready"))
    } else {
        None
    };
    let fails = |kind: &str, holds: &str| {
        let found = status.conditions.iter().flatten().find(|one| one.type_ == kind && one.status == holds);
        found.map(|one| one.message.clone().or_else(|| one.reason.clone()).unwrap_or_default())
    };
    // The Deployment itself reports no problem for the first ten minutes.
    let of_pods = || pods.iter().map(read_pod).filter(|pod| !pod.deleting).find_map(|pod| pod.problem);
    let problem = fails("ReplicaFailure", "True").or_else(of_pods).or_else(|| fails("Progressing", "False"));
    // Until the controller has processed the newest template, the status counts pods of an older one as updated.
    let is_outdated = old > 0 || status.observed_generation != deployment.metadata.generation;
    let serving = pods.iter().filter(|pod| matches!(read_pod(pod), Pod { ready: true, deleting: false, .. }));
    let address = serving.max_by_key(|pod| pod.creation_timestamp()).and_then(|pod| read_pod(pod).ip);
    let generation = deployment.metadata.generation;
    ControlStatus { ready, replicas: wanted, generation, address, is_outdated, waits, problem }
}

/// Whether the pod may run, and was made without a certificate for traffic between processes.
fn lacks_tls(pod: &KubePod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    let has_ended = matches!(phase, Some("Succeeded" | "Failed")) || ending::is_overdue(pod);
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    !has_ended && !volumes.any(|volume| volume.name == CLUSTER_TLS)
}

/// A running pod that has mounted this Secret, if possible a ready one.
fn mounting(pods: &[KubePod], secret: &str) -> Option<String> {
    let mounts = |pod: &&KubePod| {
        let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        volumes.any(|volume| volume.secret.as_ref().is_some_and(|one| one.secret_name.as_deref() == Some(secret)))
    };
    // A pod that waits for the Secret, or that was evicted, is in another phase.
    let runs = |pod: &&KubePod| {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        phase == Some("Running") && pod.metadata.deletion_timestamp.is_none()
    };
    let found = pods.iter().filter(mounts).filter(runs).min_by_key(|pod| !read_pod(pod).ready);
    found.map(ResourceExt::name_any)
}

fn read_claim(claim: &PersistentVolumeClaim, resource: &str) -> Claim {
    let spec = claim.spec.as_ref();
    Claim {
        uid: claim.uid().unwrap_or_default(),
        cluster: claim.labels().get(CLUSTER_UUID).and_then(|uuid| uuid.parse().ok()),
        retired: claim.annotations().contains_key(RETIRED),
        requested: requested(claim),
        owned: is_owned(&claim.metadata, resource),
        protected: claim.annotations().contains_key(ARGO_CD),
        deleting: claim.metadata.deletion_timestamp.is_some(),
        lost_node: None,
        growth: growth(claim),
        pending: spec.is_none_or(|spec| spec.volume_name.is_none()),
        restored: spec.is_some_and(|spec| spec.data_source.is_some() || spec.data_source_ref.is_some()),
    }
}

/// The state of an enlargement. Newer releases of Kubernetes report it in `allocatedResourceStatuses`, all releases in
/// conditions.
fn growth(claim: &PersistentVolumeClaim) -> Growth {
    let Some(status) = &claim.status else { return Growth::Done };
    let holds = |kind: &str| status.conditions.iter().flatten().find(|one| one.type_ == kind && one.status == "True");
    let allocated = status.allocated_resource_statuses.as_ref().and_then(|statuses| statuses.get("storage"));
    let failed = allocated.filter(|status| status.ends_with("Failed") || status.ends_with("Infeasible"));
    let error = holds("ControllerResizeError").or_else(|| holds("NodeResizeError"));
    if failed.is_some() || error.is_some() {
        let why = error.and_then(|one| one.message.clone()).or_else(|| failed.cloned());
        return Growth::Failed(why.unwrap_or_default());
    }
    if holds("FileSystemResizePending").is_some() {
        return Growth::FileSystemPending;
    }
    // A claim without a volume has no capacity. Its volume will be created with the requested size.
    let smaller = status.capacity.as_ref().and_then(storage).is_some_and(|there| Some(there) < requested(claim));
    if smaller || holds("Resizing").is_some() { Growth::Underway } else { Growth::Done }
}

pub(crate) fn is_owned(metadata: &ObjectMeta, resource: &str) -> bool {
    metadata.owner_references.iter().flatten().any(|owner| owner.uid == resource)
}

/// Whether the object belongs to a deleted resource with the same name as `resource`.
fn is_of_earlier(metadata: &ObjectMeta, resource: &OwnerReference) -> bool {
    let mut owners = metadata.owner_references.iter().flatten();
    !is_owned(metadata, &resource.uid) && owners.any(|one| one.kind == resource.kind && one.name == resource.name)
}

/// Reads a pod, except for the zone of its node.
pub fn read_pod(pod: &KubePod) -> Pod {
    let status = pod.status.as_ref();
    let conditions = status.and_then(|status| status.conditions.as_ref());
    let readiness = conditions.into_iter().flatten().find(|one| one.type_ == "Ready");
    let ready = readiness.is_some_and(|one| one.status == "True");
    // A pod that is not scheduled has no such condition yet.
    let since = readiness.and_then(|one| one.last_transition_time.as_ref());
    let since = since.or(pod.metadata.creation_timestamp.as_ref()).filter(|_| !ready);
    let unready_for = since.and_then(|since| Duration::try_from(Timestamp::now().duration_since(since.0)).ok());
    let unready_for = unready_for.unwrap_or_default();
    let problem = |status| {
        let missing = || missing_volume_or_network(pod, status).filter(|_| unready_for >= DOWN_AFTER);
        ending::held_back(pod).or_else(|| problem(status)).or_else(missing)
    };
    Pod {
        uid: pod.uid().unwrap_or_default(),
        revision: pod.labels().get("controller-revision-hash").cloned(),
        ready,
        unready_for,
        deleting: pod.metadata.deletion_timestamp.is_some(),
        ip: status.and_then(|status| status.pod_ip.as_ref()?.parse().ok()),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).filter(|node| !node.is_empty()),
        zone: None,
        problem: status.filter(|_| !ready).and_then(problem),
    }
}

/// Why a pod does not run, in Kubernetes' words.
fn problem(status: &PodStatus) -> Option<String> {
    // Webhooks can add containers that must start before ours.
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    // A container that is being created is not a problem.
    let comes = |reason: &str| matches!(reason, "ContainerCreating" | "PodInitializing");
    let mut said = containers.filter_map(|container| {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        // The reason of the last exit, such as OOMKilled, which the waiting state does not include.
        let ended = container.last_state.as_ref().and_then(|last| last.terminated.as_ref());
        let reason = ended.and_then(|ended| ended.reason.clone());
        // The last line of the container's output is either its error or a log line, which is JSON.
        let last = ended.and_then(|ended| ended.message.as_deref()?.lines().next_back());
        let error = last.filter(|line| !line.starts_with('{')).map(str::to_owned);
        let is_trouble = !waiting.reason.as_deref().is_some_and(comes);
        is_trouble.then(|| [waiting.reason.clone(), waiting.message.clone(), reason, error])
    });
    let unscheduled = || {
        let one =
            status.conditions.iter().flatten().find(|one| one.type_ == "PodScheduled" && one.status == "False")?;
        Some([one.reason.clone(), one.message.clone(), None, None])
    };
    let parts: Vec<String> = said.next().or_else(unscheduled)?.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| parts.join(": "))
}

/// The message for a pod that has no volumes or no network yet. Only its Events name what is missing, such as a Secret.
fn missing_volume_or_network(pod: &KubePod, status: &PodStatus) -> Option<String> {
    let mut conditions = status.conditions.iter().flatten();
    let waits = conditions.any(|one| one.type_ == "PodReadyToStartContainers" && one.status == "False");
    // This condition is also false for pods that have ended.
    let is_new = status.phase.as_deref() == Some("Pending");
    let name = pod.name_any();
    (waits && is_new).then(|| format!("a volume or the network is missing: `kubectl describe pod {name}` says why"))
}

#[cfg(test)]
pub mod tests;
