//! Has the core write a batch.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use futures::{FutureExt, StreamExt, stream};
use raftduck_control::caller::Reservation;
use raftduck_control::upload::Upload;
use raftduck_control::{Code, Problem};
use raftduck_formats::Body;

use crate::batch::{Batch, Rejected};
use crate::request::Received;
use crate::rows::Rows;
use crate::status::is_transient;

const CONCURRENT_TABLES: usize = 8;
/// How often rows that a table refuses are taken out, before the rest is given up too.
const ATTEMPTS: usize = 100;

pub(crate) struct Stored {
    /// By the table's name. Includes the rows that an earlier attempt has written.
    pub rows: BTreeMap<String, usize>,
    pub rejected: Rejected,
}

pub(crate) async fn store(request: &Received, batch: Batch) -> Result<Stored, Problem> {
    let Batch { tables, rejected, budget, .. } = batch;
    request.meter.plan("rows");
    let write = |(name, rows)| write(request, &budget.reservation, rows).map(|outcome| (name, outcome)).boxed();
    let writes: Vec<_> = tables.into_iter().map(write).collect();
    let mut outcomes = stream::iter(writes).buffered(CONCURRENT_TABLES);
    let mut stored = Stored { rows: BTreeMap::new(), rejected };
    while let Some((name, outcome)) = outcomes.next().await {
        let Outcome { sent, written, refusal } = outcome?;
        if let Some(refusal) = refusal {
            stored.rejected.add(sent - written, format_args!("table {name:?}: {refusal}"));
        }
        stored.rows.insert(name, written);
    }
    Ok(stored)
}

struct Outcome {
    sent: usize,
    written: usize,
    refusal: Option<Problem>,
}

/// Writes the rows that the table accepts. An admin may have given it narrower types, or constraints.
async fn write(request: &Received, reservation: &Reservation, mut source: Rows) -> Result<Outcome, Problem> {
    let Received { session, meter, digest, .. } = request;
    let table = session.sender_table(&source.table).await?;
    let mut outcome = Outcome { sent: source.count(), written: 0, refusal: None };
    let mut rows = source.finish(&table).map_err(|error| Problem::internal(&error))?;
    if rows.num_rows() < outcome.sent {
        outcome.refusal = Some(Problem::new(Code::BadValue, "a TIMESTAMP_NS holds only the years 1678 to 2261"));
    }
    let mut key = (!source.uses_clock).then(|| format!("telemetry-{:016x}", digest.0));
    let deadline = session.gateway().control.deadline();
    for _ in 0..ATTEMPTS {
        let body = Arc::new(Body::of_rows(&rows)?);
        let upload =
            Upload { session, body, reservation, digest: *digest, key: key.as_deref(), meter: meter.clone(), deadline };
        let written = if source.merges {
            upload.merge_into(&table, &source.table).await
        } else {
            upload.to_sender_table(&table).await.map(drop)
        };
        let Err(problem) = written else {
            return Ok(Outcome { written: rows.num_rows(), ..outcome });
        };
        // Another release has made other rows of the same bytes, and may have written only some of them.
        if let Some(key) = key.as_mut().filter(|key| problem.code() == Code::KeyReused && !key.ends_with('+')) {
            key.push('+');
            continue;
        }
        let is_of_request =
            matches!(problem.code(), Code::Unauthorized | Code::TooLarge) && problem.body().row.is_none();
        if is_of_request || is_transient(&problem) {
            return Err(problem);
        }
        let rest = without_refused(&rows, &problem);
        outcome.refusal.get_or_insert(problem);
        let Some(rest) = rest else { break };
        rows = rest;
    }
    Ok(outcome)
}

/// `None` if the problem names no rows, or all.
fn without_refused(rows: &RecordBatch, problem: &Problem) -> Option<RecordBatch> {
    let (first, others) = (problem.body().row?, &problem.body().refused_rows);
    let is_kept = |row| row != first && others.binary_search(&row).is_err();
    let kept = BooleanArray::from((1..=rows.num_rows() as u64).map(is_kept).collect::<Vec<_>>());
    filter_record_batch(rows, &kept).ok().filter(|rest| rest.num_rows() > 0)
}
