//! The resource's status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::BackupStatus;
use crate::schema::conditions;

/// The last observed state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AnalyticsClusterStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The cluster's UUID, which never changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_uuid: Option<String>,
    /// The number of worker pods.
    #[serde(default)]
    pub replicas: i32,
    /// The number of ready worker pods.
    #[serde(default)]
    pub ready_replicas: i32,
    /// The worker pods' label selector, for `kubectl scale` and autoscalers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// The release that the workers run. If they differ, the oldest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The URL of the gateways within the Kubernetes cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The revision of the operator's own templates that the pods are made from. It moves with the spec only, so that
    /// another operator restarts no pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template_revision: Option<i32>,
    /// The meta group and the level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft: Option<RaftStatus>,
    /// The partitions and their copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition_map: Option<PartitionMapStatus>,
    /// What the cluster can be restored to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// The workers, by pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub members: Vec<Member>,
    /// Conditions: Ready, Available, Progressing, Degraded, StorageLow, NameConflict, VolumesFound and others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
}

/// The meta group and the level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RaftStatus {
    /// The pod whose store leads the meta group. Absent while none does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The cluster's level.
    #[serde(default)]
    pub level: i32,
}

/// The partitions and their copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PartitionMapStatus {
    /// The map's epoch. As text: it may pass 2^53, beyond which many clients round numbers.
    #[serde(default)]
    pub epoch: String,
    /// Partitions with fewer copies than specified.
    #[serde(default)]
    pub under_replicated: i32,
    /// Partitions of which a copy is being moved.
    #[serde(default)]
    pub moving: i32,
    /// The number of partitions.
    #[serde(default)]
    pub partitions: i32,
    /// Partitions without a leader. The meta group counts as one.
    #[serde(default)]
    pub without_leader: i32,
}

/// A worker: its pod, its store and its volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The pod's name.
    pub name: String,
    /// The worker's state.
    pub state: MemberState,
    /// The UUID of the store on its volume, which is not the pod's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// The node that the pod runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The zone of that node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The PersistentVolumeClaim of its volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
    /// The number of copies of partitions that it holds.
    #[serde(default)]
    pub copies: i32,
    /// The number of partitions that it leads.
    #[serde(default)]
    pub leads: i32,
}

/// The state of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MemberState {
    /// Its store is not registered yet.
    Joining,
    /// It answers, and takes part in the cluster.
    Serving,
    /// Its copies are moving to other workers. Until that is complete, it can be undone.
    Draining,
    /// No group depends on it.
    Drained,
    /// It does not answer.
    Away,
}
