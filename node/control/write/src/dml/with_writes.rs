//! Runs a statement whose WITH clause has writes. What each returns goes into a temporary table for the later parts.

use std::sync::Arc;

use arrow::compute::concat_batches;
use raftduck_cluster::transaction::{Claim, wait_for_table};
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
use uuid::Uuid;

use super::insert_select::{InsertSelect, conformed, table_columns};
use super::spool::PIECE_BYTES;
use crate::ddl;
use crate::enclosing::Enclosing;

pub(super) async fn run(work: Execution<'_>, head: &WithWrites) -> Result<StatementOutcome, StatementError> {
    let Some(enclosing) = Enclosing::begin(work).await? else {
        let cause = "an earlier attempt under the Idempotency-Key had the result".to_owned();
        return Err(WriteError::NotReturned { rows: 0, cause }.into());
    };
    let (control, mut asked) = (&work.control.outside(), enclosing.work().asked.clone());
    asked.call.transaction = None;
    let is_first = enclosing.transaction.id().is_none() && asked.snapshot == Snapshot::Newest;
    let outside = is_first.then_some(Execution { control, asked: &asked, ..work });
    let mut parts = Parts { inside: enclosing.work(), outside, written: Vec::new(), results: Vec::new() };
    let outcome = parts.run(head).await;
    let drop = |name| CatalogOp::Drop { kind: ObjectKind::Table, name, if_exists: true, keep_until: None };
    let dropped = ddl::apply(parts.reader(), parts.results.iter().cloned().map(drop).collect(), "").await;
    enclosing.end(outcome.and_then(|outcome| dropped.map(|_| outcome))).await
}

struct Parts<'a> {
    inside: Execution<'a>,
    /// No part may see the writes of another. If its transaction has no others, a query does so from outside.
    outside: Option<Execution<'a>>,
    written: Vec<TableId>,
    results: Vec<QualifiedName>,
}

impl<'a> Parts<'a> {
    fn reader(&self) -> Execution<'a> {
        self.outside.unwrap_or(self.inside)
    }

    async fn run(&mut self, head: &WithWrites) -> Result<StatementOutcome, StatementError> {
        let (whole, mut results) = (self.inside.asked, Vec::new());
        while results.len() < head.shapes.len() {
            results.push(match self.run_part(head.next(&whole.sql, &results)).await? {
                StatementOutcome::Answer(answer) => self.store(answer).await?,
                _ => "SELECT NULL WHERE false".to_owned(),
            });
        }
        Ok(match self.run_part(head.next(&whole.sql, &results)).await? {
            // The tables that it reads are about to be dropped.
            StatementOutcome::Answer(mut answer) => {
                let (rows, _) = next_rows(whole, &mut answer.pieces, usize::MAX).await?;
                let rows = concat_batches(&answer.schema, &rows).map_err(internal)?;
                StatementOutcome::Answer(Answer::of(rows, answer.coverage, whole.max_rows))
            }
            outcome => outcome,
        })
    }

    async fn run_part(&mut self, sql: String) -> Result<StatementOutcome, StatementError> {
        let asked = &StatementRequest { max_rows: None, ..self.inside.asked.for_statement(sql)? };
        let (target, read) = match &*asked.head {
            ParsedStatement::InsertValues(it) | ParsedStatement::InsertSelect(it) => (Some(&it.table), &it.rows),
            ParsedStatement::Change(it) => (Some(&it.table), &asked.sql),
            _ => (None, &asked.sql),
        };
        let view = self.inside.control.view();
        if target.is_some() || self.outside.is_none() {
            let named = with_named_tables(&view, read).meta;
            if let Some(table) = self.written.iter().find_map(|id| named.tables.get(id)) {
                let what = format!("reading {:?} after a write to it within WITH is not supported", table.name);
                return Err(StatementError::refused(what, "use its RETURNING, or several statements in a transaction"));
            }
        }
        let Some(target) = target else {
            let asked = &StatementRequest { max_rows: None, ..self.reader().asked.for_statement(read.clone())? };
            let work = Execution { asked, ..self.reader() };
            return open_answer(work, work.view_for(read), read).await.map(StatementOutcome::Answer);
        };
        let table = self.inside.target(&view.meta, target)?.id;
        if wait_for_table(self.inside.control, asked.call.transaction.as_deref(), table, Claim::Shared, asked.deadline)
            .await?
        {
            return Err(WriteError::Outdated.into());
        }
        self.written.push(table);
        super::run(Execution { asked, ..self.inside }).await.map_err(|error| error.map_offset(|_| None))
    }

    /// Returns a query for the rows.
    async fn store(&mut self, mut answer: Answer) -> Result<String, StatementError> {
        let written = ObjectName { schema: Some("temp".to_owned()), name: format!("returned {}", Uuid::new_v4()) };
        let work = self.reader();
        let full = work.temporary_name(&written.name).await?;
        let found = answer.schema.fields().iter().map(|field| (field.name().clone(), type_name(field))).collect();
        let (QualifiedName { schema, name }, columns) = (full.clone(), table_columns(found, true)?);
        let positions = Vec::from_iter(0..columns.len());
        self.results.push(full);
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
