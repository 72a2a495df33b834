//! The sum or the mean of many histograms.

use super::Histogram;
use crate::annotations::Annotations;
use crate::math::rounding_error;

/// A power of two, so that it costs no digits. No number of terms that can be read overflows with it.
const SMALL_SCALE: f64 = 1.0 / (1_u64 << 60) as f64;

/// Compensates for rounding as [`crate::math::Sum`] does.
pub(crate) struct Total {
    sum: Histogram,
    lost: Histogram,
    terms: f64,
    /// The factor on all terms. It is 1 until the sum would overflow, which their mean does not.
    scale: f64,
}

impl Total {
    pub(crate) fn new(first: &Histogram) -> Self {
        let Histogram { schema, zero_threshold, .. } = *first;
        let lost =
            Histogram { schema, zero_threshold, custom_bounds: first.custom_bounds.clone(), ..Histogram::default() };
        Self { sum: first.clone(), lost, terms: 1.0, scale: 1.0 }
    }

    /// None if exponential and custom buckets meet.
    pub(crate) fn plus(self, term: &Histogram, annotations: &mut Annotations) -> Option<Self> {
        let Self { sum, lost, terms, scale } = self;
        sum.check_bounds(term, "aggregation", annotations);
        let next = sum.combined(term, |sum, term| sum + term * scale)?;
        if scale == 1.0 && has_infinity(&next) {
            let (sum, lost) = (sum.times(SMALL_SCALE), lost.times(SMALL_SCALE));
            return Self { sum, lost, terms, scale: SMALL_SCALE }.plus(term, annotations);
        }
        let error = sum.combined(term, |sum, term| rounding_error(sum, term * scale))?;
        Some(Self { sum: next, lost: lost.combined(&error, |a, b| a + b)?, terms: terms + 1.0, scale })
    }

    pub(crate) fn value(self, is_mean: bool) -> Option<Histogram> {
        let divisor = self.scale * if is_mean { self.terms } else { 1.0 };
        self.sum.combined(&self.lost, |sum, lost| (sum + lost) / divisor)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.sum.bytes() + self.lost.bytes()
    }

    pub(crate) fn work(&self) -> usize {
        self.sum.work()
    }
}

fn has_infinity(histogram: &Histogram) -> bool {
    let counts = histogram.positive.iter().chain(&histogram.negative).map(|bucket| bucket.1);
    counts.chain([histogram.count, histogram.sum, histogram.zero_count]).any(f64::is_infinite)
}
