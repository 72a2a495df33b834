//! Drives a new cluster's restore, and after it, the cluster's backups.
//!
//! Nothing here fails a reconcile, and backups are no change of the cluster: it stays ready while they run or fail.

use kube::ResourceExt;
use raftduck_operator_api::AnalyticsBackup;
use raftduck_wire::http::{OperationInfo, OperationKind, OperationRequest, OperationState};
use uuid::Uuid;

use super::{Effects, Reconciler, error_message};
use crate::backup::{self, BackupError, BackupStep, Progress};
use crate::observe::Observed;
use crate::status::{backup_status, restore_summary};

/// The id of the restore, and how those of the other operations begin. A resource's UID follows.
const RESTORE: &str = "kubernetes-restore";
const BACKUP: &str = "kubernetes-backup-";
const DELETE: &str = "kubernetes-delete-";

impl<E: Effects> Reconciler<'_, E> {
    pub(super) async fn restore(&mut self, observed: &Observed) {
        let progress = match self.operations(observed).await {
            Ok(operations) => self.continue_restore(&operations).await.unwrap_or_else(Progress::Failed),
            Err(why) => Progress::Pending(why),
        };
        self.outcome.backups.restore = Some(progress);
    }

    async fn continue_restore(&mut self, operations: &[OperationInfo]) -> Result<Progress, BackupError> {
        let Some(spec) = &self.request.cluster.restore else {
            if operations.iter().any(|operation| operation.id == RESTORE && operation.state != OperationState::Done) {
                self.effects.act_on_backups(&BackupStep::Cancel(RESTORE.to_owned())).await?;
            }
            self.effects.act_on_backups(&BackupStep::EndRestore(None)).await?;
            return Ok(Progress::Pending("it was removed from the spec".to_owned()));
        };
        let request = OperationRequest::new(OperationKind::Restore, spec.location.clone());
        let request = OperationRequest { backup: spec.backup.clone(), at: spec.at.clone(), ..request };
        let progress = self.drive(RESTORE.to_owned(), request, operations).await;
        if let Progress::Done(operation) = &progress {
            self.effects.act_on_backups(&BackupStep::EndRestore(Some(restore_summary(operation)))).await?;
        }
        Ok(progress)
    }

    pub(super) async fn back_up(&mut self, uuid: Uuid, observed: &Observed) {
        let (cluster, now) = (self.request.cluster, self.request.wall_time);
        let listed = self.list_backups().await;
        if cluster.backup.is_none() && listed.iter().flatten().all(backup::is_complete) {
            return;
        }
        let operations = self.operations(observed).await;
        let Some(backups) = listed else { return };
        self.outcome.backups.newest = backups.iter().filter_map(|one| backup::point_of(one, uuid)).max();
        for one in backups.iter().filter(|one| !backup::is_complete(one)) {
            let progress = match &operations {
                Ok(operations) => self.continue_backup(one, operations).await,
                Err(why) => Progress::Pending(why.clone()),
            };
            self.publish(one, uuid, &progress).await;
        }
        let Ok(operations) = operations else { return };
        for operation in operations.iter().filter(|operation| is_orphan(operation, &backups)) {
            self.attempt(BackupStep::Cancel(operation.id.clone())).await;
        }
        for old in backup::expired(cluster, uuid, &backups, now) {
            self.expire(old, &operations).await;
        }
        if let Some(due) = backup::due(cluster, &backups, now) {
            self.attempt(BackupStep::Create(Box::new(due))).await;
        }
    }

    /// None if the operator was upgraded without the definition of AnalyticsBackup, or without the right to read it.
    async fn list_backups(&mut self) -> Option<Vec<AnalyticsBackup>> {
        let listed = self.effects.backups().await;
        if let Err(error) = &listed
            && self.request.cluster.backup.as_ref().is_some_and(|backup| backup.schedule.is_some())
        {
            let hint = "the schedule needs the definition of AnalyticsBackup and the chart's roles";
            self.outcome.backups.problems.push(format!("{hint}: {}", error_message(error)));
        }
        listed.ok()
    }

    /// Asks a gateway, and notes the archive's state. Returns the operations, or why none may be changed now.
    async fn operations(&mut self, observed: &Observed) -> Result<Vec<OperationInfo>, String> {
        let view = match observed.control.address {
            Some(ip) => self.effects.gateway(ip).await,
            None => Err("no gateway pod is ready".to_owned()),
        };
        let view = view.inspect_err(|why| self.outcome.backups.no_answer = Some(why.clone()))?;
        self.outcome.backups.archive = view.archive;
        if self.request.cluster.paused { Err("spec.paused is true".to_owned()) } else { Ok(view.operations) }
    }

    async fn continue_backup(&mut self, one: &AnalyticsBackup, operations: &[OperationInfo]) -> Progress {
        let default = self.request.cluster.backup.as_ref().map(|backup| &backup.location);
        let Some(location) = one.spec.location.as_ref().or(default) else {
            return Progress::Pending("it has no spec.location, and its cluster no spec.backup".to_owned());
        };
        let request = OperationRequest::new(OperationKind::Backup, location.clone());
        let request = OperationRequest { backup: Some(backup::id_of(one)), ..request };
        self.drive(operation_id(BACKUP, one), request, operations).await
    }

    async fn publish(&mut self, one: &AnalyticsBackup, uuid: Uuid, progress: &Progress) {
        if let (Progress::Failed(error), Some(_)) = (progress, backup::scheduled_at(one)) {
            self.outcome.backups.problems.push(format!("backup {} fails: {error}", one.name_any()));
        }
        let status = Some(backup_status(one, uuid, progress, self.request.wall_time));
        if status != one.status {
            self.attempt(BackupStep::Publish(Box::new(AnalyticsBackup { status, ..one.clone() }))).await;
        }
    }

    /// Deletes the files, and then the resource.
    async fn expire(&mut self, old: &AnalyticsBackup, operations: &[OperationInfo]) {
        let (name, status) = (old.name_any(), old.status.clone().unwrap_or_default());
        let request = OperationRequest::new(OperationKind::Delete, status.location);
        let request = OperationRequest { backup: status.backup, ..request };
        match self.drive(operation_id(DELETE, old), request, operations).await {
            Progress::Done(_) | Progress::Failed(BackupError::NoSuchBackup(_)) => {
                self.attempt(BackupStep::Delete { name, uid: old.uid() }).await;
            }
            Progress::Failed(error) => self.outcome.backups.problems.push(format!("{name} cannot be deleted: {error}")),
            Progress::Pending(_) | Progress::Running(_) => {}
        }
    }

    /// Brings the operation `id` one step closer to having done `request`. One operation runs at a time.
    async fn drive(&mut self, id: String, request: OperationRequest, operations: &[OperationInfo]) -> Progress {
        let found = operations.iter().find(|operation| operation.id == id);
        let failure = found.and_then(|operation| operation.error.as_ref()).map(|problem| problem.detail.clone());
        let step = match found {
            Some(done) if done.state == OperationState::Done => return Progress::Done(Box::new(done.clone())),
            // The user has corrected the spec.
            Some(other) if other.request != request => BackupStep::Cancel(id),
            Some(running) if running.state == OperationState::Running => {
                self.outcome.backups.is_busy = true;
                return Progress::Running(Box::new(running.clone()));
            }
            _ => BackupStep::Start(id, request),
        };
        let (words, now) = (step.to_string(), self.request.now);
        let waiting = |why: &str| match failure {
            Some(failure) => Progress::Failed(BackupError::Other(failure)),
            None => Progress::Pending(why.to_owned()),
        };
        match self.state.refusal(&words, now) {
            Some("") => return waiting("it was interrupted, and is resumed soon"),
            Some(why) => return Progress::Failed(BackupError::Other(why.to_owned())),
            None => {}
        }
        let is_running = |operation: &OperationInfo| operation.state == OperationState::Running;
        if self.has_called_gateway || (matches!(step, BackupStep::Start(..)) && operations.iter().any(is_running)) {
            return waiting("another operation is running");
        }
        let acted = self.effects.act_on_backups(&step).await;
        (self.has_called_gateway, self.outcome.backups.is_busy) = (true, true);
        // Also after a success, with no reason, so that an operation that keeps failing later is not resumed at once.
        self.state.record_refusal(words, acted.as_ref().err().map(ToString::to_string).unwrap_or_default(), now);
        acted.map_or_else(Progress::Failed, |()| waiting("it is starting"))
    }

    async fn attempt(&mut self, step: BackupStep) {
        match self.effects.act_on_backups(&step).await {
            Ok(()) => self.outcome.backups.is_busy = true,
            Err(error) => self.outcome.backups.problems.push(format!("cannot {step}: {error}")),
        }
    }
}

fn operation_id(prefix: &str, backup: &AnalyticsBackup) -> String {
    format!("{prefix}{}", backup.uid().unwrap_or_default())
}

/// Whether this is an unfinished backup whose resource was deleted.
fn is_orphan(operation: &OperationInfo, backups: &[AnalyticsBackup]) -> bool {
    operation.state != OperationState::Done
        && operation.id.starts_with(BACKUP)
        && backups.iter().all(|backup| operation_id(BACKUP, backup) != operation.id)
}
