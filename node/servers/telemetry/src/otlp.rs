//! OpenTelemetry's protocol over HTTP, in protobuf and JSON.

use axum::extract::{Request, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use prost::Message;
use raftduck_control::{Code, Problem, Role};
use raftduck_http::{Answered, App, body};
use raftduck_wire::http::media;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::batch::Batch;
use crate::message::{self, Footprint};
use crate::request::Received;
use crate::status;
use crate::store::store;

mod attributes;
mod json;
mod points;
mod proto;
mod records;
#[cfg(test)]
mod tests;

use proto::{ExportResponse, PartialSuccess, RpcStatus};

#[derive(Clone, Copy)]
enum Encoding {
    Protobuf,
    Json,
}

impl Encoding {
    fn of(media_type: Option<&str>) -> Option<Self> {
        match media_type? {
            media::PROTOBUF | "application/protobuf" => Some(Self::Protobuf),
            media::JSON => Some(Self::Json),
            _ => None,
        }
    }

    fn decode<T: Message + Default + Footprint + DeserializeOwned>(
        self,
        body: Bytes,
        batch: &mut Batch,
    ) -> Result<T, Problem> {
        match self {
            Self::Protobuf => message::decode(body, &mut batch.budget),
            Self::Json => json::decode(&body, &mut batch.budget),
        }
    }

    fn respond(self, message: &impl Message, json: &serde_json::Value) -> Response {
        match self {
            Self::Protobuf => ([(header::CONTENT_TYPE, media::PROTOBUF)], message.encode_to_vec()).into_response(),
            Self::Json => raftduck_http::json(json),
        }
    }
}

pub(crate) async fn metrics(State(app): State<App>, request: Request) -> Answered {
    export(&app, request, "rejectedDataPoints", |encoding, body, batch| {
        points::push(encoding.decode(body, batch)?, batch)
    })
    .await
}

pub(crate) async fn logs(State(app): State<App>, request: Request) -> Answered {
    export(&app, request, "rejectedLogRecords", |encoding, body, batch| {
        records::push_logs(encoding.decode(body, batch)?, batch)
    })
    .await
}

pub(crate) async fn traces(State(app): State<App>, request: Request) -> Answered {
    export(&app, request, "rejectedSpans", |encoding, body, batch| {
        records::push_spans(encoding.decode(body, batch)?, batch)
    })
    .await
}

async fn export(
    app: &App,
    request: Request,
    rejected_field: &str,
    decode: fn(Encoding, Bytes, &mut Batch) -> Result<(), Problem>,
) -> Answered {
    let encoding = Encoding::of(body::media_type(request.headers()).as_deref())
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

pub(crate) fn refusal(problem: &Problem, media_type: Option<&str>) -> Response {
    let (encoding, message) = (Encoding::of(media_type).unwrap_or(Encoding::Json), problem.to_string());
    let json = json!({"message": message});
    (status::of(problem), encoding.respond(&RpcStatus { message }, &json)).into_response()
}
