//! The controller of one resource: read it, reconcile its cluster, publish the status, and say when to reconcile again.
//!
//! The resource is read again too, because a watch may be seconds behind, and decisions made here delete data.

use std::sync::Arc;
use std::time::Instant;

use k8s_openapi::jiff::Timestamp;
use kube::api::Api;
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};
use raftduck_operator_api::AnalyticsCluster;

use crate::build::template;
use crate::context::{Context, RequeueDelays};
use crate::kubernetes::is_namespace_terminating;
use crate::live::Live;
use crate::publish::Publisher;
use crate::reconcile::{ORDER_TIME_LIMIT, ReconcileError, ReconcileRequest, Reconciled, reconcile};
use crate::state::ResourceMeta;
use crate::status::{self, Refused, Report};
use crate::validate::Cluster;

pub async fn reconcile_resource(cached: Arc<ResourceMeta>, context: Arc<Context>) -> Result<Action, ReconcileError> {
    let namespace = cached.namespace().unwrap_or_default();
    let resources: Api<AnalyticsCluster> = Api::namespaced(context.client.clone(), &namespace);
    let Some(resource) = resources.get_opt(&cached.name_any()).await? else {
        context.states.forget(&cached);
        return Ok(Action::await_change());
    };
    let (Some(owner), None) = (resource.controller_owner_ref(&()), &resource.metadata.deletion_timestamp) else {
        return Ok(Action::await_change());
    };
    let publisher = Publisher { resources: &resources, resource: &resource, recorder: &context.recorder };
    let action = match Cluster::read(&resource) {
        Ok(cluster) => {
            let request = ReconcileRequest {
                cluster: &cluster,
                owner: &owner,
                template: template::revision(&resource, context.newest_template),
                operator_namespace: &context.namespace,
                now: Instant::now(),
                wall_time: Timestamp::now(),
                order_time_limit: ORDER_TIME_LIMIT,
            };
            let mut state = context.states.take(&cached);
            state.set_resource(&resource.metadata);
            let mut live = Live::new(&context, &publisher, &cluster, &owner);
            let reconciled = reconcile(&request, &mut state, &mut live).await;
            context.states.put(&cached, state);
            match reconciled {
                Ok(Reconciled::Done(report)) => publish(&publisher, &request, &report, context.requeue_delays).await?,
                Ok(Reconciled::Refused(refused)) => {
                    publisher.refused(refused).await?;
                    Action::requeue(context.requeue_delays.idle)
                }
                Err(ReconcileError::Kubernetes(error)) if is_namespace_terminating(&error) => {
                    Action::requeue(context.requeue_delays.idle)
                }
                Err(failure) => return Err(failure),
            }
        }
        Err(invalid) => {
            let (condition, reason) = ("Degraded", "InvalidSpec");
            publisher.refused(Refused { condition, reason, message: invalid.to_string() }).await?;
            // The result will be the same, but an alert fires for an operator that reconciles nothing.
            Action::requeue(context.requeue_delays.idle)
        }
    };
    context.states.succeeded(&cached);
    Ok(action)
}

async fn publish(
    publisher: &Publisher<'_>,
    request: &ReconcileRequest<'_>,
    report: &Report,
    requeue_delays: RequeueDelays,
) -> Result<Action, ReconcileError> {
    let resource = publisher.resource;
    let mut now = status::status(report, resource.metadata.generation, resource.status.as_ref());
    now.template_revision = Some(request.template);
    let holds = |kind: &str| now.conditions.iter().any(|one| one.type_ == kind && one.status == "True");
    let quiet = !holds("Progressing") && !report.outcome.backups.is_busy && (holds("Available") || !holds("Degraded"));
    if !status::can_postpone(resource, &now, Timestamp::now()) {
        publisher.status(&now).await?;
    }
    Ok(Action::requeue(if quiet { requeue_delays.idle } else { requeue_delays.busy }))
}
