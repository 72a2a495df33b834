//! Sequences. Gateways reserve their values in blocks.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sequence {
    pub start: i64,
    pub increment: i64,
    pub min: i64,
    pub max: i64,
    pub cycle: bool,
    /// The first value that is not reserved. None if there are no more.
    pub next: Option<i64>,
}

impl Sequence {
    /// Reserves `count` values, or as many as remain before the sequence ends or starts over. Returns the first of them
    /// and their number.
    pub(super) fn reserve(&mut self, count: u64) -> Option<(i64, u64)> {
        let first = self.next.filter(|next| (self.min..=self.max).contains(next))?;
        let (restart, end) = if self.increment > 0 { (self.min, self.max) } else { (self.max, self.min) };
        let remaining = end.abs_diff(first).checked_div(self.increment.unsigned_abs())?.saturating_add(1);
        let count = count.min(remaining);
        let next = i64::try_from(i128::from(first) + i128::from(count) * i128::from(self.increment)).ok();
        self.next = next.filter(|next| (self.min..=self.max).contains(next)).or(self.cycle.then_some(restart));
        Some((first, count))
    }
}
