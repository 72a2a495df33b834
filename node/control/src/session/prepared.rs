//! Writes rows that were made for a table some time ago, and that cannot be made again: held ones, and those of sources.

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_cluster::catalog::{CatalogStaleness, with_current_catalog};
use raftduck_cluster::control::Control;
use raftduck_cluster::transaction::{Claim, Transaction, begin_attempt};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::Table;
use raftduck_model::meta::Meta;
use raftduck_request::problem::Code;
use raftduck_request::problem::Problem;
use tokio::time::Instant;

use super::Session;

pub(super) struct PreparedRows<'a> {
    /// As it was when they were made.
    pub table: &'a Arc<Table>,
    /// Whether they may replace stored rows.
    pub replace: bool,
    pub within: Option<&'a Transaction>,
    pub deadline: Instant,
}

type WriteRows<'a> = dyn Fn(Control, Arc<Table>) -> BoxFuture<'a, Result<(), Problem>> + Sync + 'a;

impl Session {
    /// Calls `write` again whenever another transaction has locked the table first, and has left it as it was.
    pub(super) async fn write_prepared(&self, rows: PreparedRows<'_>, write: &WriteRows<'_>) -> Result<(), Problem> {
        let (PreparedRows { table, replace, within, deadline }, control) = (rows, &self.waiting(None));
        let attempt = || async {
            begin_attempt(control, within, &|_| Some((table.id, Claim::Shared)), deadline).await?;
            let Some(table) = same_definition(&control.view().meta, table) else { return Ok(false) };
            write(control.clone(), table).await.map(|()| true)
        };
        let staleness = |problem: &Problem| match problem.code() {
            Code::TableDropped => CatalogStaleness::Certain,
            _ => CatalogStaleness::None,
        };
        if self.has_transactions() && with_current_catalog(control, deadline, true, staleness, attempt).await? {
            Ok(())
        } else if replace {
            // They would erase the values of new columns.
            Err(WriteError::Outdated.into())
        } else {
            // Partitions take them if the table has only gained columns.
            write(self.waiting(None), table.clone()).await
        }
    }
}

/// The table's present version, if rows for `earlier` are right for it. A change that was rolled back makes such a version.
fn same_definition(meta: &Meta, earlier: &Arc<Table>) -> Option<Arc<Table>> {
    let now = meta.tables.get(&earlier.id).filter(|now| now.renames == earlier.renames)?;
    if (now.version, now.stored_version()) == (earlier.version, earlier.stored_version()) {
        return Some(earlier.clone());
    }
    let is_replaced = now.columns.iter().any(|column| now.has_replaced_column(earlier, &column.name));
    (now.columns == earlier.columns && !is_replaced).then(|| Arc::new(now.clone()))
}
