//! Applies the built objects to Kubernetes.

use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt;
use kube::core::ApiResource;
use serde_json::Value;

use super::{Effects, ReconcileError, Reconciler, error_message, failed_write, is_refusal};
use crate::apply::Expected;
use crate::build::{self, pod_monitor_kind};
use crate::decide::Step;
use crate::kubernetes::is_gone_or_changed;
use crate::observe::{Observed, StatefulSet};
use crate::validate::Cluster;

/// The key under which each attempt to recreate the StatefulSet is remembered, so that the next one waits.
const REMAKE: &str = "have another StatefulSet";
/// Kubernetes' messages for fields of a StatefulSet that cannot be changed. Newer releases use the second.
const UNCHANGEABLE: [&str; 2] = ["updates to statefulset spec for fields other", "field is immutable"];

impl<E: Effects> Reconciler<'_, E> {
    pub(super) async fn apply(
        &mut self,
        cluster: &Cluster,
        objects: &build::Objects,
        observed: &Observed,
    ) -> Result<(), ReconcileError> {
        let seen = observed.stateful_set.as_ref().and_then(|set| set.generation);
        for (kind, object) in objects.to_api_objects()? {
            let name = object.pointer("/metadata/name").and_then(Value::as_str).unwrap_or_default().to_owned();
            let expected = match kind.kind.as_str() {
                "StatefulSet" => Expected::Generation(seen),
                "Deployment" if cluster.control.is_autoscaled => Expected::Generation(observed.control.generation),
                _ => Expected::Anything,
            };
            match self.effects.apply(&kind, object, expected).await {
                Ok(applied) => self.applied(&kind.kind, &name, &applied),
                // Kubernetes may refuse a single object, for example because of a quota or a field that it does not
                // support yet. The others are still applied.
                Err(error) if is_refusal(&error) => {
                    let refused = failed_write(&kind.kind, &name, &error);
                    match &observed.stateful_set {
                        Some(set) if kind.kind == "StatefulSet" && needs_another(&error) => {
                            self.remake(set, objects, refused).await?
                        }
                        _ => self.outcome.refused.push(refused),
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        if objects.ingress.is_none() {
            let (kind, name) = (ApiResource::erase::<Ingress>(&()), cluster.name.client());
            match self.effects.remove(&kind, &name).await {
                Ok(_) => {}
                Err(error) if is_refusal(&error) => {
                    self.outcome.refused.push(format!("delete Ingress {name}: {}", error_message(&error)));
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.apply_pod_monitor(cluster, objects).await
    }

    /// Creates the PodMonitor, if Prometheus Operator is installed.
    async fn apply_pod_monitor(&mut self, cluster: &Cluster, objects: &build::Objects) -> Result<(), ReconcileError> {
        let kind = pod_monitor_kind();
        let name = cluster.name.pod_monitor();
        let monitored = match &objects.pod_monitor {
            Some(monitor) => self.effects.apply(&kind, serde_json::to_value(monitor)?, Expected::Anything).await,
            None => self.effects.remove(&kind, &name).await,
        };
        match monitored {
            Ok(applied) => self.applied(&kind.kind, &name, &applied),
            // For example, a label in the spec is invalid, or a webhook does not answer.
            Err(kube::Error::Api(status)) if matches!(status.code, 422 | 500) => {
                self.outcome.refused.push(format!("write {} {name}: {}", kind.kind, status.message));
            }
            // Most Kubernetes clusters do not have this kind (also a 404), or do not permit the operator to write it.
            Err(error) if is_refusal(&error) || is_gone_or_changed(&error) => {
                tracing::debug!(%error, "PodMonitor not applied")
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Recreates the StatefulSet without deleting its pods, since Kubernetes refuses to change it. Retries with a
    /// growing delay, because an admission plugin may change each new StatefulSet in the same way.
    async fn remake(
        &mut self,
        set: &StatefulSet,
        objects: &build::Objects,
        refused: String,
    ) -> Result<(), ReconcileError> {
        if let Some(why) = self.state.refusal(REMAKE, self.request.now) {
            self.outcome.refused.push(why.to_owned());
            return Ok(());
        }
        let (kind, new) = build::to_api_object(&objects.stateful_set)?;
        // Some policies refuse only new objects. The pods would then be left without a StatefulSet.
        let denied = match self.effects.dry_run(&kind, new).await {
            Ok(()) => None,
            Err(error) if is_refusal(&error) => {
                Some(failed_write(&kind.kind, &objects.stateful_set.name_any(), &error))
            }
            Err(error) => return Err(error.into()),
        };
        self.state.record_refusal(REMAKE.to_owned(), denied.clone().unwrap_or(refused), self.request.now);
        if let Some(why) = denied {
            self.outcome.refused.push(why);
            return Ok(());
        }
        self.steps(&[Step::RecreateStatefulSet { uid: set.uid.clone() }]).await
    }
}

/// Whether the StatefulSet differs only in fields that cannot be changed, such as the size of its volumes. If
/// Kubernetes names any other cause, it would refuse the new StatefulSet too, and the pods would be left without one.
fn needs_another(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    let causes = status.details.as_ref().map(|details| details.causes.as_slice()).unwrap_or_default();
    !causes.is_empty() && causes.iter().all(|cause| UNCHANGEABLE.iter().any(|words| cause.message.contains(words)))
}
