//! Builds nodes of a syntax tree, in the form that DuckDB's parser gives them.

use crate::ast::{
    Argument, BaseTable, Cast, ColumnRef, CompareOp, Comparison, Conjunction, Constant, DerivedTable, Distinct, Expr,
    Function, Limit, Literal, LiteralKind, LogicalOp, Modifier, Op, Operator, QualifiedName, Query, Select, Statement,
    Subquery, SubqueryKind, TableKind, TableRef, TypeName,
};
use crate::tree::Tree;

/// A query with these items and this FROM clause.
pub(crate) fn select(items: Vec<Expr>, from: TableRef) -> Select {
    Select { items, from, ..Select::default() }
}

/// The modifier DISTINCT of a query.
pub(crate) fn distinct() -> Modifier {
    Distinct::default().into()
}

/// The modifier `LIMIT rows OFFSET offset` of a query.
pub(crate) fn limit(rows: Option<usize>, offset: Option<usize>) -> Modifier {
    Limit { count: rows.map(integer), offset: offset.map(integer), ..Limit::default() }.into()
}

/// A statement that consists of a query.
pub(crate) fn statement(query: impl Into<Query>) -> Tree {
    Tree(Statement::of(query))
}

/// A table in a FROM clause.
pub(crate) fn table(name: &str) -> TableRef {
    TableRef::new(BaseTable { name: name.to_owned(), qualified_name: QualifiedName::of(name), ..BaseTable::default() })
}

/// Renames a table in a FROM clause. If it has no alias, its old name becomes the alias, so that the rest of the
/// statement still finds it.
pub(crate) fn rename_table(node: &mut TableRef, name: &str) {
    let TableKind::Base(table) = &mut node.kind else { return };
    if table.name.eq_ignore_ascii_case(name) {
        return;
    }
    let old = std::mem::replace(&mut table.name, name.to_owned());
    if node.alias.is_empty() {
        node.alias = old;
    }
    // An alias that equals the name is superfluous, unless names of columns follow it: `t(a)` would be a function.
    if node.alias.eq_ignore_ascii_case(name) && table.column_aliases.is_empty() {
        node.alias.clear();
    }
    table.schema.clear();
    table.catalog.clear();
    table.qualified_name = QualifiedName::of(name);
}

/// A subquery in a FROM clause, with an alias and column names.
pub(crate) fn subquery(query: impl Into<Query>, alias: &str, column_aliases: Vec<String>) -> TableRef {
    let derived = DerivedTable { column_aliases, statement: Statement::of(query), ..DerivedTable::default() };
    TableRef { alias: alias.to_owned(), ..TableRef::new(derived) }
}

/// A reference to a column by its unqualified name.
pub(crate) fn reference(column: &str) -> Expr {
    Expr::new(ColumnRef { names: vec![column.to_owned()], ..ColumnRef::default() })
}

/// The reference `relation.column`.
pub(crate) fn qualified_reference(relation: &str, column: &str) -> Expr {
    Expr::new(ColumnRef { names: vec![relation.to_owned(), column.to_owned()], ..ColumnRef::default() })
}

/// A constant of a kind that DuckDB's parser knows.
pub(crate) fn constant(kind: LiteralKind, text: &str) -> Expr {
    let literal = Literal { kind, text: text.to_owned(), ..Literal::default() };
    Expr::new(Constant { literal, ..Constant::default() })
}

/// An integer literal. In ORDER BY, it is the number of a result column.
pub(crate) fn integer(number: usize) -> Expr {
    constant(LiteralKind::Integer, &number.to_string())
}

/// An operator with an expression class of its own, such as `COALESCE`.
pub(crate) fn operator(op: Op, children: Vec<Expr>) -> Expr {
    Expr::new(Operator { op, children, ..Operator::default() })
}

pub(crate) fn comparison(left: Expr, op: CompareOp, right: Expr) -> Expr {
    Expr::new(Comparison { left, op, right, ..Comparison::default() })
}

/// The condition `value IN (query)`.
pub(crate) fn is_in(value: Expr, query: Select) -> Expr {
    let (child, statement) = (Some(value), Statement::of(query));
    Expr::new(Subquery { child, op: CompareOp::Equal, kind: SubqueryKind::Any, statement, ..Subquery::default() })
}

/// Combines conditions with AND. None if there are none.
pub(crate) fn conjunction(mut conditions: Vec<Expr>) -> Option<Expr> {
    match conditions.len() {
        0 | 1 => conditions.pop(),
        _ => Some(Expr::new(Conjunction { op: LogicalOp::And, children: conditions, ..Conjunction::default() })),
    }
}

/// Combines conditions with OR.
pub(crate) fn disjunction(conditions: Vec<Expr>) -> Expr {
    Expr::new(Conjunction { op: LogicalOp::Or, children: conditions, ..Conjunction::default() })
}

/// A cast to the type with this name.
pub(crate) fn cast(child: Expr, kind: &str) -> Expr {
    cast_to(child, type_node(kind, Vec::new()))
}

/// A cast to a type from [`type_node`].
pub(crate) fn cast_to(child: Expr, to: Expr) -> Expr {
    Expr::new(Cast { child, to, ..Cast::default() })
}

/// A type with this name, which may contain other types.
pub(crate) fn type_node(kind: &str, children: Vec<Expr>) -> Expr {
    let (name, qualified_name) = (kind.to_owned(), QualifiedName::of(kind));
    Expr::new(TypeName { name, qualified_name, children, ..TypeName::default() })
}

/// A call of a function or of an operator.
pub(crate) fn function(name: &str, arguments: Vec<Expr>) -> Expr {
    let is_operator = !name.starts_with(|first: char| first.is_ascii_alphabetic());
    let mut function = Function { is_operator, ..Function::default() };
    function.call.rename(name);
    Expr::new(with_arguments(function, arguments))
}

pub(crate) fn with_arguments(mut function: Function, arguments: Vec<Expr>) -> Function {
    function.call.arguments = arguments.into_iter().map(Argument::from).collect();
    function
}
