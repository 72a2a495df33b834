//! Compresses responses for clients that accept that.

use std::convert::Infallible;
use std::future::ready;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use raftduck_formats::render::ResultFormat;
use tower::{ServiceExt, service_fn};
use tower_http::CompressionLevel;
use tower_http::compression::Compression;
use tower_http::compression::predicate::SizeAbove;

use super::body;

/// Shorter responses fit into the ten packets that TCP sends at once (RFC 6928), so they would not arrive sooner. Each
/// compressed one costs 400 KB of memory, most of which gzip has to zero first. A response of unknown length is always
/// compressed: rows are only streamed if they are many or come slowly.
const LEAST_BYTES: u64 = 14 << 10;

/// Marks a response that must not be compressed.
#[derive(Clone, Copy)]
pub(super) struct Uncompressed;

/// The values of a request's headers `Accept-Encoding`.
pub(super) struct AcceptedEncodings(Vec<HeaderValue>);

impl AcceptedEncodings {
    pub(super) fn of(request: &Request) -> Self {
        Self(request.headers().get_all(header::ACCEPT_ENCODING).iter().cloned().collect())
    }

    /// Compresses a response, if it is long enough. Levels above the fastest take more time than they save.
    pub(super) async fn compress(self, response: Response) -> Response {
        let is_short = response.body().size_hint().exact().is_some_and(|length| length < LEAST_BYTES);
        if is_short || response.extensions().get::<Uncompressed>().is_some() {
            return response;
        }
        let mut request = Request::new(());
        request.headers_mut().extend(self.0.into_iter().map(|value| (header::ACCEPT_ENCODING, value)));
        let (status, mut response) = (response.status(), Some(response));
        let handler = service_fn(move |_| ready(Ok::<_, Infallible>(response.take().unwrap_or_default())));
        let compression = Compression::new(handler).quality(CompressionLevel::Fastest);
        let Ok(mut response) = compression.compress_when(SizeAbove::new(LEAST_BYTES)).oneshot(request).await;
        // For clients that accept no encoding at all, the status would be 406, although the handler has already done
        // the work. They get the uncompressed response instead.
        *response.status_mut() = status;
        response.map(Body::new)
    }
}

/// Whether compressing rows in this format takes longer than sending them over most networks: Parquet and xlsx are
/// compressed already, and gzip is slower than writing and reading Arrow.
pub(super) fn compression_is_slow(format: ResultFormat, headers: &HeaderMap) -> bool {
    match format {
        ResultFormat::Parquet | ResultFormat::Xlsx => true,
        ResultFormat::Arrow => !body::listed(headers, header::ACCEPT_ENCODING).any(|name| name.starts_with("zstd")),
        ResultFormat::Json | ResultFormat::Ndjson | ResultFormat::Csv | ResultFormat::SpreadsheetCsv => false,
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::extract::Path;
    use axum::http::{Request, StatusCode};
    use axum::routing::{get, post};
    use raftduck_control::testkit;

    use super::super::App;
    use super::super::middleware::{Access, router};
    use super::*;

    #[tokio::test]
    async fn short_responses_are_not_compressed() {
        let app = App::behind(testkit::table(Vec::new())).await;
        let text = get(|Path(bytes): Path<usize>| async move { "a".repeat(bytes) });
        let router = router(app, [(Access::Public, Router::new().route("/{bytes}", text))]);
        for (bytes, is_compressed) in [(14 * 1024 - 1, false), (14 * 1024, true)] {
            let request = Request::get(format!("/{bytes}")).header(header::ACCEPT_ENCODING, "gzip");
            let response = router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
            assert_eq!(response.headers().contains_key(header::CONTENT_ENCODING), is_compressed, "{bytes}");
        }
    }

    #[tokio::test]
    async fn a_client_that_accepts_no_encoding_gets_the_handlers_status() {
        let app = App::behind(testkit::table(Vec::new())).await;
        let done = post(|| async { "done".repeat(LEAST_BYTES as usize) });
        let router = router(app, [(Access::Public, Router::new().route("/done", done))]);
        for takes in ["identity;q=0", "*;q=0", "br, *;q=0"] {
            let request = Request::post("/done").header(header::ACCEPT_ENCODING, takes).body(Body::empty()).unwrap();
            let response = router.clone().oneshot(request).await.unwrap();
            assert_eq!(response.status(), StatusCode::OK, "{takes}");
            assert!(!response.headers().contains_key(header::CONTENT_ENCODING), "{takes}");
        }
    }
}
