//! The data points of metrics as Prometheus' series.

use std::borrow::Cow;

use raftduck_control::Problem;

use super::proto::{
    DenseBuckets, ExponentialPoint, HistogramPoint, KeyValue, Metric, MetricsRequest, NumberPoint, SummaryPoint,
};
use super::records::micros;
use crate::batch::Batch;
use crate::series::{Buckets, Histogram, NAME_LABEL, SCALES, Series};

/// The attributes of a resource that become `job` and `instance`.
const IDENTITY: [&str; 3] = ["service.namespace", "service.name", "service.instance.id"];
/// An aggregation temporality.
const DELTA: i32 = 1;
/// A flag of data points.
const NO_RECORDED_VALUE: u32 = 1;
/// Prometheus' hint that a histogram is not a counter.
const GAUGE_HINT: i32 = 3;
const NAME_BYTES: usize = 1 << 10;

pub(super) fn push(request: MetricsRequest, batch: &mut Batch) -> Result<(), Problem> {
    for mut group in request.resource_metrics {
        let [namespace, service, instance] = IDENTITY.map(|key| group.resource.attribute(key).into_owned());
        let job = if namespace.is_empty() { service } else { format!("{namespace}/{service}") };
        let mut target = Target { batch, job, instance, newest: 0 };
        for metric in group.scope_metrics.iter().flat_map(|scoped| &scoped.metrics) {
            target.push_metric(metric)?;
        }
        group.resource.attributes.retain(|pair| !IDENTITY.contains(&pair.key.as_str()));
        if target.newest > 0 && !group.resource.attributes.is_empty() {
            let head = Head { attributes: &group.resource.attributes, nanos: target.newest, flags: 0 };
            target.push_point("target_info", 0, head, &|point| point.sample("", None, 1.0))?;
        }
    }
    Ok(())
}

/// The resource that points belong to.
struct Target<'a> {
    batch: &'a mut Batch,
    job: String,
    instance: String,
    /// The time of its latest point.
    newest: u64,
}

/// What all kinds of points have.
struct Head<'a> {
    attributes: &'a [KeyValue],
    nanos: u64,
    flags: u32,
}

enum Failure {
    /// Only this point is rejected.
    Point(String),
    Request(Problem),
}

type Pushed = Result<(), Failure>;

fn invalid(reason: &str) -> Failure {
    Failure::Point(reason.to_owned())
}

impl Target<'_> {
    fn push_metric(&mut self, metric: &Metric) -> Result<(), Problem> {
        let Metric { name, gauge, sum, histogram, exponential_histogram, summary } = metric;
        macro_rules! push {
            ($data:ident, $temporality:expr, $method:ident) => {
                for sent in &$data.data_points {
                    let head = Head { attributes: &sent.attributes, nanos: sent.time_unix_nano, flags: sent.flags };
                    self.push_point(name, $temporality, head, &|point| point.$method(sent))?;
                }
            };
        }
        push!(gauge, 0, number);
        push!(sum, sum.aggregation_temporality, number);
        push!(histogram, histogram.aggregation_temporality, histogram);
        push!(exponential_histogram, exponential_histogram.aggregation_temporality, exponential);
        push!(summary, 0, summary);
        Ok(())
    }

    fn push_point(
        &mut self,
        name: &str,
        temporality: i32,
        head: Head<'_>,
        rows: &dyn Fn(&mut Point<'_>) -> Pushed,
    ) -> Result<(), Problem> {
        let is_delta = temporality == DELTA;
        let own = [
            ("job", &*self.job),
            ("instance", &*self.instance),
            ("__temporality__", if is_delta { "delta" } else { "" }),
        ];
        let own = own.into_iter().filter(|(_, value)| !value.is_empty()).map(|(label, value)| (label, value.into()));
        let attributes = head.attributes.iter().map(|KeyValue { key, value }| {
            // As Prometheus renames the labels of a scrape that collide with its target's.
            let label = match key.as_str() {
                "job" if !self.job.is_empty() => "exported_job",
                "instance" if !self.instance.is_empty() => "exported_instance",
                key => key,
            };
            (label, value.text().unwrap_or_default())
        });
        let (labels, is_stale) = (own.chain(attributes).collect(), head.flags & NO_RECORDED_VALUE != 0);
        let pushed = if head.nanos == 0 {
            Err(invalid("a point has no time"))
        } else if name.is_empty() || name.len() > NAME_BYTES {
            Err(Failure::Point(format!("a metric's name has 1 to {NAME_BYTES} bytes")))
        } else {
            rows(&mut Point { batch: self.batch, name, labels, micros: micros(head.nanos), is_stale, is_delta })
        };
        match pushed {
            Ok(()) => self.newest = self.newest.max(head.nanos),
            Err(Failure::Point(reason)) => self.batch.rejected.add(1, format_args!("{name:.200}: {reason}")),
            Err(Failure::Request(problem)) => return Err(problem),
        }
        Ok(())
    }
}

/// Makes the rows of one data point.
struct Point<'a> {
    batch: &'a mut Batch,
    name: &'a str,
    labels: Vec<(&'a str, Cow<'a, str>)>,
    micros: i64,
    is_stale: bool,
    is_delta: bool,
}

impl Point<'_> {
    fn sample(&mut self, suffix: &str, extra: Option<(&str, &str)>, value: f64) -> Pushed {
        let (name, value) = ([self.name, suffix].concat(), (!self.is_stale).then_some(value));
        series(&name, &self.labels, extra)?.push_sample(self.batch, self.micros, value).map_err(Failure::Request)
    }

    fn number(&mut self, sent: &NumberPoint) -> Pushed {
        match sent.as_double.or(sent.as_int.map(|value| value as f64)) {
            None if !self.is_stale => Err(invalid("a point has no value")),
            value => self.sample("", None, value.unwrap_or_default()),
        }
    }

    fn histogram(&mut self, sent: &HistogramPoint) -> Pushed {
        let (bounds, counts) = (&sent.explicit_bounds, &sent.bucket_counts);
        if (!counts.is_empty() && counts.len() != bounds.len() + 1) || !bounds.is_sorted_by(|a, b| a < b) {
            return Err(invalid("a histogram needs ascending bounds, and one more bucket than bounds"));
        }
        let mut below = 0.0;
        for (bound, count) in bounds.iter().zip(counts).filter(|(bound, _)| **bound < f64::INFINITY) {
            below += *count as f64;
            self.sample("_bucket", Some(("le", &bound.to_string())), below)?;
        }
        self.sample("_bucket", Some(("le", "+Inf")), sent.count as f64)?;
        if let Some(sum) = sent.sum {
            self.sample("_sum", None, sum)?;
        }
        self.sample("_count", None, sent.count as f64)
    }

    fn summary(&mut self, sent: &SummaryPoint) -> Pushed {
        for quantile in &sent.quantile_values {
            self.sample("", Some(("quantile", &quantile.quantile.to_string())), quantile.value)?;
        }
        self.sample("_sum", None, sent.sum)?;
        self.sample("_count", None, sent.count as f64)
    }

    fn exponential(&mut self, sent: &ExponentialPoint) -> Pushed {
        if sent.scale < *SCALES.start() {
            return Err(Failure::Point(format!("a histogram's scale is below {}", SCALES.start())));
        }
        let histogram = if self.is_stale {
            Histogram::default()
        } else {
            Histogram {
                count: Some(sent.count as f64),
                sum: sent.sum,
                scale: sent.scale,
                zero_threshold: sent.zero_threshold,
                zero_count: sent.zero_count as f64,
                positive: sparse(&sent.positive)?,
                negative: sparse(&sent.negative)?,
                custom_bounds: Vec::new(),
                reset_hint: if self.is_delta { GAUGE_HINT } else { 0 },
            }
        };
        series(self.name, &self.labels, None)?
            .push_histogram(self.batch, self.micros, &histogram)
            .map_err(Failure::Request)
    }
}

fn series<'a>(
    name: &'a str,
    labels: &'a [(&str, Cow<'_, str>)],
    extra: Option<(&'a str, &'a str)>,
) -> Result<Series<'a>, Failure> {
    let labels = labels.iter().map(|(label, value)| (*label, &**value));
    Series::new([(NAME_LABEL, name)].into_iter().chain(labels).chain(extra)).map_err(Failure::Point)
}

/// OTLP numbers a bucket by its lower bound, and Prometheus by its upper one.
fn sparse(dense: &DenseBuckets) -> Result<Buckets, Failure> {
    let mut buckets = Buckets::default();
    for (index, count) in (i64::from(dense.offset) + 1..).zip(&dense.bucket_counts).filter(|(_, count)| **count > 0) {
        buckets.indexes.push(index.try_into().map_err(|_| invalid("a bucket's index has more than 32 bits"))?);
        buckets.counts.push(*count as f64);
    }
    Ok(buckets)
}
