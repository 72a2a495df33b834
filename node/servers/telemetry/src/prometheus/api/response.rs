//! Answers and errors in Prometheus' JSON.

use std::io::{self, Write};

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use raftduck_control::promql::{Bucket, Histogram, Labels, Series, Value, format_float};
use raftduck_control::{Code, Problem};
use raftduck_http::json;
use raftduck_wire::http::media;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::json;

use crate::batch::Budget;

const FIRST_BYTES: usize = 4 << 10;

#[derive(Default, Serialize)]
pub(super) struct Annotations {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub infos: Vec<String>,
}

impl Annotations {
    /// Grafana recognizes these words.
    pub(super) fn truncated_if(mut self, is_truncated: bool) -> Self {
        self.warnings.extend(is_truncated.then(|| "results truncated due to limit".to_owned()));
        self
    }
}

#[derive(Serialize)]
struct Success<T> {
    status: &'static str,
    data: T,
    #[serde(flatten)]
    annotations: Annotations,
}

pub(super) fn success(data: impl Serialize, annotations: Annotations, budget: Budget) -> Result<Response, Problem> {
    let text = render(&Success { status: "success", data, annotations }, budget)?;
    Ok(([(header::CONTENT_TYPE, media::JSON)], text).into_response())
}

fn render(body: &impl Serialize, budget: Budget) -> Result<Vec<u8>, Problem> {
    let mut buffer = Buffer { text: Vec::new(), budget };
    serde_json::to_writer(&mut buffer, body).map_err(|error| match io::Error::from(error).downcast::<Problem>() {
        Ok(problem) => without_memory(problem),
        Err(error) => Problem::internal(&error),
    })?;
    Ok(buffer.text)
}

/// Restates an error of a budget, which speaks of a request's body.
pub(super) fn without_memory(problem: Problem) -> Problem {
    let problem = problem.detail("the answer does not fit into the memory that the gateway or the token has for it");
    problem.hint("select fewer series, less time, or a longer step")
}

/// Grows only as far as its budget allows.
struct Buffer {
    text: Vec<u8>,
    budget: Budget,
}

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.text.capacity() - self.text.len() < bytes.len() {
            let more = bytes.len().max(self.text.len() / 2).max(FIRST_BYTES);
            self.budget.take(more).map_err(io::Error::other)?;
            self.text.reserve_exact(more);
        }
        self.text.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn refusal(problem: &Problem, _request: &HeaderMap) -> Response {
    let (status, kind) = classify(problem.code());
    let error = match &problem.body().hint {
        // The usual hint names what only SQL has.
        _ if problem.code() == Code::StatementTimeout => {
            format!("{problem}; ask for less, or raise the parameter timeout as far as the quota allows")
        }
        Some(hint) => format!("{problem}; {hint}"),
        None => problem.to_string(),
    };
    (status, json(&json!({"status": "error", "errorType": kind, "error": error}))).into_response()
}

/// The status and the `errorType`.
fn classify(code: Code) -> (StatusCode, &'static str) {
    match code {
        Code::BadRequest | Code::BadBody | Code::BadStatement | Code::UnsupportedMediaType => {
            (StatusCode::BAD_REQUEST, "bad_data")
        }
        Code::Unauthorized | Code::Forbidden => (code.status(), code.as_str()),
        Code::Busy => (StatusCode::TOO_MANY_REQUESTS, "too_many_requests"),
        Code::StatementTimeout | Code::RequestTimeout => (StatusCode::SERVICE_UNAVAILABLE, "timeout"),
        Code::Cancelled => (StatusCode::SERVICE_UNAVAILABLE, "canceled"),
        Code::Internal => (StatusCode::INTERNAL_SERVER_ERROR, "internal"),
        // Prometheus does not ask for a retry of a query that takes too much memory either.
        _ if code.status().is_server_error() && code != Code::OutOfMemory => {
            (StatusCode::SERVICE_UNAVAILABLE, "unavailable")
        }
        _ => (StatusCode::UNPROCESSABLE_ENTITY, "execution"),
    }
}

/// The `data` of a query's answer.
pub(super) struct QueryData<'a>(pub &'a Value);

impl Serialize for QueryData<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Scalar(time, value) => typed(serializer, "scalar", (Seconds(*time), Float(*value))),
            Value::String(time, text) => typed(serializer, "string", (Seconds(*time), text)),
            Value::Vector(series) => typed(serializer, "vector", Sequence(series.iter().map(Element::Instant))),
            Value::Matrix(series) => typed(serializer, "matrix", Sequence(series.iter().map(Element::Range))),
        }
    }
}

/// Grafana parses while it reads, so the type comes first.
fn typed<S: Serializer>(serializer: S, kind: &str, result: impl Serialize) -> Result<S::Ok, S::Error> {
    let mut map = serializer.serialize_map(Some(2))?;
    map.serialize_entry("resultType", kind)?;
    map.serialize_entry("result", &result)?;
    map.end()
}

enum Element<'a> {
    Instant(&'a Series),
    Range(&'a Series),
}

impl Serialize for Element<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (Self::Instant(series) | Self::Range(series)) = self;
        let mut points = series.points.iter().map(|&(time, value)| (Seconds(time), Float(value)));
        let mut histograms = series.histograms.iter().map(|(time, histogram)| (Seconds(*time), Native(histogram)));
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("metric", &Metric(&series.labels))?;
        if !series.points.is_empty() {
            match self {
                Self::Instant(_) => map.serialize_entry("value", &points.next())?,
                Self::Range(_) => map.serialize_entry("values", &Sequence(points))?,
            }
        }
        if !series.histograms.is_empty() {
            match self {
                Self::Instant(_) => map.serialize_entry("histogram", &histograms.next())?,
                Self::Range(_) => map.serialize_entry("histograms", &Sequence(histograms))?,
            }
        }
        map.end()
    }
}

struct Native<'a>(&'a Histogram);

impl Serialize for Native<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let buckets = self.0.buckets().map(|Bucket { lower, upper, includes_lower, includes_upper, count }| {
            let boundary_rule: u8 = match (includes_lower, includes_upper) {
                (false, true) => 0,
                (true, false) => 1,
                (false, false) => 2,
                (true, true) => 3,
            };
            (boundary_rule, Float(lower), Float(upper), Float(count))
        });
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("count", &Float(self.0.count))?;
        map.serialize_entry("sum", &Float(self.0.sum))?;
        if self.0.buckets().next().is_some() {
            map.serialize_entry("buckets", &Sequence(buckets))?;
        }
        map.end()
    }
}

/// An array whose items are made while it is written.
pub(super) struct Sequence<I>(pub I);

impl<I: Iterator<Item: Serialize> + Clone> Serialize for Sequence<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.clone())
    }
}

pub(super) struct Metric<'a>(pub &'a Labels);

impl Serialize for Metric<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter())
    }
}

/// A time in milliseconds, which is written in seconds.
pub(super) struct Seconds(pub i64);

impl Serialize for Seconds {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 % 1_000 {
            0 => serializer.serialize_i64(self.0 / 1_000),
            _ => serializer.serialize_f64(self.0 as f64 / 1e3),
        }
    }
}

/// It is written as a string, since JSON's numbers have no NaN and no infinity.
pub(super) struct Float(pub f64);

impl Serialize for Float {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format_float(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(points: Vec<(i64, f64)>) -> Vec<Series> {
        vec![Series::new([("a", "\"ü\n"), ("__name__", "up")].into_iter().collect(), points)]
    }

    #[test]
    fn values_have_prometheus_json() {
        let text = |value| String::from_utf8(render(&QueryData(&value), Budget::of(1 << 20)).unwrap()).unwrap();
        let metric = r#""metric":{"__name__":"up","a":"\"ü\n"}"#;
        assert_eq!(text(Value::Scalar(2_000, 2.0)), r#"{"resultType":"scalar","result":[2,"2"]}"#);
        assert_eq!(text(Value::String(-1, "a".to_owned())), r#"{"resultType":"string","result":[-0.001,"a"]}"#);
        assert_eq!(
            text(Value::Vector(series(vec![(1_435_781_451_781, f64::NAN)]))),
            format!(r#"{{"resultType":"vector","result":[{{{metric},"value":[1435781451.781,"NaN"]}}]}}"#)
        );
        assert_eq!(
            text(Value::Matrix(series(vec![(0, 0.5), (1_000, f64::INFINITY)]))),
            format!(r#"{{"resultType":"matrix","result":[{{{metric},"values":[[0,"0.5"],[1,"+Inf"]]}}]}}"#)
        );
    }

    #[test]
    fn an_answer_beyond_its_budget_is_refused() {
        let value = Value::Matrix(series(vec![(0, 0.123_456_789); 200_000]));
        let problem = render(&QueryData(&value), Budget::of(1 << 20)).unwrap_err();
        assert_eq!(classify(problem.code()), (StatusCode::UNPROCESSABLE_ENTITY, "execution"));
        assert!(problem.to_string().starts_with("the answer does not fit"), "{problem}");
    }

    #[test]
    fn clients_retry_only_what_may_succeed_later() {
        let status = |code| classify(code).0.as_u16();
        assert_eq!([Code::PartitionsMissing, Code::NotReady, Code::StatementTimeout].map(status), [503; 3]);
        assert_eq!([Code::BadValue, Code::NotSupported, Code::OutOfMemory].map(status), [422; 3]);
        assert_eq!([Code::BadStatement, Code::Forbidden, Code::Busy].map(status), [400, 403, 429]);
    }
}
