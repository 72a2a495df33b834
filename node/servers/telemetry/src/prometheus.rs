//! Prometheus' remote write, in versions 1 and 2, remote read, and the API for queries.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use raftduck_control::{Code, Problem, Role};
use raftduck_http::{Answered, App, HttpError, body};
use raftduck_wire::http::media;

use crate::batch::Batch;
use crate::request::Received;
use crate::store::store;
use crate::tables::{EXEMPLARS, HISTOGRAMS, SAMPLES};
use crate::{message, status};

pub(crate) mod api;
mod histogram;
mod proto;
mod remote_read;
mod remote_write;

pub(crate) async fn write(State(app): State<App>, request: Request) -> Answered {
    let (kind, message) = (body::media_type(request.headers()), body::media_parameter(request.headers(), "proto"));
    let is_v2 = match (body::is_snappy(request.headers()), kind.as_deref(), message.as_deref()) {
        (true, None | Some(media::PROTOBUF), None | Some("prometheus.writerequest")) => false,
        (true, Some(media::PROTOBUF), Some("io.prometheus.write.v2.request")) => true,
        _ => {
            let detail =
                "send application/x-protobuf in snappy, for version 2 with proto=io.prometheus.write.v2.Request";
            return Err(Problem::new(Code::UnsupportedMediaType, detail).into());
        }
    };
    let decode = if is_v2 { remote_write::decode_v2 } else { remote_write::decode_v1 };
    let (request, budget) = Received::read(&app, request, Role::Write).await?;
    let mut batch = Batch::new(budget);
    let batch = request.decode(move |body| decode(body, &mut batch).map(|()| batch)).await?;
    let stored = store(&request, batch).await?;
    let counts = [&SAMPLES, &HISTOGRAMS, &EXEMPLARS].map(|table| stored.rows.get(&table.name).copied().unwrap_or(0));
    let response = match stored.rejected.message() {
        None => StatusCode::NO_CONTENT.into_response(),
        Some(message) => HttpError(Problem::new(Code::BadValue, message)).into_response(),
    };
    Ok((is_v2.then(|| written(counts)), response).into_response())
}

pub(crate) async fn read(State(app): State<App>, request: Request) -> Answered {
    let (request, mut budget) = Received::read(&app, request, Role::Read).await?;
    let (queries, mut budget) = request.decode(move |body| Ok((message::decode(body, &mut budget)?, budget))).await?;
    let found = remote_read::select(&request.session, queries, &mut budget).await?;
    let (body, _budget) = request.decode(move |_| Ok((remote_read::encode(found)?, budget))).await?;
    Ok(([(header::CONTENT_TYPE, media::PROTOBUF), (header::CONTENT_ENCODING, "snappy")], body).into_response())
}

pub(crate) fn refusal(problem: &Problem, _request: &HeaderMap) -> Response {
    (status::of(problem), written([0; 3]), format!("{problem}\n")).into_response()
}

/// Version 2 requires these headers, also in errors.
fn written([samples, histograms, exemplars]: [usize; 3]) -> [(&'static str, HeaderValue); 3] {
    [
        ("x-prometheus-remote-write-samples-written", samples.into()),
        ("x-prometheus-remote-write-histograms-written", histograms.into()),
        ("x-prometheus-remote-write-exemplars-written", exemplars.into()),
    ]
}
