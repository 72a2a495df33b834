//! Evaluates the rows of INSERT INTO … VALUES at the gateway.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use raftduck_duckdb::{Scratch, in_time_zone};
use raftduck_model::Table;
use raftduck_model::catalog::SearchPath;
use raftduck_model::meta::Meta;
use raftduck_query::error::internal;
use raftduck_query::gather::gather;
use raftduck_query::prepare::{flat_catalog, resolved};
use raftduck_query::request::ColumnCast;
use raftduck_query::{Execution, StatementError, StatementRequest};
use raftduck_sql::ast::{Expr, Visit};
use raftduck_sql::expression::sequence_calls;
use raftduck_sql::{Clock, Insert, Params, Tree, bind, check};
use tokio::task::spawn_blocking;

use super::columns::{casts_around, inserted, positions};
use super::permit::Permit;
use crate::computed::Evaluator;
use crate::computed::next_values::{with_next_values, without_next_values};

mod cells;
mod plain;

/// The table as the statement may write to it.
pub(crate) fn target(work: Execution<'_>, meta: &Meta, head: &Insert) -> Result<Arc<Table>, StatementError> {
    let mut table = work.target(meta, &head.table)?.clone();
    table.columns.iter_mut().for_each(|column| column.is_always_default &= !head.overrides_identity);
    Ok(Arc::new(table))
}

/// The table and the rows of a statement.
pub(crate) async fn evaluate(work: Execution<'_>, head: &Insert) -> Result<(Arc<Table>, RecordBatch), StatementError> {
    let meta = work.control.view().meta.clone();
    meta.bucket_count().ok_or(StatementError::NotReady)?;
    let table = target(work, &meta, head)?;
    let permit = Permit::of_insert(work, head, &table, &positions(&table, head.columns.as_deref())?, &[]).await?;
    let rows = with_rows(work, head, &table, Arc::default(), |rows| rows).await?;
    work.check_rows(&table, &rows, &permit.inserted()).await?;
    Ok((table, rows))
}

/// Evaluates the rows, and passes them to `then` on a thread that may block.
pub async fn with_rows<T: Send + 'static>(
    work: Execution<'_>,
    head: &Insert,
    table: &Arc<Table>,
    has_volatile_key: Arc<AtomicBool>,
    then: impl FnOnce(RecordBatch) -> T + Send + 'static,
) -> Result<T, StatementError> {
    let (mut sql, given) = values_of(head, table)?;
    if let Some(rows) = plain::rows(&sql, &work.asked.params, table, &given) {
        return Ok(then(rows));
    }
    let repeatable = work.asked.call.key.as_deref().map(|key| (key, work.asked.digest()));
    let evaluator = Evaluator { repeatable, ..Evaluator::new(work, table) };
    let calls = sequence_calls(&sql);
    if !calls.is_empty() {
        has_volatile_key.store(repeatable.is_none(), Ordering::Relaxed);
        sql = Box::pin(with_next_values(work, &sql, calls, evaluator)).await?;
    }
    let mut rows = drafted(work, sql, given, table, has_volatile_key).await?;
    if table.has_expressions() {
        rows = evaluator.complete(rows).await?;
    }
    spawn_blocking(move || then(rows)).await.map_err(internal)
}

/// Checks and counts the rows. It computes no defaults, and advances no sequence.
pub(crate) async fn count_rows(
    work: Execution<'_>,
    head: &Insert,
    table: &Arc<Table>,
) -> Result<usize, StatementError> {
    let (sql, given) = values_of(head, table)?;
    Ok(drafted(work, without_next_values(work, &sql)?, given, table, Arc::default()).await?.num_rows())
}

/// The text of the rows, and the positions of the columns that they have.
fn values_of(head: &Insert, table: &Table) -> Result<(String, Vec<usize>), StatementError> {
    let given = positions(table, head.columns.as_deref())?;
    if given.is_empty() {
        // DEFAULT VALUES.
        return Ok(("VALUES (DEFAULT)".to_owned(), positions(table, None)?.into_iter().take(1).collect()));
    }
    Ok((head.rows.clone(), given))
}

/// Evaluates rows that call no sequence. They still lack their computed values.
async fn drafted(
    work: Execution<'_>,
    sql: String,
    given: Vec<usize>,
    table: &Arc<Table>,
    has_volatile_key: Arc<AtomicBool>,
) -> Result<RecordBatch, StatementError> {
    let (meta, path, params) = (work.control.view().meta.clone(), work.search_path(), work.asked.params.clone());
    let (target, zone) = (table.clone(), work.asked.call.settings.time_zone().to_owned());
    let (clock, cast) = (work.asked.clock, work.asked.column_cast());
    let named = given.clone();
    let draft = move |scratch: &Scratch| {
        Values {
            sql: &sql,
            zone: &zone,
            clock,
            cast,
            path: &path,
            table: &target,
            positions: &given,
            has_volatile_key: &has_volatile_key,
        }
        .evaluate(scratch, &meta, &params)
    };
    Ok(match work.scratch(draft).await?? {
        Draft::Rows(rows) => rows,
        Draft::Unbounded { sql, omitted } => {
            let asked = StatementRequest { params: Params::default(), max_rows: None, ..work.asked.clone() };
            let found = Box::pin(gather(Execution { asked: &asked, ..work }, || work.control.view(), &sql)).await;
            let (rows, _) = found.map_err(|error| error.map_offset(|_| None))?;
            let schema =
                rows.first().ok_or_else(|| StatementError::Internal("VALUES have no rows".to_owned()))?.schema();
            inserted(&concat_batches(&schema, &rows).map_err(internal)?, table, |at, row| {
                is_omitted(&named, &omitted, at, row)
            })?
        }
    })
}

/// The positions of the cells that are DEFAULT: that of the column, and the row's number.
type Omitted = BTreeSet<(usize, usize)>;

enum Draft {
    Rows(RecordBatch),
    /// The query for rows with a function of unbounded cost, which needs a query process.
    Unbounded {
        sql: String,
        omitted: Omitted,
    },
}

fn is_omitted(named: &[usize], omitted: &Omitted, position: usize, row: usize) -> bool {
    !named.contains(&position) || omitted.contains(&(position, row))
}

struct Values<'a> {
    sql: &'a str,
    zone: &'a str,
    clock: Clock,
    cast: ColumnCast,
    path: &'a SearchPath,
    table: &'a Table,
    positions: &'a [usize],
    /// Set if the partition key has another value at each attempt.
    has_volatile_key: &'a AtomicBool,
}

impl Values<'_> {
    fn evaluate(&self, scratch: &Scratch, meta: &Meta, params: &Params) -> Result<Draft, StatementError> {
        let mut omitted = BTreeSet::new();
        let (sql, needs_process) = self.bound(scratch, meta, params, &mut omitted)?;
        let (before, after) = casts_around(self.table, self.positions, self.cast);
        let sql = format!("{before}{sql}{after}");
        if needs_process {
            return Ok(Draft::Unbounded { sql, omitted });
        }
        let rows = scratch.evaluate_values(&in_time_zone(&sql, self.zone))?;
        inserted(&rows, self.table, |at, row| is_omitted(self.positions, &omitted, at, row)).map(Draft::Rows)
    }

    /// Replaces parameters and the current time by constants, and adds casts where a column's common type would change
    /// values. The tree is freed before the rows are evaluated, because it takes many times the memory of its text.
    /// Also returns whether the rows need a query process.
    fn bound(
        &self,
        scratch: &Scratch,
        meta: &Meta,
        params: &Params,
        omitted: &mut Omitted,
    ) -> Result<(String, bool), StatementError> {
        let json = scratch.parse(self.sql)?;
        let defaults = cells::with_defaults(scratch, &json, self.table, self.positions, omitted)?;
        let has_defaults = defaults.is_some();
        let (mut tree, resolution) = resolved(scratch, &mut defaults.unwrap_or(json), meta, self.path)?;
        let facts = check(&tree, flat_catalog(meta, &resolution).as_ref().unwrap_or(meta))?;
        if !facts.tables.is_empty() {
            let what = "a query over tables inside VALUES is not supported";
            return Err(StatementError::refused(what, "read with SELECT and send the rows back"));
        }
        self.check_rows(&tree)?;
        // Compared as text, because a second tree would take as much memory again.
        let written = (!has_defaults && !resolution.is_changed).then(|| tree.to_json());
        bind(&mut tree, &facts, self.clock, params)?;
        cells::cast_each(scratch, &mut tree, self.table, self.positions, self.cast)?;
        let bound = tree.to_json();
        let is_written = written.as_ref() == Some(&bound);
        Ok((if is_written { self.sql.to_owned() } else { scratch.unparse(&bound)? }, facts.process.is_some()))
    }

    /// Checks that each row has a value for each column, and notes whether the partition key changes with each attempt.
    fn check_rows(&self, tree: &Tree) -> Result<(), StatementError> {
        let key = self.positions.iter().position(|position| Some(*position) == self.table.key());
        let is_key_generated = self.table.key_column().is_some_and(|key| key.generated.is_some());
        for (cells, number) in tree.rows().iter().zip(1..) {
            if cells.len() != self.positions.len() {
                return Err(StatementError::Value {
                    detail: format!("row {number} has {} values for {} columns", cells.len(), self.positions.len()),
                    row: Some(number),
                    rows: Vec::new(),
                    column: None,
                });
            }
            if key.and_then(|key| cells.get(key)).is_some_and(is_volatile)
                || is_key_generated && cells.iter().any(is_volatile)
            {
                self.has_volatile_key.store(true, Ordering::Relaxed);
            }
        }
        Ok(())
    }
}

fn is_volatile(value: &Expr) -> bool {
    #[rustfmt::skip]
    const VOLATILE: [&str; 20] = [
        "now", "random", "uuid", "gen_random_uuid", "uuidv4", "uuidv7", "today", "current_date", "current_timestamp",
        "current_time", "get_current_timestamp", "get_current_time", "transaction_timestamp", "localtimestamp",
        "localtime", "current_localtimestamp", "current_localtime", "age", "ago", "nextval",
    ];
    let mut names = value.exprs().filter_map(|node| node.as_call().map(|call| &*call.name).or(node.unqualified_name()));
    names.any(|name| VOLATILE.iter().any(|word| name.eq_ignore_ascii_case(word)))
}
