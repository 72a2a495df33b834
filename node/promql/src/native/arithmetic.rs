//! Computes with histograms, after giving them the finest buckets that both can fill.

use std::borrow::Cow;

use super::{Counts, Histogram};
use crate::annotations::Annotations;

impl Histogram {
    /// None if only one of them has custom buckets.
    pub(crate) fn plus(&self, other: &Self, annotations: &mut Annotations) -> Option<Self> {
        self.check_bounds(other, "addition", annotations);
        self.combined(other, |a, b| a + b)
    }

    /// None if only one of them has custom buckets.
    pub(crate) fn minus(&self, other: &Self, annotations: &mut Annotations) -> Option<Self> {
        self.check_bounds(other, "subtraction", annotations);
        self.combined(other, |a, b| a - b)
    }

    pub(crate) fn times(self, factor: f64) -> Self {
        Self { is_gauge: self.is_gauge || factor < 0.0, ..self }.mapped(|count| count * factor)
    }

    pub(crate) fn divided_by(mut self, divisor: f64) -> Self {
        if divisor == 0.0 {
            (self.positive, self.negative) = Default::default();
        }
        Self { is_gauge: self.is_gauge || divisor < 0.0, ..self }.mapped(|count| count / divisor)
    }

    /// Whether a counter must have begun again since `before`: a count has fallen, or the buckets have become finer.
    pub(crate) fn is_reset_since(&self, before: &Self) -> bool {
        let Some((now, before)) = self.aligned(before) else { return true };
        let has_fallen = |now, before| pairs(now, before).any(|(_, now, before)| now < before);
        (now.schema, now.zero_threshold) != (self.schema, self.zero_threshold)
            || now.count < before.count
            || now.zero_count < before.zero_count
            || has_fallen(&now.positive, &before.positive)
            || has_fallen(&now.negative, &before.negative)
    }

    pub(super) fn check_bounds(&self, other: &Self, operation: &str, annotations: &mut Annotations) {
        if self.is_custom() && other.is_custom() && self.custom_bounds != other.custom_bounds {
            annotations.inform(&format!("mismatched custom buckets were reconciled during {operation}"));
        }
    }

    pub(super) fn combined(&self, other: &Self, combine: impl Fn(f64, f64) -> f64) -> Option<Self> {
        let (a, b) = self.aligned(other)?;
        let counts = |a: &Counts, b: &Counts| {
            let mut counts = Vec::with_capacity(a.len().max(b.len()));
            counts.extend(pairs(a, b).map(|(index, a, b)| (index, combine(a, b))).filter(|bucket| bucket.1 != 0.0));
            counts
        };
        Some(Self {
            count: combine(a.count, b.count),
            sum: combine(a.sum, b.sum),
            schema: a.schema,
            zero_threshold: a.zero_threshold,
            zero_count: combine(a.zero_count, b.zero_count),
            positive: counts(&a.positive, &b.positive),
            negative: counts(&a.negative, &b.negative),
            custom_bounds: a.custom_bounds.clone(),
            is_gauge: a.is_gauge || b.is_gauge,
        })
    }

    fn mapped(mut self, map: impl Fn(f64) -> f64) -> Self {
        [self.count, self.sum, self.zero_count] = [self.count, self.sum, self.zero_count].map(&map);
        for counts in [&mut self.positive, &mut self.negative] {
            counts.retain(|bucket| bucket.1 != 0.0);
            counts.iter_mut().for_each(|bucket| bucket.1 = map(bucket.1));
        }
        self
    }

    /// Both with the same buckets.
    fn aligned<'a>(&'a self, other: &'a Self) -> Option<(Cow<'a, Self>, Cow<'a, Self>)> {
        if self.is_custom() != other.is_custom() {
            return None;
        }
        let mut both = [Cow::Borrowed(self), Cow::Borrowed(other)];
        if self.custom_bounds != other.custom_bounds {
            let is_shared =
                |bound: &f64| other.custom_bounds.get(position(&other.custom_bounds, *bound)) == Some(bound);
            let shared = Vec::from_iter(self.custom_bounds.iter().copied().filter(is_shared));
            both.iter_mut().for_each(|histogram| histogram.to_mut().keep_bounds(&shared));
        }
        let mut threshold = self.zero_threshold.max(other.zero_threshold);
        while let Some(wider) = self.end_of_bucket_around(threshold).or_else(|| other.end_of_bucket_around(threshold)) {
            threshold = wider;
        }
        let schema = self.schema.min(other.schema);
        for histogram in &mut both {
            if histogram.zero_threshold < threshold {
                histogram.to_mut().widen_zero_bucket(threshold);
            }
            if histogram.schema > schema {
                histogram.to_mut().reduce_to(schema);
            }
        }
        Some(both.into())
    }

    /// The zero bucket cannot grow to the middle of a bucket that has observations.
    fn end_of_bucket_around(&self, threshold: f64) -> Option<f64> {
        if threshold <= self.zero_threshold {
            return None;
        }
        let filled = self.positive.iter().chain(&self.negative).filter(|bucket| bucket.1 != 0.0);
        let mut bounds = filled.map(|bucket| self.bounds(bucket.0));
        bounds.find(|&(lower, upper)| lower < threshold && threshold < upper).map(|(_, upper)| upper)
    }

    fn widen_zero_bucket(&mut self, threshold: f64) {
        let covered = |counts: &Counts| counts.partition_point(|bucket| self.bounds(bucket.0).0 < threshold);
        let (positive, negative) = (covered(&self.positive), covered(&self.negative));
        let buckets = self.positive.drain(..positive).chain(self.negative.drain(..negative));
        self.zero_count += buckets.map(|bucket| bucket.1).sum::<f64>();
        self.zero_threshold = threshold;
    }

    /// Each step to a coarser schema joins pairs of buckets.
    pub(super) fn reduce_to(&mut self, schema: i32) {
        let halvings = self.schema.abs_diff(schema).min(i32::BITS);
        for counts in [&mut self.positive, &mut self.negative] {
            renumber(counts, |index| (((i64::from(index) - 1) >> halvings) + 1) as i32);
        }
        self.schema = schema;
    }

    fn keep_bounds(&mut self, kept: &[f64]) {
        let mut counts = std::mem::take(&mut self.positive);
        renumber(&mut counts, |index| position(kept, self.bounds(index).1) as i32);
        (self.positive, self.custom_bounds) = (counts, kept.to_vec());
    }
}

/// The index of the custom bucket that has this value.
fn position(bounds: &[f64], value: f64) -> usize {
    bounds.partition_point(|&bound| bound < value)
}

/// Adds up the buckets that get the same index.
fn renumber(counts: &mut Counts, new_index: impl Fn(i32) -> i32) {
    counts.iter_mut().for_each(|bucket| bucket.0 = new_index(bucket.0));
    counts.dedup_by(|next, kept| {
        let is_same = next.0 == kept.0;
        if is_same {
            kept.1 += next.1;
        }
        is_same
    });
}

/// Each index that either has, with both counts.
fn pairs<'a>(a: &'a Counts, b: &'a Counts) -> impl Iterator<Item = (i32, f64, f64)> {
    let (mut a, mut b) = (a.iter().peekable(), b.iter().peekable());
    std::iter::from_fn(move || {
        let index = a.peek().into_iter().chain(b.peek()).map(|bucket| bucket.0).min()?;
        let [a, b] = [&mut a, &mut b].map(|side| side.next_if(|it| it.0 == index).map_or(0.0, |it| it.1));
        Some((index, a, b))
    })
}
