//! Rewrites TimescaleDB's functions into DuckDB's own SQL.
//!
//! Macros are expanded by now, so a user's macro with one of these names goes first. No type is known yet, so the new SQL
//! fits all types that a function takes. A call that DuckDB accepts as it is never changes.

use super::{Environment, Resolver, column_name, is_named};
use crate::ast::{Expr, ExprKind, LiteralKind, NodeMut, Query, Select, Visit};
use crate::check::CheckError;
use crate::tree::TreeError;

mod bucket;
mod fill;
mod gapfill;
mod groups;
mod management;
mod range;
mod relations;

use relations::Relations;

const GAPFILL: &str = "time_bucket_gapfill";

/// The functions of TimescaleDB that have a meaning here, or advice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Builtin {
    Bucket,
    Gapfill,
    Locf,
    Interpolate,
    /// `first(value, time)` or `last(value, time)`, with DuckDB's name.
    Bookend(&'static str),
    RefreshPolicy,
    /// With what to do instead.
    Missing(&'static str),
}

impl Builtin {
    fn of(node: &Expr) -> Option<Self> {
        let call = node.as_call().filter(|call| call.catalog.is_empty())?;
        if !["", "main", "public"].iter().any(|schema| call.schema.eq_ignore_ascii_case(schema)) {
            return None;
        }
        let (is_pair, is_window) = (call.arguments.len() == 2, node.is_window());
        Some(match call.lower_name().as_str() {
            "first" if is_pair => Self::Bookend("arg_min_null"),
            "last" if is_pair => Self::Bookend("arg_max_null"),
            // DuckDB's parser renames them before OVER.
            "first_value" if is_pair && is_window => Self::Bookend("arg_min_null"),
            "last_value" if is_pair && is_window => Self::Bookend("arg_max_null"),
            _ if is_window => return None,
            "time_bucket" => Self::Bucket,
            GAPFILL => Self::Gapfill,
            "locf" => Self::Locf,
            "interpolate" => Self::Interpolate,
            "add_continuous_aggregate_policy" => Self::RefreshPolicy,
            name => Self::Missing(management::advice(name)?),
        })
    }
}

fn is_gapfill(node: &Expr) -> bool {
    Builtin::of(node) == Some(Builtin::Gapfill)
}

fn is_fill(node: &Expr) -> bool {
    matches!(Builtin::of(node), Some(Builtin::Locf | Builtin::Interpolate))
}

impl<E: Environment> Resolver<'_, E> {
    /// Rewrites a resolved SELECT. The queries within it are done already.
    // If it were inlined, each level of a tree would take its stack.
    #[inline(never)]
    pub(super) fn timescale(&mut self, node: &mut Select) -> Result<(), E::Error> {
        if self.scope.lacks_arguments || !node.has_outside_subqueries(|expr| Builtin::of(expr).is_some()) {
            return Ok(());
        }
        let (relations, fills_gaps) = (self.relations_of(&node.from), node.has_outside_subqueries(is_gapfill));
        let (mut items, changes) = (std::mem::take(&mut node.items), self.changes);
        for item in &mut items {
            let (written, changes) = ((!is_named(item)).then(|| item.clone()), self.changes);
            own_exprs(item.roots_mut(), &mut |expr| self.timescale_call(expr, &relations))?;
            if let Some(written) = written.filter(|_| fills_gaps || self.changes > changes) {
                item.alias = column_name(self.environment, written)?;
            }
        }
        own_exprs(node.roots_mut(), &mut |expr| self.timescale_call(expr, &relations))?;
        node.items = items;
        self.calls_timescale |= fills_gaps || self.changes > changes;
        if fills_gaps {
            return self.gapfill(node, &relations);
        }
        Ok(refuse_gap_filling(node)?)
    }

    fn timescale_call(&mut self, node: &mut Expr, relations: &Relations) -> Result<(), E::Error> {
        match Builtin::of(node) {
            Some(Builtin::Bucket) => self.time_bucket(node, relations)?,
            Some(Builtin::Bookend(name)) => self.call_instead(node, name),
            Some(Builtin::RefreshPolicy) => self.refresh_policy(node)?,
            Some(Builtin::Missing(advice)) => {
                let (what, offset) = (format!("TimescaleDB's {}()", name_of(node)), node.location.offset());
                return Err(CheckError::Unsupported { what, advice, offset }.into());
            }
            Some(Builtin::Gapfill | Builtin::Locf | Builtin::Interpolate) | None => {}
        }
        Ok(())
    }

    fn call_instead(&mut self, node: &mut Expr, name: &str) {
        if let Some(call) = node.as_call_mut() {
            call.schema.clear();
            call.rename(name);
            self.changes += 1;
        }
    }

    /// Parses a query, and puts these values in place of its named parameters.
    fn query_with(&mut self, sql: &str, values: &[(&str, &Expr)]) -> Result<Query, E::Error> {
        let mut query = self.parse(sql)?.0.query;
        let value_of = |node: &Expr| {
            let name = crate::infer::parameter(node)?;
            values.iter().find(|(own, _)| *own == name).map(|(_, value)| *value)
        };
        // Calls in calls multiply the copies.
        for value in query.exprs().filter_map(value_of) {
            self.count_copy(&serde_json::to_string(value).map_err(TreeError::Unreadable)?)?;
        }
        query.visit_exprs(|node| {
            if let Some(value) = value_of(node) {
                node.kind = value.kind.clone();
            }
        });
        Ok(query)
    }

    /// The same for an expression.
    fn expr_with(&mut self, sql: &str, values: &[(&str, &Expr)]) -> Result<Expr, E::Error> {
        Ok(self.query_with(&format!("SELECT {sql}"), values)?.items().first().cloned().ok_or(TreeError::NotOne)?)
    }
}

/// Calls `visit` for the expressions outside of subqueries. Children come before their parents.
fn own_exprs<Error>(
    nodes: Vec<NodeMut<'_>>,
    visit: &mut impl FnMut(&mut Expr) -> Result<(), Error>,
) -> Result<(), Error> {
    for node in nodes {
        match node {
            NodeMut::Query(_) => {}
            NodeMut::Table(table) => own_exprs(table.kind.roots_mut(), visit)?,
            NodeMut::Expr(expr) => {
                own_exprs(expr.kind.roots_mut(), visit)?;
                visit(expr)?;
            }
        }
    }
    Ok(())
}

/// Refuses the calls that would fill no gap where they are. TimescaleDB ignores some of them.
fn refuse_gap_filling(part: &mut impl Visit) -> Result<(), CheckError> {
    own_exprs(part.roots_mut(), &mut |node| match Builtin::of(node) {
        Some(Builtin::Gapfill) => Err(invalid(node, "a query has one such call, which is a key of its GROUP BY")),
        Some(Builtin::Locf | Builtin::Interpolate) => Err(invalid(
            node,
            "it belongs around an aggregate, in the result of a query that groups by time_bucket_gapfill",
        )),
        _ => Ok(()),
    })
}

fn name_of(call: &Expr) -> String {
    call.as_call().map(|call| call.lower_name()).unwrap_or_default()
}

fn invalid(call: &Expr, why: &str) -> CheckError {
    CheckError::Invalid(format!("{}: {why}", name_of(call)), call.location.offset())
}

/// The arguments of a call in the order of these parameters.
fn arguments<const N: usize>(node: &Expr, parameters: [&str; N]) -> Result<[Option<Expr>; N], CheckError> {
    let usage = || invalid(node, &format!("its arguments are {}", parameters.join(", ")));
    let function = node.as_function().ok_or_else(usage)?;
    if function.call.distinct || function.filter.is_some() || !function.order.items.is_empty() {
        return Err(invalid(node, "DISTINCT, FILTER and ORDER BY are for aggregates"));
    }
    let mut values = [const { None }; N];
    for (position, argument) in function.call.arguments.iter().enumerate() {
        let named = || parameters.iter().position(|name| argument.name.eq_ignore_ascii_case(name));
        let position = if argument.name.is_empty() { Some(position) } else { named() };
        let value: Option<&mut Option<Expr>> = position.and_then(|position| values.get_mut(position));
        *value.filter(|value| value.is_none()).ok_or_else(usage)? = Some(argument.expr.unnamed());
    }
    Ok(values)
}

/// An optional argument, for which NULL is the default.
fn given(value: Option<Expr>) -> Option<Expr> {
    value.filter(|value| without_casts(value).as_literal().is_none_or(|literal| literal.kind != LiteralKind::Null))
}

fn without_casts(mut value: &Expr) -> &Expr {
    while let ExprKind::Cast(cast) = &value.kind {
        value = &cast.child;
    }
    value
}
