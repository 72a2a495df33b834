//! Prometheus' data model, in which OTLP's metrics are stored too.

use std::ops::RangeInclusive;

use raftduck_control::Problem;
use serde::Serializer;

use crate::batch::Batch;
use crate::rows::Value;
use crate::tables::{EXEMPLARS, HISTOGRAMS, SAMPLES};

pub(crate) const NAME_LABEL: &str = "__name__";
pub(crate) const MAX_LABELS: usize = 256;
/// All names and values of a series together.
pub(crate) const LABELS_BYTES: usize = 64 << 10;

/// The scales that Prometheus can read.
pub(crate) const SCALES: RangeInclusive<i32> = -4..=8;
/// The scale of histograms whose bounds are listed.
pub(crate) const CUSTOM_BOUNDS: i32 = -53;

pub(crate) struct Series<'a> {
    pub name: &'a str,
    labels: String,
}

impl<'a> Series<'a> {
    pub(crate) fn new(labels: impl Iterator<Item = (&'a str, &'a str)>) -> Result<Self, String> {
        let mut name = "";
        let others = labels.filter(|&(label, value)| {
            let is_name = label == NAME_LABEL && name.is_empty();
            if is_name {
                name = value;
            }
            !is_name
        });
        match label_set(others) {
            Err(reason) => Err(format!("{name:.200}: {reason}")),
            Ok(_) if name.is_empty() => Err("a series has no metric name".to_owned()),
            Ok(labels) => Ok(Self { name, labels }),
        }
    }

    pub(crate) fn push_exemplar(
        &self,
        batch: &mut Batch,
        nanos: i128,
        value: f64,
        labels: &str,
    ) -> Result<(), Problem> {
        let row = [
            Value::text(self.name),
            Value::text(&self.labels),
            Value::Time(nanos),
            Value::Float(value),
            Value::text(labels),
        ];
        batch.push(&EXEMPLARS, &row)
    }

    /// No value marks the series as stale.
    pub(crate) fn push_sample(&self, batch: &mut Batch, nanos: i128, value: Option<f64>) -> Result<(), Problem> {
        let value = value.map_or(Value::Null, Value::Float);
        batch.push(&SAMPLES, &[Value::text(self.name), Value::text(&self.labels), Value::Time(nanos), value])
    }

    pub(crate) fn push_histogram(&self, batch: &mut Batch, nanos: i128, histogram: &Histogram) -> Result<(), Problem> {
        let row = [
            Value::text(self.name),
            Value::text(&self.labels),
            Value::Time(nanos),
            histogram.count.map_or(Value::Null, Value::Float),
            histogram.sum.map_or(Value::Null, Value::Float),
            Value::Int(histogram.scale.into()),
            Value::Float(histogram.zero_threshold),
            Value::Float(histogram.zero_count),
            Value::Ints(&histogram.positive.indexes),
            Value::Floats(&histogram.positive.counts),
            Value::Ints(&histogram.negative.indexes),
            Value::Floats(&histogram.negative.counts),
            Value::Floats(&histogram.custom_bounds),
            Value::Int(histogram.reset_hint.into()),
        ];
        batch.push(&HISTOGRAMS, &row)
    }
}

/// The canonical text of labels. One with an empty value is the same as none.
pub(crate) fn label_set<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> Result<String, String> {
    let mut labels: Vec<_> = labels.take(MAX_LABELS + 1).collect();
    let bytes: usize = labels.iter().map(|(label, value)| label.len() + value.len()).sum();
    if labels.len() > MAX_LABELS || bytes > LABELS_BYTES {
        return Err(format!("there are more than {MAX_LABELS} labels, or {LABELS_BYTES} bytes of them"));
    }
    labels.sort_unstable();
    if let Some([(label, _), _]) = labels.array_windows().find(|[a, b]| a.0 == b.0) {
        return Err(format!("the label {label:.200} is there twice"));
    }
    if labels.iter().any(|(label, _)| matches!(*label, "" | NAME_LABEL)) {
        return Err(format!("a label has no name, or is another {NAME_LABEL}"));
    }
    labels.retain(|(_, value)| !value.is_empty());
    let mut text = Vec::with_capacity(bytes + 6 * labels.len() + 2);
    serde_json::Serializer::new(&mut text).collect_map(labels).map_err(|error| error.to_string())?;
    String::from_utf8(text).map_err(|error| error.to_string())
}

/// A native or exponential histogram. The default, without a count, marks the series as stale.
#[derive(Default, PartialEq, Debug)]
pub(crate) struct Histogram {
    pub count: Option<f64>,
    pub sum: Option<f64>,
    pub scale: i32,
    pub zero_threshold: f64,
    pub zero_count: f64,
    pub positive: Buckets,
    pub negative: Buckets,
    pub custom_bounds: Vec<f64>,
    pub reset_hint: i32,
}

impl Histogram {
    /// Once stored, an invalid one would fail each query that selects its series.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let (bounds, is_custom) = (&self.custom_bounds, self.scale == CUSTOM_BOUNDS);
        let is_bounded = |index: &i32| usize::try_from(*index).is_ok_and(|index| index <= bounds.len());
        let has_others = !self.negative.indexes.is_empty() || self.zero_count != 0.0;
        let counts = self.positive.counts.iter().chain(&self.negative.counts);
        if counts.chain(&self.count).chain([&self.zero_count]).any(|count| *count < 0.0) {
            Err("a histogram has a negative count")
        } else if self.zero_threshold.is_nan() || self.zero_threshold < 0.0 {
            Err("a histogram's zero threshold is negative or NaN")
        } else if is_custom && (!bounds.is_sorted_by(|a, b| a < b) || bounds.iter().any(|bound| bound.is_nan())) {
            Err("a histogram's custom bounds do not ascend")
        } else if is_custom && (has_others || !self.positive.indexes.iter().all(is_bounded)) {
            Err("a histogram has a bucket outside of its custom bounds")
        } else {
            Ok(())
        }
    }
}

/// The bucket with index `i` ends at `2^(i / 2^scale)`. Indexes ascend.
#[derive(Default, PartialEq, Debug)]
pub(crate) struct Buckets {
    pub indexes: Vec<i32>,
    pub counts: Vec<f64>,
}
