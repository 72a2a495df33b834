//! The tables of monitoring agents, which create and extend them with only the role `write`.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_cluster::catalog::{self, ChangeError};
use raftduck_model::access::Privileges;
use raftduck_model::catalog::{CatalogOp, CommentTarget, ObjectKind, TableChange};
use raftduck_model::meta::{Meta, MetaReply};
use raftduck_model::table::point;
use raftduck_model::{Column, Feature, OnConflict, SchemaVersion, Table, limits};
use raftduck_request::caller::Role;
use raftduck_request::problem::{Code, Problem, SOON};
use raftduck_wire::http::RowsAnswer;
use raftduck_write::rows::Target;

use super::Upload;
use crate::session::Session;

mod points;

/// Senders create no more tables with the option `evolve` than this, so that they cannot fill the catalog.
pub const SENDER_TABLES: usize = 512;

impl Session {
    /// The table in `main` with the name of `wanted`. It is created if it is missing, and gets the columns and their
    /// comments that it lacks, if its options and the limits allow.
    pub fn sender_table<'a>(&'a self, wanted: &'a Table) -> BoxFuture<'a, Result<Arc<Table>, Problem>> {
        Box::pin(async move {
            self.require(Role::Write)?;
            let (control, bearer, name) = (&*self.gateway().control, self.bearer(), wanted.qualified_name());
            let authorize = |meta: &Meta| match meta.table_named(&name) {
                None if bearer.acting.is_some() && !bearer.has_all_of(Role::Write) => {
                    bearer.check_creation(meta, &name)
                }
                _ => bearer.check_change(meta, ObjectKind::Table, &name, Privileges::INSERT),
            };
            authorize(&control.view().meta)?;
            let is_complete = |table: &&Table| {
                wanted.columns.iter().all(|column| table.column(&column.name).is_some())
                    && comments(table, wanted).is_empty()
            };
            if let Some(table) = control.view().meta.table(&wanted.name).filter(is_complete) {
                return Ok(Arc::new(table.clone()));
            }
            // Another sender may create the table first, with other columns.
            let deadline = control.deadline();
            let mut may_change = true;
            loop {
                let meta = self.gateway().catalog().await?;
                authorize(&meta)?;
                let table = meta.table(&wanted.name);
                // Senders extend tables that they do not own.
                let control = if table.is_some() { control } else { &self.acting() };
                let ops = match table {
                    None => vec![creation(&meta, wanted)?],
                    Some(table) => match [additions(table, wanted), comments(table, wanted)].concat() {
                        ops if may_change && !ops.is_empty() => ops,
                        _ => return Ok(Arc::new(table.clone())),
                    },
                };
                match catalog::change(control, None, meta.command(ops)?, deadline).await {
                    // The rows that fit the table as it is can still be written.
                    Err(ChangeError::Refused(_)) if table.is_some() => may_change = false,
                    Err(error) => return Err(error.into()),
                    Ok(MetaReply::Table { .. }) => {}
                    Ok(_) if table.is_some() => {}
                    Ok(_) => return Err(Problem::new(Code::BadTable, format!("{:?} is not a table", wanted.name))),
                }
            }
        })
    }
}

impl Upload<'_> {
    /// Writes to a table from [`Session::sender_table`]. If it has a primary key, later rows replace earlier ones.
    pub fn to_sender_table<'a>(&'a self, table: &'a Table) -> BoxFuture<'a, Result<RowsAnswer, Problem>> {
        let target = move || async move { self.current(table).map(Target::Table) };
        let on_conflict = if table.primary_key.is_empty() { OnConflict::Fail } else { OnConflict::Replace };
        let path = self.session.gateway().control.view().meta.path_of(&table.qualified_name());
        Box::pin(async move { self.logged(&table.name, self.write(&path, on_conflict, target)).await })
    }

    /// The table as this gateway knows it now.
    fn current(&self, table: &Table) -> Result<Arc<Table>, Problem> {
        let view = self.session.gateway().control.view();
        // After a swap, the rows go to the table that has the name.
        let current = view.meta.table_named(&table.qualified_name()).or(view.meta.tables.get(&table.id));
        let current = current.ok_or_else(|| Problem::no_such_table(&table.name))?;
        self.session.bearer().check_name(&current.qualified_name())?;
        Ok(Arc::new(current.clone()))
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

fn comments(table: &Table, wanted: &Table) -> Vec<CatalogOp> {
    let comment = |sent: &Column| {
        let (_, stored) = table.column(&sent.name)?;
        let comment = Some(point::missing_comment(stored, sent)?.to_owned());
        let on = CommentTarget::Column { relation: table.qualified_name(), column: stored.name.clone() };
        Some(CatalogOp::Comment { on, comment })
    };
    wanted.columns.iter().filter(|sent| table.evolves() && sent.comment.is_some()).filter_map(comment).collect()
}
