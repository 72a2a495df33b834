//! Runs a statement that writes to one table as a whole: see [`crate::atomic`].

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_cluster::view::ClusterView;
use raftduck_model::Table;
use raftduck_query::{Execution, StatementError, StatementRequest};
use raftduck_request::meter::Stage;
use raftduck_sql::head::Files;
use raftduck_sql::{Change, Insert};
use raftduck_wire::http::RowsAnswer;

use super::change::search::Search;
use super::copy::import::Import;
use super::insert_select::InsertSelect;
use super::load::{Conflicts, Load};
use super::permit::Permit;
use super::returning::Returning;
use super::upsert::Insertion;
use crate::atomic::{Atomic, Done, Extent, Request, is_transient};
use crate::key;

/// Where the rows come from.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    Values(&'a Insert),
    Select(&'a Insert),
    /// A query for these columns, and its rows if it has run already.
    Query(&'a str, &'a [usize], Option<&'a RecordBatch>),
    Files(&'a Files),
    /// The view has the tables that the statement names.
    Change(&'a Change, &'a ClusterView),
}

pub(crate) struct WriteStatement<'a> {
    pub work: Execution<'a>,
    pub table: &'a Arc<Table>,
}

impl<'a> WriteStatement<'a> {
    pub(crate) fn new(work: Execution<'a>, table: &'a Arc<Table>) -> Self {
        Self { work, table }
    }

    pub(crate) fn run<'b>(&'b self, source: Source<'b>) -> BoxFuture<'b, Result<(Done, Returning), StatementError>> {
        Box::pin(self.run_until_decided(source))
    }

    async fn run_until_decided(&self, source: Source<'_>) -> Result<(Done, Returning), StatementError> {
        loop {
            match self.attempt(source).await {
                Err(StatementError::Write(error))
                    if is_transient(&error)
                        && self.work.asked.call.transaction.is_none()
                        && self.work.asked.may_go_on() => {}
                outcome => return outcome,
            }
        }
    }

    pub(crate) async fn begin(&self) -> Result<Atomic<'a>, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let (table, key) = (&**self.table, asked.call.key.as_deref());
        let request = Request {
            statements: self.work.statements,
            table,
            within: asked.call.transaction.clone(),
            key,
            digest: asked.digest(),
            spread: key::spread(control, key)?,
            caller: asked.call.caller.number(),
            deadline: asked.deadline,
        };
        Ok(Atomic::begin(control, request).await?)
    }

    async fn attempt(&self, source: Source<'_>) -> Result<(Done, Returning), StatementError> {
        let (Execution { control, asked, .. }, atomic) = (self.work, self.begin().await?);
        // Looking for an earlier attempt takes as long as writing a few rows.
        if !matches!(source, Source::Values(_))
            && let Some(done) = atomic.earlier().await?
        {
            return Ok((done, Returning::default()));
        }
        let mut own = StatementRequest::clone(asked);
        own.call.key = None;
        own.call.transaction.get_or_insert_with(|| atomic.transaction.clone());
        let written = asked.unless_cancelled(self.write(Execution { asked: &own, ..self.work }, &atomic, source)).await;
        let (rows, returning) = match written.and_then(|written| written) {
            Ok((rows, returning)) => (Ok(rows), returning),
            Err(StatementError::Write(error)) if atomic.ran_out_of_time(&error) => {
                (Err(asked.timeout_error()), Returning::default())
            }
            Err(error) => (Err(error), Returning::default()),
        };
        let done = atomic.end(rows).await?;
        if !matches!(source, Source::Change(..)) {
            control.metrics.rows(done.rows, done.is_duplicate);
        }
        Ok((done, returning))
    }

    async fn write(
        &self,
        work: Execution<'_>,
        atomic: &Atomic<'_>,
        source: Source<'_>,
    ) -> Result<(u64, Returning), StatementError> {
        let mut load = Load::new(work, atomic, self.table);
        // Large futures are boxed, since each small INSERT would copy their bytes.
        match source {
            Source::Change(head, view) => {
                let permit = Box::pin(Permit::of_change(work, head, self.table)).await?;
                return Box::pin(super::change::change(
                    Search { permit, ..Search::new(work, head, view, self.table) },
                    atomic,
                ))
                .await;
            }
            Source::Values(head) | Source::Select(head) => {
                let insertion = Insertion::prepare(work, head, self.table, matches!(source, Source::Values(_))).await?;
                (load.conflicts, load.returning, load.permit) =
                    (insertion.conflicts, insertion.returning, insertion.permit);
                if let Some(rows) = insertion.values {
                    work.asked.call.meter.enter(Stage::Run);
                    load.write(rows, Extent::Whole).await?;
                } else {
                    let asked = work.asked.for_part(&head.rows);
                    let query = InsertSelect { work: Execution { asked: &asked, ..work }, query: &head.rows };
                    Box::pin(query.load(&mut load, &insertion.positions)).await?;
                }
            }
            Source::Query(_, _, Some(rows)) => load.write(rows.clone(), Extent::Whole).await?,
            Source::Query(query, positions, None) => {
                Box::pin(InsertSelect { work, query }.load(&mut load, positions)).await?
            }
            Source::Files(files) => {
                let import = Import::prepare(work, self.table, files)?;
                load.permit = Permit::of_load(work, self.table, None, import.on_conflict())?;
                load.conflicts = Conflicts::AtApply(import.on_conflict());
                Box::pin(import.read_into(&mut load)).await?;
            }
        }
        Ok((load.rows, load.returning))
    }
}

impl InsertSelect<'_> {
    /// Writes the query's rows. `rows` are those rows, if it has already run.
    pub fn write<'a>(
        &'a self,
        table: Arc<Table>,
        positions: &'a [usize],
        rows: Option<RecordBatch>,
    ) -> BoxFuture<'a, Result<RowsAnswer, StatementError>> {
        Box::pin(async move {
            let statement = WriteStatement::new(self.work, &table);
            let (done, _) = statement.run(Source::Query(self.query, positions, rows.as_ref())).await?;
            Ok(self.work.asked.rows_answer(&table, done.rows, done.is_duplicate))
        })
    }
}
