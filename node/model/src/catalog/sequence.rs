//! Sequences. Gateways reserve their values in blocks.

use serde::{Deserialize, Serialize};

use crate::ident::quote;
use crate::name::QualifiedName;
use crate::table::is_default;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sequence {
    pub start: i64,
    pub increment: i64,
    pub min: i64,
    pub max: i64,
    pub cycle: bool,
    /// The first value that is not reserved. None if there are no more.
    pub next: Option<i64>,
    /// It was made for a SERIAL or IDENTITY column, and is dropped when no table uses it any more.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_owned: bool,
}

impl Default for Sequence {
    fn default() -> Self {
        Self { start: 1, increment: 1, min: 1, max: i64::MAX, cycle: false, next: Some(1), is_owned: false }
    }
}

impl Sequence {
    /// How a default in the catalog calls the sequence of this name.
    pub fn call(name: &QualifiedName) -> String {
        let schema = if name.schema.is_main() { String::new() } else { format!("{}.", quote(&name.schema)) };
        format!("nextval('{}')", format!("{schema}{}", quote(&name.name)).replace('\'', "''"))
    }

    /// The value that comes `steps` after `value`. None if the sequence ends before.
    pub fn after(&self, value: i64, steps: u64) -> Option<i64> {
        let restart = if self.increment > 0 { self.min } else { self.max };
        let (from, steps) = match steps.checked_sub(self.remaining(value)?) {
            None => (value, steps),
            Some(beyond) if self.cycle => (restart, beyond % self.remaining(restart)?),
            Some(_) => return None,
        };
        i64::try_from(i128::from(from) + i128::from(steps) * i128::from(self.increment)).ok()
    }

    pub fn values_from(self, first: i64) -> impl Iterator<Item = i64> {
        std::iter::successors(Some(first), move |value| self.after(*value, 1))
    }

    /// The number of values from this one on, until the sequence ends or starts over.
    fn remaining(&self, value: i64) -> Option<u64> {
        let end = if self.increment > 0 { self.max } else { self.min };
        Some(end.abs_diff(value).checked_div(self.increment.unsigned_abs())?.saturating_add(1))
    }

    /// Reserves `count` values, or as many as remain. Returns the first of them and their number.
    pub(super) fn reserve(&mut self, count: u64) -> Option<(i64, u64)> {
        let first = self.next.filter(|next| (self.min..=self.max).contains(next))?;
        let count = if self.cycle { count } else { count.min(self.remaining(first)?) };
        self.next = self.after(first, count);
        Some((first, count))
    }
}
