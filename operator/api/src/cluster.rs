//! The resource and its spec.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{AnalyticsClusterStatus, Auth, Backup, Bootstrap, Connection, Control, Location, Monitoring, Workers};

/// The desired state.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "raftduck.io",
    version = "v1alpha1",
    kind = "AnalyticsCluster",
    plural = "analyticsclusters",
    shortname = "ac",
    category = "analytics",
    namespaced,
    derive = "PartialEq",
    status = "AnalyticsClusterStatus",
    doc = "An analytics database: DuckDB's SQL, every row on several volumes through Raft.",
    // The names of pods and volumes are derived from it, and have at most 63 characters in Kubernetes.
    validation = Rule::new(
        "self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$') && self.metadata.name.size() <= 40"
    ).message(
        "the name must begin with a lower-case letter, have only lower-case letters, digits and hyphens, not end in \
         a hyphen, and have at most 40 characters"
    ),
    scale(
        spec_replicas_path = ".spec.workers.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(
        name = "Ready",
        type_ = "integer",
        json_path = ".status.readyReplicas",
        description = "Workers that are ready."
    ),
    printcolumn(
        name = "Desired",
        type_ = "integer",
        json_path = ".spec.workers.replicas",
        description = "Workers that the spec requests."
    ),
    printcolumn(name = "Partitions", type_ = "integer", json_path = ".status.partitionMap.partitions"),
    printcolumn(
        name = "Under-replicated",
        type_ = "integer",
        json_path = ".status.partitionMap.underReplicated",
        description = "Partitions with fewer copies than specified."
    ),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
    printcolumn(name = "Endpoint", type_ = "string", json_path = ".status.endpoint"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
// Messages use `format`, since the API server refuses rules whose cost it cannot estimate, such as `string(…) + …`.
#[x_kube(
    validation = Rule::new("self.replicationFactor <= self.workers.replicas")
        .message(Message::Expression(
            "'replicationFactor is %d and workers.replicas is %d: there must be a worker for each copy'\
             .format([self.replicationFactor, self.workers.replicas])".into(),
        ))
        .field_path(".workers.replicas"),
    validation = Rule::new("has(self.tls) || !has(oldSelf.tls) || oldSelf.tls.optional")
        .message("first set tls.optional, and wait until all pods have restarted: then tls can be removed")
        .field_path(".tls")
)]
pub struct AnalyticsClusterSpec {
    /// The image of workers and gateways.
    #[schemars(length(min = 1, max = 1024))]
    pub image: String,
    /// When nodes pull the image. If absent, Kubernetes decides by the tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<PullPolicy>,
    /// Secrets with the credentials for pulling the image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub image_pull_secrets: Vec<PullSecret>,
    /// The processes that hold the rows.
    pub workers: Workers,
    /// The gateways that take rows and SQL.
    #[serde(default)]
    pub control: Control,
    /// The number of partitions, which can be raised. With `autoSplit`, the least number.
    #[serde(default = "partitions")]
    #[schemars(range(min = 1, max = 4096))]
    pub partitions: i32,
    /// Whether partitions split by themselves when they get large, or too few for the workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_split: Option<bool>,
    /// Copies of each partition, each on a different worker: 1, 3 or 5.
    #[serde(default = "replication_factor")]
    #[x_kube(
        validation = Rule::new("self in [1, 3, 5]").message(Message::Expression(
            "'replicationFactor must be 1, 3 or 5, not %d: an even number survives no more than the one below it'\
             .format([self])".into(),
        ))
    )]
    pub replication_factor: i32,
    /// Whether the cluster's pods run. A stopped cluster keeps its volumes, whatever their policy.
    #[serde(default)]
    pub desired_state: DesiredState,
    /// If true, the operator only reports the status, and keeps volumes if whenDeleted is Retain.
    #[serde(default)]
    pub paused: bool,
    /// The level of all data on disk and on the wire. It is raised once every worker's release supports it. Afterwards,
    /// older releases are refused. If absent, the level does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub level: Option<i32>,
    /// Where the data of a new resource comes from. If absent, from existing volumes, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Bootstrap>,
    /// The buckets and volumes that backups and COPY may use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub locations: Vec<Location>,
    /// The PostgreSQL and Kafka servers that sources may read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub connections: Vec<Connection>,
    /// The continuous archive, and scheduled backups. If absent, there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,
    /// Authentication of clients.
    #[serde(default)]
    pub auth: Auth,
    /// Encryption between the cluster's processes. For that of clients, see control.tls. If absent, there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClusterTls>,
    /// Scraping of metrics by Prometheus.
    #[serde(default)]
    pub monitoring: Monitoring,
}

/// Encryption between the cluster's processes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterTls {
    /// A Secret of the cluster's namespace, as cert-manager writes it: a certificate for the name raftduck-worker, its
    /// key, and the authority's certificate. Pods read it again when it changes.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// Whether connections without TLS stay allowed. Needed before tls is removed, and while its authority changes.
    #[serde(default)]
    pub optional: bool,
}

/// Whether the cluster's pods run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DesiredState {
    /// Pods run.
    #[default]
    Running,
    /// No pods run. The volumes stay.
    Stopped,
}

/// When nodes pull the image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PullPolicy {
    /// At every start of a pod.
    Always,
    /// If the node does not have it.
    IfNotPresent,
    /// Never. The node must have it.
    Never,
}

/// A Secret with the credentials for pulling the image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullSecret {
    /// The Secret's name, in the cluster's namespace.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

fn partitions() -> i32 {
    12
}

fn replication_factor() -> i32 {
    3
}
