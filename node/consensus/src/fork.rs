//! Starts a group whose state comes from an entry of another group.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use raftduck_model::LogId;
use raftduck_model::meta::Replica;
use raftduck_wal::{Entry, GroupLog};
use tokio::sync::oneshot;

use crate::codec::{encode_payload, encode_vote};
use crate::group::Stopped;
use crate::types::{LeaderId, Membership, Node, Vote};

/// Writes the log of a replica that has never run, and whose state machine is at `base`. All `voters` write the same
/// entry, as if the leader of `base` had sent it, and then hold an election. After a crash, call it again.
///
/// # Errors
/// If the log closes before all is on disk.
pub async fn fork_log(log: &GroupLog, base: LogId, voters: &[Replica]) -> Result<(), Stopped> {
    let nodes = BTreeMap::from_iter(voters.iter().map(|voter| (voter.id.0, Node { store: voter.store })));
    // This cannot fail, since the voters are the nodes.
    let members = Membership::new(vec![nodes.keys().copied().collect()], nodes).unwrap_or_default();
    let first = Entry {
        id: LogId { index: base.index + 1, ..base },
        payload: encode_payload(&EntryPayload::Membership(members)),
    };
    let is_missing = log.state().last != Some(first.id);
    let vote = Vote { leader_id: LeaderId { term: base.term, node_id: base.leader.0 }, committed: false };
    let (done, durable) = oneshot::channel();
    log.purge(base);
    log.save_vote(encode_vote(&vote), Box::new(|| {}));
    log.append(Vec::from_iter(is_missing.then_some(first)), Box::new(move || _ = done.send(())));
    durable.await.map_err(|_| Stopped)
}
