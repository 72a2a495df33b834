//! Writes the rows of an INSERT that has a conflict clause or RETURNING, or more rows than fit into memory.
//!
//! The rows are written piece by piece, under keys that derive from the statement's. So a retry completes the statement
//! if it has the same rows in the same order, which their digest shows.

use std::num::NonZeroU32;
use std::sync::Arc;

use arrow::array::RecordBatch;
use raftduck_cluster::route::split::{one_row_per_key, row_sizes, split};
use raftduck_cluster::route::{Failure, Order, Spread};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::catalog::ObjectName;
use raftduck_model::hash::BodyHasher;
use raftduck_model::{OnConflict, Table};
use raftduck_query::error::internal;
use raftduck_query::{Execution, StatementError, StatementOutcome};
use raftduck_rows::primary_key::PrimaryKeys;
use raftduck_rows::{arrow_schema, batch};
use raftduck_sql::Insert;
use raftduck_sql::head::Files;
use raftduck_wire::http::RowsAnswer;
use raftduck_write::dml::copy::import::Import;
use raftduck_write::dml::load::{Conflicts, Sink};
use raftduck_write::dml::returning::Returning;
use raftduck_write::dml::spool::{Spool, Spooled};
use raftduck_write::dml::upsert::Insertion;
use tokio::task::spawn_blocking;

use crate::idempotency::{IdempotencyRecord, PriorAttempt};
use crate::insert_select::InsertInParts;
use crate::on_conflict;

/// All rows of a statement, with the table's columns.
pub(crate) struct Source {
    pieces: Vec<Piece>,
    spool: Spool,
    digest: BodyHasher,
}

enum Piece {
    Rows(RecordBatch),
    Encoded(Spooled),
}

impl Source {
    pub(crate) fn new(work: Execution<'_>) -> Self {
        Self { pieces: Vec::new(), spool: Spool::new(work), digest: BodyHasher::new() }
    }

    /// Rows that are in memory, as one piece.
    pub(crate) fn of(work: Execution<'_>, rows: RecordBatch, table: &Table) -> Result<Self, StatementError> {
        let mut source = Self::new(work);
        match &work.asked.call.key {
            None => {}
            Some(_) if table.primary_key.is_empty() => source.digest.update(&batch::encode(&rows).map_err(internal)?),
            // These decide which part has a row. Its other values may differ at each attempt, like `now()`.
            Some(_) => {
                for (key, size) in PrimaryKeys::of(&rows, table).map_err(internal)?.iter().zip(row_sizes(&rows)) {
                    source.digest.update(key);
                    source.digest.update(&size.to_le_bytes());
                }
            }
        }
        source.pieces.push(Piece::Rows(rows));
        Ok(source)
    }
}

impl Sink for Source {
    async fn push(&mut self, rows: RecordBatch) -> Result<(), StatementError> {
        let data = spawn_blocking(move || batch::encode(&rows)).await.map_err(internal)?.map_err(internal)?;
        self.digest.update(&data);
        self.pieces.push(Piece::Encoded(self.spool.push(data).await?));
        Ok(())
    }
}

pub(crate) struct Load<'a> {
    pub work: Execution<'a>,
    pub table: &'a Arc<Table>,
    pub conflicts: Conflicts,
    pub returning: &'a mut Returning,
}

impl Load<'_> {
    /// Writes the rows. `source` is not awaited if an earlier attempt has written them all.
    pub(crate) async fn run(
        mut self,
        source: impl Future<Output = Result<Source, StatementError>>,
    ) -> Result<RowsAnswer, StatementError> {
        let Execution { control, asked, .. } = self.work;
        let partitions = control.view().meta.bucket_count().ok_or(StatementError::NotReady)?;
        // Leaders convert these rows if the table is altered, which is only right for a statement that began before.
        let newest = raftduck_cluster::catalog::newest_view(control, asked.deadline).await?;
        if newest.meta.tables.get(&self.table.id).is_some_and(|now| now.is_revised_since(self.table.version)) {
            return Err(StatementError::CatalogChanged("the table was altered meanwhile".to_owned()));
        }
        let mut record = IdempotencyRecord::new(self.work, self.table, partitions);
        match record.prior_attempt().await? {
            PriorAttempt::Done(rows) => return Ok(asked.rows_answer(self.table, rows, true)),
            PriorAttempt::Forgotten => return Err(WriteError::Unfinished.into()),
            PriorAttempt::Begun | PriorAttempt::None => {}
        }
        let Source { pieces, digest, spool: _spool } = source.await?;
        let is_repeated = record.begin_stored(digest.finish()).await?;
        let mut written = 0;
        for (number, piece) in pieces.into_iter().enumerate() {
            let name = format!("{}\0piece {number}", asked.name);
            if let Err(error) = self.write(piece, name, partitions, &mut written).await {
                return Err(error.after_writing(written, asked.call.key.clone()));
            }
        }
        let written = record.mark_done(written, true).await?.unwrap_or(written);
        control.metrics.rows(written, is_repeated);
        Ok(asked.rows_answer(self.table, written, is_repeated))
    }

    async fn write(
        &mut self,
        piece: Piece,
        name: String,
        partitions: NonZeroU32,
        written: &mut u64,
    ) -> Result<(), StatementError> {
        let Execution { control, asked, .. } = self.work;
        let mut rows = match piece {
            Piece::Rows(rows) => rows,
            Piece::Encoded(data) => {
                let (data, schema) = (asked.unless_cancelled(data.read()).await??, arrow_schema::of_table(self.table));
                spawn_blocking(move || batch::decode(data, &schema)).await.map_err(internal)?.map_err(internal)?
            }
        };
        if !matches!(self.conflicts, Conflicts::AtApply(OnConflict::Fail)) {
            // As in DuckDB, the first of a statement's rows with the same key counts.
            let table = self.table.clone();
            rows = spawn_blocking(move || one_row_per_key(&rows, &table, PrimaryKeys::firsts))
                .await
                .map_err(internal)??;
        }
        let router = match &self.conflicts {
            Conflicts::Resolved(resolver) => {
                return on_conflict::write_in_parts(resolver, self.work, &rows, &name, self.returning, written).await;
            }
            Conflicts::AtApply(action) => control.router.with((*action).into()),
        };
        let (all, table, spread) = (rows.clone(), self.table.clone(), Spread::of(&name, partitions));
        let chunks = spawn_blocking(move || split(&all, &table, spread)).await.map_err(internal)??;
        let digest = asked.digest();
        let parts: Vec<_> = chunks.into_iter().map(|chunk| chunk.part_of(&name, digest, self.table.id)).collect();
        let lacks_room = |failure: &Failure| matches!(failure, Failure::NotWritten(_));
        *written += loop {
            match router.append(self.table, parts.clone(), Order::AtOnce, asked.deadline).await {
                Ok(appended) => break appended.rows,
                Err(error) if error.failed.values().all(lacks_room) && !error.may_have_rows() && asked.may_go_on() => {}
                Err(error) => {
                    return Err(WriteError::Append { error, key: asked.call.key.clone(), created: false }.into());
                }
            }
        };
        self.returning.add(&rows).await;
        Ok(())
    }
}

/// INSERT with OR REPLACE, OR IGNORE, ON CONFLICT or RETURNING.
pub(crate) async fn upsert(
    work: Execution<'_>,
    head: &Insert,
    has_values: bool,
) -> Result<StatementOutcome, StatementError> {
    let table = Arc::new(work.target(&work.control.view().meta, &head.table)?.clone());
    let Insertion { positions, values, conflicts, mut returning, .. } =
        Insertion::prepare(work, head, &table, has_values).await?;
    let asked = work.asked.for_part(&head.rows);
    let query = InsertInParts { work: Execution { asked: &asked, ..work }, query: &head.rows };
    let source = async {
        match values {
            Some(rows) => Source::of(work, rows, &table),
            None => query.source(&table, &positions).await,
        }
    };
    let written = Load { work, table: &table, conflicts, returning: &mut returning }.run(Box::pin(source)).await?;
    asked.record_plan(work.control, "insert");
    returning.finish(work, written).await
}

/// COPY FROM. The rows are written only when all are valid.
pub(crate) async fn import(
    work: Execution<'_>,
    name: &ObjectName,
    files: &Files,
) -> Result<RowsAnswer, StatementError> {
    let table = &Arc::new(work.target(&work.control.view().meta, name)?.clone());
    let import = Import::prepare(work, table, files)?;
    let conflicts = Conflicts::AtApply(import.on_conflict());
    let source = Box::pin(async {
        let mut source = Source::new(work);
        import.read_into(&mut source).await.map(|()| source)
    });
    let answer = Load { work, table, conflicts, returning: &mut Returning::default() }.run(source).await?;
    work.asked.record_plan(work.control, "insert");
    Ok(answer)
}
