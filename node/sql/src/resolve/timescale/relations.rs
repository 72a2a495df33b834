//! What the FROM clause of one SELECT tells about the names in it.

use raftduck_model::ColumnType;

use crate::ast::{Expr, ExprKind, Field, LiteralKind, Node, Query, TableRef, Visit};
use crate::resolve::expression::session_keyword;
use crate::resolve::{Environment, Resolver};

#[derive(Default)]
pub(super) struct Relations {
    names: Vec<String>,
    /// The columns that are known to have integers, each after the name of its relation.
    integers: Vec<(String, String)>,
}

impl<E: Environment> Resolver<'_, E> {
    pub(super) fn relations_of(&self, from: &TableRef) -> Relations {
        let (mut found, mut left) = (Relations::default(), vec![from]);
        while let Some(relation) = left.pop() {
            if let Some(join) = relation.as_join() {
                left.extend(join.sides());
                continue;
            }
            let name = relation.exposed_name().to_owned();
            if relation.column_aliases().is_empty()
                && !self.clauses.iter().any(|clause| relation.is_table(clause))
                && let Some(table) = self.tables.values().find(|table| relation.is_table(&table.name))
            {
                let columns = table.columns.iter().filter(|column| is_integer_type(&column.kind));
                found.integers.extend(columns.map(|column| (name.clone(), column.name.clone())));
            }
            found.names.push(name);
        }
        found
    }
}

impl Relations {
    fn has(&self, name: &str) -> bool {
        self.names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }

    /// Whether two expressions differ at most in how they name their columns.
    pub(super) fn are_same(&self, one: &Expr, other: &Expr) -> bool {
        let (names, others) = (one.column_names(), other.column_names());
        if names.is_empty() || others.is_empty() {
            return one.kind.eq_by(&other.kind, &|one, other| self.are_same(one, other));
        }
        let longer = if names.len() > others.len() { names } else { others };
        let qualifier = longer.iter().rev().nth(names.len().min(others.len()));
        names.iter().rev().zip(others.iter().rev()).all(|(one, other)| one.eq_ignore_ascii_case(other))
            && qualifier.is_none_or(|name| self.has(name) || name.eq_ignore_ascii_case("main"))
    }

    /// Whether it is a column that is qualified with one of these relations, unless one of the `inner` ones hides that.
    pub(super) fn qualify(&self, node: &Expr, inner: &[String]) -> bool {
        let is_own = |name: &String| self.has(name) && !inner.iter().any(|own| own.eq_ignore_ascii_case(name));
        node.column_names().iter().rev().skip(1).any(is_own)
    }

    /// Whether a value is the same for all rows. A column of an outer query is, if it is qualified.
    pub(super) fn is_fixed(&self, value: &Expr) -> bool {
        let is_bare = |node: &Expr| node.unqualified_name().is_some_and(|name| session_keyword(name).is_none());
        let inner = relation_names(value);
        !value.has_outside_subqueries(|node| node.is_nameless() || is_bare(node))
            && !value.has(|node| self.qualify(node, &inner))
    }

    /// Whether a call makes buckets of integers. An interval rules that out, since a name may be that of a lambda's
    /// parameter or of an outer column.
    pub(super) fn has_integers(&self, call: &Expr) -> bool {
        call.operands().any(|value| self.is_integer(value)) && !call.operands().any(is_temporal)
    }

    /// Whether a value is known to be an integer.
    fn is_integer(&self, value: &Expr) -> bool {
        match &value.kind {
            ExprKind::Constant(constant) => constant.literal.kind == LiteralKind::Integer,
            ExprKind::Cast(cast) => {
                cast.plain_type().is_some_and(|name| name.parse::<ColumnType>().is_ok_and(|it| is_integer_type(&it)))
            }
            ExprKind::Column(column) => self.integers.iter().any(|(relation, own)| match column.names.as_slice() {
                [name] => name.eq_ignore_ascii_case(own),
                [qualifier, name] => qualifier.eq_ignore_ascii_case(relation) && name.eq_ignore_ascii_case(own),
                _ => false,
            }),
            ExprKind::Function(function) => {
                matches!(function.call.name.as_str(), "+" | "-" | "*" | "//" | "%")
                    && function.call.values().all(|operand| self.is_integer(operand))
            }
            _ => false,
        }
    }
}

/// The names of the relations in the subqueries of a value.
fn relation_names(value: &Expr) -> Vec<String> {
    value.relations().map(|relation| relation.exposed_name().to_owned()).collect()
}

/// The names that may qualify a column in a query's own clauses: the `outer` ones, and those of its relations.
pub(super) fn names_within(query: &Query, outer: &[String]) -> Vec<String> {
    let (mut names, mut left) = (outer.to_vec(), vec![Node::Query(query)]);
    while let Some(node) = left.pop() {
        if let Node::Table(relation) = node {
            names.push(relation.exposed_name().to_owned());
        }
        // The ORDER BY of a UNION sees the relations of its sides.
        let has_sides = matches!(node, Node::Query(Query::SetOperation(_)));
        left.extend(node.children().into_iter().filter(|child| has_sides || matches!(child, Node::Table(_))));
    }
    names
}

/// Whether a value is known to be an interval, a time or a time zone.
fn is_temporal(value: &Expr) -> bool {
    match &value.kind {
        ExprKind::Cast(cast) => cast.plain_type().is_some_and(|name| name.eq_ignore_ascii_case("INTERVAL")),
        // DuckDB's parser makes `to_days(1)` of `INTERVAL 1 DAY`.
        ExprKind::Function(function) => function.call.lower_name().starts_with("to_"),
        ExprKind::Constant(constant) => {
            constant.literal.kind == LiteralKind::String && constant.literal.text.trim().parse::<i64>().is_err()
        }
        _ => false,
    }
}

fn is_integer_type(kind: &ColumnType) -> bool {
    use ColumnType::*;
    matches!(kind, TinyInt | SmallInt | Integer | BigInt | UInteger | UBigInt)
}
