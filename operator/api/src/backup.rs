//! A cluster's backups and its restore, and the resource for a single backup.
#![allow(clippy::duplicated_attributes, reason = "several printed columns have the same type")]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema::conditions;

/// The continuous archive, and scheduled backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// The name of one of spec.locations, or a directory in it, such as backups/flights.
    pub location: String,
    /// Whether changes are archived all the time, so that the cluster can be restored to a point in time.
    #[serde(default = "continuous")]
    pub continuous: bool,
    /// The time between two restore points of the archive. If absent, 10 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3600))]
    pub interval_seconds: Option<i32>,
    /// When to take a full backup: cron's five fields, or a name such as @daily. The first is taken at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The schedule's time zone, such as Europe/Paris. If absent, UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// How long restore points and scheduled backups are kept, such as 36h or 30d. The newest always stays.
    #[serde(default = "retention")]
    #[schemars(regex(pattern = "^[1-9][0-9]{0,3}[hd]$"))]
    pub retention: String,
}

/// The backup that a new cluster begins with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Restore {
    /// The name of one of spec.locations, or a directory in it.
    pub location: String,
    /// The id of a backup or archive there. Needed if the location has those of several clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// Takes the last restore point up to this time, such as 2026-03-01T09:30:00Z. If absent, the latest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
}

/// What a cluster can be restored to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The id of the continuous archive, for spec.bootstrap.restore.backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<String>,
    /// The time of the archive's oldest restore point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_restorable_time: Option<String>,
    /// The time of the archive's newest restore point, or without an archive, of the newest AnalyticsBackup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_restorable_time: Option<String>,
}

/// What to back up, and where to.
#[derive(CustomResource, Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "raftduck.io",
    version = "v1alpha1",
    kind = "AnalyticsBackup",
    plural = "analyticsbackups",
    shortname = "ab",
    category = "analytics",
    namespaced,
    derive = "PartialEq",
    status = "AnalyticsBackupStatus",
    doc = "One full backup of an AnalyticsCluster. Deleting the resource keeps the backup's files.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "State", type_ = "string", json_path = ".status.conditions[0].reason"),
    printcolumn(name = "Backup", type_ = "string", json_path = ".status.backup"),
    printcolumn(name = "Rows", type_ = "integer", json_path = ".status.rows"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[x_kube(validation = Rule::new("self == oldSelf").message("a backup cannot be changed: create another"))]
pub struct AnalyticsBackupSpec {
    /// The name of an AnalyticsCluster in the same namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
    /// The name of one of the cluster's spec.locations, or a directory in it. If absent, its spec.backup.location.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub location: Option<String>,
}

/// How far a backup is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AnalyticsBackupStatus {
    /// The backup's id, for spec.bootstrap.restore.backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The location that has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The UUID of the cluster that wrote it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_uuid: Option<String>,
    /// The time of its restore point, once it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// The rows that are written.
    #[serde(default)]
    pub rows: i64,
    /// The size of the files that are written.
    #[serde(default)]
    pub bytes: i64,
    /// The condition Ready, with the reason Pending, Running, Retrying or Complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
}

fn continuous() -> bool {
    true
}

fn retention() -> String {
    "7d".to_owned()
}
