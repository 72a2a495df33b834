//! Finds out what an expression is.

use super::{
    Call, CompareOp, Expr, ExprKind, Function, LambdaSyntax, Literal, LiteralKind, Op, Star, Subquery, TypeName, Window,
};
use crate::ast::Visit;

impl Expr {
    /// The expressions directly within this one. Those in the query of a subquery are not among them.
    pub(crate) fn operands(&self) -> impl Iterator<Item = &Self> {
        self.kind.root_exprs()
    }

    pub(crate) fn operands_mut(&mut self) -> impl Iterator<Item = &mut Self> {
        self.kind.root_exprs_mut()
    }

    /// A call, with or without OVER.
    pub fn as_call(&self) -> Option<&Call> {
        match &self.kind {
            ExprKind::Function(function) => Some(&function.call),
            ExprKind::Window(window) => Some(&window.call),
            _ => None,
        }
    }

    pub(crate) fn as_call_mut(&mut self) -> Option<&mut Call> {
        match &mut self.kind {
            ExprKind::Function(function) => Some(&mut function.call),
            ExprKind::Window(window) => Some(&mut window.call),
            _ => None,
        }
    }

    pub(crate) fn as_function(&self) -> Option<&Function> {
        if let ExprKind::Function(function) = &self.kind { Some(function) } else { None }
    }

    pub(crate) fn as_window(&self) -> Option<&Window> {
        if let ExprKind::Window(window) = &self.kind { Some(window) } else { None }
    }

    pub(crate) fn as_literal(&self) -> Option<&Literal> {
        if let ExprKind::Constant(constant) = &self.kind { Some(&constant.literal) } else { None }
    }

    pub(crate) fn as_star(&self) -> Option<&Star> {
        if let ExprKind::Star(star) = &self.kind { Some(star) } else { None }
    }

    pub(crate) fn as_subquery(&self) -> Option<&Subquery> {
        if let ExprKind::Subquery(subquery) = &self.kind { Some(subquery) } else { None }
    }

    pub(crate) fn as_type(&self) -> Option<&TypeName> {
        if let ExprKind::Type(name) = &self.kind { Some(name) } else { None }
    }

    /// The two sides of `left = right`.
    pub(crate) fn as_equality(&self) -> Option<[&Self; 2]> {
        match &self.kind {
            ExprKind::Comparison(sides) if sides.op == CompareOp::Equal => Some([&sides.left, &sides.right]),
            _ => None,
        }
    }

    /// Which [`ExprKind::Operator`] it is.
    pub(crate) fn op(&self) -> Option<&Op> {
        if let ExprKind::Operator(operator) = &self.kind { Some(&operator.op) } else { None }
    }

    pub(crate) fn is_column(&self) -> bool {
        matches!(self.kind, ExprKind::Column(_))
    }

    pub(crate) fn is_constant(&self) -> bool {
        matches!(self.kind, ExprKind::Constant(_))
    }

    pub(crate) fn is_parameter(&self) -> bool {
        matches!(self.kind, ExprKind::Parameter(_))
    }

    pub(crate) fn is_star(&self) -> bool {
        matches!(self.kind, ExprKind::Star(_))
    }

    pub(crate) fn is_subquery(&self) -> bool {
        matches!(self.kind, ExprKind::Subquery(_))
    }

    pub(crate) fn is_window(&self) -> bool {
        matches!(self.kind, ExprKind::Window(_))
    }

    /// Whether it reads columns without naming them.
    pub(crate) fn is_nameless(&self) -> bool {
        matches!(self.kind, ExprKind::Star(_) | ExprKind::Positional(_))
    }

    /// Whether it is built into SQL, and its value depends on nothing but its operands.
    pub(crate) fn is_builtin(&self) -> bool {
        use ExprKind::{Between, Case, Cast, Comparison, Conjunction, Constant, Operator, Type};
        matches!(
            self.kind,
            Between(_) | Case(_) | Cast(_) | Comparison(_) | Conjunction(_) | Constant(_) | Operator(_) | Type(_)
        )
    }

    /// Whether it is a call of this function.
    pub(crate) fn calls(&self, name: &str) -> bool {
        self.as_call().is_some_and(|call| call.name.eq_ignore_ascii_case(name))
    }

    /// Whether it turns list items into rows, or STRUCT fields into columns. Two of these functions are macros for such
    /// calls.
    pub(crate) fn is_unnest(&self) -> bool {
        let name = self.as_call().map(|call| call.name.as_str());
        matches!(name, Some("unnest" | "unlist" | "generate_subscripts" | "regexp_split_to_table"))
    }

    /// Whether this is `json -> path`, which the tree has as a lambda. DuckDB expects real lambdas as `lambda x: …`.
    pub(crate) fn is_json_path(&self) -> bool {
        matches!(&self.kind, ExprKind::Lambda(lambda) if lambda.syntax == LambdaSyntax::Arrow)
    }

    /// The parts of a column's name. Empty if this is not a column.
    pub(crate) fn column_names(&self) -> &[String] {
        if let ExprKind::Column(column) = &self.kind { &column.names } else { &[] }
    }

    /// The last part of a column's name. Empty if this is not a column.
    pub(crate) fn column_name(&self) -> &str {
        self.column_names().last().map_or("", String::as_str)
    }

    /// The name of a column, if it has only one part.
    pub fn unqualified_name(&self) -> Option<&str> {
        if let [name] = self.column_names() { Some(name) } else { None }
    }

    /// The names in this node that may refer to columns, including those in `column.function()`.
    pub(crate) fn possible_columns(&self) -> impl Iterator<Item = &String> {
        self.column_names().iter().chain(self.as_call().into_iter().flat_map(|call| [&call.catalog, &call.schema]))
    }

    /// The name of a selected item: its alias, or that of its column. Empty if only DuckDB knows it.
    pub(crate) fn item_name(&self) -> &str {
        if self.alias.is_empty() { self.column_name() } else { &self.alias }
    }

    /// The text of a constant.
    pub(crate) fn text(&self) -> Option<&str> {
        self.as_literal().map(|literal| literal.text.as_str())
    }

    /// The value of a constant, if it is a whole number.
    pub(crate) fn number(&self) -> Option<usize> {
        self.as_literal().filter(|literal| literal.kind == LiteralKind::Integer)?.text.parse().ok()
    }
}
