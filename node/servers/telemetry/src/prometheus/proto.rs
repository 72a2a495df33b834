//! The fields that we use of the packages `prometheus` and `io.prometheus.write.v2`.
//!
//! A write's series and texts are declared as bytes, so that an invalid one does not fail the whole request.

use bytes::Bytes;

use crate::message::messages;

/// The NaN that marks a series as stale. DuckDB and Parquet do not keep the bits of a NaN, so it is stored as NULL.
pub(super) const STALE_BITS: u64 = 0x7ff0_0000_0000_0002;

messages! {
    RequestV1 {
        timeseries: Vec<Bytes> = 1 (bytes = "bytes", repeated),
    }
    /// `QueryResult`.
    SeriesList {
        timeseries: Vec<TimeSeries> = 1 (message, repeated),
    }
    TimeSeries {
        labels: Vec<Label> = 1 (message, repeated),
        samples: Vec<Sample> = 2 (message, repeated),
        exemplars: Vec<Exemplar> = 3 (message, repeated),
        histograms: Vec<Histogram> = 4 (message, repeated),
    }
    /// A `TimeSeries` without its labels. A request repeats those for each sample, so they are read where they lie.
    Points {
        samples: Vec<Sample> = 2 (message, repeated),
        exemplars: Vec<Exemplar> = 3 (message, repeated),
        histograms: Vec<Histogram> = 4 (message, repeated),
    }
    Exemplar {
        labels: Vec<Label> = 1 (message, repeated),
        value: f64 = 2 (double),
        timestamp: i64 = 3 (int64),
    }
    Label {
        name: Bytes = 1 (bytes = "bytes"),
        value: Bytes = 2 (bytes = "bytes"),
    }
    Sample {
        /// Of a double, which has the same encoding. As one, prost would leave out a negative zero.
        bits: u64 = 1 (fixed64),
        timestamp: i64 = 2 (int64),
    }
    Histogram {
        count_int: Option<u64> = 1 (uint64, optional),
        count_float: Option<f64> = 2 (double, optional),
        sum: f64 = 3 (double),
        schema: i32 = 4 (sint32),
        zero_threshold: f64 = 5 (double),
        zero_count_int: Option<u64> = 6 (uint64, optional),
        zero_count_float: Option<f64> = 7 (double, optional),
        negative_spans: Vec<BucketSpan> = 8 (message, repeated),
        negative_deltas: Vec<i64> = 9 (sint64, repeated),
        negative_counts: Vec<f64> = 10 (double, repeated),
        positive_spans: Vec<BucketSpan> = 11 (message, repeated),
        positive_deltas: Vec<i64> = 12 (sint64, repeated),
        positive_counts: Vec<f64> = 13 (double, repeated),
        reset_hint: i32 = 14 (int32),
        timestamp: i64 = 15 (int64),
        custom_values: Vec<f64> = 16 (double, repeated),
    }
    BucketSpan {
        offset: i32 = 1 (sint32),
        length: u32 = 2 (uint32),
    }

    RequestV2 {
        symbols: Vec<Bytes> = 4 (bytes = "bytes", repeated),
        timeseries: Vec<Bytes> = 5 (bytes = "bytes", repeated),
    }
    TimeSeriesV2 {
        labels_refs: Vec<u32> = 1 (uint32, repeated),
        samples: Vec<Sample> = 2 (message, repeated),
        histograms: Vec<Histogram> = 3 (message, repeated),
        exemplars: Vec<ExemplarV2> = 4 (message, repeated),
    }
    ExemplarV2 {
        labels_refs: Vec<u32> = 1 (uint32, repeated),
        value: f64 = 2 (double),
        timestamp: i64 = 3 (int64),
    }

    ReadRequest {
        queries: Vec<Query> = 1 (message, repeated),
        accepted_response_types: Vec<i32> = 2 (int32, repeated),
    }
    Query {
        start_timestamp_ms: i64 = 1 (int64),
        end_timestamp_ms: i64 = 2 (int64),
        matchers: Vec<LabelMatcher> = 3 (message, repeated),
    }
    LabelMatcher {
        /// `=`, `!=`, `=~` or `!~`, from 0.
        kind: i32 = 1 (int32),
        name: String = 2 (string),
        value: String = 3 (string),
    }
    ReadResponse {
        results: Vec<SeriesList> = 1 (message, repeated),
    }
}
