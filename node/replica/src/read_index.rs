//! Linearizable reads: up to which entry each partition must be applied before it is read, and which catalog the read
//! uses.
//!
//! The leader of each group returns its read index, which is the last entry that a read has to see (Ongaro's thesis,
//! §6.4). It also returns the version of the catalog that it knows.
//!
//! A client that changes the catalog gets its answer only when the leader of every partition knows the change. A new
//! leader starts its work only when it knows all earlier changes. So any leader's version is new enough, and neither
//! reads nor writes have to ask the meta group.

mod request;
pub(crate) mod round;
pub(crate) mod shared_rounds;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use raftduck_consensus::Stopped;
use raftduck_model::meta::Meta;
use raftduck_model::{Epoch, GroupId, LogIndex, StoreId};
use raftduck_wire::proto::store::{ReadIndexOutcome, ReadIndexRequest, WatchRequest};
use tokio::time::{Instant, timeout, timeout_at};

use self::request::{ReadIndex, ask};
use self::round::run_round;
use crate::Indexes;
use crate::local_replica::LocalReplica;
use crate::member::Member;

/// The timeout of the first call to another store. It is short, since a frozen store never answers, and its groups soon
/// elect other leaders. For slow clusters, each later attempt may take as long as all before it together.
const ATTEMPT: Duration = Duration::from_millis(250);
/// The pause between two attempts. An election takes a few of them.
const PAUSE: Duration = Duration::from_millis(25);
/// How long a group may be without a leader before the read has to go to another store.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(2);
/// A replica that has heard its leader within this time is not leaderless, even if the leader takes longer to answer.
/// No other store would get the answer sooner.
const LEADER_HEARD: Duration = Duration::from_secs(1);
/// How long this store may apply nothing before the read has to go to another store. If memory is short, one
/// transaction of wide rows can take seconds.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a cluster state to be pushed to this store before asking for it.
const PUSH_WAIT: Duration = Duration::from_millis(100);

/// Waits until this store is ready for a linearizable read of anything in these groups: it has applied everything that
/// was committed when this was called, and knows every catalog change that was acknowledged to a client. Returns the
/// last entry of each group that the read has to see.
///
/// # Errors
/// The groups for which that did not happen before `deadline`, or before this store stopped making progress.
pub async fn catch_up(
    member: &Member,
    groups: &[LocalReplica],
    deadline: Instant,
) -> Result<BTreeMap<GroupId, LogIndex>, Vec<GroupId>> {
    let indexes = read_indexes(member, groups, deadline).await?;
    wait_for_each(member, groups, &indexes, deadline, |local, index| local.group.wait_applied(index)).await?;
    Ok(indexes)
}

/// The same for a read of one partition's keys, which does not wait for rows.
pub(crate) async fn catch_up_keys(member: &Member, local: &LocalReplica, deadline: Instant) -> Option<LogIndex> {
    let groups = std::slice::from_ref(local);
    let indexes = read_indexes(member, groups, deadline).await.ok()?;
    wait_for_each(member, groups, &indexes, deadline, LocalReplica::wait_previewed).await.ok()?;
    indexes.get(&local.id()).copied()
}

/// The last entry of each group that a read has to see if it begins now. Waits until this store knows the catalog of
/// these entries, but not for the entries.
///
/// # Errors
/// The groups that have no leader.
pub(crate) async fn read_indexes(
    member: &Member,
    groups: &[LocalReplica],
    deadline: Instant,
) -> Result<Indexes, Vec<GroupId>> {
    let mut found = BTreeMap::new();
    let _ = timeout_at(deadline.min(Instant::now() + STALL_TIMEOUT), ask_until_found(member, groups, &mut found)).await;
    let open: Vec<GroupId> = groups.iter().map(LocalReplica::id).filter(|group| !found.contains_key(group)).collect();
    if !open.is_empty() {
        return Err(open);
    }
    let newest = found.values().filter_map(|found| found.catalog_version.map(|version| (version, found.store))).max();
    if let Some((version, store)) = newest
        && !wait_for_meta(member, version, Epoch::default(), store, deadline.min(Instant::now() + LEADERLESS_TIMEOUT))
            .await
    {
        return Err(groups.iter().map(LocalReplica::id).collect());
    }
    Ok(found.into_iter().map(|(group, found)| (group, found.index)).collect())
}

/// Asks the leader of every group for its read index. Returns early if a group has no leader.
async fn ask_until_found(member: &Member, groups: &[LocalReplica], found: &mut BTreeMap<GroupId, ReadIndex>) {
    let began = Instant::now();
    loop {
        let silent = |local: &&LocalReplica| !found.contains_key(&local.id());
        let silent: Vec<LocalReplica> = groups.iter().filter(silent).cloned().collect();
        let is_leaderless = |local: &LocalReplica| local.group.time_since_contact() > LEADER_HEARD;
        if silent.is_empty() || began.elapsed() > LEADERLESS_TIMEOUT && silent.iter().any(is_leaderless) {
            return;
        }
        found.extend(find_read_indexes(member, &silent, ATTEMPT.max(began.elapsed())).await);
        if found.len() < groups.len() {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Waits until `reach` has returned for each group that has one of the `indexes`.
///
/// # Errors
/// The groups for which that did not happen before `deadline`, or before this store stopped making progress.
pub(crate) async fn wait_for_each<'a, F: Future<Output = Result<(), Stopped>>>(
    member: &Member,
    groups: &'a [LocalReplica],
    indexes: &Indexes,
    deadline: Instant,
    reach: impl Fn(&'a LocalReplica, LogIndex) -> F,
) -> Result<(), Vec<GroupId>> {
    let (mut open, mut waits) = (BTreeSet::new(), FuturesUnordered::new());
    for local in groups {
        let Some(index) = indexes.get(&local.id()) else { continue };
        let (group, reached) = (local.id(), reach(local, *index));
        open.insert(group);
        waits.push(async move { reached.await.map(|()| group) });
    }
    let all = async {
        while let Some(reached) = waits.next().await {
            if let Ok(group) = reached {
                open.remove(&group);
            }
        }
    };
    tokio::select! {
        biased;
        () = all => {}
        () = stalled(|| count_applied(member), deadline) => {}
    }
    if open.is_empty() { Ok(()) } else { Err(open.into_iter().collect()) }
}

/// The entries that this store's replicas have applied, all together.
fn count_applied(member: &Member) -> u64 {
    member.replicas().iter().map(|local| local.group.applied().map_or(0, |index| index.0)).sum()
}

/// Returns at `deadline`, or once this store has applied nothing for [`STALL_TIMEOUT`]. While it applies entries,
/// waiting is better than asking elsewhere: after a large load, the other stores are busy with the same entries.
async fn stalled(applied: impl Fn() -> u64, deadline: Instant) {
    // Most reads are ready before this, and counting looks at every replica of the store.
    if timeout_at(deadline, tokio::time::sleep(PAUSE)).await.is_err() {
        return;
    }
    let mut last = applied();
    while timeout_at(deadline, tokio::time::sleep(STALL_TIMEOUT)).await.is_ok() {
        let now = applied();
        if now <= last {
            return;
        }
        last = now;
    }
}

/// The read index of a group that this store leads. None if it does not lead it.
pub(crate) async fn read_index(member: &Member, local: &LocalReplica) -> Option<ReadIndex> {
    let index = local.read_index().await?;
    if local.id() == GroupId::META {
        // The catalog version comes from the applied state.
        local.group.wait_applied(index).await.ok()?;
    }
    Some(ReadIndex { index, catalog_version: Some(member.meta.borrow().catalog_version), store: member.store })
}

/// Waits until this store knows every change of the catalog and the partition map that was made before this call. False
/// if the meta group's leader does not answer, or if this store does not get the changes in time.
///
/// Every new leader of a partition calls this again and again until it succeeds. If each asked all stores itself, a
/// large cluster whose meta group has no leader would be busy with that alone.
pub(crate) async fn catch_up_meta(member: &Member) -> bool {
    member.meta_catch_ups.share(catch_up_meta_any_way(member)).await
}

async fn catch_up_meta_any_way(member: &Member) -> bool {
    if catch_up_meta_directly(member).await {
        return true;
    }
    // Only the network between the leader and this store may be broken, so the group's followers are asked to relay.
    let request = ReadIndexRequest { groups: vec![GroupId::META.0], relay: true, ..Default::default() };
    let named = member.meta.borrow().replicas.iter().map(|replica| replica.store).collect();
    let mut answers = ask_all(member, named, request, 4 * ATTEMPT);
    while let Some((store, outcomes)) = answers.next().await {
        if let Some((version, epoch)) =
            outcomes.iter().find_map(|outcome| outcome.catalog_version.zip(outcome.map_epoch))
        {
            return wait_for_meta(member, version, Epoch(epoch), store, Instant::now() + ATTEMPT).await;
        }
    }
    false
}

/// The same as [`catch_up_meta`], but asks only the meta group's leader.
pub(crate) async fn catch_up_meta_directly(member: &Member) -> bool {
    if let Some(meta) = member.group(GroupId::META)
        && let Ok(Some(_)) = timeout(ATTEMPT, read_index(member, &meta)).await
    {
        return true;
    }
    let named: BTreeSet<StoreId> = member.meta.borrow().replicas.iter().map(|replica| replica.store).collect();
    let all = member.directory.stores().into_iter().collect();
    // The partition map here may be old, so all stores are asked next.
    for stores in [named, all] {
        let request = ReadIndexRequest { groups: vec![GroupId::META.0], ..Default::default() };
        let mut answers = ask_all(member, stores, request, ATTEMPT);
        while let Some((store, outcomes)) = answers.next().await {
            if let Some(outcome) = outcomes.iter().find(|outcome| outcome.leader) {
                let Some(version) = outcome.catalog_version else { return true };
                // The previous release does not report the map's epoch.
                let epoch = Epoch(outcome.map_epoch.unwrap_or_default());
                return wait_for_meta(member, version, epoch, store, Instant::now() + ATTEMPT).await;
            }
        }
    }
    false
}

/// Waits until this store knows a cluster state that is at least this new. If none is pushed soon, asks `store` for its
/// own.
async fn wait_for_meta(member: &Member, catalog_version: u64, epoch: Epoch, store: StoreId, deadline: Instant) -> bool {
    let is_new = |meta: &Meta| meta.catalog_version >= catalog_version && meta.epoch >= epoch;
    let mut meta = member.meta.clone();
    let news = deadline.min(Instant::now() + PUSH_WAIT);
    if let Ok(heard) = timeout_at(news, meta.wait_for(|meta| is_new(meta))).await {
        return heard.is_ok();
    }
    // The store that usually pushes the cluster state to this one may be behind itself.
    let asked = async {
        let mut updates = member.directory.client(store).ok()?.watch(WatchRequest::default()).await.ok()?.into_inner();
        let update = updates.message().await.ok()??;
        Meta::from_json(&update.meta).ok()
    };
    if let Ok(Some(answered)) = timeout_at(deadline, asked).await {
        member.learn_meta(&answered);
    }
    is_new(&member.meta.borrow())
}

/// Makes one attempt to get the read indexes of these groups. Groups without a result are left out.
async fn find_read_indexes(
    member: &Member,
    groups: &[LocalReplica],
    allowed: Duration,
) -> BTreeMap<GroupId, ReadIndex> {
    let ids = groups.iter().map(LocalReplica::id).collect();
    let mut found = member.shared_rounds.share(ids, |groups| run_round(member, groups)).await;
    let open: Vec<LocalReplica> = groups.iter().filter(|local| !found.contains_key(&local.id())).cloned().collect();
    if !open.is_empty() {
        found.extend(ask_leaders(member, &open, allowed).await);
    }
    found
}

/// Asks the leader of each group for its read index. Groups whose leader does not answer in time are left out.
async fn ask_leaders(member: &Member, groups: &[LocalReplica], allowed: Duration) -> BTreeMap<GroupId, ReadIndex> {
    let mut elsewhere: BTreeMap<StoreId, Vec<u32>> = BTreeMap::new();
    let mut here = Vec::new();
    for local in groups {
        match local.leader_store() {
            Some(store) if store == member.store => here.push(local),
            Some(store) => elsewhere.entry(store).or_default().push(local.id().0),
            None => {}
        }
    }
    let here = join_all(here.into_iter().map(|local| async move {
        let found = timeout(allowed, read_index(member, local)).await.ok()??;
        Some((local.id(), found))
    }));
    let elsewhere = join_all(elsewhere.into_iter().map(|(store, groups)| async move {
        let led = |outcome: ReadIndexOutcome| {
            outcome.leader.then(|| (GroupId(outcome.group), ReadIndex::new(&outcome, store)))
        };
        let request = ReadIndexRequest { groups, ..Default::default() };
        ask(&member.directory, store, request, allowed).await.into_iter().filter_map(led).collect::<Vec<_>>()
    }));
    let (here, elsewhere) = tokio::join!(here, elsewhere);
    here.into_iter().flatten().chain(elsewhere.into_iter().flatten()).collect()
}

/// Asks all of these stores except this one, and streams their answers.
fn ask_all(
    member: &Member,
    stores: BTreeSet<StoreId>,
    request: ReadIndexRequest,
    allowed: Duration,
) -> impl Stream<Item = (StoreId, Vec<ReadIndexOutcome>)> + Unpin {
    let others = stores.into_iter().filter(|store| *store != member.store);
    let answers = others.map(move |store| {
        let request = request.clone();
        async move { (store, ask(&member.directory, store, request, allowed).await) }
    });
    answers.collect::<FuturesUnordered<_>>()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn a_read_that_is_ready_at_once_looks_at_no_other_replica() {
        let has_counted = Cell::new(false);
        let count = || {
            has_counted.set(true);
            0
        };
        let stall = pin!(stalled(count, Instant::now() + STALL_TIMEOUT));
        assert!(poll!(stall).is_pending() && !has_counted.get());
    }
}
