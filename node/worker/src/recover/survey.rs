//! Reads a volume whose worker does not run.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use raftduck_consensus::machine::AppliedState;
use raftduck_consensus::recover::{self, ReplicaLogState};
use raftduck_engine::inspect;
use raftduck_model::{
    Command, CommandBody, GroupId, LogIndex, Payload, ReplicaId, StoreId, Table, TableId, error_chain,
};
use raftduck_replica::meta::MetaMachine;
use raftduck_wal::{GroupLog, Options, RealDisk, Wal, abort_process};
use tokio::sync::watch;

use crate::recover::plan::RecoveryPlan;
use crate::recover::report::{ReplicaReport, Report};
use crate::recover::transactions::Replay;
use crate::volume::{LOG_FOLDER, ROWS_FOLDER, Volume, VolumeError};

/// Errors about damaged files say how to start with an empty volume. That would be wrong if this volume is the last
/// one.
const KEEP_VOLUME: &str = "nothing can be recovered from this volume as it is. If it is the last one that is left, do \
                           not empty it: docs/operating/recovery.md says how to copy its rows";

/// Why a volume could not be read.
#[derive(Debug, thiserror::Error)]
pub enum SurveyError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error("this store belongs to no cluster yet: there is nothing to recover on it")]
    NoCluster,
    #[error("recovery {0} was begun here and not finished: finish it with `--apply {0}`")]
    Begun(String),
    #[error("{keep}", keep = KEEP_VOLUME)]
    Open(#[from] LogError),
    #[error("{keep}", keep = KEEP_VOLUME)]
    Rows(#[from] raftduck_engine::OpenError),
}

pub(crate) fn open_log(volume: &Volume) -> Result<Wal, LogError> {
    let folder = volume.subfolder(LOG_FOLDER)?;
    Ok(Wal::open(Arc::new(RealDisk), &folder, Options::default(), abort_process())?)
}

/// Why a volume's log could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error("the log cannot be opened")]
    Log(#[from] raftduck_wal::OpenError),
}

pub(crate) fn survey(volume: &Volume) -> Result<Report, SurveyError> {
    let membership = volume.membership()?.ok_or(SurveyError::NoCluster)?;
    if let Some(begun) = volume.records().recovery::<RecoveryPlan>()? {
        return Err(SurveyError::Begun(begun.id));
    }
    let wal = open_log(volume)?;
    let mut rows = inspect(&volume.subfolder(ROWS_FOLDER)?)?;
    let mut report = Report::new(membership.cluster, membership.level, volume.store());
    let mut tables = KnownTables { newest: rows.tables, dropped: BTreeSet::new() };
    let recorded = volume.records().replicas()?;
    report.epoch = recorded.as_ref().map(|recorded| recorded.epoch);
    let recorded = recorded.map(|recorded| recorded.replicas);
    for group in wal.groups() {
        let is_recorded = recorded.as_ref().is_none_or(|recorded| recorded.contains_key(&group));
        // A recovery that took the cluster's state from another store has left this older copy here. It counts for as
        // long as only that other store has a newer one.
        let is_old_meta_copy = group == GroupId::META && membership.meta.len() == 1;
        if !is_recorded && !is_old_meta_copy {
            // This replica is being deleted.
            continue;
        }
        let (log, mut ledger) = (wal.group(group), None);
        let read = match group.partition() {
            None => replay(volume, &log).map(|(machine, standing)| {
                report.meta = Some(machine.state());
                let applied = standing.last;
                (standing, applied)
            }),
            Some(partition) => match rows.inconsistent.get(&partition) {
                Some(reason) => Err(io::Error::other(reason.clone())),
                None => {
                    let applied = rows.applied.get(&partition).cloned().unwrap_or_default();
                    let applied = AppliedState { last: applied.last, membership: applied.membership };
                    let mut replay = Replay { partition, keys: rows.ledgers.remove(&partition).unwrap_or_default() };
                    let standing = recover::read(&log, &applied, |entry| {
                        if let Payload::Command(bytes) = entry.payload {
                            let command = Command::decode(bytes);
                            let command = command.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
                            replay.apply(&command, LogIndex(entry.id.index));
                            tables.learn(command.body);
                        }
                        Ok(())
                    });
                    ledger = replay.report();
                    standing.map(|standing| (standing, applied.last))
                }
            },
        };
        // An unusable replica counts like a missing one, and says nothing about the others.
        let unusable = read.as_ref().err().map(|error| error_chain(error));
        let (standing, applied) = read.unwrap_or_default();
        let known = recorded.as_ref().and_then(|recorded| recorded.get(&group).copied());
        let Some(replica) = known.or_else(|| replica_by_membership(&standing, volume.store())) else { continue };
        let ReplicaLogState { term, last, committed, mut voters, mut learners } = standing;
        if !is_recorded {
            // The group has continued without this copy, so it is part of no majority.
            voters.clear();
            learners.clear();
        }
        let replica =
            ReplicaReport { group, replica, term, last, committed, applied, voters, learners, unusable, ledger };
        report.replicas.push(replica);
    }
    wal.close();
    report.tables = tables.into_undropped();
    Ok(report)
}

/// Finds the store's replica in the group's own membership, for volumes that are older than the record of replicas.
fn replica_by_membership(standing: &ReplicaLogState, store: StoreId) -> Option<ReplicaId> {
    let members = standing.voters.iter().flatten().chain(&standing.learners);
    members.filter(|member| member.store == store).map(|member| member.id).max()
}

/// The meta group's state machine with its whole log applied, in memory. Writes nothing.
pub(crate) fn replay(volume: &Volume, log: &GroupLog) -> io::Result<(MetaMachine, ReplicaLogState)> {
    // The level is not limited here, since the plan is refused if the cluster's level is too new.
    let machine = MetaMachine::open(Arc::new(volume.records()), watch::Sender::default(), u32::MAX)?;
    let standing = recover::read(log, &machine.applied_now(), |entry| machine.apply_now(vec![entry]))?;
    Ok((machine, standing))
}

/// The tables that the partitions know, from the rows' file and then from their logs.
struct KnownTables {
    newest: BTreeMap<TableId, Table>,
    dropped: BTreeSet<TableId>,
}

impl KnownTables {
    fn learn(&mut self, command: CommandBody) {
        match command {
            CommandBody::SetSchema(table) => table.join(&mut self.newest),
            CommandBody::DropTable(table) => {
                self.dropped.insert(table);
            }
            CommandBody::Cut(_)
            | CommandBody::Empty
            | CommandBody::Tier(_)
            | CommandBody::Append(_)
            | CommandBody::Rewrite(_)
            | CommandBody::Upsert(..)
            | CommandBody::Transaction(_)
            | CommandBody::Maintenance(_) => {}
        }
    }

    /// The tables that no partition has dropped.
    fn into_undropped(mut self) -> Vec<Table> {
        self.newest.retain(|id, _| !self.dropped.contains(id));
        self.newest.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_has_the_last_volume_is_not_told_to_empty_it() {
        let damaged = LogError::from(raftduck_wal::OpenError::SegmentMissing(1));
        let text = error_chain(&SurveyError::from(damaged));
        assert!(text.contains("do not empty it") && text.contains("segment 00000001"), "{text}");
    }
}
