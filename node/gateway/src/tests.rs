//! Tests of all HTTP routes together.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::{StatusCode, header};
use raftduck_control::Code;
use raftduck_control::caller::Auth;
use raftduck_control::catalog;
use raftduck_control::testkit;
use raftduck_http::{App, for_worker, router};
use raftduck_wire::http::{path, plain};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::*;

/// The routes of a gateway and of a worker, whose only token is `limited`.
async fn routes() -> [Router; 2] {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "limited admin keys=mine/ queues=mine\n").unwrap();
    let auth = Auth::load(None, Some(file.path())).unwrap();
    let control = Arc::new(catalog::testkit::behind(testkit::table(Vec::new())).await);
    let app = App::new(raftduck_control::Gateway::new(control, auth, CancellationToken::new()), endpoints);
    [router(app.clone(), &[]), for_worker(app, "worker:8081".to_owned())]
}

async fn status(routes: &Router, method: &str, path: &str, body: &'static str) -> StatusCode {
    let request = axum::http::Request::builder().method(method).uri(path);
    let request = request.header(header::AUTHORIZATION, "Bearer limited").body(Body::from(body)).unwrap();
    routes.clone().oneshot(request).await.unwrap().status()
}

#[tokio::test]
async fn no_route_serves_a_limited_token_what_it_may_not_use() {
    let [gateway, worker] = routes().await;
    let public = [path::CONSOLE, path::OPENAPI, path::HEALTH, path::LIVEZ, path::READYZ, path::LOGIN, path::USER];
    for path in ["/api/v1/write", "/api/v1/read", "/api/v1/query", "/api/v1/labels", "/v1/logs", "/write"] {
        assert_eq!(status(&gateway, "POST", path, "").await, StatusCode::FORBIDDEN, "{path}");
    }
    // No other route can be added without being in this document.
    let document = openapi();
    let operations = document["paths"].as_object().unwrap().iter().flat_map(|(path, methods)| {
        methods.as_object().unwrap().keys().map(move |method| (path.as_str(), method.as_str()))
    });
    for (path, method) in operations.filter(|(path, _)| !public.contains(path)) {
        let (name, body) = match (method, path) {
            ("post", "/v1/kv/{key}") => ("watch", r#"{"key": "mine"}"#),
            ("post", path::KEYS) => ("", r#"{"then": [{"key": "mine/a"}], "else": [{"key": "mine"}]}"#),
            ("post", plain::path::COMMAND) => ("", r#"{"type": "GET", "key": "mine"}"#),
            _ if path.starts_with("/v1/kv/") => ("mine", ""),
            _ => ("mine2", ""),
        };
        let parts = path.split('/').map(|part| if part.starts_with('{') { name } else { part });
        let filled = parts.collect::<Vec<_>>().join("/");
        assert_eq!(
            status(&gateway, &method.to_uppercase(), &filled, body).await,
            StatusCode::FORBIDDEN,
            "{method} {path}"
        );
        if plain::path::ALL.contains(&path) && (method, path) != ("get", path::METRICS) {
            let status = status(&worker, &method.to_uppercase(), &filled, body).await;
            assert_eq!(status, StatusCode::FORBIDDEN, "{method} {path} of a worker");
        }
    }
}

/// Other errors show that the token was accepted.
#[tokio::test]
async fn a_limited_token_is_refused_by_the_names_that_handlers_read() {
    let [gateway, _] = routes().await;
    for (method, path, body, is_refused) in [
        ("GET", "/v1/kv/mine/a?x=1", "", false),
        ("GET", "/v1/kv/mine%2Fa?x=1", "", false),
        ("HEAD", "/v1/kv/mine/a?x=1", "", false),
        ("HEAD", "/v1/kv/mine?x=1", "", true),
        ("GET", "/v1/kv/mine%252Fa?x=1", "", true),
        ("PUT", "/v1/kv/mine/a?lease=mine/b&ttl_ms=1", "", false),
        ("PUT", "/v1/kv/mine/a?lease=mine&ttl_ms=1", "", true),
        ("GET", "/v1/kv?prefix=mine/&limit=0", "", false),
        ("GET", "/v1/kv?prefix=mine&limit=0", "", true),
        ("POST", "/v1/kv", r#"{"if": [{"key": "mine", "exists": true}]}"#, true),
        ("POST", "/v1/kv", r#"{"then": [{"key": "mine/a", "value": "", "lease": "mine"}]}"#, true),
        ("POST", "/v1/kv/watch", r#"{"prefix": "mine2/"}"#, true),
        ("GET", "/v1/queues/mine/jobs?limit=0", "", false),
        ("GET", "/v1/queues/%6Dine/jobs?limit=0", "", false),
        ("GET", "/v1/queues/mine%2Fjobs/jobs?limit=0", "", true),
        ("PUT", "/v1/queues/mine/schedules/nightly", "none", false),
        ("PUT", "/v1/queues/raftduck.sql/schedules/nightly", "none", true),
    ] {
        let expected = if is_refused { StatusCode::FORBIDDEN } else { StatusCode::BAD_REQUEST };
        assert_eq!(status(&gateway, method, path, body).await, expected, "{method} {path} {body}");
    }
}

#[test]
fn every_reference_leads_somewhere_and_every_code_is_some_calls() {
    let document = openapi();
    let text = document.to_string();
    for reference in text.split("\"$ref\":\"#").skip(1) {
        let pointer = reference.split('"').next().unwrap();
        assert!(document.pointer(pointer).is_some(), "{pointer}");
    }
    // No operation returns these two.
    let elsewhere = [Code::MethodNotAllowed, Code::NotFound];
    for code in Code::ALL.iter().filter(|code| !elsewhere.contains(code)) {
        assert!(text.contains(&format!("`{}`: ", code.as_str())), "{code:?}");
    }
}
