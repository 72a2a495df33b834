//! The processes that store the rows, and their volumes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Toleration;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::PodOptions;
use crate::schema::{Resources, tolerations};

/// The processes that hold the rows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Workers {
    /// The number of workers. Nothing else decides the cluster's size.
    #[serde(default = "replicas")]
    #[schemars(range(min = 1, max = 64))]
    pub replicas: i32,
    /// The volume of each worker.
    pub storage: Storage,
    /// CPUs and memory of each worker.
    #[serde(default)]
    pub resources: Resources,
    /// Limits within each worker.
    #[serde(default)]
    pub settings: Settings,
    /// Labels of the nodes that workers may run on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Taints of nodes that workers tolerate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "tolerations")]
    pub tolerations: Vec<Toleration>,
    /// Whether two workers may share a node if there are too few nodes.
    #[serde(default)]
    pub spread: Spread,
    /// The priority class of the workers' pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,
    /// Additions to the workers' pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodOptions>,
}

/// Whether workers may share a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Spread {
    /// Only if there are too few nodes. The data plane keeps copies apart as far as possible.
    #[default]
    Preferred,
    /// Never. A worker waits for a node of its own.
    Required,
}

/// The pattern for an amount of bytes, as the operator parses it.
pub(crate) const BYTES: &str = r"^[0-9]{1,18}(\.[0-9]{1,3})?([KMGTPE]iB?|[kMGTP])?$";

/// Limits within a worker. If absent, the worker uses its own defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// DuckDB's memory, such as 2Gi. If absent, a quarter of the memory limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = BYTES))]
    pub memory: Option<String>,
    /// Threads for queries. If absent, as many as the worker has CPUs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1024))]
    pub threads: Option<i32>,
    /// The most that queries may spill to the volume, such as 4Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = BYTES))]
    pub spill: Option<String>,
    /// The size of the log, such as 2Gi, beyond which a worker that returns gets a snapshot instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = BYTES))]
    pub log_size: Option<String>,
    /// Memory for recent changes of keys and jobs, which clients can watch, such as 96Mi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = BYTES))]
    pub watch_history: Option<String>,
    /// How long a worker may be unreachable before its copies are created on others, such as 10m.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[1-9][0-9]{0,5}[smh]$"))]
    pub replace_after: Option<String>,
    /// How long acknowledged rows may wait for others before DuckDB gets them. If absent, 50 ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 10_000))]
    pub apply_delay_milliseconds: Option<i32>,
}

/// A worker's volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new(
        "has(self.className) == has(oldSelf.className) && \
         (!has(self.className) || self.className == oldSelf.className)"
    )
        .message("a volume's class cannot be changed: make another cluster with that class and copy the rows")
        .field_path(".className")
)]
pub struct Storage {
    /// The volume's size, such as 100Gi. It can grow, but never shrink.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(
        validation = Rule::new("isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))")
            .message("write the size as a number and Gi or Ti, such as 100Gi"),
        validation = Rule::new(
            "!isQuantity(self) || !isQuantity(oldSelf) || quantity(self).compareTo(quantity(oldSelf)) >= 0"
        )
            .message(Message::Expression(
                "'a volume only grows: its size is ' + oldSelf + ' and cannot become ' + self + \
                 '. If no volume has that size yet, delete the resource with --cascade=orphan and apply it again'"
                    .into(),
            ))
    )]
    pub size: String,
    /// If set, a volume with less than a quarter free grows by half, up to this size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self)").message("write the size as a number and Gi or Ti, such as 1Ti"))]
    pub max_size: Option<String>,
    /// The volume's storage class. If absent, the Kubernetes cluster's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
    /// What happens to the volumes when this resource is deleted.
    #[serde(default)]
    pub when_deleted: ClaimPolicy,
    /// What happens to a removed worker's volume, once its data has moved to other workers.
    #[serde(default)]
    pub when_scaled: ClaimPolicy,
    /// Whether a lost volume is replaced automatically.
    #[serde(default)]
    pub replace_lost: ReplaceLost,
}

/// What happens to a volume that is no longer needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ClaimPolicy {
    /// It stays, and is used again if the worker returns.
    #[default]
    Retain,
    /// Its claim is deleted.
    Delete,
}

/// Whether a lost volume is replaced automatically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ReplaceLost {
    /// Never. The user decides.
    #[default]
    Never,
    /// Once the node that it is bound to was deleted from the Kubernetes cluster.
    AfterNodeDeleted,
}

fn replicas() -> i32 {
    3
}
