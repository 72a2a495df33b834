//! EXPLAIN and EXPLAIN ANALYZE: returns a plan as rows, with the cost of its parts.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch};
use raftduck_request::answer::{Answer, record_batch, string_array};
use raftduck_request::meter::{StoreAnswer, StoreTrace};
use raftduck_sql::{Plan, PlanLine, explain};

use crate::error::internal;
use crate::gather::for_each_batch;
use crate::prepare::EarlyStep;
use crate::{StatementError, StatementRequest};

/// The lines of a plan, and the `obstacle` to spreading it.
fn lines_of(plan: &Plan, obstacle: Option<&str>) -> impl Iterator<Item = PlanLine> {
    explain(plan).into_iter().chain(obstacle.map(|why| format!("  not spread over all replicas: {why}").into()))
}

/// The plan, with one line in each row. `early` are the subqueries that ran before.
pub(super) fn planned(early: &[EarlyStep], plan: &Plan, obstacle: Option<&str>) -> Result<RecordBatch, StatementError> {
    let lines = early.iter().map(EarlyStep::line).chain(lines_of(plan, obstacle).map(|line| line.text));
    record_batch(vec![("plan", string_array(lines))]).map_err(internal)
}

/// Reads an answer to its end. Returns the plan with measurements of each store's answers and the whole statement.
pub(super) async fn analyzed(
    asked: &StatementRequest,
    early: &[EarlyStep],
    plan: &Plan,
    obstacle: Option<&str>,
    answer: Answer,
) -> Result<Answer, StatementError> {
    let mut rows = 0;
    let count = |batch: RecordBatch| {
        rows += batch.num_rows() as u64;
        Ok(())
    };
    for_each_batch(asked, answer.pieces, count).await?;
    let meter = &asked.call.meter;
    let measured = table(early, plan, obstacle, &meter.traced(), rows, meter.elapsed())?;
    Ok(Answer::of(measured, answer.coverage, asked.max_rows))
}

/// A row of EXPLAIN ANALYZE.
#[derive(Default)]
struct Row {
    text: String,
    /// The rows and bytes that were sent, and the rows that were read.
    counted: [Option<u64>; 3],
    /// Begin and end, relative to the arrival of the request.
    from_to: Option<(Duration, Duration)>,
}

fn table(
    early: &[EarlyStep],
    plan: &Plan,
    obstacle: Option<&str>,
    traced: &[StoreTrace],
    rows: u64,
    took: Duration,
) -> Result<RecordBatch, StatementError> {
    let by_store = |(StoreAnswer { store, rows, bytes, rows_read, .. }, from, to): &StoreTrace| Row {
        text: format!("    by store {store}"),
        counted: [Some(*rows), Some(*bytes), Some(*rows_read)],
        from_to: Some((*from, *to)),
    };
    let mut lines = Vec::new();
    for step in early {
        lines.push(Row { text: step.line(), ..Row::default() });
        lines.extend(step.traced.iter().map(by_store));
    }
    for line in lines_of(plan, obstacle) {
        lines.push(Row { text: line.text, ..Row::default() });
        let of_it = traced.iter().filter(|(answer, ..)| line.answers.as_ref() == Some(&answer.name));
        lines.extend(of_it.map(by_store));
    }
    // The time after the last store's answer belongs to the rest of the statement.
    let sent = traced.iter().map(|(.., to)| *to).max().unwrap_or_default();
    let text = if matches!(plan, Plan::Local { .. } | Plan::PerStore { .. }) {
        "the result is sent"
    } else {
        "the rest runs, the result is sent"
    };
    lines.push(Row { text: text.to_owned(), counted: [Some(rows), None, None], from_to: Some((sent, took)) });

    // With a precision of microseconds.
    let millis = |time: Duration| time.as_micros() as f64 / 1e3;
    let number = |place: usize| -> ArrayRef {
        let value = |row: &Row| row.counted.get(place).copied().flatten().and_then(|value| i64::try_from(value).ok());
        Arc::new(lines.iter().map(value).collect::<Int64Array>())
    };
    let time = |of: fn(Duration, Duration) -> Duration| -> ArrayRef {
        let value = |row: &Row| row.from_to.map(|(from, to)| millis(of(from, to)));
        Arc::new(lines.iter().map(value).collect::<Float64Array>())
    };
    let columns = vec![
        ("start_ms", time(|from, _| from)),
        ("ms", time(|from, to| to.saturating_sub(from))),
        ("rows", number(0)),
        ("bytes", number(1)),
        ("rows_read", number(2)),
        // The last column, because its lines are long.
        ("plan", string_array(lines.iter().map(|row| &row.text))),
    ];
    record_batch(columns).map_err(internal)
}
