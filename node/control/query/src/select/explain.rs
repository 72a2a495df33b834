//! EXPLAIN and EXPLAIN ANALYZE: returns a plan as rows, with the cost of its parts.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch};
use raftduck_duckdb::Profile;
use raftduck_model::meta::Meta;
use raftduck_request::answer::{Answer, record_batch, string_array};
use raftduck_request::meter::{Meter, StoreTrace};
use raftduck_sql::{Plan, PlanLine, explain, store_name};

use super::operators::{OperatorLine, describe};
use crate::error::internal;
use crate::gather::for_each_batch;
use crate::prepare::{EarlyStep, Query};
use crate::{StatementError, StatementRequest};

mod write;

/// A plan's line is indented by this many spaces for each line that it belongs to.
const INDENT: usize = 2;

#[derive(Clone, Copy)]
pub(super) struct Explained<'a> {
    pub query: &'a Query,
    pub plan: &'a Plan,
    /// Why the query is not spread.
    pub obstacle: Option<&'a str>,
}

/// A row of EXPLAIN ANALYZE.
#[derive(Default)]
struct Row {
    depth: usize,
    text: String,
    /// The rows and bytes that were sent, and the rows that were read.
    counted: [Option<u64>; 3],
    /// From the arrival of the request.
    start: Option<Duration>,
    time: Option<Duration>,
}

impl Explained<'_> {
    /// The plan, with one line in each row.
    pub(super) fn planned(self) -> Result<RecordBatch, StatementError> {
        let lines = self.query.early.iter().map(EarlyStep::line).chain(self.lines(false).map(|line| line.text));
        record_batch(vec![("plan", string_array(lines))]).map_err(internal)
    }

    /// Reads an answer to its end. Returns the plan as a tree, with measurements of its parts.
    pub(super) async fn analyzed(self, asked: &StatementRequest, answer: Answer) -> Result<Answer, StatementError> {
        let mut rows = 0;
        let count = |batch: RecordBatch| {
            rows += batch.num_rows() as u64;
            Ok(())
        };
        for_each_batch(asked, answer.pieces, count).await?;
        Ok(Answer::of(table(&self.rows(&asked.call.meter, rows))?, answer.coverage, asked.max_rows))
    }

    fn lines(self, has_run: bool) -> impl Iterator<Item = PlanLine> {
        let obstacle = self.obstacle.map(|why| format!("  not spread over all replicas: {why}").into());
        let files = self.query.files.iter().filter_map(move |(table, files)| {
            Some(format!("  {}: {}", self.query.catalog.tables.get(table)?.name, files.summary(has_run)).into())
        });
        explain(self.plan, &self.query.catalog).into_iter().chain(files).chain(obstacle)
    }

    fn rows(self, meter: &Meter, result_rows: u64) -> Vec<Row> {
        let (traced, took, catalog) = (meter.traced(), meter.elapsed(), &*self.query.catalog);
        let mut rows = Vec::new();
        for step in &self.query.early {
            rows.push(Row { text: step.line(), ..Row::default() });
            rows.extend(by_stores(step.traced.iter().collect(), 1, catalog));
        }
        for PlanLine { text, answers } in self.lines(true) {
            let depth = (text.len() - text.trim_start().len()) / INDENT;
            rows.push(Row { depth, text: text.trim_start().to_owned(), ..Row::default() });
            let own = traced.iter().filter(|(answer, ..)| answers.as_ref() == Some(&answer.name));
            rows.extend(by_stores(own.collect(), depth + 1, catalog));
        }
        // The time after the last store's answer belongs to the rest of the statement.
        let sent = traced.iter().map(|(.., end)| *end).max().unwrap_or_default();
        let on_gateway = operators(&meter.profile(), 2, catalog);
        if !on_gateway.is_empty() {
            rows.push(Row { depth: 1, text: "on the gateway".to_owned(), ..Row::default() });
            rows.extend(on_gateway);
        }
        let text = match self.plan {
            Plan::Local { .. } | Plan::PerStore { .. } => "the result is sent",
            _ => "the rest runs, the result is sent",
        };
        let (start, time) = (Some(sent), Some(took.saturating_sub(sent)));
        rows.push(Row { depth: 0, text: text.to_owned(), counted: [Some(result_rows), None, None], start, time });
        rows
    }
}

/// A row for each answer, in the order in which they have ended. The others have run the same query as the last.
fn by_stores(answers: Vec<&StoreTrace>, depth: usize, catalog: &Meta) -> Vec<Row> {
    let row = |(answer, start, end): &&StoreTrace| Row {
        depth,
        text: format!("by store {}", store_name(answer.store, catalog)),
        counted: [answer.rows, answer.bytes, answer.rows_read].map(Some),
        start: Some(*start),
        time: Some(end.saturating_sub(*start)),
    };
    let slowest = answers.last().map(|(answer, ..)| operators(&answer.profile, depth + 1, catalog));
    answers.iter().map(row).chain(slowest.unwrap_or_default()).collect()
}

fn operators(profile: &Profile, base: usize, catalog: &Meta) -> Vec<Row> {
    let row = |OperatorLine { depth, text, rows, time }| Row {
        depth: base + depth,
        text,
        counted: [Some(rows), None, None],
        start: None,
        time: Some(time),
    };
    describe(profile, catalog).into_iter().map(row).collect()
}

/// The rows' texts, behind the lines that connect each to the one above that it belongs to.
fn tree(rows: &[Row]) -> Vec<String> {
    // For each depth from 1 on, whether a later row continues its line.
    let mut continues: Vec<bool> = Vec::new();
    let draw = |Row { depth, text, .. }: &Row| {
        continues.resize(*depth, false);
        let Some((has_sibling, outer)) = continues.split_last_mut() else { return text.clone() };
        let outer: String = outer.iter().map(|continues| if *continues { "│  " } else { "   " }).collect();
        format!("{outer}{} {text}", if std::mem::replace(has_sibling, true) { "├─" } else { "└─" })
    };
    let mut lines: Vec<String> = rows.iter().rev().map(draw).collect();
    lines.reverse();
    lines
}

fn table(rows: &[Row]) -> Result<RecordBatch, StatementError> {
    let number = |place: usize| -> ArrayRef {
        let value = |row: &Row| row.counted.get(place).copied().flatten().and_then(|value| i64::try_from(value).ok());
        Arc::new(rows.iter().map(value).collect::<Int64Array>())
    };
    // With a precision of microseconds.
    let millis = |of: fn(&Row) -> Option<Duration>| -> ArrayRef {
        Arc::new(rows.iter().map(|row| Some(of(row)?.as_micros() as f64 / 1e3)).collect::<Float64Array>())
    };
    let columns = vec![
        ("start_ms", millis(|row| row.start)),
        ("ms", millis(|row| row.time)),
        ("rows", number(0)),
        ("bytes", number(1)),
        ("rows_read", number(2)),
        // The last column, because its lines are long.
        ("plan", string_array(tree(rows))),
    ];
    record_batch(columns).map_err(internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_connect_each_row_to_the_one_that_it_belongs_to() {
        let rows = [0, 1, 2, 2, 3, 1, 2, 0, 1].map(|depth| Row { depth, text: depth.to_string(), ..Row::default() });
        assert_eq!(tree(&rows), ["0", "├─ 1", "│  ├─ 2", "│  └─ 2", "│     └─ 3", "└─ 1", "   └─ 2", "0", "└─ 1"]);
    }
}
