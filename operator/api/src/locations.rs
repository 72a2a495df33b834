//! Buckets and volumes for backups, files and moved rows.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A directory in a bucket, or a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.url) != has(self.claimName)").message("a location has either url or claimName"),
    validation = Rule::new("!has(self.url) || has(self.secretName) != has(self.identity)")
        .message("a bucket needs either secretName or identity")
)]
pub struct Location {
    /// The name by which backups and statements refer to it.
    #[schemars(length(max = 40), regex(pattern = "^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// The bucket and directory: `s3://bucket/folder`, `gs://bucket/folder` or `az://container/folder`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024), regex(pattern = "^(s3|gs|az)://[^?@]+$"))]
    pub url: Option<String>,
    /// Instead of a bucket, a PersistentVolumeClaim that all gateways, and with movedRows all workers, can mount at once
    /// (ReadWriteMany).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim_name: Option<String>,
    /// What it may be used for: backups and restores (Backup), COPY FROM and restores (Read), or everything (Write).
    #[serde(default)]
    pub access: LocationAccess,
    /// Whether tables may move their old rows here, with the option `move_to`. Workers then get its Secrets and its
    /// claim too, so a change restarts them one by one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moved_rows: bool,
    /// The server's URL, if it is not the cloud's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// S3's region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Azure's storage account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, GOOGLE_SERVICE_ACCOUNT_KEY, or
    /// AZURE_STORAGE_ACCOUNT_KEY. It is read again when it changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// Instead of a Secret: workload identity or the node's role (Machine), or no credentials (Anonymous).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<LocationIdentity>,
    /// A Secret whose ca.crt has the authority of the server's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_secret_name: Option<String>,
}

/// What a location may be used for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LocationAccess {
    /// Backups and restores.
    #[default]
    Backup,
    /// COPY FROM and restores.
    Read,
    /// Everything.
    Write,
}

/// Who the pods are to a bucket, without a Secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LocationIdentity {
    /// Workload identity, or the node's role.
    Machine,
    /// Nobody: the bucket is public.
    Anonymous,
}
