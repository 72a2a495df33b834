//! Statements that write rows: INSERT, UPDATE, DELETE, MERGE, COPY and CREATE TABLE … AS.

use raftduck_query::{Execution, StatementError, StatementOutcome, offset_of};
use raftduck_sql::ParsedStatement;

mod assignments;
pub mod change;
mod columns;
mod copy;
mod found;
mod idempotency;
pub(crate) mod insert;
pub mod insert_select;
mod load;
mod on_conflict;
pub mod points;
mod replace;
pub mod returning;
mod spool;
mod upsert;

/// Runs the statement with the catalog that this gateway has.
pub async fn run(work: Execution<'_>) -> Result<StatementOutcome, StatementError> {
    // Large futures are boxed, since each small INSERT would copy their bytes.
    let written = match &*work.asked.head {
        ParsedStatement::Change(head) => return Box::pin(change::change(work, head.clone())).await,
        ParsedStatement::InsertValues(head) if !head.is_plain() => {
            return Box::pin(upsert::insert(work, head, true)).await;
        }
        ParsedStatement::InsertSelect(head) if !head.is_plain() => {
            return Box::pin(upsert::insert(work, head, false)).await;
        }
        ParsedStatement::InsertValues(head) => {
            let offset = offset_of(&work.asked.sql, &head.rows);
            insert::insert(work, head.clone()).await.map_err(|error| error.shifted(offset))
        }
        ParsedStatement::InsertSelect(head) => Box::pin(insert_select::insert(work, head)).await,
        ParsedStatement::CreateTableAs(head) => Box::pin(insert_select::create(work, head)).await,
        ParsedStatement::Copy(head) => Box::pin(copy::run(work, head)).await,
        _ => Err(StatementError::Internal("the statement writes no rows".to_owned())),
    };
    written.map(StatementOutcome::Written)
}
