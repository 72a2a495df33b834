//! Small records that a store keeps on its volume, beside its log and its rows.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use raftduck_model::meta::{Meta, Replica};
use raftduck_model::{ClusterId, Epoch, GroupId, ReplicaId, StoreId};
use serde::{Deserialize, Serialize};

/// Stores the records. Each write returns once its result would survive a crash. A crash during a write leaves the
/// previous record.
pub trait VolumeRecords: Send + Sync + 'static {
    /// Which replicas have data here. None if the volume is older than this record.
    fn replicas(&self) -> io::Result<Option<Replicas>>;

    /// Writes which replicas have data here.
    fn set_replicas(&self, replicas: &Replicas) -> io::Result<()>;

    /// Writes the current addresses of the cluster's stores.
    fn set_membership(&self, membership: &Membership) -> io::Result<()>;

    /// The last written state of the meta group. None if this store has no replica of it, or a new one.
    fn meta_state(&self) -> io::Result<Option<Vec<u8>>>;

    /// Writes the meta group's state.
    fn set_meta_state(&self, state: &[u8]) -> io::Result<()>;

    fn delete_meta_state(&self) -> io::Result<()>;

    /// Creates a folder for a snapshot of the meta group's state. It is deleted with the snapshot.
    fn snapshot_folder(&self) -> io::Result<PathBuf>;

    /// How many bytes are free on the volume. None if that is not known.
    fn free_bytes(&self) -> Option<u64> {
        None
    }
}

/// Which cluster a store belongs to, and how to reach the other stores before the partition map is known.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Membership {
    pub cluster: ClusterId,
    /// The cluster level of the data on this volume.
    pub level: u32,
    /// The meta group's replicas, as of the last write.
    pub meta: Vec<Replica>,
    /// The stores' addresses as of the last write: `host:port` each.
    pub seeds: Vec<(StoreId, String)>,
}

impl Membership {
    /// The record of this cluster state. None if there is no cluster yet.
    pub fn of(meta: &Meta) -> Option<Self> {
        Some(Self {
            cluster: meta.cluster?,
            level: meta.level,
            meta: meta.replicas.clone(),
            seeds: meta.stores.iter().map(|(store, info)| (*store, info.address.clone())).collect(),
        })
    }
}

/// Which replica of each group a volume's log and rows belong to. An entry is written before the replica's first byte
/// and removed after its last, so that one replica's data is never mistaken for another's.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Replicas {
    #[serde(with = "pairs")]
    pub replicas: BTreeMap<GroupId, ReplicaId>,
    /// The epoch of the newest partition map by which replicas were opened or removed. 0 if it was not recorded.
    #[serde(default, skip_serializing_if = "is_first")]
    pub epoch: Epoch,
}

fn is_first(epoch: &Epoch) -> bool {
    *epoch == Epoch::default()
}

/// Serialises a map as a list of pairs. JSON's keys are strings, which serde does not read back as numbers from a
/// record that is flattened.
mod pairs {
    use std::collections::BTreeMap;

    use raftduck_model::{GroupId, ReplicaId};
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(map: &BTreeMap<GroupId, ReplicaId>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(map)
    }

    pub(crate) fn deserialize<'d, D: Deserializer<'d>>(from: D) -> Result<BTreeMap<GroupId, ReplicaId>, D::Error> {
        Ok(Vec::<(GroupId, ReplicaId)>::deserialize(from)?.into_iter().collect())
    }
}
