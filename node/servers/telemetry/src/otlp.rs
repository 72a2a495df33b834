//! OpenTelemetry's protocol over HTTP, in protobuf and JSON.

use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use raftduck_control::{Code, Problem, Role};
use raftduck_http::{Answered, App};
use serde_json::json;

use crate::batch::Batch;
use crate::request::Received;
use crate::status;
use crate::store::store;

mod attributes;
mod encoding;
mod json;
mod labels;
mod points;
mod proto;
mod records;
#[cfg(test)]
mod tests;

use encoding::Encoding;
use proto::{ExportResponse, PartialSuccess, RpcStatus};

pub(crate) async fn metrics(State(app): State<App>, request: Request) -> Answered {
    export(&app, request, "rejectedDataPoints", points::push).await
}

pub(crate) async fn logs(State(app): State<App>, request: Request) -> Answered {
    export(&app, request, "rejectedLogRecords", records::push_logs).await
}

pub(crate) async fn traces(State(app): State<App>, request: Request) -> Answered {
    export(&app, request, "rejectedSpans", records::push_spans).await
}

async fn export(
    app: &App,
    request: Request,
    rejected_field: &str,
    decode: fn(Encoding, Bytes, &mut Batch) -> Result<(), Problem>,
) -> Answered {
    let encoding = Encoding::of(request.headers())
        .ok_or_else(|| Problem::new(Code::UnsupportedMediaType, "send application/x-protobuf or application/json"))?;
    let (request, budget) = Received::read(app, request, Role::Write).await?;
    let mut batch = Batch::new(budget);
    let batch = request.decode(move |body| decode(encoding, body, &mut batch).map(|()| batch)).await?;
    let rejected = store(&request, batch).await?.rejected;
    let Some(error_message) = rejected.message() else {
        return Ok(encoding.respond(&ExportResponse::default(), &json!({})));
    };
    let json = json!({"partialSuccess": {rejected_field: rejected.count.to_string(), "errorMessage": error_message}});
    let partial_success = Some(PartialSuccess { rejected: rejected.count as i64, error_message });
    Ok(encoding.respond(&ExportResponse { partial_success }, &json))
}

pub(crate) fn refusal(problem: &Problem, request: &HeaderMap) -> Response {
    let (encoding, message) = (Encoding::of(request).unwrap_or(Encoding::Json), problem.to_string());
    let json = json!({"message": message});
    (status::of(problem), encoding.respond(&RpcStatus { message }, &json)).into_response()
}
