//! Refreshes a view by running its whole query.

use raftduck_cluster::catalog::definitions::ScratchDialect;
use raftduck_model::catalog::{CatalogOp, Definition, Storage};
use raftduck_query::StatementError;
use raftduck_sql::qualify_stored;

use super::storage::{ViewStorage, change, drop_table, dropped};

/// Fills a new table, which then takes the old one's place. So readers get all old rows or all new ones.
pub(super) async fn refresh(storage: ViewStorage<'_>) -> Result<(), StatementError> {
    // As a statement of its own, the text would call a later macro that hides a built-in function.
    let (object, meta) = (storage.view.object.clone(), storage.work.control.view().meta.clone());
    let qualified = storage.work.scratch(move |scratch| qualify_stored(&object, &meta, &[], &ScratchDialect(scratch)));
    let Definition::View(view) = qualified.await??.definition else { return Err(dropped()) };
    let (query, materialization) = (storage.query(&view.sql)?, storage.view.materialization);
    let earlier = storage.work.control.view();
    let next = storage.create(Storage::NextRows, query.columns().await?).await?;
    // Another refresh has replaced the table if this one has lost its lease.
    let is_own = CatalogOp::Expect { table: next.id, version: next.version };
    let filled = async {
        query.insert().check_columns(&earlier).await?;
        // The query may run for long, and a catalog can be large.
        drop(earlier);
        query.fill(&next).await
    };
    if let Err(error) = filled.await {
        // If this fails, the next refresh drops it.
        let _ = change(storage.work, vec![is_own, drop_table(materialization, Storage::NextRows)]).await;
        return Err(error);
    }
    let swap = CatalogOp::MoveTable { table: next.qualified_name(), to: materialization.table(Storage::Rows) };
    change(storage.work, vec![is_own, drop_table(materialization, Storage::Rows), swap]).await.map(drop)
}
