//! The tables of metrics, logs and spans. Labels and attributes are the text of JSON objects, with sorted keys and no
//! spaces, so that equal sets have equal text.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use raftduck_model::ColumnType::{self, BigInt, Double, Integer, List, Timestamp, Varchar};
use raftduck_model::{Column, Table, promql};

/// The years 1 to 9999, in microseconds.
pub(crate) const TIMES: RangeInclusive<i64> = -62_135_596_800_000_000..=253_402_300_799_999_999;

pub(crate) static SAMPLES: LazyLock<Table> = LazyLock::new(|| {
    let columns = [("name", Varchar), ("labels", Varchar), ("ts", Timestamp), ("value", Double)];
    table(promql::SAMPLES, &columns, Some("labels"), Some("name, labels, ts"))
});

pub(crate) static HISTOGRAMS: LazyLock<Table> = LazyLock::new(|| {
    let columns = [
        ("name", Varchar),
        ("labels", Varchar),
        ("ts", Timestamp),
        ("count", Double),
        ("sum", Double),
        ("scale", Integer),
        ("zero_threshold", Double),
        ("zero_count", Double),
        ("positive_indexes", List(Integer.into())),
        ("positive_counts", List(Double.into())),
        ("negative_indexes", List(Integer.into())),
        ("negative_counts", List(Double.into())),
        ("custom_bounds", List(Double.into())),
        ("reset_hint", Integer),
    ];
    table(promql::HISTOGRAMS, &columns, Some("labels"), Some("name, labels, ts"))
});

pub(crate) static EXEMPLARS: LazyLock<Table> = LazyLock::new(|| {
    let columns =
        [("name", Varchar), ("labels", Varchar), ("ts", Timestamp), ("value", Double), ("exemplar_labels", Varchar)];
    table("metric_exemplars", &columns, Some("labels"), Some("name, labels, ts"))
});

pub(crate) static LOGS: LazyLock<Table> = LazyLock::new(|| {
    let columns = [
        ("ts", Timestamp),
        ("service", Varchar),
        ("severity", Varchar),
        ("severity_number", Integer),
        ("body", Varchar),
        ("trace_id", Varchar),
        ("span_id", Varchar),
        ("attributes", Varchar),
        ("resource", Varchar),
        ("scope", Varchar),
        ("event_name", Varchar),
    ];
    table("otel_logs", &columns, None, None)
});

pub(crate) static SPANS: LazyLock<Table> = LazyLock::new(|| {
    let columns = [
        ("ts", Timestamp),
        ("duration_ns", BigInt),
        ("trace_id", Varchar),
        ("span_id", Varchar),
        ("parent_span_id", Varchar),
        ("service", Varchar),
        ("name", Varchar),
        ("kind", Varchar),
        ("status", Varchar),
        ("attributes", Varchar),
        ("resource", Varchar),
        ("scope", Varchar),
        ("events", Varchar),
        ("links", Varchar),
        ("status_message", Varchar),
        ("trace_state", Varchar),
    ];
    table("otel_spans", &columns, Some("trace_id"), None)
});

pub(crate) fn is_builtin(name: &str) -> bool {
    [&SAMPLES, &HISTOGRAMS, &EXEMPLARS, &LOGS, &SPANS].iter().any(|table| table.name.eq_ignore_ascii_case(name))
}

fn table(name: &str, columns: &[(&str, ColumnType)], partition_key: Option<&str>, sort_key: Option<&str>) -> Table {
    Table {
        name: name.to_owned(),
        columns: columns.iter().map(|(name, kind)| Column::new(*name, kind.clone())).collect(),
        distribution: columns.iter().position(|(name, _)| Some(*name) == partition_key).into(),
        options: sort_key.map(|columns| ("sort_key".to_owned(), columns.to_owned())).into_iter().collect(),
        ..Table::default()
    }
}
