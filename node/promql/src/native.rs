//! Native histograms, of which one sample has all buckets.

mod arithmetic;
mod statistics;
mod total;
mod trim;

use std::fmt;

pub(crate) use self::total::Total;
use crate::error::{Error, Result};
use crate::format::format_with_exponent_outside;

/// The finest schema of Prometheus. OTLP has finer ones.
const MAX_SCHEMA: i32 = 8;
const MIN_SCHEMA: i32 = -4;

/// The indexes of buckets in ascending order, and their counts. Gaps take no memory.
type Counts = Vec<(i32, f64)>;

#[derive(Clone, Debug, Default)]
pub struct Histogram {
    pub count: f64,
    pub sum: f64,
    /// Bucket `i` ends at `2^(i / 2^schema)`, unless this is [`Self::CUSTOM_SCHEMA`].
    pub schema: i32,
    pub zero_threshold: f64,
    pub zero_count: f64,
    pub positive: Counts,
    pub negative: Counts,
    /// Positive bucket `i` ends at bound `i`, and the one after them at infinity.
    pub custom_bounds: Vec<f64>,
    /// The only hint about resets that Prometheus' storage passes on. Those of a counter are found from its counts.
    pub is_gauge: bool,
}

#[derive(Clone, Copy)]
pub struct Bucket {
    pub lower: f64,
    pub upper: f64,
    pub includes_lower: bool,
    pub includes_upper: bool,
    pub count: f64,
}

impl Histogram {
    pub const CUSTOM_SCHEMA: i32 = -53;

    /// Checks what a stored histogram may have wrong, and reduces a schema that is finer than Prometheus' finest.
    pub fn validated(mut self) -> Result<Self> {
        let is_bounded = |&(index, _): &(i32, f64)| usize::try_from(index).is_ok_and(|i| i <= self.custom_bounds.len());
        let problem = if self.schema < MIN_SCHEMA && !self.is_custom() {
            "its scale is unknown"
        } else if [&self.positive, &self.negative].iter().any(|counts| !counts.is_sorted_by(|a, b| a.0 < b.0)) {
            "its indexes do not ascend"
        } else if self.zero_threshold.is_nan() || self.zero_threshold < 0.0 {
            "its zero threshold is negative or NaN"
        } else if !self.is_custom() {
            self.custom_bounds = Vec::new();
            self.reduce_to(self.schema.min(MAX_SCHEMA));
            return Ok(self);
        } else if !self.custom_bounds.is_sorted_by(|a, b| a < b) || self.custom_bounds.iter().any(|it| it.is_nan()) {
            "its custom bounds do not ascend"
        } else if !self.positive.iter().all(is_bounded) || !self.negative.is_empty() || self.zero_count != 0.0 {
            "it has a bucket outside of its custom bounds"
        } else {
            return Ok(Self { zero_threshold: 0.0, ..self });
        };
        Err(Error::Execution(problem.into()))
    }

    /// The memory that it takes behind an `Arc`.
    pub fn bytes(&self) -> usize {
        size_of::<(Self, usize, usize)>()
            + (self.positive.capacity() + self.negative.capacity()) * size_of::<(i32, f64)>()
            + self.custom_bounds.capacity() * size_of::<f64>()
    }

    /// The buckets that are not empty, from the lowest to the highest.
    pub fn buckets(&self) -> impl DoubleEndedIterator<Item = Bucket> + Clone {
        let positive = move |&(index, count): &(i32, f64)| {
            let (lower, upper) = self.bounds(index);
            // A bucket may reach into the zero bucket.
            let is_cut = 0.0 < lower && lower < self.zero_threshold;
            let lower = if is_cut { self.zero_threshold } else { lower };
            Bucket { lower, upper, includes_lower: self.is_custom() && index == 0, includes_upper: true, count }
        };
        let negative = self.negative.iter().rev().map(positive).map(|Bucket { lower, upper, count, .. }| Bucket {
            lower: -upper,
            upper: -lower,
            includes_lower: true,
            includes_upper: false,
            count,
        });
        let (upper, count) = (self.zero_threshold, self.zero_count);
        let zero = Bucket { lower: -upper, upper, includes_lower: true, includes_upper: true, count };
        let all = negative.chain((count > 0.0).then_some(zero)).chain(self.positive.iter().map(positive));
        all.filter(|bucket| bucket.count != 0.0)
    }

    pub(crate) fn is_custom(&self) -> bool {
        self.schema == Self::CUSTOM_SCHEMA
    }

    /// What an operation on it costs, in points.
    pub(crate) fn work(&self) -> usize {
        1 + self.positive.len() + self.negative.len() + self.custom_bounds.len()
    }

    /// Those of a positive bucket.
    fn bounds(&self, index: i32) -> (f64, f64) {
        let bound = |index: i64| match usize::try_from(index) {
            Ok(index) if self.is_custom() => self.custom_bounds.get(index).copied().unwrap_or(f64::INFINITY),
            Err(_) if self.is_custom() => f64::NEG_INFINITY,
            _ => {
                let exponent = index as f64 * f64::from(-self.schema).exp2();
                // Only the bucket after this one has the infinite observations.
                if exponent == f64::from(f64::MAX_EXP) { f64::MAX } else { exponent.exp2() }
            }
        };
        (bound(i64::from(index) - 1), bound(index.into()))
    }
}

/// Empty buckets and `is_gauge` make no difference, and NaN equals NaN.
impl PartialEq for Histogram {
    fn eq(&self, other: &Self) -> bool {
        fn bits(counts: &Counts) -> impl Iterator<Item = (i32, u64)> {
            counts.iter().filter(|bucket| bucket.1 != 0.0).map(|&(index, count)| (index, count.to_bits()))
        }
        let totals = |it: &Self| [it.count, it.sum, it.zero_count].map(f64::to_bits);
        (self.schema, self.zero_threshold, &self.custom_bounds, totals(self))
            == (other.schema, other.zero_threshold, &other.custom_bounds, totals(other))
            && bits(&self.positive).eq(bits(&other.positive))
            && bits(&self.negative).eq(bits(&other.negative))
    }
}

/// As in the label of `count_values`: `{count:3, sum:4, (1,2]:3}`.
impl fmt::Display for Histogram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let short = |value| format_with_exponent_outside(1e-4..1e6, value);
        write!(f, "{{count:{}, sum:{}", short(self.count), short(self.sum))?;
        for Bucket { lower, upper, includes_lower, includes_upper, count } in self.buckets() {
            let (open, close) = (if includes_lower { '[' } else { '(' }, if includes_upper { ']' } else { ')' });
            write!(f, ", {open}{},{}{close}:{}", short(lower), short(upper), short(count))?;
        }
        f.write_str("}")
    }
}
