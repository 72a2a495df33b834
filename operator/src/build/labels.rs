//! The labels and annotations of objects, and selectors for them.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use super::Builder;
use crate::names::ClusterName;

/// Label of claims and of the identity's ConfigMap: the UUID of the cluster whose data this is.
pub(crate) const CLUSTER_UUID: &str = "raftduck.io/cluster-uuid";
/// Annotation of the identity's ConfigMap: the UID of the resource that it was created for.
pub(crate) const RESOURCE_UID: &str = "raftduck.io/resource-uid";
/// Annotation of the identity's ConfigMap: the cluster was created from its stores.
pub(crate) const BOOTSTRAPPED: &str = "raftduck.io/bootstrapped";
/// Annotation of the identity's ConfigMap: whether the cluster's volumes existed before it.
pub(crate) const ADOPTED: &str = "raftduck.io/adopted";
/// Annotation of the identity's ConfigMap: whether the cluster's pods have default requests and memory limits.
pub(crate) const DEFAULT_RESOURCES: &str = "raftduck.io/default-resources";
/// Annotation of the identity's ConfigMap: the cluster does not have all of its backup yet.
pub(crate) const RESTORING: &str = "raftduck.io/restoring";
/// Annotation of the identity's ConfigMap: what was restored, as text.
pub(crate) const RESTORED: &str = "raftduck.io/restored";
/// Annotation of a claim whose store was retired.
pub(crate) const RETIRED: &str = "raftduck.io/retired";
/// Annotation of every object: the hash of what was last applied.
pub const APPLIED: &str = "raftduck.io/applied";
/// Annotation of a pod: the revision of the template that it was created from.
pub(crate) const TEMPLATE: &str = "raftduck.io/template-revision";
/// Annotation of a pod: its local volumes that do not keep the cluster autoscaler from removing its node.
pub(crate) const EXPENDABLE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
/// Annotation of what outlives the resource, and its value: Argo CD must not delete it. If Argo CD tracks resources by
/// label, it takes all objects whose instance label is the name of an application for that application's, in any
/// namespace.
pub(crate) const ARGO_CD: &str = "argocd.argoproj.io/sync-options";
pub(crate) const KEEP: &str = "Prune=false,Delete=false";
/// Label of nodes: the node's host name.
pub(crate) const NODE: &str = "kubernetes.io/hostname";
/// Label of nodes: the node's zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// Label of namespaces: the namespace's name.
pub(crate) const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";
/// The name in the labels of the operator's own pods.
pub const OPERATOR: &str = "raftduck-operator";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// The processes that store the rows.
    Worker,
    /// The gateways.
    Control,
}

impl Component {
    /// The component's name in commands and labels.
    pub fn text(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Control => "control",
        }
    }
}

/// The label selector of a cluster's worker pods and their volumes, as text for the API server and `kubectl`.
pub fn of_workers(cluster: &ClusterName) -> String {
    of_component(cluster, Component::Worker)
}

/// The label selector of one component's objects, as text.
pub(crate) fn of_component(cluster: &ClusterName, component: Component) -> String {
    let labels = selector(cluster, Some(component));
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// The labels that identify a cluster's objects. They never change.
pub fn selector(cluster: &ClusterName, component: Option<Component>) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::from([
        ("app.kubernetes.io/name".to_owned(), "raftduck".to_owned()),
        ("app.kubernetes.io/instance".to_owned(), cluster.to_string()),
    ]);
    labels.extend(component.map(|part| ("app.kubernetes.io/component".to_owned(), part.text().to_owned())));
    labels
}

pub fn matching(labels: BTreeMap<String, String>) -> LabelSelector {
    LabelSelector { match_labels: Some(labels), match_expressions: None }
}

impl Builder<'_> {
    pub(crate) fn labels(&self, component: Option<Component>) -> BTreeMap<String, String> {
        let mut labels = selector(&self.cluster.name, component);
        labels.insert("app.kubernetes.io/managed-by".to_owned(), OPERATOR.to_owned());
        labels.insert("app.kubernetes.io/part-of".to_owned(), "raftduck".to_owned());
        labels
    }

    /// The selector of one component's pods, or of all pods.
    pub(crate) fn pod_selector(&self, component: Option<Component>) -> LabelSelector {
        matching(selector(&self.cluster.name, component))
    }

    /// Metadata for an object that exists once per component. Kubernetes deletes it with the resource.
    pub(crate) fn component_metadata(&self, component: Component) -> ObjectMeta {
        let name = match component {
            Component::Worker => self.cluster.name.workers(),
            Component::Control => self.cluster.name.control(),
        };
        self.owned_metadata(name, Some(component))
    }

    /// Metadata for an object that Kubernetes deletes with the resource.
    pub(crate) fn owned_metadata(&self, name: String, component: Option<Component>) -> ObjectMeta {
        ObjectMeta {
            owner_references: Some(vec![self.context.owner.clone()]),
            ..self.unowned_metadata(name, component)
        }
    }

    /// Metadata for an object that outlives the resource.
    pub(crate) fn unowned_metadata(&self, name: String, component: Option<Component>) -> ObjectMeta {
        ObjectMeta {
            name: Some(name),
            namespace: Some(self.cluster.namespace.to_string()),
            labels: Some(self.labels(component)),
            ..ObjectMeta::default()
        }
    }

    /// The object's labels, and the UUID of the cluster whose data it has.
    pub(crate) fn labels_with_uuid(&self, component: Option<Component>) -> BTreeMap<String, String> {
        let mut labels = self.labels(component);
        labels.insert(CLUSTER_UUID.to_owned(), self.context.cluster_uuid.to_string());
        labels
    }
}
