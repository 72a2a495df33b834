//! EXPLAIN and EXPLAIN ANALYZE of a statement that writes.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use raftduck_legacy::WritePath;
use raftduck_query::gather::for_each_batch;
use raftduck_query::{Execution, StatementError, StatementOutcome, StatementRequest};
use raftduck_request::answer::Answer;
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::ParsedStatement;
use raftduck_sql::head::ExplainWrite;
use raftduck_write::dml::explain::plan;

const WRITTEN: &str = "the rest runs, the rows are written";
const DUPLICATE: &str = "nothing is written: an earlier attempt under the Idempotency-Key has done that";

/// The request for the write itself.
pub(super) fn write_of(asked: &StatementRequest, head: &ExplainWrite) -> StatementRequest {
    let write = Arc::new(ParsedStatement::clone(&head.write));
    // A translator would return the statement with its EXPLAIN.
    StatementRequest { sql: head.sql.clone(), head: write, translator: None, ..asked.clone() }
}

/// The columns of the result.
pub(super) fn schema(work: Execution<'_>, head: &ExplainWrite) -> Result<SchemaRef, StatementError> {
    let empty = if head.runs() { work.analyzed_write(&[], WRITTEN, None) } else { work.planned_write(&[]) };
    Ok(empty?.schema)
}

pub(super) async fn run(work: Execution<'_>, head: &ExplainWrite) -> Result<Answer, StatementError> {
    // The row limit is for the plan's lines.
    let asked = StatementRequest { max_rows: None, ..write_of(work.asked, head) };
    let write = Execution { asked: &asked, ..work };
    let planned = plan(write, head.explain).await?;
    if !head.runs() {
        asked.record_plan(work.control, "explain");
        return work.planned_write(&planned.lines);
    }
    if planned.may_be_traced {
        asked.call.meter.trace();
    }
    let (outcome, rows) = match WritePath::of(work.control).run(write).await? {
        StatementOutcome::Written(written) if written.duplicate => (DUPLICATE, Some(written.rows)),
        StatementOutcome::Written(written) => (WRITTEN, Some(written.rows)),
        StatementOutcome::Answer(returned) => (WRITTEN, Some(count_returned(&asked, returned).await?)),
        StatementOutcome::Done(_) => (WRITTEN, None),
    };
    work.analyzed_write(&planned.lines, outcome, rows)
}

/// Discards the rows of RETURNING. The write is done by now, so no error here may cause another attempt.
async fn count_returned(asked: &StatementRequest, returned: Answer) -> Result<u64, StatementError> {
    let mut rows = 0;
    let count = |batch: RecordBatch| {
        rows += batch.num_rows() as u64;
        Ok(())
    };
    if let Err(error) = for_each_batch(asked, returned.pieces, count).await {
        let detail = format!("the statement has written its rows, but its RETURNING has failed: {error}");
        return Err(StatementError::Final(Problem::new(Code::NotReturned, detail).hint("do not send it again")));
    }
    Ok(rows)
}
