//! Writes rows to a table, whatever their format: they are parsed by the table's columns, split into parts, sent to
//! their partitions' leaders and counted.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_cluster::catalog::{self, ChangeError};
use raftduck_cluster::control::Control;
use raftduck_cluster::route::split::{one_row_per_key, split};
use raftduck_cluster::route::{Chunk, Part, SplitError, Spread, WriteMode, WrittenPart};
use raftduck_cluster::transaction::Transaction;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::catalog::{CatalogOp, QualifiedName};
use raftduck_model::meta::MetaReply;
use raftduck_model::{BodyDigest, Column, LogIndex, OnConflict, PartitionId, SchemaVersion, Table, TableId};
use raftduck_query::{Statements, WrittenRows};
use raftduck_request::meter::{Meter, Stage};
use raftduck_request::problem::Problem;
use raftduck_rows::primary_key::PrimaryKeys;
use raftduck_wire::http::RowsAnswer;
use tokio::time::Instant;

mod receipt;
pub mod remember;

use self::receipt::Receipt;
pub use self::remember::{affects_split, remember};
use crate::atomic::{Atomic, Done, Extent, Request, is_transient};
use crate::key;

#[derive(Clone)]
pub struct Write<'a> {
    pub target: Target,
    /// The client's `Idempotency-Key`.
    pub key: Option<&'a str>,
    /// The session's transaction.
    pub within: Option<Arc<Transaction>>,
    /// The digest of everything that distinguishes this request from others.
    pub digest: BodyDigest,
    pub meter: Meter,
    pub deadline: Instant,
}

#[derive(Clone)]
pub enum Target {
    Table(Arc<Table>),
    /// A table that is created once all rows could be parsed by its definition.
    New {
        name: String,
        columns: Vec<Column>,
        /// The column that is the partition key, if any.
        key: Option<usize>,
    },
}

/// The result of parsing and splitting a request's rows.
pub type SplitResult<E> = Result<Vec<Chunk>, E>;

/// Splits rows that were parsed by a table's columns.
#[derive(Clone)]
pub struct Splitter {
    /// The table, at the version by which the rows are to be parsed.
    pub table: Arc<Table>,
    pub spread: Spread,
    pub on_conflict: OnConflict,
    /// Whether a retry has to be split in the same way, even if defaults are volatile.
    pub is_repeatable: bool,
}

impl Splitter {
    /// Splits rows that have the table's columns by partition. This takes a while for many rows.
    pub fn split(&self, rows: &RecordBatch) -> Result<Vec<Chunk>, SplitError> {
        // Rows with the same key have the effect that they would have in separate requests.
        let rows = match self.on_conflict {
            OnConflict::Replace => &one_row_per_key(rows, &self.table, PrimaryKeys::lasts)?,
            OnConflict::Ignore => &one_row_per_key(rows, &self.table, PrimaryKeys::firsts)?,
            OnConflict::Fail | OnConflict::Probe => rows,
        };
        split(rows, &self.table, self.spread)
    }
}

/// Parses and splits a request's rows. It is called again if they have to be parsed by another version of the table.
pub type ReadRows<'a> = dyn Fn(Splitter) -> BoxFuture<'a, SplitResult<Problem>> + Sync + 'a;

/// Why rows were not written.
pub enum Refusal {
    /// They could not be read.
    Rows(Problem),
    Write(WriteError),
}

impl From<WriteError> for Refusal {
    fn from(error: WriteError) -> Self {
        Self::Write(error)
    }
}

/// Writes the rows that `read` returns. With [`WriteMode::alone`], also returns where an earlier request has written them.
///
/// # Errors
/// No row is written then, unless the error says otherwise.
pub fn write<'a>(
    control: &'a Control,
    statements: &'a Statements,
    request: &'a Write<'a>,
    mode: WriteMode,
    read: &'a ReadRows<'_>,
) -> BoxFuture<'a, Result<(RowsAnswer, Vec<WrittenRows>), Refusal>> {
    Box::pin(async move {
        let Write { target, key, within, digest, meter, deadline } = request;
        let (key, digest, deadline, mut spread) = (*key, *digest, *deadline, key::spread(control, *key)?);
        if within.as_ref().is_some_and(|transaction| transaction.is_resumed()) {
            // A retry completes the request, and so must have the same parts after any split.
            let map = spread.map.at(0);
            spread = Spread { map, home: map.ancestor(spread.home) };
        }
        let (on_conflict, created) = (mode.on_conflict, matches!(target, Target::New { .. }));
        let read =
            |table: &Arc<Table>| read(Splitter { table: table.clone(), spread, on_conflict, is_repeatable: false });
        let (table, chunks) = target.clone().read(control, meter, deadline, &read).await.map_err(Refusal::Rows)?;
        meter.enter(Stage::Run);
        let begin = || {
            Atomic::begin(
                control,
                Request {
                    statements,
                    table: &table,
                    within: within.clone(),
                    key,
                    digest,
                    spread,
                    caller: None,
                    deadline,
                },
            )
        };
        let receipt = key.filter(|_| mode.alone).map(|key| Receipt { control, table: &table, key, deadline });
        let done = match chunks {
            Err(error) => begin().await?.end(Err(Refusal::Rows(error))).await?,
            Ok(chunks) => {
                let parts: Vec<Part> = chunks.into_iter().map(Chunk::into).collect();
                meter.partitions(parts.chunk_by(|one, next| one.partition == next.partition).count());
                loop {
                    match send(&begin().await?, mode, &parts, receipt.as_ref()).await {
                        Err(error) if is_transient(&error) && within.is_none() && Instant::now() < deadline => {}
                        done => break done?,
                    }
                }
            }
        };
        control.metrics.rows(done.rows, done.is_duplicate);
        let earlier = match receipt.filter(|_| done.is_duplicate) {
            Some(receipt) => Box::pin(receipt.load()).await.unwrap_or_default(),
            None => Vec::new(),
        };
        let answer = RowsAnswer {
            table: table.qualified_name().to_string(),
            rows: done.rows,
            change: None,
            duplicate: done.is_duplicate,
            earlier: None,
            created,
            notes: Vec::new(),
            elapsed_ms: meter.elapsed_ms(),
        };
        Ok((answer, earlier))
    })
}

async fn send(
    atomic: &Atomic<'_>,
    mode: WriteMode,
    parts: &[Part],
    receipt: Option<&Receipt<'_>>,
) -> Result<Done, WriteError> {
    // A receipt names the rows by their transaction.
    let extent = if receipt.is_some() { Extent::Piece } else { Extent::Whole };
    let outcomes = atomic.append(WriteMode { if_current: true, alone: false, ..mode }, parts.to_vec(), extent).await;
    let (written, rows) = match outcomes.and_then(|all| Ok(all.into_iter().collect::<Result<Vec<WrittenPart>, _>>()?)) {
        Ok(written) => {
            let rows =
                parts.iter().zip(&written).map(|(part, it)| u64::from(part.rows.saturating_sub(it.ignored))).sum();
            (written, Ok(rows))
        }
        Err(error) => (Vec::new(), Err(error)),
    };
    let done = atomic.end(rows).await?;
    // The outcome of a part that was divided does not say where all of its rows are.
    if let Some(receipt) = receipt.filter(|_| !done.is_duplicate && !atomic.follow_splits()) {
        let parts = parts.iter().map(|part| (part.partition, part.rows)).zip(written).collect();
        if let Err(error) = Box::pin(receipt.store(parts, atomic.spread().map.splits)).await {
            tracing::debug!(%error, "a request's receipt was not stored");
        }
    }
    Ok(done)
}

/// The log entry that has registered a client's key, if there is one.
pub async fn registering_entry(
    control: &Control,
    table: &Table,
    key: &str,
    deadline: Instant,
) -> Result<Option<(PartitionId, LogIndex)>, WriteError> {
    let home = key::home_of(control, key)?;
    let found = control.router.committed(home, key::registered_as(key, table), deadline).await;
    Ok(found.map_err(WriteError::Unwritten)?.map(|found| (home, found.index)))
}

impl Target {
    /// The table, and the result of parsing the rows by it.
    pub async fn read<E: From<WriteError>, F: Future<Output = SplitResult<E>>>(
        self,
        control: &Control,
        meter: &Meter,
        deadline: Instant,
        read: &impl Fn(&Arc<Table>) -> F,
    ) -> Result<(Arc<Table>, SplitResult<E>), E> {
        match self {
            Self::Table(table) => {
                let chunks = read(&table).await;
                Ok((table, chunks))
            }
            Self::New { name, columns, key } => {
                let QualifiedName { schema, name } = control.view().meta.name_of_path(&name);
                let planned = Table {
                    schema,
                    id: TableId(0),
                    name,
                    version: SchemaVersion(1),
                    columns,
                    distribution: key.into(),
                    ..Table::default()
                };
                create_for_rows(control, planned, meter, deadline, read).await
            }
        }
    }
}

/// Creates a table after its rows were parsed, so that an invalid body leaves no table behind. Returns the table, and
/// the result of parsing the rows by it.
async fn create_for_rows<E: From<WriteError>, F: Future<Output = SplitResult<E>>>(
    control: &Control,
    planned: Table,
    meter: &Meter,
    deadline: Instant,
    read: &impl Fn(&Arc<Table>) -> F,
) -> Result<(Arc<Table>, SplitResult<E>), E> {
    let planned = Arc::new(planned);
    let chunks = read(&planned).await?;
    meter.enter(Stage::Run);
    let table = create(control, &planned, deadline).await?;
    // Another request may have created the table in the meantime, with other columns.
    let is_as_planned = table.columns == planned.columns && table.distribution == planned.distribution;
    // And reading checks the rights on it.
    let chunks = if is_as_planned && control.actor.is_none() { Ok(chunks) } else { read(&table).await };
    Ok((table, chunks))
}

async fn create(control: &Control, planned: &Table, deadline: Instant) -> Result<Arc<Table>, WriteError> {
    let op = CatalogOp::CreateTable { table: Box::new(planned.clone()), if_not_exists: true };
    let command =
        control.view().meta.command(vec![op]).map_err(|error| WriteError::Create(ChangeError::Refused(error)))?;
    match catalog::change(control, None, command, deadline).await.map_err(WriteError::Create)? {
        MetaReply::Table { table } => Ok(Arc::new(table)),
        _ => Err(WriteError::Create(ChangeError::Unknown)),
    }
}
