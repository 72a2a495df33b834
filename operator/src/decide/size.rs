//! Decides the number of worker pods. Only the spec sets the wanted number.
//!
//! A worker is removed in steps, and the next reconcile can see the effect of each: drain the store, delete the pod
//! once no group depends on the store, retire the store, delete or mark the claim. Until the pod is deleted, a larger
//! number in the spec undoes all of this.
//!
//! A pod that does not answer does not say which store it has, and a store that answers may have outdated state. So
//! removals are decided again from the newest committed state ([`Decision::removes`]).
//!
//! Stores can register at any moment. If a store answers but is not registered yet, the operator waits, since the store
//! could get copies while its pod is deleted. If a store registers after its pod was removed, it gets the pod back
//! until its copies have moved, and is drained like any other.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::StoreId;
use raftduck_model::meta::Meta;
use raftduck_model::placement::count_groups_on;

use super::{Decision, EARLY_IDENTITY_LEVEL, PodCount, Step};
use crate::observe::{Claim, Observed};
use crate::validate::Cluster;

pub(crate) fn decide(cluster: &Cluster, observed: &Observed) -> Decision {
    let wanted = cluster.workers.replicas;
    let stores = observed.stores_by_ordinal(cluster);
    let needed = if can_bootstrap_with_remaining(cluster, observed) { 0 } else { needed_pods(observed, &stores) };
    let mut decision = Decision { pods: PodCount::of(wanted.max(needed)), ..Decision::default() };
    // A new cluster is created with all existing workers. The surplus ones are drained afterwards.
    let Some(meta) = &observed.stores.meta else {
        if wanted < needed {
            decision.waits.push(format!("{} surplus workers stay: no store responds for the cluster", needed - wanted));
        }
        return decision;
    };
    let is_draining = |store: &StoreId| meta.draining.contains(store);
    let is_emptied = |store: &StoreId| is_draining(store) && count_groups_on(meta, *store) == 0;
    let staying = stores.range(..wanted).flat_map(|(_, stores)| stores).copied();
    let leaving: Vec<StoreId> = stores.range(wanted..).flat_map(|(_, stores)| stores).copied().collect();
    decision.before.extend(staying.filter(is_draining).map(Step::Undrain));
    decision.before.extend(leaving.iter().copied().filter(|store| !is_draining(store)).map(Step::Drain));

    // A StatefulSet always removes the pod with the highest ordinal, so a pod that has to stay keeps all pods below it.
    let may_go = |ordinal: u8| {
        stores.get(&ordinal).into_iter().flatten().all(is_emptied) && !is_joining(observed, meta, ordinal)
    };
    let mut count = wanted.max(needed);
    while count > wanted && may_go(count - 1) {
        count -= 1;
    }
    decision.pods.count = count;
    if count > wanted {
        let copies: usize = leaving.iter().map(|store| count_groups_on(meta, *store)).sum();
        let joining = (wanted..count).filter(|ordinal| is_joining(observed, meta, *ordinal)).count();
        let joining = if joining > 0 { format!(", and {joining} are still joining") } else { String::new() };
        let going = count - wanted;
        decision.waits.push(format!("{going} workers are removed: {copies} copies move to the others first{joining}"));
    }

    // Without the pod, no process can register the store again.
    let beyond = stores.range(needed.max(wanted)..).filter(|(ordinal, _)| !observed.pods.contains_key(ordinal));
    let emptied = beyond.flat_map(|(_, stores)| stores).copied().filter(is_emptied);
    decision.after.extend(emptied.map(Step::RetireEmptied));
    decision
}

/// Whether the worker's store may register at any moment.
fn is_joining(observed: &Observed, meta: &Meta, ordinal: u8) -> bool {
    let identity = observed.stores.identities.get(&ordinal);
    // The cluster refuses stores of an older level.
    identity.is_some_and(|identity| !meta.stores.contains_key(&identity.store) && identity.level >= meta.level)
}

/// Whether a new cluster can be created from the remaining workers alone, although surplus workers that never started
/// have volumes.
///
/// Creating a cluster always begins with worker 0. If worker 0 belongs to no cluster, no volume has any rows, except
/// volumes that existed before.
pub(super) fn can_bootstrap_with_remaining(cluster: &Cluster, observed: &Observed) -> bool {
    let (Some(identity), stores) = (&observed.identity, &observed.stores) else { return false };
    let may_have_rows = identity.adopted
        || identity.bootstrapped
        || stores.meta.is_some()
        || !stores.foreign_volumes.is_empty()
        || stores.identities.values().any(|store| store.cluster.is_some() || store.level < EARLY_IDENTITY_LEVEL)
        || observed.claims.values().any(|claim| claim.restored || claim.cluster != Some(identity.cluster));
    let answers = |ordinal: u8| stores.identities.contains_key(&ordinal);
    let staying = cluster.workers.replicas;
    !may_have_rows && (0..staying).all(answers) && !(staying..present_pods(observed)).all(answers)
}

/// The number of pods needed to keep all existing workers, and all workers whose stores have copies.
fn needed_pods(observed: &Observed, stores: &BTreeMap<u8, BTreeSet<StoreId>>) -> u8 {
    let has_copies =
        |store: &StoreId| observed.stores.meta.as_ref().is_some_and(|meta| count_groups_on(meta, *store) > 0);
    let with_copies = stores.iter().filter(|(_, stores)| stores.iter().any(has_copies)).map(|(ordinal, _)| *ordinal);
    present_pods(observed).max(pods_up_to(with_copies.max()))
}

/// The number of pods that the StatefulSet currently has in its spec. That number says nothing if the cluster was
/// stopped, deleted or never created, or while the StatefulSet is being recreated. Then the pods and claims with a
/// volume decide, since each may have a store.
fn present_pods(observed: &Observed) -> u8 {
    match &observed.stateful_set {
        Some(set) if set.replicas > 0 && !set.deleting && observed.was_bootstrapped() => set.replicas,
        _ => {
            let claims = observed.claims.iter().filter(|(_, claim)| !claim.retired).map(|(ordinal, _)| *ordinal);
            let pods = observed.pods.keys().copied();
            let is_empty = |ordinal: &u8| observed.claims.get(ordinal).is_some_and(Claim::is_empty);
            pods_up_to(claims.chain(pods).filter(|ordinal| !is_empty(ordinal)).max())
        }
    }
}

/// The number of pods up to and including this ordinal.
fn pods_up_to(highest: Option<u8>) -> u8 {
    highest.map_or(0, |highest| highest.saturating_add(1))
}
