//! Decides which worker is restarted next, so that all get the StatefulSet's newest template.
//!
//! Workers restart one at a time, each with a permit from the data plane. So no group loses its quorum, and the next
//! worker waits until the last one is ready again. If a worker with the new revision does not become ready, the rollout
//! stops. A worker with the old revision that is down does not stop it, or a broken release could not be rolled back. A
//! worker that only stalls does not count as down, since a quorum may need it. One without a problem of its own gets no
//! revision that fails elsewhere: its node may only be starting again.
//!
//! A worker whose claim was deleted is also restarted, once all copies exist. Kubernetes releases the volume with the
//! pod. The next pod gets a new volume with the size from the spec, and copies from the other workers.

use raftduck_model::StoreId;

use super::{Decision, Step};
use crate::observe::{DOWN_AFTER, Observed, Pod};
use crate::validate::Cluster;

pub(crate) fn decide(cluster: &Cluster, observed: &Observed, decision: &mut Decision) {
    let Some(revision) = observed.stateful_set.as_ref().and_then(|set| set.revision.as_deref()) else {
        decision.waits.push("Kubernetes has not processed the StatefulSet's newest template yet".to_owned());
        return;
    };
    let permitted = observed.stores.meta.as_ref().and_then(|meta| meta.restart).map(|permit| permit.store);
    let rollout = Rollout { cluster, observed, revision, permitted };
    decision.before.extend(rollout.permit_to_return());
    let volumes = rollout.remaining_pods().filter(|(ordinal, _)| rollout.loses_volume(*ordinal)).count();
    if let Some(ordinal) = rollout.down_without_claim() {
        decision.waits.push(format!(
            "worker {ordinal} is down, and since its claim was deleted, its volume will be deleted with its pod: if \
             its data is not needed, `kubectl delete pod {}`",
            cluster.name.worker(ordinal)
        ));
    } else if volumes > 0 {
        decision.waits.push(format!("{volumes} volumes are replaced, one at a time, each while all copies are there"));
    }
    let outdated = rollout.outdated();
    if !outdated.is_empty() {
        decision.waits.push(format!("{} workers are to be restarted, one at a time", outdated.len()));
    }
    if let Some((ordinal, pod)) = rollout.dead_outdated(decision.pods.count) {
        decision.after.push(Step::DeletePod { ordinal, pod: pod.uid.clone() });
        return;
    }
    // Without any leader, no worker becomes ready, and the missing quorum may need a worker of the old revision.
    let somebody_leads = observed.stores.identities.values().any(|identity| identity.leads > 0);
    let is_down = !somebody_leads && outdated.iter().any(|(_, pod)| rollout.is_stuck(pod));
    let may_be_next = outdated.into_iter().filter(|(_, pod)| !is_down || rollout.is_stuck(pod));
    let next = may_be_next.min_by_key(|(ordinal, pod)| rollout.restart_order(*ordinal, pod));
    let Some((ordinal, pod)) = next else { return };
    if let Some(why) = rollout.blocked_by().filter(|_| !is_down) {
        decision.waits.push(why);
        return;
    }
    match rollout.restart_step(ordinal, pod, decision.pods.count) {
        Some(step) => decision.after.push(step),
        None => decision.waits.push(format!("worker {ordinal} does not respond to the operator: the others wait")),
    }
}

/// The state of a rollout to the StatefulSet's newest revision.
struct Rollout<'a> {
    cluster: &'a Cluster,
    observed: &'a Observed,
    revision: &'a str,
    /// The store that has the restart permit.
    permitted: Option<StoreId>,
}

impl<'a> Rollout<'a> {
    /// The pods that will not be scaled away. The others need no restart, and do not block one.
    fn remaining_pods(&self) -> impl Iterator<Item = (u8, &'a Pod)> + use<'a> {
        self.observed.pods.range(..self.cluster.workers.replicas).map(|(ordinal, pod)| (*ordinal, pod))
    }

    fn is_old(&self, pod: &Pod) -> bool {
        pod.revision.as_deref() != Some(self.revision)
    }

    /// Whether the pod is down, and the newest revision may help.
    fn is_stuck(&self, pod: &Pod) -> bool {
        let fails_itself = pod.problem.is_some() && pod.unready_for >= DOWN_AFTER;
        pod.is_down() && (fails_itself || !self.newest_fails())
    }

    /// Whether the newest revision may be broken, since one of its workers is down and none answers. One that answers
    /// may only lack a quorum, and if it does, another one's node may be away.
    fn newest_fails(&self) -> bool {
        let newest = self.observed.pods.iter().filter(|(_, pod)| !self.is_old(pod) && !pod.deleting);
        let answers = |(ordinal, _): &(&u8, &Pod)| self.observed.stores.identities.contains_key(*ordinal);
        let (answering, silent): (Vec<_>, Vec<_>) = newest.partition(answers);
        answering.is_empty() && silent.iter().any(|(_, pod)| pod.is_down())
    }

    /// Whether the worker's claim was deleted, so that only the pod keeps the volume.
    fn loses_volume(&self, ordinal: u8) -> bool {
        self.observed.claims.get(&ordinal).is_some_and(|claim| claim.deleting)
    }

    /// A worker that is down and whose claim was deleted. Only the user knows whether its data is still needed.
    fn down_without_claim(&self) -> Option<u8> {
        let is_stuck = |(ordinal, pod): &(u8, &Pod)| {
            let is_on_a_node = self.observed.claims.get(ordinal).is_some_and(|claim| claim.lost_node.is_none());
            self.loses_volume(*ordinal) && is_on_a_node && pod.is_down() && !pod.deleting
        };
        self.remaining_pods().find(is_stuck).map(|(ordinal, _)| ordinal)
    }

    /// The step that returns the restart permit, once the worker that has it is ready with the new revision.
    fn permit_to_return(&self) -> Option<Step> {
        let mut identities = self.observed.stores.identities.iter();
        let (ordinal, identity) = identities.find(|(_, identity)| Some(identity.store) == self.permitted)?;
        let pod = self.observed.pods.get(ordinal)?;
        (pod.ready && !pod.deleting && !self.is_old(pod)).then_some(Step::EndRestart(identity.store))
    }

    /// The pods that have to be replaced, and can be.
    fn outdated(&self) -> Vec<(u8, &'a Pod)> {
        let meta = self.observed.stores.meta.as_ref();
        let has_all_copies = meta.is_some_and(|meta| !self.observed.lacks_copies(meta));
        let may_go = |(ordinal, pod): &(u8, &Pod)| {
            let is_due = if self.loses_volume(*ordinal) { pod.ready && has_all_copies } else { self.is_old(pod) };
            is_due && !pod.deleting
        };
        self.remaining_pods().filter(may_go).collect()
    }

    /// A pod of the old revision that is down, with an ordinal below `pods`. It may be one that is being scaled away,
    /// because its copies have to move first, and other stores may not have them.
    fn dead_outdated(&self, pods: u8) -> Option<(u8, &'a Pod)> {
        // A pod that only fails its probe is also unready, so its store must not answer the operator either.
        let is_silent = |ordinal: u8| !self.observed.stores.identities.contains_key(&ordinal);
        self.observed.pods.range(..pods).map(|(ordinal, pod)| (*ordinal, pod)).find(|(ordinal, pod)| {
            let may_go = !pod.deleting && !self.loses_volume(*ordinal);
            self.is_old(pod) && may_go && is_silent(*ordinal) && self.is_stuck(pod)
        })
    }

    /// Why no ready worker can be restarted now.
    fn blocked_by(&self) -> Option<String> {
        let coming = self.remaining_pods().find(|(_, pod)| pod.deleting || (!pod.ready && !self.is_old(pod)));
        if let Some((ordinal, pod)) = coming {
            let problem = pod.problem.as_ref().map(|problem| format!(" ({problem})")).unwrap_or_default();
            return Some(format!("worker {ordinal} is not ready{problem}: the others wait"));
        }
        let wanted = 0..self.cluster.workers.replicas;
        let missing = wanted.filter(|ordinal| !self.observed.pods.contains_key(ordinal)).count();
        (missing > 0).then(|| format!("{missing} pods are not there yet: the others wait"))
    }

    /// The sort key for restarts; the lowest goes first. The worker with the permit comes first, then unready workers,
    /// then the others from the highest ordinal down. The meta group's leader is last, so its leadership moves only
    /// once.
    fn restart_order(&self, ordinal: u8, pod: &Pod) -> (bool, bool, bool, u8) {
        let store = self.observed.stores.identities.get(&ordinal).map(|identity| identity.store);
        let has_permit = self.permitted.is_some() && store == self.permitted;
        (!has_permit, pod.ready, self.observed.meta_leader() == Some(ordinal), u8::MAX - ordinal)
    }

    /// The step that restarts a worker. `pods` is the number of worker pods. None if the worker's store does not
    /// answer.
    fn restart_step(&self, ordinal: u8, pod: &Pod, pods: u8) -> Option<Step> {
        let identity = self.observed.stores.identities.get(&ordinal)?;
        let pod_uid = pod.uid.clone();
        if !self.observed.may_hold_rows(pods) {
            return Some(Step::DeletePod { ordinal, pod: pod_uid });
        }
        Some(Step::Restart {
            ordinal,
            pod: pod_uid,
            store: identity.store,
            serving: !pod.is_down(),
            only_copy: self.cluster.replication_factor == 1 && !self.loses_volume(ordinal),
        })
    }
}
