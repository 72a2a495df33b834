//! Has the query process merge the stores' groups once, where a statement repeats a subquery.
//!
//! DuckDB finds such copies only over tables of its own, and the process reads the answers through views.

use raftduck_model::table::Table;

use super::Splitter;
use crate::ast::{Expr, Query, Select, TableKind, TableRef, Visit, WithBody, WithClause};
use crate::node::table;
use crate::reduce::inline::is_repeatable;
use crate::tree::Tree;

impl Splitter<'_, '_> {
    /// Moves each repeated merge into a WITH clause.
    pub(super) fn share_merges(&mut self, statement: &mut Tree) {
        if !matches!(statement.query(), Query::Select(_) | Query::SetOperation(_)) {
            return;
        }
        let mut merges: Vec<Select> = statement.relations().filter_map(|it| merge_of(it, &self.answers)).collect();
        let mut clauses = Vec::new();
        while let Some(merge) = merges.pop() {
            if merges.extract_if(.., |other| *other == merge).count() == 0 {
                continue;
            }
            let name = self.table_refs.unused_name("merged");
            self.table_refs.reserve_name(&name);
            statement.visit_relations(|relation| {
                if merge_of(relation, &self.answers).as_ref() == Some(&merge)
                    && let TableKind::Base(mut shared) = table(&name).kind
                {
                    shared.column_aliases = relation.column_aliases().to_vec();
                    relation.kind = TableKind::Base(shared);
                }
            });
            let body = WithBody { query: merge.into(), ..WithBody::default() };
            clauses.push(WithClause { name, body, ..WithClause::default() });
        }
        clauses.extend(statement.query_mut().replace_with_clauses(Vec::new()));
        statement.query_mut().replace_with_clauses(clauses);
    }
}

/// The relation's query without the alias of its table, if it groups one of `answers` and depends on nothing else.
fn merge_of(relation: &TableRef, answers: &[Table]) -> Option<Select> {
    let TableKind::Subquery(derived) = &relation.kind else { return None };
    let query = derived.statement.query.as_select().filter(|query| !query.group_by.is_empty())?;
    let read = answers.iter().find(|read| query.from.table_name() == Some(&read.name))?;
    let is_own = |part: &Expr| !part.is_column() || part.unqualified_name().is_some_and(|it| read.column(it).is_some());
    let is_closed = query.exprs().all(is_own) && !query.has(Expr::is_subquery) && is_repeatable(query);
    (is_closed && !relation.alias.is_empty()).then(|| Select { from: table(&read.name), ..query.clone() })
}
