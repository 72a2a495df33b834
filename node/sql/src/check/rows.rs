//! Finds the tables of which a statement may read whole rows. If a name is not a column but a table, DuckDB reads it as
//! the table's whole row in a single value.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ids::TableId;
use raftduck_model::meta::Meta;

use crate::ast::{TableKind, TableRef};

/// The position of a name, which determines what else it may refer to.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Position {
    /// An unqualified name in the query with this number. It refers to a column of that query's tables, if there is
    /// one.
    Query(usize),
    /// A name after another name and a dot. If the other name is a relation, this is one of its columns.
    Qualified(String),
    Other,
}

/// The names in a statement that may refer to columns, and the relations that they may refer to instead. All names are
/// in lower case.
#[derive(Default)]
pub(super) struct RowReferences {
    /// The positions of each name, by the last part of the name.
    named: BTreeMap<String, BTreeSet<Position>>,
    /// The names of all relations, each with its table. Without a table, the rows may come from any table.
    called: BTreeSet<(String, Option<TableId>)>,
    /// The names and aliases of tables and subqueries in all FROM clauses.
    relations: BTreeSet<String>,
    /// The tables of each query, by the query's number.
    tables: Vec<Vec<TableId>>,
}

impl RowReferences {
    /// Adds a query with the tables whose columns it can name, and returns the query's number.
    pub(crate) fn query(&mut self, tables: Vec<TableId>) -> usize {
        self.tables.push(tables);
        self.tables.len() - 1
    }

    /// Adds a relation of a FROM clause.
    pub(crate) fn relation(&mut self, node: &TableRef) {
        let [alias, name] = [node.alias.as_str(), node.table_name().unwrap_or_default()].map(str::to_ascii_lowercase);
        if matches!(node.kind, TableKind::Base(_) | TableKind::Subquery(_)) {
            self.relations.extend([alias, name]);
        } else {
            self.called.insert((alias, None));
        }
    }

    /// Adds the names of a table in a FROM clause.
    pub(crate) fn table(&mut self, node: &TableRef, table: TableId) {
        let names = [node.alias.as_str(), node.table_name().unwrap_or_default()].map(str::to_ascii_lowercase);
        self.called.extend(names.map(|name| (name, Some(table))));
    }

    /// Adds a name by its last part.
    pub(crate) fn name(&mut self, last_part: String, at: Position) {
        self.named.entry(last_part).or_default().insert(at);
    }

    /// Whether a name may refer to a whole row of a relation that was added so far.
    pub(crate) fn may_be_row(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        self.relations.contains(&name) || self.called.contains(&(name, None))
    }

    /// The tables of which whole rows may be read. Contains `None` if these may be rows of any table.
    pub(crate) fn read(&self, catalog: &Meta) -> BTreeSet<Option<TableId>> {
        self.called.iter().filter(|(name, _)| self.is_read(name, catalog)).map(|(_, table)| *table).collect()
    }

    fn is_read(&self, name: &str, catalog: &Meta) -> bool {
        let has_column = |table: &TableId| catalog.tables.get(table).is_some_and(|table| table.column(name).is_some());
        let is_column = |at: &Position| match at {
            Position::Query(number) => self.tables.get(*number).is_some_and(|tables| tables.iter().any(has_column)),
            // `main.t` is the table t in the schema main.
            Position::Qualified(of) => of != "main" && self.relations.contains(of),
            Position::Other => false,
        };
        self.named.get(name).is_some_and(|places| !places.iter().all(is_column))
    }
}
