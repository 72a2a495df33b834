//! Applies one volume's part of a recovery plan, in steps that can each be repeated.
//!
//! The plan is recorded first. From then on, no worker opens the volume until all steps are done, so no worker ever
//! sees a partial recovery. If the process is interrupted, all steps are run again.

use std::io;

use raftduck_consensus::recover::{SoleVoterError, make_sole_voter, purge_log, remove_log};
use raftduck_model::meta::MetaCommand;
use raftduck_model::{ClusterId, GroupId};
use raftduck_replica::meta::encode_command;
use raftduck_replica::{Membership, VolumeRecords as _};
use raftduck_wal::Wal;

use crate::recover::plan::{GroupPlan, RecoveryPlan};
use crate::recover::survey::{LogError, open_log, replay};
use crate::volume::{Volume, VolumeError};

/// Why a volume's part of a plan was not done, or only in part. Applying the plan again continues it.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error("this volume is not of cluster {0}")]
    OtherCluster(ClusterId),
    #[error("the plan does not keep this store: start its worker, and it sets its data aside and joins empty")]
    NotKept,
    #[error("recovery {0} was begun here and not finished: finish it with `--apply {0}`")]
    Other(String),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Open(#[from] LogError),
    #[error(transparent)]
    Log(#[from] SoleVoterError),
    #[error("the cluster's state cannot be written")]
    Meta(#[from] io::Error),
    #[error("the cluster's state refuses the plan: look at the volume again, and make another")]
    Refused,
}

/// The steps, in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    /// Record the plan on the volume. From then on, no other plan is accepted.
    Record,
    /// Write the logs of the groups that begin again on this volume.
    Logs,
    /// Write the cluster's new state, or deal with an older copy of it.
    Meta,
    /// Record which replicas' data the volume has.
    Replicas,
    /// Record the cluster's new membership.
    Cluster,
    /// Mark the plan as finished.
    Finish,
}

pub(crate) const STEPS: [Step; 6] = [Step::Record, Step::Logs, Step::Meta, Step::Replicas, Step::Cluster, Step::Finish];

pub(crate) fn apply(volume: &Volume, plan: &RecoveryPlan) -> Result<(), ApplyError> {
    if volume.membership()?.is_none_or(|found| found.cluster != plan.cluster) {
        return Err(ApplyError::OtherCluster(plan.cluster));
    }
    if !plan.recovery.stores.contains(&volume.store()) {
        return Err(ApplyError::NotKept);
    }
    if let Some(begun) = volume.records().recovery::<RecoveryPlan>()?.filter(|begun| begun.id != plan.id) {
        return Err(ApplyError::Other(begun.id));
    }
    // Open the log before anything is written. If it cannot be opened, the recovery could not be finished.
    let wal = open_log(volume)?;
    let done = STEPS.into_iter().try_for_each(|step| run_step(step, volume, &wal, plan));
    wal.close();
    done
}

pub(crate) fn run_step(step: Step, volume: &Volume, wal: &Wal, plan: &RecoveryPlan) -> Result<(), ApplyError> {
    let records = volume.records();
    match step {
        Step::Record => records.begin_recovery(plan)?,
        Step::Logs => write_logs(volume, wal, plan)?,
        Step::Meta => write_meta(volume, wal, plan)?,
        Step::Replicas => {
            let mut replicas = records.replicas()?.unwrap_or_default();
            replicas.replicas.remove(&GroupId::META);
            // Replicas that the plan does not take from this volume stay in the record. The new partition map does not
            // name them: they are never opened, and are deleted once their groups have two copies again.
            replicas.replicas.extend(groups_here(volume, plan).map(|group| (group.group, group.replica.id)));
            replicas.epoch = plan.recovery.epoch;
            records.set_replicas(&replicas)?;
        }
        Step::Cluster => records.set_membership(&Membership {
            cluster: plan.cluster,
            level: plan.level,
            meta: vec![plan.recovery.meta],
            seeds: plan.seeds.clone(),
        })?,
        Step::Finish => records.end_recovery(&plan.id)?,
    }
    Ok(())
}

/// The groups that begin again on this volume from its data. A replica that begins empty is opened like any new one.
fn groups_here<'a>(volume: &Volume, plan: &'a RecoveryPlan) -> impl Iterator<Item = &'a GroupPlan> + use<'a> {
    let store = volume.store();
    plan.groups.iter().filter(move |group| group.replica.store == store && group.last.is_some())
}

fn write_logs(volume: &Volume, wal: &Wal, plan: &RecoveryPlan) -> Result<(), ApplyError> {
    let command = encode_command(&MetaCommand::Recover(plan.recovery.clone()))?;
    for group in groups_here(volume, plan) {
        let commands = if group.group == GroupId::META { std::slice::from_ref(&command) } else { &[] };
        make_sole_voter(&wal.group(group.group), group.last, group.replica, group.term, commands)?;
    }
    Ok(())
}

/// Applies the meta group's log to the cluster's state, as a worker would, and writes the state to the volume. So the
/// first partition map that a worker reads here is the new one. With the old map, it would delete replicas that the map
/// does not name.
fn write_meta(volume: &Volume, wal: &Wal, plan: &RecoveryPlan) -> Result<(), ApplyError> {
    let log = wal.group(GroupId::META);
    if plan.recovery.meta.store == volume.store() {
        let (machine, _) = replay(volume, &log)?;
        if machine.state().epoch != plan.recovery.epoch {
            return Err(ApplyError::Refused);
        }
        // The plan's command has whole definitions of tables, and may be too long to be sent to other stores. They get
        // the state instead.
        if let Some(last) = machine.checkpoint()? {
            purge_log(&log, last)?;
        }
        return Ok(());
    }
    // This is an older copy of the state. Its replica is removed from the record, and never votes again. The copy stays
    // until this store gets a new one: the volume that the plan takes the state from may fail before, and without any
    // copy nothing can be served.
    if let Ok((machine, _)) = replay(volume, &log)
        && let Ok(Some(last)) = machine.checkpoint()
    {
        log.purge(last);
        return Ok(());
    }
    remove_log(&log)?;
    volume.records().delete_meta_state()?;
    Ok(())
}

#[cfg(test)]
mod tests;
