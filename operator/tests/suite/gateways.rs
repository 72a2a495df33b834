//! Simulated gateways with their Deployment, their operations and their bucket, and the AnalyticsBackups.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use raftduck_operator::apply::{Applied, Expected};
use raftduck_operator::backup::{BackupError, BackupStep, GatewayView};
use raftduck_operator::observe::{ControlStatus, RecordedIdentity};
use raftduck_operator_api::AnalyticsBackup;
use raftduck_wire::http::{OperationKind, OperationRequest, OperationState, Problem, RestorePoint};
use serde_json::{Value, json};

#[derive(Default)]
pub(crate) struct Gateways {
    pub replicas: i32,
    generation: i64,
    /// The size that an autoscaler sets just before the operator's next write.
    pub scales_to: Option<i32>,
    /// Whether the Service selects the pods.
    pub serve_clients: bool,
    pub archives: bool,
    pub is_silent: bool,
    /// The rows of `raftduck.roles`, the other statements that were sent, and the passwords by Secret.
    pub roles: Vec<Value>,
    pub statements: Vec<String>,
    pub passwords: BTreeMap<String, String>,
    pub view: GatewayView,
    /// The ids of the backups at the location.
    pub bucket: BTreeSet<String>,
    pub bucket_is_down: bool,
    /// The backups that were restored.
    pub restored: Vec<String>,
    pub backups: Vec<AnalyticsBackup>,
    pub lacks_definition: bool,
    created: u32,
}

impl Gateways {
    pub(crate) fn status(&self, has_cluster: bool) -> ControlStatus {
        let (replicas, generation) = (self.replicas, Some(self.generation));
        let address = has_cluster.then(|| [127, 0, 0, 1].into());
        ControlStatus { ready: 1, replicas, generation, address, ..ControlStatus::default() }
    }

    pub(crate) fn apply(&mut self, object: Value, expected: Expected) -> Applied {
        if object["kind"] == "Service" && object["metadata"]["name"] == "flights-client" {
            self.serve_clients = object["spec"]["selector"].get("raftduck.io/restored").is_none();
        }
        if object["kind"] == "Deployment" {
            if let Some(replicas) = self.scales_to.take() {
                (self.replicas, self.generation) = (replicas, self.generation + 1);
            }
            if ![Expected::Anything, Expected::Generation(Some(self.generation))].contains(&expected) {
                return Applied::Conflict;
            }
            self.replicas = object["spec"]["replicas"].as_i64().unwrap() as i32;
            let env = &object["spec"]["template"]["spec"]["containers"][0]["env"];
            self.archives = env.to_string().contains("RAFTDUCK_ARCHIVE");
        }
        Applied::Unchanged
    }

    pub(crate) fn create(&mut self, mut backup: AnalyticsBackup) {
        self.created += 1;
        backup.metadata.uid = Some(self.created.to_string());
        self.backups.push(backup);
    }

    pub(crate) fn act(&mut self, step: &BackupStep, identity: &mut RecordedIdentity) -> Result<(), BackupError> {
        match step.clone() {
            BackupStep::Start(id, request) => self.start(&id, &request)?,
            BackupStep::Cancel(id) => self.view.operations.retain(|operation| operation.id != id),
            BackupStep::EndRestore(summary) => (identity.is_restoring, identity.restored) = (false, summary),
            BackupStep::Create(backup) => self.create(*backup),
            BackupStep::Publish(new) => {
                let old = self.backups.iter_mut().find(|old| old.uid() == new.uid()).unwrap();
                old.status = new.status;
            }
            BackupStep::Delete { name, .. } => {
                assert!(!self.bucket.iter().any(|id| id.starts_with(&name)), "{name} is forgotten before its files");
                self.backups.retain(|backup| backup.name_any() != name);
            }
        }
        Ok(())
    }

    fn start(&mut self, id: &str, request: &OperationRequest) -> Result<(), BackupError> {
        let (backup, operations) = (request.backup.as_ref().unwrap(), &mut self.view.operations);
        assert!(operations.iter().all(|other| other.state != OperationState::Running), "two operations at once");
        assert!(operations.iter().all(|other| other.id != id || other.request == *request), "an id is used again");
        if request.kind != OperationKind::Backup && !self.bucket.contains(backup) {
            return Err(BackupError::NoSuchBackup(format!("there is no backup {backup}")));
        }
        operations.retain(|other| other.id != id);
        let started = json!({
            "id": id, "request": request, "state": "running", "started_at": "", "backup": backup, "rows": 0, "bytes": 0,
        });
        operations.push(serde_json::from_value(started).unwrap());
        Ok(())
    }

    /// Each operation takes two turns.
    pub(crate) fn work(&mut self, now: Timestamp) {
        for operation in self.view.operations.iter_mut().filter(|one| one.state == OperationState::Running) {
            operation.rows += 50;
            if self.bucket_is_down {
                operation.state = OperationState::Failed;
                operation.error = Some(Problem { detail: "the bucket is down".to_owned(), ..Problem::default() });
            } else if operation.rows == 100 {
                operation.state = OperationState::Done;
                operation.point = Some(RestorePoint { ended: now.to_string(), ..RestorePoint::default() });
                match operation.request.kind {
                    OperationKind::Backup => assert!(self.bucket.insert(operation.backup.clone())),
                    OperationKind::Delete => assert!(self.bucket.remove(&operation.backup)),
                    _ => self.restored.push(operation.backup.clone()),
                }
            }
        }
    }
}
