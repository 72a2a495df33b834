//! The plain HTTP endpoints on a worker's own port, served by a gateway inside the worker.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, post};
use http_body_util::BodyExt;
use raftduck_control::caller::Auth;
use raftduck_control::view::ClusterView;
use raftduck_control::{Code, ControlConfig, Gateway, Problem};
use raftduck_http::service::RequestGuard;
use raftduck_http::{App, HttpError, credentials, for_worker};
use raftduck_wire::http::plain::path;
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tower::ServiceExt;

/// How long the first requests wait until the partition map is known.
const MAP_TIMEOUT: Duration = Duration::from_secs(5);

/// A gateway inside a worker. It starts with its first request, so workers that never get one do not pay for it.
struct EmbeddedGateway {
    config: ControlConfig,
    worker: String,
    stop: CancellationToken,
    started: OnceCell<Started>,
}

struct Started {
    router: Router,
    view: watch::Receiver<Arc<ClusterView>>,
    patient_until: Instant,
    _tokens: AbortOnDropHandle<()>,
}

/// The plain endpoints for the port of the worker at `worker`, which must be one of the configured stores.
pub fn plain_endpoints(config: ControlConfig, worker: String, stop: CancellationToken) -> Router {
    let gateway = Arc::new(EmbeddedGateway { config, worker, stop, started: OnceCell::new() });
    let serve = move |request: Request| async move { gateway.serve(request).await };
    let others = path::ALL.into_iter().filter(|one| *one != path::METRICS);
    let routes = others.fold(Router::new(), |routes, path| routes.route(path, any(serve.clone())));
    // At this path, GET returns the worker's own metrics.
    routes.route(path::METRICS, post(serve))
}

impl EmbeddedGateway {
    async fn serve(&self, mut request: Request) -> Response {
        // The worker's router has stored the path's parameters there, and the inner router would add them again.
        request.extensions_mut().clear();
        if self.config.token.is_none() && self.config.tokens_file.is_none() && !self.config.open {
            let problem = Problem::new(Code::Forbidden, "this worker knows no client's token")
                .hint("start it with --token-file, or ask a gateway");
            return HttpError(problem).plain();
        }
        let headers = request.headers();
        let started = match self.started.get_or_try_init(|| async { self.start(headers) }).await {
            Ok(started) => started,
            Err(problem) => return HttpError(problem).plain(),
        };
        let mut view = started.view.clone();
        // If the map is still unknown then, the request itself fails with that error.
        let _ = timeout_at(started.patient_until, view.wait_for(|view| view.meta.bucket_count().is_some())).await;
        let mut response = started.router.clone().oneshot(request).await.into_response();
        // The worker's server would drop this with the response's head, as it does not know it.
        let guard = response.extensions_mut().remove::<RequestGuard>();
        response.map(|body| Body::new(body.inspect_frame(move |_| _ = &guard)))
    }

    /// Starts the gateway, if the request has a valid token: the gateway then runs as long as the worker.
    ///
    /// This function must not await. If the client disconnected meanwhile, this gateway and its processes would keep
    /// running, and the next request would start another one.
    fn start(&self, headers: &HeaderMap) -> Result<Started, Problem> {
        let auth = Auth::load(self.config.token.as_deref(), self.config.tokens_file.as_deref())
            .map_err(|error| Problem::internal(&error))?;
        auth.bearer(credentials::token(headers).as_deref())?;
        let (control, _) = raftduck_control::start(&self.config, self.stop.clone())
            .map_err(|error| Problem::internal(error.as_ref()))?;
        let (view, patient_until) = (control.watch(), Instant::now() + MAP_TIMEOUT);
        let tokens = AbortOnDropHandle::new(tokio::spawn(auth.clone().follow()));
        let gateway = Gateway::new(control, auth, self.stop.clone());
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(gateway.clone().keep_audit_log()));
        let router = for_worker(App::new(gateway, raftduck_compat::endpoints), self.worker.clone());
        Ok(Started { router, view, patient_until, _tokens: tokens })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use axum::http::StatusCode;
    use raftduck_control::{Limits, catalog, testkit};
    use raftduck_model::meta::LEVEL;
    use raftduck_wire::credential::Credential;

    use super::*;

    fn gateway(started: OnceCell<Started>) -> EmbeddedGateway {
        let config = ControlConfig {
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            tls: None,
            postgres_listen: None,
            flight_listen: None,
            metrics_listen: None,
            stores: Vec::new(),
            token: Some("secret".to_owned()),
            tokens_file: None,
            open: false,
            name: "worker".to_owned(),
            credential: Credential::new(""),
            memory_bytes: 64 << 20,
            max_memory_bytes: 64 << 20,
            threads: 1,
            spill: None,
            limits: Limits::default(),
            cors_origins: Vec::new(),
            exports: None,
            connections: Default::default(),
            locations: Default::default(),
            archive: None,
            oidc: None,
            level: LEVEL,
        };
        EmbeddedGateway { config, worker: "worker:8081".to_owned(), stop: CancellationToken::new(), started }
    }

    #[tokio::test]
    async fn a_request_without_a_token_starts_no_gateway() {
        let gateway = gateway(OnceCell::new());
        let response = gateway.serve(axum::http::Request::post("/").body(Body::empty()).unwrap()).await;
        assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
        assert!(gateway.started.get().is_none());
    }

    /// A connection to a worker can have any number of requests, since it may be of HTTP/2.
    #[tokio::test]
    async fn a_request_counts_until_its_answer_was_read() {
        let mut control = catalog::testkit::behind(testkit::table(Vec::new())).await;
        control.shared_mut().limits.connections = 1;
        let view = control.watch();
        let router = for_worker(
            App::new(Gateway::without_tokens(Arc::new(control)), raftduck_compat::endpoints),
            "worker:8081".to_owned(),
        );
        let tokens = AbortOnDropHandle::new(tokio::spawn(async {}));
        let started = Started { router, view, patient_until: Instant::now(), _tokens: tokens };
        let gateway = gateway(OnceCell::from(started));
        let ask = || gateway.serve(axum::http::Request::get(path::STATUS).body(Body::empty()).unwrap());
        let unread = ask().await;
        assert_ne!(unread.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(ask().await.status(), StatusCode::TOO_MANY_REQUESTS);
        drop(unread);
        assert_ne!(ask().await.status(), StatusCode::TOO_MANY_REQUESTS);
    }
}
