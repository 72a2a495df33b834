//! Other systems' protocols on the port of the API. They have specifications of their own, and are not in its OpenAPI
//! document.

use axum::Router;
use axum::http::{HeaderMap, header};
use axum::response::Response;
use raftduck_control::Problem;

use super::App;

/// An error as a protocol's clients expect it, given the headers of their request.
pub(super) type Refusal = fn(&Problem, &HeaderMap) -> Response;

pub struct Protocol {
    /// They require a token that may use some tables, and decompress snappy themselves.
    pub routes: Router<App>,
    pub public: Router<App>,
    pub refusal: Refusal,
}

/// Replaces the status and the body of an error.
pub(super) fn restate(mut response: Response, refusal: Refusal, request: &HeaderMap) -> Response {
    let Some(problem) = response.extensions_mut().remove::<Problem>() else { return response };
    let (mut head, _) = response.into_parts();
    head.headers.remove(header::CONTENT_TYPE);
    let mut restated = refusal(&problem, request);
    restated.headers_mut().extend(head.headers);
    restated.extensions_mut().extend(head.extensions);
    // For the metrics and the log.
    restated.extensions_mut().insert(problem.code());
    restated
}
