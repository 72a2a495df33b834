//! The lowest and highest values of a column in some rows, by which a scan skips those that cannot match.

use serde::{Deserialize, Serialize};

/// Values of one column are ordered as in SQL. Stored in postcard's encoding, so new variants go last.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Value {
    /// An integer, a boolean, a decimal without its point, or a time in the unit of its type.
    Int(i128),
    Text(String),
}

/// No value lies outside of them, but they need not be values themselves. A missing one is unknown.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Bounds {
    pub min: Option<Value>,
    pub max: Option<Value>,
    /// Whether there may be NULLs, and other values.
    pub has_nulls: bool,
    pub has_values: bool,
}

impl Bounds {
    /// Those of a column with one value.
    pub fn of(value: Option<Value>) -> Self {
        Self { has_nulls: value.is_none(), has_values: value.is_some(), min: value.clone(), max: value }
    }

    pub fn between(min: impl Into<i128>, max: impl Into<i128>) -> Self {
        Self {
            min: Some(Value::Int(min.into())),
            max: Some(Value::Int(max.into())),
            has_nulls: false,
            has_values: true,
        }
    }

    /// Those of both sets of rows.
    pub fn union(self, other: Self) -> Self {
        let has_nulls = self.has_nulls || other.has_nulls;
        match (self.has_values, other.has_values) {
            (false, _) => Self { has_nulls, ..other },
            (_, false) => Self { has_nulls, ..self },
            _ => Self {
                min: self.min.zip(other.min).map(|(one, other)| one.min(other)),
                max: self.max.zip(other.max).map(|(one, other)| one.max(other)),
                has_nulls,
                has_values: true,
            },
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    Less,
    AtMost,
    Equal,
    AtLeast,
    Greater,
}

impl Comparison {
    /// With its sides swapped.
    pub fn flipped(self) -> Self {
        match self {
            Self::Less => Self::Greater,
            Self::AtMost => Self::AtLeast,
            Self::Equal => Self::Equal,
            Self::AtLeast => Self::AtMost,
            Self::Greater => Self::Less,
        }
    }
}

/// Holds for every row that a query needs, and perhaps for others. Columns are named by their positions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Condition {
    Compare(usize, Comparison, Value),
    IsNull(usize),
    IsNotNull(usize),
    All(Vec<Condition>),
    Any(Vec<Condition>),
}

impl Condition {
    pub const TRUE: Self = Self::All(Vec::new());

    /// False only if it holds for none of the rows within these bounds.
    pub fn may_hold(&self, bounds: impl Fn(usize) -> Option<Bounds>) -> bool {
        self.check(&bounds)
    }

    /// True only if it is a single comparison that all rows within these bounds pass.
    pub fn must_hold(&self, bounds: impl Fn(usize) -> Option<Bounds>) -> bool {
        let Self::Compare(column, comparison, value) = self else { return false };
        let failing: &[Comparison] = match comparison {
            Comparison::Less => &[Comparison::AtLeast],
            Comparison::AtMost => &[Comparison::Greater],
            Comparison::Equal => &[Comparison::Less, Comparison::Greater],
            Comparison::AtLeast => &[Comparison::Less],
            Comparison::Greater => &[Comparison::AtMost],
        };
        bounds(*column).is_some_and(|it| !it.has_nulls && !failing.iter().any(|other| admits(&it, *other, value)))
    }

    fn check(&self, bounds: &dyn Fn(usize) -> Option<Bounds>) -> bool {
        match self {
            Self::Compare(column, comparison, value) => {
                bounds(*column).is_none_or(|it| admits(&it, *comparison, value))
            }
            Self::IsNull(column) => bounds(*column).is_none_or(|it| it.has_nulls),
            Self::IsNotNull(column) => bounds(*column).is_none_or(|it| it.has_values),
            Self::All(all) => all.iter().all(|each| each.check(bounds)),
            Self::Any(any) => any.iter().any(|each| each.check(bounds)),
        }
    }
}

fn admits(bounds: &Bounds, comparison: Comparison, value: &Value) -> bool {
    let is_comparable = |bound: &&Value| std::mem::discriminant(*bound) == std::mem::discriminant(value);
    let [min, max] = [&bounds.min, &bounds.max].map(|bound| bound.as_ref().filter(is_comparable));
    let (reaches_down, reaches_up) = (min.is_none_or(|min| min <= value), max.is_none_or(|max| max >= value));
    bounds.has_values
        && match comparison {
            Comparison::Less => min.is_none_or(|min| min < value),
            Comparison::AtMost => reaches_down,
            Comparison::Equal => reaches_down && reaches_up,
            Comparison::AtLeast => reaches_up,
            Comparison::Greater => max.is_none_or(|max| max > value),
        }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn bounds_tell_whether_some_rows_and_whether_all_pass_a_comparison(
            rows in prop::collection::vec(prop::option::of(0_i128..9), 1..5),
            value in -1_i128..10,
        ) {
            let bounds = rows.iter().map(|row| Bounds::of(row.map(Value::Int))).reduce(Bounds::union);
            let may = |comparison| Condition::Compare(0, comparison, Value::Int(value)).may_hold(|_| bounds.clone());
            let any = |test: fn(&i128, &i128) -> bool| rows.iter().flatten().any(|row| test(row, &value));
            prop_assert_eq!(may(Comparison::Less), any(i128::lt));
            prop_assert_eq!(may(Comparison::AtMost), any(i128::le));
            prop_assert_eq!(may(Comparison::AtLeast), any(i128::ge));
            prop_assert_eq!(may(Comparison::Greater), any(i128::gt));
            prop_assert_eq!(may(Comparison::Equal), any(i128::le) && any(i128::ge));
            let must = |comparison| Condition::Compare(0, comparison, Value::Int(value)).must_hold(|_| bounds.clone());
            let all = |test: fn(&i128, &i128) -> bool| rows.iter().all(|row| row.is_some_and(|row| test(&row, &value)));
            prop_assert_eq!(
                [Comparison::Less, Comparison::AtMost, Comparison::Equal, Comparison::AtLeast, Comparison::Greater].map(must),
                [all(i128::lt), all(i128::le), all(i128::eq), all(i128::ge), all(i128::gt)]
            );
            prop_assert_eq!(Condition::IsNull(0).may_hold(|_| bounds.clone()), rows.contains(&None));
        }
    }
}
