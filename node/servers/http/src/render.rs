//! Sends a result as a response: whole if it is short and quick, and otherwise as it comes.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use raftduck_control::answer::Answer;
use raftduck_control::encode::ResultWriter;
use raftduck_control::meter::Meter;
use raftduck_formats::render::ResultFormat;
use raftduck_formats::render::{Progress, RenderError, count_parquet_file};
use raftduck_wire::http::{self, Numbers};
use tokio::time::{Instant, timeout_at};

mod accept;

pub(crate) use accept::negotiate;

/// A result that is complete within this time and size is sent at once, with its length and its statistics in the
/// headers.
const WHOLE_TIME: Duration = Duration::from_millis(5);
const WHOLE_BYTES: usize = 64 << 10;

/// Converts a result to a response. If the rows end with an error, so does the response's body.
///
/// # Errors
/// If the format cannot represent a column's type or one of the first rows. Nothing was sent then.
pub(crate) async fn respond(
    answer: Answer,
    format: ResultFormat,
    numbers: Numbers,
    meter: Meter,
) -> Result<Response, RenderError> {
    let coverage = &answer.coverage;
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(format.content_type()));
    if format != ResultFormat::Json && coverage.is_partial() {
        let missing: Vec<String> = coverage.missing.iter().map(ToString::to_string).collect();
        if let Ok(value) = HeaderValue::from_str(&missing.join(",")) {
            headers.insert(HeaderName::from_static(http::header::MISSING_PARTITIONS), value);
        }
    }
    let counted = (format == ResultFormat::Parquet).then(count_parquet_file);
    let (mut state, mut first) = ResultWriter::begin(answer, format, numbers, meter.clone())?;
    let written = state.written.clone();
    let gathered = match gather(&mut state, &mut first).await.map_err(io::Error::downcast::<RenderError>) {
        Ok(more) => Ok(more),
        Err(Ok(error)) => return Err(error),
        // The result itself has failed.
        Err(Err(error)) => Err(error),
    };
    // The JSON body itself states how the result ended. The other formats need headers or trailers for that.
    let is_json = format == ResultFormat::Json;
    if matches!(gathered, Ok(false)) {
        if !is_json {
            headers.extend(summary_headers(&written, None));
        }
        return Ok((headers, Body::from(first)).into_response());
    }
    // Otherwise nginx would store the rows, stop reading after a gigabyte, and then look like a client that stalls.
    headers.insert(HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no"));
    let body = Body::from_stream(chunks(first, gathered, state));
    if is_json {
        return Ok((headers, body).into_response());
    }
    let names = [http::header::ROW_COUNT, http::header::TRUNCATED, http::header::STATISTICS].join(", ");
    headers.extend(HeaderValue::try_from(names).ok().map(|names| (header::TRAILER, names)));
    let trailers = async move {
        // Dropped here and not with the writer, which ends before the client has received the last bytes.
        drop(counted);
        Some(Ok(summary_headers(&written, Some(&meter))))
    };
    Ok((headers, Body::new(body.with_trailers(trailers))).into_response())
}

/// Headers or trailers that state how a result ended. The statistics of a complete result are in its headers already.
fn summary_headers(written: &Mutex<Progress>, meter: Option<&Meter>) -> HeaderMap {
    let Progress { rows, truncated } = *written.lock();
    let mut summary_headers = HeaderMap::from_iter([(HeaderName::from_static(http::header::ROW_COUNT), rows.into())]);
    if truncated {
        summary_headers.insert(HeaderName::from_static(http::header::TRUNCATED), HeaderValue::from_static("true"));
    }
    let statistics = meter.and_then(statistics_header);
    summary_headers.extend(statistics.map(|told| (HeaderName::from_static(http::header::STATISTICS), told)));
    summary_headers
}

pub(crate) fn statistics_header(meter: &Meter) -> Option<HeaderValue> {
    HeaderValue::try_from(serde_json::to_string(&meter.statistics()?).ok()?).ok()
}

/// The response's bytes, beginning with `first`. `gathered` says whether there are more, or why the result failed. If a
/// result fails or has no end, the stream returns an error. This closes the connection, so that the client does not
/// take a part for the whole.
fn chunks(
    first: Vec<u8>,
    gathered: io::Result<bool>,
    state: ResultWriter,
) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let rest = stream::try_unfold(gathered.map(|more| more.then_some(state)), |state| async move {
        let Some(mut state) = state? else { return Ok::<_, io::Error>(None) };
        let mut out = Vec::new();
        let more = state.next(&mut out).await?;
        Ok(Some((Bytes::from(out), Ok(more.then_some(state)))))
    });
    stream::iter([Ok(first.into())]).chain(rest).inspect_err(|error| {
        // Logged as a quoted string, because the text may come from a statement.
        tracing::info!(error = error.to_string(), "a response failed before its end");
    })
}

/// Writes everything that arrives within [`WHOLE_TIME`] and [`WHOLE_BYTES`]. Returns whether there is more.
async fn gather(state: &mut ResultWriter, out: &mut Vec<u8>) -> io::Result<bool> {
    let until = Instant::now() + WHOLE_TIME;
    // Also if the names of the columns are that long: an error of the first rows can then still be the response.
    loop {
        match timeout_at(until, state.next(out)).await {
            Ok(Ok(true)) if out.len() < WHOLE_BYTES => {}
            Ok(ended) => return ended,
            Err(_) => return Ok(true),
        }
    }
}

#[cfg(test)]
mod tests;
