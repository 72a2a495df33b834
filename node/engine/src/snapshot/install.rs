//! Replaces a partition's state with a snapshot. The snapshot is verified first. The apply thread then writes it in one
//! transaction, or in several if memory requires that or a streamed one takes long. The next checkpoint makes it
//! durable.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt32Array};
use arrow::datatypes::{DataType, Field, Schema, UInt64Type};
use arrow::error::ArrowError;
use bytes::Bytes;
use duckdb::Connection;
use parking_lot::RwLockWriteGuard;
use raftduck_duckdb::Fault;
use raftduck_duckdb::insert::append;
use raftduck_model::codec::DecodeError;
use raftduck_model::kv::{Changes, KeyValues};
use raftduck_model::{LogId, LogIndex, PartitionId, TableId};

use super::incoming::Incoming;
use super::inventory::Differences;
use super::manifest::{self, Content, DataFile, Manifest};
use super::parquet::Parquet;
use super::piece::{END_FILE, Piece, PieceKind};
use crate::apply::aliases::Aliases;
use crate::apply::catalog::{Catalog, PhysicalTable, staging_id};
use crate::apply::conversion;
use crate::apply::keys::KeyIndex;
use crate::apply::schema_change::{self, TableSizes};
use crate::apply::sweep::Sweep;
use crate::error::{CheckpointError, StoreHalted};
use crate::relation::Relation;
use crate::store::shared::Shared;
use crate::store::state::Applied;
use crate::system_tables::values::ValueLayout;
use crate::{past, system_tables};

/// How long other partitions wait for a transaction of a streamed snapshot, plus the time for one file. A crash between
/// two of them may cost the replica, so this is longer than other steps.
const STEP_TIME: Duration = Duration::from_millis(250);

/// Why a snapshot was not installed. Unless the store has halted, nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// One of its files could not be read.
    #[error("{path} cannot be read")]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The manifest is damaged, or was written by a newer build.
    #[error("the snapshot's manifest cannot be read")]
    Manifest(#[source] DecodeError),
    /// A file does not match the manifest.
    #[error("the snapshot's file {0} is damaged: send the snapshot again")]
    Damaged(String),
    #[error("the snapshot is of partition {found}, not {wanted}")]
    OtherPartition { found: PartitionId, wanted: PartitionId },
    /// The partition has already applied more than the snapshot contains.
    #[error("the snapshot ends before {0}, which is applied already")]
    Behind(LogId),
    /// Since the inventory of a streamed snapshot, an entry was applied or another stream began.
    #[error("the partition has changed since the snapshot began to arrive")]
    Superseded,
    /// The rows do not match the snapshot's own tables or the store's tables.
    #[error("the snapshot's rows cannot be installed: {0}")]
    Rows(String),
    /// DuckDB could not read the snapshot's files, or the rows that are here.
    #[error("the snapshot cannot be received")]
    Engine(#[from] Fault),
    /// The store has halted or is closed. The snapshot may or may not be installed.
    #[error(transparent)]
    Halted(#[from] StoreHalted),
    /// The snapshot was applied, but the checkpoint that makes it durable was not written.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

/// A snapshot whose files match its manifest.
pub(crate) struct VerifiedSnapshot {
    pub manifest: Manifest,
    folder: PathBuf,
    parquet: Parquet,
    /// Set if it was streamed.
    pub incoming: Option<Arc<Incoming>>,
}

/// Reads the manifest and checks every file's length and hash.
pub(crate) fn verify(shared: &Shared, folder: &Path, part: PartitionId) -> Result<VerifiedSnapshot, InstallError> {
    let manifest = read_manifest(&folder.join(manifest::FILE))?;
    if manifest.partition != part {
        return Err(InstallError::OtherPartition { found: manifest.partition, wanted: part });
    }
    let incoming = ended_stream(shared, folder, part)?;
    let folder = incoming.as_ref().map_or(folder, |incoming| &incoming.folder.path).to_owned();
    let known = |id: TableId| manifest.tables.iter().any(|table| table.id == id);
    for file in &manifest.files {
        let path = folder.join(file.name());
        let found = super::measure(&path).map_err(|source| InstallError::Io { path, source })?;
        if found != (file.length, file.hash) {
            return Err(InstallError::Damaged(file.name()));
        }
        if file.content.relation().is_some_and(|relation| !known(relation.table())) {
            return Err(InstallError::Rows(format!("{} belongs to no table of the manifest", file.name())));
        }
    }
    let parquet = Parquet::open()?;
    Ok(VerifiedSnapshot { manifest, folder, parquet, incoming })
}

/// The stream that this folder completes, if any.
fn ended_stream(shared: &Shared, folder: &Path, part: PartitionId) -> Result<Option<Arc<Incoming>>, InstallError> {
    let path = folder.join(END_FILE);
    match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(InstallError::Io { path, source }),
        Ok(bytes) => next_piece(shared, part, bytes.into()).map(|(incoming, ..)| Some(incoming)),
    }
}

/// Decodes a piece, which has to be the one that the partition expects.
pub(crate) fn next_piece(
    shared: &Shared,
    part: PartitionId,
    bytes: Bytes,
) -> Result<(Arc<Incoming>, PieceKind, Bytes), InstallError> {
    let (piece, body) = Piece::decode(bytes).map_err(|_| InstallError::Damaged(END_FILE.into()))?;
    let incoming = shared.incoming.lock().get(&part).filter(|incoming| incoming.expects(&piece)).cloned();
    Ok((incoming.ok_or(InstallError::Superseded)?, piece.kind, body))
}

fn read_manifest(path: &Path) -> Result<Manifest, InstallError> {
    let io = |source| InstallError::Io { path: path.to_owned(), source };
    if fs::metadata(path).map_err(io)?.len() > manifest::MAX_BYTES as u64 {
        return Err(InstallError::Manifest(DecodeError::Invalid("it is longer than any manifest may be")));
    }
    let bytes = fs::read(path).map_err(io)?;
    Manifest::decode(Bytes::from(bytes)).map_err(InstallError::Manifest)
}

/// The partition's new state in memory, once the whole snapshot is in the file.
pub(crate) struct Installed {
    pub keys: KeyIndex,
    pub values: KeyValues,
    pub applied: Applied,
    pub rows: u64,
}

#[derive(Clone)]
pub(crate) struct Progress {
    /// The old rows of the partition, which are to be deleted.
    old: Sweep,
    /// The number of files with rows that are already written.
    files: usize,
}

/// The result of one transaction of an install.
pub(crate) struct Step {
    pub progress: Progress,
    /// All physical tables, if this was the first transaction.
    pub physical: Option<BTreeMap<TableId, PhysicalTable>>,
    /// Those that have a past table.
    pub pasts: BTreeSet<TableId>,
    /// The new state, if this was the last transaction.
    pub installed: Option<Installed>,
}

/// Replaces what the file has of the partition with the snapshot, in one transaction, as far as the memory allows.
/// After an error, nothing has changed. `before` is the progress of the earlier transactions. See [`Shared::commit`]
/// for the guard.
///
/// # Errors
/// [`Fault::Statement`] if the snapshot is invalid.
pub(crate) fn write<'a>(
    shared: &'a Shared,
    connection: &Connection,
    catalog: &Catalog,
    snapshot: &VerifiedSnapshot,
    before: Option<&Progress>,
) -> Result<(Step, RwLockWriteGuard<'a, ()>), Fault> {
    let (manifest, part) = (&snapshot.manifest, snapshot.manifest.partition);
    // Only the first transaction has tables to widen.
    let most = shared.attachment.max_group_rows();
    let sizes = schema_change::prepare_migration(connection, catalog, &manifest.tables, most)?;
    shared.commit_spans(connection, || {
        let (mut progress, physical) = match before {
            Some(before) => {
                let mut progress = before.clone();
                progress.old.retain_existing(catalog);
                (progress, None)
            }
            None => {
                // DuckDB cannot alter a table in a transaction that has already deleted rows from it or appended to it.
                // So change the tables first.
                let physical = replace_tables(connection, catalog, part, manifest, &sizes)?;
                system_tables::delete_partition(connection, staging_id(part))?;
                let pasts = past::existing(connection)?;
                let old = physical.keys().flat_map(|table| Relation::all_of(*table, &pasts)).collect();
                let old = match &snapshot.incoming {
                    Some(incoming) => {
                        // The inventory has left out hidden rows, so the snapshot brings what it has of them.
                        let hidden = physical.keys().filter_map(|table| {
                            Some((Relation::Live(*table), shared.table_rows(*table, [part]).is_hidden()?.into()))
                        });
                        let differences = &incoming.plan()?.differences;
                        stale_rows(&shared.aliases(), part, old, differences, 0..incoming.first_new).and(hidden)
                    }
                    None => Sweep::of(&shared.aliases(), part, old),
                };
                (Progress { old, files: 0 }, Some(physical))
            }
        };
        let installed = progress.resume(shared, connection, snapshot, |table| match &physical {
            Some(physical) => physical.get(&table),
            None => catalog.physical(table),
        })?;
        Ok(Step { progress, physical, pasts: past::existing(connection)?, installed })
    })
}

impl Progress {
    /// Continues in the current transaction, until everything is written or a checkpoint has to come first.
    fn resume<'a>(
        &mut self,
        shared: &Shared,
        connection: &Connection,
        snapshot: &VerifiedSnapshot,
        known: impl Fn(TableId) -> Option<&'a PhysicalTable>,
    ) -> Result<Option<Installed>, Fault> {
        let begun = Instant::now();
        let must_pause = |held| shared.must_split(held) || snapshot.incoming.is_some() && begun.elapsed() > STEP_TIME;
        self.old.resume(shared, connection, must_pause)?;
        if !self.old.is_done() {
            return Ok(None);
        }
        let (manifest, part, learned) = (&snapshot.manifest, snapshot.manifest.partition, &shared.schemas);

        let (form, mut values) = (ValueLayout::at(learned.level()), KeyValues::default());
        let mut add = |file: &DataFile| -> Result<(), Fault> {
            let path = snapshot.folder.join(file.name());
            let rows = snapshot.parquet.read(&path, |batch| {
                if let Some(relation) = file.content.relation() {
                    return append_rows(shared, connection, manifest, relation, known(relation.table()), &batch);
                }
                let (table, batch) = match file.content {
                    Content::Values => {
                        let changes = changes(&batch)?;
                        values.change(&changes);
                        let rows = changes.iter().map(|(key, (index, value))| (part, *index, &**key, value.as_deref()));
                        (form.table(), form.rows(rows)?)
                    }
                    _ => ("keys", with_part(part, &batch)?),
                };
                append(connection, table, &batch)
            })?;
            file.check_rows(rows)
        };
        let is_of_rows = |file: &&DataFile| file.content.relation().is_some();
        let (tables, others): (Vec<&DataFile>, Vec<&DataFile>) = manifest.files.iter().partition(is_of_rows);
        // Write the rows first, and the position last. If the process ends in between, the missing position shows that
        // the partition is incomplete.
        while let Some(file) = tables.get(self.files) {
            add(file)?;
            self.files += 1;
            // The memory that these rows take is unknown. Adding this much makes the store ask DuckDB.
            let held = shared.add_uncheckpointed(connection, shared.options.memory_bytes)?;
            if self.files < tables.len() && must_pause(held) {
                return Ok(None);
            }
        }
        for file in others {
            add(file)?;
        }
        system_tables::insert_position(connection, part, manifest)?;
        system_tables::set_alias(connection, part, None)?;
        let applied = Applied { last: manifest.last, time: manifest.time, membership: manifest.membership.clone() };
        let (all, remembered) = (BTreeMap::from([(part, applied.clone())]), shared.options.keys_per_partition);
        let keys = system_tables::read_keys(connection, Some(part), &all, remembered)?.remove(&part);
        let keys = keys.unwrap_or_else(|| KeyIndex::new(remembered));
        let rows = manifest.files.iter().map(|file| file.rows).sum();
        Ok(Some(Installed { keys, values, applied, rows }))
    }
}

/// Drops the tables that only this partition's old state used, and creates or widens the tables of its new state.
/// The partition then knows these, and has no other state. Returns all physical tables that are left.
pub(crate) fn replace_tables(
    connection: &Connection,
    catalog: &Catalog,
    part: PartitionId,
    manifest: &Manifest,
    sizes: &TableSizes,
) -> Result<BTreeMap<TableId, PhysicalTable>, Fault> {
    let mut left = BTreeMap::new();
    for id in catalog.tables().filter(|id| !manifest.tables.iter().any(|table| table.id == *id)) {
        match catalog.physical(id) {
            // The table may still have rows of this partition from before the partition dropped it.
            Some(physical) if catalog.others_know(part, id) => _ = left.insert(id, physical.clone()),
            _ => schema_change::drop_physical(connection, id)?,
        }
    }
    for table in &manifest.tables {
        let widened = schema_change::migrate_physical(connection, catalog, table, sizes)?;
        if let Some(physical) = widened.or_else(|| catalog.physical(table.id).cloned()) {
            left.insert(table.id, physical);
        }
    }
    for file in &manifest.files {
        if let Content::PastRows(table) = file.content {
            past::create(connection, table)?;
        }
    }
    system_tables::replace_partition(connection, part, manifest, catalog.learned.level())?;
    Ok(left)
}

/// The partition's rows that differ from a snapshot's within a range of [`Relation::written`], and those with its
/// alias.
pub(crate) fn stale_rows(
    aliases: &Aliases,
    part: PartitionId,
    relations: Vec<Relation>,
    differences: &Differences,
    written: Range<u64>,
) -> Sweep {
    let (everywhere, mut tables) = (Differences::default(), Vec::new());
    for label in aliases.labels(part) {
        let (rows, differences) =
            (Aliases::default().rows_of(label), if label == part { differences } else { &everywhere });
        let conditions =
            relations.iter().filter_map(|relation| Some((*relation, differences.condition(*relation, &written)?)));
        tables.extend(conditions.map(|(relation, condition)| (relation, format!("{rows} AND {condition}").into())));
    }
    Sweep::new(tables)
}

/// Appends rows of a snapshot's file to a relation of `physical`.
pub(crate) fn append_rows(
    shared: &Shared,
    connection: &Connection,
    manifest: &Manifest,
    relation: Relation,
    physical: Option<&PhysicalTable>,
    batch: &RecordBatch,
) -> Result<(), Fault> {
    let sent = manifest.tables.iter().find(|table| table.id == relation.table());
    let (physical, sent) = physical.zip(sent).ok_or_else(wrong_columns)?;
    let (layout, hidden) = (physical.layout(sent.version), relation.hidden().len());
    let rows = physical_rows(manifest.partition, &layout, hidden - 1, sent.columns.len(), batch)?;
    let rows = shared.schemas.pads.pad(sent.id, rows, hidden)?;
    conversion::append(connection, relation, physical, &layout.definition, &rows)
}

fn part_column(part: PartitionId, rows: usize) -> (Arc<Field>, ArrayRef) {
    (Arc::new(Field::new("_part", DataType::UInt32, false)), Arc::new(UInt32Array::from_value(part.0, rows)))
}

/// Converts a file's rows to keys and their values.
fn changes(batch: &RecordBatch) -> Result<Changes, Fault> {
    let damaged = || Fault::Statement("a file does not have the columns of keys and values".into());
    let [index, key, value] = batch.columns() else { return Err(damaged()) };
    let index = index.as_primitive_opt::<UInt64Type>().ok_or_else(damaged)?;
    let (key, value) = key.as_binary_opt::<i32>().zip(value.as_binary_opt::<i32>()).ok_or_else(damaged)?;
    let copied = |bytes: Option<&[u8]>| bytes.map(Bytes::copy_from_slice);
    let rows = index.values().iter().zip(key).zip(value);
    let rows = rows.map(|((index, key), value)| Some((copied(key)?, (LogIndex(*index), copied(value)))));
    rows.collect::<Option<_>>().ok_or_else(damaged)
}

/// Adds the partition column to a file's rows, as the first column, as in the store's system tables.
fn with_part(part: PartitionId, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let (field, column) = part_column(part, batch.num_rows());
    let fields: Vec<_> = std::iter::once(field).chain(batch.schema().fields().iter().cloned()).collect();
    let columns = std::iter::once(column).chain(batch.columns().iter().cloned()).collect();
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
}

fn wrong_columns() -> Fault {
    Fault::Statement("a file does not have the columns of its table".into())
}

/// Converts a file's rows, which begin with so many columns of `ids`, to those of the store. Columns that the snapshot's version of the table lacks
/// get their defaults.
fn physical_rows(
    part: PartitionId,
    physical: &PhysicalTable,
    ids: usize,
    width: usize,
    batch: &RecordBatch,
) -> Result<RecordBatch, Fault> {
    if ids + width != batch.num_columns() {
        return Err(wrong_columns());
    }
    let schema = batch.schema();
    let (hidden, users) = schema.fields().split_at_checked(ids).ok_or_else(wrong_columns)?;
    let rest: Vec<usize> = (ids..batch.num_columns()).collect();
    let wide = physical.widen(&batch.project(&rest)?)?;
    let missing = physical.schema.fields().get(width..).ok_or_else(wrong_columns)?;

    let (field, column) = part_column(part, batch.num_rows());
    let fields: Vec<_> = std::iter::once(&field).chain(hidden).chain(users).chain(missing).cloned().collect();
    let own = batch.columns().iter().take(ids).cloned();
    let columns = std::iter::once(column).chain(own).chain(wide).collect();
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
}
