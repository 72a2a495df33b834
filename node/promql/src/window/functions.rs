//! The functions of a range.

use crate::math::{Mean, Sum, Variance};
use crate::scalar::Scalar;
use crate::series::Point;

pub(crate) enum Function {
    Change(Change),
    /// Gets at least one point.
    Reduce(fn(&[Point]) -> Option<f64>, OfHistograms),
    Quantile(Scalar),
    /// `predict_linear`, with the seconds ahead.
    Predict(Scalar),
    /// A `smoothed` instant selector.
    Interpolate,
}

/// What a reduction gives for a range with histograms.
#[derive(Clone, Copy)]
pub(crate) enum OfHistograms {
    /// That of the floats alone.
    Ignore,
    Present,
    Count,
    First,
    Last,
    Changes,
    Resets,
    LastChange {
        is_rate: bool,
    },
    Total {
        is_mean: bool,
    },
}

impl OfHistograms {
    fn named(name: &str) -> Self {
        match name {
            "absent_over_time" | "present_over_time" => Self::Present,
            "count_over_time" => Self::Count,
            "first_over_time" => Self::First,
            "last_over_time" => Self::Last,
            "changes" => Self::Changes,
            "resets" => Self::Resets,
            "idelta" | "irate" => Self::LastChange { is_rate: name == "irate" },
            "avg_over_time" | "sum_over_time" => Self::Total { is_mean: name == "avg_over_time" },
            _ => Self::Ignore,
        }
    }
}

impl Function {
    /// The function of this name whose only argument is a range.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let reduce: fn(&[Point]) -> Option<f64> = match name {
            "rate" => return Some(Self::Change(Change { is_counter: true, is_per_second: true })),
            "increase" => return Some(Self::Change(Change { is_counter: true, is_per_second: false })),
            "delta" => return Some(Self::Change(Change { is_counter: false, is_per_second: false })),
            "idelta" => |points| points.last_chunk().map(|[before, last]| last.1 - before.1),
            "irate" => |points| {
                let [before, last] = points.last_chunk()?;
                Some(if last.1 < before.1 { last.1 } else { last.1 - before.1 } / seconds(last.0 - before.0))
            },
            "deriv" => |points| regression(points, points.first()?.0).map(|(slope, _)| slope),
            "changes" => |points| count_pairs(points, |a, b| a != b && !(a.is_nan() && b.is_nan())),
            "resets" => |points| count_pairs(points, |a, b| b < a),
            "avg_over_time" => |points| Some(accumulate(points, Mean::add).value()),
            "count_over_time" => |points| Some(points.len() as f64),
            "first_over_time" => |points| points.first().map(|point| point.1),
            "last_over_time" => |points| points.last().map(|point| point.1),
            "max_over_time" => |points| points.iter().map(|point| point.1).reduce(f64::max),
            "min_over_time" => |points| points.iter().map(|point| point.1).reduce(f64::min),
            "absent_over_time" | "present_over_time" => |_| Some(1.0),
            "stddev_over_time" => |points| Some(accumulate(points, Variance::add).value().sqrt()),
            "stdvar_over_time" => |points| Some(accumulate(points, Variance::add).value()),
            "sum_over_time" => |points| Some(accumulate(points, Sum::add).value()),
            _ => return None,
        };
        Some(Self::Reduce(reduce, OfHistograms::named(name)))
    }

    pub(super) fn ignores_histograms(&self) -> bool {
        matches!(self, Self::Reduce(_, OfHistograms::Ignore) | Self::Quantile(_) | Self::Predict(_))
    }

    pub(crate) fn parameter(&self) -> Option<&Scalar> {
        match self {
            Self::Quantile(scalar) | Self::Predict(scalar) => Some(scalar),
            Self::Change(_) | Self::Reduce(..) | Self::Interpolate => None,
        }
    }
}

/// `rate`, `increase` or `delta`.
pub(crate) struct Change {
    /// Whether a fall means that the value began again at zero.
    pub(super) is_counter: bool,
    pub(super) is_per_second: bool,
}

impl Change {
    /// The change from `start` to `end`, estimated from points between them. `resets` has the value before each fall.
    pub(super) fn extrapolated(
        &self,
        points: &[Point],
        resets: impl Iterator<Item = f64>,
        start: i64,
        end: i64,
    ) -> Option<f64> {
        let [first, .., last] = points else { return None };
        let change = resets.fold(last.1 - first.1, |change, lost| change + lost);
        Some(change * self.factor(*first, last.0, points.len(), change, start, end))
    }

    /// What extrapolates the change over so many points, from `first` to the time `last`.
    pub(super) fn factor(&self, first: Point, last: i64, points: usize, change: f64, start: i64, end: i64) -> f64 {
        let covered = seconds(last - first.0);
        let interval = covered / (points - 1) as f64;
        // Where a sample is missing, the series is taken to begin or end half an interval from its outermost point.
        let margin = |gap: f64| if gap >= interval * 1.1 { interval / 2.0 } else { gap };
        let (mut before, after) = (margin(seconds(first.0 - start)), margin(seconds(end - last)));
        if self.is_counter && change > 0.0 && first.1 >= 0.0 {
            // A counter was never below zero.
            before = before.min(covered * (first.1 / change));
        }
        let factor = (covered + before + after) / covered;
        if self.is_per_second { factor / seconds(end - start) } else { factor }
    }

    /// The change from the first point to the last.
    pub(super) fn exact(&self, points: &[Point]) -> Option<f64> {
        let [first, .., last] = points else { return None };
        let resets = points.windows(2).filter(|pair| self.is_counter && pair[1].1 < pair[0].1);
        let change = last.1 - first.1 + resets.map(|pair| pair[0].1).sum::<f64>();
        Some(if self.is_per_second { change / seconds(last.0 - first.0) } else { change })
    }
}

/// The slope of the line of least squares, and its value at `origin`.
pub(super) fn regression(points: &[Point], origin: i64) -> Option<(f64, f64)> {
    let [first, _, ..] = points else { return None };
    if points.iter().all(|point| point.1 == first.1) {
        return Some(if first.1.is_finite() { (0.0, first.1) } else { (f64::NAN, f64::NAN) });
    }
    let mut sums = [Sum::default(); 4];
    for &(time, y) in points {
        let x = seconds(time - origin);
        sums.iter_mut().zip([x, y, x * y, x * x]).for_each(|(sum, term)| sum.add(term));
    }
    let ([x, y, xy, xx], count) = (sums.map(Sum::value), points.len() as f64);
    let slope = (xy - x * y / count) / (xx - x * x / count);
    Some((slope, y / count - slope * x / count))
}

fn accumulate<T: Default>(points: &[Point], add: impl Fn(&mut T, f64)) -> T {
    let mut state = T::default();
    points.iter().for_each(|point| add(&mut state, point.1));
    state
}

fn count_pairs(points: &[Point], counts: impl Fn(f64, f64) -> bool) -> Option<f64> {
    Some(points.windows(2).filter(|pair| counts(pair[0].1, pair[1].1)).count() as f64)
}

pub(super) fn seconds(milliseconds: i64) -> f64 {
    milliseconds as f64 / 1000.0
}
