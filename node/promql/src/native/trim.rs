//! `</` and `>/`, which keep the observations on one side of a limit.

use super::{Bucket, Histogram};

impl Histogram {
    /// If any are removed, the sum is estimated from the buckets.
    pub(crate) fn trimmed(&self, limit: f64, keeps_lower: bool) -> Self {
        let compact = self.clone().times(1.0);
        let (mut trimmed, mut count, mut sum, mut has_changed) = (compact.clone(), 0.0, 0.0, false);
        let mut keep = |old: &mut f64, (kept, middle): (f64, f64)| {
            has_changed |= kept != *old;
            (*old, count, sum) = (kept, count + kept, sum + kept * middle);
        };
        let bucket = |lower, upper, count| Bucket { lower, upper, includes_lower: false, includes_upper: true, count };
        for (index, count) in &mut trimmed.positive {
            let (lower, upper) = self.bounds(*index);
            keep(count, self.part(bucket(lower, upper, *count), limit, keeps_lower));
        }
        for (index, count) in &mut trimmed.negative {
            let (lower, upper) = self.bounds(*index);
            keep(count, self.part(bucket(-upper, -lower, *count), limit, keeps_lower));
        }
        if self.zero_count > 0.0 {
            let zero = compact.narrowed(bucket(-self.zero_threshold, self.zero_threshold, self.zero_count));
            let is_dropped = keeps_lower && limit <= zero.lower;
            keep(&mut trimmed.zero_count, if is_dropped { (0.0, 0.0) } else { self.part(zero, limit, keeps_lower) });
        }
        if has_changed { Self { count, sum, ..trimmed } } else { compact }
    }

    /// The observations that a bucket keeps, and their typical value.
    fn part(&self, bucket: Bucket, limit: f64, keeps_lower: bool) -> (f64, f64) {
        let Bucket { lower, upper, count, .. } = bucket;
        let is_whole = if keeps_lower { upper <= limit } else { limit <= lower };
        // An open bucket that ends above zero is taken to begin there.
        let start = if lower == f64::NEG_INFINITY && 0.0 < upper && upper < f64::INFINITY { 0.0 } else { lower };
        let middle = |from: f64, to: f64| match (from.is_finite(), to.is_finite()) {
            (false, false) => 0.0,
            (false, true) => to,
            (true, false) => from,
            (true, true) => self.middle(bucket, from, to),
        };
        if is_whole {
            return (count, middle(start, upper));
        }
        let (from, to) = if keeps_lower { (start, limit) } else { (limit, upper) };
        let share = match (start.is_finite(), upper.is_finite()) {
            _ if !(lower < limit && start <= limit && limit < upper) => 0.0,
            (true, true) => {
                let below = self.share_below(Bucket { lower: start, ..bucket }, limit);
                if keeps_lower { below } else { 1.0 - below }
            }
            // The observations of an open bucket are taken to be at its open end.
            (false, true) => f64::from(keeps_lower),
            (true, false) => f64::from(!keeps_lower),
            (false, false) => 0.0,
        };
        if share == 0.0 { (0.0, 0.0) } else { (count * share, middle(from, to)) }
    }
}
