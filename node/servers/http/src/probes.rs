//! Health checks and metrics, for load balancers, people and scrapers.

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use raftduck_control::caller::Role;
use raftduck_control::view::{ClusterView, status};
use raftduck_control::{Code, Problem};
use raftduck_wire::http::HealthAnswer;

use super::openapi::Operation;
use super::{Answered, App, HttpError, json};

/// The process responds.
pub(super) async fn livez() -> &'static str {
    "ok\n"
}

/// The gateway knows the partition map. It stays ready without a quorum, since no other gateway would do better.
pub(super) async fn readyz(State(app): State<App>) -> Result<&'static str, HttpError> {
    Ok(readiness(&app)?)
}

fn readiness(app: &App) -> Result<&'static str, Problem> {
    if app.stop.is_cancelled() {
        return Err(Problem::new(Code::NotReady, "the process is about to end"));
    }
    app.control.view().meta.bucket_count().ok_or_else(Problem::not_ready)?;
    Ok("ok\n")
}

/// A summary of the cluster's health; 503 if a partition cannot accept rows.
pub(super) async fn health(State(app): State<App>) -> Response {
    let health = judge(&app.control.view(), &app.control.name);
    let status = if health.status == HEALTHY { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, json(&health)).into_response()
}

pub(super) async fn metrics(State(app): State<App>) -> Answered {
    let text = app.control.metrics.text(&app.control.view(), app.bodies.taken());
    let text = text.map_err(|error| Problem::internal(&error))?;
    Ok(([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response())
}

const HEALTHY: &str = "healthy";

fn judge(view: &ClusterView, name: &str) -> HealthAnswer {
    let connected = view.meta.stores.keys().filter(|id| view.stores.get(id).is_some_and(|store| store.connected));
    let (total, responding) = (view.meta.stores.len(), connected.count());
    let led = status::partitions_with_leader(view);
    let partitions = view.meta.all_partitions().count();
    let have_room = !view.meta.stores.keys().any(|id| status::is_nearly_full(view, *id));
    let state = match (partitions, led == partitions && responding == total && have_room) {
        (0, _) => "starting",
        (_, true) => "ok",
        (_, false) => "degraded",
    };
    let healthy = partitions > 0 && led == partitions;
    let (status, is) = if healthy { (HEALTHY, "is") } else { ("unhealthy", "is not") };
    HealthAnswer {
        status: status.to_owned(),
        message: format!("{name} {is} operational"),
        state: state.to_owned(),
        total_nodes: total as u32,
        responding_nodes: responding as u32,
        partitions: partitions as u32,
        partitions_with_leader: led as u32,
    }
}

pub(super) fn about_metrics() -> Operation {
    Operation::of(Role::Read, "The gateway's metrics").answers_as("text/plain", "Prometheus' text format")
}

pub(super) fn about_health() -> Operation {
    Operation::new("Health in words")
        .answers::<HealthAnswer>("Every partition has a leader")
        .answers_with::<HealthAnswer>(503, "Some partition takes no rows")
}

pub(super) fn about_livez() -> Operation {
    Operation::new("The process responds").answers_as("text/plain", "It responds")
}

pub(super) fn about_readyz() -> Operation {
    Operation::new("The process can serve").answers_as("text/plain", "It is ready").fails(&[Code::NotReady])
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::Request;
    use raftduck_control::testkit::{seen, table};
    use raftduck_wire::proto::store::Role;
    use tower::ServiceExt;

    use super::super::without_tls;
    use super::*;

    #[tokio::test]
    async fn a_port_with_tls_answers_only_probes_without_it() {
        let routes = without_tls(App::behind(table(Vec::new())).await);
        for (path, is_refused) in [("/livez", false), ("/health", false), ("/", true), ("/v1/tables", true)] {
            let request = Request::get(path).body(Body::empty()).unwrap();
            let response = routes.clone().oneshot(request).await.unwrap();
            assert_eq!(response.status() == StatusCode::BAD_REQUEST, is_refused, "{path}");
        }
    }

    #[test]
    fn a_cluster_with_a_volume_that_is_nearly_full_is_degraded_and_stays_healthy() {
        let mut view = seen([Role::Leader, Role::Follower, Role::Follower].map(Some));
        for (tight, state) in [(false, "ok"), (true, "degraded")] {
            view.stores.values_mut().for_each(|store| store.tight = tight);
            let health = judge(&view, "control");
            assert_eq!((&*health.status, &*health.state), (HEALTHY, state));
        }
    }
}
