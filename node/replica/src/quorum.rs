//! Checks whether the cluster can do without a store: every group must keep a majority of voters that answer and have
//! its log.
//!
//! Only a group's leader knows that, so all stores are asked when a check is requested.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use raftduck_consensus::Role;
use raftduck_model::meta::Replica;
use raftduck_model::{GroupId, ReplicaId, StoreId};
use raftduck_wire::proto::store::{QuorumsRequest, QuorumsResponse};
use tokio::time::timeout;

use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::reconfigure::is_nearly_caught_up;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The groups for which no leader confirms that they keep a quorum without the store. Groups that have no quorum
/// anyway, since most of their replicas have halted, are left out: a restart takes nothing from them, and may be what
/// they need.
pub async fn groups_without_quorum(member: &Member, without: StoreId) -> Vec<GroupId> {
    let meta = member.meta.borrow().clone();
    let answers = join_all(meta.stores.keys().map(|store| ask(member, *store, without, ANSWER_TIMEOUT))).await;
    let (mut kept, mut lost) = (BTreeSet::new(), BTreeSet::new());
    for answer in answers.into_iter().flatten() {
        kept.extend(answer.kept);
        lost.extend(answer.lost);
    }
    // Two stores may both believe that they lead a group. Then the worse answer counts.
    let lost: Vec<GroupId> =
        meta.groups().filter(|group| !kept.contains(&group.0) || lost.contains(&group.0)).collect();
    if lost.is_empty() {
        return lost;
    }
    let stopped = stopped_groups(member, ANSWER_TIMEOUT).await;
    lost.into_iter().filter(|group| !stopped.contains(group)).collect()
}

/// The groups that cannot have a leader, since most of their replicas have halted. Only stores that answer `within`
/// this time count.
pub async fn stopped_groups(member: &Member, within: Duration) -> BTreeSet<GroupId> {
    let meta = member.meta.borrow().clone();
    // Each store is asked about itself. It lists the groups whose replica has halted there. It also lists groups that
    // it leads and that keep a quorum without it, but most replicas of those run, and no other store lists them.
    let named_by_store = join_all(meta.stores.keys().copied().map(|store| async move {
        let answer = ask(member, store, store, within).await;
        (store, answer.unwrap_or_default().kept)
    }));
    let named_by_store: BTreeMap<StoreId, Vec<u32>> = named_by_store.await.into_iter().collect();
    let has_stopped = |group: GroupId| {
        let Some((voters, _)) = meta.group(group) else { return false };
        let goes_on = |voter: &&Replica| named_by_store.get(&voter.store).is_none_or(|named| !named.contains(&group.0));
        2 * voters.iter().filter(goes_on).count() <= voters.len()
    };
    meta.groups().filter(|group| has_stopped(*group)).collect()
}

async fn ask(member: &Member, store: StoreId, without: StoreId, within: Duration) -> Option<QuorumsResponse> {
    let mut client = member.directory.client(store).ok()?;
    let request = QuorumsRequest { without: without.to_string() };
    timeout(within, client.quorums(request)).await.ok()?.ok().map(tonic::Response::into_inner)
}

/// The answer for the groups that this store leads. If the question is about this store itself, groups whose replica
/// has halted here count as kept too: they lose nothing without it.
pub(crate) fn led(member: &Member, without: StoreId) -> QuorumsResponse {
    let leads = |local: &LocalReplica| local.group.status().borrow().role == Role::Leader;
    let has_stopped = |local: &LocalReplica| without == member.store && local.group.status().borrow().halted.is_some();
    let asked = member.replicas().into_iter().filter(|local| leads(local) || has_stopped(local));
    let (kept, lost): (Vec<LocalReplica>, Vec<LocalReplica>) =
        asked.partition(|local| has_stopped(local) || keeps_quorum(local, without));
    let ids = |groups: Vec<LocalReplica>| groups.iter().map(|local| local.id().0).collect();
    QuorumsResponse { kept: ids(kept), lost: ids(lost) }
}

fn keeps_quorum(local: &LocalReplica, without: StoreId) -> bool {
    let members = local.group.members();
    let stay = members.voters.iter().filter(|voter| voter.store != without);
    let fit = stay.filter(|voter| has_caught_up(local, voter.id)).count();
    // During a joint membership, both sets of voters would have to be counted. Wait until it is over.
    !members.joint && 2 * fit > members.voters.len()
}

/// Whether a replica answers its leader, which is on this store, and has nearly all committed entries. True for the
/// leader itself.
pub(crate) fn has_caught_up(leader: &LocalReplica, replica: ReplicaId) -> bool {
    let committed = leader.committed();
    let status = leader.group.status();
    let status = status.borrow();
    // A few missing entries do not matter: under load, some are always in flight to all followers.
    replica == leader.replica.id || is_nearly_caught_up(replica, &status.followers, committed)
}
