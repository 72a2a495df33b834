//! The bodies of the admin contract, `/admin/v1/…`, which workers serve to the tools that operate the cluster.

use raftduck_model::meta::PartitionTarget;
use raftduck_model::{ClusterId, GroupId, StoreId};
use serde::{Deserialize, Serialize};

/// `POST bootstrap`: the cluster to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BootstrapRequest {
    /// Chosen by the caller, so that it can repeat the request.
    pub cluster_uuid: ClusterId,
    /// The stores' `host:port`. The request goes to the first one.
    pub stores: Vec<String>,
    /// The number of partitions, which cannot be changed later.
    pub partitions: u32,
    /// The number of replicas of each partition.
    pub replication: u32,
    /// Whether the new cluster's partitions split by themselves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub auto_split: bool,
}

impl BootstrapRequest {
    pub const DEFAULT_PARTITIONS: u32 = 12;
}

/// The body of `POST /admin/v1/resize`. What is missing stays as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ResizeRequest {
    pub partitions: Option<PartitionTarget>,
    pub replication: Option<u32>,
}

/// `POST finalise`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FinaliseRequest {
    /// The level to raise the cluster to. If the cluster has reached it already, nothing changes.
    pub level: u32,
}

/// `GET identity`: a store's identity and condition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The UUID on its volume.
    pub store: StoreId,
    /// The cluster that its volume belongs to. None until a cluster has accepted the store.
    pub cluster: Option<ClusterId>,
    /// The newest level that its release supports.
    pub level: u32,
    /// Its release.
    pub version: String,
    /// The number of groups that it leads, including the meta group.
    #[serde(default)]
    pub leads: u32,
    /// Whether it leads the meta group.
    #[serde(default)]
    pub leads_meta: bool,
    /// How full its volume is.
    #[serde(default)]
    pub space: Space,
    /// Groups whose replica on this store has stopped for good. It no longer counts as a replica, and a person has to
    /// intervene.
    #[serde(default)]
    pub stopped: Vec<GroupId>,
    /// The room for new rows on its volume, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
    /// Whether a split waits for more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_room_to_split: bool,
}

/// `GET partitions/{partition}/entries/{index}`: an entry of a partition's log, and what a store's replica did with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryReport {
    /// The store that sent this report.
    pub store: StoreId,
    /// The index of the last entry that the replica has applied.
    pub applied: u64,
    /// Identifies the entry, on every store alike. None if the store's log does not contain it.
    pub number: Option<String>,
    /// The entry's content, as a description.
    pub says: String,
    /// Whether this replica skips the entry.
    pub passed: bool,
    /// Why the replica cannot continue, if it is blocked.
    pub blocked: Option<String>,
}

/// `POST partitions/{partition}/entries/{index}/pass-over`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PassOverRequest {
    /// [`EntryReport::number`].
    pub number: String,
}

/// How full a volume is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Space {
    /// There is enough room.
    #[default]
    Enough,
    /// The store proposes no more rows and accepts no new replicas.
    Tight,
    /// The store acknowledges only small entries, such as those that free space.
    Full,
    /// The store acknowledges nothing. Admin responses say [`Space::Full`] instead, which earlier releases know.
    Spent,
}

/// `GET stores/{store}/safe-to-remove`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Safety {
    /// Whether no group has a replica on the store, or is about to get one.
    pub safe: bool,
    /// The number of groups with a replica on the store.
    pub groups: usize,
}
