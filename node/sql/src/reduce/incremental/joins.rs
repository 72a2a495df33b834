//! The tables that a view's query joins: which of them is the large one, and what new rows of the others concern.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use raftduck_model::table::{Column, Table};

use super::{NOT_SIMPLE, ViewContext};
use crate::ast::{Expr, Join, JoinKind, Select, TableKind, TableRef, Visit};
use crate::check::StatementInfo;
use crate::materialized::POSITION;
use crate::node::{qualified_reference, select};
use crate::reduce::scope::{Relation, Resolved, Scope};
use crate::reduce::table_refs::TableRefs;

/// Each costs every read of the view a count.
const MAX_TABLES: usize = 16;
/// Fewer rows say little about how a table will grow.
const TELLING_ROWS: u64 = 100_000;

/// A table in the FROM clause.
pub(super) struct Member<'a> {
    node: &'a TableRef,
    /// It has the name of the reference.
    pub table: &'a Table,
    /// Those that the query reads.
    pub columns: Vec<Column>,
    /// The id of its first column in the scope.
    first_column: usize,
    /// Whether an outer join may put NULLs in its place. Otherwise the joined rows are the union of those for any parts
    /// of the table.
    is_optional: bool,
}

pub(super) struct JoinedTables<'a> {
    query: &'a Select,
    pub members: Vec<Member<'a>>,
    pub scope: Scope,
    /// The ids of the columns that have to equal another column.
    join_keys: BTreeSet<usize>,
}

impl<'a> JoinedTables<'a> {
    pub(super) fn of(table_refs: &'a TableRefs<'_>, facts: &StatementInfo, query: &'a Select) -> Result<Self, String> {
        let mut all =
            Self { query, members: Vec::new(), scope: Scope::of(query, Vec::new()), join_keys: BTreeSet::new() };
        all.add(table_refs, facts, &query.from, false)?;
        let equalities = query.from.exprs().chain(query.where_clause.exprs()).filter_map(Expr::as_equality);
        let pairs = equalities.filter_map(|[one, other]| Some([all.scope.column(one)?, all.scope.column(other)?]));
        let keys = Vec::from_iter(pairs.flatten());
        all.join_keys.extend(keys);
        Ok(all)
    }

    fn add(
        &mut self,
        table_refs: &'a TableRefs<'_>,
        facts: &StatementInfo,
        node: &'a TableRef,
        is_optional: bool,
    ) -> Result<(), String> {
        if self.query.sample.is_some() || node.sample.is_some() || !node.column_aliases().is_empty() {
            return Err("it samples a table, or renames a table's columns".to_owned());
        }
        let Some(join) = node.as_join() else {
            if self.members.len() == MAX_TABLES {
                return Err(format!("it joins more than {MAX_TABLES} tables"));
            }
            let table = table_refs.table_of(node).ok_or(NOT_SIMPLE)?;
            let columns = facts.tables.get(&table.id).ok_or(NOT_SIMPLE)?.of(table);
            let first_column = self.scope.relations.iter().map(|relation| relation.columns.len()).sum();
            self.scope.relations.push(Relation::of(table, node, first_column));
            self.members.push(Member { node, table, columns, first_column, is_optional });
            return Ok(());
        };
        let is_known = matches!(join.kind, JoinKind::Inner | JoinKind::Left | JoinKind::Right);
        if !is_known || !join.is_plain() || join.ranking.is_some() || !node.alias.is_empty() {
            return Err("it has a join other than an inner, left or right one with ON or USING".to_owned());
        }
        let first = self.members.len();
        self.add(table_refs, facts, &join.left, is_optional || join.kind == JoinKind::Right)?;
        let middle = self.members.len();
        self.add(table_refs, facts, &join.right, is_optional || join.kind == JoinKind::Left)?;

        let mut both = Scope { relations: self.scope.relations.split_off(first), ..Scope::default() };
        self.join_keys.extend(both.join_using(join, middle - first).into_iter().filter_map(|(_, ids)| ids).flatten());
        self.scope.relations.extend(both.relations);
        Ok(())
    }

    /// Makes the large table the first member.
    pub(super) fn choose_large_table(&mut self, context: &ViewContext<'_>) -> Result<(), String> {
        let name = |member: &Member<'_>| context.tables.get(&member.table.id).map(|(name, _)| name);
        let is_wanted = |member: &Member<'_>| {
            context.large_table.is_none_or(|wanted| {
                let is_it = |own: &str| own.eq_ignore_ascii_case(wanted);
                is_it(member.node.exposed_name())
                    || name(member).is_some_and(|name| is_it(&name.name) || is_it(&name.to_string()))
            })
        };
        let rank = |(place, member): &(usize, &Member<'_>)| {
            let rows = context.tables.get(&member.table.id).map_or(0, |(_, rows)| *rows);
            let has_time = member.columns.iter().any(|column| column.kind.is_timestamp());
            let is_dimension = (member.table.is_replicated(), self.is_looked_up(member));
            let telling_rows = if rows < TELLING_ROWS { 0 } else { rows };
            // A table that is named may be joined with itself.
            let is_allowed = context.large_table.is_none() || !member.is_optional;
            (is_allowed, Reverse(is_dimension), telling_rows, !member.is_optional, has_time, rows, Reverse(*place))
        };
        let wanted = self.members.iter().enumerate().filter(|(_, member)| is_wanted(member));
        let (place, large) = wanted.max_by_key(rank).ok_or("large_table names none of its tables")?;
        if large.is_optional {
            return Err(format!(
                "its large table, {:?}, is on the optional side of an outer join (the option large_table names another)",
                large.node.exposed_name()
            ));
        }
        self.members[..=place].rotate_right(1);
        Ok(())
    }

    /// Whether it is joined by its whole primary key, as a dimension is.
    fn is_looked_up(&self, member: &Member<'_>) -> bool {
        let key = member.table.primary_key_positions();
        !key.is_empty() && key.iter().all(|position| self.join_keys.contains(&(member.first_column + position)))
    }

    /// See [`raftduck_model::catalog::JoinedTable::probe`].
    pub(super) fn probe(&self, changed: &Member<'_>) -> Option<Select> {
        let (query, large) = (self.query, self.members.first()?.node);
        let items = POSITION.iter().map(|column| qualified_reference(large.exposed_name(), column)).collect();
        let probe = if changed.is_optional {
            // A match also takes away a row with NULLs, so later joins and conditions must not exclude it.
            let is_its = |join: &Join| optional_side(join).is_some_and(|side| std::ptr::eq(side, changed.node));
            let node = query.from.relations().find(|node| node.as_join().is_some_and(is_its))?;
            // Without the WHERE, that would be a product.
            let is_cross = |join: &Join| join.condition.is_none() && join.using.is_empty();
            if !node.relations().any(|inner| std::ptr::eq(inner, large))
                || node.relations().filter_map(TableRef::as_join).any(is_cross)
            {
                return None;
            }
            let mut matches = node.clone();
            if let TableKind::Join(join) = &mut matches.kind {
                join.kind = JoinKind::Inner;
            }
            select(items, matches)
        } else {
            let where_clause = self.scope.expand_aliases(&query.items, &query.where_clause)?;
            Select { where_clause, ..select(items, query.from.clone()) }
        };
        // Here, a row of the large table has its position too.
        let is_whole_row = |node: &Expr| {
            node.is_nameless() || node.unqualified_name().is_some() && self.scope.find(node) == Resolved::Part
        };
        (!probe.from.has(is_whole_row) && !probe.where_clause.has(is_whole_row)).then_some(probe)
    }
}

fn optional_side(join: &Join) -> Option<&TableRef> {
    match join.kind {
        JoinKind::Left => Some(&join.right),
        JoinKind::Right => Some(&join.left),
        _ => None,
    }
}
