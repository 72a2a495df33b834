//! Follows a replica's role, and keeps a [`Leadership`] for as long as it is a ready leader: see
//! [`LocalReplica::is_ready`].

use std::sync::Arc;
use std::time::Duration;

use raftduck_consensus::{Role, Status};
use raftduck_model::{GroupId, LogIndex};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::leadership::clock::LogClock;
use crate::leadership::{Backlog, Leadership};
use crate::local_replica::{LocalReplica, Readiness};
use crate::member::Member;
use crate::read_index::catch_up_meta;
use crate::rows::PartitionRows;

/// The wait before a new leader tries again to confirm its term.
const RETRY: Duration = Duration::from_millis(50);

/// Runs until the replica or its store stops.
pub(crate) async fn run(local: LocalReplica, member: Arc<Member>) {
    let mut status = local.group.status();
    let caught_up = async {
        if status.wait_for(|status| status.applied >= local.known).await.is_ok() {
            member.groups_changed.send_replace(());
        }
        std::future::pending().await
    };
    tokio::select! {
        () = follow(&local, &member) => {}
        () = caught_up => {}
        () = member.stop.cancelled() => {}
    }
    local.set_readiness(Readiness::NotReady);
}

async fn follow(local: &LocalReplica, member: &Member) {
    let mut status = local.group.status();
    let mut last = None;
    let set = |readiness| {
        local.set_readiness(readiness);
        member.groups_changed.send_replace(());
    };
    loop {
        let (role, term, leader, halted) = {
            let seen = status.borrow_and_update();
            (seen.role, seen.term, seen.leader, seen.halted.is_some())
        };
        if last.replace((role, term, leader, halted)) != Some((role, term, leader, halted)) {
            member.groups_changed.send_replace(());
        }
        let leads = (role == Role::Leader).then_some(term);
        if local.leadership().is_some_and(|leadership| leadership.is_cut()) {
            set(Readiness::NotReady);
        }
        let ready = local.ready_term();
        if ready.is_some() && ready != leads {
            set(Readiness::NotReady);
        }
        if leads.is_some() && ready != leads {
            tokio::select! {
                // Boxed, so that the task does not keep space for this future the rest of the time.
                prepared = Box::pin(prepare(local, term, member)) => {
                    match prepared {
                        Some(ready) => set(ready),
                        None => tokio::time::sleep(RETRY).await,
                    }
                    continue;
                },
                over = ended(&mut status, role, term) => if over { continue } else { return },
            }
        }
        if halted || status.changed().await.is_err() {
            return;
        }
    }
}

/// Waits until this leader knows everything that was committed before its term, and this store has the newest
/// catalog. None if that did not succeed yet.
async fn prepare(local: &LocalReplica, term: u64, member: &Member) -> Option<Readiness> {
    let began = Instant::now();
    let confirmed = async {
        match local.group.read_index().await {
            Ok(at) => (at.term == term).then_some(LogIndex(at.index)),
            Err(error) => {
                tracing::debug!(group = %local.id(), %error, "a new leader could not confirm its term yet");
                None
            }
        }
    };
    // A partition's leader uses the catalog to check rows and statements, and the partition map to change its
    // members. The previous leader may have used newer versions than this store knows.
    let informed = async { local.id() == GroupId::META || catch_up_meta(member).await };
    let (upto, informed) = tokio::join!(confirmed, informed);
    let upto = upto.filter(|_| informed)?;
    // A quorum that follows this leader does not prove that its log up to here is committed, as answers require.
    local.group.wait_committed(upto).await.ok()?;
    let Some(rows) = &local.rows else {
        // The meta group's leader answers from its applied state.
        local.group.wait_applied(upto).await.ok()?;
        return Some(Readiness::MetaLeader { term });
    };
    let backlog = Backlog::read(&local.group, upto).await;
    let backlog = backlog.inspect_err(|error| {
        tracing::debug!(group = %local.id(), %error, "a new leader could not read its log yet");
    });
    let backlog = backlog.ok()?;
    if let Some(cut) = backlog.cut {
        local.group.wait_applied(cut).await.ok()?;
    }
    let clock = LogClock::start(rows.time().max(backlog.time), (member.config.wall_clock)());
    let last_stamp = rows.with_ledger(|ledger| ledger.stamp()).max(backlog.stamp);
    let context = member.leader_context(local.group.clone(), term, rows.clone(), clock, last_stamp);
    let leadership = Leadership::start(context, backlog);
    let unapplied = upto.0.saturating_sub(local.group.applied().map_or(0, |applied| applied.0));
    let took = began.elapsed().as_millis() as u64;
    tracing::debug!(group = %local.id(), term, took, unapplied, "this replica leads, and takes rows");
    Some(Readiness::PartitionLeader { term, leadership })
}

/// Waits until the replica has another role or term. False if it has stopped.
async fn ended(status: &mut watch::Receiver<Status>, role: Role, term: u64) -> bool {
    status.wait_for(|status| (status.role, status.term) != (role, term)).await.is_ok()
}
