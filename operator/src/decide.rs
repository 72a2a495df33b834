//! Decides the next steps from the spec and the observed state. All functions are pure, so tests can cover every order
//! of changes.
//!
//! Nothing is remembered between decisions. The effect of every step is visible in Kubernetes' objects or in the
//! stores' state, so if an operator ends at any point, the next one continues from there.

use std::fmt;

use raftduck_operator_api::DesiredState;
use uuid::Uuid;

use crate::observe::Observed;
use crate::validate::Cluster;

mod claims;
mod origin;
mod resize;
mod rollout;
mod size;
mod step;
mod stores;

pub(crate) use claims::{held_by_pods, keep_volumes};
pub use origin::{OriginError, origin};
pub(crate) use resize::keep_fixed_settings;
pub use step::Step;

/// From this level on, a store reports its cluster's UUID even while it is still opening its volume.
const EARLY_IDENTITY_LEVEL: u32 = 6;

/// The next steps, in this order: the steps in `before`, then the objects with this number of pods, then the steps in
/// `after`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decision {
    pub before: Vec<Step>,
    pub pods: PodCount,
    pub after: Vec<Step>,
    /// What the operator is waiting for, as text. Empty if the cluster is as specified.
    pub waits: Vec<String>,
    /// Problems that only the user can solve.
    pub manual_actions: Vec<ManualAction>,
}

/// The number of worker pods that the StatefulSet gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PodCount {
    pub count: u8,
    /// The number to use if the newest committed state cannot be read.
    pub unconfirmed: u8,
}

impl PodCount {
    /// The same number with and without a confirmation.
    fn of(count: u8) -> Self {
        Self { count, unconfirmed: count }
    }
}

/// A problem that only the user can solve: the condition's reason, which alerts can match, and a message that says what
/// is wrong and what to do.
pub type ManualAction = (&'static str, String);

impl Decision {
    fn require_user(&mut self, reason: &'static str, message: String) {
        self.manual_actions.push((reason, message));
    }

    /// Whether the decision removes anything for good. It is then made again from the newest committed state, since a
    /// store's own view may be outdated.
    pub fn removes(&self) -> bool {
        self.pods.count < self.pods.unconfirmed || self.after.iter().any(Step::removes)
    }

    /// Whether the decision restarts a worker that may be serving.
    pub fn restarts(&self) -> bool {
        self.after.iter().any(|step| matches!(step, Step::Restart { .. }))
    }

    /// The same decision without removals. `why` says why they are not safe.
    pub(crate) fn without_removals(mut self, why: &dyn fmt::Display) -> Self {
        self.pods = PodCount::of(self.pods.unconfirmed);
        self.after.retain(|step| !step.removes());
        self.waits.push(format!("nothing is removed while the cluster's state cannot be confirmed: {why}"));
        self
    }
}

/// Decides the next steps for a cluster that is not paused and whose UUID is known.
///
/// `size` begins the decision, since all others use its number of pods. Steps are done in the order in which they are
/// added.
pub fn decide(cluster: &Cluster, uuid: Uuid, observed: &Observed) -> Decision {
    let (is_stopped, held) = (cluster.desired_state == DesiredState::Stopped, held_by_pods(observed));
    if is_stopped && held == 0 {
        let mut decision = Decision { pods: PodCount::of(0), ..Decision::default() };
        claims::decide_stopped(cluster, observed, &mut decision);
        return decision;
    }
    let mut decision = size::decide(cluster, observed);
    if is_stopped {
        decision.waits.push(format!(
            "the cluster stops later: {held} volumes, whose claims were deleted, would be lost with their pods"
        ));
    }
    claims::decide(cluster, observed, &mut decision);
    if observed.stores.meta.is_some() {
        resize::decide(cluster, observed, &mut decision);
        stores::decide(cluster, observed, &mut decision);
    } else {
        stores::bootstrap(cluster, uuid, observed, &mut decision);
    }
    stores::report_foreign_volumes(cluster, observed, &mut decision);
    rollout::decide(cluster, observed, &mut decision);
    let unlocated_stores = observed.unlocated_stores(cluster);
    if unlocated_stores > 0 && decision.removes() {
        let why = format!("{unlocated_stores} stores with copies have not said on which worker they are");
        return decision.without_removals(&why);
    }
    decision
}
