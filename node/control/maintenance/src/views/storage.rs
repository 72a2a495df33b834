//! Creates, fills and prunes the tables of a view, with the settings of the view's creator.

use std::sync::Arc;

use raftduck_cluster::catalog;
use raftduck_cluster::transaction::Transaction;
use raftduck_legacy::WritePath;
use raftduck_model::access::{AccessError, Rights};
use raftduck_model::catalog::{CatalogOp, Materialization, MaterializedView, ObjectKind, QualifiedName, Storage};
use raftduck_model::ident::quote;
use raftduck_model::meta::MetaReply;
use raftduck_model::{Column, ColumnType, Table};
use raftduck_query::{Execution, StatementError, StatementRequest};
use raftduck_sql::materialized::BATCH;
use raftduck_write::dml::insert_select::{InsertSelect, table_columns};

#[derive(Clone, Copy)]
pub(super) struct ViewStorage<'a> {
    pub work: Execution<'a>,
    pub view: MaterializedView<'a>,
    /// The transaction of its writes. That is never a client's, since a view stores only what is committed.
    pub within: Option<&'a Arc<Transaction>>,
}

impl<'a> ViewStorage<'a> {
    pub(super) fn query(self, sql: &'a str) -> Result<ViewQuery<'a>, StatementError> {
        Ok(ViewQuery { work: self.work, asked: self.request()?, sql })
    }

    /// Creates an empty table, in place of any that the view has for this purpose.
    pub(super) async fn create(self, storage: Storage, columns: Vec<Column>) -> Result<Table, StatementError> {
        let materialization = self.view.materialization;
        match change(
            self.work,
            vec![drop_table(materialization, storage), create_table(materialization, storage, columns)],
        )
        .await?
        {
            MetaReply::Table { table } => Ok(table),
            _ => Err(dropped()),
        }
    }

    /// Stores a partial result under a number.
    pub(super) async fn insert_batch(self, table: &Table, batch: u64, partial: &str) -> Result<(), StatementError> {
        self.query(&format!("SELECT {batch}, * FROM ({partial})"))?.fill(table).await
    }

    pub(super) async fn delete(self, storage: Storage, condition: &str) -> Result<(), StatementError> {
        let cluster = self.work.control.view();
        let table = cluster.meta.storage(self.view, storage).ok_or_else(dropped)?;
        WritePath::of(self.work.control)
            .delete_where(self.work, &cluster, table, condition, self.within)
            .await
            .map(drop)
    }

    fn request(self) -> Result<StatementRequest, StatementError> {
        let MaterializedView { object, view, materialization } = self.view;
        let path: Vec<_> = [&object.name.schema].into_iter().chain(&view.path).map(|schema| quote(schema)).collect();
        let settings = [("TimeZone", &materialization.time_zone), ("search_path", &path.join(", "))];
        let mut asked = self.work.asked.derived().with_settings(settings)?;
        asked.call.transaction = self.within.cloned();
        let meta = self.work.control.view().meta.clone();
        let owner = meta
            .owner_rights(ObjectKind::View, &object.name)
            .map_or_else(|| self.work.asked.call.bearer.rights(), Arc::new);
        if let Some(incremental) = self.view.incremental() {
            let denial = || {
                let tables = Vec::from_iter(incremental.inputs().map(|(name, _)| name.to_string())).join(" or ");
                format!("for table {tables}: the view's owner may not read all of it")
            };
            // A history has to take the rows that expire.
            AccessError::unless(self.view.history().is_some() || meta.may_read_source(&owner, incremental), denial)?;
        } else if !owner.is_admin() {
            asked.call.bearer = asked.call.bearer.acting_as(Rights::clone(&owner), &meta.access);
        }
        Ok(StatementRequest { is_generated: self.view.incremental().is_some(), ..asked })
    }
}

/// A query whose rows the view stores. Its steps share one request, so that its columns and rows are of the same files.
pub(super) struct ViewQuery<'a> {
    work: Execution<'a>,
    asked: StatementRequest,
    sql: &'a str,
}

impl ViewQuery<'_> {
    pub(super) fn insert(&self) -> InsertSelect<'_> {
        InsertSelect { work: Execution { asked: &self.asked, ..self.work }, query: self.sql }
    }

    /// The columns of a table for its rows.
    pub(super) async fn columns(&self) -> Result<Vec<Column>, StatementError> {
        table_columns(self.insert().known_columns().await?, true)
    }

    /// Inserts its rows, by the positions of their columns.
    pub(super) async fn fill(&self, table: &Table) -> Result<(), StatementError> {
        let positions: Vec<usize> = (0..table.columns.len()).collect();
        let written =
            WritePath::of(self.work.control).insert(&self.insert(), Arc::new(table.clone()), &positions).await;
        written.map(drop).map_err(|error| error.map_offset(|_| None))
    }
}

/// The columns of a table for partial results that have these.
pub(super) fn with_batch(columns: Vec<Column>) -> Vec<Column> {
    [Column::new(BATCH, ColumnType::UBigInt)].into_iter().chain(columns).collect()
}

pub(super) fn create_table(materialization: &Materialization, storage: Storage, columns: Vec<Column>) -> CatalogOp {
    let QualifiedName { schema, name } = materialization.table(storage);
    CatalogOp::CreateTable {
        table: Box::new(Table { schema, name, columns, ..Table::default() }),
        if_not_exists: false,
    }
}

pub(super) fn drop_table(materialization: &Materialization, storage: Storage) -> CatalogOp {
    CatalogOp::Drop { kind: ObjectKind::Table, name: materialization.table(storage), if_exists: true, keep_until: None }
}

pub(super) async fn change(work: Execution<'_>, ops: Vec<CatalogOp>) -> Result<MetaReply, StatementError> {
    let command = work.control.view().meta.command(ops)?;
    Ok(catalog::change(work.control, None, command, work.asked.deadline).await?)
}

pub(super) fn dropped() -> StatementError {
    StatementError::statement("the materialized view was dropped or replaced meanwhile")
}
