//! The write endpoints of InfluxDB 1 and 2.

use axum::extract::{Form, FromRequest, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use raftduck_control::{Code, Problem, Role};
use raftduck_http::{Answered, App, bad, body, json, uri};
use serde::Deserialize;
use serde_json::json;

use crate::batch::Batch;
use crate::request::Received;
use crate::status;
use crate::store::store;

mod line;
mod measurements;

use measurements::Measurements;

const QUERY_BYTES: usize = 16 << 10;

#[derive(Deserialize)]
struct Parameters {
    precision: Option<String>,
    q: Option<String>,
}

pub(crate) async fn write(State(app): State<App>, request: Request) -> Answered {
    let unit_nanos = match uri::query::<Parameters>(&request)?.precision.as_deref() {
        None | Some("" | "n" | "ns") => 1,
        Some("u" | "us") => 1_000,
        Some("ms") => 1_000_000,
        Some("s") => 1_000_000_000,
        Some("m") => 60_000_000_000,
        Some("h") => 3_600_000_000_000,
        Some(other) => return Err(bad(format!("precision is ns, us, ms, s, m or h, not {other:?}")).into()),
    };
    let (request, mut budget) = Received::read(&app, request, Role::Write).await?;
    let (mut measurements, budget) =
        request.decode(move |body| Ok((Measurements::survey(&body, unit_nanos, &mut budget)?, budget))).await?;
    measurements.prepare_tables(&request.session).await?;
    let mut batch = Batch::new(budget);
    let batch = request.decode(move |body| measurements.push(&body, unit_nanos, &mut batch).map(|()| batch)).await?;
    match store(&request, batch).await?.rejected.message() {
        None => Ok(StatusCode::NO_CONTENT.into_response()),
        Some(message) => Err(Problem::new(Code::BadValue, message).into()),
    }
}

/// Telegraf creates its database before it writes. There is only one, so that does nothing.
pub(crate) async fn query(State(app): State<App>, mut request: Request) -> Answered {
    let mut statement = uri::query::<Parameters>(&request)?.q;
    if statement.is_none() {
        let (form, _) = body::read(&app, &mut request, QUERY_BYTES).await?;
        statement =
            Form::<Parameters>::from_request(request.map(|_| form.into()), &()).await.ok().and_then(|form| form.0.q);
    }
    if !statement.unwrap_or_default().to_ascii_uppercase().split_whitespace().take(2).eq(["CREATE", "DATABASE"]) {
        return Err(Problem::new(Code::NotSupported, "InfluxQL is not supported: send SQL to /v1/sql").into());
    }
    Ok(json(&json!({"results": [{"statement_id": 0}]})))
}

pub(crate) async fn ping() -> Response {
    (StatusCode::NO_CONTENT, [("x-influxdb-version", concat!("raftduck-", env!("CARGO_PKG_VERSION")))]).into_response()
}

pub(crate) fn refusal(problem: &Problem, _request: &HeaderMap) -> Response {
    error(status::of(problem), problem)
}

/// Telegraf's output for version 1 drops a batch at any 4xx. At 503 it keeps the batch until its token is corrected, as
/// its output for version 2 does at 401 and 403.
pub(crate) fn refusal_v1(problem: &Problem, request: &HeaderMap) -> Response {
    let is_telegraf = request.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Telegraf"));
    match problem.code() {
        Code::Unauthorized | Code::Forbidden if is_telegraf => error(StatusCode::SERVICE_UNAVAILABLE, problem),
        _ => refusal(problem, request),
    }
}

/// Clients of version 1 read `error`, and those of version 2 the other fields.
fn error(status: StatusCode, problem: &Problem) -> Response {
    let message = problem.to_string();
    let code = match status {
        StatusCode::UNAUTHORIZED => "unauthorized",
        StatusCode::FORBIDDEN => "forbidden",
        StatusCode::PAYLOAD_TOO_LARGE => "request too large",
        StatusCode::SERVICE_UNAVAILABLE => "unavailable",
        _ => "invalid",
    };
    (status, json(&json!({"code": code, "message": message, "error": message}))).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn telegraf_keeps_a_batch_until_its_token_is_corrected() {
        let status = |code, agent: &str| {
            let request = HeaderMap::from_iter([(header::USER_AGENT, agent.parse().unwrap())]);
            refusal_v1(&Problem::new(code, ""), &request).status().as_u16()
        };
        let codes = [Code::Unauthorized, Code::Forbidden, Code::Busy, Code::BadValue, Code::TooLarge];
        assert_eq!(codes.map(|code| status(code, "Telegraf/1.36.0 Go/1.25")), [503, 503, 503, 400, 413]);
        assert_eq!(codes.map(|code| status(code, "curl/8.0")), [401, 403, 503, 400, 413]);
    }
}
