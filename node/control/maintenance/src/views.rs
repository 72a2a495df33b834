//! Creates, refreshes and expires [materialized views](raftduck_query::materialized).

use futures::future::BoxFuture;
use raftduck_model::access::Privileges;
use raftduck_model::catalog::{Incremental, ObjectKind, ObjectName};
use raftduck_model::meta::Meta;
use raftduck_query::{Execution, StatementError};
use raftduck_wire::http::DdlAnswer;
use raftduck_write::ddl;

mod complete;
mod create;
mod define;
mod history;
mod incremental;
mod maintenance;
mod refresh;
mod storage;

pub use create::create;
pub(crate) use history::expire_with_history;
pub use maintenance::maintain_views;

/// Warns of each incremental view that has lost a table, or one of its columns, since the catalog was `before`.
pub fn warn_of_broken_views(work: Execution<'_>, before: &Meta) {
    let missing = |meta: &Meta, view: &Incremental| {
        let mut inputs = view.inputs();
        let found = inputs.find(|(name, columns)| {
            meta.table_named(name).is_none_or(|table| columns.iter().any(|(name, _)| table.column(name).is_none()))
        });
        found.map(|(name, _)| name.to_string())
    };
    let (now, path) = (work.control.view().meta.clone(), work.search_path());
    for view in now.materialized_views().filter(|view| now.lists(&path, ObjectKind::View, &view.object.name)) {
        if let Some(query) = view.incremental().filter(|query| missing(before, query).is_none())
            && let Some(table) = missing(&now, query)
        {
            work.asked.call.notices.warn(format!(
                "materialized view {:?} cannot be read any more: it needs table {table:?} with the same column names",
                view.object.name.to_string(),
            ));
        }
    }
}

/// REFRESH MATERIALIZED VIEW.
pub fn refresh<'a>(work: Execution<'a>, name: &'a ObjectName) -> BoxFuture<'a, Result<DdlAnswer, StatementError>> {
    Box::pin(async move {
        let meta = work.control.view().meta.clone();
        let name = meta.resolve(ObjectKind::View, name, &work.search_path());
        work.asked.call.authorize_change(&meta, ObjectKind::View, &name, Privileges::MAINTAIN)?;
        let Some(view) = meta.materialized_views().find(|view| view.object.name == name) else {
            return Err(match meta.occupant(ObjectKind::View, &name) {
                Some(kind) => {
                    StatementError::statement(format!("{:?} is a {kind}, not a materialized view", name.name))
                }
                None => StatementError::statement(format!("there is no materialized view {:?}", name.to_string())),
            });
        };
        // It stores only what is committed, so a transaction that has changed anything refreshes it at its end.
        if work.asked.call.transaction.as_ref().is_none_or(|transaction| transaction.id().is_none()) {
            refresh::now(Execution { control: &work.control.outside(), ..work }, view.key()).await?;
        }
        ddl::apply(work, Vec::new(), "REFRESH MATERIALIZED VIEW").await
    })
}

/// Refreshes the view with this key, unless it was dropped.
pub fn refresh_by_key<'a>(work: Execution<'a>, key: &'a str) -> BoxFuture<'a, Result<(), StatementError>> {
    let exists = work.control.view().meta.materialized_view(key).is_some();
    Box::pin(async move { if exists { refresh::now(work, key).await } else { Ok(()) } })
}
