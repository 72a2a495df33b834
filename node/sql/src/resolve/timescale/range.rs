//! The range of times that `time_bucket_gapfill` fills, from its arguments or from the query's conditions.

use super::bucket::{Buckets, Scale};
use super::{Relations, invalid};
use crate::ast::{CompareOp, Expr, ExprKind, JoinKind, Select};
use crate::check::CheckError;
use crate::node::{function, integer};
use crate::reduce::conditions;
use crate::resolve::{Environment, Resolver};

/// With `if`, a text is read as in a comparison with the time, so that its offset counts.
const AS_TIME: &str = "cast_to_type(if(false, __bucket, $value), __bucket)";
const NEXT_TIME: &str =
    "cast_to_type($time + to_microseconds(if(typeof(__bucket) = 'DATE', 86400000000, 1)), __bucket)";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The first time in the range.
    Start,
    /// The first time after it.
    Finish,
}

pub(super) struct Bound {
    value: Expr,
    /// Whether the end is the time after the value, as with `>` and `<=`.
    is_next: bool,
}

/// A query, and its call of `time_bucket_gapfill` with the time in it.
pub(super) struct Range<'a> {
    pub query: &'a Select,
    pub relations: &'a Relations,
    pub call: &'a Expr,
    pub time: &'a Expr,
}

impl Range<'_> {
    /// The limits of one end, of which the narrowest counts.
    pub(super) fn bounds(&self, end: End, argument: Option<Expr>) -> Result<Vec<Bound>, CheckError> {
        let (name, example) = if end == End::Start { ("start", ">=") } else { ("finish", "<") };
        let bounds = match argument {
            Some(value) if self.relations.is_fixed(&value) => vec![Bound { value, is_next: false }],
            Some(_) => return Err(invalid(self.call, &format!("{name} must not depend on the rows"))),
            None => self.conditions().into_iter().filter_map(|condition| self.bound(end, condition)).collect(),
        };
        if bounds.is_empty() {
            let why = format!("it has no {name}: pass one, or add a condition such as `time {example} …` to WHERE");
            return Err(invalid(self.call, &why));
        }
        Ok(bounds)
    }

    /// Those of WHERE and of inner joins.
    fn conditions(&self) -> Vec<&Expr> {
        let (mut found, mut left) = (conditions(&self.query.where_clause), vec![&self.query.from]);
        while let Some(relation) = left.pop() {
            if let Some(join) = relation.as_join().filter(|join| join.kind == JoinKind::Inner && join.is_plain()) {
                found.extend(conditions(&join.condition));
                left.extend(join.sides());
            }
        }
        found
    }

    fn bound(&self, end: End, condition: &Expr) -> Option<Bound> {
        let is_time = |side: &Expr| self.relations.are_same(side, self.time);
        let (value, is_inclusive) = match &condition.kind {
            ExprKind::Between(between) if is_time(&between.input) => {
                (if end == End::Start { &between.lower } else { &between.upper }, true)
            }
            ExprKind::Comparison(sides) => {
                let (lower, upper) = match sides.op {
                    CompareOp::Less | CompareOp::LessOrEqual => (&sides.left, &sides.right),
                    CompareOp::Greater | CompareOp::GreaterOrEqual => (&sides.right, &sides.left),
                    _ => return None,
                };
                let (time, value) = if end == End::Start { (upper, lower) } else { (lower, upper) };
                (
                    is_time(time).then_some(value)?,
                    matches!(sides.op, CompareOp::LessOrEqual | CompareOp::GreaterOrEqual),
                )
            }
            _ => return None,
        };
        let is_next = is_inclusive == (end == End::Finish);
        self.relations.is_fixed(value).then(|| Bound { value: value.clone(), is_next })
    }
}

impl<E: Environment> Resolver<'_, E> {
    /// One end of the range, in the type of the column `__bucket`.
    pub(super) fn end_of_range(&mut self, end: End, bounds: &[Bound], buckets: &Buckets) -> Result<Expr, E::Error> {
        let mut times = Vec::new();
        for Bound { value, is_next } in bounds {
            let time = self.expr_with(AS_TIME, &[("value", value)])?;
            times.push(match buckets.scale {
                _ if !is_next => time,
                Scale::Integers => function("+", vec![time, integer(1)]),
                Scale::Times | Scale::Zoned(_) => self.expr_with(NEXT_TIME, &[("time", &time)])?,
            });
        }
        Ok(function(if end == End::Start { "greatest" } else { "least" }, times))
    }
}
