//! Refuses requests without TLS on the port of a worker whose cluster requires it.

use axum::extract::Request;
use axum::http::{Method, header};
use axum::middleware::Next;
use axum::response::Response;
use raftduck_wire::admin::Code;
use tonic::Status;

use crate::admin::problem;
use crate::server::incoming::IsEncrypted;

/// What is answered without TLS, since probes and scrapers have no certificate. These requests carry no secret.
const PUBLIC: [&str; 4] = ["/livez", "/readyz", "/health", "/metrics"];
const REFUSAL: &str = "this worker requires TLS: start the other side with --cluster-tls, or use https://";

pub(crate) async fn require_encryption(request: Request, next: Next) -> Response {
    let is_encrypted = request.extensions().get::<IsEncrypted>().is_some_and(|is| is.0);
    if is_encrypted || is_public(request.method(), request.uri().path()) {
        return next.run(request).await;
    }
    let kind = request.headers().get(header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        // Stores and gateways log this as the refusal of a wrong cluster token, and retry as seldom.
        Status::unauthenticated(REFUSAL).into_http()
    } else {
        problem(Code::BadRequest, REFUSAL)
    }
}

/// Some load balancers probe with HEAD.
fn is_public(method: &Method, path: &str) -> bool {
    matches!(*method, Method::GET | Method::HEAD) && PUBLIC.contains(&path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_need_no_tls_whether_or_not_they_want_a_body() {
        for (method, path, expected) in [
            (Method::GET, "/readyz", true),
            (Method::HEAD, "/readyz", true),
            (Method::POST, "/metrics", false),
            (Method::GET, "/admin/v1/identity", false),
        ] {
            assert_eq!(is_public(&method, path), expected, "{method} {path}");
        }
    }
}
