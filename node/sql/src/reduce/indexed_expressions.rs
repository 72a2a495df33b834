//! Finds the expressions of a table's indexes that stores can keep, and has queries read the kept values.

mod rewrite;
mod steps;

use raftduck_model::Table;
use raftduck_model::indexed_expression::{IndexedExpression, Step, Translate};
use raftduck_model::table::{Constraint, ConstraintKind, IndexKey};

pub use self::rewrite::read_indexed_expressions;
use self::steps::{may_have_indexed_expression, steps_of};
use crate::ast::{Expr, ExprKind, Node};
use crate::tree::Tree;

/// Each is a column in a store's file, and is computed for every new row.
const MAX_EXPRESSIONS: usize = 32;

/// The largest parts of the keys of the table's indexes that stores can keep. Of `(props->>'n')::INTEGER`, that is the text.
pub fn indexed_expressions(table: &Table, parse: Translate<'_>) -> Vec<IndexedExpression> {
    let mut all = Vec::new();
    for (constraint, key) in table.constraints.iter().flat_map(|it| expression_keys(it).map(move |key| (it, key))) {
        let tree = parse(&format!("SELECT {}", key.expression)).and_then(|json| Tree::parse(&json).ok());
        let mut left = Vec::from_iter(tree.iter().flat_map(|tree| tree.query().items()));
        while let Some(value) = left.pop() {
            let found = stored_for(value, table, constraint);
            if found.is_empty() {
                left.extend(Node::Expr(value).children().into_iter().filter_map(Node::as_expr));
            }
            for expression in found {
                all.extend((!all.contains(&expression)).then_some(expression));
            }
        }
    }
    all.truncate(MAX_EXPRESSIONS);
    all
}

/// The keys of an index that may have such a part.
pub fn expression_keys(constraint: &Constraint) -> impl Iterator<Item = &IndexKey> {
    let keys = if let ConstraintKind::Index(index) = &constraint.kind { index.keys.as_slice() } else { &[] };
    keys.iter().filter(|key| may_have_indexed_expression(&key.expression))
}

/// Nothing unless all of `value` can be kept.
fn stored_for(value: &Expr, table: &Table, constraint: &Constraint) -> Vec<IndexedExpression> {
    let position = |column: &Expr| {
        let ExprKind::Parameter(parameter) = &column.kind else { return None };
        table.position_of(*constraint.columns.get(parameter.name.parse::<usize>().ok()?.checked_sub(1)?)?)
    };
    let Some((position, steps)) = steps_of(value).and_then(|(column, steps)| Some((position(column)?, steps))) else {
        return Vec::new();
    };
    // PostgreSQL prints the objects in a jsonb with blanks, so its `->>` asks for the field's type too.
    let is_jsonb = table.columns[position].declared.type_name.as_deref() == Some("jsonb");
    let field = match steps.split_last() {
        Some((Step::FieldText(key), path)) if is_jsonb => Some([path, &[Step::Field(key.clone())]].concat()),
        _ => None,
    };
    [steps].into_iter().chain(field).filter_map(|steps| IndexedExpression::new(table, position, steps)).collect()
}
