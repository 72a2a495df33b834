//! CREATE, ALTER and DROP INDEX. Earlier releases accepted any plain index and kept none, so a name that is taken or
//! missing is no error for these.

use raftduck_model::catalog::{CatalogOp, ObjectKind, ObjectName, TableChange};
use raftduck_model::meta::Meta;
use raftduck_model::table::{Constraint, ConstraintKind, Index};
use raftduck_model::{Feature, Table};
use raftduck_query::{Execution, StatementError};
use raftduck_sql::constraints;
use raftduck_sql::head::{Alteration, ClauseKind, ConstraintClause};

use super::in_transaction;
use crate::definition::constraints::{NO_INDEX, resolve};

/// Returns the operations that are left to apply.
pub(crate) async fn create(
    work: Execution<'_>,
    name: &ObjectName,
    index: ConstraintClause,
    if_not_exists: bool,
) -> Result<Vec<CatalogOp>, StatementError> {
    let (meta, notices) = (work.control.view().meta.clone(), &work.asked.call.notices);
    let full = meta.resolve(ObjectKind::Table, name, &work.search_path());
    work.authorize_definition(&full)?;
    if meta.materialized_views().any(|view| view.object.name == full) {
        notices.warn("an index on a materialized view has no effect, even if it is unique");
        return Ok(Vec::new());
    }
    let table = meta.table_named(&full).ok_or_else(|| meta.missing(ObjectKind::Table, &full))?;
    let is_unique = matches!(index.kind, ClauseKind::Index(Index { is_unique: true, .. }));
    match index.name.as_deref().and_then(|name| named(table, name)) {
        Some(taken) if if_not_exists || !is_unique => notices.add(format!("index {:?} exists already", taken.name)),
        _ if is_unique => _ = in_transaction(work, name, &[Alteration::AddConstraint(index)]).await?,
        _ if !meta.has(Feature::Declarations) => notices.add(NO_INDEX),
        _ => {
            let change = TableChange::AddConstraint(resolve(work, table, &index)?);
            return Ok(vec![CatalogOp::AlterTable { table: full, change }]);
        }
    }
    Ok(Vec::new())
}

pub(crate) fn drop(work: Execution<'_>, names: &[ObjectName]) -> Result<Vec<CatalogOp>, StatementError> {
    let (meta, mut ops) = (work.asked.call.visible_catalog(&work.control.view().meta), Vec::new());
    for name in names {
        match find(work, &meta, name)? {
            Some((table, Constraint { name, kind: ConstraintKind::Index(_), .. })) => {
                ops.push(CatalogOp::AlterTable {
                    table: table.qualified_name(),
                    change: TableChange::DropConstraint { name },
                });
            }
            Some(_) => {
                return Err(StatementError::of_class("2BP01", format!("{name} is a constraint: use DROP CONSTRAINT")));
            }
            None => work.asked.call.notices.add(format!("there is no index {name}")),
        }
    }
    Ok(ops)
}

pub(crate) async fn rename(
    work: Execution<'_>,
    name: &ObjectName,
    to: String,
    if_exists: bool,
) -> Result<(), StatementError> {
    let meta = work.asked.call.visible_catalog(&work.control.view().meta);
    match find(work, &meta, name)? {
        Some((table, Constraint { name, .. })) => {
            let table = ObjectName { schema: Some(table.schema.to_string()), name: table.name.clone() };
            in_transaction(work, &table, &[Alteration::RenameConstraint { name, to }]).await.map(|_| ())
        }
        None if if_exists => Ok(()),
        None => Err(StatementError::of_class("42P01", format!("there is no index {name}"))),
    }
}

fn named(table: &Table, name: &str) -> Option<Constraint> {
    constraints::of(table).into_iter().find(|constraint| constraint.name.eq_ignore_ascii_case(name))
}

/// The index that a name means, if the caller may change its table.
fn find<'m>(
    work: Execution<'_>,
    meta: &'m Meta,
    name: &ObjectName,
) -> Result<Option<(&'m Table, Constraint)>, StatementError> {
    for candidate in meta.candidates(name, &work.search_path()) {
        let tables = meta.tables.values().filter(|table| table.schema == candidate.schema);
        let mut found = tables.filter_map(|table| Some((table, named(table, &name.name)?)));
        let Some(first) = found.next() else { continue };
        work.authorize_definition(&first.0.qualified_name())?;
        if found.any(|(_, other)| other.is_enforced() || first.1.is_enforced()) {
            let detail = format!("several tables have an index {name}: use ALTER TABLE … DROP or RENAME CONSTRAINT");
            return Err(StatementError::of_class("42P09", detail));
        }
        return Ok(Some(first));
    }
    Ok(None)
}
