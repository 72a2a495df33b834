//! Estimates how much DuckDB's binder expands a statement.
//!
//! The binder replaces stars with columns, aliases with their expressions, and calls of macros with their definitions.
//! Each of these can double an expression, again and again: a text of 600 bytes took 40 s and 1 GB, and the binder
//! cannot be interrupted. The estimate is rough, and rather too high than too low.

use std::collections::HashMap;

use raftduck_model::meta::Meta;

use super::CheckError;
use crate::ast::{BaseTable, Call, Expr, ExprKind, Materialized, Node, Query, Select, TableKind, TableRef, Visit};
use crate::tree::Tree;
use crate::{functions, sketches};

/// The maximum number of expressions that the binder may add to the written ones. It takes up to 0.2 ms for each.
/// (DuckDB 2.0.0; the worst cases were NULLIF in NULLIF, BETWEEN in BETWEEN, and columns that each use the previous
/// alias twice.)
const MAX_ADDED: u64 = 20_000;
/// Binding the macro of a sketch takes about as long as this many of them.
const SKETCH_EXPRESSIONS: u64 = 20;
/// The maximum nesting depth of queries, joins and WITH clauses that use each other. Each level takes up to 15 KB of
/// stack, see `raftduck_duckdb`'s `STATEMENT_STACK_BYTES`.
const MAX_DEPTH: u64 = 250;

/// Refuses a statement that the binder would expand too much.
pub(super) fn check(tree: &Tree, catalog: &Meta) -> Result<(), CheckError> {
    let mut measure = SizeEstimator { catalog, ctes: Vec::new(), named: HashMap::new(), starred: false };
    let whole = measure.estimate(tree);
    let (what, most) = if whole.depth > MAX_DEPTH {
        ("queries, joins and WITH clauses that use each other", MAX_DEPTH)
    } else if whole.bound.saturating_sub(whole.written) > MAX_ADDED {
        ("parts that result from stars, aliases and calls such as NULLIF", MAX_ADDED)
    } else {
        return Ok(());
    };
    Err(CheckError::TooLarge { what, most })
}

/// The estimated size of a part of the tree.
#[derive(Clone, Copy, Default)]
struct SizeEstimate {
    /// The number of expressions as written.
    written: u64,
    /// The number of expressions after binding.
    bound: u64,
    /// The nesting depth of queries and relations that use each other.
    depth: u64,
    /// The number of columns that a star would select from it.
    columns: u64,
}

impl SizeEstimate {
    fn and(self, other: Self) -> Self {
        Self {
            written: self.written.saturating_add(other.written),
            bound: self.bound.saturating_add(other.bound),
            depth: self.depth.max(other.depth),
            columns: self.columns.saturating_add(other.columns),
        }
    }

    fn times(self, copies: u64) -> Self {
        Self { bound: self.bound.saturating_mul(copies), ..self }
    }

    fn deeper(self) -> Self {
        Self { depth: self.depth.saturating_add(1), ..self }
    }
}

/// A WITH clause. Its name is in lower case.
struct Cte {
    name: String,
    size: SizeEstimate,
    /// Whether DuckDB binds it again for each use.
    repeated: bool,
}

struct SizeEstimator<'a> {
    catalog: &'a Meta,
    ctes: Vec<Cte>,
    /// For each alias in the current query, in lower case: the number of bound expressions that it stands for.
    named: HashMap<String, u64>,
    /// Whether the current expression contains a star, so that it is repeated for every column.
    starred: bool,
}

impl SizeEstimator<'_> {
    /// Estimates any part of the tree. [`Tree::parse`] limits the recursion.
    fn estimate(&mut self, part: &impl Visit) -> SizeEstimate {
        let mut whole = SizeEstimate::default();
        // This is a loop because closures would take more stack at each level.
        for node in part.roots() {
            whole = whole.and(match node {
                Node::Query(query) => self.query(query),
                Node::Table(table) => self.relation(table),
                Node::Expr(expr) => self.expression(expr),
            });
        }
        whole
    }

    fn query(&mut self, node: &Query) -> SizeEstimate {
        let outer = self.ctes.len();
        let (named, starred) = (std::mem::take(&mut self.named), std::mem::take(&mut self.starred));
        let mut whole = SizeEstimate::default();
        for clause in node.with_clauses() {
            let size = self.estimate(clause);
            let repeated = clause.body.materialized == Materialized::Never;
            self.ctes.push(Cte { name: clause.name.to_ascii_lowercase(), size, repeated });
            // The depth counts where the clause is used.
            whole = whole.and(SizeEstimate { depth: 0, ..size });
        }
        let own = match node {
            Query::Select(select) => self.select(select),
            Query::SetOperation(set) => {
                let rest = self.estimate(&set.modifiers).and(self.estimate(&set.unknown));
                self.union(&set.parts, rest)
            }
            Query::Recursive(query) => {
                let rest = self.estimate(&query.using_key).and(self.estimate(&query.modifiers));
                let rest = rest.and(self.estimate(&query.unknown));
                self.union([&query.first, &query.step], rest)
            }
            Query::Other(other) => self.estimate(&other.unknown),
        };
        self.ctes.truncate(outer);
        (self.named, self.starred) = (named, starred);
        SizeEstimate { columns: own.columns.max(1), ..whole.and(own) }.deeper()
    }

    fn select(&mut self, node: &Select) -> SizeEstimate {
        let from = self.estimate(&node.from);
        let (mut whole, mut columns) = (from, 0_u64);
        for item in &node.items {
            let size = self.repeated(item, from.columns);
            columns = columns.saturating_add(if item.is_star() { from.columns } else { 1 });
            if !item.alias.is_empty() {
                self.named.insert(item.alias.to_ascii_lowercase(), size.bound);
            }
            whole = whole.and(size);
        }
        for condition in [&node.where_clause, &node.having, &node.qualify] {
            whole = whole.and(self.repeated(condition, from.columns));
        }
        whole = whole.and(self.repeated(&node.group_by, from.columns));
        whole = whole.and(self.repeated(&node.modifiers, from.columns));
        whole = whole.and(self.repeated(&node.unknown, from.columns));
        SizeEstimate { columns, ..whole }
    }

    /// Adds the queries of a set operation or of a recursive query to the `rest` of it. Each of them has all columns.
    fn union<'q>(&mut self, parts: impl IntoIterator<Item = &'q Query>, rest: SizeEstimate) -> SizeEstimate {
        let mut whole = SizeEstimate { columns: 0, ..rest };
        for part in parts {
            let size = self.query(part);
            whole = SizeEstimate { columns: whole.columns.max(size.columns), ..whole.and(size) };
        }
        whole
    }

    fn relation(&mut self, node: &TableRef) -> SizeEstimate {
        match &node.kind {
            TableKind::Base(table) => self.table(table).and(self.estimate(&table.at)),
            TableKind::Join(_) => self.estimate(&node.kind).deeper(),
            TableKind::Values(values) => {
                SizeEstimate { columns: values.rows.first().map_or(1, Vec::len) as u64, ..self.estimate(&node.kind) }
            }
            kind => self.estimate(kind),
        }
    }

    /// Estimates a part that is repeated for every column if it contains a star.
    fn repeated(&mut self, value: &impl Visit, columns: u64) -> SizeEstimate {
        self.starred = false;
        let size = self.estimate(value);
        size.times(if self.starred { columns.max(1) } else { 1 })
    }

    fn table(&self, node: &BaseTable) -> SizeEstimate {
        let is_it = |cte: &&Cte| node.bare_name().is_some_and(|name| name.eq_ignore_ascii_case(&cte.name));
        if let Some(cte) = self.ctes.iter().rev().find(is_it) {
            let bound = if cte.repeated { cte.size.bound } else { 0 };
            return SizeEstimate { written: 0, bound, ..cte.size };
        }
        let columns = self.catalog.table(&node.name).map_or(1, |table| table.columns.len() as u64);
        SizeEstimate { columns, ..SizeEstimate::default() }
    }

    fn expression(&mut self, node: &Expr) -> SizeEstimate {
        let own = |bound| SizeEstimate { written: 1, bound, ..SizeEstimate::default() };
        self.starred |= node.is_star();
        match &node.kind {
            ExprKind::Column(column) => match column.names.as_slice() {
                // `alias.a` refers to the item with the alias a.
                [before @ .., name] if before.iter().all(|part| part.eq_ignore_ascii_case("alias")) => {
                    own(self.named.get(&name.to_ascii_lowercase()).copied().unwrap_or(1))
                }
                _ => own(1),
            },
            ExprKind::Between(between) => {
                let input = self.estimate(&between.input).times(2);
                input.and(self.estimate(&between.lower)).and(self.estimate(&between.upper)).and(own(1))
            }
            kind => {
                let name = node.as_call().map(Call::lower_name).unwrap_or_default();
                let body = if sketches::is_function(&name) { SKETCH_EXPRESSIONS } else { 1 };
                self.estimate(kind).times(functions::copies(&name)).and(own(body))
            }
        }
    }
}
