//! Finds the exemplars of the series that an expression selects.

use std::collections::{BTreeMap, BTreeSet};

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{Float64Type, TimestampMicrosecondType};
use raftduck_control::promql::{self, Evaluation, METRIC_NAME, MatchOp, Matcher, Selector, Times};
use raftduck_control::{Code, Options, Problem, Session};
use raftduck_http::bad;
use serde::{Serialize, Serializer};

use super::parameters::Period;
use super::response::{Float, Seconds, without_memory};
use crate::batch::Budget;
use crate::prometheus::proto::{LabelMatcher, Query};
use crate::prometheus::remote_read::{MAX_ITEMS, scan, unexpected};
use crate::tables::EXEMPLARS;

/// About what a tree of labels takes beside their text.
const LABELS_BYTES: usize = 1 << 10;

type LabelMap = BTreeMap<String, String>;

/// For each series, the time, the labels and the value's bits of its exemplars. Several selectors may find the same.
#[derive(Default)]
pub(super) struct Found(BTreeMap<LabelMap, BTreeSet<(i64, LabelMap, u64)>>);

/// A query for each selector. As in Prometheus, ranges and offsets do not change the period.
pub(super) fn queries(text: &str, (start, end): Period) -> Result<Vec<Query>, Problem> {
    let evaluation = Evaluation::new(text, Times::Instant(0), promql::Options::default());
    let evaluation = evaluation.map_err(|error| bad(error.to_string()))?;
    let selectors = evaluation.selectors();
    if selectors.len() > MAX_ITEMS || selectors.iter().any(|selector| selector.matchers.len() > MAX_ITEMS) {
        return Err(bad(format!("a query of exemplars has at most {MAX_ITEMS} selectors, with as many matchers each")));
    }
    let query = |selector: &Selector| Query {
        start_timestamp_ms: start.unwrap_or(i64::MIN),
        end_timestamp_ms: end.unwrap_or(i64::MAX),
        matchers: selector.matchers.iter().map(label_matcher).collect(),
    };
    Ok(selectors.iter().map(query).collect())
}

fn label_matcher(matcher: &Matcher) -> LabelMatcher {
    let kind = match matcher.op {
        MatchOp::Equal => 0,
        MatchOp::NotEqual => 1,
        MatchOp::Regex => 2,
        MatchOp::NotRegex => 3,
    };
    LabelMatcher { kind, name: matcher.name.clone(), value: matcher.value.clone() }
}

pub(super) async fn select(
    session: &Session,
    queries: &[Query],
    options: &Options,
    budget: &mut Budget,
) -> Result<Found, Problem> {
    let mut found = Found::default();
    if session.catalog().await?.table(&EXEMPLARS.name).is_some() {
        for query in queries {
            scan(session, &EXEMPLARS, query, options.clone(), |rows| found.add(rows, budget)).await?;
        }
    }
    Ok(found)
}

impl Found {
    fn add(&mut self, rows: &RecordBatch, budget: &mut Budget) -> Result<(), Problem> {
        let column = |name: &str| rows.column_by_name(name).ok_or_else(unexpected);
        let text = |name: &str| column(name)?.as_string_opt::<i32>().ok_or_else(unexpected);
        let times = column("ts")?.as_primitive_opt::<TimestampMicrosecondType>().ok_or_else(unexpected)?;
        let values = column("value")?.as_primitive_opt::<Float64Type>().ok_or_else(unexpected)?;
        let series = text("name")?.iter().zip(text("labels")?);
        for (((name, series), own), point) in series.zip(text("exemplar_labels")?).zip(times.iter().zip(values)) {
            let (Some(micros), Some(value)) = point else { continue };
            let (name, series, own) = (name.unwrap_or_default(), series.unwrap_or("{}"), own.unwrap_or("{}"));
            let (mut labels, mut bytes) = (parse(series, name)?, LABELS_BYTES + own.len());
            labels.insert(METRIC_NAME.to_owned(), name.to_owned());
            let exemplars = self.0.entry(labels).or_insert_with(|| {
                bytes += LABELS_BYTES + name.len() + series.len();
                BTreeSet::new()
            });
            exemplars.insert((micros.div_euclid(1_000), parse(own, name)?, value.to_bits()));
            budget.take(bytes).map_err(without_memory)?;
        }
        Ok(())
    }
}

fn parse(labels: &str, metric: &str) -> Result<LabelMap, Problem> {
    serde_json::from_str(labels).map_err(|error| {
        let detail = format!("the labels of an exemplar of {metric} are not a JSON object of strings: {error}");
        Problem::new(Code::BadValue, detail)
    })
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SeriesExemplars<'a> {
    series_labels: &'a LabelMap,
    exemplars: Vec<Exemplar<'a>>,
}

#[derive(Serialize)]
struct Exemplar<'a> {
    labels: &'a LabelMap,
    value: Float,
    timestamp: Seconds,
}

impl Serialize for Found {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|(series_labels, exemplars)| {
            let exemplars = exemplars.iter().map(|(time, labels, bits)| Exemplar {
                labels,
                value: Float(f64::from_bits(*bits)),
                timestamp: Seconds(*time),
            });
            SeriesExemplars { series_labels, exemplars: exemplars.collect() }
        }))
    }
}
