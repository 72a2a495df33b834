//! Prepares the splits of this store's partitions, one at a time, and makes the cuts of those that it leads.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use raftduck_consensus::machine::ApplyWaiter;
use raftduck_model::meta::MetaCommand;
use raftduck_model::placement::SplitReport;
use raftduck_model::{LogThrottle, Split, StoreId};
use raftduck_wire::http::Space;
use raftduck_wire::proto::store::AppliedRequest;
use tokio::time::{Instant, sleep, timeout};

use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::rows::PartitionRows;
use crate::splits::{CUT_NOTICE, expect_cut, next_split};
use crate::watch::Watch;

/// How often new rows are divided while a split waits for its cut. The cut has to divide the rest.
const INTERVAL: Duration = Duration::from_millis(500);
/// How often the size of the partitions and the room on the volume are looked at.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(25);

pub(crate) async fn run(member: Arc<Member>) {
    tokio::join!(prepare_splits(&member), make_cuts(&member));
}

async fn prepare_splits(member: &Member) {
    let (mut watch, mut notice) = (Watch::start(member), LogThrottle::default());
    loop {
        let meta = watch.latest();
        let bytes = member.rows.stored_bytes() / partitions_here(member).max(1);
        let is_oversized = meta.growth.max_bytes.is_some_and(|most| bytes > most);
        let mut report = SplitReport {
            oversized_at: if is_oversized { meta.partitions.len() as u32 } else { 0 },
            ..SplitReport::default()
        };
        let mut pause = if meta.pending_splits().next().is_some() { INTERVAL } else { IDLE_INTERVAL };
        // A cut must not wait behind the steps of the next split.
        let is_cutting = meta.open_split().is_some_and(|split| member.group(split.parent.group()).is_some());
        if !is_cutting
            && let Some((split, rows)) = next_split(member, &meta).and_then(|(split, local)| Some((split, local.rows?)))
        {
            report.lacks_room = lacks_room(member, bytes).await;
            let prepare = async {
                if report.lacks_room {
                    return Err("the volume has no room for a second copy of its rows: add space or workers".to_owned());
                }
                rows.prepare_split(split).await.map_err(|error| error.to_string())
            };
            // There is no time limit: on a busy store, attempts that began anew would never reach the last table.
            let prepared = tokio::select! {
                biased;
                prepared = prepare => Some(prepared),
                () = called_off(member, split, bytes) => None,
            };
            match prepared {
                Some(Ok(())) => report.prepared = split.number,
                Some(Err(reason)) if notice.is_due(&reason, Instant::now().into_std()) => {
                    tracing::warn!(partition = %split.parent, reason, "a partition waits for its split");
                }
                Some(Err(_)) => {}
                None => pause = Duration::ZERO,
            }
        }
        if std::mem::replace(&mut *member.split_report.lock(), report) != report {
            member.groups_changed.send_replace(());
        }
        watch.changed(Some(pause)).await;
    }
}

async fn lacks_room(member: &Member, bytes: u64) -> bool {
    *member.space.borrow() != Space::Enough || member.free_bytes().await.is_some_and(|free| free < bytes)
}

/// Returns once the split is no longer this store's next one, or the volume has less than `bytes` free.
async fn called_off(member: &Member, split: Split, bytes: u64) {
    loop {
        sleep(IDLE_INTERVAL).await;
        let is_next = next_split(member, &Watch::start(member).latest()).is_some_and(|(next, _)| next == split);
        if !is_next || lacks_room(member, bytes).await {
            return;
        }
    }
}

/// Those that are being added or removed have rows too.
fn partitions_here(member: &Member) -> u64 {
    member.registry.all().iter().filter(|(group, _)| group.partition().is_some()).count() as u64
}

async fn make_cuts(member: &Member) {
    let mut watch = Watch::start(member);
    loop {
        let meta = watch.latest();
        // Writes pause until the cut is applied, so it must not wait for further entries.
        let parent = meta.open_split().and_then(|split| member.group(split.parent.group())?.rows);
        let _waiter = parent.as_deref().map(|rows| ApplyWaiter::new(rows));
        let led =
            next_split(member, &meta).filter(|(split, local)| meta.open_split() == Some(*split) && local.is_ready());
        if let Some((split, local)) = &led {
            cut(member, local, *split).await;
        }
        // Otherwise, the child's writes would wait for an election timeout.
        if let Some(split) = meta.open_split()
            && let Some(child) = member.group(split.child.group())
            && member.group(split.parent.group()).is_some_and(|parent| parent.is_ready())
        {
            child.group.campaign().await;
            // Another pre-vote before the answers would begin a second election.
            sleep(RETRY).await;
        }
        watch.changed(meta.open_split().map(|_| RETRY)).await;
    }
}

/// One attempt. The log and the map show what is left for the next.
async fn cut(member: &Member, local: &LocalReplica, split: Split) -> Option<()> {
    if local.lineage().generation() < split.number {
        let others = local.group.members().voters.into_iter().filter(|voter| voter.store != member.store);
        let notices = timeout(CUT_NOTICE, join_all(others.map(|voter| announce_cut(member, voter.store, split))));
        join(expect_cut(member, split.number), notices).await.0?;
        let mut proposal = local.leadership().filter(|leadership| leadership.generation() < split.number)?.cut(split);
        timeout(PROPOSAL_TIMEOUT, proposal.committed()).await.ok()?.ok()?;
        local.group.announce_commit_index();
        proposal.applied().await.ok()?;
    }
    let index = local.lineage().cut_after(split.number - 1)?;
    let report = MetaCommand::EndCut { split: split.number, index };
    member.propose_meta(&report, Instant::now() + PROPOSAL_TIMEOUT).await.ok()?.ok()?;
    tracing::info!(parent = %split.parent, child = %split.child, %index, "a partition has split");
    Some(())
}

/// Returns when the store is ready for the cut, or cannot be reached.
async fn announce_cut(member: &Member, store: StoreId, split: Split) {
    if let Ok(mut client) = member.directory.client(store) {
        let _ = client.applied(AppliedRequest { cut: split.number, ..AppliedRequest::default() }).await;
    }
}
