//! Answers remote read: each query is a SELECT of samples, and one of histograms.

use std::collections::{BTreeMap, HashMap};

use arrow::array::{Array, ArrowPrimitiveType, AsArray, RecordBatch};
use arrow::datatypes::{Float64Type, Int32Type, TimestampMicrosecondType};
use futures::StreamExt;
use prost::Message;
use raftduck_control::answer::ResultItem;
use raftduck_control::{Code, Options, Outcome, Param, Params, Problem, Session, Statement};
use raftduck_http::bad;
use raftduck_model::Table;

use super::histogram;
use super::proto::{Label, Query, ReadRequest, ReadResponse, STALE_BITS, Sample, SeriesList, TimeSeries};
use crate::batch::Budget;
use crate::series::{Buckets, Histogram, NAME_LABEL};
use crate::tables::{HISTOGRAMS, SAMPLES, TIMES};

/// The response type with raw samples.
const RAW_SAMPLES: i32 = 0;
/// The most queries of a request, and matchers of a query.
pub(super) const MAX_ITEMS: usize = 256;
/// What was found is in memory in growing vectors, then encoded, and then compressed.
const COPIES: usize = 4;

/// The series of one query, by their names and the text of their labels.
type Found = HashMap<(String, String), TimeSeries>;
/// Adds a row to its series, and returns the memory that it takes. `None` if a column has another type.
type AddRow = fn(&mut TimeSeries, &RecordBatch, usize, i64) -> Option<usize>;

pub(super) async fn select(
    session: &Session,
    request: ReadRequest,
    budget: &mut Budget,
) -> Result<Vec<Found>, Problem> {
    let ReadRequest { queries, accepted_response_types: accepted } = request;
    if !accepted.is_empty() && !accepted.contains(&RAW_SAMPLES) {
        return Err(Problem::new(Code::NotSupported, "remote read supports only the response type SAMPLES"));
    }
    if queries.len() > MAX_ITEMS || queries.iter().any(|query| query.matchers.len() > MAX_ITEMS) {
        return Err(bad(format!("a request has at most {MAX_ITEMS} queries, with as many matchers each")));
    }
    let catalog = session.catalog().await?;
    let mut results = Vec::new();
    for query in &queries {
        let mut found = Found::new();
        for (table, add) in [(&*SAMPLES, add_sample as AddRow), (&*HISTOGRAMS, add_histogram)] {
            if catalog.table(&table.name).is_none() {
                continue;
            }
            let collect = |rows: &RecordBatch| {
                let bytes = group(&mut found, rows, add).ok_or_else(unexpected)?;
                budget.take(COPIES * bytes).map_err(|problem| {
                    problem
                        .detail("the samples do not fit into the gateway's memory: select fewer series, or less time")
                })
            };
            scan(session, table, query, Options::default(), collect).await?;
        }
        results.push(found);
    }
    Ok(results)
}

/// Passes the table's rows that the query selects to `collect`.
pub(super) async fn scan(
    session: &Session,
    table: &Table,
    query: &Query,
    options: Options,
    mut collect: impl FnMut(&RecordBatch) -> Result<(), Problem> + Send,
) -> Result<(), Problem> {
    let (statement, params) = statement(table, query)?;
    let Outcome::Answer(mut answer) = session.execute(&statement, params, options).await? else {
        return Err(unexpected());
    };
    while let ResultItem::Rows(rows) = answer.pieces.next().await.ok_or_else(unexpected)?? {
        collect(&rows)?;
    }
    Ok(())
}

pub(super) fn unexpected() -> Problem {
    Problem::new(Code::Internal, "the query's result is incomplete, or has other columns")
}

fn statement(table: &Table, query: &Query) -> Result<(Statement, Params), Problem> {
    let mut params = Vec::new();
    let mut bind = |text: String, kind: &str| {
        params.push(Param { text: Some(text), kind: Some(kind.to_owned()) });
        format!("${}", params.len())
    };
    let [start, end] = [query.start_timestamp_ms, query.end_timestamp_ms.saturating_add(1)]
        .map(|millis| bind(millis.saturating_mul(1_000).clamp(*TIMES.start(), TIMES.end() + 1).to_string(), "BIGINT"));
    let mut filter = format!("ts >= make_timestamp({start}) AND ts < make_timestamp({end})");
    for matcher in &query.matchers {
        let label = if matcher.name == NAME_LABEL {
            "name".to_owned()
        } else {
            let pointer = format!("/{}", matcher.name.replace('~', "~0").replace('/', "~1"));
            format!("coalesce(json_extract_string(labels, {}), '')", bind(pointer, "VARCHAR"))
        };
        let value = bind(matcher.value.clone(), "VARCHAR");
        filter += &match matcher.kind {
            0 => format!(" AND {label} = {value}"),
            1 => format!(" AND {label} <> {value}"),
            2 => format!(" AND regexp_full_match({label}, {value}, 's')"),
            3 => format!(" AND NOT regexp_full_match({label}, {value}, 's')"),
            other => return Err(bad(format!("the matcher type {other} is unknown"))),
        };
    }
    // An admin may have created the table with other types.
    let columns: Vec<_> =
        table.columns.iter().map(|column| format!("\"{0}\"::{1} AS \"{0}\"", column.name, column.kind)).collect();
    let sql = format!("SELECT {} FROM main.{} WHERE {filter}", columns.join(", "), table.name);
    Ok((Statement::parse(&sql)?, Params::typed(params)))
}

/// Adds rows to their series. Returns the memory that they take there.
fn group(found: &mut Found, rows: &RecordBatch, add: AddRow) -> Option<usize> {
    let text = |name| rows.column_by_name(name)?.as_string_opt::<i32>();
    let (names, labels) = (text("name")?, text("labels")?);
    let times = rows.column_by_name("ts")?.as_primitive_opt::<TimestampMicrosecondType>()?;
    let mut keys = names.iter().zip(labels).enumerate().peekable();
    let mut bytes = 0;
    while let Some(&(_, key)) = keys.peek() {
        let (name, labels) = (key.0.unwrap_or_default(), key.1.unwrap_or("{}"));
        let series = found.entry((name.to_owned(), labels.to_owned())).or_insert_with(|| {
            bytes += size_of::<TimeSeries>() + name.len() + 2 * labels.len();
            TimeSeries::default()
        });
        while let Some((row, _)) = keys.next_if(|(_, next)| *next == key) {
            bytes += add(series, rows, row, times.value(row).div_euclid(1_000))?;
        }
    }
    Some(bytes)
}

fn add_sample(series: &mut TimeSeries, rows: &RecordBatch, row: usize, timestamp: i64) -> Option<usize> {
    let bits = number::<Float64Type>(rows, "value", row)?.map_or(STALE_BITS, f64::to_bits);
    series.samples.push(Sample { bits, timestamp });
    Some(size_of::<Sample>())
}

fn add_histogram(series: &mut TimeSeries, rows: &RecordBatch, row: usize, timestamp: i64) -> Option<usize> {
    let (float, integer) = (|name| number::<Float64Type>(rows, name, row), |name| number::<Int32Type>(rows, name, row));
    let buckets = |indexes, counts| {
        Some(Buckets {
            indexes: list::<Int32Type>(rows, indexes, row)?,
            counts: list::<Float64Type>(rows, counts, row)?,
        })
    };
    let stored = Histogram {
        count: float("count")?,
        sum: float("sum")?,
        scale: integer("scale")?.unwrap_or_default(),
        zero_threshold: float("zero_threshold")?.unwrap_or_default(),
        zero_count: float("zero_count")?.unwrap_or_default(),
        positive: buckets("positive_indexes", "positive_counts")?,
        negative: buckets("negative_indexes", "negative_counts")?,
        custom_bounds: list::<Float64Type>(rows, "custom_bounds", row)?,
        reset_hint: integer("reset_hint")?.unwrap_or_default(),
    };
    let histogram = histogram::encode(stored, timestamp);
    let bytes = size_of_val(&histogram) + histogram.encoded_len();
    series.histograms.push(histogram);
    Some(bytes)
}

fn number<T: ArrowPrimitiveType>(rows: &RecordBatch, name: &str, row: usize) -> Option<Option<T::Native>> {
    let column = rows.column_by_name(name)?.as_primitive_opt::<T>()?;
    Some(column.is_valid(row).then(|| column.value(row)))
}

fn list<T: ArrowPrimitiveType>(rows: &RecordBatch, name: &str, row: usize) -> Option<Vec<T::Native>> {
    let items = rows.column_by_name(name)?.as_list_opt::<i32>()?.value(row);
    Some(items.as_primitive_opt::<T>()?.iter().map(Option::unwrap_or_default).collect())
}

/// The response's body.
pub(super) fn encode(results: Vec<Found>) -> Result<Vec<u8>, Problem> {
    let response = ReadResponse { results: results.into_iter().map(sorted).collect::<Result<_, _>>()? };
    snap::raw::Encoder::new().compress_vec(&response.encode_to_vec()).map_err(|error| Problem::internal(&error))
}

fn sorted(found: Found) -> Result<SeriesList, Problem> {
    // Rows that were inserted with SQL may spell the same labels differently.
    let mut by_labels = BTreeMap::<Vec<(String, String)>, TimeSeries>::new();
    for ((name, text), series) in found {
        let mut labels: BTreeMap<String, String> = serde_json::from_str(&text).map_err(|error| {
            Problem::new(Code::BadValue, format!("the labels of {name} are not a JSON object of strings: {error}"))
        })?;
        labels.insert(NAME_LABEL.to_owned(), name);
        let merged = by_labels.entry(labels.into_iter().collect()).or_default();
        merged.samples.extend(series.samples);
        merged.histograms.extend(series.histograms);
    }
    let timeseries = by_labels.into_iter().map(|(labels, TimeSeries { mut samples, mut histograms, .. })| {
        // An agent that restarts may send samples again in other batches. PromQL needs one for each time.
        samples.sort_unstable_by_key(|sample| (sample.timestamp, sample.bits));
        samples.dedup_by_key(|sample| sample.timestamp);
        histograms.sort_unstable_by_key(|histogram| (histogram.timestamp, histogram.sum.to_bits()));
        histograms.dedup_by_key(|histogram| histogram.timestamp);
        TimeSeries {
            labels: labels.into_iter().map(|(name, value)| Label { name: name.into(), value: value.into() }).collect(),
            samples,
            histograms,
            exemplars: Vec::new(),
        }
    });
    Ok(SeriesList { timeseries: timeseries.collect() })
}
