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
/// Without a state, the log gets only the lowest vote. That tells it from a log that was lost.
///
/// # Errors
/// If the log closes before all is on disk.
pub async fn fork_log(log: &GroupLog, base: Option<LogId>, voters: &[Replica]) -> Result<(), Stopped> {
    let vote = |term, node_id| encode_vote(&Vote { leader_id: LeaderId { term, node_id }, committed: false });
    let (done, durable) = oneshot::channel();
    let done = Box::new(move || _ = done.send(()));
    match base {
        Some(base) => {
            let missing = Some(first_entry(base, voters)).filter(|first| log.state().last != Some(first.id));
            log.purge(base);
            log.save_vote(vote(base.term, base.leader.0), Box::new(|| {}));
            log.append(Vec::from_iter(missing), done);
        }
        None => log.save_vote(vote(0, 0), done),
    }
    durable.await.map_err(|_| Stopped)
}

fn first_entry(base: LogId, voters: &[Replica]) -> Entry {
    let nodes = BTreeMap::from_iter(voters.iter().map(|voter| (voter.id.0, Node { store: voter.store })));
    // This cannot fail, since the voters are the nodes.
    let members = Membership::new(vec![nodes.keys().copied().collect()], nodes).unwrap_or_default();
    Entry { id: LogId { index: base.index + 1, ..base }, payload: encode_payload(&EntryPayload::Membership(members)) }
}
