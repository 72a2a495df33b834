//! The bodies of `/v1/backups` and `/v1/operations`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Problem;

/// The response to `GET /v1/backups`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupsAnswer {
    /// The backups at the location, the oldest first.
    pub backups: Vec<BackupInfo>,
    /// Those that are unfinished or damaged.
    pub unusable: Vec<UnusableBackup>,
}

/// A backup that can be restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupInfo {
    /// The name of its folder at the location.
    pub id: String,
    /// The UUID of the cluster that wrote it.
    pub cluster: String,
    /// Whether it is an archive, which has a restore point for each round.
    pub is_continuous: bool,
    /// The time of its first restore point.
    pub first: String,
    /// The time of its last restore point.
    pub last: String,
    /// The rows of all tables at the last point.
    pub rows: u64,
    /// The size of the last point's files.
    pub bytes: u64,
}

/// A folder from which nothing can be restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnusableBackup {
    /// The folder's name.
    pub id: String,
    /// What is wrong with it.
    pub reason: String,
}

/// What an operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationKind {
    /// Writes a full backup.
    Backup,
    /// Reads all files of a restore point, and compares their checksums.
    Verify,
    /// Deletes a backup with all of its restore points.
    Delete,
    /// Restores a cluster, or one table.
    Restore,
}

/// The body of `PUT /v1/operations/{id}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OperationRequest {
    /// What to do.
    pub kind: OperationKind,
    /// A named location, or a path below one. The default is the location of the cluster's archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The backup's id. `delete` requires it, `backup` generates one, and the others search all backups by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// For `restore` and `verify`: take the last restore point up to this RFC 3339 time. The default is the latest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// For `restore`: only this table, as `name` or `schema.name`. Without it, the cluster has to be empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// The name that the table gets. The default is its own.
    #[serde(rename = "as", default, skip_serializing_if = "Option::is_none")]
    pub new_name: Option<String>,
}

impl OperationRequest {
    pub fn new(kind: OperationKind, location: impl Into<Option<String>>) -> Self {
        Self { kind, location: location.into(), backup: None, at: None, table: None, new_name: None }
    }
}

/// How far an operation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    /// A gateway works on it.
    Running,
    /// Its gateway is gone. The same request resumes it.
    Interrupted,
    /// It has ended with an error. The same request resumes it.
    Failed,
    /// It has succeeded.
    Done,
}

/// A moment that a backup can restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestorePoint {
    /// Its number within its backup.
    pub number: u64,
    /// It has every write that was acknowledged before this time.
    pub began: String,
    /// It has no write that began after this time.
    pub ended: String,
}

/// An operation and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationInfo {
    /// The id that the client gave it.
    pub id: String,
    /// The request that started it.
    pub request: OperationRequest,
    /// How far it is.
    pub state: OperationState,
    /// When it first started.
    pub started_at: String,
    /// The id of the backup that it works on.
    pub backup: String,
    /// The restore point that it reads, or that it has written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<RestorePoint>,
    /// The rows that are done.
    pub rows: u64,
    /// The size of the files that are done.
    pub bytes: u64,
    /// The rows that a restore writes in all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_rows: Option<u64>,
    /// What is left for a person to do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Why it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Problem>,
}

/// The response to `GET /v1/operations`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationsAnswer {
    /// The unfinished operations and the latest others, the oldest first.
    pub operations: Vec<OperationInfo>,
}
