//! The operator's process: runs the controllers while it holds the Lease.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::StreamExt;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::Api;
use kube::runtime::controller::{Action, Controller};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher::Config;
use kube::{Client, Resource, ResourceExt};
use raftduck_wire::listen::bind_when_free;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::build::labels::OPERATOR;
use crate::context::Context;
use crate::controller::reconcile_resource;
use crate::lease::{LeaderElector, LeaseTimings};
use crate::metrics::Metrics;
use crate::names::Namespace;
use crate::reconcile::ReconcileError;
use crate::state::ResourceMeta;

/// The label selector of all objects that the operator manages.
const MANAGED_BY_OPERATOR: &str = "app.kubernetes.io/managed-by=raftduck-operator";
/// The label with the name of the resource that an object belongs to.
const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
/// The number of concurrent reconciles. Each waits for its cluster's stores most of the time.
const CONCURRENCY: u16 = 16;

#[derive(Clone, Debug)]
pub struct Settings {
    /// The namespace that it runs in, and that has its Lease.
    pub namespace: Namespace,
    /// The namespaces to watch. If empty, all.
    pub watched: Vec<Namespace>,
    /// The operator's name among several replicas.
    pub identity: String,
    /// The address for probes and metrics.
    pub listen: SocketAddr,
}

/// Runs until `stop` resolves. Fails if the Lease is lost.
pub async fn run(client: Client, settings: Settings, stop: impl Future<Output = ()> + Send) -> anyhow::Result<()> {
    let metrics = Metrics::new()?;
    let listener = bind_when_free(settings.listen)
        .await
        .and_then(|socket| socket.listen(64))
        .with_context(|| format!("listening on {}: choose another with --listen", settings.listen))?;
    let serving = axum::serve(listener, router(metrics.clone()));
    tokio::spawn(async move {
        if let Err(error) = serving.await {
            tracing::error!(%error, "serving probes and metrics failed");
        }
    });
    let leases = Api::namespaced(client.clone(), &settings.namespace.to_string());
    let mut elector = LeaderElector::new(leases, OPERATOR, &settings.identity, LeaseTimings::default());
    tokio::pin!(stop);
    tracing::info!(identity = settings.identity, "waiting for the lease");
    tokio::select! {
        () = elector.acquire() => {}
        () = &mut stop => return Ok(()),
    }
    tracing::info!(identity = settings.identity, "acquired the lease");
    let context = Context::new(client, &settings.identity, settings.namespace, elector.held(), metrics)?;
    // When the process is stopped, it first completes running reconciles, so that no other operator acts at the same
    // time.
    let (end, ended) = watch::channel(false);
    let mut acting = tokio::spawn(run_controllers(Arc::new(context), settings.watched, ended));
    let lost = tokio::select! {
        () = elector.keep_renewing() => true,
        () = &mut stop => false,
        // The task only ends by itself if it panicked.
        ended = &mut acting => bail!("the controller ended: {ended:?}"),
    };
    if !lost {
        end.send_replace(true);
        tokio::select! {
            ended = &mut acting => {
                ended.context("ending")?;
                elector.release().await;
                return Ok(());
            }
            () = elector.keep_renewing() => {}
        }
    }
    acting.abort();
    bail!("the lease is lost: another operator acts now, or the API server does not respond")
}

/// Reconciles until told to stop. Runs one controller for each watched namespace.
pub async fn run_controllers(context: Arc<Context>, watched: Vec<Namespace>, ended: watch::Receiver<bool>) {
    let scopes: Vec<Option<Namespace>> =
        if watched.is_empty() { vec![None] } else { watched.into_iter().map(Some).collect() };
    let controllers = scopes.into_iter().map(|scope| {
        let context = context.clone();
        let mut ended = ended.clone();
        let end = async move {
            let _ = ended.wait_for(|ended| *ended).await;
        };
        let reconciles = controller(&context.client, scope.as_ref()).graceful_shutdown_on(end).run(
            reconcile_timed,
            error_policy,
            context,
        );
        reconciles.for_each(|result| async move {
            if let Err(error) = result {
                tracing::debug!(%error, "the controller reported an error");
            }
        })
    });
    futures::future::join_all(controllers).await;
}

fn controller(client: &Client, scope: Option<&Namespace>) -> Controller<ResourceMeta> {
    let ours = || Config::default().labels(MANAGED_BY_OPERATOR);
    // Secrets are not watched, since a watch reads the contents of all of them.
    Controller::new(api(client, scope), Config::default())
        .with_config(kube::runtime::controller::Config::default().concurrency(CONCURRENCY))
        .owns(api::<StatefulSet>(client, scope), ours())
        .owns(api::<Deployment>(client, scope), ours())
        .owns(api::<Service>(client, scope), ours())
        .owns(api::<Ingress>(client, scope), ours())
        .owns(api::<PodDisruptionBudget>(client, scope), ours())
        .owns(api::<NetworkPolicy>(client, scope), ours())
        .watches(api::<Pod>(client, scope), ours(), owning_resource)
        .watches(api::<PersistentVolumeClaim>(client, scope), ours(), owning_resource)
}

fn api<K>(client: &Client, scope: Option<&Namespace>) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
{
    match scope {
        Some(namespace) => Api::namespaced(client.clone(), &namespace.to_string()),
        None => Api::all(client.clone()),
    }
}

/// The resource that a pod or a claim belongs to.
fn owning_resource<K: Resource>(object: K) -> Option<ObjectRef<ResourceMeta>> {
    let name = object.labels().get(INSTANCE_LABEL)?.clone();
    Some(ObjectRef::new(&name).within(&object.namespace()?))
}

async fn reconcile_timed(resource: Arc<ResourceMeta>, context: Arc<Context>) -> Result<Action, ReconcileError> {
    let begun = Instant::now();
    let completed = context.lease.run_while_held(reconcile_resource(resource, context.clone())).await;
    // Without the Lease, this process is about to exit.
    let result = completed.unwrap_or_else(|| Ok(Action::await_change()));
    context.metrics.reconciled(result.is_err(), begun.elapsed().as_secs_f64());
    result
}

fn error_policy(resource: Arc<ResourceMeta>, error: &ReconcileError, context: Arc<Context>) -> Action {
    let wait = context.states.failed(&resource);
    tracing::warn!(cluster = %ObjectRef::from_obj(&*resource), %error, ?wait, "a reconcile failed");
    Action::requeue(wait)
}

fn router(metrics: Metrics) -> Router {
    Router::new()
        .route("/livez", get(|| async { "alive" }))
        .route("/readyz", get(|| async { "ready" }))
        .route("/metrics", get(scrape))
        .with_state(metrics)
}

async fn scrape(State(metrics): State<Metrics>) -> Response {
    match metrics.text() {
        Ok(text) => ([(axum::http::header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
