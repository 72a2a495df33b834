//! Materialized views.
//!
//! A *complete* view stores its query's result, which a refresh replaces. An *incremental* one stores partial results of
//! `segments` of its source, and a `read` merges them with those of all other rows. Rows never change, and new ones lie
//! behind all segments. So a segment is right for as long as none of its rows is deleted, which a count shows. Writers
//! know nothing of views.

use raftduck_model::catalog::{ObjectKind, ObjectName};
use raftduck_wire::http::DdlAnswer;

use super::{Execution, StatementError, ddl};

mod complete;
mod create;
mod history;
mod incremental;
mod maintenance;
mod read;
mod record;
mod refresh;
mod segments;
mod source;
mod status;
mod storage;

pub(super) use create::create;
pub(super) use history::expire_with_history;
pub(crate) use maintenance::maintain_views;

/// REFRESH MATERIALIZED VIEW.
pub(super) async fn refresh(work: Execution<'_>, name: &ObjectName) -> Result<DdlAnswer, StatementError> {
    let meta = work.control.view().meta.clone();
    let name = meta.resolve(ObjectKind::View, name, &work.search_path());
    work.asked.call.authorize_change(&name)?;
    let Some(view) = meta.materialized_views().find(|view| view.object.name == name) else {
        return Err(match meta.occupant(ObjectKind::View, &name) {
            Some(kind) => StatementError::statement(format!("{:?} is a {kind}, not a materialized view", name.name)),
            None => StatementError::statement(format!("there is no materialized view {:?}", name.to_string())),
        });
    };
    refresh::now(work, view.key()).await?;
    ddl::apply(work, Vec::new(), "REFRESH MATERIALIZED VIEW").await
}
