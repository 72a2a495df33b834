//! Calls that a group's leader answers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use raftduck_model::{GroupId, ReplicaId};
use raftduck_wire::proto::store::{
    QuorumsRequest, QuorumsResponse, ReadIndexOutcome, ReadIndexRequest, ReadIndexResponse, TransferLeaderRequest,
    TransferLeaderResponse,
};
use tokio::time::timeout;
use tonic::Status;

use crate::member::Member;
use crate::read_index::round::group_standing;
use crate::{quorum, read_index as reads};

/// The longest that a read index may take, even if the caller allows more. After that, another store may lead.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);

/// The read indexes of the groups that this store leads. A read that starts now has to see all entries up to them.
pub(crate) async fn read_index(member: &Member, request: ReadIndexRequest) -> ReadIndexResponse {
    let ReadIndexRequest { groups, catalog_version, look, relay } = request;
    if look {
        let outcomes = join_all(groups.into_iter().map(|group| group_standing(member, GroupId(group)))).await;
        return ReadIndexResponse { outcomes };
    }
    if member.meta.borrow().catalog_version < catalog_version {
        // If this fails, the caller sees the older version in the answer, and asks again.
        let _ = timeout(READ_INDEX_TIMEOUT, reads::catch_up_meta(member)).await;
    }
    let outcomes = join_all(groups.into_iter().map(|group| index_of(member, GroupId(group), relay)));
    ReadIndexResponse { outcomes: outcomes.await }
}

/// One group's read index, if this store leads it. For the meta group, the answer also has the epoch of the partition
/// map here. With `relay`, a follower answers that too, after it has asked the leader.
async fn index_of(member: &Member, group: GroupId, relay: bool) -> ReadIndexOutcome {
    let unknown = ReadIndexOutcome { group: group.0, ..ReadIndexOutcome::default() };
    let Some(local) = member.group(group) else { return unknown };
    let is_meta = group == GroupId::META;
    if let Ok(Some(read)) = timeout(READ_INDEX_TIMEOUT, reads::read_index(member, &local)).await {
        return ReadIndexOutcome {
            index: read.index.0,
            leader: true,
            catalog_version: read.catalog_version,
            map_epoch: is_meta.then(|| member.meta.borrow().epoch.0),
            ..unknown
        };
    }
    let has_other_leader = local.leader_store().is_some_and(|leader| leader != member.store);
    if relay && is_meta && has_other_leader && reads::catch_up_meta_directly(member).await {
        let meta = member.meta.borrow();
        return ReadIndexOutcome {
            catalog_version: Some(meta.catalog_version),
            map_epoch: Some(meta.epoch.0),
            ..unknown
        };
    }
    unknown
}

/// Which of the groups that this store leads keep a quorum without another store.
///
/// # Errors
/// If the request does not name a store.
pub fn quorums(member: &Member, request: &QuorumsRequest) -> Result<QuorumsResponse, Status> {
    let without = &request.without;
    let without = without.parse().map_err(|_| Status::invalid_argument(format!("{without:?} is not a UUID")))?;
    Ok(quorum::led(member, without))
}

/// Transfers a group's leadership to another voter, if that one has caught up. If it has not, the group would elect a
/// different one, and the replica would have to be sent what it lacks from the beginning.
pub(crate) async fn transfer_leader(member: &Member, request: TransferLeaderRequest) -> TransferLeaderResponse {
    let TransferLeaderRequest { group, to_replica } = request;
    let to = ReplicaId(to_replica);
    let outcome = match member.group(GroupId(group)) {
        Some(local) if !quorum::has_caught_up(&local, to) => {
            Err(format!("replica {to} does not respond, or has not caught up yet"))
        }
        // A copy may take an hour, and the next leader would start it again. A store with unreadable rows never
        // finishes one.
        Some(local) if !local.group.catching_up().is_empty() && !member.is_damaged.load(Ordering::Relaxed) => {
            Err("another replica is being copied".to_owned())
        }
        Some(local) => local.group.transfer_leader(to).await.map_err(|error| error.to_string()),
        None => Err(format!("this store holds no replica of group {group}")),
    };
    TransferLeaderResponse { accepted: outcome.is_ok(), detail: outcome.err().unwrap_or_default() }
}
