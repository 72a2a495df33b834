//! The steps that a decision consists of.

use std::fmt;
use std::net::IpAddr;

use raftduck_model::StoreId;
use raftduck_model::meta::Location;
use raftduck_wire::http::{BootstrapRequest, ResizeRequest};

use crate::names::ClaimName;
use crate::quantity::Bytes;

/// One change to Kubernetes or to the stores. Repeating a step changes nothing.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Creates the cluster from the stores, through the store at this address.
    Bootstrap { through: IpAddr, request: BootstrapRequest },
    /// Records in the ConfigMap that the cluster was created.
    MarkBootstrapped,
    /// Moves all copies away from a store.
    Drain(StoreId),
    /// Stops a drain.
    Undrain(StoreId),
    /// Removes an empty store from the cluster for good.
    RetireEmptied(StoreId),
    /// Removes a store whose volume is lost from the cluster for good. Other stores have copies of its data.
    RetireLost(StoreId),
    /// Tells the stores on which node and in which zone a store runs.
    Locate(StoreId, Location),
    /// Requests a restart permit for the store, then deletes its pod. The permit is required if the worker is
    /// `serving`, or soon may be. If not, a missing quorum does not prevent the restart. If the store has the
    /// `only_copy` of its data, it restarts although groups lose their quorum, since no later moment would be better.
    Restart { ordinal: u8, pod: String, store: StoreId, serving: bool, only_copy: bool },
    /// Deletes a pod that serves nothing.
    DeletePod { ordinal: u8, pod: String },
    /// Returns the restart permit.
    EndRestart(StoreId),
    /// Raises the cluster's level.
    Finalise(u32),
    /// Sets the number of partitions or the replication factor.
    Resize(ResizeRequest),
    /// Enlarges a volume to this size.
    Grow(ClaimName, Bytes),
    /// Deletes the StatefulSet but not its pods, so that it is created again: its claims' template cannot be changed.
    RecreateStatefulSet { uid: String },
    /// Marks a claim whose store was retired, or removes the mark.
    SetRetired { claim: ClaimName, retired: bool },
    /// Sets whether Kubernetes deletes a claim when the resource is deleted.
    SetOwned { claim: ClaimName, owned: bool },
    /// Has Argo CD keep a claim.
    Protect(ClaimName),
    /// Sets whether Kubernetes deletes the ConfigMap that has the cluster's UUID when the resource is deleted.
    SetIdentityOwned(bool),
    /// Deletes a claim whose volume has no data that is needed.
    DeleteClaim { claim: ClaimName, uid: String },
    /// Deletes a claim whose volume is lost, together with `store`. That requires a permit from the data plane, which
    /// ensures that other stores have copies of its data.
    ReplaceLostClaim { claim: ClaimName, uid: String, store: StoreId },
}

impl Step {
    /// Whether the step removes something for good.
    pub(super) fn removes(&self) -> bool {
        matches!(
            self,
            Self::RetireEmptied(_)
                | Self::RetireLost(_)
                | Self::DeleteClaim { .. }
                | Self::ReplaceLostClaim { .. }
                // A stopped cluster starts without marked volumes.
                | Self::SetRetired { retired: true, .. }
        )
    }

    /// Whether the step only sends an order to the stores. There may be one for each store that the cluster ever had.
    pub fn is_order(&self) -> bool {
        matches!(
            self,
            Self::Drain(_)
                | Self::Undrain(_)
                | Self::RetireEmptied(_)
                | Self::RetireLost(_)
                | Self::Locate(..)
                | Self::EndRestart(_)
                | Self::Finalise(_)
                | Self::Resize(_)
        )
    }

    /// What the user can do if Kubernetes refuses the step with the message `why`.
    pub fn if_refused(&self, why: &str) -> &'static str {
        match self {
            // Not for a quota, which would also refuse the new volumes once the old ones are deleted.
            Self::Grow(..) if why.contains("must support resize") => {
                "; set allowVolumeExpansion in the claim's StorageClass if its driver can enlarge volumes; if not, \
                 delete the claims (kubectl delete pvc --wait=false): one worker after the other gets a new volume of \
                 the new size, and its copies from the others"
            }
            _ => "",
        }
    }

    /// The kind of step: an Event's reason and a metric's label.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Bootstrap { .. } => "Bootstrapped",
            Self::MarkBootstrapped => "BootstrapRecorded",
            Self::Drain(_) => "StoreDraining",
            Self::Undrain(_) => "StoreKept",
            Self::RetireEmptied(_) => "StoreRetired",
            Self::RetireLost(_) => "LostStoreRetired",
            Self::Locate(..) => "StoreLocated",
            Self::Restart { .. } => "WorkerRestarted",
            Self::DeletePod { .. } => "WorkerReplaced",
            Self::EndRestart(_) => "RestartCompleted",
            Self::Finalise(_) => "LevelRaised",
            Self::Resize(_) => "Resizing",
            Self::Grow(..) => "VolumeGrowing",
            Self::RecreateStatefulSet { .. } => "StatefulSetRecreated",
            Self::SetRetired { .. } => "VolumeMarked",
            Self::SetOwned { .. } | Self::Protect(_) | Self::SetIdentityOwned(_) => "RetentionPolicyApplied",
            Self::DeleteClaim { .. } => "VolumeDeleted",
            Self::ReplaceLostClaim { .. } => "LostVolumeReplaced",
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bootstrap { request, .. } => write!(f, "create a cluster of {} stores", request.stores.len()),
            Self::MarkBootstrapped => write!(f, "record that the cluster was created"),
            Self::Drain(store) => write!(f, "empty store {store}"),
            Self::Undrain(store) => write!(f, "stop emptying store {store}"),
            Self::RetireEmptied(store) => write!(f, "retire store {store}, which holds nothing any more"),
            Self::RetireLost(store) => write!(f, "retire store {store}, whose volume is lost"),
            Self::Locate(store, location) => {
                let or_none = |name: &Option<String>| name.clone().unwrap_or_else(|| "-".to_owned());
                write!(f, "store {store} is on node {}, zone {}", or_none(&location.node), or_none(&location.zone))
            }
            Self::Restart { ordinal, store, .. } => write!(f, "restart worker {ordinal}, store {store}"),
            Self::DeletePod { ordinal, .. } => write!(f, "replace worker {ordinal}'s pod, which serves nothing"),
            Self::EndRestart(store) => write!(f, "the restart of store {store} is over"),
            Self::Finalise(level) => write!(f, "raise the cluster to level {level}"),
            Self::Resize(_) => write!(f, "give the partitions the number and the replication factor of the spec"),
            Self::Grow(claim, _) => write!(f, "grow volume {claim}"),
            Self::RecreateStatefulSet { .. } => {
                write!(f, "recreate the StatefulSet around its pods, for other volumes")
            }
            Self::SetRetired { claim, retired: true } => write!(f, "mark {claim}, whose store was retired"),
            Self::SetRetired { claim, retired: false } => write!(f, "use {claim} again"),
            Self::SetOwned { claim, owned: true } => write!(f, "have {claim} deleted with the cluster"),
            Self::SetOwned { claim, owned: false } => write!(f, "keep {claim} when the cluster is deleted"),
            Self::Protect(claim) => write!(f, "have Argo CD keep {claim}"),
            Self::SetIdentityOwned(true) => write!(f, "have the cluster's UUID deleted with the cluster"),
            Self::SetIdentityOwned(false) => write!(f, "keep the cluster's UUID when the cluster is deleted"),
            Self::DeleteClaim { claim, .. } => write!(f, "delete {claim}"),
            Self::ReplaceLostClaim { claim, store, .. } => {
                write!(f, "replace {claim}, whose volume with store {store} is lost")
            }
        }
    }
}
