//! The bodies of `GET /v1/cluster` (stores, and groups with their replicas) and `GET /v1/stores` (disk usage and load).

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One store, as this gateway sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoreStatus {
    /// The UUID of its volume.
    pub id: String,
    /// `host:port`.
    pub address: String,
    /// Whether the gateway is connected to the store.
    pub connected: bool,
    /// The number of partitions that it leads.
    pub leads: u32,
    /// The number of groups that have a replica on the store, or are about to get one. At 0, the store can be removed.
    #[serde(default)]
    pub groups: u32,
    /// Whether its replicas are being moved to other stores.
    #[serde(default)]
    pub draining: bool,
    /// The newest level that its release supports.
    #[serde(default)]
    pub level: u32,
    /// Whether its volume is nearly full. Until there is room, it accepts no rows.
    #[serde(default)]
    pub nearly_full: bool,
}

/// One replica of a partition, according to the last report of its store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaStatus {
    /// The replica's id, which is never reused.
    pub id: u64,
    /// The store that holds it.
    pub store: String,
    /// `leader`, `follower`, `candidate`, `learner`, or `unknown` if its store is not connected.
    pub role: String,
    /// The index of the last log entry that the replica has applied, according to the last report of its store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<u64>,
    /// While the replica gets a copy of the leader's rows: the bytes that have arrived in this attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_bytes: Option<u64>,
}

/// One partition, or the meta group, which has number 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PartitionStatus {
    /// The partition's number.
    pub id: u32,
    /// The leader's term, or 0 if unknown.
    pub term: u64,
    /// The store of the leader, if known.
    pub leader: Option<String>,
    /// The replicas. One that is being added is a learner.
    pub replicas: Vec<ReplicaStatus>,
    /// The change of replicas in progress, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<ChangeStatus>,
}

/// A change of a group's replicas that is in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeStatus {
    /// The store that gets a replica.
    pub add: Option<String>,
    /// The store that loses its replica once the new one is complete.
    pub remove: Option<String>,
    /// Whether the change is being undone.
    pub cancelled: bool,
}

/// The response to `GET /v1/cluster`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterAnswer {
    /// The cluster's UUID. Null until the cluster was created.
    pub cluster: Option<String>,
    /// The cluster's level, which determines the formats on disk and on the wire.
    pub level: u32,
    /// The partition map's version.
    pub epoch: u64,
    /// The catalog's version.
    pub catalog_version: u64,
    /// All registered stores.
    pub stores: Vec<StoreStatus>,
    /// The meta group.
    pub meta: PartitionStatus,
    /// Every partition.
    pub partitions: Vec<PartitionStatus>,
    /// The continuous archive. Absent if this gateway has no such setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveStatus>,
    /// What is wrong with this gateway's files of tokens and certificates, by their paths. Absent if nothing is.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub file_errors: BTreeMap<String, String>,
    /// The progress of splits and of a change of the replication factor, in words. Missing if none is under way.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resizing: Vec<String>,
}

/// The state of the continuous archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveStatus {
    /// Where it is written.
    pub location: String,
    /// The backup's id at that location.
    pub backup: Option<String>,
    /// The gateway that wrote it last.
    pub gateway: Option<String>,
    /// `starting` before the first restore point, `ok`, `behind` if a point is a minute overdue, or `failing`.
    pub state: String,
    /// The earliest time to which it can be restored, in RFC 3339.
    pub restorable_from: Option<String>,
    /// The latest such time.
    pub restorable_to: Option<String>,
    /// Why the last attempt failed.
    pub error: Option<String>,
}

/// Disk usage and load of one store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoreFigures {
    /// The UUID of its volume.
    pub id: String,
    /// The size in bytes of the database file, which holds the rows.
    pub rows_bytes: u64,
    /// The size in bytes of the write-ahead log.
    pub log_bytes: u64,
    /// The size in bytes of the volume's file system, or 0 if unknown.
    pub volume_bytes: u64,
    /// The free bytes of that file system.
    pub free_bytes: u64,
    /// The number of statements that are running on the store.
    pub queries: u32,
    /// For each partition, the number of log entries that the store's replica lacks. Complete replicas are left out.
    pub lag: BTreeMap<u32, u64>,
}

/// The response to `GET /v1/stores`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoresAnswer {
    /// The stores that responded within a second.
    pub stores: Vec<StoreFigures>,
}

/// The response to `GET /health`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HealthAnswer {
    /// `healthy`, or `unhealthy` if a partition has no leader.
    pub status: String,
    /// The same as a sentence, with the process's name.
    pub message: String,
    /// `ok`, `starting`, or `degraded`: a partition has no leader, a store is missing, or a volume is nearly full.
    pub state: String,
    /// The number of registered stores.
    pub total_nodes: u32,
    /// The number of stores that are connected to this gateway.
    pub responding_nodes: u32,
    /// The number of partitions.
    pub partitions: u32,
    /// The number of partitions that have a leader.
    pub partitions_with_leader: u32,
}
