//! `GET /`: the web console. `node/console` builds it as one page that includes its script and style, and calls the
//! same API as every other client.

use std::io::Write;
use std::sync::LazyLock;

use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use raftduck_model::hash::body_digest;

use super::body;
use super::openapi::Operation;

static PAGE: &str = include_str!("../../../console/dist/index.html");
/// The content security policy. It allows the page's own script and style, by their hashes, and calls to this gateway
/// only.
const POLICY: &str = include_str!("../../../console/dist/policy.txt");

/// The page compressed by gzip, which most browsers accept. Created at the first request.
static PACKED: LazyLock<Option<Bytes>> = LazyLock::new(|| {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(PAGE.as_bytes()).ok()?;
    encoder.finish().ok().map(Bytes::from)
});
/// A weak ETag, since it is the same for both encodings.
static TAG: LazyLock<String> = LazyLock::new(|| format!("W/\"{:016x}\"", body_digest(PAGE.as_bytes()).0));

pub(super) async fn page(headers: HeaderMap) -> Response {
    let names = |name, wanted: &str| body::listed(&headers, name).any(|item| item.split(';').next() == Some(wanted));
    let response = if names(header::IF_NONE_MATCH, &TAG) {
        StatusCode::NOT_MODIFIED.into_response()
    } else if let Some(packed) = PACKED.as_ref().filter(|_| names(header::ACCEPT_ENCODING, "gzip")) {
        ([(header::CONTENT_ENCODING, "gzip")], packed.clone()).into_response()
    } else {
        PAGE.into_response()
    };
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        // Browsers ask again at each visit, so that a new release is visible at once. Usually, the answer is 304.
        (header::CACHE_CONTROL, "no-cache"),
        (header::VARY, "accept-encoding"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::ETAG, TAG.as_str()),
    ];
    (headers, response).into_response()
}

pub(super) fn about() -> Operation {
    Operation::new("The web console").answers_as("text/html", "The page").answers_nothing(304, "It has not changed")
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use axum::body::to_bytes;
    use flate2::read::GzDecoder;

    use super::*;

    async fn ask(name: header::HeaderName, value: &str) -> (Response<()>, Vec<u8>) {
        let headers = HeaderMap::from_iter([(name, value.parse().unwrap())]);
        let (parts, body) = page(headers).await.into_parts();
        (Response::from_parts(parts, ()), to_bytes(body, usize::MAX).await.unwrap().to_vec())
    }

    #[tokio::test]
    async fn the_page_comes_packed_plain_or_not_at_all() {
        let (response, plain) = ask(header::ACCEPT_ENCODING, "br").await;
        assert_eq!(plain, PAGE.as_bytes());
        assert!(!response.headers().contains_key(header::CONTENT_ENCODING));

        let (response, packed) = ask(header::ACCEPT_ENCODING, "br;q=1, gzip;q=0.8").await;
        assert_eq!(response.headers()[header::CONTENT_ENCODING], "gzip");
        let types: Vec<_> = response.headers().get_all(header::CONTENT_TYPE).iter().collect();
        assert_eq!(types, ["text/html; charset=utf-8"]);
        let mut unpacked = String::new();
        GzDecoder::new(packed.as_slice()).read_to_string(&mut unpacked).unwrap();
        assert_eq!(unpacked, PAGE);

        let tag = response.headers()[header::ETAG].to_str().unwrap();
        let (response, nothing) = ask(header::IF_NONE_MATCH, tag).await;
        assert_eq!((response.status(), nothing.len()), (StatusCode::NOT_MODIFIED, 0));
    }
}
