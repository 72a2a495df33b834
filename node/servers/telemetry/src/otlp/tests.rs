use serde_json::{Value, json};

use super::{points, records};
use crate::batch::{Batch, Budget};

fn decoded<T: serde::de::DeserializeOwned>(
    request: Value,
    push: fn(T, &mut Batch) -> Result<(), super::Problem>,
) -> Batch {
    let mut batch = Batch::new(Budget::of(1 << 20));
    push(super::json::decode(request.to_string().as_bytes(), &mut batch.budget).unwrap(), &mut batch).unwrap();
    batch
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
        ]}},
    ]);
    let resource = json!({"attributes": [text("service.name", "s"), text("host", "x")]});
    let request = json!({"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"metrics": metrics}]}]});
    let mut batch = decoded(request, points::push);
    let lines = [batch.lines("metric_samples"), batch.lines("metric_histograms")].concat();
    assert_eq!(
        lines.iter().map(|line| line.replace("|1970-01-01T00:00:00", "")).collect::<Vec<_>>(),
        [
            r#"a.b|{"__temporality__":"delta","exported_job":"mine","job":"s"}|7.0"#,
            r#"a.b|{"__temporality__":"delta","job":"s"}|"#,
            r#"h_bucket|{"job":"s","le":"0.5"}|1.0"#,
            r#"h_bucket|{"job":"s","le":"1"}|3.0"#,
            r#"h_bucket|{"job":"s","le":"+Inf"}|6.0"#,
            r#"h_sum|{"job":"s"}|inf"#,
            r#"h_count|{"job":"s"}|6.0"#,
            r#"target_info|{"host":"x","job":"s"}|1.0"#,
            r#"e|{"job":"s"}|3.0||20|0.0|0.0|[0, 2]|[1.0, 2.0]|[]|[]|[]|0"#,
        ]
    );
    assert_eq!(batch.rejected.count, 2);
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
