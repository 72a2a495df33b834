//! Writes rows to a table, whatever their format. All rows that clients send take this path: they are parsed by the
//! table's columns, split into parts, sent to their partitions' leaders and counted. Statements whose retry would find
//! other rows make their own parts, and join the path at `Router::append`.

use std::sync::Arc;

use arrow::array::RecordBatch;
use raftduck_cluster::catalog::{self, ChangeError};
use raftduck_cluster::control::Control;
use raftduck_cluster::route::split::{one_row_per_key, split};
use raftduck_cluster::route::{Chunk, DuplicatePart, SplitError, Spread, WriteMode};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::catalog::{CatalogOp, QualifiedName};
use raftduck_model::meta::MetaReply;
use raftduck_model::{BodyDigest, Column, OnConflict, SchemaVersion, Table, TableId};
use raftduck_request::meter::{Meter, Stage};
use raftduck_rows::draft;
use raftduck_rows::primary_key::PrimaryKeys;
use raftduck_wire::http::RowsAnswer;
use tokio::time::Instant;

mod fingerprint;
mod key;
mod name;
pub mod remember;
mod send;

use key::KeyedRequest;
pub use key::{is_registered, registering_entry};
pub(crate) use key::{nothing_written, partition_of_key};
pub(crate) use remember::affects_split;
pub use remember::remember;
use send::{Sender, Sent};

pub struct Write<'a> {
    pub target: Target,
    /// The client's `Idempotency-Key`.
    pub key: Option<&'a str>,
    /// The digest of everything that distinguishes this request from others.
    pub digest: BodyDigest,
    pub meter: Meter,
    pub deadline: Instant,
}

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
type SplitResult<E> = Result<Vec<Chunk>, E>;

/// Splits rows that were parsed by a table's columns.
#[derive(Clone)]
pub struct Splitter {
    /// The table, at the version by which the rows are to be parsed.
    pub table: Arc<Table>,
    spread: Spread,
    on_conflict: OnConflict,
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

/// Writes the rows that `read` returns. `read` is called again if the rows have to be parsed by another version of the
/// table than at first.
///
/// # Errors
/// Those of `read` and of [`WriteError`]. Only after [`WriteError::Append`], some rows may be written.
pub async fn write<E, F>(control: &Control, request: Write<'_>, read: impl Fn(Splitter) -> F) -> Result<RowsAnswer, E>
where
    E: From<WriteError>,
    F: Future<Output = SplitResult<E>>,
{
    upsert(control, request, OnConflict::Fail, read).await
}

/// Checks that the rows' primary keys are free. Writes nothing.
pub async fn probe(control: &Control, table: &Table, rows: &RecordBatch) -> Result<(), WriteError> {
    let (name, partitions) = (name::name(None), control.view().meta.partition_count().ok_or(WriteError::NotReady)?);
    let chunks = split(rows, table, Spread::of(&name, partitions))?.into_iter();
    let parts: Vec<_> = chunks.map(|chunk| chunk.part_of(&name, BodyDigest(0), table.id)).collect();
    control.router.probe(table, &parts, control.deadline()).await.map_err(WriteError::KeyNotRegistered)
}

/// Like [`write()`], with an action for rows whose primary keys are taken.
pub async fn upsert<E, F>(
    control: &Control,
    request: Write<'_>,
    on_conflict: OnConflict,
    read: impl Fn(Splitter) -> F,
) -> Result<RowsAnswer, E>
where
    E: From<WriteError>,
    F: Future<Output = SplitResult<E>>,
{
    write_in_mode(control, request, on_conflict.into(), read).await.map(|(answer, _)| answer)
}

/// Like [`upsert`]. Also returns the parts that were written before.
pub async fn write_in_mode<E, F>(
    control: &Control,
    request: Write<'_>,
    mode: WriteMode,
    read: impl Fn(Splitter) -> F,
) -> Result<(RowsAnswer, Vec<DuplicatePart>), E>
where
    E: From<WriteError>,
    F: Future<Output = SplitResult<E>>,
{
    let (Write { target, key, digest, meter, deadline }, on_conflict) = (request, mode.on_conflict);
    // The same body with another action is another request.
    let digest = BodyDigest(digest.0.rotate_left(on_conflict as u32));
    let partitions = control.view().meta.partition_count().ok_or(WriteError::NotReady)?;
    let name = name::name(key);
    let spread = Spread::of(name::home(&name), partitions);
    let read = |table: &Arc<Table>| read(Splitter { table: table.clone(), spread, on_conflict });

    let created = matches!(target, Target::New { .. });
    let (table, chunks) = match target {
        Target::Table(table) => {
            let chunks = read(&table).await;
            (table, chunks)
        }
        Target::New { name, columns, key } => {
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
            create_for_rows(control, planned, &meter, deadline, &read).await?
        }
    };
    meter.enter(Stage::Run);
    let keyed = key.map(|key| KeyedRequest { control, home: spread.home, key, body: digest, deadline });
    let (table, chunks) = match &keyed {
        Some(keyed) => keyed.original_split(table, chunks, &read).await?,
        None => (table, chunks?),
    };

    let sender = Sender {
        router: &control.router.with(mode),
        keyed: keyed.as_ref(),
        name: &name,
        digest,
        meter: &meter,
        deadline,
    };
    let mut sent = sender.send(&table, chunks).await.map_err(WriteError::from)?;
    let registered = match (&keyed, &sent.outcome) {
        (Some(keyed), Err(refused)) => keyed.registered_before(&table, refused),
        _ => None,
    };
    if let (Some(keyed), Some(registered)) = (&keyed, registered) {
        // The first rows were refused, and no others were sent. A repetition has to split its rows as at first.
        let (then, chunks) = keyed.split_as_registered(&table, registered, &read).await?;
        sent = sender.send(&then, chunks).await.map_err(WriteError::from)?;
    }

    let Sent { key: sent_as, outcome } = sent;
    let is_outdated = outcome.as_ref().is_err_and(|error| error.is_outdated() && !error.may_have_rows());
    if is_outdated && key.and_then(fingerprint::Fingerprint::of_key).is_some() {
        return Err(WriteError::Altered.into());
    }
    // What volatile defaults have drawn is recorded only under a client's key.
    let is_repeatable = || key.is_some() || !draft::positions(&table).any(|position| affects_split(&table, position));
    let appended =
        outcome.map_err(|error| WriteError::Append { error, key: is_repeatable().then_some(sent_as), created })?;
    // A key that was generated here is new, so only an earlier attempt of this very request can have used it.
    let duplicate = appended.duplicate && key.is_some();
    control.metrics.rows(appended.rows, duplicate);
    let answer = RowsAnswer {
        table: table.qualified_name().to_string(),
        rows: appended.rows,
        change: None,
        duplicate,
        earlier: None,
        created,
        notes: Vec::new(),
        elapsed_ms: meter.elapsed_ms(),
    };
    Ok((answer, appended.duplicates))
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
    let chunks = if is_as_planned { Ok(chunks) } else { read(&table).await };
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

#[cfg(test)]
mod tests;
