//! Receivers for the protocols of monitoring agents: Prometheus' remote write and read, OTLP over HTTP, and InfluxDB's
//! line protocol. `prometheus::api` answers PromQL over what they have stored.
//!
//! Path of a request: `request` reads the body, the protocol's module decodes it into a `batch` of rows, and `store`
//! has the gateway's core write them.

use axum::Router;
use axum::routing::{get, post};
use raftduck_http::Protocol;

mod batch;
mod influx;
mod message;
mod otlp;
mod prometheus;
mod request;
mod rows;
mod series;
mod status;
mod store;
mod tables;

/// The routes, at the paths that senders use by default.
pub fn protocols() -> Vec<Protocol> {
    let prometheus =
        Router::new().route("/api/v1/write", post(prometheus::write)).route("/api/v1/read", post(prometheus::read));
    let otlp = Router::new()
        .route("/v1/metrics", post(otlp::metrics))
        .route("/v1/logs", post(otlp::logs))
        .route("/v1/traces", post(otlp::traces));
    let influx = Router::new()
        .route("/api/v2/write", post(influx::write))
        .route("/query", get(influx::query).post(influx::query));
    let influx_v1 = Router::new().route("/write", post(influx::write));
    vec![
        Protocol { routes: prometheus, public: Router::new(), refusal: prometheus::refusal },
        prometheus::api::protocol(),
        Protocol { routes: otlp, public: Router::new(), refusal: otlp::refusal },
        Protocol { routes: influx, public: Router::new().route("/ping", get(influx::ping)), refusal: influx::refusal },
        Protocol { routes: influx_v1, public: Router::new(), refusal: influx::refusal_v1 },
    ]
}
