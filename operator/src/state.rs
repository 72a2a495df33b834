//! What this process remembers of each cluster between reconciles.
//!
//! No decision depends on it. A new operator retries refused steps once more, counts the time that pods are unready
//! from zero, and may have to ask the user for a credential that the old one could have restored.

use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::time::{Duration, Instant};

use kube::api::{ObjectMeta, PartialObjectMeta};
use kube::runtime::reflector::ObjectRef;
use parking_lot::Mutex;
use raftduck_operator_api::AnalyticsCluster;

use crate::observe::Pod;

/// How long a resource waits after its first failure in a row, and at most.
const FIRST_FAILURE_WAIT: Duration = Duration::from_millis(500);
const LONGEST_FAILURE_WAIT: Duration = Duration::from_secs(60);
/// How long a refused step waits before the first retry, and at most.
const FIRST_REFUSAL_WAIT: Duration = Duration::from_secs(15);
const LONGEST_REFUSAL_WAIT: Duration = Duration::from_secs(900);

/// A watched resource, with its metadata only. The spec is read when it is reconciled. So a resource that this release
/// cannot parse does not stop the others.
pub type ResourceMeta = PartialObjectMeta<AnalyticsCluster>;

/// The remembered state of every cluster, by resource.
///
/// A reconcile takes its cluster's state out and puts it back at the end, so the lock is never held across an await.
/// That is safe because kube's controller never runs two reconciles of one resource at the same time.
#[derive(Default)]
pub struct ReconcileStates(Mutex<HashMap<ObjectRef<ResourceMeta>, ReconcileState>>);

impl ReconcileStates {
    pub fn take(&self, resource: &ResourceMeta) -> ReconcileState {
        self.0.lock().remove(&ObjectRef::from_obj(resource)).unwrap_or_default()
    }

    pub fn put(&self, resource: &ResourceMeta, state: ReconcileState) {
        self.0.lock().insert(ObjectRef::from_obj(resource), state);
    }

    pub fn forget(&self, resource: &ResourceMeta) {
        self.0.lock().remove(&ObjectRef::from_obj(resource));
    }

    /// Resets the delay after a successful reconcile.
    pub fn succeeded(&self, resource: &ResourceMeta) {
        self.0.lock().entry(ObjectRef::from_obj(resource)).or_default().failures = 0;
    }

    /// Counts a failed reconcile, and returns how long to wait before the next.
    pub fn failed(&self, resource: &ResourceMeta) -> Duration {
        let mut all = self.0.lock();
        let failures = &mut all.entry(ObjectRef::from_obj(resource)).or_default().failures;
        *failures += 1;
        backoff(FIRST_FAILURE_WAIT, *failures - 1, LONGEST_FAILURE_WAIT)
    }
}

/// The remembered state of one cluster.
#[derive(Debug, Default)]
pub struct ReconcileState {
    /// A hash of the password that each declared user was last given.
    pub(crate) passwords: HashMap<String, u64>,
    pub credential: Option<String>,
    uid: Option<String>,
    generation: Option<i64>,
    refusals: HashMap<String, RefusedStep>,
    /// Since when this process has seen pods unready, by their UIDs.
    unready: HashMap<String, Instant>,
    /// Failed reconciles in a row.
    failures: u32,
}

#[derive(Debug)]
struct RefusedStep {
    why: String,
    times: u32,
    until: Instant,
}

impl ReconcileState {
    /// Forgets everything if it was of an earlier resource of the same name, whose deletion starts no reconcile. Forgets all
    /// refusals if the spec has changed, since the steps may succeed now.
    pub(crate) fn set_resource(&mut self, resource: &ObjectMeta) {
        if self.uid != resource.uid {
            *self = Self { uid: resource.uid.clone(), ..Self::default() };
        }
        if self.generation != resource.generation {
            self.generation = resource.generation;
            self.refusals.clear();
        }
    }

    /// Limits each pod's unready time to how long this process has seen it unready. Kubernetes' own time comes from the
    /// clock of the pod's node, which may be minutes slow.
    pub(crate) fn cap_unready_times(&mut self, pods: &mut BTreeMap<u8, Pod>, now: Instant) {
        let mut before = mem::take(&mut self.unready);
        for pod in pods.values_mut().filter(|pod| !pod.ready) {
            let since = before.remove(&pod.uid).unwrap_or(now);
            pod.unready_for = pod.unready_for.min(now.saturating_duration_since(since));
            self.unready.insert(pod.uid.clone(), since);
        }
    }

    /// Why the step was refused, if it is too early to retry it.
    pub fn refusal(&self, step: &str, now: Instant) -> Option<&str> {
        self.refusals.get(step).filter(|refusal| now < refusal.until).map(|refusal| refusal.why.as_str())
    }

    pub(crate) fn record_refusal(&mut self, step: String, why: String, now: Instant) {
        let times = self.refusals.get(&step).map_or(0, |refusal| refusal.times.saturating_add(1));
        // Removes refusals of steps that are no longer tried.
        self.refusals.retain(|_, refusal| now < refusal.until + LONGEST_REFUSAL_WAIT);
        self.refusals.insert(
            step,
            RefusedStep { why, times, until: now + backoff(FIRST_REFUSAL_WAIT, times, LONGEST_REFUSAL_WAIT) },
        );
    }

    pub(crate) fn clear_refusal(&mut self, step: &str) {
        self.refusals.remove(step);
    }
}

/// Doubles `first` that many times, up to `longest`.
fn backoff(first: Duration, times: u32, longest: Duration) -> Duration {
    first.saturating_mul(1 << times.min(16)).min(longest)
}

#[cfg(test)]
mod tests {
    use kube::core::PartialObjectMetaExt;

    use super::*;

    #[test]
    fn a_resource_inherits_nothing_from_an_earlier_one_of_its_name() {
        let with_uid = |uid: &str| ObjectMeta { uid: Some(uid.to_owned()), generation: Some(1), ..Default::default() };
        let (mut state, now) = (ReconcileState::default(), Instant::now());
        state.set_resource(&with_uid("first"));
        state.record_refusal("restore".to_owned(), String::new(), now);
        state.passwords.insert("alice".to_owned(), 1);
        state.credential = Some("secret".to_owned());
        for (uid, is_known) in [("first", true), ("second", false)] {
            state.set_resource(&with_uid(uid));
            let known =
                [state.refusal("restore", now).is_some(), !state.passwords.is_empty(), state.credential.is_some()];
            assert_eq!(known, [is_known; 3], "{uid}");
        }
    }

    #[test]
    fn one_resources_failures_are_not_anothers() {
        let states = ReconcileStates::default();
        let named = |name: &str| -> ResourceMeta {
            ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() }.into_response_partial()
        };
        let (one, other) = (named("one"), named("other"));
        let waits: Vec<Duration> = (0..10).map(|_| states.failed(&one)).collect();
        assert!(waits.is_sorted() && waits[0] == FIRST_FAILURE_WAIT && waits[9] == LONGEST_FAILURE_WAIT, "{waits:?}");
        assert_eq!(states.failed(&other), FIRST_FAILURE_WAIT);
        states.succeeded(&one);
        assert_eq!(states.failed(&one), FIRST_FAILURE_WAIT);
    }
}
