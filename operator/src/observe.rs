//! The observed state of a cluster: its Kubernetes objects, and what its stores report.
//!
//! These are plain values. [`read`] always fills them with live reads, never from a cache, because decisions to delete
//! data depend on them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use raftduck_model::meta::Meta;
use raftduck_model::placement::count_groups_on;
use raftduck_model::{ClusterId, GroupId, StoreId};
use raftduck_wire::http::Identity;
use uuid::Uuid;

use crate::quantity::Bytes;
use crate::validate::Cluster;

pub mod read;

/// How long a pod must be unready to count as down. A pod that only stalls recovers sooner.
pub const DOWN_AFTER: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observed {
    pub identity: Option<RecordedIdentity>,
    /// Names of volumes and of the identity's ConfigMap that belong to a deleted resource of the same name. Kubernetes
    /// will delete them.
    pub pending_deletion: Vec<String>,
    /// Volume claims, by the ordinal of their worker.
    pub claims: BTreeMap<u8, Claim>,
    /// Worker pods, by ordinal.
    pub pods: BTreeMap<u8, Pod>,
    pub stateful_set: Option<StatefulSet>,
    pub control: ControlStatus,
    /// Whether some pod has no certificate for traffic between processes.
    pub lacks_tls: bool,
    /// A running gateway that has mounted the generated tokens.
    pub gateway_with_tokens: Option<String>,
    pub stores: StoresView,
}

/// The state of the gateways' pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlStatus {
    pub ready: i32,
    /// The number of pods that the Deployment asks for, and the generation of that spec.
    pub replicas: i32,
    pub generation: Option<i64>,
    /// The address of the newest ready pod.
    pub address: Option<IpAddr>,
    /// Whether some pods may have an older template, and thus an older release.
    pub is_outdated: bool,
    /// What is not yet as specified, as text.
    pub waits: Option<String>,
    /// Why the pods do not run, in Kubernetes' words.
    pub problem: Option<String>,
}

/// The cluster's identity, as recorded in its ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedIdentity {
    pub cluster: Uuid,
    /// The UID of the resource that it was first recorded for.
    pub resource: Option<String>,
    /// Whether the cluster's volumes existed before the identity was recorded.
    pub adopted: bool,
    /// Whether the cluster was created with default requests and memory limits.
    pub default_resources: bool,
    /// Whether the cluster was created. That happens only once.
    pub bootstrapped: bool,
    /// Whether the cluster is to begin with a backup, and does not have all of it yet.
    pub is_restoring: bool,
    /// What was restored, as text.
    pub restored: Option<String>,
    /// Whether Kubernetes deletes the ConfigMap with the resource.
    pub owned: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// The claim's UID. Another claim may get the same name later.
    pub uid: String,
    /// The UUID of the cluster whose data is on the volume, from the claim's label.
    pub cluster: Option<Uuid>,
    /// Whether the claim's store was retired, so that its data is no longer needed.
    pub retired: bool,
    pub requested: Option<Bytes>,
    /// Whether Kubernetes deletes the claim with the resource.
    pub owned: bool,
    /// Whether an annotation says what Argo CD may do with the claim.
    pub protected: bool,
    pub deleting: bool,
    /// The deleted node that the volume is bound to.
    pub lost_node: Option<String>,
    /// The state of enlarging the volume to the requested size.
    pub growth: Growth,
    /// Whether the claim has never had a volume.
    pub pending: bool,
    /// Whether the volume is created from a snapshot or from another volume.
    pub restored: bool,
}

impl Claim {
    /// Whether the volume cannot have any data yet.
    pub fn is_empty(&self) -> bool {
        self.pending && !self.restored
    }
}

/// The state of enlarging a volume to the size that its claim requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Growth {
    /// The volume has the requested size.
    #[default]
    Done,
    /// The volume is being enlarged.
    Underway,
    /// The volume is enlarged, but its file system is not. The node does that, with some drivers only when the pod
    /// starts again.
    FileSystemPending,
    /// Enlarging failed, for this reason.
    Failed(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    pub uid: String,
    /// The revision of the StatefulSet that the pod was created from.
    pub revision: Option<String>,
    pub ready: bool,
    /// How long the pod has been unready. Zero if it is ready.
    pub unready_for: Duration,
    pub deleting: bool,
    pub ip: Option<IpAddr>,
    pub node: Option<String>,
    pub zone: Option<String>,
    /// Why the pod does not run, if Kubernetes says so.
    pub problem: Option<String>,
}

impl Pod {
    /// Whether the pod is unlikely to become ready by itself.
    pub(crate) fn is_down(&self) -> bool {
        !self.ready && (self.problem.is_some() || self.unready_for >= DOWN_AFTER)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatefulSet {
    pub uid: String,
    /// The generation of the spec that the other fields describe.
    pub generation: Option<i64>,
    pub replicas: u8,
    /// The revision of the newest template. None until the StatefulSet's controller has processed that template.
    pub revision: Option<String>,
    pub deleting: bool,
}

/// What the cluster's stores report.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoresView {
    /// The stores that answered, by the pod's ordinal.
    pub identities: BTreeMap<u8, Identity>,
    /// Pods whose volume belongs to another cluster. Their stores' answers are ignored.
    pub foreign_volumes: BTreeMap<u8, ClusterId>,
    /// The newest cluster state that any of the stores knows. None if no store of the cluster answered.
    pub meta: Option<Meta>,
}

impl StoresView {
    /// Whether the store of the pod with this ordinal answered the operator.
    pub(crate) fn has_answered(&self, ordinal: u8) -> bool {
        self.identities.contains_key(&ordinal) || self.foreign_volumes.contains_key(&ordinal)
    }
}

impl Observed {
    /// The registered stores, by the ordinal of their worker: the worker on which the store answers, or else the one in
    /// its address. An ordinal has several stores if a volume was lost. The current one is the store that the pod
    /// reports.
    pub(crate) fn stores_by_ordinal(&self, cluster: &Cluster) -> BTreeMap<u8, BTreeSet<StoreId>> {
        let mut stores: BTreeMap<u8, BTreeSet<StoreId>> = BTreeMap::new();
        for (store, info) in self.stores.meta.iter().flat_map(|meta| &meta.stores) {
            // A volume that was restored elsewhere has its old address until its worker registers the new one.
            let mut identities = self.stores.identities.iter();
            let answers = identities.find(|(_, identity)| identity.store == *store).map(|(ordinal, _)| *ordinal);
            if let Some(ordinal) = answers.or_else(|| cluster.ordinal_at(&info.address)) {
                stores.entry(ordinal).or_default().insert(*store);
            }
        }
        stores
    }

    /// The number of stores that have copies, and may be on any worker. They do not answer, and their address is not a
    /// worker's, for example because their volumes came from another namespace.
    pub(crate) fn unlocated_stores(&self, cluster: &Cluster) -> usize {
        let Some(meta) = &self.stores.meta else { return 0 };
        let found: BTreeSet<StoreId> = self.stores_by_ordinal(cluster).into_values().flatten().collect();
        meta.stores.keys().filter(|store| !found.contains(*store) && count_groups_on(meta, **store) > 0).count()
    }

    /// The number of groups with a voter on the stores `gone` that have no quorum without them. Only voters on stores
    /// that answer count.
    pub(crate) fn groups_losing_quorum_without(&self, meta: &Meta, gone: &BTreeSet<StoreId>) -> usize {
        let short = |group| {
            let Some((voters, _)) = meta.group(group) else { return false };
            let there = voters
                .iter()
                .filter(|voter| !gone.contains(&voter.store) && self.has_running_replica(group, voter.store));
            let there = there.count();
            voters.iter().any(|voter| gone.contains(&voter.store)) && 2 * there <= voters.len()
        };
        meta.groups().filter(|group| short(*group)).count()
    }

    /// Whether the store answers, and its replica of the group is running.
    fn has_running_replica(&self, group: GroupId, store: StoreId) -> bool {
        self.stores.identities.values().any(|identity| identity.store == store && !identity.stopped.contains(&group))
    }

    /// The number of partitions with fewer copies than specified.
    pub fn under_replicated(&self, meta: &Meta) -> usize {
        let wanted = usize::try_from(meta.replication).unwrap_or(usize::MAX);
        let lacking = meta.all_partitions().filter(|partition| {
            let group = partition.id.group();
            let there =
                partition.replicas.iter().filter(|replica| self.has_running_replica(group, replica.store)).count();
            there < wanted.max(partition.replicas.len())
        });
        lacking.count()
    }

    /// Whether a copy of a partition or of the meta group is missing.
    pub(crate) fn lacks_copies(&self, meta: &Meta) -> bool {
        let has_all = meta.replicas.iter().all(|voter| self.has_running_replica(GroupId::META, voter.store));
        !has_all || self.under_replicated(meta) > 0
    }

    /// Whether the claim's label says that it has this cluster's data. A claim that only has a worker's name may belong
    /// to anybody.
    pub fn is_ours(&self, claim: &Claim) -> bool {
        self.identity.as_ref().is_some_and(|identity| claim.cluster == Some(identity.cluster))
    }

    /// Whether the stores or the recorded identity say that the cluster was created.
    pub(crate) fn was_bootstrapped(&self) -> bool {
        self.stores.meta.is_some() || self.identity.as_ref().is_some_and(|identity| identity.bootstrapped)
    }

    pub(crate) fn may_hold_rows(&self, pods: u8) -> bool {
        let member = self.stores.identities.values().any(|identity| identity.cluster.is_some());
        // A store that does not answer may have rows.
        let silent = (0..pods).any(|ordinal| !self.stores.identities.contains_key(&ordinal));
        self.was_bootstrapped() || member || silent
    }

    /// The ordinal of the pod whose store leads the meta group.
    pub fn meta_leader(&self) -> Option<u8> {
        self.stores.identities.iter().find(|(_, identity)| identity.leads_meta).map(|(ordinal, _)| *ordinal)
    }
}
