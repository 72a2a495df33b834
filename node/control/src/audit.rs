//! Writes the audit log. It is a table in the cluster's own schema, so it has replicas, a retention and backups like any.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use raftduck_cluster::audit::COLUMNS;
use raftduck_cluster::catalog;
use raftduck_formats::Format;
use raftduck_model::access::{AUDIT_TABLE, is_audit_table};
use raftduck_model::catalog::{CatalogOp, DatabaseName, QualifiedName, SchemaName, TableChange};
use raftduck_model::table_options::OptionChanges;
use raftduck_model::{Column, OnConflict, SchemaVersion, Table};
use raftduck_request::caller::{Bearer, Caller, Role};
use raftduck_request::problem::Problem;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::gateway::Gateway;

/// So not even an admin can remove the entries of the last day.
pub(crate) const MIN_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);
const INTERVAL: Duration = Duration::from_millis(500);

impl Gateway {
    /// Never returns.
    pub fn keep_audit_log(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let queue = &self.control.audit;
            loop {
                let _ = timeout(INTERVAL, queue.urgent.notified()).await;
                let (pending, key) = (queue.take(&self.control.name), Uuid::new_v4().to_string());
                while !pending.lines.is_empty()
                    && let Err(problem) = Box::pin(self.append_audit(&pending.lines, &key)).await
                {
                    tracing::warn!(error = problem.body().detail, "entries of the audit log wait to be written");
                    sleep(4 * INTERVAL).await;
                }
                queue.confirm(&pending);
            }
        })
    }

    async fn append_audit(&self, lines: &[u8], key: &str) -> Result<(), Problem> {
        let (table, lines) = (self.audit_table().await?, lines.to_vec().into());
        let read = move || Ok((raftduck_formats::read(Format::Ndjson, &lines, &table)?, table));
        let (rows, table) = self.run_blocking(Caller::Views, self.control.deadline(), read).await?;
        let session = self.session(Bearer::new(Caller::Views, Role::Admin), "audit", DatabaseName::default())?;
        session.store(table, rows, OnConflict::Fail, Some(key), None).await
    }

    /// Creates the table if it is missing, and gives the log its retention.
    async fn audit_table(&self) -> Result<Arc<Table>, Problem> {
        let (control, name) = (&self.control, QualifiedName::new(SchemaName::STORAGE, AUDIT_TABLE));
        let (mut meta, mut is_newest) = (control.view().meta.clone(), false);
        loop {
            let retention = meta.access.audit_retention().to_owned();
            let options = [("retention", retention.as_str()), ("retention_column", "logged_at")];
            let options = OptionChanges::from(options.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))));
            let wanted = definition().with_options(&options)?;
            let outdated =
                meta.tables.values().filter(|table| is_audit_table(table) && table.options != wanted.options);
            let alter = |table: &Table| CatalogOp::AlterTable {
                table: table.qualified_name(),
                change: TableChange::SetOptions(options.clone()),
            };
            let mut ops = Vec::from_iter(outdated.map(alter));
            match meta.table_named(&name) {
                Some(table) if ops.is_empty() => return Ok(Arc::new(table.clone())),
                _ => ops.push(CatalogOp::CreateTable { table: Box::new(wanted), if_not_exists: true }),
            }
            if std::mem::replace(&mut is_newest, true) {
                catalog::change(control, None, meta.command(ops)?, control.deadline()).await?;
            }
            meta = self.catalog().await?;
        }
    }
}

fn definition() -> Table {
    let column = |text: &str| {
        let (name, kind) = text.split_once(' ').unwrap_or((text, "VARCHAR"));
        Some(Column::new(name, kind.parse().ok()?))
    };
    let columns = COLUMNS.split(", ").filter_map(column).collect();
    Table {
        schema: SchemaName::STORAGE,
        name: AUDIT_TABLE.to_owned(),
        version: SchemaVersion(1),
        columns,
        ..Table::default()
    }
}
