//! What the operator knows of backups, and when one is due or has expired. Pure functions.
//!
//! Gateways do the work, as operations whose state is in the cluster. Their ids follow from the resources, so the next
//! operator finds them again.

use std::fmt;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use raftduck_operator_api::{AnalyticsBackup, AnalyticsBackupSpec};
use raftduck_wire::http::{ArchiveStatus, OperationInfo, OperationRequest};
use uuid::Uuid;

use crate::validate::Cluster;

/// Label of an AnalyticsBackup that a schedule made: the time, in Unix seconds. Only these expire.
pub const SCHEDULED: &str = "raftduck.io/scheduled";

/// What a gateway reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayView {
    pub archive: Option<ArchiveStatus>,
    pub operations: Vec<OperationInfo>,
}

/// One change to an operation or a resource. Repeating it changes nothing.
#[derive(Clone, Debug, PartialEq)]
pub enum BackupStep {
    /// Starts or resumes the operation with this id.
    Start(String, OperationRequest),
    Cancel(String),
    /// Records with the cluster's identity that it no longer waits for a restore, and what was restored, if anything.
    EndRestore(Option<String>),
    Create(Box<AnalyticsBackup>),
    /// Writes the resource's status.
    Publish(Box<AnalyticsBackup>),
    /// Deletes a resource whose files are gone.
    Delete {
        name: String,
        uid: Option<String>,
    },
}

impl BackupStep {
    /// An Event's reason and a metric's label, if the step is worth them.
    pub(crate) fn reason(&self) -> Option<&'static str> {
        match self {
            Self::Start(..) => Some("OperationStarted"),
            Self::Cancel(_) => Some("OperationCancelled"),
            Self::EndRestore(_) => Some("RestoreEnded"),
            Self::Create(_) => Some("BackupScheduled"),
            Self::Publish(_) => None,
            Self::Delete { .. } => Some("BackupExpired"),
        }
    }
}

impl fmt::Display for BackupStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(id, _) => write!(f, "start operation {id}"),
            Self::Cancel(id) => write!(f, "cancel operation {id}"),
            Self::EndRestore(_) => write!(f, "record that the restore is over"),
            Self::Create(backup) => write!(f, "create AnalyticsBackup {}", backup.name_any()),
            Self::Publish(backup) => write!(f, "write the status of AnalyticsBackup {}", backup.name_any()),
            Self::Delete { name, .. } => write!(f, "delete AnalyticsBackup {name}"),
        }
    }
}

/// Why a step was not done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error("{0}")]
    NoSuchBackup(String),
    #[error("{0}")]
    Other(String),
}

/// How far an operation is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    Pending(String),
    Running(Box<OperationInfo>),
    /// It is retried with a growing delay.
    Failed(BackupError),
    Done(Box<OperationInfo>),
}

/// What a reconcile found out about backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupOutcome {
    /// Set while a new cluster waits for its restore.
    pub restore: Option<Progress>,
    pub archive: Option<ArchiveStatus>,
    /// Why no gateway could be asked.
    pub no_answer: Option<String>,
    /// The time of the newest complete AnalyticsBackup.
    pub newest: Option<Timestamp>,
    /// What keeps the schedule or the retention from working.
    pub problems: Vec<String>,
    /// Whether to look again soon.
    pub is_busy: bool,
}

pub(crate) fn is_complete(backup: &AnalyticsBackup) -> bool {
    backup.status.iter().flat_map(|status| &status.conditions).any(|one| one.type_ == "Ready" && one.status == "True")
}

pub(crate) fn scheduled_at(backup: &AnalyticsBackup) -> Option<Timestamp> {
    Timestamp::from_second(backup.labels().get(SCHEDULED)?.parse().ok()?).ok()
}

/// The restore point of a complete backup, unless an earlier cluster of the same name wrote it.
pub(crate) fn point_of(backup: &AnalyticsBackup, cluster: Uuid) -> Option<Timestamp> {
    let status = backup.status.as_ref().filter(|status| status.cluster_uuid == Some(cluster.to_string()))?;
    status.time.as_ref()?.parse().ok()
}

/// The backup's folder. With a part of the UID, since a resource's name can be used again.
pub(crate) fn id_of(backup: &AnalyticsBackup) -> String {
    format!("{:.150}-{:.8}", backup.name_any(), backup.uid().unwrap_or_default())
}

/// The backup that the schedule asks for. Times that were missed give one backup, and none overlaps the one before.
pub(crate) fn due(cluster: &Cluster, backups: &[AnalyticsBackup], now: Timestamp) -> Option<AnalyticsBackup> {
    let schedule = cluster.backup.as_ref()?.schedule.as_ref()?;
    let last = backups.iter().filter_map(|backup| Some((scheduled_at(backup)?, is_complete(backup)))).max();
    if let Some((last, is_complete)) = last
        && (!is_complete || schedule.after(last)? > now)
    {
        return None;
    }
    // It has no owner, since a backup is needed most when its cluster is gone.
    let name = format!("{}-{}", cluster.name, now.strftime("%Y%m%d-%H%M%S"));
    let mut backup =
        AnalyticsBackup::new(&name, AnalyticsBackupSpec { cluster: cluster.name.to_string(), location: None });
    backup.labels_mut().insert(SCHEDULED.to_owned(), now.as_second().to_string());
    Some(backup)
}

/// The scheduled backups of this cluster that are older than the retention, except for the newest.
pub(crate) fn expired<'a>(
    cluster: &Cluster,
    uuid: Uuid,
    backups: &'a [AnalyticsBackup],
    now: Timestamp,
) -> Vec<&'a AnalyticsBackup> {
    let Some(policy) = &cluster.backup else { return Vec::new() };
    let retention = SignedDuration::from_hours(policy.retention_hours.into());
    let time = |backup| scheduled_at(backup).and(point_of(backup, uuid));
    let newest = backups.iter().filter_map(time).max();
    let is_old = |at| Some(at) < newest && now.duration_since(at) > retention;
    backups.iter().filter(|backup| time(backup).is_some_and(is_old)).collect()
}
