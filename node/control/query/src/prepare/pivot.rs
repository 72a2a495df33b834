//! Adds the list of values to PIVOT clauses that have none. The values become the columns of the result.

use std::ops::Range;

use arrow::array::AsArray;
use futures::future::BoxFuture;
use raftduck_sql::{classify, unlisted};
use raftduck_wire::http::Partial;

use super::spliced::SplicedSql;
use crate::gather::gather;
use crate::{Execution, StatementError, StatementRequest};

/// The most columns that a PIVOT makes from one column. DuckDB's own limit is ten times as high, and few clients accept
/// as many.
const MAX_COLUMNS: u64 = 10_000;
/// The most lists that are added to a query, one for each column of a PIVOT, also of nested ones.
const MAX_ROUNDS: usize = 16;

/// A query whose PIVOT clauses all have lists of values.
#[derive(Default)]
pub struct ExpandedPivots {
    /// The query after each added list. The last one is complete.
    steps: Vec<SplicedSql>,
}

impl ExpandedPivots {
    /// The expanded query; none if nothing was added.
    pub fn text(&self) -> Option<&str> {
        self.steps.last().map(|last| last.text.as_str())
    }

    /// The offset in the user's query for an offset in the expanded one; none within an added list.
    pub fn user_offset(&self, offset: usize) -> Option<usize> {
        self.steps.iter().rev().try_fold(offset, |offset, step| step.user_offset(offset))
    }
}

impl<'a> Execution<'a> {
    /// Reads the values that the query's PIVOT clauses need. Values that are written after this get no column.
    pub fn expand_pivots(self, text: &'a str) -> BoxFuture<'a, Result<ExpandedPivots, StatementError>> {
        Box::pin(async move {
            let mut expanded = ExpandedPivots::default();
            while let Some(column) =
                unlisted(expanded.text().unwrap_or(text)).filter(|_| expanded.steps.len() < MAX_ROUNDS)
            {
                let asked =
                    StatementRequest { partial: Partial::Deny, max_rows: Some(MAX_COLUMNS), ..self.asked.clone() };
                let work = Execution { asked: &asked, ..self };
                let found = gather(work, || work.view_for(&column.values), &column.values).await;
                // Most of that query is generated, so its offsets mean nothing to the user.
                let (rows, more) = found.map_err(|error| error.map_offset(|_| None))?;
                if more {
                    let detail = format!("the PIVOT would make more than {MAX_COLUMNS} columns");
                    return Err(StatementError::refused(
                        detail,
                        "name the values that are to be columns: ON c IN ('a', 'b')",
                    ));
                }
                let values: Vec<String> = rows
                    .iter()
                    .filter_map(|batch| batch.column(0).as_string_opt::<i32>())
                    .flat_map(|texts| texts.iter().flatten().map(|text| format!("'{}'", text.replace('\'', "''"))))
                    .collect();
                if values.is_empty() {
                    return Err(StatementError::statement("the PIVOT has no columns: there are no values for them"));
                }
                let text = expanded.text().unwrap_or(text);
                let mut spliced = SplicedSql::default();
                let Range { start, end } = column.column;
                spliced.push_user(text, &(0..start)).push("(").push_user(text, &(start..end));
                spliced.push(&format!(") IN ({})", values.join(", "))).push_user(text, &(end..text.len()));
                // The values may be long, so the query has to stay within the limits for users' statements.
                classify(&spliced.text)?;
                expanded.steps.push(spliced);
            }
            Ok(expanded)
        })
    }
}
