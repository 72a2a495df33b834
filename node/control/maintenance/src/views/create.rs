//! CREATE MATERIALIZED VIEW.

use futures::future::BoxFuture;
use raftduck_cluster::transaction::{Claim, wait_for_table};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::Feature;
use raftduck_model::catalog::{
    CatalogOp, Definition, Materialization, ObjectKind, ObjectName, QualifiedName, Refresh, Storage, View,
};
use raftduck_model::meta::Meta;
use raftduck_query::{Execution, StatementError};
use raftduck_sql::head::{CreateMaterializedView, Existing};
use raftduck_wire::http::DdlAnswer;
use raftduck_write::ddl;
use uuid::Uuid;

use super::define::Definer;
use super::refresh;
use super::storage::{change, create_table};

pub fn create(work: Execution<'_>, head: CreateMaterializedView) -> BoxFuture<'_, Result<DdlAnswer, StatementError>> {
    Box::pin(async move {
        let meta = work.control.view().meta.clone();
        meta.require(Feature::MaterializedViews)?;
        let (name, view) = ddl::objects::new_view(work, &head.name, head.aliases.clone(), head.sql.clone()).await?;
        if name.schema.is_temporary() {
            return Err(StatementError::refused(
                "a materialized view cannot be temporary",
                "use CREATE TEMP TABLE … AS",
            ));
        }
        let key = format!("v{}", Uuid::new_v4().simple());
        let (refresh, history) =
            Definer { work, meta: &meta, name: &name, view: &view, key: &key }.refresh(&head).await?;
        let materialization =
            Materialization { key, time_zone: work.asked.call.settings.time_zone().to_owned(), refresh };

        let is_kept = head.existing == Existing::Keep && meta.occupant(ObjectKind::View, &name).is_some();
        let replaces = head.existing == Existing::Replace && meta.object(ObjectKind::View, &name).is_some();
        let history =
            history.filter(|_| !is_kept).map(|columns| create_table(&materialization, Storage::History, columns));
        let lock = match &materialization.refresh {
            Refresh::Incremental(it) if history.is_some() => guard_source(work, &meta, &it.source).await?,
            _ => None,
        };
        let key = materialization.key.clone();
        let view = View { materialization: Some(Box::new(materialization)), ..view };
        let mut ops = ddl::objects::creation(work, &meta, name.clone(), Definition::View(view.clone()), head.existing)?;
        ops.extend(history.into_iter().chain(lock));
        // A transaction's view runs its query until it is filled, after the commit.
        let is_filled = head.with_data && work.asked.call.transaction.is_none();
        if is_filled && replaces {
            ops.push(drop_view(stage(work, &key, &name, view).await?, false));
        }
        let done = DdlAnswer { table: None, ..ddl::apply(work, ops, "CREATE MATERIALIZED VIEW").await? };
        if is_filled && !replaces && work.control.view().meta.materialized_view(&key).is_some() {
            fill(work, &key, name).await?;
        }
        Ok(DdlAnswer { elapsed_ms: work.asked.call.meter.elapsed_ms(), ..done })
    })
}

/// A history restricts the changes of its table, but a transaction's view is hidden from others, and so are its changes.
/// So this waits for those, and returns the lock that a transaction needs.
async fn guard_source(
    work: Execution<'_>,
    meta: &Meta,
    source: &QualifiedName,
) -> Result<Option<CatalogOp>, WriteError> {
    let transaction = work.asked.call.transaction.as_deref();
    if let Some(table) = meta.table_named(source)
        && wait_for_table(work.control, transaction, table.id, Claim::Exclusive, work.asked.deadline).await?
    {
        return Err(WriteError::Outdated);
    }
    Ok(transaction.map(|_| CatalogOp::Lock { table: source.clone() }))
}

/// Creates and fills a temporary copy of the view, and returns its name. The view gets its rows, which go with the key.
/// So the one that it replaces serves until then, and stays as it is after a failure.
async fn stage(
    work: Execution<'_>,
    key: &str,
    name: &QualifiedName,
    mut view: View,
) -> Result<QualifiedName, StatementError> {
    view.path.insert(0, name.schema.clone());
    if let Some(Refresh::Incremental(incremental)) = view.materialization.as_mut().map(|it| &mut it.refresh) {
        incremental.history = None;
    }
    let staged = work.new_name(&ObjectName { schema: Some("temp".to_owned()), name: key.to_owned() }).await?;
    let definition = Definition::View(view);
    change(work, vec![CatalogOp::Create { name: staged.clone(), definition, if_not_exists: false }]).await?;
    let refreshed = refresh::now(work, key).await;
    if refreshed.is_err() {
        // If this fails, it is dropped with its session.
        let _ = change(work, vec![drop_view(staged.clone(), true)]).await;
    }
    refreshed.map(|()| staged)
}

/// Refreshes a new view, and drops it if its query fails.
async fn fill(work: Execution<'_>, key: &str, name: QualifiedName) -> Result<(), StatementError> {
    use StatementError::{Cancelled, Refused, Statement, Value};
    let error = match refresh::now(work, key).await {
        Ok(()) => return Ok(()),
        Err(error @ (Statement { .. } | Value { .. } | Refused { .. } | Cancelled)) => error,
        Err(error) => {
            let warning = format!("the view is created, but it runs its query until a refresh succeeds: {error}");
            work.asked.call.notices.warn(warning);
            return Ok(());
        }
    };
    if work.control.view().meta.materialized_view(key).is_some() {
        change(work, vec![drop_view(name, true)]).await?;
    }
    Err(error)
}

fn drop_view(name: QualifiedName, if_exists: bool) -> CatalogOp {
    CatalogOp::Drop { kind: ObjectKind::View, name, if_exists, keep_until: None }
}
