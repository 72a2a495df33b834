//! The tables of monitoring agents, which create and extend them with only the role `write`.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_model::catalog::{CatalogOp, TableChange};
use raftduck_model::meta::{Meta, MetaReply};
use raftduck_model::{Feature, OnConflict, SchemaVersion, Table, limits};
use raftduck_wire::http::RowsAnswer;

use super::Upload;
use crate::caller::Role;
use crate::catalog::{self, ChangeError};
use crate::problem::{Code, Problem, SOON};
use crate::session::Session;
use crate::write::Target;

/// Senders create no more tables with the option `evolve` than this, so that they cannot fill the catalog.
pub const SENDER_TABLES: usize = 512;

impl Session {
    /// The table in `main` with the name of `wanted`. It is created if it is missing, and gets the columns that it lacks
    /// if its options and the limits allow.
    pub fn sender_table<'a>(&'a self, wanted: &'a Table) -> BoxFuture<'a, Result<Arc<Table>, Problem>> {
        Box::pin(async move {
            self.require(Role::Write)?;
            self.bearer().check_change(&wanted.qualified_name())?;
            let control = &self.gateway().control;
            let is_complete = |table: &&Table| wanted.columns.iter().all(|column| table.column(&column.name).is_some());
            if let Some(table) = control.view().meta.table(&wanted.name).filter(is_complete) {
                return Ok(Arc::new(table.clone()));
            }
            // Another sender may create the table first, with other columns.
            let deadline = control.deadline();
            let mut may_change = true;
            loop {
                let meta = self.gateway().catalog().await?;
                let table = meta.table(&wanted.name);
                let ops = match table {
                    None => vec![creation(&meta, wanted)?],
                    Some(table) => match additions(table, wanted) {
                        ops if may_change && !ops.is_empty() => ops,
                        _ => return Ok(Arc::new(table.clone())),
                    },
                };
                match catalog::change(control, None, meta.command(ops)?, deadline).await {
                    // The rows that fit the table as it is can still be written.
                    Err(ChangeError::Refused(_)) if table.is_some() => may_change = false,
                    Err(error) => return Err(error.into()),
                    Ok(MetaReply::Table { .. }) => {}
                    Ok(_) => return Err(Problem::new(Code::BadTable, format!("{:?} is not a table", wanted.name))),
                }
            }
        })
    }
}

impl Upload<'_> {
    /// Writes to a table from [`Session::sender_table`]. If it has a primary key, later rows replace earlier ones.
    pub fn to_sender_table<'a>(&'a self, table: &'a Table) -> BoxFuture<'a, Result<RowsAnswer, Problem>> {
        let target = || async {
            let view = self.session.gateway().control.view();
            let current = view.meta.tables.get(&table.id).ok_or_else(|| Problem::no_such_table(&table.name))?;
            self.session.bearer().check_change(&current.qualified_name())?;
            Ok(Target::Table(Arc::new(current.clone())))
        };
        let on_conflict = if table.primary_key.is_empty() { OnConflict::Fail } else { OnConflict::Replace };
        Box::pin(self.logged(&table.name, self.write(on_conflict, target)))
    }
}

fn creation(meta: &Meta, wanted: &Table) -> Result<CatalogOp, Problem> {
    // Senders keep their rows until the upgrade has ended.
    meta.require(Feature::Catalog)
        .map_err(|error| Problem::new(Code::NotReady, error.to_string()).retry_after(SOON))?;
    if wanted.evolves() && meta.tables.values().filter(|table| table.evolves()).count() >= SENDER_TABLES {
        let detail = format!("senders may create {SENDER_TABLES} tables: an admin has to create {:?}", wanted.name);
        return Err(Problem::new(Code::BadTable, detail));
    }
    let table = Box::new(Table { version: SchemaVersion(1), ..wanted.clone() });
    Ok(CatalogOp::CreateTable { table, if_not_exists: true })
}

fn additions(table: &Table, wanted: &Table) -> Vec<CatalogOp> {
    let room = if table.evolves() { limits::COLUMNS.saturating_sub(table.columns.len()) } else { 0 };
    let missing = wanted.columns.iter().filter(|column| table.column(&column.name).is_none()).take(room);
    let changes = missing.map(|column| TableChange::AddColumn { column: column.clone(), if_not_exists: true });
    changes.map(|change| CatalogOp::AlterTable { table: table.qualified_name(), change }).collect()
}
