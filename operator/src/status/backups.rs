//! What the statuses say about backups and the restore.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use raftduck_operator_api::{AnalyticsBackup, AnalyticsBackupStatus, AnalyticsClusterStatus, BackupStatus};
use raftduck_wire::http::OperationInfo;
use uuid::Uuid;

use super::{MAX_MESSAGE_CHARS, Report};
use crate::backup::Progress;

/// A condition's reason and message.
type Finding = (&'static str, String);

/// What the cluster can be restored to. While that is unknown, the last times stay, since they are needed most then.
pub(super) fn restore_points(report: &Report, was: Option<&AnalyticsClusterStatus>) -> Option<BackupStatus> {
    let (policy, found) = (report.cluster.backup.as_ref()?, &report.outcome.backups);
    match &found.archive {
        _ if !policy.is_continuous => {
            Some(BackupStatus { last_restorable_time: Some(found.newest?.to_string()), ..BackupStatus::default() })
        }
        Some(archive) if archive.restorable_to.is_some() => Some(BackupStatus {
            archive: archive.backup.clone(),
            first_restorable_time: archive.restorable_from.clone(),
            last_restorable_time: archive.restorable_to.clone(),
        }),
        _ => was?.backup.clone(),
    }
}

/// The condition Restorable: whether backups work as specified, and the last restorable time.
pub(super) fn restorable(report: &Report, was: Option<&AnalyticsClusterStatus>) -> Option<(bool, Finding)> {
    let (policy, found) = (report.cluster.backup.as_ref()?, &report.outcome.backups);
    let last = restore_points(report, was).and_then(|points| points.last_restorable_time);
    let is_archiving = found.archive.as_ref().is_some_and(|archive| archive.state == "ok");
    let works = last.is_some() && (is_archiving || !policy.is_continuous);
    let last =
        last.map_or("there is no restore point yet".to_owned(), |at| format!("the last restorable time is {at}"));
    Some(match problem(report).or_else(|| Some(("NoAnswer", found.no_answer.clone()?))) {
        Some((reason, why)) => (false, (reason, format!("{why}; {last}"))),
        None => (works, (if works { "BackedUp" } else { "Starting" }, last)),
    })
}

/// The condition Restored, of a cluster that was to begin with a backup.
pub(super) fn restored(report: &Report) -> Option<(bool, Finding)> {
    if let Some(finding) = restoring(report) {
        return Some((false, finding));
    }
    match &report.observed.identity.as_ref()?.restored {
        Some(summary) => Some((true, ("Complete", summary.clone()))),
        None => {
            let message = "spec.bootstrap.restore is ignored, since the cluster existed before it".to_owned();
            report.cluster.restore.as_ref().map(|_| (false, ("ExistingCluster", message)))
        }
    }
}

/// How far the restore is, while the cluster waits for it.
pub(super) fn restoring(report: &Report) -> Option<Finding> {
    Some(match report.outcome.backups.restore.as_ref()? {
        Progress::Pending(why) => ("Restoring", format!("the restore is pending: {why}")),
        Progress::Running(operation) | Progress::Done(operation) => {
            let total = operation.total_rows.unwrap_or(operation.rows);
            ("Restoring", format!("{} of {total} rows of backup {} are restored", operation.rows, operation.backup))
        }
        Progress::Failed(error) => ("RestoreFailing", format!("the restore fails, and is retried: {error}")),
    })
}

/// What makes the cluster degraded.
pub(super) fn problem(report: &Report) -> Option<Finding> {
    let (found, gateways) = (&report.outcome.backups, &report.observed.control);
    if let Some(restore) = &found.restore {
        return restoring(report).filter(|_| matches!(restore, Progress::Failed(_)));
    }
    let (policy, mut problems) = (report.cluster.backup.as_ref()?, found.problems.clone());
    match (&found.archive, &found.no_answer) {
        (Some(archive), _) if matches!(archive.state.as_str(), "behind" | "failing") => {
            let cause = archive.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
            problems.push(format!("the archive is {}{cause}", archive.state));
        }
        // Gateways that are being replaced or missing explain the other cases.
        _ if gateways.is_outdated || gateways.address.is_none() || !report.outcome.changed.is_empty() => {}
        (_, Some(why)) => problems.push(why.clone()),
        (None, None) if policy.is_continuous => problems.push("the gateways do not archive".to_owned()),
        _ => {}
    }
    (!problems.is_empty()).then(|| ("BackupFailing", problems.join("; ")))
}

pub(crate) fn restore_summary(restore: &OperationInfo) -> String {
    let time = restore.point.as_ref().map(|point| format!(" as of {}", point.ended)).unwrap_or_default();
    let restored = format!("{} rows were restored from backup {}{time}", restore.rows, restore.backup);
    [&[restored], &restore.notes[..]].concat().join("; ").chars().take(MAX_MESSAGE_CHARS).collect()
}

/// The status of an AnalyticsBackup of the cluster with this UUID.
pub(crate) fn backup_status(
    backup: &AnalyticsBackup,
    cluster: Uuid,
    progress: &Progress,
    now: Timestamp,
) -> AnalyticsBackupStatus {
    let mut status = backup.status.clone().unwrap_or_default();
    if let Progress::Running(operation) | Progress::Done(operation) = progress {
        (status.backup, status.location) = (Some(operation.backup.clone()), operation.request.location.clone());
        [status.rows, status.bytes] = [operation.rows, operation.bytes].map(|n| i64::try_from(n).unwrap_or(i64::MAX));
        status.cluster_uuid = Some(cluster.to_string());
    }
    let (holds, reason, message) = match progress {
        Progress::Pending(why) => ("False", "Pending", why.clone()),
        Progress::Running(_) => ("False", "Running", String::new()),
        Progress::Failed(error) => ("False", "Retrying", error.to_string()),
        Progress::Done(operation) => {
            status.time = operation.point.as_ref().map(|point| point.ended.clone());
            ("True", "Complete", String::new())
        }
    };
    let since = status.conditions.pop().filter(|was| was.status == holds).map(|was| was.last_transition_time);
    let ready = Condition {
        type_: "Ready".to_owned(),
        status: holds.to_owned(),
        observed_generation: backup.metadata.generation,
        last_transition_time: since.unwrap_or(Time(now)),
        reason: reason.to_owned(),
        message: message.chars().take(MAX_MESSAGE_CHARS).collect(),
    };
    AnalyticsBackupStatus { conditions: vec![ready], ..status }
}
