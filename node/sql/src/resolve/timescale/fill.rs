//! `locf` and `interpolate`. Windows find the groups before and after each gap, as pairs of a time and a value.

use super::bucket::Buckets;
use super::groups::{Fill, Groups, Method};
use crate::ast::{Expr, Op, Query, Star};
use crate::node::{function, integer, operator, reference, select, subquery};
use crate::resolve::{Environment, Resolver};

/// `prev` counts until the range has a group, unless a group before the range has a value.
const OR_PREV: &str = "CASE
    WHEN $found[2] IS NULL AND coalesce($found[1] < __first, true) AND __time >= __first THEN cast_to_type($lookup, $found)
    ELSE $found
END";
const OR_NEXT: &str = "CASE WHEN $found IS NULL THEN cast_to_type($lookup, $found) ELSE $found END";
/// `$w0` and `$w1` are the distances to the other side. Integers are exact, and rounded away from zero.
const INTERPOLATED: &str = "CASE
    WHEN __is_group THEN $value
    WHEN $y0 = $y1 THEN $y0
    WHEN typeof($value) LIKE '%INT%'
        THEN cast_to_type((2 * ($y0::HUGEINT * $w0 + $y1::HUGEINT * $w1) // ($w0 + $w1))::DECIMAL(37, 0) * 0.5, $value)
    ELSE cast_to_type(($y0::DOUBLE * $w0 + $y1::DOUBLE * $w1) / ($w0 + $w1), $value)
END";

impl<E: Environment> Resolver<'_, E> {
    /// Adds the results of [`Groups::fills`] to the rows of groups and gaps.
    pub(super) fn filled(&mut self, rows: Query, groups: &Groups<'_>, buckets: &Buckets) -> Result<Query, E::Error> {
        if groups.fills.is_empty() {
            return Ok(rows);
        }
        let (mut neighbours, mut results) = (vec![Expr::new(Star::default())], vec![Expr::new(Star::default())]);
        for (number, Fill { value, method, prev }) in groups.fills.iter().enumerate() {
            let value = format!("__value{value}");
            let name = |word: &str| format!("__{word}{number}");
            let counts = match method {
                Method::Carry { skips_nulls: true } => format!("{value} IS NOT NULL"),
                _ => "__is_group".to_owned(),
            };
            let nearest = |direction: &str| {
                let series = groups.series();
                format!(
                    "last_value(if({counts}, row(__time, {value}), NULL) IGNORE NULLS)
                    OVER ({series} ORDER BY __time {direction} ROWS UNBOUNDED PRECEDING)"
                )
            };
            let mut neighbour = |word: &str, direction: &str, or_lookup: &str, lookup: Option<Expr>| {
                let mut found = self.expr_with(&nearest(direction), &[])?;
                if let Some(lookup) = lookup {
                    let alias = name(&format!("group_{word}"));
                    neighbours.push(found.named(&alias));
                    found = self.expr_with(or_lookup, &[("found", &reference(&alias)), ("lookup", &lookup)])?;
                }
                neighbours.push(found.named(&name(word)));
                let part = |place: usize| operator(Op::ArrayExtract, vec![reference(&name(word)), integer(place)]);
                Ok::<_, E::Error>((part(1), part(2)))
            };
            let result = match method {
                Method::Carry { .. } => {
                    let prev = prev.clone().map(|prev| function("row", vec![reference("__time"), prev]));
                    neighbour("before", "ASC", OR_PREV, prev)?.1
                }
                Method::Interpolate { next } => {
                    let (x0, y0) = neighbour("before", "ASC", OR_PREV, prev.clone())?;
                    let (x1, y1) = neighbour("after", "DESC", OR_NEXT, next.clone())?;
                    let distance =
                        |to: Expr, from: Expr| function("-", vec![buckets.position(to), buckets.position(from)]);
                    let (w0, w1) = (name("to_after"), name("from_before"));
                    results.push(distance(x1, reference("__time")).named(&w0));
                    results.push(distance(reference("__time"), x0).named(&w1));
                    let [value, w0, w1] = [value.as_str(), &w0, &w1].map(reference);
                    self.expr_with(
                        INTERPOLATED,
                        &[("value", &value), ("y0", &y0), ("y1", &y1), ("w0", &w0), ("w1", &w1)],
                    )?
                }
            };
            results.push(result.named(&name("filled")));
        }
        let neighbours = select(neighbours, subquery(rows, &groups.alias, Vec::new()));
        Ok(select(results, subquery(neighbours, "", Vec::new())).into())
    }
}
