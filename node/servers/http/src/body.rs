//! Reads request bodies, within limits for their size before and after decompression, their time, and the memory of all
//! bodies together.

use std::error::Error;
use std::io;
use std::iter::successors;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_compression::tokio::bufread::{GzipDecoder, ZstdDecoder};
use async_compression::zstd::DParameter;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use raftduck_control::caller::{Caller, Reservation, STEP_BYTES, ZSTD_WINDOW_LOG};
use raftduck_control::{Code, Problem};
use raftduck_formats::{MAX_WINDOW_LOG, explain_window, window_bytes};
use raftduck_model::limits;
use raftduck_wire::http::header::IDEMPOTENCY_KEY;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::io::{ReaderStream, StreamReader};

use super::{App, bearer};

/// To let a client that is still sending read the answer 413, up to this much more of its body is read and discarded,
/// for up to this time.
const LINGER_BYTES: usize = 2 * limits::BODY_BYTES;
const LINGER_TIME: Duration = Duration::from_secs(10);
/// The time limit of a body that arrives fast.
const BODY_TIME: Duration = Duration::from_secs(60);
/// Another second is allowed for each of this many bytes that have arrived, so that a body that keeps arriving over a
/// slow connection is not cut off.
const BYTES_A_SECOND: usize = 128 << 10;

/// Decompresses the body while it is read, and limits its size. Refuses unknown encodings.
pub(super) async fn decompress(app: &App, request: &mut Request) -> Result<(), Problem> {
    let encoding = Encoding::of(request.headers())?;
    request.headers_mut().remove(header::CONTENT_ENCODING);
    let body = std::mem::take(request.body_mut());
    if body.size_hint().upper().is_some_and(|length| length > limits::BODY_BYTES as u64) {
        return Err(Problem::too_large(limits::BODY_BYTES, "the body"));
    }
    let body = Body::new(Limited::new(body, limits::BODY_BYTES));
    let body = match encoding {
        Some(Encoding::Zstd) => unpack_zstd(app, bearer(request).caller, body).await?,
        Some(encoding) => encoding.unpack(body),
        None => body,
    };
    *request.body_mut() = body;
    Ok(())
}

/// Whether the body is one block of snappy, which cannot be decompressed while it is read.
pub fn is_snappy(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_ENCODING).is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"snappy"))
}

/// What the window may take beyond the usual size, as after `zstd --long`, counts as a part of the body.
async fn unpack_zstd(app: &App, caller: Caller, body: Body) -> Result<Body, Problem> {
    let turn = timeout(BODY_TIME, app.bodies.windows.take(caller.number())).await;
    let turn = turn.ok().flatten().ok_or_else(|| Problem::busy("too many bodies are unpacked at once"))?;
    let (mut window, mut output) = (app.bodies.reserve_none(Caller::Anonymous)?, 0_usize);
    let unpacked = Encoding::Zstd.unpack(body).into_data_stream().map(move |data| {
        // The turn is held until the body is dropped.
        let (data, _turn) = (data?, &turn);
        output = output.saturating_add(data.len());
        window.grow_to(window_bytes(output).saturating_sub(1 << ZSTD_WINDOW_LOG)).map_err(axum::Error::new)?;
        Ok::<_, axum::Error>(data)
    });
    Ok(Body::from_stream(unpacked))
}

/// What a handler leaves of a request's body. None if the request has no body.
pub(super) struct UnreadBody(Option<Arc<Mutex<Option<Body>>>>);

impl UnreadBody {
    pub(super) fn of(request: &mut Request) -> Self {
        if request.body().is_end_stream() {
            return Self(None);
        }
        // With `Expect: 100-continue` the client sends nothing before the handler reads the body.
        let comes = !request.headers().contains_key(header::EXPECT);
        let (body, left) = (std::mem::take(request.body_mut()), Arc::new(Mutex::new(None)));
        *request.body_mut() = Body::new(ObservedBody { body, comes, ended: false, left: left.clone() });
        Self(Some(left))
    }

    /// Reads the rest of a body that was refused before its end. Otherwise the client, which is still sending, would
    /// see a broken connection instead of the answer. The request has to be dropped by now.
    pub(super) async fn drain(self, status: StatusCode) {
        let body = self.0.and_then(|left| left.lock().take());
        // A longer body would not be read to its end anyway.
        let fits = |body: &Body| body.size_hint().upper().is_none_or(|length| length <= LINGER_BYTES as u64);
        if let Some(body) = body.filter(|body| !status.is_success() && fits(body)) {
            linger(body).await;
        }
    }
}

/// A body that is moved to `left` if it is dropped before its end.
struct ObservedBody {
    body: Body,
    /// The client is sending the body, or is going to.
    comes: bool,
    ended: bool,
    left: Arc<Mutex<Option<Body>>>,
}

impl HttpBody for ObservedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        self.comes = true;
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.ended |= !matches!(frame, Some(Ok(_)));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for ObservedBody {
    fn drop(&mut self) {
        if self.comes && !self.ended && !self.body.is_end_stream() {
            *self.left.lock() = Some(std::mem::take(&mut self.body));
        }
    }
}

#[derive(Clone, Copy)]
enum Encoding {
    Gzip,
    Zstd,
}

impl Encoding {
    /// The encoding in the headers, in any case (RFC 9110, 8.4.1). `None` if the body is not compressed.
    fn of(headers: &HeaderMap) -> Result<Option<Self>, Problem> {
        let mut sent = headers.get_all(header::CONTENT_ENCODING).iter();
        let name = sent.next().map(|value| value.as_bytes().to_ascii_lowercase());
        match (name.as_deref(), sent.next()) {
            (None | Some(b"identity"), None) => Ok(None),
            (Some(b"gzip" | b"x-gzip"), None) => Ok(Some(Self::Gzip)),
            (Some(b"zstd"), None) => Ok(Some(Self::Zstd)),
            _ => Err(Problem::new(Code::UnsupportedMediaType, "the body's Content-Encoding is not read")
                .hint("send it as it is, or with one of gzip and zstd")),
        }
    }

    /// A body may consist of several compressed files, as log shippers and `cat a.gz b.gz` create them.
    fn unpack(self, body: Body) -> Body {
        let packed = StreamReader::new(TryStreamExt::map_err(body.into_data_stream(), io::Error::other));
        match self {
            Self::Gzip => {
                let mut decoder = GzipDecoder::new(packed);
                decoder.multiple_members(true);
                Body::from_stream(ReaderStream::with_capacity(decoder, STEP_BYTES))
            }
            Self::Zstd => {
                let mut decoder = ZstdDecoder::with_params(packed, &[DParameter::window_log_max(MAX_WINDOW_LOG)]);
                decoder.multiple_members(true);
                Body::from_stream(TryStreamExt::map_err(
                    ReaderStream::with_capacity(decoder, STEP_BYTES),
                    explain_window,
                ))
            }
        }
    }
}

/// How long a body may take after this many bytes have arrived. The bytes are counted after decompression, but only up
/// to the limit for compressed bodies.
fn time_for(come: usize) -> Duration {
    BODY_TIME + Duration::from_secs((come.min(limits::BODY_BYTES) / BYTES_A_SECOND) as u64)
}

/// Reads a request's body completely, up to `limit` bytes after decompression.
pub async fn read(app: &App, request: &mut Request, limit: usize) -> Result<(Bytes, Reservation), Problem> {
    let mut reservation = app.bodies.reserve_none(bearer(request).caller)?;
    let mut body = std::mem::take(request.body_mut());
    let begun = Instant::now();
    let mut bytes = BytesMut::new();
    loop {
        let time = time_for(bytes.len());
        let late = |_| {
            Problem::new(Code::RequestTimeout, format!("the body was not there within {} s", time.as_secs()))
                .hint("send fewer rows in one request, or compress them")
        };
        let Some(frame) = timeout_at(begun + time, body.frame()).await.map_err(late)? else { break };
        let frame = frame.map_err(|error| broken(&error))?;
        let Some(data) = frame.data_ref() else { continue };
        if bytes.len() + data.len() > limit {
            return Err(Problem::too_large(limit, "the body, unpacked,"));
        }
        reservation.grow_to(bytes.len() + data.len())?;
        bytes.extend_from_slice(data);
    }
    Ok((bytes.freeze(), reservation))
}

/// The error of a body that could not be read completely.
fn broken(error: &(dyn Error + 'static)) -> Problem {
    let causes = || successors(Some(error), |&error| error.source());
    if causes().any(|cause| cause.is::<LengthLimitError>()) {
        return Problem::too_large(limits::BODY_BYTES, "the body");
    }
    if let Some(problem) = causes().find_map(|cause| cause.downcast_ref::<Problem>()) {
        return problem.clone();
    }
    let root = causes().last().unwrap_or(error);
    Problem::new(Code::BadBody, format!("the body cannot be read to its end: {root}"))
}

pub(super) fn busy() -> Problem {
    Problem::busy("too many request bodies are being read")
}

/// Parses JSON. `example` is a valid body, for the hint.
pub fn parsed<T: DeserializeOwned>(body: &[u8], example: &str) -> Result<T, Problem> {
    serde_json::from_slice(without_mark(body)).map_err(|error| unread(&error, example))
}

/// The text without the byte order mark that Windows programs write.
pub(super) fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)
}

/// The error of an invalid body.
pub fn unread(error: &dyn Error, example: &str) -> Problem {
    Problem::new(Code::BadBody, format!("the body cannot be read: {error}")).hint(format!("send {example}"))
}

async fn linger(mut body: Body) {
    let deadline = Instant::now() + LINGER_TIME;
    let mut taken = 0;
    while let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await {
        taken += frame.data_ref().map_or(0, Bytes::len);
        if taken > LINGER_BYTES {
            return;
        }
    }
}

pub fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    let bad = || {
        let most = limits::KEY_BYTES;
        let detail = format!("the Idempotency-Key must be 1 to {most} ASCII characters, visible or spaces, once");
        Problem::new(Code::BadRequest, detail).hint("a UUID will do")
    };
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let key = value.to_str().map_err(|_| bad())?;
    let fits = (1..=limits::KEY_BYTES).contains(&key.len()) && values.next().is_none();
    fits.then(|| Some(key.to_owned())).ok_or_else(bad)
}

/// The body's media type without its parameters, in lower case.
pub fn media_type(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    Some(value.split(';').next()?.trim().to_ascii_lowercase())
}

/// A parameter of the body's media type, in lower case.
pub fn media_parameter(headers: &HeaderMap, name: &str) -> Option<String> {
    let mut parameters =
        headers.get(header::CONTENT_TYPE)?.to_str().ok()?.split(';').filter_map(|pair| pair.split_once('='));
    let (_, value) = parameters.find(|(given, _)| given.trim().eq_ignore_ascii_case(name))?;
    Some(value.trim().trim_matches('"').to_ascii_lowercase())
}

/// The items of a list in a request header, with their parameters.
pub fn listed(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

/// The media types that the client accepts. Several headers are one list (RFC 9110, section 5.3).
pub(super) fn accepted(headers: &HeaderMap) -> String {
    let sent = headers.get_all(header::ACCEPT).iter().map(|value| value.to_str().unwrap_or("?"));
    sent.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_headers_are_one_list_of_what_is_accepted() {
        let sent = ["text/html", "text/csv;q=0.5"].map(|kind| (header::ACCEPT, kind.parse().unwrap()));
        assert_eq!(accepted(&sent.into_iter().collect()), "text/html, text/csv;q=0.5");
        assert_eq!(accepted(&HeaderMap::new()), "");
    }

    #[tokio::test]
    async fn each_zstd_frame_may_have_a_window_up_to_the_limit() {
        // A frame with one raw block, which is `x`.
        let frame = |window_log: u8| vec![0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3, 9, 0, 0, b'x'];
        let unpack = |frames: Vec<u8>| Encoding::Zstd.unpack(Body::from(frames)).collect();
        assert_eq!(unpack([frame(10), frame(27)].concat()).await.unwrap().to_bytes(), "xx");
        let refusal = broken(&unpack(frame(28)).await.unwrap_err()).to_string();
        assert!(refusal.contains("larger than 128 MiB"), "{refusal}");
    }

    #[test]
    fn a_body_that_keeps_coming_has_time_for_its_end() {
        for come in [0, BYTES_A_SECOND, limits::BODY_BYTES / 2, limits::BODY_BYTES] {
            assert!(time_for(come).as_secs() > (come / BYTES_A_SECOND) as u64, "{come}");
        }
        assert_eq!(time_for(limits::INFLATED_BODY_BYTES), time_for(limits::BODY_BYTES));
    }

    #[test]
    fn a_key_with_a_space_inside_is_one() {
        let key = |text: &str| {
            let value = axum::http::HeaderValue::from_bytes(text.as_bytes()).unwrap();
            idempotency_key(&[(HeaderName::from_static(IDEMPOTENCY_KEY), value)].into_iter().collect())
        };
        assert_eq!(key("order 7"), Ok(Some("order 7".to_owned())));
        assert!(key("").is_err() && key("é").is_err());
    }

    #[test]
    fn an_encoding_is_known_in_capitals_too() {
        let of = |names: &[&str]| {
            let names = names.iter().map(|name| (header::CONTENT_ENCODING, name.parse().unwrap()));
            Encoding::of(&names.collect())
        };
        assert!(matches!(of(&["GZIP"]), Ok(Some(Encoding::Gzip))));
        assert!(matches!(of(&["Zstd"]), Ok(Some(Encoding::Zstd))));
        assert!(matches!(of(&["Identity"]), Ok(None)) && matches!(of(&[]), Ok(None)));
        for unread in [&["br"][..], &["gzip, zstd"], &["gzip", "gzip"]] {
            assert!(of(unread).is_err(), "{unread:?}");
        }
    }

    #[tokio::test]
    async fn files_packed_one_by_one_are_one_body() {
        // `{"id":1}` and `{"id":2}`, each on a line of its own and compressed by gzip.
        let first = b"\x1f\x8b\x08\0\0\0\0\0\x02\x03\xabV\xcaLQ\xb22\xac\xe5\x02\0Tm\x9d\xd9\t\0\0\0";
        let second = b"\x1f\x8b\x08\0\0\0\0\0\x02\x03\xabV\xcaLQ\xb22\xaa\xe5\x02\0\r\xd3\xdb\xdb\t\0\0\0";
        let body = Encoding::Gzip.unpack(Body::from([first.as_slice(), second].concat()));
        assert_eq!(body.collect().await.unwrap().to_bytes(), "{\"id\":1}\n{\"id\":2}\n");

        let cut = Encoding::Gzip.unpack(Body::from([first.as_slice(), &second[..20]].concat()));
        assert!(cut.collect().await.is_err());
    }
}
