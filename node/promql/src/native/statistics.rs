//! Estimates from the buckets of a histogram. Observations are taken to be spread evenly over the logarithm in an
//! exponential bucket, and over the value in a custom bucket and in the zero bucket.

use super::{Bucket, Histogram};
use crate::math::{Sum, invalid_quantile};

impl Histogram {
    pub(crate) fn variance(&self) -> f64 {
        let (mean, mut squares) = (self.sum / self.count, Sum::default());
        for bucket in self.buckets() {
            let middle = self.middle(bucket, bucket.lower, bucket.upper);
            squares.add(bucket.count * (middle - mean) * (middle - mean));
        }
        squares.value() / self.count
    }

    /// Whether NaN was observed, which counts but is in no bucket.
    pub(crate) fn has_nan(&self) -> bool {
        self.sum.is_nan() && self.in_buckets() < self.count
    }

    pub(crate) fn quantile(&self, quantile: f64) -> f64 {
        if let Some(result) = invalid_quantile(quantile).or((self.count == 0.0).then_some(f64::NAN)) {
            return result;
        }
        // The nearer end has the smaller rounding error. NaN ranks above all buckets.
        let is_upward = quantile < 0.5 || self.sum.is_nan();
        let rank = self.count * if is_upward { quantile } else { 1.0 - quantile };
        let (mut buckets, mut reached, mut passed) = (self.buckets(), None, 0.0);
        while let Some(bucket) = if is_upward { buckets.next() } else { buckets.next_back() } {
            (reached, passed) = (Some(bucket), passed + bucket.count);
            if passed >= rank {
                break;
            }
        }
        let Some(bucket) = reached.map(|bucket| self.narrowed(bucket)) else {
            return if self.sum.is_nan() || rank == 0.0 { f64::NAN } else { 0.0 };
        };
        let (Bucket { lower, upper, count, .. }, passed) = (bucket, f64::min(passed, self.count));
        let share = if is_upward { rank - (passed - count) } else { passed - rank } / count;
        if lower == f64::NEG_INFINITY && self.is_custom() {
            upper
        } else if upper == f64::INFINITY && self.is_custom() && !self.custom_bounds.is_empty() {
            lower
        } else if passed < rank {
            if self.sum.is_nan() { f64::NAN } else { upper }
        } else if self.is_linear(bucket) {
            lower + (upper - lower) * share
        } else {
            let (from, to) = (lower.abs().log2(), upper.abs().log2());
            (from + (to - from) * share).exp2().copysign(upper)
        }
    }

    /// The share of the observations between two values.
    pub(crate) fn fraction(&self, lower: f64, upper: f64) -> f64 {
        if self.count == 0.0 || lower.is_nan() || upper.is_nan() {
            return f64::NAN;
        }
        let all = if self.sum.is_nan() { self.in_buckets() } else { self.count };
        let rank = |value| self.rank(value).filter(|&rank| rank <= all || rank.is_nan()).unwrap_or(all);
        if lower >= upper { 0.0 } else { (rank(upper) - rank(lower)) / self.count }
    }

    /// The observations up to a value, unless that is beyond all buckets.
    fn rank(&self, value: f64) -> Option<f64> {
        let mut below = 0.0;
        for bucket in self.buckets().map(|bucket| self.narrowed(bucket)) {
            let Bucket { lower, upper, count, .. } = bucket;
            if value <= lower {
                return Some(below);
            } else if value < upper && lower == f64::NEG_INFINITY {
                return Some(below + count);
            } else if value < upper {
                return Some(below + count * self.share_below(bucket, value));
            }
            below += count;
        }
        None
    }

    /// The share of a bucket's observations up to a value in it.
    pub(super) fn share_below(&self, bucket: Bucket, value: f64) -> f64 {
        let scale = |value: f64| if self.is_linear(bucket) { value } else { value.abs().log2() };
        (scale(value) - scale(bucket.lower)) / (scale(bucket.upper) - scale(bucket.lower))
    }

    /// The typical value of a part of a bucket.
    pub(super) fn middle(&self, bucket: Bucket, from: f64, to: f64) -> f64 {
        if self.is_linear(bucket) { (from + to) / 2.0 } else { (from * to).sqrt().copysign(to) }
    }

    fn in_buckets(&self) -> f64 {
        self.buckets().map(|bucket| bucket.count).sum()
    }

    fn is_linear(&self, bucket: Bucket) -> bool {
        self.is_custom() || (bucket.lower <= 0.0 && 0.0 <= bucket.upper)
    }

    /// A bucket around zero ends there if no other bucket is on that side.
    pub(super) fn narrowed(&self, bucket: Bucket) -> Bucket {
        let is_open = !self.is_custom() || bucket.lower == f64::NEG_INFINITY;
        match (self.negative.is_empty(), self.positive.is_empty()) {
            _ if !(is_open && bucket.lower < 0.0 && 0.0 < bucket.upper) => bucket,
            (true, false) => Bucket { lower: 0.0, ..bucket },
            (false, true) => Bucket { upper: 0.0, ..bucket },
            _ => bucket,
        }
    }
}
