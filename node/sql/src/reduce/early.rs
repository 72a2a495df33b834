//! Finds subqueries to run before the rest of a statement, because stores can use their results.
//!
//! A store cannot check `ts > (SELECT max(ts) FROM t)`, since the subquery needs the rows of all stores. But it can
//! compare its rows with a constant. So the caller first runs subqueries that do not depend on the rest of the
//! statement and return few rows, and then replaces them with their results. Such a subquery is
//! - a value or list in a condition: `a > (SELECT …)`, `a IN (SELECT … LIMIT 10)`,
//! - or a relation that is joined: `t JOIN (SELECT … LIMIT 10)`, `t, (SELECT avg(a) FROM t)`.

use std::collections::BTreeSet;

use raftduck_model::ColumnType;
use raftduck_model::ident::quote;
use raftduck_model::ids::TableId;
use raftduck_model::meta::Meta;
use raftduck_model::table::Table;

use super::inline::{inline, is_repeatable};
use super::local::groups;
use super::table_refs::{clause_names_in, table_names_in};
use crate::ast::{Expr, GroupMode, Node, NodeMut, Op, Query, Select, SubqueryKind, TableKind, TableRef, Visit};
use crate::node::{operator, statement};
use crate::tree::Tree;

/// The maximum number of rows that replace a subquery.
pub const MAX_EARLY_ROWS: usize = 100;
/// The maximum number of subqueries that are considered. Each is compared with all others, and DuckDB has to bind it.
const MAX_CONSIDERED: usize = 32;

/// The subqueries of a statement that may run first.
#[derive(Default)]
pub struct EarlySubqueries {
    /// The subqueries. Those that depend on the rest of the statement are among them, but DuckDB refuses them alone.
    pub subqueries: Vec<EarlySubquery>,
    /// The tables whose rows stores can compare with the results.
    pub compared: BTreeSet<TableId>,
}

/// A subquery that may run before its statement.
pub struct EarlySubquery {
    /// The subquery alone.
    pub query: Tree,
    position: Position,
    /// The path to its node in the statement's tree.
    at: Vec<usize>,
}

/// The position of a subquery in the statement.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// A single value in a condition.
    Value,
    /// After IN.
    List,
    /// In a FROM clause.
    Relation,
}

pub fn has_early_subqueries(tree: &Tree, catalog: &Meta) -> bool {
    tree.selects().nth(1).is_some() && !early_subqueries(&mut tree.clone(), catalog).subqueries.is_empty()
}

/// Finds these subqueries in a statement that DuckDB accepts. Inlines WITH clauses, since subqueries may be there.
pub fn early_subqueries(tree: &mut Tree, catalog: &Meta) -> EarlySubqueries {
    inline(tree);
    let (tables, found, compared) = Default::default();
    let mut search = Search { catalog, clauses: clause_names_in(tree), tables, found, compared };
    search.query(tree.query());
    let Search { found, compared, .. } = search;
    if found.len() > MAX_CONSIDERED {
        return EarlySubqueries::default();
    }
    let all: Vec<&Query> = tree.nodes().filter_map(Node::subquery).collect();
    let early: Vec<&Query> = found.iter().filter_map(|(node, _)| node.subquery()).collect();
    let subqueries = found.iter().filter_map(|&(node, position)| {
        let (query, at) = (node.subquery()?, Node::Query(tree.query()).path_to(node)?);
        // If the statement has several copies of a subquery, all of them need the same result.
        let copies = |among: &[&Query]| among.iter().filter(|other| **other == query).count();
        (copies(&all) == copies(&early)).then(|| EarlySubquery { query: statement(query.clone()), position, at })
    });
    EarlySubqueries { subqueries: subqueries.collect(), compared }
}

struct Search<'a> {
    catalog: &'a Meta,
    /// The names of all WITH clauses, in lower case.
    clauses: Vec<String>,
    /// The tables whose rows the current query reads.
    tables: BTreeSet<TableId>,
    /// The nodes with the subqueries.
    found: Vec<(Node<'a>, Position)>,
    /// See [`EarlySubqueries::compared`].
    compared: BTreeSet<TableId>,
}

impl<'a> Search<'a> {
    fn query(&mut self, query: &'a Query) {
        match query {
            Query::Select(select) => {
                select.with.clauses.iter().for_each(|clause| self.query(&clause.body.query));
                let mut tables = BTreeSet::new();
                self.add_tables(&select.from, &mut tables);
                let around = std::mem::replace(&mut self.tables, tables);
                // The other parts may determine the names of result columns.
                self.from(&select.from, false);
                select.where_clause.iter().for_each(|condition| self.condition(condition));
                self.tables = around;
            }
            Query::SetOperation(set) => {
                let clauses = set.with.clauses.iter().map(|clause| &clause.body.query);
                clauses.chain(&set.parts).for_each(|part| self.query(part));
            }
            Query::Recursive(_) | Query::Other(_) => {}
        }
    }

    fn from(&mut self, node: &'a TableRef, is_joined: bool) {
        match &node.kind {
            TableKind::Join(join) => {
                join.sides().into_iter().for_each(|side| self.from(side, join.is_plain()));
                join.condition.iter().for_each(|condition| self.condition(condition));
            }
            TableKind::Subquery(_) if is_joined && self.take(Position::Relation, Node::Table(node)) => {}
            TableKind::Subquery(derived) => self.query(&derived.statement.query),
            _ => {}
        }
    }

    fn condition(&mut self, value: &'a Expr) {
        let Some(subquery) = value.as_subquery() else { return value.operands().for_each(|part| self.condition(part)) };
        let position = match subquery.kind {
            SubqueryKind::Scalar => Some(Position::Value),
            _ => subquery.is_in().then_some(Position::List),
        };
        if !position.is_some_and(|position| self.take(position, Node::Expr(value))) {
            self.query(subquery.query());
        }
    }

    /// Records the subquery of this node, if it may run first.
    fn take(&mut self, position: Position, node: Node<'a>) -> bool {
        let Some(query) = node.subquery() else { return false };
        let tables = table_names_in(query);
        let may_run = !self.tables.is_empty()
            && !tables.is_empty()
            && tables.iter().all(|name| self.table(name).is_some())
            && is_repeatable(query)
            && (position == Position::Value || returns_few_rows(query));
        if may_run {
            self.found.push((node, position));
            self.compared.extend(&self.tables);
        }
        may_run
    }

    /// The table with this name. None for a replicated table: all parts of a statement have to read the same state of
    /// it.
    fn table(&self, name: &str) -> Option<&Table> {
        let is_clause = self.clauses.iter().any(|clause| clause.eq_ignore_ascii_case(name));
        self.catalog.table(name).filter(|table| !is_clause && !table.is_replicated())
    }

    /// Adds the tables whose rows a relation consists of, if they are neither grouped nor limited.
    fn add_tables(&self, relation: &TableRef, tables: &mut BTreeSet<TableId>) {
        match &relation.kind {
            TableKind::Base(table) => tables.extend(self.table(&table.name).map(|table| table.id)),
            TableKind::Join(join) => join.sides().into_iter().for_each(|side| self.add_tables(side, tables)),
            TableKind::Subquery(derived) => {
                if let Query::Select(query) = &derived.statement.query
                    && query.modifiers.is_empty()
                    && !groups(query)
                {
                    self.add_tables(&query.from, tables);
                }
            }
            _ => {}
        }
    }
}

/// Whether a query probably returns few rows, because of its LIMIT, or as it aggregates all rows.
fn returns_few_rows(query: &Query) -> bool {
    let is_one_group =
        |query: &Select| query.group_mode == GroupMode::Standard && query.group_by.is_empty() && groups(query);
    match query.limit() {
        Some(limit) => limit.count.as_ref().and_then(Expr::number).is_some_and(|rows| rows <= MAX_EARLY_ROWS),
        None => query.as_select().is_some_and(is_one_group),
    }
}

/// Whether a value of a type, as DuckDB names it, can be restored exactly from its text.
fn is_exact_as_text(kind: &str) -> bool {
    use ColumnType as Kind;
    kind.parse::<Kind>().is_ok_and(|known| {
        // For TIMESTAMP_S, for example, tables have another type.
        known.to_string() == kind
            && !known.is_extended()
            && !matches!(known, Kind::Blob | Kind::Interval | Kind::List(_) | Kind::Struct(_))
    })
}

impl EarlySubquery {
    /// A SELECT whose tree [`Self::replace`] takes. It has the subquery's result as constants. `columns` are the names
    /// and types of its columns, and `rows` their values as texts. None if constants cannot replace this result.
    pub fn constants(&self, columns: &[(String, String)], rows: &[Vec<Option<String>>]) -> Option<String> {
        let mut names = BTreeSet::new();
        let is_known =
            |(name, kind): &(String, String)| names.insert(name.to_ascii_lowercase()) && is_exact_as_text(kind);
        let has_nul = rows.iter().flatten().flatten().any(|text| text.contains('\0'));
        // For too many rows, DuckDB reports an error. No rows are rare.
        let most = if self.position == Position::Value { 1 } else { MAX_EARLY_ROWS };
        if has_nul || !columns.iter().all(is_known) || !(1..=most).contains(&rows.len()) {
            return None;
        }
        let literal = |value: &Option<String>| match value {
            Some(text) => format!("'{}'", text.replace('\'', "''")),
            None => "NULL".to_owned(),
        };
        if self.position != Position::Relation {
            let [(_, kind)] = columns else { return None };
            let items = rows.iter().flatten().map(|value| format!("CAST({} AS {kind})", literal(value)));
            return Some(format!("SELECT {}", items.collect::<Vec<_>>().join(", ")));
        }
        let generated: Vec<String> = (0..columns.len()).map(|place| format!("c{place}")).collect();
        let items = columns.iter().zip(&generated);
        let items = items.map(|((name, kind), column)| format!("CAST({column} AS {kind}) AS {}", quote(name)));
        let rows = rows.iter().map(|row| format!("({})", row.iter().map(literal).collect::<Vec<_>>().join(", ")));
        Some(format!(
            "SELECT {} FROM (VALUES {}) AS result({})",
            items.collect::<Vec<_>>().join(", "),
            rows.collect::<Vec<_>>().join(", "),
            generated.join(", ")
        ))
    }

    /// Replaces the subquery in its statement's tree with [`Self::constants`].
    pub fn replace(&self, tree: &mut Tree, constants: &Tree) {
        match (NodeMut::Query(tree.query_mut()).follow(&self.at), constants.query().items()) {
            (Some(NodeMut::Expr(node)), [value]) if self.position == Position::Value => node.clone_from(value),
            (Some(NodeMut::Expr(node)), values) if self.position == Position::List => {
                let children = node.operands().chain(values).cloned().collect();
                *node = operator(Op::In, children);
            }
            (Some(NodeMut::Table(TableRef { kind: TableKind::Subquery(derived), .. })), _) => {
                derived.statement.query.clone_from(constants.query());
            }
            _ => {}
        }
    }
}
