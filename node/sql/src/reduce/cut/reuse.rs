//! Reuses the groups of an earlier query for the stores, if coarser groups can be computed from them. `SELECT a, sum(b)
//! / (SELECT sum(b) FROM t) FROM t GROUP BY a` needs the sum of each group, and the total can be computed from these.

use std::collections::BTreeMap;

use super::Step;
use crate::ast::{Expr, Select, Visit};
use crate::node::reference;
use crate::plan::Destination;
use crate::tree::Tree;

/// Rewrites the rest of a query to read the groups of an earlier step. Returns it with the name of that step's table.
/// `stores` is the query that the stores would run otherwise. None if no earlier step has the required groups.
pub(super) fn reuse_groups(steps: &[Step], stores: &Tree, rest: &Select) -> Option<(Select, String)> {
    let own = stores.query().as_select()?;
    // For `GROUP BY ()`, each store returns a row even if it has no rows. Subqueries use names of their own.
    let needs_row = own.group_by.is_empty() && !rest.group_sets.is_empty();
    // A value may be in several of the finer groups.
    let counts_distinct = own.items.iter().filter_map(Expr::as_call).any(|call| call.distinct);
    if needs_row || counts_distinct || rest.has(Expr::is_subquery) {
        return None;
    }
    let (names, table) =
        steps.iter().filter(|(sent, _)| sent.destination == Destination::Process).find_map(|(sent, query)| {
            let names = renamed(own, query.query().as_select()?)?;
            Some((names, sent.table.name.clone()))
        })?;
    let mut rest = rest.clone();
    rest.visit_exprs(|part| {
        if let Some(finer) = part.unqualified_name().and_then(|name| names.get(name)) {
            *part = reference(finer).named(&part.alias);
        }
    });
    Some((rest, table))
}

/// Maps the column names of `own` to those of `finer`. None if `finer` groups other rows, or lacks a column. Both
/// queries come from [`crate::reduce::group`], so their columns are the expressions that they group by, and aggregates
/// whose parts can be merged.
fn renamed(own: &Select, finer: &Select) -> Option<BTreeMap<String, String>> {
    let rows =
        |query: &Select| Select { items: Vec::new(), group_by: Vec::new(), group_sets: Vec::new(), ..query.clone() };
    if rows(own) != rows(finer) {
        return None;
    }
    let name = |item: &Expr| {
        let same = finer.items.iter().find(|other| other.kind == item.kind)?;
        Some((item.alias.clone(), same.alias.clone()))
    };
    own.items.iter().map(name).collect()
}
