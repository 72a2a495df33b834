//! One reconcile of one cluster: read, decide, apply, act. Only this module defines the order.
//!
//! Everything that reads or changes something is a method of [`Effects`]. [`crate::live`] implements them for
//! Kubernetes and the stores, and `tests/suite` for a simulation.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::jiff::Timestamp;
use kube::core::ApiResource;
use raftduck_model::ClusterId;
use raftduck_model::meta::{LEVEL, Meta};
use raftduck_operator_api::AnalyticsBackup;
use raftduck_wire::admin::AdminError;
use serde_json::Value;
use uuid::Uuid;

use crate::apply::{Applied, Expected};
use crate::backup::{BackupError, BackupStep, GatewayView};
use crate::build::{self, BuildContext};
use crate::credential;
use crate::decide::{Decision, Step, decide, keep_fixed_settings, keep_volumes, origin};
use crate::kubernetes::{is_gone_or_changed, is_namespace_terminating};
use crate::names::Namespace;
use crate::observe::{Observed, Pod, RecordedIdentity, StoresView};
use crate::state::ReconcileState;
use crate::status::{ReconcileOutcome, Refused, Report, allowed_evictions};
use crate::validate::Cluster;

mod backups;
mod objects;
mod roles;
mod secrets;

/// The time limit for orders to one cluster's stores in one reconcile, since other clusters wait meanwhile.
pub const ORDER_TIME_LIMIT: Duration = Duration::from_secs(30);

/// Why a reconcile ended early. The resource is reconciled again.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    #[error("kubernetes: {}", error_message(.0))]
    Kubernetes(#[from] kube::Error),
    #[error("an object cannot be sent: {0}")]
    Json(#[from] serde_json::Error),
}

/// Why a step was not done. The next reconcile decides again.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    #[error("{}", error_message(.0))]
    Kubernetes(#[from] kube::Error),
    #[error(transparent)]
    Stores(#[from] AdminError),
    /// The node is being drained, or somebody deleted the pod.
    #[error("another client is ending worker {0}, which has to be ready again first")]
    OtherWorkerEnding(u8),
    /// The step would set an owner that is being deleted, and Kubernetes would delete the object with it.
    #[error("the resource is being deleted")]
    ResourceDeleted,
}

/// Everything that a reconcile reads and changes. Every change is idempotent.
pub trait Effects: Send {
    /// Reads the cluster's objects from Kubernetes, without a cache. Does not ask the stores.
    fn objects(&mut self) -> impl Future<Output = kube::Result<Observed>> + Send;

    /// The cluster's credential, if its Secret contains one.
    fn credential(&mut self) -> impl Future<Output = kube::Result<Option<String>>> + Send;

    /// Reads the certificate for traffic between processes, if the cluster has one. All later calls to stores use it,
    /// or none where TLS fails if some pods lack it. Returns why it cannot be used.
    fn certificate(&mut self, _lacks_tls: bool) -> impl Future<Output = kube::Result<Option<String>>> + Send {
        std::future::ready(Ok(None))
    }

    /// Asks every store of the cluster `ours` for what it knows. All later calls to stores use `credential`.
    fn stores(
        &mut self,
        credential: &str,
        pods: &BTreeMap<u8, Pod>,
        ours: ClusterId,
    ) -> impl Future<Output = StoresView> + Send;

    /// The cluster's state, including everything that was committed before this call.
    fn committed(&mut self) -> impl Future<Output = Result<Meta, AdminError>> + Send;

    /// Whether the object exists, and then, whether it is ours (`Unchanged`).
    fn find(&mut self, kind: &ApiResource, name: &str) -> impl Future<Output = kube::Result<Option<Applied>>> + Send;

    /// Creates an object if it does not exist. Never changes its content afterwards.
    fn create(&mut self, kind: &ApiResource, object: Value) -> impl Future<Output = kube::Result<Applied>> + Send;

    /// Creates or updates an object as built, if the live object is as expected.
    fn apply(
        &mut self,
        kind: &ApiResource,
        object: Value,
        expected: Expected,
    ) -> impl Future<Output = kube::Result<Applied>> + Send;

    /// Checks with a dry run whether the API server would accept the object as a new one, even if its name is taken.
    fn dry_run(&mut self, kind: &ApiResource, object: Value) -> impl Future<Output = kube::Result<()>> + Send;

    /// Deletes an object if it belongs to this cluster.
    fn remove(&mut self, kind: &ApiResource, name: &str) -> impl Future<Output = kube::Result<Applied>> + Send;

    fn act(&mut self, step: &Step) -> impl Future<Output = Result<(), StepError>> + Send;

    /// The cluster's AnalyticsBackups, the oldest first.
    fn backups(&mut self) -> impl Future<Output = kube::Result<Vec<AnalyticsBackup>>> + Send;

    /// Asks the gateway at `ip` about backups. All later steps of backups use that gateway.
    fn gateway(&mut self, ip: IpAddr) -> impl Future<Output = Result<GatewayView, String>> + Send;

    fn act_on_backups(&mut self, step: &BackupStep) -> impl Future<Output = Result<(), BackupError>> + Send;

    /// The password in a user's Secret.
    fn password(&mut self, secret: &str) -> impl Future<Output = Result<String, String>> + Send;

    /// Runs a statement as an admin on the gateway at `ip`, and returns the response.
    fn sql(&mut self, ip: IpAddr, sql: &str) -> impl Future<Output = Result<Value, String>> + Send;
}

pub struct ReconcileRequest<'a> {
    /// The cluster as specified in the resource.
    pub cluster: &'a Cluster,
    /// The reference to the resource that the cluster's objects have as their owner.
    pub owner: &'a OwnerReference,
    /// The revision of the pods' template; see [`build::template`].
    pub template: i32,
    pub operator_namespace: &'a Namespace,
    pub now: Instant,
    /// The time for schedules and retention.
    pub wall_time: Timestamp,
    /// The time limit for orders to the stores; the rest wait for the next reconcile. Tests set a shorter one.
    pub order_time_limit: Duration,
}

pub enum Reconciled {
    /// Nothing was changed, since the user has to act first.
    Refused(Refused),
    Done(Box<Report>),
}

/// Reconciles a cluster: brings it one step closer to its spec.
pub async fn reconcile(
    request: &ReconcileRequest<'_>,
    state: &mut ReconcileState,
    effects: &mut impl Effects,
) -> Result<Reconciled, ReconcileError> {
    let spec = request.cluster;
    let mut observed = effects.objects().await?;
    state.cap_unready_times(&mut observed.pods, request.now);
    // If they were adopted before Kubernetes deletes them, they would remain without the rest of their cluster.
    if !observed.pending_deletion.is_empty() {
        let message = format!(
            "an earlier resource of this name had whenDeleted: Delete, and Kubernetes deletes what it owned: waiting \
             until {} are gone",
            observed.pending_deletion.join(", ")
        );
        return Ok(refused("VolumesFound", "BeingDeleted", message));
    }
    let mut reconciler = Reconciler {
        effects,
        state,
        request,
        outcome: ReconcileOutcome::default(),
        order_time: None,
        has_called_gateway: false,
    };
    // Even if the cluster is paused, and before anything can be refused: the resource may be deleted at any moment.
    reconciler.steps(&keep_volumes(spec, &observed)).await?;
    let existing = match origin(spec, &request.owner.uid, &observed) {
        Ok(existing) => existing,
        Err(refusal) => return Ok(refused("VolumesFound", "ManualInterventionRequired", refusal.to_string())),
    };
    let uuid = existing.unwrap_or_else(Uuid::new_v4);
    let adopted = existing.is_some() && observed.identity.is_none();
    let default_resources = observed.identity.as_ref().map_or(!adopted, |identity| identity.default_resources);
    let lacks_tls = observed.lacks_tls;
    let is_new_from_backup = !adopted && spec.restore.is_some();
    let is_restoring = observed.identity.as_ref().map_or(is_new_from_backup, |identity| identity.is_restoring);
    let context = |worker_pods, evictions| BuildContext {
        cluster_uuid: uuid,
        adopted,
        default_resources,
        template: request.template,
        owner: request.owner.clone(),
        operator_namespace: request.operator_namespace.clone(),
        worker_pods,
        evictions,
        lacks_tls,
        is_restoring,
    };
    let initial = context(0, build::Evictions::OnlyUnready);
    if !spec.paused && observed.identity.is_none() {
        match reconciler.identify(spec, &initial).await {
            Ok(Some(written)) => observed.identity = Some(written),
            Ok(None) => {
                let message = format!(
                    "the ConfigMap {} does not belong to this cluster: delete it, or give the cluster another name",
                    spec.name.identity()
                );
                return Ok(refused("NameConflict", "ForeignObject", message));
            }
            // Such as a quota, or a policy that requires a label. The user only sees the resource's status.
            Err(ReconcileError::Kubernetes(error)) if is_refusal(&error) => {
                let message =
                    format!("Kubernetes refuses to {}", failed_write("ConfigMap", &spec.name.identity(), &error));
                return Ok(refused("Degraded", "ChangeRefused", message));
            }
            Err(failure) => return Err(failure),
        }
    }
    let missing_tokens = reconciler.tokens(spec, &initial, &observed).await?;
    let Some(credential) = reconciler.credential(spec, &initial, &observed).await? else {
        return Ok(refused("Degraded", "CredentialMissing", credential::restore_hint(spec, &observed)));
    };
    if let Some(why) = reconciler.effects.certificate(lacks_tls).await? {
        return Ok(refused("Degraded", "CertificateUnusable", why));
    }
    observed.stores = reconciler.effects.stores(&credential, &observed.pods, ClusterId(uuid)).await;
    let (mut cluster, conflicts) = match &observed.stores.meta {
        Some(meta) => keep_fixed_settings(spec, meta),
        None => (spec.clone(), Vec::new()),
    };
    // Leaving the field out instead would reset it to 1, and no autoscaler starts a stopped cluster's gateways.
    if cluster.control.is_autoscaled && observed.control.replicas > 0 {
        cluster.control.replicas = observed.control.replicas;
    }
    let mut decision = decide(&cluster, uuid, &observed);
    if !cluster.paused {
        reconciler.steps(&decision.before).await?;
        if decision.removes() {
            decision = reconciler.confirm(decision, &cluster, uuid, &mut observed).await;
        }
        let objects = build::objects(&cluster, &context(decision.pods.count, allowed_evictions(&observed, &decision)));
        reconciler.apply(&cluster, &objects, &observed).await?;
        reconciler.steps(&decision.after).await?;
    }
    if is_restoring {
        Box::pin(reconciler.restore(&observed)).await;
    } else {
        Box::pin(reconciler.back_up(uuid, &observed)).await;
        Box::pin(reconciler.roles(&initial, &observed)).await?;
    }
    decision.manual_actions.extend(conflicts.into_iter().chain(missing_tokens));
    let outcome = reconciler.outcome;
    Ok(Reconciled::Done(Box::new(Report { cluster, observed, decision, outcome })))
}

fn refused(condition: &'static str, reason: &'static str, message: String) -> Reconciled {
    Reconciled::Refused(Refused { condition, reason, message })
}

struct Reconciler<'a, E> {
    effects: &'a mut E,
    state: &'a mut ReconcileState,
    request: &'a ReconcileRequest<'a>,
    outcome: ReconcileOutcome,
    /// The total time that orders to the stores have taken. None before the first order.
    order_time: Option<Duration>,
    /// Whether this reconcile has tried to start or cancel an operation.
    has_called_gateway: bool,
}

impl<E: Effects> Reconciler<'_, E> {
    /// Creates the ConfigMap with the cluster's UUID, before anything else. None if another object has its name.
    async fn identify(
        &mut self,
        cluster: &Cluster,
        context: &BuildContext,
    ) -> Result<Option<RecordedIdentity>, ReconcileError> {
        let (kind, object) = build::to_api_object(&build::objects(cluster, context).identity)?;
        // The ConfigMap exists without a UUID, or another operator was faster.
        if self.effects.create(&kind, object).await? != Applied::Written {
            return Ok(None);
        }
        Ok(Some(RecordedIdentity {
            cluster: context.cluster_uuid,
            resource: Some(context.owner.uid.clone()),
            adopted: context.adopted,
            default_resources: context.default_resources,
            bootstrapped: false,
            is_restoring: context.is_restoring,
            restored: None,
            owned: false,
        }))
    }

    /// Decides again from the newest committed state. If that cannot be read, nothing is removed.
    async fn confirm(
        &mut self,
        decision: Decision,
        cluster: &Cluster,
        uuid: Uuid,
        observed: &mut Observed,
    ) -> Decision {
        match self.effects.committed().await {
            // A later level may have state that this release cannot read, and that a removal could depend on.
            Ok(Meta { level, .. }) if level > LEVEL => decision.without_removals(&format!(
                "it is of level {level}, and this operator knows none above {LEVEL}: upgrade the operator"
            )),
            Ok(meta) => {
                observed.stores.meta = Some(meta);
                decide(cluster, uuid, observed)
            }
            Err(error) => decision.without_removals(&error),
        }
    }

    async fn steps(&mut self, steps: &[Step]) -> Result<(), ReconcileError> {
        for step in steps {
            let words = step.to_string();
            if let Some(why) = self.state.refusal(&words, self.request.now) {
                self.outcome.refused.push(format!("{words}: {why}"));
                continue;
            }
            if step.is_order() && self.order_time.is_some_and(|took| took >= self.request.order_time_limit) {
                self.outcome.undone.push(format!("{words}: the stores take long over other orders"));
                continue;
            }
            let begun = Instant::now();
            let acted = self.effects.act(step).await;
            if step.is_order() {
                self.order_time = Some(self.order_time.unwrap_or_default() + begun.elapsed());
            }
            match acted {
                Ok(()) => {
                    self.state.clear_refusal(&words);
                    self.outcome.changed.push(words);
                }
                Err(StepError::Kubernetes(error)) if is_refusal(&error) => {
                    let mut why = error_message(&error);
                    why.push_str(step.if_refused(&why));
                    self.outcome.refused.push(format!("{words}: {why}"));
                    self.state.record_refusal(words, why, self.request.now);
                }
                Err(StepError::Kubernetes(error)) if !is_gone_or_changed(&error) => return Err(error.into()),
                Err(error) => self.outcome.undone.push(format!("{words}: {error}")),
            }
        }
        Ok(())
    }

    fn applied(&mut self, kind: &str, name: &str, applied: &Applied) {
        if *applied == Applied::Written {
            self.outcome.changed.push(format!("{kind} {name} was written"));
        }
        self.note(kind, name, applied);
    }

    fn note(&mut self, kind: &str, name: &str, applied: &Applied) {
        let undone = &mut self.outcome.undone;
        match applied {
            Applied::Foreign => self.outcome.conflicts.push(format!("{kind} {name}")),
            Applied::Terminating => undone.push(format!("{kind} {name} is being deleted: waiting for that")),
            Applied::Conflict => undone.push(format!("{kind} {name} was changed by another client: trying again")),
            Applied::Unchanged | Applied::Written => {}
        }
    }
}

/// The API server's message, which kube's own text would repeat.
pub(crate) fn error_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}

/// The text for a write that Kubernetes refused: what was to be written, and why it was refused.
fn failed_write(kind: &str, name: &str, error: &kube::Error) -> String {
    format!("write {kind} {name}: {}", error_message(error))
}

/// Whether the API server refused a valid request, and will refuse it again until something else changes. That includes
/// status 500, which it returns if an admission webhook does not answer.
fn is_refusal(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if (400..=500).contains(&status.code) && status.code != 429)
        && !is_gone_or_changed(error)
        && !is_namespace_terminating(error)
}
