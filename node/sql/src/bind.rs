//! Replaces parameters and the current time with constants.

use crate::ast::{Call, Expr, ExprKind, LiteralKind, NodeMut, Select, Visit};
use crate::check::StatementInfo;
use crate::clock::{Clock, clock_name, from_now};
use crate::node::{cast, cast_to, constant, function};
use crate::params::{BindError, Params, Value, type_named};
use crate::tree::Tree;

mod hours;
mod names;
mod offset;
mod time_bounds;

pub use hours::truncates_to_hours;
pub use names::{name, unnamed_expressions};
pub(crate) use time_bounds::has_lower_bound;

/// Replaces the statement's parameters with `params`, and `now()` and similar functions with `clock`.
pub fn bind(tree: &mut Tree, facts: &StatementInfo, clock: Clock, params: &Params) -> Result<(), BindError> {
    if let Some(name) = facts.parameters.iter().find(|name| !params.0.contains_key(*name)) {
        return Err(BindError::Missing(name.clone()));
    }
    if let Some(name) = params.0.keys().find(|name| !facts.parameters.contains(*name)) {
        return Err(BindError::Unused(name.clone()));
    }
    let converts_time_zone = tree.has(converts_time_zone);
    tree.visit_selects(|select| keep_names(select, facts));
    Binder { facts, clock, params, converts_time_zone }.visit(tree.roots_mut(), converts_time_zone);
    // In another zone, a TIMESTAMP is not known to mean UTC.
    if clock.offset.is_none() {
        offset::to_utc(tree, facts)?;
    } else {
        hours::separate(tree, facts);
    }
    time_bounds::add(tree, facts, clock.offset.is_some());
    tree.0.parameters.clear();
    Ok(())
}

struct Binder<'a> {
    facts: &'a StatementInfo,
    clock: Clock,
    params: &'a Params,
    /// Whether the statement converts a time to some time zone. If so, the current time gets a time zone too, as in
    /// DuckDB, because a TIMESTAMP would be read as local time there. Otherwise it is a TIMESTAMP, since tables and
    /// answers of stores have no other type.
    converts_time_zone: bool,
}

impl Binder<'_> {
    fn visit(&self, nodes: Vec<NodeMut<'_>>, zoned: bool) {
        for node in nodes {
            let NodeMut::Expr(expr) = node else {
                self.visit(node.into_children(), zoned);
                continue;
            };
            let within = self.is_zoned_within(expr, zoned);
            self.visit(expr.kind.roots_mut(), within);
            self.relative_to_now(expr, zoned);
            if let Some(constant) = self.replacement(expr, zoned) {
                *expr = constant.named(&expr.alias);
            }
        }
    }

    /// Whether the current time gets a time zone within a node. A comparison has the same result without one, and then
    /// does not have to convert the TIMESTAMP of each row, which takes many times as long.
    fn is_zoned_within(&self, node: &Expr, zoned: bool) -> bool {
        let keeps_timestamp = |call: &Call| offset::KEEPS_TIMESTAMP.contains(&call.name.as_str());
        match &node.kind {
            ExprKind::Comparison(_) | ExprKind::Between(_) => false,
            ExprKind::Function(function) if !converts_time_zone(node) && keeps_timestamp(&function.call) => zoned,
            _ => self.converts_time_zone,
        }
    }

    /// The constant that replaces a parameter or a function for the current time.
    fn replacement(&self, node: &Expr, zoned: bool) -> Option<Expr> {
        match &node.kind {
            ExprKind::Parameter(parameter) => self.params.0.get(&parameter.name.to_ascii_lowercase()).map(value_of),
            _ => self.clock.reading(&clock_name(node, &self.facts.defined)?, zoned),
        }
    }

    /// `age(x)` is relative to today, and `ago(i)` to now. This adds that time as an argument.
    fn relative_to_now(&self, node: &mut Expr, zoned: bool) {
        let Some((name, clock)) = from_now(node) else { return };
        let Some(constant) = self.clock.reading(clock, zoned) else { return };
        let ExprKind::Function(function) = &mut node.kind else { return };
        function.call.arguments.insert(0, constant.into());
        function.call.rename(name);
        function.is_operator = name == "-";
    }
}

/// Whether a function converts a time to a time zone, as `AT TIME ZONE` does.
fn converts_time_zone(node: &Expr) -> bool {
    let call = node.as_call().map(|call| (call.name.as_str(), call.arguments.len()));
    matches!(call, Some(("timezone", 2) | ("time_bucket", 3)))
}

/// DuckDB names a result column after its expression. This keeps the names that the user wrote.
fn keep_names(select: &mut Select, facts: &StatementInfo) {
    for item in select.items.iter_mut().filter(|item| item.alias.is_empty()) {
        item.alias = result_name(item, facts).unwrap_or_default();
    }
}

/// The name that DuckDB gives to a result column for a node that a constant replaces. None for other nodes.
fn result_name(node: &Expr, facts: &StatementInfo) -> Option<String> {
    match &node.kind {
        ExprKind::Parameter(parameter) => Some(format!("${}", parameter.name)),
        ExprKind::Function(function) => clock_name(node, &facts.defined).map(|_| format!("{}()", function.call.name)),
        _ => clock_name(node, &facts.defined).map(|_| node.column_name().to_owned()),
    }
}

fn value_of(value: &Value) -> Expr {
    match value.cast.as_deref().and_then(type_named) {
        Some(kind) => cast_to(constant_of(value), kind),
        None => constant_of(value),
    }
}

/// A parameter's value as an expression. Since a NUL would end DuckDB's string constant, such a text becomes
/// `decode('a\x00b'::BLOB)`.
fn constant_of(Value { kind, text: content, .. }: &Value) -> Expr {
    if !content.contains('\0') {
        return constant(kind.clone(), content);
    }
    let escaped = |byte: u8| match byte {
        b' '..=b'~' if byte != b'\\' => char::from(byte).to_string(),
        byte => format!("\\x{byte:02X}"),
    };
    let escaped: String = content.bytes().map(escaped).collect();
    function("decode", vec![cast(constant(LiteralKind::String, &escaped), "BLOB")])
}

#[cfg(test)]
mod tests;
