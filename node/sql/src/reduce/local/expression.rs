//! Checks whether a store has all rows that expressions and their subqueries read.

use super::{LocalChecker, plain_select};
use crate::ast::{Expr, ExprKind, Function, Subquery, Visit};
use crate::reduce::merge::is_aggregate;
use crate::reduce::scope::Resolved;
use crate::reduce::source::is_deterministic;
use crate::sketches;

impl<'a> LocalChecker<'a> {
    /// Checks the expressions of a clause.
    pub(super) fn expressions(&mut self, clause: &'a impl Visit) -> Result<(), String> {
        clause.root_exprs().try_for_each(|value| self.expression(value, false))
    }

    /// Checks an expression. `may_be_null`: whether its value may be NULL instead of false.
    pub(super) fn expression(&mut self, value: &'a Expr, may_be_null: bool) -> Result<(), String> {
        match &value.kind {
            ExprKind::Column(column) => {
                let found =
                    self.scopes.iter().rev().map(|scope| scope.find(value)).find(|found| *found != Resolved::NotFound);
                return match found {
                    None | Some(Resolved::Ambiguous) => {
                        Err(format!("it is not clear what {} is", column.names.join(".")))
                    }
                    Some(_) => Ok(()),
                };
            }
            ExprKind::Subquery(subquery) => return self.subquery(subquery, may_be_null),
            ExprKind::Function(function) if !is_deterministic(&function.call) => {
                return Err(format!(
                    "{} may not run on stores, or returns a different value each time",
                    function.call.name
                ));
            }
            // Such an aggregate combines all rows of the outer query, which may contain no other sign of grouping.
            ExprKind::Function(function) if self.is_outer_aggregate(function) => {
                return Err(format!("{} in a subquery aggregates rows of the outer query", function.call.name));
            }
            ExprKind::Window(window) if sketches::is_window(value) => {
                return Err(format!("{} with OVER may not run on stores", window.call.name));
            }
            ExprKind::Function(_) | ExprKind::Window(_) => {}
            _ if value.is_builtin() || value.is_json_path() => {}
            other => return Err(format!("it has {} in an expression", other.word().to_ascii_lowercase())),
        }
        let may_be_null = may_be_null && matches!(value.kind, ExprKind::Conjunction(_));
        value.operands().try_for_each(|part| self.expression(part, may_be_null))
    }

    /// Whether a call in a subquery is an aggregate of an outer query: it reads columns, but none of the subquery.
    fn is_outer_aggregate(&self, function: &Function) -> bool {
        let Some((own, [_, ..])) = self.scopes.split_last() else { return false };
        is_aggregate(&function.call.name)
            && function.has_outside_subqueries(Expr::is_column)
            && !function.has_outside_subqueries(|part| part.is_column() && own.find(part) != Resolved::NotFound)
    }

    /// Checks a subquery in an expression, which may be correlated.
    fn subquery(&mut self, value: &'a Subquery, may_be_null: bool) -> Result<(), String> {
        self.expressions(&value.child)?;
        let query = plain_select(value.query())?;
        let (equal, outer) = (self.equal.len(), self.outer_columns.clone());
        let (clauses, own_copies) = (self.clauses.len(), self.own_copies);
        let child = value.child.as_ref().and_then(|child| self.column_for(child));
        let child = child.filter(|child| self.any_equal(&[*child], &outer, &[]));
        let partitioning = self.rows(query)?;
        self.output(query)?;
        match &partitioning {
            None => self.check_replicated(query, own_copies)?,
            // Its rows are colocated with the outer row.
            Some(partitioning) if self.any_equal(&partitioning.columns, &outer, &[]) => {}
            // In `column IN (SELECT column …)`, both are partitioning columns, so equal values are colocated. But
            // another store may have a NULL, which would make the result NULL instead of false.
            Some(partitioning) => {
                let item = query.items.first();
                let item = item.filter(|item| self.is_partitioning_column(item, partitioning));
                let colocated_pair = child.and_then(|child| self.colocated_pair([child, self.column_for(item?)?]));
                if !(value.is_in() && may_be_null && colocated_pair.is_some()) {
                    return Err(format!("a subquery needs rows of {} from other partitions", partitioning.name));
                }
                let columns = self.columns(query)?;
                self.check_partitioned(query, &columns, partitioning)?;
            }
        }
        self.scopes.pop();
        self.equal.truncate(equal);
        self.clauses.truncate(clauses);
        self.outer_columns = outer;
        Ok(())
    }
}
