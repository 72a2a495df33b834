//! Infers the types of parameters from the expressions beside them.
//!
//! DuckDB tells the types of all of a statement's parameters or of none, and none for as little as `n + $1`. So it is
//! asked for the types of their neighbours instead.

use crate::ast::{
    Expr, ExprKind, GroupMode, LiteralKind, Modifier, Op, Query, SubqueryKind, TableKind, TableRef, Visit,
};
use crate::node::{cast, cast_to, constant, function, select, statement};
use crate::params::type_named;
use crate::tree::Tree;

/// Each probe is planned, so the parameters of further subqueries get no type.
const MAX_PROBES: usize = 16;
/// The limit of the nodes that are copied for one SELECT.
const MAX_COPIED_NODES: usize = 20_000;

/// A query whose columns have the types of parameters.
pub struct Probe {
    pub query: Tree,
    pub uses: Vec<ParameterUse>,
}

pub struct ParameterUse {
    pub name: String,
    /// The column of the probe.
    pub column: usize,
    /// It is an operand of arithmetic, so it has the column's type only if that is a number.
    pub is_operand: bool,
}

/// Returns a probe for each SELECT whose parameters have neighbours. Its own parameters are NULL. Those with a
/// `declared` type count as neighbours.
pub fn probes(tree: &Tree, declared: &[Option<String>]) -> Vec<Probe> {
    let mut tree = tree.clone();
    tree.visit_exprs(|expr| {
        let kind = parameter(expr).and_then(|name| declared.get(name.parse::<usize>().ok()?.checked_sub(1)?)?.as_ref());
        if let Some(kind) = kind.and_then(|kind| type_named(kind)) {
            *expr = cast_to(null(), kind).named(&expr.alias);
        }
    });
    let probe = |query: &Query| {
        let mut found = Neighbours::default();
        let mut left: Vec<&Expr> = query.as_select().map(|select| select.root_exprs().collect()).unwrap_or_default();
        let from = query.as_select().map(|select| &select.from);
        let mut relations: Vec<&TableRef> = from.into_iter().collect();
        // The cells of one column, in VALUES or in the parts of a UNION.
        let mut tables: Vec<Vec<&[Expr]>> = Vec::new();
        if let Query::SetOperation(set) = query {
            tables.push(set.parts.iter().map(Query::items).collect());
        }
        while let Some(relation) = relations.pop() {
            if let TableKind::Values(values) = &relation.kind {
                tables.push(values.rows.iter().map(Vec::as_slice).collect());
            }
            left.extend(relation.kind.root_exprs());
            relations.extend(relation.as_join().into_iter().flat_map(|join| join.sides()));
        }
        while let Some(expr) = left.pop() {
            found.visit(expr);
            left.extend(expr.kind.root_exprs());
        }
        for rows in tables {
            for column in 0..rows.first().map_or(0, |row| row.len()) {
                let cells = rows.iter().filter_map(|row| row.get(column));
                found.alike(cells.filter(|cell| !cell.has(Expr::is_column)), false);
            }
        }
        for limit in query.modifiers().iter().filter(|modifier| matches!(modifier, Modifier::Limit(_))) {
            found.add(limit.root_exprs(), &cast(null(), "BIGINT"), false);
        }
        if found.uses.is_empty() {
            return None;
        }
        let mut probe = select(found.items, from.cloned().unwrap_or_default());
        // So that aggregates may stand beside columns.
        probe.group_mode = GroupMode::All;
        probe.with.clauses = tree.query().with_clauses().to_vec();
        let mut query = statement(probe);
        query.visit_exprs(|expr| {
            if parameter(expr).is_some() {
                *expr = null().named(&expr.alias);
            }
        });
        Some(Probe { query, uses: found.uses })
    };
    tree.queries().filter_map(probe).take(MAX_PROBES).collect()
}

/// The parameter's name, if the expression is one.
pub fn parameter(expr: &Expr) -> Option<&str> {
    if let ExprKind::Parameter(parameter) = &expr.kind { Some(&parameter.name) } else { None }
}

fn null() -> Expr {
    constant(LiteralKind::Null, "")
}

#[derive(Default)]
struct Neighbours {
    items: Vec<Expr>,
    uses: Vec<ParameterUse>,
    nodes: usize,
}

impl Neighbours {
    fn visit(&mut self, expr: &Expr) {
        match &expr.kind {
            ExprKind::Cast(cast) => self.add([&cast.child], &cast_to(null(), cast.to.clone()), false),
            ExprKind::Comparison(_) | ExprKind::Between(_) => self.alike(expr.kind.root_exprs(), false),
            ExprKind::Operator(operator) if matches!(operator.op, Op::In | Op::Coalesce) => {
                self.alike(operator.children.iter(), false);
            }
            ExprKind::Conjunction(all) => self.add(&all.children, &cast(null(), "BOOLEAN"), false),
            ExprKind::Case(case) => self.alike(case.results(), false),
            ExprKind::Function(called) => match called.call.lower_name().as_str() {
                "+" | "-" | "*" | "/" | "//" | "%" => self.alike(called.call.values(), true),
                "greatest" | "least" | "nullif" | "ifnull" => self.alike(called.call.values(), false),
                "range" | "generate_series" if called.call.arguments.len() < 3 => {
                    self.add(called.call.values(), &cast(null(), "BIGINT"), false)
                }
                _ => {}
            },
            // `a = ANY($1)` is parsed as `a = ANY(SELECT unnest($1))`.
            ExprKind::Subquery(any) if any.kind == SubqueryKind::Any => {
                if let (Some(value), [item]) = (&any.child, any.query().items())
                    && let Some(call) = item.as_call().filter(|call| call.lower_name() == "unnest")
                {
                    let lists = call.values().flat_map(|list| match &list.kind {
                        ExprKind::Operator(operator) if operator.op == Op::Coalesce => operator.children.as_slice(),
                        _ => std::slice::from_ref(list),
                    });
                    self.add(lists, &function("list_value", vec![value.clone()]), false);
                }
            }
            _ => {}
        }
    }

    /// The parameters among the expressions have the type of the first other one.
    fn alike<'a>(&mut self, all: impl Iterator<Item = &'a Expr>, is_operand: bool) {
        let (parameters, others): (Vec<_>, Vec<_>) = all.partition(|expr| parameter(expr).is_some());
        let is_null =
            |expr: &Expr| matches!(&expr.kind, ExprKind::Constant(value) if value.literal.kind == LiteralKind::Null);
        // The type of a column says more than that of a constant.
        if let Some(other) =
            others.into_iter().filter(|other| !is_null(other)).min_by_key(|it| !it.has(Expr::is_column))
        {
            self.add(parameters, other, is_operand);
        }
    }

    fn add<'a>(&mut self, candidates: impl IntoIterator<Item = &'a Expr>, like: &Expr, is_operand: bool) {
        let mut names = candidates.into_iter().filter_map(parameter).peekable();
        if names.peek().is_some() && self.nodes < MAX_COPIED_NODES {
            let column = self.items.len();
            self.uses.extend(names.map(|name| ParameterUse { name: name.to_owned(), column, is_operand }));
            self.nodes += like.nodes().count();
            self.items.push(like.unnamed());
        }
    }
}
