//! Statistics that several operations share. They round and treat NaN as Prometheus does.

use std::cmp::Ordering;

/// A sum with the Kahan-Neumaier compensation for rounding.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sum {
    total: f64,
    lost: f64,
}

impl Sum {
    pub(crate) fn add(&mut self, value: f64) {
        let total = self.total + value;
        self.lost = if total.is_infinite() { 0.0 } else { self.lost + rounding_error(self.total, value) };
        self.total = total;
    }

    pub(crate) fn value(self) -> f64 {
        self.total + self.lost
    }
}

/// What `a + b` loses.
pub(crate) fn rounding_error(a: f64, b: f64) -> f64 {
    let (total, (large, small)) = (a + b, if a.abs() >= b.abs() { (a, b) } else { (b, a) });
    if total.is_infinite() { 0.0 } else { (large - total) + small }
}

/// A sum and a count. If the sum would overflow, it goes on as a running mean, which is less exact.
#[derive(Clone, Copy, Default)]
pub(crate) struct Mean {
    sum: Sum,
    count: u32,
    is_running: bool,
}

impl Mean {
    pub(crate) fn add(&mut self, value: f64) {
        let (before, count) = (f64::from(self.count), f64::from(self.count) + 1.0);
        self.count += 1;
        if !self.is_running {
            if before == 0.0 || !(self.sum.total + value).is_infinite() {
                return self.sum.add(value);
            }
            self.is_running = true;
            self.sum = Sum { total: self.sum.total / before, lost: self.sum.lost / before };
        }
        let weight = before / count;
        self.sum = Sum { total: weight * self.sum.total, lost: weight * self.sum.lost };
        self.sum.add(value / count);
    }

    pub(crate) fn value(self) -> f64 {
        let count = f64::from(self.count);
        if self.is_running { self.sum.value() } else { self.sum.total / count + self.sum.lost / count }
    }
}

/// The variance of a population, by Welford's method.
#[derive(Clone, Copy, Default)]
pub(crate) struct Variance {
    count: f64,
    mean: Sum,
    squares: Sum,
}

impl Variance {
    pub(crate) fn add(&mut self, value: f64) {
        self.count += 1.0;
        let distance = value - self.mean.value();
        self.mean.add(distance / self.count);
        self.squares.add(distance * (value - self.mean.value()));
    }

    pub(crate) fn value(self) -> f64 {
        self.squares.value() / self.count
    }
}

/// A total order with NaN last.
pub(crate) fn ascending(a: f64, b: f64) -> Ordering {
    a.partial_cmp(&b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
}

/// The result for a quantile outside of 0 to 1, whatever the values.
pub(crate) fn invalid_quantile(quantile: f64) -> Option<f64> {
    (!(0.0..=1.0).contains(&quantile)).then_some(quantile * f64::INFINITY)
}

/// Interpolates between the two nearest ranks. NaN is the least value. There is at least one.
pub(crate) fn quantile(quantile: f64, values: &mut [f64]) -> f64 {
    if let Some(result) = invalid_quantile(quantile) {
        return result;
    }
    let order = |a: &f64, b: &f64| ascending(-b, -a);
    let rank = quantile * (values.len() - 1) as f64;
    let (_, &mut lower, above) = values.select_nth_unstable_by(rank as usize, order);
    match above.iter().copied().min_by(order) {
        Some(upper) if rank.fract() > 0.0 => lower * (1.0 - rank.fract()) + upper * rank.fract(),
        _ => lower,
    }
}
