//! Carries out changes of replicas, step by step, in the groups that this store leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftduck_consensus::MembershipChange;
use raftduck_model::meta::MetaCommand;
use raftduck_model::{GroupId, LogThrottle};
use tokio::time::{Instant, timeout};

use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::reconfigure::{Action, GroupView, LastCommitted, next_action};
use crate::splits;
use crate::watch::Watch;

/// The interval between two looks at a group that is being changed.
const INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of one step. It may still succeed later, which the next look shows.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a report to the meta group, which was confirmed just before. Electing another leader that changes the
/// members again takes longer.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// What is remembered about a change between two looks.
#[derive(Default)]
struct Progress {
    last: LastCommitted,
    notice: LogThrottle,
}

impl Progress {
    /// Whether to log this error of a step, which may fail at each look.
    fn is_due(&mut self, error: &str) -> bool {
        self.notice.is_due(error, Instant::now().into_std())
    }
}

pub(crate) async fn run(member: Arc<Member>) {
    let (mut watch, mut progress) = (Watch::start(&member), BTreeMap::<GroupId, Progress>::new());
    loop {
        let now = watch.latest();
        progress.retain(|group, _| now.group(*group).is_some_and(|(_, change)| change.is_some()));
        let mut busy = false;
        for id in now.groups() {
            let Some((_, Some(_))) = now.group(id) else { continue };
            if let Some(local) = member.group(id).filter(LocalReplica::is_ready) {
                busy = true;
                advance(&member, &local, progress.entry(id).or_default()).await;
            }
        }
        watch.changed(busy.then_some(INTERVAL)).await;
    }
}

async fn advance(member: &Arc<Member>, local: &LocalReplica, progress: &mut Progress) {
    let group = local.id();
    // A deposed leader that does not know it yet may see old voters. If it reported them, stores would delete the
    // current ones.
    if local.read_index().await.is_none() {
        return;
    }
    // This must be read after that: a confirmed leader knows everything that earlier leaders used. By an older map, it
    // would continue a change that was cancelled and reported, and nobody would look at the group again.
    let Some((_, Some(change))) = member.meta.borrow().group(group) else { return };
    let members = local.group.members();
    let next = {
        let status = local.group.status();
        let status = status.borrow();
        let view = GroupView::new(local.replica.id, &members, &status);
        next_action(&change, GroupView { committed: progress.last.next(view.committed, Instant::now()), ..view })
    };
    match next {
        Action::Wait => {}
        Action::Step(MembershipChange::AddLearner(_)) if splits::has_whole_log(local) => {}
        Action::HandOver(to) => match local.hand_over(to).await {
            Ok(()) => tracing::info!(%group, %to, "this store's replica will be removed: another leads now"),
            Err(error) if progress.is_due(&error.to_string()) => {
                tracing::warn!(%group, %to, %error, "a leader that will be removed could not be handed over");
            }
            Err(_) => {}
        },
        Action::Step(step) => {
            let error = match timeout(STEP_TIMEOUT, local.group.change_members(&members, step.clone())).await {
                Ok(Ok(())) => {
                    tracing::info!(%group, ?step, "a group's members change");
                    return;
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => "it takes too long".to_owned(),
            };
            if progress.is_due(&error) {
                tracing::warn!(%group, ?step, error, "a group's members were not changed: trying again");
            }
        }
        Action::Report(voters) => {
            let command = MetaCommand::EndChange { group, change, voters };
            match member.propose_meta(&command, Instant::now() + REPORT_TIMEOUT).await {
                // The new state arrives on its own.
                Ok(Ok(_)) => tracing::info!(%group, "a group's members have changed"),
                Ok(Err(error)) if progress.is_due(&error.to_string()) => {
                    tracing::error!(%group, %error, "the meta group refuses a change that was made");
                }
                Err(error) if progress.is_due(&error.to_string()) => {
                    tracing::warn!(%group, %error, "a change could not be reported yet");
                }
                Ok(Err(_)) | Err(_) => {}
            }
        }
    }
}
