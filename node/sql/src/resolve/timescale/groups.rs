//! Splits a query with `time_bucket_gapfill` into its groups, and the rest, which reads them with their gaps filled.

use super::relations::names_within;
use super::{Builtin, Relations, arguments, given, invalid, is_fill, is_gapfill, without_casts};
use crate::ast::{Expr, ExprKind, GroupMode, LambdaSyntax, LiteralKind, NodeMut, Select, Visit};
use crate::check::CheckError;
use crate::node::{function, integer, qualified_reference};
use crate::reduce::AGGREGATES;
use crate::tree::index_of_alias;

/// A call of `locf` or `interpolate`.
pub(super) struct Fill {
    /// Its argument's position in [`Groups::values`].
    pub value: usize,
    pub method: Method,
    /// What precedes the range.
    pub prev: Option<Expr>,
}

pub(super) enum Method {
    Carry { skips_nulls: bool },
    Interpolate { next: Option<Expr> },
}

/// What the rest of a query needs of its groups.
pub(super) struct Groups<'a> {
    relations: &'a Relations,
    /// The name of the filled rows in the rest.
    pub alias: String,
    /// The call of `time_bucket_gapfill`.
    pub call: Expr,
    /// The other expressions of GROUP BY. The groups in which they are equal form a series.
    pub group_by: Vec<Expr>,
    /// These, and the items that they may mean. They become the columns `__key0`, `__key1` and so on.
    pub keys: Vec<Expr>,
    /// The aggregates, and what is filled in. They become `__value0` and so on, and are NULL in a gap.
    pub values: Vec<Expr>,
    /// Their results become `__filled0` and so on.
    pub fills: Vec<Fill>,
    /// The names that are not those of the tables' columns: aliases, and the parameters of lambdas.
    names: Vec<String>,
}

impl<'a> Groups<'a> {
    /// None if no key of the query is a call of `time_bucket_gapfill`.
    pub(super) fn of(query: &Select, relations: &'a Relations, alias: String) -> Result<Option<Self>, CheckError> {
        let named = |key: &Expr| query.items.get(index_of_alias(&query.items, key.unqualified_name()?)?);
        let numbered = |key: &Expr| query.items.get(key.number()?.checked_sub(1)?);
        let mut written = Vec::new();
        for key in &query.group_by {
            let item = numbered(key).or_else(|| named(key).filter(|item| is_gapfill(item)));
            if item.is_none() && key.is_constant() {
                let why = "GROUP BY has a constant that is not the position of an item".to_owned();
                return Err(CheckError::Invalid(why, key.location.offset()));
            }
            written.push(item.unwrap_or(key));
        }
        if query.group_mode == GroupMode::All {
            let is_computed = |node: &Expr| is_aggregate(node) || is_late(node);
            written.extend(query.items.iter().filter(|item| !item.has_outside_subqueries(is_computed)));
        }
        let Some(call) = written.iter().copied().find(|key| is_gapfill(key)) else { return Ok(None) };
        if query.group_sets.len() > 1 {
            return Err(invalid(call, "it does not go with ROLLUP, CUBE or GROUPING SETS"));
        }
        // Such a key would make each bucket a series of its own.
        let names_call = |node: &Expr| named(node).is_some_and(is_gapfill);
        written.retain(|key| !relations.are_same(key, call) && !key.is_constant() && !key.is_parameter());
        if query.group_mode == GroupMode::All && written.iter().any(|key| key.has_outside_subqueries(names_call)) {
            return Err(invalid(call, "another item uses its alias, so list the keys instead of GROUP BY ALL"));
        }
        let (mut keys, mut group_by) = (Vec::<Expr>::new(), Vec::new());
        for key in written {
            position_in(&mut group_by, key, relations);
            position_in(&mut keys, key, relations);
            // Only DuckDB knows whether the name is a column's or this item's. Either way, the item depends on the keys.
            let is_plain = |item: &&Expr| !item.has_outside_subqueries(|node| is_aggregate(node) || is_late(node));
            if let Some(item) = named(key).filter(is_plain) {
                position_in(&mut keys, item, relations);
            }
        }
        if keys.has_outside_subqueries(|node| is_gapfill(node) || node.is_nameless()) {
            return Err(invalid(call, "the other keys of GROUP BY can have no such call, and no *"));
        }
        let names = query.items.iter().map(|item| item.alias.clone()).collect();
        let (call, values, fills) = (call.clone().named(""), Vec::new(), Vec::new());
        Ok(Some(Self { relations, alias, call, group_by, keys, values, fills, names }))
    }

    /// Takes the clauses that follow the grouping out of the query, and makes them read the filled rows.
    pub(super) fn take_rest(&mut self, query: &mut Select) -> Result<Select, CheckError> {
        let (items, qualify) = (query.items.clone(), query.qualify.take());
        let mut rest = Select { items, qualify, modifiers: std::mem::take(&mut query.modifiers), ..Select::default() };
        for item in &mut rest.items {
            item.alias = item.item_name().to_owned();
            self.lift(item)?;
        }
        rest.qualify.iter_mut().try_for_each(|condition| self.lift(condition))?;
        for modifier in rest.modifiers.iter_mut().filter(|modifier| !modifier.is_limit()) {
            for key in modifier.root_exprs_mut() {
                let is_item = key.unqualified_name().is_some_and(|name| index_of_alias(&rest.items, name).is_some());
                if !is_item && !key.is_star() {
                    self.lift(key)?;
                }
            }
        }
        Ok(rest)
    }

    pub(super) fn column(&self, name: &str) -> Expr {
        qualified_reference(&self.alias, name)
    }

    /// The PARTITION BY of a window over one series.
    pub(super) fn series(&self) -> String {
        match self.keys.len() {
            0 => String::new(),
            count => format!("PARTITION BY {}", columns("__key", count).join(", ")),
        }
    }

    fn key(&self, node: &Expr) -> Option<Expr> {
        let position = self.keys.iter().position(|key| self.relations.are_same(key, node))?;
        Some(self.column(&format!("__key{position}")))
    }

    /// Makes an expression over groups one over the filled rows.
    fn lift(&mut self, node: &mut Expr) -> Result<(), CheckError> {
        let column = if self.relations.are_same(node, &self.call) {
            self.column("__time")
        } else if let Some(key) = self.key(node) {
            key
        } else if is_aggregate(node) {
            let position = position_in(&mut self.values, node, self.relations);
            self.column(&format!("__value{position}"))
        } else if is_fill(node) {
            let fill = self.fill(node)?;
            self.fills.push(fill);
            self.column(&format!("__filled{}", self.fills.len() - 1))
        } else {
            self.lift_without_operands(node)?;
            return node.operands_mut().try_for_each(|operand| self.lift(operand));
        };
        node.kind = column.kind;
        Ok(())
    }

    fn lift_without_operands(&mut self, node: &mut Expr) -> Result<(), CheckError> {
        if node.is_nameless() {
            return Err(invalid(&self.call, "the query has to name its columns, without * or #1"));
        }
        if let Some(first) = node.column_names().first() {
            let is_known = |name: &str| name.eq_ignore_ascii_case(first);
            let is_key = self.keys.iter().any(|key| is_known(key.column_name()));
            if !is_key && !self.names.iter().any(|name| is_known(name)) && !self.relations.is_fixed(node) {
                let why = format!("column {:?} must be in GROUP BY or in an aggregate", node.column_name());
                return Err(CheckError::Invalid(why, node.location.offset()));
            }
        }
        match &mut node.kind {
            ExprKind::Lambda(lambda) if lambda.syntax != LambdaSyntax::Arrow => {
                self.names.extend(lambda.left.exprs().filter_map(Expr::unqualified_name).map(str::to_owned));
            }
            // An unqualified name may be a column of the subquery, so the filled rows have keys under their own names too.
            ExprKind::Subquery(subquery) => {
                for root in subquery.statement.roots_mut() {
                    self.lift_qualified_keys(root, &[]);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The same for a part of a subquery, in which the `inner` relations hide those of the groups.
    fn lift_qualified_keys(&self, mut node: NodeMut<'_>, inner: &[String]) {
        let mut within = None;
        match &mut node {
            NodeMut::Query(query) => within = Some(names_within(query, inner)),
            NodeMut::Table(_) => {}
            NodeMut::Expr(part) => {
                if self.relations.qualify(part, inner)
                    && let Some(key) = self.key(part)
                {
                    part.kind = key.kind;
                }
            }
        }
        for child in node.into_children() {
            self.lift_qualified_keys(child, within.as_deref().unwrap_or(inner));
        }
    }

    fn fill(&mut self, call: &Expr) -> Result<Fill, CheckError> {
        let (value, prev, mut method) = if Builtin::of(call) == Some(Builtin::Locf) {
            let [value, prev, flag] = arguments(call, ["value", "prev", "treat_null_as_missing"])?;
            let skips_nulls = given(flag).map_or(Some(false), |flag| truth(&flag));
            let skips_nulls = skips_nulls.ok_or_else(|| invalid(call, "treat_null_as_missing is true or false"))?;
            (value, prev, Method::Carry { skips_nulls })
        } else {
            let [value, prev, next] = arguments(call, ["value", "prev", "next"])?;
            // This keeps integers and floats as they are, and makes a decimal a DOUBLE.
            let value = value.map(|value| function("//", vec![value, integer(1)]));
            (value, prev, Method::Interpolate { next: given(next) })
        };
        if call.operands().any(|operand| operand.has_outside_subqueries(is_late)) {
            return Err(invalid(call, "its arguments can have no window function, locf or interpolate"));
        }
        let (value, mut prev) = (value.ok_or_else(|| invalid(call, "it needs a value"))?, given(prev));
        prev.iter_mut().try_for_each(|prev| self.lift(prev))?;
        if let Method::Interpolate { next: Some(next) } = &mut method {
            self.lift(next)?;
        }
        Ok(Fill { value: position_in(&mut self.values, &value, self.relations), method, prev })
    }
}

pub(super) fn columns(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

/// Whether a node has its value only once the gaps are filled.
pub(super) fn is_late(node: &Expr) -> bool {
    node.is_window() || is_fill(node)
}

fn is_aggregate(node: &Expr) -> bool {
    node.as_function().is_some_and(|function| AGGREGATES.contains(&function.call.lower_name().as_str()))
}

fn truth(flag: &Expr) -> Option<bool> {
    let literal = without_casts(flag).as_literal()?;
    match (&literal.kind, literal.text.to_ascii_lowercase().as_str()) {
        (LiteralKind::Boolean | LiteralKind::String, "true" | "t") => Some(true),
        (LiteralKind::Boolean | LiteralKind::String, "false" | "f") => Some(false),
        _ => None,
    }
}

/// The position of an expression in a list, to which it is added if it is new.
fn position_in(all: &mut Vec<Expr>, value: &Expr, relations: &Relations) -> usize {
    all.iter().position(|known| relations.are_same(known, value)).unwrap_or_else(|| {
        all.push(value.unnamed());
        all.len() - 1
    })
}
