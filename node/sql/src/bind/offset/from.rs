//! Determines the columns of queries and FROM clauses.

use super::OffsetTexts;
use super::scope::{KnownType, Relation, Scope};
use crate::ast::{
    BaseTable, Expr, Join, Pivot, Query, Select, SetOp, SetOperation, Star, TableKind, TableRef, Values, Visit,
};
use crate::params::BindError;

impl<'a> OffsetTexts<'a> {
    /// Finds the texts in a query, and returns the query's columns.
    pub(super) fn query(&mut self, node: &'a Query, around: &Scope<'a, '_>) -> Result<Relation<'a>, BindError> {
        let mut scope = Scope { around: Some(around), ..Scope::default() };
        for entry in node.with_clauses() {
            let clause = self.query(&entry.body.query, &scope)?;
            scope.clauses.push(clause.renamed(&entry.name, &entry.body.column_aliases));
        }
        match node {
            Query::Select(select) => self.select(select, scope),
            Query::SetOperation(set) => self.union(set, scope),
            Query::Recursive(recursive) => {
                // Its columns have the types of the first part.
                let first = self.query(&recursive.first, &scope)?.renamed(&recursive.name, &recursive.column_aliases);
                scope.clauses.push(first.clone());
                self.query(&recursive.step, &scope)?;
                Ok(first)
            }
            Query::Other(_) => Ok(unknown()),
        }
    }

    fn select(&mut self, node: &'a Select, mut scope: Scope<'a, '_>) -> Result<Relation<'a>, BindError> {
        scope.relations = self.from(&node.from, &scope)?;
        for item in &node.items {
            self.expressions(item, &scope)?;
            if let Some(star) = item.as_star() {
                let shown = self.star(star, &scope);
                scope.answer.open |= shown.open;
                scope.answer.columns.extend(shown.columns);
                continue;
            }
            let kind = self.kind(item);
            scope.answer.add(item.item_name(), kind);
            // A STRUCT becomes several columns.
            scope.answer.open |= !matches!(kind, KnownType::Of(_)) && item.has_outside_subqueries(Expr::is_unnest);
        }
        self.expressions(&node.where_clause, &scope)?;
        self.expressions(&node.group_by, &scope)?;
        self.expressions(&node.having, &scope)?;
        self.expressions(&node.qualify, &scope)?;
        self.expressions(&node.modifiers, &scope)?;
        Ok(scope.answer)
    }

    fn union(&mut self, node: &'a SetOperation, mut scope: Scope<'a, '_>) -> Result<Relation<'a>, BindError> {
        let by_name = node.op == SetOp::UnionByName;
        let mut answer: Option<Relation<'a>> = None;
        for query in &node.parts {
            let columns = self.query(query, &scope)?;
            answer = Some(match answer {
                Some(others) => others.union_with(columns, by_name),
                None => columns,
            });
        }
        scope.answer = answer.unwrap_or_default();
        self.expressions(&node.modifiers, &scope)?;
        Ok(scope.answer)
    }

    /// The columns that a star selects.
    fn star(&self, star: &'a Star, scope: &Scope<'a, '_>) -> Relation<'a> {
        let of = &star.relation;
        let is_shown = |relation: &&Relation<'a>| of.is_empty() || relation.name.eq_ignore_ascii_case(of);
        let relations: Vec<&Relation<'a>> = scope.relations.iter().filter(is_shown).collect();
        let is_changed = !star.qualified_exclude.is_empty() || !star.rename.is_empty();
        if relations.is_empty() || is_changed || star.is_columns || star.pattern.is_some() {
            return unknown();
        }
        let mut shown = Relation { open: relations.iter().any(|relation| relation.open), ..Relation::default() };
        for column in relations.iter().flat_map(|relation| &relation.columns) {
            let is_it = |name: &String| name.eq_ignore_ascii_case(column.name);
            let kind = if of.is_empty() { column.unqualified } else { Some(column.kind) };
            let Some(kind) = kind.filter(|_| !star.exclude.iter().any(is_it)) else { continue };
            let other = star.replace.iter().find(|entry| is_it(&entry.column));
            shown.add(column.name, other.map_or(kind, |entry| self.kind(&entry.expr)));
        }
        shown
    }

    fn from(&mut self, node: &'a TableRef, scope: &Scope<'a, '_>) -> Result<Vec<Relation<'a>>, BindError> {
        let relation = match &node.kind {
            TableKind::Empty(_) => return Ok(Vec::new()),
            TableKind::Join(join) => return self.join(join, scope),
            TableKind::Base(table) => self.table(table, scope),
            TableKind::Subquery(derived) => self.query(&derived.statement.query, scope)?,
            TableKind::Values(values) => self.rows(values, scope)?,
            TableKind::Pivot(pivot) => self.pivot(pivot, scope)?,
            TableKind::Function(call) => self.expressions(&call.function, scope).map(|()| unknown())?,
            TableKind::Show(show) => {
                if let Some(query) = &show.query {
                    self.query(query, scope)?;
                }
                unknown()
            }
            TableKind::Other(_) => unknown(),
        };
        Ok(vec![relation.renamed(node.exposed_name(), node.column_aliases())])
    }

    fn join(&mut self, node: &'a Join, scope: &Scope<'a, '_>) -> Result<Vec<Relation<'a>>, BindError> {
        let relations = self.from(&node.left, scope)?;
        let left = relations.len();
        let mut both = Scope { relations, around: Some(scope), ..Scope::default() };
        // The right side may use columns of the left side.
        let right = self.from(&node.right, &both)?;
        both.join(node, right);
        self.expressions(&node.condition, &both)?;
        if node.is_semi_or_anti() {
            both.relations.truncate(left);
        }
        Ok(both.relations)
    }

    fn table(&self, node: &'a BaseTable, scope: &Scope<'a, '_>) -> Relation<'a> {
        if let Some(clause) = node.bare_name().and_then(|name| scope.clause(name)) {
            return clause.clone();
        }
        let Some(columns) = self.columns.get(&node.name.to_ascii_lowercase()) else { return unknown() };
        let mut table = Relation::default();
        columns.iter().for_each(|(name, kind)| table.add(name, KnownType::Of(kind)));
        table
    }

    /// The rows of VALUES.
    fn rows(&mut self, node: &'a Values, scope: &Scope<'a, '_>) -> Result<Relation<'a>, BindError> {
        self.expressions(&node.rows, scope)?;
        let mut relation = Relation::default();
        for place in 0..node.rows.first().map_or(0, Vec::len) {
            let kinds = node.rows.iter().map(|row| row.get(place).map_or(KnownType::Other, |value| self.kind(value)));
            relation.add("", kinds.reduce(KnownType::and).unwrap_or(KnownType::Null));
        }
        Ok(relation)
    }

    fn pivot(&mut self, node: &'a Pivot, scope: &Scope<'a, '_>) -> Result<Relation<'a>, BindError> {
        let relations = self.from(&node.source, scope)?;
        let within = Scope { relations, around: Some(scope), ..Scope::default() };
        self.expressions(&node.aggregates, &within)?;
        self.expressions(&node.columns, &within)?;
        // A PIVOT keeps some columns of its source.
        let columns = within.relations.into_iter().flat_map(|relation| relation.columns).collect();
        Ok(Relation { columns, ..unknown() })
    }
}

/// A relation whose columns only DuckDB knows.
fn unknown<'a>() -> Relation<'a> {
    Relation { open: true, ..Relation::default() }
}
