use bytes::Bytes;
use prost::Message;
use raftduck_model::{Column, ColumnType, Table};
use serde_json::{Value, json};

use super::encoding::Encoding;
use super::proto::{AnyValue, LogRecord, LogsRequest, ResourceLogs, ScopeLogs};
use super::{points, records};
use crate::batch::{Batch, Budget};

type Push = fn(Encoding, Bytes, &mut Batch) -> Result<(), super::Problem>;

/// Each `~` of the body becomes the byte E9, which is not UTF-8.
fn pushed(encoding: Encoding, body: Vec<u8>, push: Push) -> Batch {
    let mut batch = Batch::new(Budget::of(8 << 20));
    push(encoding, body.into_iter().map(|byte| if byte == b'~' { 0xe9 } else { byte }).collect(), &mut batch).unwrap();
    batch
}

fn decoded(request: Value, push: Push) -> Batch {
    pushed(Encoding::Json, request.to_string().into(), push)
}

fn attributes(pairs: &[(&str, &str)]) -> Value {
    pairs.iter().map(|(key, value)| json!({"key": key, "value": {"stringValue": value}})).collect()
}

/// A resource with one point of the gauge `m` in each scope.
fn resource(pairs: &[(&str, &str)], scopes: &[&str], point: &[(&str, &str)]) -> Value {
    let gauge = json!({"dataPoints": [{"timeUnixNano": 1, "asInt": 1, "attributes": attributes(point)}]});
    let scope = |name| json!({"scope": {"name": name}, "metrics": [{"name": "m", "gauge": gauge}]});
    json!({"resource": {"attributes": attributes(pairs)}, "scopeMetrics": scopes.iter().map(scope).collect::<Value>()})
}

fn labels(resources: &[Value]) -> Vec<String> {
    let lines = decoded(json!({"resourceMetrics": resources}), points::push).lines("metric_samples");
    lines.iter().filter_map(|line| Some(line.strip_prefix("m|")?.split_once('|')?.0.to_owned())).collect()
}

#[test]
fn without_an_instance_id_the_resource_and_the_scope_become_labels() {
    assert_eq!(labels(&[resource(&[("k8s.pod.name", "a")], &[""], &[])]), [r#"{"k8s.pod.name":"a"}"#]);
    assert_eq!(labels(&[resource(&[], &["lib"], &[])]), [r#"{"otel_scope_name":"lib"}"#]);
    let (taken, own) =
        ([("service.name", "s"), ("host", "a"), ("le", "1")], [("host", "b"), ("job", "1"), ("exported_job", "2")]);
    assert_eq!(
        labels(&[resource(&taken, &[""], &own)]),
        [
            r#"{"exported_exported_job":"1","exported_job":"2","host":"b","job":"s","resource_host":"a","resource_le":"1"}"#
        ]
    );
    let jobs: [&[_]; 2] = [&[("service.namespace", "a"), ("service.name", "b")], &[("service.name", "a/b")]];
    assert_eq!(
        labels(&jobs.map(|pairs| resource(pairs, &[""], &[]))),
        [r#"{"job":"a/b"}"#, r#"{"job":"a/b","service.name":"a/b"}"#]
    );
    let long = labels(&["a", "b"].map(|letter| resource(&[("args", &*letter.repeat(70_000))], &[""], &[])));
    assert!(matches!(&long[..], [a, b] if a != b && a.starts_with(r#"{"otel_resource_digest":"#)), "{long:?}");
}

#[test]
fn an_instance_id_is_enough_unless_series_collide() {
    let pod = |id, pod, scopes: &[&str]| resource(&[("service.instance.id", id), ("pod", pod)], scopes, &[]);
    assert_eq!(
        labels(&[pod("1", "a", &["x"]), pod("1", "a", &["x"]), pod("2", "b", &["y"])]),
        [r#"{"instance":"1"}"#, r#"{"instance":"1"}"#, r#"{"instance":"2"}"#]
    );
    assert_eq!(
        labels(&[pod("1", "a", &["x"]), pod("1", "b", &["x"]), pod("2", "c", &["x", "y"])]),
        [
            r#"{"instance":"1","pod":"a"}"#,
            r#"{"instance":"1","pod":"b"}"#,
            r#"{"instance":"2","otel_scope_name":"x"}"#,
            r#"{"instance":"2","otel_scope_name":"y"}"#,
        ]
    );
}

#[test]
fn an_invalid_log_record_in_protobuf_is_rejected_alone() {
    let record = |text: &str| {
        let body = AnyValue { string_value: Some(text.to_owned()), ..AnyValue::default() };
        Bytes::from(LogRecord { time_unix_nano: 1, body, ..LogRecord::default() }.encode_to_vec())
    };
    let log_records = vec![record("a"), record("caf~"), vec![0x2a, 9].into(), record("b")];
    let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
    let request = LogsRequest { resource_logs: vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }] };
    let mut batch = pushed(Encoding::Protobuf, request.encode_to_vec(), records::push_logs);
    let lines = batch.lines("otel_logs");
    assert_eq!(lines.iter().filter_map(|line| line.split('|').nth(4)).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(batch.rejected.count, 2);
    assert!(batch.rejected.message().unwrap().contains("UTF-8"));
}

#[test]
fn an_invalid_part_of_json_takes_only_its_own_records_along() {
    let span = |name, id| json!({"name": name, "traceId": "0000000000000000000000000000000a", "spanId": id});
    let id = "000000000000000b";
    let spans = json!([span("caf~", id), span("a", id), span("b", "no hex"), {"kind": []}, 7]);
    let scopes = json!([{"spans": spans}, {"scope": {"name": "~"}, "spans": [span("c", id), span("d", id)]}]);
    let broken = json!({"resource": {"attributes": 1}, "scopeSpans": [{"spans": [span("e", id)]}]});
    let mut batch = decoded(json!({"resourceSpans": [{"scopeSpans": scopes}, broken]}), records::push_spans);
    assert_eq!((batch.lines("otel_spans").len(), batch.rejected.count), (1, 7));
    assert!(batch.rejected.message().unwrap().ends_with("a record: a string is not UTF-8"));

    let point = |value| json!({"timeUnixNano": 1, "asInt": value});
    let gauge = |name| json!({"name": name, "gauge": {"dataPoints": [point("1"), point("one"), point("2")]}});
    let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [gauge("~"), gauge("m")]}]}]});
    let mut batch = decoded(request, points::push);
    assert_eq!((batch.lines("metric_samples").len(), batch.rejected.count), (2, 4));
}

#[test]
fn a_column_of_nanoseconds_gets_them_all() {
    let records = [5001, u64::MAX, 5002].map(|time| json!({"timeUnixNano": time}));
    let mut batch = decoded(json!({"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]}), records::push_logs);
    let stored = Table { columns: vec![Column::new("ts", ColumnType::TimestampNs)], ..Table::default() };
    let rows = batch.tables.get_mut("otel_logs").unwrap().finish(&stored).unwrap();
    assert_eq!(rows.column(0).to_data().buffer::<i64>(0).get(..rows.num_rows()), Some(&[5001, 5002][..]));
}

#[test]
fn metrics_become_the_series_of_prometheus() {
    let text = |key, value| json!({"key": key, "value": {"stringValue": value}});
    let metrics = json!([
        {"name": "a.b", "sum": {"aggregationTemporality": 1, "dataPoints": [
            {"timeUnixNano": "1", "asInt": "7", "attributes": [text("job", "mine")]},
            {"timeUnixNano": 1, "flags": 1, "attributes": null, "later": {}},
            {"timeUnixNano": 1},
        ]}},
        {"name": "h", "histogram": {"dataPoints": [
            {"timeUnixNano": 1, "count": 6, "sum": "Infinity", "explicitBounds": [0.5, 1], "bucketCounts": [1, "2", 3]},
            {"timeUnixNano": 1, "explicitBounds": [1], "bucketCounts": [1]},
        ]}},
        {"name": "e", "exponentialHistogram": {"dataPoints": [
            {"timeUnixNano": 1, "count": 3, "scale": 20, "positive": {"offset": -1, "bucketCounts": [1, 0, 2]}},
            {"timeUnixNano": 1, "zeroThreshold": "NaN"},
        ]}},
    ]);
    let resource =
        json!({"attributes": [text("service.name", "s"), text("service.instance.id", "i"), text("host", "x")]});
    let request = json!({"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"metrics": metrics}]}]});
    let mut batch = decoded(request, points::push);
    let lines = [batch.lines("metric_samples"), batch.lines("metric_histograms")].concat();
    assert_eq!(
        lines.iter().map(|line| line.replace("|1970-01-01T00:00:00", "")).collect::<Vec<_>>(),
        [
            r#"a.b|{"__temporality__":"delta","exported_job":"mine","instance":"i","job":"s"}|7.0"#,
            r#"a.b|{"__temporality__":"delta","instance":"i","job":"s"}|"#,
            r#"h_bucket|{"instance":"i","job":"s","le":"0.5"}|1.0"#,
            r#"h_bucket|{"instance":"i","job":"s","le":"1"}|3.0"#,
            r#"h_bucket|{"instance":"i","job":"s","le":"+Inf"}|6.0"#,
            r#"h_sum|{"instance":"i","job":"s"}|inf"#,
            r#"h_count|{"instance":"i","job":"s"}|6.0"#,
            r#"target_info|{"host":"x","instance":"i","job":"s"}|1.0"#,
            r#"e|{"instance":"i","job":"s"}|3.0||20|0.0|0.0|[0, 2]|[1.0, 2.0]|[]|[]|[]|0"#,
        ]
    );
    assert_eq!(batch.rejected.count, 3);
}

#[test]
fn a_log_record_keeps_nested_values_and_falls_back_to_its_observed_time() {
    let values = json!([{"intValue": "9007199254740993"}, {"bytesValue": "-w"}, {"doubleValue": "NaN"}, {}]);
    let record =
        json!({"observedTimeUnixNano": 1999, "spanId": "00000000000000AB", "body": {"arrayValue": {"values": values}}});
    let mut batch = decoded(json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]}), records::push_logs);
    let line = batch.lines("otel_logs").concat();
    let expected = r#"1970-01-01T00:00:00.000001|||0|[9007199254740993,"+w==","NaN",null]||00000000000000ab|{}|"#;
    assert!(line.starts_with(expected), "{line}");
}
