//! Passes a statement to the module for its kind.

use raftduck_model::access::AccessError;
use raftduck_query::{Execution, StatementError, StatementOutcome, offset_of};
use raftduck_sql::ParsedStatement;
use raftduck_sql::head::CopyStatement;
use raftduck_write::dml::copy;

use crate::{change, insert, insert_select, load};

/// Runs an INSERT, UPDATE, DELETE, MERGE or COPY FROM.
pub(crate) async fn run(work: Execution<'_>) -> Result<StatementOutcome, StatementError> {
    if let ParsedStatement::Copy(_) = &*work.asked.head {
        copy::authorize(work)?;
    }
    let (bearer, has_policies) = (&work.asked.call.bearer, work.control.view().meta.access.has_policies());
    // This code knows no grants and no policies.
    let is_free = bearer.rights().is_admin() || bearer.acting.is_none() && !has_policies;
    AccessError::unless(is_free, || {
        "to repeat a request from before the upgrade: use a new Idempotency-Key".to_owned()
    })?;
    // Large futures are boxed, since each small INSERT would copy their bytes.
    let written = match &*work.asked.head {
        ParsedStatement::Change(head) => return Box::pin(change::change(work, head.clone())).await,
        ParsedStatement::InsertValues(head) if !head.is_plain() => {
            return Box::pin(load::upsert(work, head, true)).await;
        }
        ParsedStatement::InsertSelect(head) if !head.is_plain() => {
            return Box::pin(load::upsert(work, head, false)).await;
        }
        ParsedStatement::InsertValues(head) => {
            let offset = offset_of(&work.asked.sql, &head.rows);
            insert::insert(work, head.clone()).await.map_err(|error| error.shifted(offset))
        }
        ParsedStatement::InsertSelect(head) => Box::pin(insert_select::insert(work, head)).await,
        ParsedStatement::Copy(CopyStatement::From { table, files }) => Box::pin(load::import(work, table, files)).await,
        _ => Err(StatementError::Internal("the statement writes no rows".to_owned())),
    };
    written.map(StatementOutcome::Written)
}
