//! Asks the replicas of the partitions that this store leads what they have applied, for [`crate::flow_control`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use raftduck_consensus::machine::ApplyWaiter;
use raftduck_model::{GroupId, LogIndex, StoreId};
use raftduck_wire::proto::store::AppliedRequest;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::Indexes;
use crate::flow_control::LedGroup;
use crate::local_replica::LocalReplica;
use crate::member::Member;

/// How often the replicas are asked while writes wait for them, and otherwise. Most workloads never fill the
/// window, and need not pay for many calls.
const HURRIED_INTERVAL: Duration = Duration::from_millis(50);
const RELAXED_INTERVAL: Duration = Duration::from_millis(250);
/// A store that takes longer to answer is slow.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn run(member: Arc<Member>) {
    let control = &member.flow_control;
    let (mut calls, mut reported) = (BTreeMap::<StoreId, JoinHandle<()>>::new(), BTreeSet::new());
    loop {
        let hurry = control.next_poll(RELAXED_INTERVAL).await;
        let led: Vec<LocalReplica> = member.replicas().into_iter().filter(leads_partition).collect();
        let groups: BTreeMap<GroupId, LedGroup> = led.iter().map(|local| (local.id(), describe(local))).collect();
        calls.retain(|_, call| !call.is_finished());
        for (store, partitions) in followers(&groups, member.store) {
            let ask = || tokio::spawn(ask(member.clone(), store, AppliedRequest { partitions, hurry, cut: 0 }));
            calls.entry(store).or_insert_with(ask);
        }
        let rows = led.iter().filter(|_| hurry).filter_map(|local| local.rows.as_deref());
        let _waiters: Vec<_> = rows.map(|rows| ApplyWaiter::new(rows)).collect();
        sleep(HURRIED_INTERVAL).await;

        let own = led.iter().filter_map(|local| Some((local.id(), local.group.applied()?))).collect();
        control.report(member.store, Some(own));
        control.release(&groups);
        let slow = control.slow_stores();
        if slow != reported {
            tracing::info!(?slow, "the stores that do not keep up with writes have changed");
            member.groups_changed.send_replace(());
            reported = slow;
        }
    }
}

/// The other stores that vote in these groups, each with its partitions.
fn followers(groups: &BTreeMap<GroupId, LedGroup>, own: StoreId) -> BTreeMap<StoreId, Vec<u32>> {
    let mut followers: BTreeMap<StoreId, Vec<u32>> = BTreeMap::new();
    for (group, LedGroup { voters, .. }) in groups {
        for store in voters.iter().filter(|store| **store != own) {
            followers.entry(*store).or_default().push(group.0);
        }
    }
    followers
}

fn leads_partition(local: &LocalReplica) -> bool {
    local.rows.is_some() && local.is_ready()
}

fn describe(local: &LocalReplica) -> LedGroup {
    let status = local.group.status();
    let status = status.borrow();
    LedGroup { voters: status.voters.iter().map(|voter| voter.store).collect(), committed: status.committed }
}

/// Asks a store what it has applied, and notes that.
async fn ask(member: Arc<Member>, store: StoreId, request: AppliedRequest) {
    let applied = timeout(ANSWER_TIMEOUT, applied_on(&member, store, request)).await.ok().flatten();
    member.flow_control.report(store, applied);
}

async fn applied_on(member: &Member, store: StoreId, request: AppliedRequest) -> Option<Indexes> {
    match member.directory.client(store).ok()?.applied(request.clone()).await {
        Ok(response) => {
            let applied = response.into_inner().applied.into_iter();
            Some(applied.map(|bound| (GroupId(bound.partition), LogIndex(bound.least_index))).collect())
        }
        // An older release is not waited for.
        Err(status) if status.code() == tonic::Code::Unimplemented => {
            Some(request.partitions.into_iter().map(|partition| (GroupId(partition), LogIndex(u64::MAX))).collect())
        }
        Err(_) => None,
    }
}
