//! Flow control: slows writers of rows down, so that every healthy replica applies a write soon after its commit.
//!
//! A write takes its bytes from the [`Window`] of its leader's store, and gives them back when the replicas have applied
//! it. The window's size follows the rate at which they do, so it bounds a time, whatever the rows and the machines are.
//! [`Replicas`] decides which replicas are waited for.

mod replicas;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_consensus::machine::ApplyWaiter;
use raftduck_model::{GroupId, LogIndex, RowIds, StoreId, TableId};
use raftduck_wire::proto::store::AppliedRequest;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::replicas::{LedGroup, Replicas};
use self::window::Window;
use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::read_index::Indexes;

pub(crate) use self::window::Permit;

/// How often the replicas are asked while writes wait for them, and otherwise.
const HURRIED_INTERVAL: Duration = Duration::from_millis(50);
const RELAXED_INTERVAL: Duration = Duration::from_millis(250);
/// A store that takes longer to answer is slow.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Deleting a row takes about as long as writing so many bytes: one that is listed, and one in a span of entries.
const LISTED_ROW_BYTES: usize = 256;
const SPANNED_ROW_BYTES: usize = 4;

#[derive(Default)]
pub(crate) struct FlowControl {
    window: Window,
    replicas: Mutex<Replicas<Permit>>,
    /// Notified when there are replicas to ask again, and when a write has to wait.
    wake: Notify,
}

impl FlowControl {
    /// Waits until rows of this size may be written to the table, and others deleted. The caller has to set a timeout.
    pub(crate) async fn acquire(&self, table: TableId, bytes: usize, gone: Option<&RowIds>) -> Option<Permit> {
        let row_bytes = |gone: &RowIds| if gone.spans().is_empty() { LISTED_ROW_BYTES } else { SPANNED_ROW_BYTES };
        match self.window.acquire(table, bytes + gone.map_or(0, |gone| gone.rows() * row_bytes(gone))) {
            Ok(permit) => Some(permit),
            Err(granted) => {
                self.wake.notify_one();
                granted.await.ok()
            }
        }
    }

    /// Keeps the permit of a committed entry until the replicas have applied that.
    pub(crate) fn hold(&self, group: GroupId, index: LogIndex, permit: Permit) {
        self.update(|replicas| replicas.hold(group, index, permit));
    }

    fn update(&self, change: impl FnOnce(&mut Replicas<Permit>)) {
        let mut replicas = self.replicas.lock();
        let was_idle = replicas.is_idle();
        change(&mut replicas);
        if was_idle && !replicas.is_idle() {
            self.wake.notify_one();
        }
    }

    fn is_urgent(&self) -> bool {
        self.window.is_half_used() || self.replicas.lock().has_stragglers(Instant::now())
    }

    /// The stores that writers do not wait for, since they do not keep up.
    pub(crate) fn slow_stores(&self) -> BTreeSet<StoreId> {
        self.replicas.lock().slow_stores()
    }
}

/// Asks the replicas what they have applied, and releases the permits of those entries.
pub(crate) async fn run(member: Arc<Member>) {
    let control = &member.flow_control;
    let (mut calls, mut reported) = (BTreeMap::<StoreId, JoinHandle<()>>::new(), BTreeSet::new());
    loop {
        while control.replicas.lock().is_idle() {
            control.wake.notified().await;
        }
        if !control.is_urgent() {
            // Most workloads never fill the window, and need not pay for many calls.
            let _ = timeout(RELAXED_INTERVAL, control.wake.notified()).await;
        }
        let hurry = control.is_urgent();
        let led: Vec<LocalReplica> = member.replicas().into_iter().filter(leads_partition).collect();
        let groups: BTreeMap<GroupId, LedGroup> = led.iter().map(|local| (local.id(), describe(local))).collect();
        calls.retain(|_, call| !call.is_finished());
        for (store, partitions) in followers(&groups, member.store) {
            let ask = || tokio::spawn(ask(member.clone(), store, AppliedRequest { partitions, hurry }));
            calls.entry(store).or_insert_with(ask);
        }
        let rows = led.iter().filter(|_| hurry).filter_map(|local| local.rows.as_deref());
        let _waiters: Vec<_> = rows.map(|rows| ApplyWaiter::new(rows)).collect();
        sleep(HURRIED_INTERVAL).await;

        let own = led.iter().filter_map(|local| Some((local.id(), local.group.applied()?))).collect();
        let (released, slow) = {
            let (mut replicas, now) = (control.replicas.lock(), Instant::now());
            replicas.report(member.store, Some(own), now);
            (replicas.release(&groups, control.window.has_waiters(), now), replicas.slow_stores())
        };
        released.into_iter().for_each(Permit::applied);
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
    member.flow_control.update(|replicas| replicas.report(store, applied, Instant::now()));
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
