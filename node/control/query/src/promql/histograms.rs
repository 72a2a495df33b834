//! Reads native histograms from the rows of their table.

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, Float64Type, Int32Type, TimeUnit, TimestampMicrosecondType as Micros,
};
use raftduck_promql::{Histogram, Labels, Sample};
use raftduck_request::problem::{Code, Problem};

use crate::StatementError;
use crate::error::internal;

/// A time in milliseconds, and a value of either kind. None is a stale marker.
pub(super) type MixedSample = (i64, Option<Sample>);

pub(super) const COLUMNS: &str = "name, labels, ts, \"count\", \"sum\", scale, zero_threshold, zero_count, reset_hint, \
    positive_indexes, positive_counts, negative_indexes, negative_counts, custom_bounds";
/// The memory of a row on the gateway, in units of 16 bytes.
pub(super) const WEIGHT: &str =
    "12 + coalesce(len(positive_counts), 0) + coalesce(len(negative_counts), 0) + coalesce(len(custom_bounds), 0)";

/// The `reset_hint` of a histogram that is no counter.
const GAUGE: i32 = 3;

/// The [`COLUMNS`] after `name` and `labels`. An admin may have created the table with other types of times or numbers.
pub(super) struct HistogramRows {
    times: ArrayRef,
    /// `count`, `sum`, `zero_threshold` and `zero_count`.
    numbers: [ArrayRef; 4],
    scales: ArrayRef,
    hints: ArrayRef,
    /// The indexes and the counts.
    positive: [ArrayRef; 2],
    negative: [ArrayRef; 2],
    bounds: ArrayRef,
}

impl HistogramRows {
    pub(super) fn of(batch: &RecordBatch) -> Result<Self, StatementError> {
        let column = |place: usize, kind: DataType| -> Result<ArrayRef, StatementError> {
            let missing = || StatementError::Internal("the query for histograms has returned other columns".to_owned());
            cast(batch.columns().get(place).ok_or_else(missing)?, &kind).map_err(internal)
        };
        let number = |place: usize| column(place, DataType::Float64);
        let list = |place: usize, item: DataType| column(place, DataType::new_list(item, true));
        Ok(Self {
            times: column(2, DataType::Timestamp(TimeUnit::Microsecond, None))?,
            numbers: [number(3)?, number(4)?, number(6)?, number(7)?],
            scales: column(5, DataType::Int32)?,
            hints: column(8, DataType::Int32)?,
            positive: [list(9, DataType::Int32)?, list(10, DataType::Float64)?],
            negative: [list(11, DataType::Int32)?, list(12, DataType::Float64)?],
            bounds: list(13, DataType::Float64)?,
        })
    }

    /// None for a row without a time.
    pub(super) fn get(&self, row: usize, labels: &Labels) -> Result<Option<MixedSample>, StatementError> {
        let Some(micros) = value::<Micros>(&self.times, row) else { return Ok(None) };
        let histogram = self.histogram(row).map_err(|why| {
            let detail = format!("a histogram of {:.200} is invalid: {why}", labels.to_string());
            StatementError::Final(Problem::new(Code::BadValue, detail).hint("update or delete these rows"))
        })?;
        Ok(Some((micros.div_euclid(1_000), histogram.map(Sample::from))))
    }

    /// None is a stale marker.
    fn histogram(&self, row: usize) -> Result<Option<Histogram>, String> {
        let [count, sum, zero_threshold, zero_count] = self.numbers.each_ref().map(|it| value::<Float64Type>(it, row));
        let Some(count) = count else { return Ok(None) };
        let buckets = |[indexes, counts]: &[ArrayRef; 2]| -> Result<Vec<(i32, f64)>, String> {
            let (indexes, counts) = (items::<Int32Type>(indexes, row)?, items::<Float64Type>(counts, row)?);
            if indexes.len() != counts.len() {
                return Err("it has not as many indexes as counts".to_owned());
            }
            Ok(indexes.into_iter().zip(counts).collect())
        };
        let histogram = Histogram {
            count,
            // OTLP may leave it out. Remote read gives 0 too.
            sum: sum.unwrap_or_default(),
            schema: value::<Int32Type>(&self.scales, row).unwrap_or_default(),
            zero_threshold: zero_threshold.unwrap_or_default(),
            zero_count: zero_count.unwrap_or_default(),
            positive: buckets(&self.positive)?,
            negative: buckets(&self.negative)?,
            custom_bounds: items::<Float64Type>(&self.bounds, row)?,
            is_gauge: value::<Int32Type>(&self.hints, row) == Some(GAUGE),
        };
        histogram.validated().map(Some).map_err(|error| error.to_string())
    }
}

fn value<T: ArrowPrimitiveType>(column: &ArrayRef, row: usize) -> Option<T::Native> {
    column.is_valid(row).then(|| column.as_primitive::<T>().value(row))
}

fn items<T: ArrowPrimitiveType>(lists: &ArrayRef, row: usize) -> Result<Vec<T::Native>, String> {
    if lists.is_null(row) {
        return Ok(Vec::new());
    }
    let list = lists.as_list::<i32>().value(row);
    if list.null_count() > 0 {
        return Err("one of its lists has a NULL".to_owned());
    }
    Ok(list.as_primitive::<T>().values().to_vec())
}

pub(super) fn bytes(sample: &MixedSample) -> usize {
    size_of::<MixedSample>() + if let Some(Sample::Histogram(histogram)) = &sample.1 { histogram.bytes() } else { 0 }
}

/// Sorts by time. Of equal times, the values decide which comes first, and so counts: floats, then histograms, and
/// stale markers last.
pub(super) fn sort(samples: &mut [MixedSample]) {
    let rank = |sample: &Option<Sample>| match sample {
        Some(Sample::Float(value)) => (0, value.to_bits(), String::new()),
        Some(Sample::Histogram(histogram)) => (1, histogram.count.to_bits(), format!("{histogram:?}")),
        None => (2, 0, String::new()),
    };
    samples.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| rank(&a.1).cmp(&rank(&b.1))));
}
