//! Finds semi-joins between the tables of a statement. If two tables are joined on a column, a row without a match in
//! the other table is not needed, and does not have to be sent.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ColumnType;
use raftduck_model::table::{Column as TableColumn, Table};

use super::scope::{Column, Relation, Scope, column_in};
use super::source::{RowFilter, conditions, is_natural, may_filter_rows};
use super::table_refs::TableRefs;
use crate::ast::{Expr, Join, Matching, Node, Query, Select, SubqueryKind, TableKind, TableRef, Visit};
use crate::plan::SemiJoin;
use crate::tree::Tree;

/// The semi-joins that follow from the statement's conditions, each with the name of the table whose rows it filters.
/// `answers` are the tables that will contain the stores' answers.
pub(super) fn semi_joins(table_refs: &TableRefs<'_>, answers: &[Table], tree: &Tree) -> Vec<(String, SemiJoin)> {
    let mut search = SemiJoinSearch {
        table_refs,
        answers,
        columns: Vec::new(),
        scopes: Vec::new(),
        found: Vec::new(),
        seen: BTreeSet::new(),
        extremes: BTreeMap::new(),
    };
    search.any(tree.roots());
    let column = |id: usize| search.columns.get(id).and_then(Option::as_ref);
    let meeting = |(own, with): &(usize, usize)| {
        let ((table_ref, own), (table, with)) = (column(*own)?, column(*with)?);
        let are_whole = own.kind.is_integer() && with.kind.is_integer();
        let may = own.kind == with.kind && is_join_key(&own.kind) || are_whole;
        let meeting = SemiJoin { column: own.name.clone(), table: table.clone(), with: with.clone() };
        (may && table_ref != table).then(|| (table_ref.clone(), meeting))
    };
    let mut all = Vec::new();
    for met in search.found.iter().filter_map(meeting) {
        if !all.contains(&met) {
            all.push(met);
        }
    }
    all
}

/// Whether tables are filtered by columns of this type, besides integers.
fn is_join_key(kind: &ColumnType) -> bool {
    matches!(kind, ColumnType::Varchar | ColumnType::Date | ColumnType::Timestamp | ColumnType::Uuid)
}

struct SemiJoinSearch<'a> {
    table_refs: &'a TableRefs<'a>,
    answers: &'a [Table],
    /// For each column id: the table's name in the statement, and its column. None for columns that do not belong to a
    /// table.
    columns: Vec<Option<(String, TableColumn)>>,
    /// The scopes of the surrounding queries. The last one is the innermost.
    scopes: Vec<Scope>,
    /// Pairs of column ids. A row is needed only if the second column contains the first column's value.
    found: Vec<(usize, usize)>,
    /// Queries that were already visited. Visiting them again would double the work at each nesting level.
    seen: BTreeSet<*const Select>,
    /// For each id of a column that is the MAX or MIN of another column: the id of that column.
    extremes: BTreeMap<usize, usize>,
}

impl SemiJoinSearch<'_> {
    /// Visits any part of the statement except a query's FROM clause.
    fn any(&mut self, nodes: Vec<Node<'_>>) {
        for node in nodes {
            match node {
                // This query was already visited together with the condition that contains it.
                Node::Query(Query::Select(query)) if self.seen.remove(&std::ptr::from_ref(&**query)) => {}
                Node::Query(Query::Select(query)) => drop(self.query(query)),
                _ => self.any(node.children()),
            }
        }
    }

    /// Visits a query, and returns its result columns.
    fn query(&mut self, query: &Select) -> Vec<Column> {
        let around = std::mem::take(&mut self.scopes);
        // WITH clauses cannot use names of outer queries.
        self.any(query.with.roots());
        let mut relations = Vec::new();
        self.from(query, &query.from, &mut relations);
        self.scopes = around;
        self.scopes.push(Scope::of(query, relations));

        self.visit_conditions(query, &query.where_clause);
        self.any(query.roots().into_iter().filter(|node| matches!(node, Node::Expr(_))).collect());
        let columns = query.items.iter().map(|item| self.shown(item)).collect();
        self.scopes.pop();
        columns
    }

    /// Finds semi-joins in the conditions of a clause, in the current scope.
    fn visit_conditions(&mut self, query: &Select, clause: &Option<Expr>) {
        for condition in conditions(clause) {
            let Some(sides) = condition.as_equality() else {
                self.is_in(query, condition);
                continue;
            };
            if let [Some(left), Some(right)] = sides.map(|side| self.column_of(side)) {
                self.record(query, left, right, RowFilter::Condition(condition));
                self.record(query, right, left, RowFilter::Condition(condition));
            }
        }
    }

    /// A column that contains the expression's value in one of its rows. The expression may be the column itself, its
    /// MAX or MIN, or a subquery that returns one of these.
    fn column_of(&mut self, value: &Expr) -> Option<usize> {
        let scalar = value.as_subquery().filter(|subquery| subquery.kind == SubqueryKind::Scalar);
        let id = if let Some(inner) = scalar.and_then(|subquery| subquery.query().as_select()) {
            let shown = self.query(inner);
            self.seen.insert(inner);
            let [Column { id, .. }] = shown.as_slice() else { return None };
            *id
        } else {
            column_in(&self.scopes, value)?
        };
        Some(self.extremes.get(&id).copied().unwrap_or(id))
    }

    /// Finds the semi-joins of a condition, if it is `column IN (SELECT …)`.
    fn is_in(&mut self, query: &Select, condition: &Expr) {
        let Some(subquery) = condition.as_subquery().filter(|subquery| subquery.is_in()) else { return };
        let child = subquery.child.as_ref().and_then(|child| column_in(&self.scopes, child));
        let (Some(child), Some(inner)) = (child, subquery.query().as_select()) else { return };
        let shown = self.query(inner);
        self.seen.insert(inner);
        let [Column { id, .. }] = shown.as_slice() else { return };
        self.record(query, child, *id, RowFilter::Condition(condition));
        // The subquery returns each of its rows independently of the others.
        if inner.modifiers.is_empty() && inner.qualify.is_none() {
            self.record(inner, *id, child, RowFilter::Reader);
        }
    }

    /// Records that a query needs only rows whose value in `column` also occurs in the column `with`, because of
    /// `filter`. Nothing is recorded if the query does not read the column's table itself, or needs all of its rows.
    fn record(&mut self, query: &Select, column: usize, with: usize, filter: RowFilter<'_>) {
        let table_ref = self.columns.get(column).and_then(Option::as_ref).map(|(table_ref, _)| table_ref.as_str());
        let pair = (column, with);
        if table_ref.is_some_and(|table_ref| may_filter_rows(query, table_ref, filter)) && !self.found.contains(&pair) {
            self.found.push(pair);
        }
    }

    fn from(&mut self, query: &Select, node: &TableRef, relations: &mut Vec<Relation>) {
        match &node.kind {
            TableKind::Base(base) => {
                let name = &base.name;
                let answers = || self.answers.iter().find(|table| table.name.eq_ignore_ascii_case(name));
                relations.push(match self.table_refs.table(name).or_else(answers) {
                    Some(table) => {
                        let first = self.columns.len();
                        let own = table.columns.iter().map(|column| Some((table.name.clone(), column.clone())));
                        self.columns.extend(own);
                        Relation::of(table, node, first)
                    }
                    None => {
                        Relation { alias: node.exposed_name().to_ascii_lowercase(), columns: Vec::new(), open: true }
                    }
                });
            }
            TableKind::Subquery(derived) => relations.push(self.visit_subquery(node, &derived.statement.query)),
            TableKind::Join(join) => self.join(query, join, relations),
            _ => {
                self.any(node.roots());
                relations.push(Relation {
                    alias: node.exposed_name().to_ascii_lowercase(),
                    columns: Vec::new(),
                    open: true,
                });
            }
        }
    }

    /// Visits a subquery in a FROM clause.
    fn visit_subquery(&mut self, node: &TableRef, query: &Query) -> Relation {
        let mut columns = Vec::new();
        if let Query::Select(query) = query {
            columns = self.query(query);
        } else {
            self.any(query.roots());
        }
        // If two columns have the same name, DuckDB renames the second one. Some items are several columns, and some
        // have names that only DuckDB knows.
        let mut names = BTreeSet::new();
        let are_told_apart = columns.iter().all(|column| column.name.is_empty() || names.insert(&column.name));
        let are_known = are_told_apart && !query.items().has(|part| part.is_nameless() || part.is_unnest());
        if !are_known {
            columns.clear();
        }
        let open = columns.is_empty() || columns.iter().any(|column| column.name.is_empty());
        let mut relation = Relation { alias: node.exposed_name().to_ascii_lowercase(), columns, open };
        relation.renamed(node.column_aliases());
        relation
    }

    /// Visits a join, and adds its relations.
    fn join(&mut self, query: &Select, node: &Join, relations: &mut Vec<Relation>) {
        let (left, right) = (&node.left, &node.right);
        let first = relations.len();
        self.from(query, left, relations);
        let middle = relations.len();
        self.from(query, right, relations);

        let mut both = Scope { relations: relations.split_off(first), ..Scope::default() };
        let has_natural_side = is_natural(left) || is_natural(right);
        let is_natural = has_natural_side || node.matching == Matching::Natural;
        if has_natural_side {
            require_qualified_names(&mut both.relations);
        }
        let mut merged = Vec::new();
        for (name, joined) in both.join_using(node, middle - first) {
            if let Some([left, right]) = joined {
                self.record(query, left, right, RowFilter::Using(node));
                self.record(query, right, left, RowFilter::Using(node));
            }
            if !both.has(&name) {
                merged.push(Column { name, id: self.unknown(), unqualified: true });
            }
        }
        self.scopes.push(both);
        self.visit_conditions(query, &node.condition);
        relations.extend(self.scopes.pop().into_iter().flat_map(|scope| scope.relations));
        if node.is_semi_or_anti() {
            relations.truncate(middle);
        }
        if is_natural {
            require_qualified_names(relations.get_mut(first..).unwrap_or_default());
        }
        if !merged.is_empty() || is_natural {
            relations.push(Relation { alias: String::new(), columns: merged, open: is_natural });
        }
    }

    /// Creates an id for a column that does not belong to a table.
    fn unknown(&mut self) -> usize {
        self.columns.push(None);
        self.columns.len() - 1
    }

    /// The result column for a selected item.
    fn shown(&mut self, item: &Expr) -> Column {
        let scope = self.scopes.last();
        let id = match scope.and_then(|scope| scope.column(item)) {
            Some(id) => id,
            None => {
                let of = match item.as_call().map(|call| call.arguments.as_slice()) {
                    Some([only]) if item.calls("max") || item.calls("min") => {
                        scope.and_then(|scope| scope.column(&only.expr))
                    }
                    _ => None,
                };
                let id = self.unknown();
                self.extremes.extend(of.map(|of| (id, of)));
                id
            }
        };
        Column { name: item.item_name().to_ascii_lowercase(), id, unqualified: true }
    }
}

/// Makes the columns available only with their qualified names.
fn require_qualified_names(relations: &mut [Relation]) {
    relations.iter_mut().flat_map(|relation| &mut relation.columns).for_each(|column| column.unqualified = false);
}
