//! The HTTP client under `object_store`. It decides which failures are retried, for all operations alike.
//!
//! `object_store` retries by a response's status, and hardly at all once a request was sent. But all our requests may
//! be repeated, and S3 reports some transient failures with the status 400.

use std::error::Error;
use std::io;

use futures::TryStreamExt;
use futures::future::BoxFuture;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
    ReqwestConnector,
};
use reqwest::{Method, StatusCode};

use crate::listed_keys;

/// For all responses but downloads. The largest, a page of Azure's listings, has about 10 MiB.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// The error codes that ask for another attempt, whatever status they come with.
const TRANSIENT_CODES: [&str; 9] = [
    "IDPCommunicationError",
    "IncompleteBody",
    "InternalError",
    "KMS.ThrottlingException",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
];

#[derive(Debug)]
pub(crate) struct TransportConnector;

impl HttpConnector for TransportConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Transport(ReqwestConnector::default().connect(options)?)))
    }
}

#[derive(Debug)]
struct Transport(HttpClient);

impl HttpService for Transport {
    // The signature that `async_trait` makes of an `async fn`.
    fn call<'a, 'call>(&'a self, request: HttpRequest) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'a: 'call,
        Self: 'call,
    {
        Box::pin(async move { self.send(request).await.map_err(classify) })
    }
}

impl Transport {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        let is_listing = query.split('&').any(|pair| matches!(pair, "list-type=2" | "comp=list"));
        let is_download = request.method() == Method::GET && !is_listing;
        let response = self.0.execute(request).await?;
        if is_download && response.status().is_success() {
            return Ok(response);
        }
        // A body that breaks off is retried only if that happens within this call.
        let (mut head, body) = response.into_parts();
        let mut text = read_text(body).await?;
        if element(&text, "Code").is_some_and(|code| TRANSIENT_CODES.contains(&code)) {
            head.status = StatusCode::SERVICE_UNAVAILABLE;
        } else if is_listing && head.status.is_success() {
            text = listed_keys::escape_all(&text);
        }
        Ok(HttpResponse::from_parts(head, text.into()))
    }
}

async fn read_text(body: HttpResponseBody) -> Result<String, HttpError> {
    let (mut chunks, mut bytes) = (body.bytes_stream(), Vec::new());
    while let Some(chunk) = chunks.try_next().await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_RESPONSE_BYTES {
            let cause = io::Error::other(format!("the response has more than {MAX_RESPONSE_BYTES} bytes"));
            return Err(HttpError::new(HttpErrorKind::InvalidRequest, cause));
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// `object_store` always retries the kinds `Connect` and `Request`, and never `InvalidRequest`.
fn classify(error: HttpError) -> HttpError {
    let is_bad_tls = causes(&error).any(|cause| {
        matches!(cause.downcast_ref(), Some(rustls::Error::InvalidCertificate(_) | rustls::Error::InvalidMessage(_)))
    });
    match error.kind() {
        _ if is_bad_tls => HttpError::new(HttpErrorKind::InvalidRequest, error),
        HttpErrorKind::Connect | HttpErrorKind::Request | HttpErrorKind::InvalidRequest => error,
        _ => HttpError::new(HttpErrorKind::Request, error),
    }
}

/// The error and all its sources.
pub(crate) fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        // Its `source` skips the error that it wraps.
        Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => error.source(),
    })
}

/// The first line of the first XML element with this name.
pub(crate) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    xml.split_once(&format!("<{name}>"))?.1.split(['<', '\n']).next()
}
