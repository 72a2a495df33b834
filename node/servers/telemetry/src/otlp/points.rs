//! The data points of metrics as Prometheus' series.

use bytes::Bytes;
use raftduck_control::Problem;

use super::encoding::Encoding;
use super::labels::{Collisions, Labels, Promoted, Target};
use super::proto::{
    DenseBuckets, ExponentialPoint, HistogramPoint, Metric, MetricsRequest, NumberPoint, ResourceMetrics, SummaryPoint,
};
use crate::batch::Batch;
use crate::series::{Buckets, Histogram, NAME_LABEL, SCALES, Series};

/// An aggregation temporality.
const DELTA: i32 = 1;
/// A flag of data points.
const NO_RECORDED_VALUE: u32 = 1;
/// Prometheus' hint that a histogram is not a counter.
const GAUGE_HINT: i32 = 3;
const NAME_BYTES: usize = 1 << 10;

/// A resource with its scopes, and their metrics by name.
struct Group {
    target: Target,
    scopes: Vec<(Promoted, Vec<(String, Metric)>)>,
}

pub(super) fn push(encoding: Encoding, body: Bytes, batch: &mut Batch) -> Result<(), Problem> {
    let mut groups = Vec::new();
    for sent in encoding.request::<MetricsRequest>(body, batch)?.resource_metrics {
        groups.extend(decode(encoding, sent, batch)?);
    }
    let mut collisions = Collisions::default();
    for Group { target, scopes } in &groups {
        for (scope, metrics) in scopes {
            metrics.iter().for_each(|(name, _)| collisions.add(target, scope, name));
        }
    }
    for Group { target, scopes } in &groups {
        let mut writer = Writer { encoding, batch, target, newest: 0 };
        for (scope, metrics) in scopes {
            for (name, metric) in metrics {
                writer.push_metric(name, metric, &collisions.promoted(target, scope, name))?;
            }
        }
        if writer.newest > 0 && !target.info.is_empty() {
            let labels = target.labels(&target.info, false, &[]);
            let head = Head { labels, nanos: writer.newest, flags: 0, is_delta: false };
            writer.push_point("target_info", head, &|point| point.sample("", None, 1.0))?;
        }
    }
    Ok(())
}

/// Rejects the points of an invalid resource, scope or name.
fn decode(encoding: Encoding, sent: ResourceMetrics, batch: &mut Batch) -> Result<Option<Group>, Problem> {
    let (target, mut scopes) = (encoding.resource(sent.resource, batch)?.map(Target::new), Vec::new());
    for scoped in sent.scope_metrics {
        let (scope, mut metrics) = (encoding.scope(scoped.scope, batch)?.map(Promoted::of_scope), Vec::new());
        for encoded in scoped.metrics {
            batch.budget.take(2 * size_of::<(String, Metric)>() + Collisions::METRIC_BYTES)?;
            let Some(metric) = encoding.record::<Metric>("a metric", encoded, batch)? else { continue };
            let name = encoding.text(&metric.name).map_err(|reason| format!("a metric's name: {reason}"));
            match (&target, &scope, name) {
                (Err(reason), ..) | (_, Err(reason), _) => batch.rejected.add(metric.point_count(), reason),
                (.., Err(reason)) => batch.rejected.add(metric.point_count(), reason),
                (.., Ok(name)) => metrics.push((name, metric)),
            }
        }
        scopes.extend(scope.ok().filter(|_| !metrics.is_empty()).map(|scope| (scope, metrics)));
    }
    Ok(target.ok().filter(|_| !scopes.is_empty()).map(|target| Group { target, scopes }))
}

impl Metric {
    fn point_count(&self) -> usize {
        let Self { gauge, sum, histogram, exponential_histogram, summary, .. } = self;
        [gauge, sum, histogram, exponential_histogram, summary].iter().map(|data| data.data_points.len()).sum()
    }
}

/// Adds the points of one resource to a batch.
struct Writer<'a> {
    encoding: Encoding,
    batch: &'a mut Batch,
    target: &'a Target,
    /// The time of its latest point.
    newest: u64,
}

/// What all kinds of points have.
struct Head<'a> {
    labels: Labels<'a>,
    nanos: u64,
    flags: u32,
    is_delta: bool,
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

impl Writer<'_> {
    fn push_metric(&mut self, name: &str, metric: &Metric, promoted: &[&Promoted]) -> Result<(), Problem> {
        let Metric { gauge, sum, histogram, exponential_histogram, summary, .. } = metric;
        let target = self.target;
        macro_rules! push {
            ($data:ident, $kind:ty, $has_temporality:expr, $method:ident) => {
                let is_delta = $has_temporality && $data.aggregation_temporality == DELTA;
                for encoded in &$data.data_points {
                    let sent = self.encoding.record::<$kind>("a data point", encoded.clone(), self.batch)?;
                    let Some(sent) = sent else { continue };
                    let labels = target.labels(&sent.attributes, is_delta, promoted);
                    let head = Head { labels, nanos: sent.time_unix_nano, flags: sent.flags, is_delta };
                    self.push_point(name, head, &|point| point.$method(&sent))?;
                }
            };
        }
        push!(gauge, NumberPoint, false, number);
        push!(sum, NumberPoint, true, number);
        push!(histogram, HistogramPoint, true, histogram);
        push!(exponential_histogram, ExponentialPoint, true, exponential);
        push!(summary, SummaryPoint, false, summary);
        Ok(())
    }

    fn push_point(
        &mut self,
        name: &str,
        head: Head<'_>,
        rows: &dyn Fn(&mut Point<'_>) -> Pushed,
    ) -> Result<(), Problem> {
        let Head { labels, nanos, flags, is_delta } = head;
        let is_stale = flags & NO_RECORDED_VALUE != 0;
        let pushed = if nanos == 0 {
            Err(invalid("a point has no time"))
        } else if name.is_empty() || name.len() > NAME_BYTES {
            Err(Failure::Point(format!("a metric's name has 1 to {NAME_BYTES} bytes")))
        } else {
            rows(&mut Point { batch: self.batch, name, labels, nanos: nanos.into(), is_stale, is_delta })
        };
        match pushed {
            Ok(()) => self.newest = self.newest.max(nanos),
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
    labels: Labels<'a>,
    nanos: i128,
    is_stale: bool,
    is_delta: bool,
}

impl Point<'_> {
    fn sample(&mut self, suffix: &str, extra: Option<(&str, &str)>, value: f64) -> Pushed {
        let (name, value) = ([self.name, suffix].concat(), (!self.is_stale).then_some(value));
        series(&name, &self.labels, extra)?.push_sample(self.batch, self.nanos, value).map_err(Failure::Request)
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
        histogram.check().map_err(invalid)?;
        series(self.name, &self.labels, None)?
            .push_histogram(self.batch, self.nanos, &histogram)
            .map_err(Failure::Request)
    }
}

fn series<'a>(name: &'a str, labels: &'a Labels<'_>, extra: Option<(&'a str, &'a str)>) -> Result<Series<'a>, Failure> {
    let labels = labels.iter().map(|(label, value)| (&**label, &**value));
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
