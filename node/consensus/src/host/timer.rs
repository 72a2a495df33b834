//! One timer for the heartbeats of all groups. They send them at the same moments, so those for one peer fit into one
//! message.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Weak;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::inner::HostInner;
use crate::group::Group;
use crate::runtime::read_clock;
use crate::status::Role;
use crate::timing::Timing;

/// Sends the heartbeats of the host's groups until the host stops or is dropped.
pub(super) async fn run(host: Weak<HostInner>, timing: Timing) {
    let mut rounds = interval(timing.round());
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_heartbeat = Instant::now();
    loop {
        rounds.tick().await;
        let Some(host) = host.upgrade().filter(|host| !*host.stop.borrow()) else { return };
        read_clock();
        if timing.is_heartbeat_due(last_heartbeat.elapsed()) {
            last_heartbeat = Instant::now();
            host.links.is_optional_round.fetch_not(Ordering::Relaxed);
            host.groups.read().values().flatten().for_each(send_heartbeat);
        }
    }
}

fn send_heartbeat(group: &Group) {
    if group.0.status.borrow().role == Role::Leader {
        // This completes immediately unless openraft's queue is full. Then it is too busy for a heartbeat.
        let send = || tokio::task::unconstrained(group.0.raft.trigger().heartbeat()).now_or_never();
        // After a panic in a group, calls to its openraft may panic too. The other groups still need this timer.
        let _ = catch_unwind(AssertUnwindSafe(send));
    }
}
