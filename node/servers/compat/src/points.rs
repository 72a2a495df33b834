//! `POST /insert`, `GET /analytics` and `POST /compute`.

use axum::extract::{Request, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use prost::Message;
use raftduck_control::answer::Coverage;
use raftduck_control::caller::Role;
use raftduck_control::{Code, Problem};
use raftduck_http::RequestOrigin;
use raftduck_http::internal_query::{require_complete, run_query};
use raftduck_http::openapi::Operation;
use raftduck_http::{Answered, App, body, json, sender};
use raftduck_model::{StoreId, limits};
use raftduck_wire::http::media;
use raftduck_wire::http::plain::{Analytics, Compute, Computed, Groups, Inserted};
use raftduck_wire::proto::metrics::{AnalyticsResponse, InsertRequest, InsertResponse};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::aggregate::Query;
use super::store::{POINTS, Row, RowLocation, Sent};
use super::{is_protobuf, wants_protobuf};

/// Like [`raftduck_wire::http::plain::Point`], but the value keeps its digits.
#[derive(Deserialize)]
struct Point {
    partition_key: String,
    value: Box<RawValue>,
    timestamp: Option<String>,
    metadata: Option<Box<RawValue>>,
}

pub(super) async fn insert(State(app): State<App>, request: Request) -> Answered {
    const EXAMPLE: &str = r#"{"partition_key": "sensor-1", "value": 21.5}"#;
    let binary = body::media_type(request.headers()).as_deref().is_some_and(is_protobuf);
    let sent = Sent::read(&app, request).await?;
    let point = if binary { point_of(sent.body.clone())? } else { body::parsed(&sent.body, EXAMPLE)? };
    let row = Row { key: point.partition_key, value: point.value, timestamp: point.timestamp, about: point.metadata };
    POINTS.write(&app, std::slice::from_ref(&row), &sent).await?;
    let RowLocation { partition, worker } = POINTS.place(&app, &row.key)?;
    Ok(if binary {
        protobuf(&InsertResponse { success: true, partition, worker })
    } else {
        json(&Inserted { success: true, partition, worker })
    })
}

fn point_of(body: Bytes) -> Result<Point, Problem> {
    let request =
        InsertRequest::decode(body).map_err(|error| body::unread(&error, "an InsertRequest of metrics.proto"))?;
    let raw = |text: String, what| {
        RawValue::from_string(text)
            .map_err(|_| Problem::new(Code::BadValue, format!("{what} has no JSON")).column(what))
    };
    let some = |text: String| Some(text).filter(|text| !text.is_empty());
    Ok(Point {
        partition_key: request.partition_key,
        // The shortest text that is parsed as the same number. Numbers without a JSON notation are refused.
        value: raw(serde_json::json!(request.value).to_string(), "value")?,
        timestamp: some(request.timestamp),
        metadata: some(request.metadata).map(|text| raw(text, "metadata")).transpose()?,
    })
}

fn protobuf(message: &impl Message) -> Response {
    ([(header::CONTENT_TYPE, media::PROTOBUF)], message.encode_to_vec()).into_response()
}

pub(super) async fn analytics(State(app): State<App>, request: Request) -> Answered {
    let binary = wants_protobuf(request.headers());
    let (_, average, coverage) = average(&app, sender(&request)?, None).await?;
    let is_partial = coverage.is_partial();
    let Coverage { total_nodes, responding_nodes, .. } = coverage;
    Ok(if binary {
        protobuf(&AnalyticsResponse { average, is_partial, total_nodes, responding_nodes })
    } else {
        json(&Analytics { average, is_partial, total_nodes, responding_nodes })
    })
}

/// The number and the average of the inserted values.
async fn average(
    app: &App,
    sender: RequestOrigin,
    led_by: Option<StoreId>,
) -> Result<(u64, Option<f64>, Coverage), Problem> {
    let sql = if POINTS.is_there(app).await? {
        format!("SELECT count(value), avg(value) FROM {}", POINTS.table)
    } else {
        // Nothing was inserted yet. The query still finds out which nodes respond.
        "SELECT CAST(0 AS BIGINT), CAST(NULL AS DOUBLE)".to_owned()
    };
    let answer = run_query(sender, sql, Vec::new(), led_by).await?;
    let row = answer.rows.first().map(Vec::as_slice).unwrap_or_default();
    let count = row.first().and_then(serde_json::Value::as_u64).unwrap_or_default();
    Ok((count, row.get(1).and_then(serde_json::Value::as_f64), answer.coverage))
}

/// On a worker's port, aggregates the partitions that it leads, so that the sum over all workers is the total. On a
/// gateway, aggregates all partitions.
pub(super) async fn compute(State(app): State<App>, mut request: Request) -> Answered {
    const EXAMPLE: &str = r#"{"metric": "cpu", "aggregations": ["avg", "p95"]}, or nothing"#;
    let sender = sender(&request)?;
    // The body is converted to a statement.
    let (body, _reservation) = body::read(&app, &mut request, limits::STATEMENT_BYTES).await?;
    let here = app.here();
    if body.iter().all(u8::is_ascii_whitespace) {
        let (count, average) = match here {
            // A query over an empty set of partitions would be sent to no store.
            Some(store) if !app.control.view().leads_any(store) => (0, None),
            led_by => {
                let (count, average, coverage) = average(&app, sender, led_by).await?;
                require_complete(&coverage)?;
                (count, average)
            }
        };
        return Ok(json(&Computed { average, count }));
    }
    let query = Query::of(body::parsed(&body, EXAMPLE)?)?;
    Ok(json(&query.run(&app, sender, here).await?))
}

pub(super) fn about_insert() -> Operation {
    Operation::of(Role::Write, "Stores one value")
        .takes::<raftduck_wire::http::plain::Point>()
        .takes_as(media::PROTOBUF)
        .writes()
        .answers::<Inserted>("The value is on a quorum of volumes")
        .answers_as(media::PROTOBUF, "The same")
}

pub(super) fn about_analytics() -> Operation {
    Operation::of(Role::Read, "The average of all inserted values")
        .answers::<Analytics>("The average")
        .answers_as(media::PROTOBUF, "The same")
        .reads()
}

pub(super) fn about_compute() -> Operation {
    Operation::of(Role::Read, "Aggregates of a metric, or without a body the average of all inserted values")
        .takes::<Compute>()
        .or_nothing()
        .answers::<Either<Computed, Groups>>("On a worker's port, of the partitions that it leads")
        .reads()
}

/// One of two responses.
#[derive(schemars::JsonSchema)]
#[serde(untagged)]
#[allow(dead_code)] // Only its schema is of use.
enum Either<A, B> {
    One(A),
    Other(B),
}
