//! Refreshes a view by running its whole query.

use raftduck_model::catalog::{CatalogOp, Storage};

use super::storage::{ViewStorage, change, drop_table};
use crate::statement::StatementError;

/// Fills a new table, which then takes the old one's place. So readers get all old rows or all new ones.
pub(super) async fn refresh(storage: ViewStorage<'_>) -> Result<(), StatementError> {
    let (query, materialization) = (&storage.view.view.sql, storage.view.materialization);
    let next = storage.create(Storage::NextRows, storage.columns(query).await?).await?;
    // Another refresh has replaced the table if this one has lost its lease.
    let is_own = CatalogOp::Expect { table: next.id, version: next.version };
    if let Err(error) = storage.insert(&next, query).await {
        // If this fails, the next refresh drops it.
        let _ = change(storage.work, vec![is_own, drop_table(materialization, Storage::NextRows)]).await;
        return Err(error);
    }
    let swap = CatalogOp::MoveTable { table: next.qualified_name(), to: materialization.table(Storage::Rows) };
    change(storage.work, vec![is_own, drop_table(materialization, Storage::Rows), swap]).await.map(drop)
}
