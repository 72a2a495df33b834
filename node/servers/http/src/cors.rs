//! Cross-origin requests. Web pages of the configured origins may call the API.

use std::net::Ipv4Addr;
use std::time::Duration;

use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue, Method, header};
use raftduck_control::{Code, Problem};
use raftduck_wire::http::header::{
    APPLIED, IDEMPOTENCY_KEY, LEADER_HEARD_MS, LOAD_ID, MISSING_PARTITIONS, REQUEST_ID, ROW_COUNT, STATISTICS,
    TRUNCATED, WARNING,
};
use tower_http::cors::{AllowOrigin, CorsLayer};

use crate::credentials::has_ambient_credentials;

/// How long a browser may cache the allowed origins. No browser does so for longer than a day.
const REMEMBERED: Duration = Duration::from_secs(3_600);
/// The endings of names that cannot be registered in the public DNS.
const PRIVATE: [&str; 3] = [".localhost", ".local", ".internal"];

/// The CORS middleware. `None` if no other origin may call. It also answers the preflight requests of browsers, which
/// have no token.
pub(super) fn layer(origins: &[String]) -> Option<CorsLayer> {
    if origins.is_empty() {
        return None;
    }
    let allowed = if origins.iter().any(|origin| origin == "*") {
        AllowOrigin::any()
    } else {
        AllowOrigin::list(origins.iter().filter_map(|origin| HeaderValue::from_str(origin).ok()))
    };
    let ours = |names: &[&'static str]| names.iter().copied().map(HeaderName::from_static).collect::<Vec<_>>();
    let mut sent = ours(&[IDEMPOTENCY_KEY, LOAD_ID, REQUEST_ID, "last-event-id"]);
    sent.extend([
        header::IF_MATCH,
        header::IF_NONE_MATCH,
        header::ACCEPT,
        header::AUTHORIZATION,
        header::CONTENT_ENCODING,
        header::CONTENT_TYPE,
    ]);
    let mut read =
        ours(&[APPLIED, LEADER_HEARD_MS, MISSING_PARTITIONS, REQUEST_ID, ROW_COUNT, STATISTICS, TRUNCATED, WARNING]);
    read.extend([header::ETAG, header::RETRY_AFTER]);
    let layer = CorsLayer::new()
        .allow_origin(allowed)
        .allow_methods([Method::GET, Method::POST, Method::PUT, Method::DELETE])
        .allow_headers(sent)
        .expose_headers(read)
        .max_age(REMEMBERED);
    Some(layer)
}

/// Refuses requests that a browser sends for a web page of another origin, if no secret token protects them. Browsers
/// send plain text, and so statements, without a preflight request. Go's `http.CrossOriginProtection` uses the same
/// headers.
///
/// After a page was loaded, its owner may let the page's own name point to this gateway, which then has the same origin
/// (DNS rebinding). So a page without TLS whose name can be registered by anyone is treated as one of another origin.
/// It may not even read, since it would see the answers.
pub(super) fn check(request: &Request, origins: &[String]) -> Result<(), Problem> {
    let text = |name: HeaderName| request.headers().get(name).and_then(|value| value.to_str().ok());
    let origin = text(header::ORIGIN);
    // `*` allows all pages that have a token, but not those for which the browser adds a remembered password.
    let uses_ambient_credentials = !request.method().is_safe() && has_ambient_credentials(request.headers());
    let is_named =
        |origin: &str| origins.iter().any(|named| named == origin || (named == "*" && !uses_ambient_credentials));
    let is_ours = || match text(HeaderName::from_static("sec-fetch-site")) {
        Some(site) => matches!(site, "same-origin" | "none"),
        // Browsers send `Sec-Fetch-Site` only to addresses with TLS and to their own machine. Other programs send
        // neither header.
        None => origin.is_none_or(|origin| {
            origin.split_once("://").is_some_and(|(scheme, host)| {
                Some(host) == text(header::HOST) && (scheme == "https" || !is_public_name(host))
            })
        }),
    };
    let may_read = || {
        let (host, has) = (text(header::HOST).unwrap_or_default(), |name: &str| request.headers().contains_key(name));
        // Without TLS, browsers only reveal themselves by `Accept-Language`, which most programs do not send. Node also
        // sends `Sec-Fetch-Mode`.
        let is_page = has("accept-language") && !has("sec-fetch-mode");
        !is_page || !is_public_name(host) || is_named(&format!("http://{host}"))
    };
    let is_allowed = if request.method().is_safe() { may_read() } else { is_ours() };
    if is_allowed || origin.is_some_and(is_named) {
        return Ok(());
    }
    let detail = "any web page may have sent this, since it has no secret token";
    Err(Problem::new(Code::Forbidden, detail)
        .hint("name its origin with --cors-origins, or have it send a secret token as `Authorization: Bearer`"))
}

/// Whether a host, with or without a port, has a name that can be registered in the public DNS.
fn is_public_name(host: &str) -> bool {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    name.contains('.') && name.parse::<Ipv4Addr>().is_err() && !PRIVATE.iter().any(|ending| name.ends_with(*ending))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::body::Body;
    use axum::http::StatusCode;
    use raftduck_control::caller::Auth;
    use raftduck_control::catalog;
    use raftduck_control::testkit;
    use raftduck_wire::http::{LOCAL_TOKEN, path};
    use tokio_util::sync::CancellationToken;
    use tower::ServiceExt;

    use super::super::{App, router};
    use super::*;

    /// Whether a request with these headers is allowed, if web pages of the origin `named` may call the API.
    fn is_allowed(method: &str, host: &str, headers: &[(&str, &str)], named: &str) -> bool {
        let request = axum::http::Request::builder().method(method).header("host", host);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        check(&request.body(Body::empty()).unwrap(), &[named.to_owned()]).is_ok()
    }

    #[test]
    fn without_tokens_other_pages_only_read() {
        let may = |method, headers: &[_]| is_allowed(method, "localhost:8080", headers, "https://app.example");
        let (ours, other) = (("origin", "http://localhost:8080"), ("origin", "http://localhost:3000"));
        for allowed in [
            &[ours][..],
            &[],
            &[ours, ("sec-fetch-site", "same-origin")],
            // A proxy may use another name for the gateway.
            &[("origin", "https://data.example"), ("sec-fetch-site", "same-origin")],
            &[("origin", "https://app.example"), ("sec-fetch-site", "cross-site")],
        ] {
            assert!(may("POST", allowed), "{allowed:?}");
        }
        for foreign in [&[other][..], &[("origin", "null")], &[other, ("sec-fetch-site", "same-site")]] {
            assert!(!may("POST", foreign) && may("GET", foreign), "{foreign:?}");
        }
    }

    #[test]
    fn allowing_all_origins_does_not_allow_remembered_passwords() {
        let may = |authorization, named| {
            let headers = [("origin", "https://other.example"), ("authorization", authorization)];
            is_allowed("DELETE", "db.example", &headers, named)
        };
        assert!(may("Bearer insecure", "*") && !may("Basic OnNlY3JldA==", "*"));
        assert!(may("Basic OnNlY3JldA==", "https://other.example"));
    }

    #[test]
    fn programs_read_under_any_name_and_pages_under_those_that_are_named() {
        let may_read = |headers: &[_], named| is_allowed("GET", "db.example:8080", headers, named);
        let (page, other) = ([("accept-language", "en")], "https://app.example");
        assert!(may_read(&[], other) && may_read(&[("accept-language", "*"), ("sec-fetch-mode", "cors")], other));
        assert!(!may_read(&page, other) && may_read(&page, "http://db.example:8080"));
    }

    #[tokio::test]
    async fn a_page_that_uses_dns_rebinding_can_neither_read_nor_write() {
        let control = Arc::new(catalog::testkit::behind(testkit::table(Vec::new())).await);
        for (token, host, refused) in [
            (None, "evil.example:8080", true),
            (Some(LOCAL_TOKEN), "evil.example:8080", true),
            (Some(LOCAL_TOKEN), "evil.example", true),
            // The page cannot know this token.
            (Some("secret"), "evil.example:8080", false),
            (None, "127.0.0.1:8080", false),
            (None, "[::1]:8080", false),
            (None, "gateway:8080", false),
            (Some(LOCAL_TOKEN), "gateway.shop.svc.cluster.local:8080", false),
        ] {
            let app = App::new(
                raftduck_control::Gateway::new(
                    control.clone(),
                    Auth::load(token, None).unwrap(),
                    CancellationToken::new(),
                ),
                crate::Endpoints::default,
            );
            let routes = router(app, &[]);
            let write = axum::http::Request::post(path::INFER).header(header::ORIGIN, format!("http://{host}"));
            let read = axum::http::Request::get(path::METRICS).header(header::ACCEPT_LANGUAGE, "en");
            for request in [write, read] {
                let request = request
                    .header(header::HOST, host)
                    .header(header::AUTHORIZATION, format!("Bearer {}", token.unwrap_or("none")));
                let response = routes.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
                assert_eq!(response.status() == StatusCode::FORBIDDEN, refused, "{token:?} {host}");
            }
        }
    }
}
