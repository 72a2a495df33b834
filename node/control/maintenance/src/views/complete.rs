//! Refreshes a view by running its whole query.

use futures::TryFutureExt;
use raftduck_cluster::catalog::definitions::ScratchDialect;
use raftduck_model::catalog::{CatalogOp, Definition, Storage};
use raftduck_query::{Execution, StatementError};
use raftduck_sql::qualify_stored;
use raftduck_write::dml::insert_select::{InsertSelect, table_columns};

use super::storage::{ViewStorage, change, drop_table, dropped, fill};

/// Fills a new table, which then takes the old one's place. So readers get all old rows or all new ones.
pub(super) async fn refresh(storage: ViewStorage<'_>) -> Result<(), StatementError> {
    // As a statement of its own, the text would call a later macro that hides a built-in function.
    let (object, meta) = (storage.view.object.clone(), storage.work.control.view().meta.clone());
    let qualified = storage.work.scratch(move |scratch| qualify_stored(&object, &meta, &[], &ScratchDialect(scratch)));
    let Definition::View(view) = qualified.await??.definition else { return Err(dropped()) };
    let (query, materialization) = (&view.sql, storage.view.materialization);
    // Rows are inserted by position. Within one request, they come from the files that have given the columns.
    let (asked, earlier) = (storage.request()?, storage.work.control.view());
    let insert = InsertSelect { work: Execution { asked: &asked, ..storage.work }, query };
    let next = storage.create(Storage::NextRows, table_columns(insert.known_columns().await?, true)?).await?;
    // Another refresh has replaced the table if this one has lost its lease.
    let is_own = CatalogOp::Expect { table: next.id, version: next.version };
    if let Err(error) = insert.check_columns(&earlier).and_then(|()| fill(&next, &insert)).await {
        // If this fails, the next refresh drops it.
        let _ = change(storage.work, vec![is_own, drop_table(materialization, Storage::NextRows)]).await;
        return Err(error);
    }
    let swap = CatalogOp::MoveTable { table: next.qualified_name(), to: materialization.table(Storage::Rows) };
    change(storage.work, vec![is_own, drop_table(materialization, Storage::Rows), swap]).await.map(drop)
}
