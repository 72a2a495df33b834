//! Runs a statement whose WITH clause has writes. What each returns goes into a temporary table for the later parts.
//!
//! If several parts read tables, they share a snapshot. At READ COMMITTED, a conflict then makes all of them run again.

use std::sync::Arc;

use arrow::compute::concat_batches;
use raftduck_cluster::transaction::{Claim, Transaction, wait_for_table};
use raftduck_cluster::write_error::WriteError;
use raftduck_formats::render::type_name;
use raftduck_model::catalog::{CatalogOp, ObjectKind, ObjectName, QualifiedName};
use raftduck_model::{Table, TableId};
use raftduck_query::error::internal;
use raftduck_query::gather::{next_rows, open_answer};
use raftduck_query::names::with_named_tables;
use raftduck_query::{Execution, Snapshot, StatementError, StatementOutcome, StatementRequest};
use raftduck_request::answer::Answer;
use raftduck_sql::ParsedStatement;
use raftduck_sql::head::WithWrites;
use raftduck_wire::http::Consistency;
use uuid::Uuid;

use super::insert_select::{InsertSelect, conformed, table_columns};
use super::spool::PIECE_BYTES;
use crate::ddl;
use crate::enclosing::Enclosing;

/// After so many conflicts, it locks the tables that it changes. Otherwise faster statements could win for ever.
const ATTEMPTS_WITHOUT_LOCKS: usize = 2;
const NO_ROWS: &str = "SELECT NULL WHERE false";

pub(super) async fn run(work: Execution<'_>, head: &WithWrites) -> Result<StatementOutcome, StatementError> {
    let Some(enclosing) = Enclosing::begin(work).await? else {
        let cause = "an earlier attempt under the Idempotency-Key had the result".to_owned();
        return Err(WriteError::NotReturned { rows: 0, cause }.into());
    };
    let (inside, control) = (enclosing.work(), &work.control.outside());
    let mut asked = inside.asked.clone();
    asked.call.transaction = None;
    let is_first = enclosing.transaction.id().is_none() && asked.snapshot == Snapshot::Newest;
    let (parts, outside) = (plan(inside, head, is_first)?, Execution { control, asked: &asked, ..work });
    let readers = parts.iter().filter(|part| part.reads_tables && !part.reads_written).count();
    let statement = Statement { head, parts: &parts, inside, outside };
    let outcome = if readers > 1 && asked.snapshot == Snapshot::Newest {
        Box::pin(statement.run_in_one_snapshot(&enclosing.transaction)).await
    } else {
        statement.run(asked.snapshot, if is_first { outside } else { inside }).await
    };
    enclosing.end(outcome).await
}

struct Part {
    /// None for a query.
    target: Option<TableId>,
    /// The table of an UPDATE, DELETE or MERGE.
    changed: Option<ObjectName>,
    reads_tables: bool,
    /// No part may see the writes of another. So a query of their tables runs outside of the transaction.
    reads_written: bool,
}

/// `is_first` says that the transaction has no earlier writes or snapshot.
fn plan(work: Execution<'_>, head: &WithWrites, is_first: bool) -> Result<Vec<Part>, StatementError> {
    let (view, mut parts) = (work.control.view(), Vec::<Part>::new());
    while parts.len() <= head.shapes.len() {
        let asked = work.asked.for_statement(head.next(&work.asked.sql, &vec![NO_ROWS.to_owned(); parts.len()]))?;
        let (target, changed, read) = match &*asked.head {
            ParsedStatement::InsertValues(it) | ParsedStatement::InsertSelect(it) => (Some(&it.table), None, &it.rows),
            ParsedStatement::Change(it) => (Some(&it.table), Some(it.table.clone()), &asked.sql),
            _ => (None, None, &asked.sql),
        };
        let named = with_named_tables(&view, read).meta;
        let written = parts.iter().find_map(|part| named.tables.get(&part.target?));
        if let Some(table) = written.filter(|_| target.is_some() || !is_first) {
            let what = format!("reading {:?} after a write to it within WITH is not supported", table.name);
            return Err(StatementError::refused(what, "use its RETURNING, or several statements in a transaction"));
        }
        let target = target.map(|name| work.target(&view.meta, name)).transpose()?.map(|table| table.id);
        parts.push(Part { target, changed, reads_tables: !named.tables.is_empty(), reads_written: written.is_some() });
    }
    Ok(parts)
}

#[derive(Clone, Copy)]
struct Statement<'a> {
    head: &'a WithWrites,
    parts: &'a [Part],
    inside: Execution<'a>,
    outside: Execution<'a>,
}

impl Statement<'_> {
    async fn run_in_one_snapshot(self, transaction: &Transaction) -> Result<StatementOutcome, StatementError> {
        let Execution { control, asked, .. } = self.outside;
        let versions = || {
            Vec::from_iter(
                with_named_tables(&control.view(), &asked.sql)
                    .meta
                    .tables
                    .values()
                    .map(|it| (it.id, it.version, it.renames)),
            )
        };
        // Later parts read the same snapshot.
        control.history_holds.hold_all(&asked.call.history);
        let (planned, mut conflicts) = (versions(), 0);
        loop {
            if conflicts == ATTEMPTS_WITHOUT_LOCKS {
                ddl::lock(self.inside, &Vec::from_iter(self.parts.iter().filter_map(|part| part.changed.clone())))
                    .await?;
            }
            let (start, newest) = (transaction.savepoint(), control.router.newest_commit(asked.deadline).await);
            let stamp = newest.map_err(|error| WriteError::Unwritten(error.nothing_written()))?;
            match self.run(Snapshot::At(stamp), self.inside).await {
                Err(StatementError::Write(WriteError::Conflict)) if asked.may_go_on() => conflicts += 1,
                // What has replaced a table or column is empty in the snapshot.
                Ok(_) if versions() != planned => return Err(WriteError::Outdated.into()),
                outcome => return outcome,
            }
            transaction.roll_back_to(start, asked.deadline).await?;
        }
    }

    /// `keeper` stores the parts' results, and runs their queries.
    async fn run(self, snapshot: Snapshot, keeper: Execution<'_>) -> Result<StatementOutcome, StatementError> {
        let (mut results, mut copies) = (Results::new(keeper), Results::new(self.outside));
        let outcome = self.run_parts(snapshot, &mut results, &mut copies).await;
        let dropped = results.drop_tables().await.and(copies.drop_tables().await);
        outcome.and_then(|outcome| dropped.map(|()| outcome))
    }

    /// A query outside of the transaction gets `copies` of the results within it.
    async fn run_parts(
        self,
        snapshot: Snapshot,
        results: &mut Results<'_>,
        copies: &mut Results<'_>,
    ) -> Result<StatementOutcome, StatementError> {
        let whole = self.inside.asked;
        loop {
            let part = &self.parts[results.queries.len()];
            let outcome = if part.reads_written && results.work.asked.call.transaction.is_some() {
                while let Some(query) = results.queries.get(copies.queries.len()) {
                    let rows =
                        if query == NO_ROWS { None } else { Some(open(results.work, query.clone(), snapshot).await?) };
                    copies.add(rows).await?;
                }
                self.run_part(part, Snapshot::Newest, copies).await?
            } else {
                self.run_part(part, if part.reads_tables { snapshot } else { whole.snapshot }, results).await?
            };
            let is_last = results.queries.len() == self.head.shapes.len();
            match outcome {
                // The tables that it reads are about to be dropped.
                StatementOutcome::Answer(mut answer) if is_last => {
                    let (rows, _) = next_rows(whole, &mut answer.pieces, usize::MAX).await?;
                    let rows = concat_batches(&answer.schema, &rows).map_err(internal)?;
                    return Ok(StatementOutcome::Answer(Answer::of(rows, answer.coverage, whole.max_rows)));
                }
                outcome if is_last => return Ok(outcome),
                StatementOutcome::Answer(answer) => results.add(Some(answer)).await?,
                _ => results.add(None).await?,
            }
        }
    }

    async fn run_part(
        self,
        part: &Part,
        snapshot: Snapshot,
        results: &Results<'_>,
    ) -> Result<StatementOutcome, StatementError> {
        let sql = self.head.next(&self.inside.asked.sql, &results.queries);
        let Some(table) = part.target else {
            return open(results.work, sql, snapshot).await.map(StatementOutcome::Answer);
        };
        let asked = &request(self.inside, sql, snapshot)?;
        if wait_for_table(self.inside.control, asked.call.transaction.as_deref(), table, Claim::Shared, asked.deadline)
            .await?
        {
            return Err(WriteError::Outdated.into());
        }
        super::run(Execution { asked, ..self.inside }).await.map_err(|error| error.map_offset(|_| None))
    }
}

fn request(work: Execution<'_>, sql: String, snapshot: Snapshot) -> Result<StatementRequest, StatementError> {
    let consistency = Consistency::Linearizable;
    Ok(StatementRequest { max_rows: None, snapshot, consistency, ..work.asked.for_statement(sql)? })
}

async fn open(work: Execution<'_>, sql: String, snapshot: Snapshot) -> Result<Answer, StatementError> {
    let asked = &request(work, sql, snapshot)?;
    let work = Execution { asked, ..work };
    open_answer(work, work.view_for(&asked.sql), &asked.sql).await
}

/// What the parts have returned so far.
struct Results<'a> {
    work: Execution<'a>,
    /// One for each part.
    queries: Vec<String>,
    tables: Vec<QualifiedName>,
}

impl<'a> Results<'a> {
    fn new(work: Execution<'a>) -> Self {
        Self { work, queries: Vec::new(), tables: Vec::new() }
    }

    async fn add(&mut self, answer: Option<Answer>) -> Result<(), StatementError> {
        let query = if let Some(answer) = answer { self.store(answer).await? } else { NO_ROWS.to_owned() };
        self.queries.push(query);
        Ok(())
    }

    async fn drop_tables(self) -> Result<(), StatementError> {
        let op = |name| CatalogOp::Drop { kind: ObjectKind::Table, name, if_exists: true, keep_until: None };
        ddl::apply(self.work, self.tables.into_iter().map(op).collect(), "").await.map(drop)
    }

    /// Returns a query for the rows.
    async fn store(&mut self, mut answer: Answer) -> Result<String, StatementError> {
        let written = ObjectName { schema: Some("temp".to_owned()), name: format!("returned {}", Uuid::new_v4()) };
        let work = self.work;
        let full = work.temporary_name(&written.name).await?;
        let found = answer.schema.fields().iter().map(|field| (field.name().clone(), type_name(field))).collect();
        let (QualifiedName { schema, name }, columns) = (full.clone(), table_columns(found, true)?);
        let positions = Vec::from_iter(0..columns.len());
        self.tables.push(full);
        let table =
            Arc::new(ddl::create_table(work, Vec::new(), Table { schema, name, columns, ..Table::default() }).await?);
        loop {
            let (rows, end) = next_rows(work.asked, &mut answer.pieces, PIECE_BYTES).await?;
            let rows = conformed(work, rows, &table, &positions).await?;
            InsertSelect { work, query: "" }.write(table.clone(), &positions, Some(rows)).await?;
            if end.is_some() {
                return Ok(format!("SELECT * FROM {}", written.sql()));
            }
        }
    }
}
