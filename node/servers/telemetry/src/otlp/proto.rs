//! The fields that we use of the packages `opentelemetry.proto.*.v1`. A `required` message that is missing is empty.
//!
//! Resources, scopes, records and the names of metrics are declared as bytes, and decoded one by one.

use bytes::Bytes;
use serde::{Deserialize, Deserializer};

use super::json::{self, FromJson};
use crate::message::messages;

/// Messages that are also read from JSON.
macro_rules! requests {
    ($($name:ident { $($field:ident: $kind:ty = $tag:tt $prost:tt,)* })*) => {$(
        messages! {
            #[derive(Deserialize)]
            #[serde(default, rename_all = "camelCase")]
            $name { $(#[serde(deserialize_with = "json::field")] $field: $kind = $tag $prost,)* }
        }

        impl FromJson for $name {
            fn from_json<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                Self::deserialize(input)
            }
        }
    )*};
}

messages! {
    #[derive(Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    AnyValue {
        #[serde(deserialize_with = "json::field")]
        string_value: Option<String> = 1 (string, optional),
        #[serde(deserialize_with = "json::field")]
        bool_value: Option<bool> = 2 (bool, optional),
        #[serde(deserialize_with = "json::field")]
        int_value: Option<i64> = 3 (int64, optional),
        #[serde(deserialize_with = "json::field")]
        double_value: Option<f64> = 4 (double, optional),
        #[serde(deserialize_with = "json::field")]
        array_value: Option<ArrayValue> = 5 (message, optional),
        #[serde(deserialize_with = "json::field")]
        kvlist_value: Option<KeyValueList> = 6 (message, optional),
        #[serde(deserialize_with = "json::base64_field")]
        bytes_value: Option<Bytes> = 7 (bytes = "bytes", optional),
    }
}

impl FromJson for AnyValue {
    fn from_json<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Self::deserialize(input)
    }
}

requests! {
    ArrayValue {
        values: Vec<AnyValue> = 1 (message, repeated),
    }
    KeyValueList {
        values: Vec<KeyValue> = 1 (message, repeated),
    }
    KeyValue {
        key: String = 1 (string),
        value: AnyValue = 2 (message, required),
    }
    Resource {
        attributes: Vec<KeyValue> = 1 (message, repeated),
    }
    Scope {
        name: String = 1 (string),
        version: String = 2 (string),
        attributes: Vec<KeyValue> = 3 (message, repeated),
    }

    MetricsRequest {
        resource_metrics: Vec<ResourceMetrics> = 1 (message, repeated),
    }
    ResourceMetrics {
        resource: Bytes = 1 (bytes = "bytes"),
        scope_metrics: Vec<ScopeMetrics> = 2 (message, repeated),
    }
    ScopeMetrics {
        scope: Bytes = 1 (bytes = "bytes"),
        metrics: Vec<Bytes> = 2 (bytes = "bytes", repeated),
    }
    Metric {
        name: Bytes = 1 (bytes = "bytes"),
        gauge: DataPoints = 5 (message, required),
        sum: DataPoints = 7 (message, required),
        histogram: DataPoints = 9 (message, required),
        exponential_histogram: DataPoints = 10 (message, required),
        summary: DataPoints = 11 (message, required),
    }
    DataPoints {
        data_points: Vec<Bytes> = 1 (bytes = "bytes", repeated),
        aggregation_temporality: i32 = 2 (int32),
    }
    NumberPoint {
        time_unix_nano: u64 = 3 (fixed64),
        as_double: Option<f64> = 4 (double, optional),
        as_int: Option<i64> = 6 (sfixed64, optional),
        attributes: Vec<KeyValue> = 7 (message, repeated),
        flags: u32 = 8 (uint32),
    }
    HistogramPoint {
        time_unix_nano: u64 = 3 (fixed64),
        count: u64 = 4 (fixed64),
        sum: Option<f64> = 5 (double, optional),
        bucket_counts: Vec<u64> = 6 (fixed64, repeated),
        explicit_bounds: Vec<f64> = 7 (double, repeated),
        attributes: Vec<KeyValue> = 9 (message, repeated),
        flags: u32 = 10 (uint32),
    }
    ExponentialPoint {
        attributes: Vec<KeyValue> = 1 (message, repeated),
        time_unix_nano: u64 = 3 (fixed64),
        count: u64 = 4 (fixed64),
        sum: Option<f64> = 5 (double, optional),
        scale: i32 = 6 (sint32),
        zero_count: u64 = 7 (fixed64),
        positive: DenseBuckets = 8 (message, required),
        negative: DenseBuckets = 9 (message, required),
        flags: u32 = 10 (uint32),
        zero_threshold: f64 = 14 (double),
    }
    DenseBuckets {
        offset: i32 = 1 (sint32),
        bucket_counts: Vec<u64> = 2 (uint64, repeated),
    }
    SummaryPoint {
        time_unix_nano: u64 = 3 (fixed64),
        count: u64 = 4 (fixed64),
        sum: f64 = 5 (double),
        quantile_values: Vec<Quantile> = 6 (message, repeated),
        attributes: Vec<KeyValue> = 7 (message, repeated),
        flags: u32 = 8 (uint32),
    }
    Quantile {
        quantile: f64 = 1 (double),
        value: f64 = 2 (double),
    }

    LogsRequest {
        resource_logs: Vec<ResourceLogs> = 1 (message, repeated),
    }
    ResourceLogs {
        resource: Bytes = 1 (bytes = "bytes"),
        scope_logs: Vec<ScopeLogs> = 2 (message, repeated),
    }
    ScopeLogs {
        scope: Bytes = 1 (bytes = "bytes"),
        log_records: Vec<Bytes> = 2 (bytes = "bytes", repeated),
    }
    LogRecord {
        time_unix_nano: u64 = 1 (fixed64),
        severity_number: i32 = 2 (int32),
        severity_text: String = 3 (string),
        body: AnyValue = 5 (message, required),
        attributes: Vec<KeyValue> = 6 (message, repeated),
        trace_id: Vec<u8> = 9 (bytes = "vec"),
        span_id: Vec<u8> = 10 (bytes = "vec"),
        observed_time_unix_nano: u64 = 11 (fixed64),
        event_name: String = 12 (string),
    }

    TracesRequest {
        resource_spans: Vec<ResourceSpans> = 1 (message, repeated),
    }
    ResourceSpans {
        resource: Bytes = 1 (bytes = "bytes"),
        scope_spans: Vec<ScopeSpans> = 2 (message, repeated),
    }
    ScopeSpans {
        scope: Bytes = 1 (bytes = "bytes"),
        spans: Vec<Bytes> = 2 (bytes = "bytes", repeated),
    }
    Span {
        trace_id: Vec<u8> = 1 (bytes = "vec"),
        span_id: Vec<u8> = 2 (bytes = "vec"),
        trace_state: String = 3 (string),
        parent_span_id: Vec<u8> = 4 (bytes = "vec"),
        name: String = 5 (string),
        kind: i32 = 6 (int32),
        start_time_unix_nano: u64 = 7 (fixed64),
        end_time_unix_nano: u64 = 8 (fixed64),
        attributes: Vec<KeyValue> = 9 (message, repeated),
        events: Vec<Event> = 11 (message, repeated),
        links: Vec<Link> = 13 (message, repeated),
        status: SpanStatus = 15 (message, required),
    }
    Event {
        time_unix_nano: u64 = 1 (fixed64),
        name: String = 2 (string),
        attributes: Vec<KeyValue> = 3 (message, repeated),
    }
    Link {
        trace_id: Vec<u8> = 1 (bytes = "vec"),
        span_id: Vec<u8> = 2 (bytes = "vec"),
        attributes: Vec<KeyValue> = 4 (message, repeated),
    }
    SpanStatus {
        message: String = 2 (string),
        code: i32 = 3 (int32),
    }
}

messages! {
    ExportResponse {
        partial_success: Option<PartialSuccess> = 1 (message, optional),
    }
    PartialSuccess {
        rejected: i64 = 1 (int64),
        error_message: String = 2 (string),
    }
    /// `google.rpc.Status`.
    RpcStatus {
        message: String = 2 (string),
    }
}
