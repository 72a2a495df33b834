//! Steps that tell the stores about their cluster: its creation, its level, where they run, and which stores are lost.

use std::collections::BTreeSet;

use raftduck_model::meta::{LEVEL, Location, Meta};
use raftduck_model::{ClusterId, StoreId};
use raftduck_wire::http::BootstrapRequest;
use uuid::Uuid;

use super::size::can_bootstrap_with_remaining;
use super::{Decision, EARLY_IDENTITY_LEVEL, Step};
use crate::observe::{Claim, Observed, Pod};
use crate::validate::Cluster;

/// What the user can check if workers seem to run, but do not answer for a while.
const CUT_OFF_HINT: &str = "; if their containers run, something keeps the operator from their port 8081, such as a \
                            network policy, or a service mesh that requires its own encryption";

/// Creates the cluster, once. Every volume that may belong to it must be present, and either empty or already part of
/// this cluster.
pub(crate) fn bootstrap(cluster: &Cluster, uuid: Uuid, observed: &Observed, decision: &mut Decision) {
    let pods = decision.pods.count;
    let silent = (0..pods).filter(|ordinal| !observed.stores.identities.contains_key(ordinal)).count();
    let counts = |(ordinal, claim): (&u8, &Claim)| *ordinal >= pods && !claim.retired && !claim.is_empty();
    let unused = observed.claims.iter().any(counts) && !can_bootstrap_with_remaining(cluster, observed);
    let is_cut_off = |(ordinal, pod): (&u8, &Pod)| {
        let runs = pod.ip.is_some() && pod.problem.is_none() && (pod.ready || pod.is_down());
        runs && !observed.stores.has_answered(*ordinal)
    };
    if silent > 0 || unused {
        let hint = if observed.pods.iter().any(is_cut_off) { CUT_OFF_HINT } else { "" };
        decision.waits.push(format!("{silent} of {pods} workers do not respond yet{hint}"));
        return;
    }
    let members = observed.stores.identities.values().filter(|identity| identity.cluster.is_some()).count();
    if observed.identity.as_ref().is_some_and(|identity| identity.bootstrapped) {
        let may_open = observed.stores.identities.values().any(|identity| identity.level < EARLY_IDENTITY_LEVEL);
        if members > 0 || may_open {
            decision.waits.push("no store responds for the cluster".to_owned());
            return;
        }
        // The new cluster needs another UUID, since the old volumes may be found again.
        let (name, identity) = (&cluster.name, cluster.name.identity());
        let message = format!(
            "every worker's volume is new, and the rows of cluster {uuid} were on the old ones: bring those back, or \
             start without the rows: delete the resource {name}, the ConfigMap {identity} and the claims labelled \
             raftduck.io/cluster-uuid={uuid}, then apply the resource again"
        );
        decision.require_user("AllVolumesLost", message);
        return;
    }
    // Some volumes have an adopted cluster's rows. The workers without rows must not create the cluster again.
    if members > 0 && observed.identity.as_ref().is_none_or(|identity| identity.adopted) {
        let message = format!(
            "{members} of {pods} volumes hold this cluster's rows and find no quorum: bring the other volumes back, \
             or recover by hand (docs/operating/recovery.md)"
        );
        decision.require_user("QuorumLost", message);
        return;
    }
    let Some(through) = observed.pods.get(&0).and_then(|pod| pod.ip) else { return };
    let request = BootstrapRequest {
        cluster_uuid: ClusterId(uuid),
        stores: (0..pods).map(|ordinal| cluster.worker_address(ordinal)).collect(),
        partitions: cluster.partitions.into(),
        // A later step sets it, which workers of an earlier release never get.
        auto_split: false,
        replication: cluster.replication_factor.into(),
    };
    decision.after.push(Step::Bootstrap { through, request });
}

pub(crate) fn decide(cluster: &Cluster, observed: &Observed, decision: &mut Decision) {
    let Some(meta) = &observed.stores.meta else { return };
    if observed.identity.as_ref().is_some_and(|identity| !identity.bootstrapped) && meta.cluster.is_some() {
        decision.before.push(Step::MarkBootstrapped);
    }
    for (ordinal, pod) in &observed.pods {
        let Some(identity) = observed.stores.identities.get(ordinal) else { continue };
        let was = meta.locations.get(&identity.store);
        // If the node cannot be read temporarily, or was deleted before its pod, its last known zone still applies.
        // Otherwise, copies would move for nothing.
        let zone = pod.zone.clone().or_else(|| was.filter(|was| was.node == pod.node)?.zone.clone());
        let location = Location { node: pod.node.clone(), zone };
        if is_registered_at(cluster, meta, (*ordinal, identity.store))
            && location.node.is_some()
            && was != Some(&location)
        {
            decision.after.push(Step::Locate(identity.store, location));
        }
        retire_lost(cluster, observed, (*ordinal, identity.store), meta, decision);
    }
    if let Some(level) = cluster.level.filter(|level| *level > meta.level) {
        raise_level(level, observed, meta, decision);
    }
}

/// Completes an upgrade. This cannot be undone, and every process of an earlier release then exits.
fn raise_level(level: u32, observed: &Observed, meta: &Meta, decision: &mut Decision) {
    let next = meta.level.saturating_add(1);
    let mut refuse =
        |why: &str| decision.require_user("LevelNotSupported", format!("spec.level is {level}, and {why}"));
    if level > LEVEL {
        refuse(&format!("this operator knows none above {LEVEL}: upgrade it first"));
    } else if meta.stores.values().any(|store| store.level < next) {
        refuse("not every worker's release knows that level: set spec.image first");
    } else if level > next {
        // Stores register with the next level at most, even if their release supports a later one.
        refuse(&format!("levels are raised one at a time: set spec.level to {next} first"));
    } else if observed.control.is_outdated {
        // The stores do not know the gateways' releases.
        decision.waits.push(format!("level {level} waits until all gateway pods are of the newest template"));
    } else {
        decision.after.push(Step::Finalise(level));
    }
}

pub(crate) fn report_foreign_volumes(cluster: &Cluster, observed: &Observed, decision: &mut Decision) {
    for (ordinal, other) in &observed.stores.foreign_volumes {
        let (claim, pod) = (cluster.name.claim(*ordinal), cluster.name.worker(*ordinal));
        let message = format!(
            "the volume of worker {ordinal} belongs to cluster {other}: if it was restored for its rows, see \
             docs/operating/recovery.md; if they are not needed, give the worker a new volume: \
             `kubectl delete pvc --wait=false {claim}`, then `kubectl delete pod {pod}`"
        );
        decision.require_user("ForeignVolume", message);
    }
}

/// Whether the store is registered at that worker's address. Another worker's store may answer there: the pod of a
/// vanished node keeps its IP for a while, and a new pod may get the same one.
fn is_registered_at(cluster: &Cluster, meta: &Meta, (ordinal, store): (u8, StoreId)) -> bool {
    meta.stores.get(&store).is_some_and(|info| cluster.ordinal_at(&info.address) == Some(ordinal))
}

/// Retires stores that had the address of the store `now`. Their volumes are gone, otherwise the pod would have opened
/// them.
fn retire_lost(
    cluster: &Cluster,
    observed: &Observed,
    (ordinal, now): (u8, StoreId),
    meta: &Meta,
    decision: &mut Decision,
) {
    let stores = observed.stores_by_ordinal(cluster).remove(&ordinal).unwrap_or_default();
    for store in stores.into_iter().filter(|store| *store != now) {
        let short = observed.groups_losing_quorum_without(meta, &BTreeSet::from([store]));
        if short > 0 {
            let message = format!(
                "the volume of store {store} (worker {ordinal}) is lost, and {short} groups have no quorum without \
                 it: bring that volume back, or recover by hand (docs/operating/recovery.md)"
            );
            decision.require_user("QuorumLost", message);
        } else if is_registered_at(cluster, meta, (ordinal, now)) {
            decision.after.push(Step::RetireLost(store));
        } else {
            // The new store must be registered first. Otherwise, the cluster would be one store short for no reason.
            decision.waits.push(format!(
                "worker {ordinal} is joining with a new volume; after that, the lost store {store} is retired"
            ));
        }
    }
}
