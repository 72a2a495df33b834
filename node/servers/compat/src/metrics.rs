//! `/metrics` with a body, all paths below it, and `GET /aggregate`.

use axum::extract::{Request, State};
use raftduck_control::caller::Role;
use raftduck_control::{Code, Problem};
use raftduck_http::RequestOrigin;
use raftduck_http::internal_query::{Rows, require_complete, run_query};
use raftduck_http::openapi::Operation;
use raftduck_http::uri::{Names, query};
use raftduck_http::{Answered, App, body, json, sender};
use raftduck_wire::http::plain::{self, Groups, Newest, Recorded, Summary};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::aggregate::Query;
use super::store::{METRICS, Row, Sent};

/// The default and the largest number of a metric's values in an answer.
const DEFAULT_LIMIT: u64 = 1_000;
const MAX_LIMIT: u64 = 1_000_000;
/// The format of timestamps in answers.
const TIME: &str = "strftime(timestamp, '%Y-%m-%dT%H:%M:%S.%fZ')";

/// Like [`raftduck_wire::http::plain::Sample`], but the value keeps its digits.
#[derive(Deserialize)]
struct Sample {
    #[serde(alias = "key")]
    metric_name: String,
    value: Box<RawValue>,
    timestamp: Option<String>,
    tags: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
struct Samples {
    metrics: Vec<Sample>,
}

pub(super) async fn record(State(app): State<App>, request: Request) -> Answered {
    const EXAMPLE: &str = r#"{"metric_name": "cpu", "value": 0.7}"#;
    let names = write(&app, request, |body| Ok(vec![body::parsed(body, EXAMPLE)?])).await?;
    let worker = METRICS.place(&app, names.first().map_or("", String::as_str))?.worker;
    Ok(json(&Recorded { success: true, message: format!("Metric recorded on worker {worker}") }))
}

pub(super) async fn record_all(State(app): State<App>, request: Request) -> Answered {
    const EXAMPLE: &str = r#"{"metrics": [{"metric_name": "cpu", "value": 0.7}]}"#;
    let names = write(&app, request, |body| Ok(body::parsed::<Samples>(body, EXAMPLE)?.metrics));
    let count = names.await?.len();
    let metrics = if count == 1 { "metric" } else { "metrics" };
    Ok(json(&Recorded { success: true, message: format!("{count} {metrics} recorded") }))
}

/// Writes a body's samples, and returns the names of their metrics.
async fn write(
    app: &App,
    request: Request,
    read: impl FnOnce(&[u8]) -> Result<Vec<Sample>, Problem>,
) -> Result<Vec<String>, Problem> {
    let sent = Sent::read(app, request).await?;
    let row = |Sample { metric_name: key, value, timestamp, tags: about }| Row { key, value, timestamp, about };
    let rows: Vec<Row> = read(&sent.body)?.into_iter().map(row).collect();
    METRICS.write(app, &rows, &sent).await?;
    Ok(rows.into_iter().map(|row| row.key).collect())
}

#[derive(Deserialize)]
struct Limit {
    limit: Option<u64>,
}

pub(super) async fn newest(State(app): State<App>, Names(name): Names<String>, request: Request) -> Answered {
    let limit = query::<Limit>(&request)?.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, MAX_LIMIT + 1);
    // The limit only counts values that JSON can represent.
    let sql = format!(
        "SELECT value, {TIME} FROM metrics WHERE metric_name = $1 AND isfinite(value) ORDER BY timestamp DESC LIMIT {limit}"
    );
    let rows = of_metric(&app, &name, sender(&request)?, sql).await?.up_to(MAX_LIMIT)?;
    let timestamp = text(rows.rows.first().and_then(|row| row.get(1)));
    let values = rows.rows.iter().rev().filter_map(|row| row.first()?.as_f64()).collect();
    Ok(json(&Newest { metric_name: name, values, timestamp }))
}

/// `POST` to this path stores several values, but `GET` reads the metric `batch`.
pub(super) async fn newest_of_batch(state: State<App>, request: Request) -> Answered {
    newest(state, Names("batch".to_owned()), request).await
}

pub(super) async fn summary(State(app): State<App>, Names(name): Names<String>, request: Request) -> Answered {
    let sql = "SELECT count(value), sum(value), avg(value), min(value), max(value), \
               strftime(max(timestamp), '%Y-%m-%dT%H:%M:%S.%fZ') \
               FROM metrics WHERE metric_name = $1 HAVING count(value) > 0";
    let rows = of_metric(&app, &name, sender(&request)?, sql.to_owned()).await?;
    let row = rows.rows.first().map(Vec::as_slice).unwrap_or_default();
    let number = |place: usize| row.get(place).and_then(Value::as_f64).unwrap_or(f64::NAN);
    Ok(json(&Summary {
        metric_name: name,
        count: row.first().and_then(Value::as_u64).unwrap_or_default(),
        sum: number(1),
        mean: number(2),
        min: number(3),
        max: number(4),
        timestamp: text(row.get(5)),
    }))
}

/// Runs a query about a metric that has at least one value.
async fn of_metric(app: &App, name: &str, sender: RequestOrigin, sql: String) -> Result<Rows, Problem> {
    let rows = if METRICS.is_there(app).await? {
        run_query(sender, sql, vec![name.into()], None).await?
    } else {
        Rows::default()
    };
    require_complete(&rows.coverage)?;
    if rows.rows.is_empty() {
        let shown: String = name.chars().take(100).collect();
        return Err(Problem::new(Code::NotFound, format!("no value of the metric {shown:?} was recorded")));
    }
    Ok(rows)
}

pub(super) async fn aggregate(State(app): State<App>, request: Request) -> Answered {
    let asked = Query::from_parameters(query(&request)?)?;
    Ok(json(&asked.run(&app, sender(&request)?, None).await?))
}

fn text(value: Option<&Value>) -> String {
    value.and_then(Value::as_str).unwrap_or_default().to_owned()
}

pub(super) fn about_record() -> Operation {
    let about = Operation::of(Role::Write, "Stores one value of a metric").takes::<plain::Sample>();
    about.writes().answers::<Recorded>("The value is on a quorum of volumes")
}

pub(super) fn about_record_all() -> Operation {
    let about = Operation::of(Role::Write, "Stores several values, none if one is invalid").takes::<plain::Samples>();
    about.writes().answers::<Recorded>("The values are on a quorum of volumes")
}

fn about_metric(summary: &'static str) -> Operation {
    let about = Operation::of(Role::Read, summary).name("name", "cpu", "The metric's name");
    about.reads().fails(&[Code::NotFound])
}

fn of_newest(about: Operation) -> Operation {
    about.query("limit", "integer", "The most values to return").answers::<Newest>("In the order of their times")
}

pub(super) fn about_newest() -> Operation {
    of_newest(about_metric("A metric's newest values"))
}

pub(super) fn about_newest_of_batch() -> Operation {
    of_newest(Operation::of(Role::Read, "The newest values of the metric `batch`").reads().fails(&[Code::NotFound]))
}

pub(super) fn about_summary() -> Operation {
    about_metric("A summary of all values of a metric").answers::<Summary>("The summary")
}

pub(super) fn about_aggregate() -> Operation {
    Operation::of(Role::Read, "Aggregates of a metric by window and tag")
        .query("metric", "string", "The metric's name")
        .query("from", "string", "The first instant, such as 2026-01-31T12:00:00Z")
        .query("to", "string", "The first instant after the period")
        .query("window", "string", "A time such as 90s, 5m or 1d")
        .query("agg", "string", "avg, sum, min, max, count, median, stddev, p95, separated by commas")
        .query("group_by", "string", "Tags, separated by commas")
        .query("tags", "string", "`name:value`, all of which have to match, separated by commas")
        .query("order_by", "string", "A column of the result, followed by `:desc` for descending order")
        .query("limit", "integer", "The most groups to return; without it, more than 100000 are refused")
        .answers::<Groups>("One object per group")
        .reads()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use raftduck_control::testkit;
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn a_metric_may_be_called_batch() {
        let app = crate::behind(testkit::table(Vec::new())).await;
        let request = axum::http::Request::get("/metrics/batch").body(Body::empty()).unwrap();
        let response = raftduck_http::for_worker(app, String::new()).oneshot(request).await.unwrap();
        // The metric has no values yet.
        assert_eq!(response.status(), Code::NotFound.status());
    }
}
