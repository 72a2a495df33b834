//! Does the steps of backups and restores.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams, PostParams};
use raftduck_operator_api::AnalyticsBackup;
use raftduck_wire::client::Client;
use serde_json::json;

use crate::apply::delete_by_uid;
use crate::backup::{BackupError, BackupStep};
use crate::build::labels::{RESTORED, RESTORING};
use crate::kubernetes::{Kubernetes, ignore_gone_or_changed};
use crate::reconcile::error_message;

impl Kubernetes<'_> {
    pub(crate) async fn act_on_backups(&self, gateway: Option<&Client>, step: &BackupStep) -> Result<(), BackupError> {
        let gateway = gateway.ok_or_else(|| BackupError::Other("no gateway responds".to_owned()));
        let backups = self.api::<AnalyticsBackup>();
        match step {
            BackupStep::Start(id, request) => gateway?.start_operation(id, request).await.map(drop)?,
            BackupStep::Cancel(id) => gateway?.cancel_operation(id).await.map(drop)?,
            BackupStep::EndRestore(summary) => {
                let patch = json!({"metadata": {"annotations": {RESTORING: null, RESTORED: summary}}});
                self.merge_patch::<ConfigMap>(&self.cluster.name.identity(), &patch).await?;
            }
            BackupStep::Create(backup) => ignore_gone_or_changed(backups.create(&PostParams::default(), backup).await)?,
            BackupStep::Publish(backup) => {
                // A new resource with the same name must not get this status.
                let patch =
                    json!({"metadata": {"resourceVersion": backup.resource_version()}, "status": backup.status});
                let (name, patch) = (backup.name_any(), Patch::Merge(patch));
                ignore_gone_or_changed(backups.patch_status(&name, &PatchParams::default(), &patch).await)?;
            }
            BackupStep::Delete { name, uid } => {
                ignore_gone_or_changed(backups.delete(name, &delete_by_uid(uid.clone())).await)?;
            }
        }
        Ok(())
    }
}

impl From<kube::Error> for BackupError {
    fn from(error: kube::Error) -> Self {
        Self::Other(error_message(&error))
    }
}
