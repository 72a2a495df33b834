//! Replaces each table with an AT by a definition of its own, so that plans know only ordinary tables.
//!
//! [`crate::resolve()`] has already turned `changes('t', after => x)` into a table of changes with an AT. The values are
//! known only after [`crate::bind()`], and DuckDB has to evaluate them.

use raftduck_model::TableId;
use raftduck_model::meta::Meta;
use raftduck_model::table::Table;

use crate::ast::{AtUnit, TableKind, TableRef, Visit};
use crate::check::CheckError;
use crate::node::{cast, function, rename_table, select, statement};
use crate::tree::Tree;

/// A store takes a snapshot for each.
const MAX_CLAUSES: usize = 100;
/// A flag in the ids of the definitions that replace tables. The other bits count them.
const REPLACEMENT: u32 = 1 << 31;
/// Flags in the id of a table of changes, until it is replaced.
pub(crate) const CHANGES: u32 = REPLACEMENT | 1 << 30;
/// The schema of both, in which no user can create a table.
pub(crate) const SCHEMA: &str = "system";

/// An AT of a statement.
pub struct Clause<'a> {
    pub table: &'a Table,
    /// Whether its value is a position, and not a time.
    pub is_position: bool,
}

/// The clauses of a bound statement, and a query for a row with their values as texts. A time is in microseconds since
/// the Unix epoch.
pub fn clauses<'a>(tree: &Tree, catalog: &'a Meta) -> Result<(Vec<Clause<'a>>, Tree), CheckError> {
    let (mut clauses, mut values) = (Vec::new(), Vec::new());
    for (relation, at) in tree.relations().filter_map(|relation| Some((relation, relation.at()?))) {
        let name = relation.table_name().unwrap_or_default();
        let table = catalog.table(name).ok_or_else(|| CheckError::NoSuchTable(name.to_owned(), None))?;
        let (value, is_position) = (at.value.unnamed(), at.unit == AtUnit::Version);
        let value = if is_position { value } else { function("epoch_us", vec![cast(value, "TIMESTAMPTZ")]) };
        values.push(cast(value, "VARCHAR").named(&format!("value_{}", values.len())));
        clauses.push(Clause { table, is_position });
    }
    if clauses.len() > MAX_CLAUSES {
        return Err(CheckError::TooLarge { what: "uses of AT and changes()", most: MAX_CLAUSES as u64 });
    }
    Ok((clauses, statement(select(values, TableRef::default()))))
}

/// Makes the statement read these tables, one for each of its [`clauses`]. Returns the different ones, with new names
/// and ids. Much is cached by a statement's text, so the names say what is read.
pub fn replace(tree: &mut Tree, tables: Vec<Table>) -> Vec<Table> {
    let (mut tables, mut replacements) = (tables.into_iter(), Vec::<Table>::new());
    // Tables are leaves, so they are visited in the same order as there.
    tree.visit_relations(|relation| {
        let TableKind::Base(base) = &mut relation.kind else { return };
        let Some(table) = base.at.take().and_then(|_| tables.next()) else { return };
        if let Some(same) = replacements.iter().find(|other| other.time_travel == table.time_travel) {
            return rename_table(relation, &same.name);
        }
        let (number, since) = (replacements.len(), table.time_travel.and_then(|travel| travel.rows.since()));
        let source = table.name.strip_prefix(&format!("{SCHEMA}.")).unwrap_or(&table.name);
        let name = format!("{SCHEMA}.{source} #{number}{}", since.map(|it| format!(" @{it}")).unwrap_or_default());
        rename_table(relation, &name);
        replacements.push(Table { id: TableId(REPLACEMENT | number as u32), name, ..table });
    });
    replacements
}
