//! Manual recovery of a group's log while no replica of it runs: reads the log, and makes one replica the group's only
//! voter.
//!
//! The log is written as by the leader of a new term in a group of one replica: its vote, then a membership with only
//! this replica, then commands. Earlier entries stay before them, even those that were perhaps never committed. The
//! replica gets an id that the group never had, so messages from and to old replicas do not concern it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::mpsc;

use bytes::Bytes;
use openraft::EntryPayload;
use raftduck_model::meta::Replica;
use raftduck_model::{GroupId, LogId, Payload, ReplicaId};
use raftduck_wal::{Entry, GroupLog};

use crate::codec::{corrupt, decode_payload, decode_stored_membership, decode_vote, encode_payload, encode_vote};
use crate::machine::{AppliedState, CommittedEntry, payload_of};
use crate::types::{Command, LeaderId, Membership, Node, Vote, to_raft};

/// Bytes of entries that are read at once.
const READ_BYTES: usize = 8 << 20;
/// The largest command in bytes. A log takes entries of up to 32 MiB.
const COMMAND_BYTES: usize = 31 << 20;

/// What a replica's log and state machine together contain.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicaLogState {
    /// The highest term that the replica knows of.
    pub term: u64,
    /// The last entry in its log or its state machine, whichever is further. None for an empty replica.
    pub last: Option<LogId>,
    /// The commit index as far as this replica knows. The group's may be higher.
    pub committed: Option<LogId>,
    /// The group's sets of voters, as of the last membership in the log. A decision needs a majority of each.
    pub voters: Vec<Vec<Replica>>,
    /// The group's replicas that do not vote.
    pub learners: Vec<Replica>,
}

/// Why a log could not be changed. Nothing was written, except perhaps if the log has [ended](SoleVoterError::Ended).
#[derive(Debug, thiserror::Error)]
pub enum SoleVoterError {
    /// The log has changed since the recovery was planned.
    #[error("the log of group {group} ends at {found:?}, not at {planned:?}: something has written to it meanwhile")]
    Moved {
        group: GroupId,
        /// The last entry.
        found: Option<LogId>,
        /// The last entry according to the plan.
        planned: Option<LogId>,
    },
    #[error("a command of {bytes} bytes does not fit an entry of group {group}")]
    TooLarge { group: GroupId, bytes: usize },
    /// The log closed before the entries were on disk.
    #[error("the log has ended: see the errors above")]
    Ended,
}

/// Reads the log after `applied`, passes each entry to `each`, and returns how far the replica is. May read from the
/// disk.
///
/// # Errors
/// If the log or the applied membership cannot be decoded, or `each` returns an error.
pub fn read(
    log: &GroupLog,
    applied: &AppliedState,
    mut each: impl FnMut(CommittedEntry) -> io::Result<()>,
) -> io::Result<ReplicaLogState> {
    let state = log.state();
    let vote = state.vote.map(decode_vote).transpose().map_err(corrupt)?;
    let mut members = decode_stored_membership(applied.membership.clone()).map_err(corrupt)?;
    let behind = |id: Option<LogId>| id.map_or(0, |id| id.index.saturating_add(1));
    let first = behind(state.purged);
    if behind(applied.last) < first {
        let text =
            format!("the log begins at {first}, but its state ends at {:?}: what lies between is gone", applied.last);
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    let (mut next, end) = (behind(applied.last), behind(state.last));
    while next < end {
        let entries = log.read(next, end, READ_BYTES)?;
        if entries.first().map(|entry| entry.id.index) != Some(next) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("the log has no entry {next}")));
        }
        for entry in entries {
            let entry = committed(entry)?;
            next = entry.id.index.saturating_add(1);
            if let Payload::Membership(bytes) = &entry.payload {
                members = decode_stored_membership(bytes.clone()).map_err(corrupt)?;
            }
            each(entry)?;
        }
    }
    let last = further(state.last, applied.last);
    let membership = members.membership();
    let known = |id: u64| membership.get_node(&id).map(|node| Replica { id: ReplicaId(id), store: node.store });
    let voters = membership.get_joint_config().iter();
    Ok(ReplicaLogState {
        term: vote.map_or(0, |vote| vote.leader_id.term).max(last.map_or(0, |last| last.term)),
        last,
        committed: further(state.committed, applied.last),
        voters: voters.map(|set| set.iter().copied().filter_map(known).collect()).collect(),
        learners: membership.non_write_voter_ids().filter_map(known).collect(),
    })
}

/// The log entry with this index, even if it is passed over. None if the log does not have it.
pub fn entry(log: &GroupLog, index: u64) -> io::Result<Option<CommittedEntry>> {
    log.read(index, index.saturating_add(1), READ_BYTES)?.pop().map(committed).transpose()
}

fn committed(Entry { id, payload }: Entry) -> io::Result<CommittedEntry> {
    let payload = payload_of(to_raft(id), decode_payload(payload).map_err(corrupt)?);
    Ok(CommittedEntry { id, payload, done: None })
}

fn further(a: Option<LogId>, b: Option<LogId>) -> Option<LogId> {
    a.into_iter().chain(b).max_by_key(|id| id.index)
}

/// Makes `replica` its group's only voter. `base` is the last entry in its log or its state machine, whichever is
/// further ([`ReplicaLogState::last`]). The replica appears as the leader of `term`, which proposed `commands`. Returns
/// the last entry's position once everything is on disk. After a crash, call it again: it writes what is missing.
///
/// The caller has to make sure of what cannot be checked here: the group's majority is lost for good, and the replica's
/// id and the term are higher than all that the group ever had. A command of more than [`crate::group::COMMAND_BYTES`]
/// fits no frame to other replicas, so the log has to be [purged](purge_log) up to it before the group runs.
pub fn make_sole_voter(
    log: &GroupLog,
    base: Option<LogId>,
    replica: Replica,
    term: u64,
    commands: &[Bytes],
) -> Result<LogId, SoleVoterError> {
    let group = log.id();
    if let Some(bytes) = commands.iter().map(Bytes::len).find(|bytes| *bytes > COMMAND_BYTES) {
        return Err(SoleVoterError::TooLarge { group, bytes });
    }
    let nodes = BTreeMap::from([(replica.id.0, Node { store: replica.store })]);
    // This cannot fail, since the only voter is among the nodes.
    let alone = Membership::new(vec![BTreeSet::from([replica.id.0])], nodes).unwrap_or_default();
    let payloads = commands.iter().map(|command| EntryPayload::Normal(Command::new(command)));
    let first = base.map_or(0, |base| base.index.saturating_add(1));
    let mut entries: Vec<Entry> = (first..)
        .zip([EntryPayload::Membership(alone)].into_iter().chain(payloads))
        .map(|(index, payload)| Entry {
            id: LogId { term, leader: replica.id, index },
            payload: encode_payload(&payload),
        })
        .collect();
    let last = LogId { term, leader: replica.id, index: first + commands.len() as u64 };
    let found = log.state().last;
    let written = entries.iter().position(|entry| Some(entry.id) == found);
    match written {
        Some(position) => drop(entries.drain(..=position)),
        None if found == base => {}
        // The state machine has installed a snapshot, and the log was not purged yet. A normal start would purge it
        // too.
        None if found.map(|found| found.index) < base.map(|base| base.index) => {
            if let Some(base) = base {
                log.purge(base);
            }
        }
        None => return Err(SoleVoterError::Moved { group, found, planned: base }),
    }
    let (done, durable) = mpsc::channel();
    let vote = Vote { leader_id: LeaderId { term, node_id: replica.id.0 }, committed: true };
    log.save_vote(encode_vote(&vote), Box::new(|| {}));
    // If no entries are left to append, this is called once the vote is on disk.
    log.append(entries, Box::new(move || _ = done.send(())));
    durable.recv().map_err(|_| SoleVoterError::Ended)?;
    Ok(last)
}

/// Removes the log of a group that has no replica on this store any more. Returns once that is on disk. May be
/// repeated.
pub fn remove_log(log: &GroupLog) -> Result<(), SoleVoterError> {
    log.wal().remove_group(log.id());
    flush(log)
}

/// Purges the log up to `upto`, which the state machine's saved state has to include. Returns once that is on disk. May
/// be repeated.
pub fn purge_log(log: &GroupLog, upto: LogId) -> Result<(), SoleVoterError> {
    log.purge(upto);
    flush(log)
}

/// Waits until all earlier requests are on disk.
fn flush(log: &GroupLog) -> Result<(), SoleVoterError> {
    let (done, durable) = mpsc::channel();
    log.append(Vec::new(), Box::new(move || _ = done.send(())));
    durable.recv().map_err(|_| SoleVoterError::Ended)
}
