//! Sequences. Gateways reserve their values in blocks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ident::quote;
use crate::ids::ObjectId;
use crate::name::QualifiedName;
use crate::table::is_default;

/// The [`Sequence::next`] of several sequences.
pub type NextValues = BTreeMap<ObjectId, Option<i64>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sequence {
    pub start: i64,
    pub increment: i64,
    pub min: i64,
    pub max: i64,
    pub cycle: bool,
    /// The first value that is not reserved. None if there are no more. Only the meta group's own state has it up to date.
    pub next: Option<i64>,
    /// It was made for a SERIAL or IDENTITY column, and is dropped when no table uses it any more.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_owned: bool,
    /// It becomes owned once a table uses it. Dumps say OWNED BY before they set the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub awaits_owner: bool,
    /// How often it was altered. Gateways then give up the values that they have reserved.
    #[serde(default, skip_serializing_if = "is_default")]
    pub generation: u32,
}

impl Default for Sequence {
    fn default() -> Self {
        Self {
            start: 1,
            increment: 1,
            min: 1,
            max: i64::MAX,
            cycle: false,
            next: Some(1),
            is_owned: false,
            awaits_owner: false,
            generation: 0,
        }
    }
}

impl Sequence {
    /// How a default in the catalog calls the sequence of this name.
    pub fn call(name: &QualifiedName) -> String {
        let schema = if name.schema.is_main() { String::new() } else { format!("{}.", quote(&name.schema)) };
        format!("nextval('{}')", format!("{schema}{}", quote(&name.name)).replace('\'', "''"))
    }

    /// The name that the sequence of a SERIAL or IDENTITY column gets if it is free, as in PostgreSQL.
    pub fn default_name(table: &QualifiedName, column: &str) -> QualifiedName {
        QualifiedName::new(table.schema.clone(), format!("{:.30}_{column:.30}_seq", table.name))
    }

    /// The number of steps from `value` until `target` is reached or passed. None if the sequence ends or starts over
    /// before.
    pub fn steps_to(&self, value: i64, target: i64) -> Option<u64> {
        let is_reached = if self.increment > 0 { value >= target } else { value <= target };
        let distance = if is_reached { 0 } else { value.abs_diff(target) };
        let remaining = self.remaining(value)?;
        Some(distance.div_ceil(self.increment.unsigned_abs())).filter(|steps| *steps < remaining)
    }

    /// The first value from `value` on that comes after `used`. None if the sequence ends before.
    pub fn past(&self, value: i64, used: i64) -> Option<i64> {
        let steps = used.checked_add(self.increment.signum()).and_then(|target| self.steps_to(value, target));
        self.after(value, steps.or(self.remaining(value))?)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sequence_passes_a_used_value_by_its_own_steps_and_never_goes_back() {
        let rising = Sequence { increment: 10, max: 45, ..Sequence::default() };
        let passed = [-5, 0, 1, 10, 11, 40, 41, i64::MAX].map(|used| rising.past(1, used));
        assert_eq!(passed, [Some(1), Some(1), Some(11), Some(11), Some(21), Some(41), None, None]);
        assert_eq!(Sequence { cycle: true, ..rising }.past(11, 41), Some(1));

        let falling = Sequence { increment: -2, min: i64::MIN, max: -1, ..Sequence::default() };
        assert_eq!([0, -1, -4, i64::MIN].map(|used| falling.past(-1, used)), [Some(-1), Some(-3), Some(-5), None]);
        assert_eq!([21, 22, 41, 42].map(|target| rising.steps_to(21, target)), [Some(0), Some(1), Some(2), None]);
    }
}
