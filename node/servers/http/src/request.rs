//! What is observed of every request: its id, its measurements, the metrics, and its log entry.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use raftduck_control::meter::Meter;
use raftduck_control::metrics::InFlight;
use raftduck_control::{Code, Problem};
use raftduck_wire::http::header::{REQUEST_ID, STATISTICS};
use raftduck_wire::http::{path, plain};
use tracing::{Instrument, Level, Span, enabled, info_span};
use uuid::Uuid;

use super::{App, HttpError};
use crate::render::statistics_header;

/// The largest request id that clients may choose, in bytes.
const ID_BYTES: usize = 128;
/// Requests that took longer than this, in milliseconds, are logged even if most others are not.
const LONG_MS: f64 = 1_000.0;

/// The client's `X-Request-Id`, or a generated one.
#[derive(Clone, Debug)]
pub(super) struct RequestId(pub(super) Arc<str>);

impl RequestId {
    fn new() -> Self {
        Self(Uuid::now_v7().to_string().into())
    }

    /// The id that [`Observed::begin`] has attached to the request.
    pub(super) fn given(request: &Request) -> Self {
        request.extensions().get().cloned().unwrap_or_else(Self::new)
    }

    /// Some proxies add an id of their own after the client's. The client's counts, because it cancels queries by it.
    fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        let Some(id) = headers.get(REQUEST_ID) else { return Ok(Self::new()) };
        let id = id.to_str().ok().filter(|id| id.bytes().all(|byte| byte.is_ascii_graphic()));
        match id.filter(|id| (1..=ID_BYTES).contains(&id.len())) {
            Some(id) => Ok(Self(id.into())),
            None => {
                let detail = format!("the X-Request-Id must be 1 to {ID_BYTES} visible ASCII characters");
                Err(Problem::new(Code::BadRequest, detail).hint("a UUID will do; without one the server makes one up"))
            }
        }
    }
}

/// A request that has no response yet.
pub(super) struct Observed {
    id: RequestId,
    span: Span,
    meter: Meter,
    method: &'static str,
    route: Option<MatchedPath>,
    _in_flight: InFlight,
}

impl Observed {
    /// Attaches an id and a meter to the request. Also returns the error, if the client's id is invalid.
    pub(super) fn begin(app: &App, request: &mut Request) -> (Self, Option<Problem>) {
        let (id, refusal) = match RequestId::of(request.headers()) {
            Ok(id) => (id, None),
            Err(problem) => (RequestId::new(), Some(problem)),
        };
        let (meter, span) = (Meter::default(), info_span!("request", id = &*id.0));
        let (method, route) = (known_method(request.method()), request.extensions().get::<MatchedPath>().cloned());
        request.extensions_mut().insert(meter.clone());
        request.extensions_mut().insert(id.clone());
        (Self { id, span, meter, method, route, _in_flight: app.control.metrics.request_begins() }, refusal)
    }

    /// Has everything that `work` logs name the request.
    pub(super) fn within<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        work.instrument(self.span.clone())
    }

    /// Counts the response, and adds the headers that all responses have. It is logged once its body is sent.
    pub(super) fn end(self, app: &App, mut response: Response) -> Response {
        let Self { id, span, meter, method, route, .. } = self;
        let (metrics, status) = (&app.control.metrics, response.status());
        metrics.request(route.as_ref().map_or("other", MatchedPath::as_str), method, status.as_str(), meter.elapsed());
        let mut code = response.extensions_mut().remove::<Code>();
        if let Some(told) = response.extensions_mut().remove::<Problem>() {
            code = Some(told.code());
            let plain = route.as_ref().is_some_and(|route| plain::path::ALL.contains(&route.as_str()));
            // The body also contains the id, because users who ask for help send the body without its headers.
            *response.body_mut() = HttpError(told).naming(&id.0, plain).into();
        }
        if let Some(code) = code {
            metrics.problem(code.as_str());
        }
        let headers = response.headers_mut();
        // Some clients, such as Excel, would otherwise show a stored answer again.
        headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
        if code == Some(Code::RequestTimeout) {
            // The rest of the body may still arrive, and must not be parsed as the next request.
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        if let Ok(id) = HeaderValue::from_str(&id.0) {
            headers.insert(HeaderName::from_static(REQUEST_ID), id);
        }
        if let Some(told) = statistics_header(&meter) {
            headers.insert(HeaderName::from_static(STATISTICS), told);
        }
        let line = LogEntry { span, method, route, status, code, meter, bytes: 0, whole: false };
        response.map(|body| Body::new(LoggedBody { body, line }))
    }
}

/// The method as a metric's label. Clients may send any name.
fn known_method(method: &Method) -> &'static str {
    let known = ["GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PATCH"];
    known.into_iter().find(|known| method.as_str() == *known).unwrap_or("other")
}

/// Whether such requests are expected to take long, because they wait for jobs or stream events.
fn is_expected_to_wait(method: &str, route: &str) -> bool {
    matches!((method, route), ("POST", path::LEASE | path::KEY) | ("GET", path::JOB_EVENTS | path::CHANGES))
}

struct LogEntry {
    span: Span,
    method: &'static str,
    route: Option<MatchedPath>,
    status: StatusCode,
    code: Option<Code>,
    meter: Meter,
    /// The size of the response's body, before it is compressed.
    bytes: usize,
    whole: bool,
}

impl LogEntry {
    fn write(&self) {
        let elapsed_ms = self.meter.elapsed_ms();
        // A load balancer asks every second whether the gateway is ready.
        let failed = self.status.is_server_error() && self.code.is_some_and(|code| code != Code::NotReady);
        let route = self.route.as_ref().map_or("", MatchedPath::as_str);
        // These are logged at a level that is visible by default.
        let notable = failed || (elapsed_ms >= LONG_MS && !is_expected_to_wait(self.method, route));
        if !notable && !enabled!(target: "request", Level::DEBUG) {
            return;
        }
        let _of = self.span.enter();
        let took = self.meter.statistics().unwrap_or_default();
        macro_rules! line {
            ($level:expr) => {
                tracing::event!(
                    target: "request",
                    $level,
                    method = self.method,
                    route = self.route.as_ref().map(MatchedPath::as_str),
                    status = self.status.as_u16(),
                    code = self.code.map(Code::as_str),
                    elapsed_ms,
                    bytes = self.bytes,
                    whole = self.whole,
                    plan = took.plan,
                    partitions = took.partitions,
                    rows_read = took.rows_read,
                    bytes_read = took.bytes_read,
                    bytes_from_stores = took.bytes_from_stores,
                    parse_ms = took.parse_ms,
                    plan_ms = took.plan_ms,
                    queue_ms = took.queue_ms,
                    run_ms = took.run_ms,
                    "answered"
                )
            };
        }
        if notable { line!(Level::INFO) } else { line!(Level::DEBUG) }
    }
}

/// A response's body. The request is logged when the last byte was sent, or when the client disconnects.
struct LoggedBody {
    body: Body,
    line: LogEntry,
}

impl HttpBody for LoggedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, line } = self.get_mut();
        let _of = line.span.enter();
        let frame = Pin::new(body).poll_frame(context);
        match &frame {
            Poll::Ready(Some(Ok(frame))) => line.bytes += frame.data_ref().map_or(0, Bytes::len),
            Poll::Ready(None) => line.whole = true,
            Poll::Ready(Some(Err(_))) | Poll::Pending => {}
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for LoggedBody {
    fn drop(&mut self) {
        // A body of known length is not polled for its end.
        self.line.whole |= self.body.is_end_stream();
        self.line.write();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise, each idle worker of a queue would have an entry in the log every 20 seconds.
    #[test]
    fn requests_that_wait_for_jobs_or_events_are_not_slow() {
        for (method, route, expected) in [
            ("POST", path::LEASE, true),
            ("GET", path::JOB_EVENTS, true),
            // This is the route of `/v1/kv/watch`.
            ("POST", path::KEY, true),
            ("PUT", path::KEY, false),
            ("POST", path::SQL, false),
        ] {
            assert_eq!(is_expected_to_wait(method, route), expected, "{method} {route}");
        }
    }

    #[test]
    fn an_id_is_taken_as_it_is_or_refused() {
        let of = |values: &[&str]| {
            let values = values.iter().map(|value| (HeaderName::from_static(REQUEST_ID), value.parse().unwrap()));
            RequestId::of(&values.collect())
        };
        assert_eq!(&*of(&["load-7/2"]).unwrap().0, "load-7/2");
        assert_eq!(&*of(&["client", "proxy"]).unwrap().0, "client");
        assert_ne!(of(&[]).unwrap().0, of(&[]).unwrap().0);
        for bad in [vec![""], vec!["a b"], vec!["ä"], vec!["x".repeat(129).leak()]] {
            assert_eq!(of(&bad).unwrap_err().code(), Code::BadRequest, "{bad:?}");
        }
    }
}
