//! The table that an UPDATE or a DELETE changes, or that a materialized view reads, with the hidden columns that identify
//! its rows.
//!
//! Only the query that finds the rows reads this table. Wherever the user's statement names the table, it gets the
//! ordinary one, so that `*` and whole rows do not include the hidden columns.

use std::borrow::Cow;
use std::sync::Arc;

use raftduck_cluster::view::ClusterView;
use raftduck_model::catalog::{QualifiedName, SchemaName};
use raftduck_model::ident::quote;
use raftduck_model::meta::Meta;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{Column, ColumnType, Table, TableId};
use raftduck_sql::{StatementInfo, Tree};

/// A flag in the id of such a table. Stores use the ordinary id.
pub(crate) const EXPOSED: u32 = TableId::FIRST_STAND_IN.0;
/// A second flag for the source of a view, since a statement may change that table too.
const VIEW_SOURCE: u32 = 1 << 29;
/// The name of such a table, before the ordinary id.
const NAME_PREFIX: &str = "rows to change ";

/// Adds such a table to the cluster's catalog. Returns both.
pub fn expose(view: &ClusterView, table: &Table) -> (ClusterView, Table) {
    let mut meta = view.meta.as_ref().clone();
    // Facts about a query are cached by its text, so statements about different tables need different texts.
    let name = format!("{NAME_PREFIX}{}", table.id.0);
    let mut exposed =
        with_hidden_columns(table, TableId(table.id.0 | EXPOSED), QualifiedName::new(SchemaName::MAIN, name));
    // A user table may have this name.
    while meta.table(&exposed.name).is_some() {
        exposed.name.push('_');
    }
    meta.tables.insert(exposed.id, exposed.clone());
    (ClusterView { meta: Arc::new(meta), ..view.clone() }, exposed)
}

/// Gives such tables their ordinary names in a line of a plan.
pub(crate) fn with_table_names(line: &str, catalog: &Meta) -> String {
    let mut parts = line.split(NAME_PREFIX);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |shown, part| {
        let (id, rest) = part.split_at(part.find(|it: char| !it.is_ascii_digit()).unwrap_or(part.len()));
        let table = id.parse().ok().and_then(|id| catalog.tables.get(&TableId(id)));
        match (table, shown.strip_suffix('"').zip(rest.strip_prefix('"'))) {
            (Some(table), Some((before, after))) => format!("{before}{}{after}", quote(&table.name)),
            (Some(table), None) => format!("{shown}{}{rest}", table.name),
            (None, _) => format!("{shown}{NAME_PREFIX}{part}"),
        }
    })
}

pub(crate) fn view_source_id(table: TableId) -> TableId {
    TableId(table.0 | EXPOSED | VIEW_SOURCE)
}

pub(crate) fn of_view_source(table: &Table, name: &QualifiedName) -> Table {
    with_hidden_columns(table, view_source_id(table.id), name.clone())
}

fn with_hidden_columns(table: &Table, id: TableId, QualifiedName { schema, name }: QualifiedName) -> Table {
    let mut exposed = Table { id, name, schema, ..table.clone() };
    let kinds = [ColumnType::UInteger, ColumnType::UBigInt, ColumnType::UInteger];
    let column = |(name, kind): (&str, _)| Column { nullable: false, ..Column::new(name, kind) };
    exposed.columns.extend(HIDDEN_COLUMNS.into_iter().zip(kinds).map(column));
    exposed
}

/// The id that stores use for such a table, or for any other.
pub(crate) fn stored_id(table: &Table) -> TableId {
    if let Some(travel) = table.time_travel {
        return travel.source;
    }
    // System tables have higher ids, and no store is asked for them.
    if table.id < TableId::FIRST_RESERVED { TableId(table.id.0 & !(EXPOSED | VIEW_SOURCE)) } else { table.id }
}

/// Converts such a table back to one with the id that stores use.
pub(crate) fn as_stored(table: &Table) -> Cow<'_, Table> {
    let id = stored_id(table);
    if id == table.id { Cow::Borrowed(table) } else { Cow::Owned(Table { id, ..table.clone() }) }
}

/// Leaves the further columns of such tables, and of other stand-ins, out of their whole rows. `flat` has the tables that
/// the query reads, and `catalog` those that they stand for. Returns whether the tree has changed.
pub(crate) fn narrow_whole_rows(tree: &mut Tree, facts: &StatementInfo, flat: &Meta, catalog: &Meta) -> bool {
    let mut is_changed = false;
    for stand_in in facts.tables.keys().filter_map(|id| flat.tables.get(id)) {
        if let Some(table) = catalog.tables.get(&stored_id(stand_in))
            && stand_in.id.0 == table.id.0 | EXPOSED
            && stand_in.columns.len() > table.columns.len()
        {
            is_changed |= raftduck_sql::narrow_whole_rows(tree, facts, &stand_in.name, table);
        }
    }
    is_changed
}

/// Removes the hidden columns from those that DuckDB suggests in place of an unknown one.
pub(crate) fn remove_from_candidates(message: &str) -> String {
    const LABEL: &str = "\nCandidate bindings: ";
    let Some((cause, candidates)) = message.split_once(LABEL) else { return message.to_owned() };
    let is_hidden = |name: &&str| name.rsplit(['"', '.']).nth(1).is_some_and(|name| HIDDEN_COLUMNS.contains(&name));
    let visible: Vec<&str> = candidates.split(", ").filter(|name| !is_hidden(name)).collect();
    if visible.is_empty() { cause.trim_end().to_owned() } else { format!("{cause}{LABEL}{}", visible.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_names_the_table_that_is_changed() {
        let view = crate::testkit::view(&[]);
        let name = expose(&view, &crate::testkit::table()).1.name;
        let line = format!("ships {name}: SELECT k FROM {} WHERE name = '{name}0'", quote(&name));
        assert_eq!(with_table_names(&line, &view.meta), format!("ships t: SELECT k FROM t WHERE name = '{name}0'"));
    }

    #[test]
    fn no_hidden_column_is_suggested() {
        let message = |candidates| format!("not found\nCandidate bindings: {candidates}");
        assert_eq!(remove_from_candidates(&message(r#""a_ord", "_ord", "b""#)), message(r#""a_ord", "b""#));
        assert_eq!(remove_from_candidates(&message(r#""t._idx", "_part""#)), "not found");
    }
}
