//! Quantiles and fractions of histograms. A classic one has a series for each cumulative bucket.

use crate::context::Context;
use crate::error::{Result, excerpt};
use crate::groups::{Groups, reduce_steps};
use crate::labels::{Labels, METRIC_NAME};
use crate::math::{ascending, invalid_quantile};
use crate::matrix::Matrix;
use crate::scalar::Scalar;
use crate::series::{Point, Series};

/// The label with the upper bound of a bucket.
const BOUND: &str = "le";
/// Counts that differ by less than this part of their sum are taken to differ by rounding.
const TOLERANCE: f64 = 1e-12;

pub(crate) enum Statistic {
    Quantile(Scalar),
    /// The share of the observations between two values.
    Fraction(Scalar, Scalar),
}

#[derive(Clone, Copy)]
struct Bucket {
    bound: f64,
    /// The observations up to the bound.
    count: f64,
}

impl Statistic {
    pub(crate) fn apply(&self, input: &Matrix, context: &mut Context) -> Result<Matrix> {
        let (mut output, mut buckets) = (Matrix::new(&context.memory), Vec::<Bucket>::new());
        let mut native = Groups::<Vec<Point>>::new(&context.memory);
        for series in input.iter().filter(|series| !series.histograms.is_empty()) {
            let (points, memory) = native.entry(&series.labels)?;
            memory.grow(series.histograms.len() * size_of::<Point>())?;
            *points = self.of_native(series, context)?;
        }
        for (labels, mut members) in histograms(input, context)?.into_sorted() {
            members.sort_by(|a, b| ascending(a.0, b.0));
            let (bounds, members): (Vec<_>, Vec<_>) = members.into_iter().unzip();
            let mut was_repaired = false;
            let mut points = reduce_steps(&members, &mut context.cancellation, |time, present| {
                buckets.clear();
                for &(index, count) in present {
                    match buckets.last_mut() {
                        // One bound can be spelled in several ways, such as 1 and 1.0.
                        Some(last) if last.bound == bounds[index] => last.count += count,
                        _ => buckets.push(Bucket { bound: bounds[index], count }),
                    }
                }
                let at = |scalar: &Scalar| scalar.at(time, &context.outputs);
                let is_complete = buckets.last().is_some_and(|last| last.bound == f64::INFINITY);
                match self {
                    Self::Quantile(scalar) => match invalid_quantile(at(scalar)) {
                        Some(result) => result,
                        None if is_complete => {
                            was_repaired |= make_monotonic(&mut buckets);
                            quantile(at(scalar), &buckets)
                        }
                        None => f64::NAN,
                    },
                    Self::Fraction(lower, upper) if is_complete => fraction(at(lower), at(upper), &buckets),
                    Self::Fraction(..) => f64::NAN,
                }
            })?;
            if was_repaired {
                let info = "input to histogram_quantile needed to be fixed for monotonicity";
                context
                    .annotations
                    .inform(&format!("{info} (a bucket has less than a lower one){}", for_metric(&labels)));
            }
            if native.get(&labels).is_some() && drop_common_times(&mut points, native.entry(&labels)?.0) {
                let problem = "vector contains a mix of classic and native histograms";
                context.annotations.warn(&format!("{problem}{}", for_metric(&labels)));
            }
            output.push(Series::new(labels, points))?;
        }
        if native.is_empty() {
            return Ok(output);
        }
        native.into_entries().try_for_each(|(labels, points)| output.push(Series::new(labels, points)))?;
        Ok(output.merged()?.sorted())
    }

    fn of_native(&self, series: &Series, context: &mut Context) -> Result<Vec<Point>> {
        let mut points = Vec::with_capacity(series.histograms.len());
        for (time, histogram) in &series.histograms {
            context.cancellation.count(histogram.work())?;
            let at = |scalar: &Scalar| scalar.at(*time, &context.outputs);
            let (value, function, effect) = match self {
                Self::Quantile(quantile) => {
                    let value = histogram.quantile(at(quantile));
                    (value, "quantile", if value.is_nan() { "result is NaN" } else { "result is skewed higher" })
                }
                Self::Fraction(lower, upper) => {
                    (histogram.fraction(at(lower), at(upper)), "fraction", "which are excluded from all fractions")
                }
            };
            if histogram.has_nan() {
                let metric = for_metric(&series.labels);
                context
                    .annotations
                    .inform(&format!("input to histogram_{function} has NaN observations, {effect}{metric}"));
            }
            points.push((*time, value));
        }
        Ok(points)
    }
}

/// Says whether there were any.
fn drop_common_times(a: &mut Vec<Point>, b: &mut Vec<Point>) -> bool {
    let has = |points: &[Point], time| points.binary_search_by_key(&time, |point| point.0).is_ok();
    let common = Vec::from_iter(a.extract_if(.., |point| has(b, point.0)));
    b.retain(|point| !has(&common, point.0));
    !common.is_empty()
}

/// The buckets of each classic histogram, with their bounds.
fn histograms<'a>(input: &'a Matrix, context: &mut Context) -> Result<Groups<Vec<(f64, &'a Series)>>> {
    let mut histograms = Groups::<Vec<_>>::new(&context.memory);
    for series in input.iter().filter(|series| !series.points.is_empty()) {
        let text = series.labels.get(BOUND).unwrap_or_default();
        match text.parse::<f64>() {
            Ok(bound) if !bound.is_nan() => {
                histograms.entry(&series.labels.filtered(|name| name != BOUND))?.0.push((bound, series));
            }
            _ => context.annotations.warn(&format!(
                "bucket label {BOUND:?} is missing or has a malformed value of {}{}",
                excerpt(text),
                for_metric(&series.labels)
            )),
        }
    }
    Ok(histograms)
}

fn for_metric(labels: &Labels) -> String {
    labels.get(METRIC_NAME).map(|name| format!(" for metric name {name:?}")).unwrap_or_default()
}

/// Raises counts that are below an earlier one, and says whether any was by more than rounding.
fn make_monotonic(buckets: &mut [Bucket]) -> bool {
    let mut was_repaired = false;
    for index in 1..buckets.len() {
        let (before, count) = (buckets[index - 1].count, buckets[index].count);
        let is_rounding = (count - before).abs() / (count.abs() + before.abs()).min(f64::MAX) < TOLERANCE;
        if is_rounding || count < before {
            buckets[index].count = before;
            was_repaired |= !is_rounding;
        }
    }
    was_repaired
}

/// Takes the observations of a bucket to be spread evenly, and the first bucket to begin at zero if it ends above.
fn quantile(quantile: f64, buckets: &[Bucket]) -> f64 {
    let Some((all, finite)) = buckets.split_last().filter(|(all, finite)| all.count != 0.0 && !finite.is_empty())
    else {
        return f64::NAN;
    };
    let rank = quantile * all.count;
    let (lower, upper) = match finite.iter().position(|bucket| bucket.count >= rank) {
        None => return finite[finite.len() - 1].bound,
        Some(0) if finite[0].bound <= 0.0 => return finite[0].bound,
        Some(0) => (Bucket { bound: 0.0, count: 0.0 }, finite[0]),
        Some(index) => (finite[index - 1], finite[index]),
    };
    lower.bound + (upper.bound - lower.bound) * ((rank - lower.count) / (upper.count - lower.count))
}

fn fraction(lower: f64, upper: f64, buckets: &[Bucket]) -> f64 {
    let all = buckets.last().map_or(0.0, |last| last.count);
    if all == 0.0 || lower.is_nan() || upper.is_nan() {
        return f64::NAN;
    }
    let rank = |value| rank(value, buckets).filter(|&rank| rank <= all || rank.is_nan()).unwrap_or(all);
    if lower >= upper { 0.0 } else { (rank(upper) - rank(lower)) / all }
}

/// The estimated observations up to a value, unless that is beyond all buckets.
fn rank(value: f64, buckets: &[Bucket]) -> Option<f64> {
    let mut lower = Bucket { bound: if buckets.first()?.bound > 0.0 { 0.0 } else { f64::NEG_INFINITY }, count: 0.0 };
    for &upper in buckets {
        if value <= lower.bound {
            return Some(lower.count);
        } else if value < upper.bound && lower.bound == f64::NEG_INFINITY {
            return Some(upper.count);
        } else if value < upper.bound {
            return Some(
                lower.count + (upper.count - lower.count) * (value - lower.bound) / (upper.bound - lower.bound),
            );
        }
        lower = upper;
    }
    None
}
