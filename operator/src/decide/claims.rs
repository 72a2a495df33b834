//! Steps for the workers' volumes: enlarging, retiring, replacing, and whether they are deleted with the resource.

use raftduck_model::GroupId;
use raftduck_model::meta::Meta;
use raftduck_operator_api::{ClaimPolicy, ReplaceLost};

use super::{Decision, Step};
use crate::observe::{Growth, Observed};
use crate::quantity::Bytes;
use crate::validate::Cluster;

pub(crate) fn decide(cluster: &Cluster, observed: &Observed, decision: &mut Decision) {
    decide_stopped(cluster, observed, decision);
    reuse_or_retire(cluster, observed, decision);
    replace_lost(cluster, observed, decision);
}

/// The steps that also apply to the volumes of a stopped cluster.
pub(crate) fn decide_stopped(cluster: &Cluster, observed: &Observed, decision: &mut Decision) {
    delete_with_resource(cluster, observed, decision);
    let exposed = observed.claims.iter().filter(|(_, claim)| !claim.protected && !claim.deleting);
    let exposed = exposed.filter(|(_, claim)| observed.is_ours(claim));
    decision.before.extend(exposed.map(|(ordinal, _)| Step::Protect(cluster.name.claim(*ordinal))));
    grow(cluster, observed, decision);
}

/// Keeps the volumes when the resource is deleted, if the spec says so.
pub(crate) fn keep_volumes(cluster: &Cluster, observed: &Observed) -> Vec<Step> {
    match cluster.workers.storage.when_deleted {
        ClaimPolicy::Retain => set_owned(cluster, observed, false),
        ClaimPolicy::Delete => Vec::new(),
    }
}

/// The number of volumes that only exist as long as their pods, because their claims were deleted.
pub(crate) fn held_by_pods(observed: &Observed) -> usize {
    let deleted = observed.claims.iter().filter(|(_, claim)| claim.deleting && claim.lost_node.is_none());
    deleted.filter(|(ordinal, _)| observed.pods.get(*ordinal).is_some_and(|pod| !pod.deleting)).count()
}

/// Has Kubernetes delete the volumes with the resource, if the spec says so.
fn delete_with_resource(cluster: &Cluster, observed: &Observed, decision: &mut Decision) {
    if cluster.workers.storage.when_deleted == ClaimPolicy::Delete {
        decision.before.extend(set_owned(cluster, observed, true));
    }
}

/// Adds or removes the resource as the claims' owner. Kubernetes deletes what a deleted resource owned, so no finalizer
/// is needed.
fn set_owned(cluster: &Cluster, observed: &Observed, owned: bool) -> Vec<Step> {
    let claims = observed.claims.iter().filter(|(_, claim)| claim.owned != owned && !claim.deleting);
    let claims = claims.filter(|(_, claim)| !owned || observed.is_ours(claim));
    let claims = claims.map(|(ordinal, _)| Step::SetOwned { claim: cluster.name.claim(*ordinal), owned });
    let identity = observed.identity.iter().filter(|identity| identity.owned != owned);
    claims.chain(identity.map(|_| Step::SetIdentityOwned(owned))).collect()
}

/// Enlarges each volume by itself. The StatefulSet's template, which sets the size of later volumes, changes
/// separately.
fn grow(cluster: &Cluster, observed: &Observed, decision: &mut Decision) {
    let pods = decision.pods.count.max(decision.pods.unconfirmed);
    // A retired volume is enlarged only when its worker returns, and a pending claim only once it has a volume.
    let there = observed.claims.iter().filter(|(_, claim)| !claim.deleting && !claim.pending);
    for (ordinal, claim) in there.filter(|(ordinal, claim)| !claim.retired || **ordinal < pods) {
        let name = cluster.name.claim(*ordinal);
        let size = size_by_use(cluster, observed, *ordinal)
            .map_or(cluster.workers.volume_size, |size| size.max(cluster.workers.volume_size));
        if claim.requested.is_some_and(|requested| requested < size) {
            decision.before.push(Step::Grow(name, size));
            continue;
        }
        match &claim.growth {
            Growth::Done => {}
            // The file system is enlarged when the pod starts.
            Growth::FileSystemPending if !observed.pods.contains_key(ordinal) => {}
            Growth::Underway => decision.waits.push(format!("{name} is being enlarged")),
            Growth::FileSystemPending => decision.waits.push(format!(
                "{name} is larger, its file system not yet: the node does that; if it does not within minutes, the \
                 driver needs the pod to be restarted (kubectl delete pod {})",
                cluster.name.worker(*ordinal)
            )),
            Growth::Failed(why) => decision.require_user(
                "VolumeResizeFailed",
                format!(
                    "{name} could not be enlarged ({why}): see `kubectl describe pvc {name}`; the worker still runs"
                ),
            ),
        }
    }
}

/// A larger size for a volume that is getting full, if the spec allows one.
fn size_by_use(cluster: &Cluster, observed: &Observed, ordinal: u8) -> Option<Bytes> {
    // Until the last enlargement is complete, the free space is that of the old size.
    let claim = observed.claims.get(&ordinal).filter(|claim| matches!(claim.growth, Growth::Done))?;
    let free = observed.stores.identities.get(&ordinal)?.free_bytes?;
    Some(claim.requested?.grown_for(free)?.min(cluster.workers.max_volume_size?))
}

/// Marks or deletes the claims of removed workers once their stores are retired, and removes the mark when a worker
/// returns.
fn reuse_or_retire(cluster: &Cluster, observed: &Observed, decision: &mut Decision) {
    let pods = decision.pods.count.max(decision.pods.unconfirmed);
    let stores = observed.stores_by_ordinal(cluster);
    for (ordinal, claim) in &observed.claims {
        let name = cluster.name.claim(*ordinal);
        if *ordinal < pods {
            // This comes before the pod, because the volume counts again as soon as the pod exists.
            if claim.retired {
                decision.before.push(Step::SetRetired { claim: name, retired: false });
            }
            continue;
        }
        let over =
            observed.stores.meta.is_some() && !observed.pods.contains_key(ordinal) && !stores.contains_key(ordinal);
        if !over || claim.deleting {
            continue;
        }
        match cluster.workers.storage.when_scaled {
            ClaimPolicy::Delete if observed.is_ours(claim) => {
                decision.after.push(Step::DeleteClaim { claim: name, uid: claim.uid.clone() });
            }
            _ if !claim.retired => decision.after.push(Step::SetRetired { claim: name, retired: true }),
            _ => {}
        }
    }
}

/// Replaces volumes whose nodes were deleted, since their pods cannot run anywhere. One volume at a time, and only if
/// every group keeps its quorum without it. The next one waits until the copies are restored.
fn replace_lost(cluster: &Cluster, observed: &Observed, decision: &mut Decision) {
    let by_itself = cluster.workers.storage.replace_lost == ReplaceLost::AfterNodeDeleted;
    let stores = observed.stores_by_ordinal(cluster);
    let mut one_goes = false;
    for (ordinal, claim) in &observed.claims {
        let Some(node) = &claim.lost_node else { continue };
        let name = cluster.name.claim(*ordinal);
        if claim.deleting {
            one_goes = true;
            // Kubernetes removes a deleted claim once no pod uses it.
            if let Some(pod) = observed.pods.get(ordinal).filter(|pod| !pod.deleting && !pod.ready) {
                decision.after.push(Step::DeletePod { ordinal: *ordinal, pod: pod.uid.clone() });
            }
            continue;
        }
        let lost = format!("the volume of {name} was on node {node}, which was deleted");
        let gone = stores.get(ordinal).cloned().unwrap_or_default();
        let Some(meta) = &observed.stores.meta else {
            decision.require_user("VolumeLost", format!("{lost}, and no store responds: bring the node back"));
            continue;
        };
        let short = observed.groups_losing_quorum_without(meta, &gone);
        if short > 0 {
            let message = format!(
                "{lost}, and {short} groups have no quorum without it: bring the node back, or recover by hand \
                 (docs/operating/recovery.md)"
            );
            decision.require_user("QuorumLost", message);
        } else if !by_itself {
            let message = format!(
                "{lost}: bring the node back, or set spec.workers.storage.replaceLost to AfterNodeDeleted to have it \
                 replaced from the other copies"
            );
            decision.require_user("VolumeLost", message);
        } else if one_goes || meta.groups().any(|group| has_retired_voter(meta, group)) {
            decision.waits.push(format!("{name} is replaced once the copies of the other lost volume are restored"));
        } else {
            one_goes = true;
            let uid = claim.uid.clone();
            // Store UUIDs increase, so the last one was on the lost volume.
            decision.after.push(match gone.last() {
                Some(store) => Step::ReplaceLostClaim { claim: name, uid, store: *store },
                None => Step::DeleteClaim { claim: name, uid },
            });
        }
    }
}

fn has_retired_voter(meta: &Meta, group: GroupId) -> bool {
    meta.group(group).is_some_and(|(voters, _)| voters.iter().any(|voter| !meta.stores.contains_key(&voter.store)))
}
