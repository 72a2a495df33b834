//! Opens a store's folder and file, and loads its state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io, thread};

use duckdb::Connection;
use raftduck_duckdb::in_utc;
use raftduck_duckdb::instance::{self, InstanceLimits};
use raftduck_duckdb::nice::{self, Priority};
use raftduck_duckdb::{Fault, resources};
use raftduck_model::{PartitionId, Stamp, TableId};

use crate::apply::aliases::Aliases;
use crate::apply::catalog::{Catalog, KnownSchemas, staging_id};
use crate::apply::keys::KeyIndex;
use crate::apply::schema_change;
use crate::expression_columns::ExpressionColumns;
use crate::query::view;
use crate::relation::Relation;
use crate::spans::{self, SpansByTable};
use crate::store::attachment::Attachment;
use crate::store::doublewrite::{self, Doublewrite};
use crate::store::options::StoreOptions;
use crate::store::state::{Applied, Partition, with_ledger};
use crate::store::{checkpoint_marker, damage};
use crate::system_tables::values::StoredSize;
use crate::{past, system_tables};

pub(crate) const FILE: &str = "store.duckdb";

/// Why a store could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A folder or the file cannot be accessed.
    #[error("{path} cannot be used")]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// There is a write-ahead log beside the file, so another program has opened it.
    #[error(
        "{0} lies beside the store, which never writes one: another program has written to the file. \
         If other stores have all of its replicas, start the worker on an empty volume, and it copies them"
    )]
    StrayLog(PathBuf),
    #[error("another process has {0} open: end it first")]
    InUse(PathBuf),
    /// DuckDB would misread the folder's name.
    #[error("{0} has a '?' in its path, behind which DuckDB reads options: give the store another directory")]
    Name(PathBuf),
    /// DuckDB refused the file or the options.
    #[error("the store's file cannot be opened")]
    Engine(#[source] Fault),
}

/// Creates an empty folder in place of the old one.
pub(crate) fn recreate_folder(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => fs::create_dir_all(folder),
    }
}

/// Creates the folders and empties the spill folder. Returns the path of the store's file.
pub(crate) fn prepare_folder(folder: &Path, options: &StoreOptions) -> Result<PathBuf, OpenError> {
    let io = |path: &Path, source| OpenError::Io { path: path.to_path_buf(), source };
    fs::create_dir_all(folder).map_err(|error| io(folder, error))?;
    recreate_folder(&options.spill).map_err(|error| io(&options.spill, error))?;
    check_name(folder)?;
    repair(folder)?;
    Ok(folder.join(FILE))
}

/// Repairs what a killed checkpoint leaves behind. No other process may have the file open.
pub(crate) fn repair(folder: &Path) -> Result<(), OpenError> {
    let file = folder.join(FILE);
    doublewrite::restore(&file).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => OpenError::InUse(file),
        _ => OpenError::Io { path: file, source },
    })?;
    remove_marker(&folder.join(format!("{FILE}.wal")))
}

/// Refuses a folder whose name DuckDB would misread.
pub(crate) fn check_name(folder: &Path) -> Result<(), OpenError> {
    if folder.to_string_lossy().contains('?') { Err(OpenError::Name(folder.to_path_buf())) } else { Ok(()) }
}

/// Removes the log that a killed checkpoint leaves, and refuses any other log.
fn remove_marker(log: &Path) -> Result<(), OpenError> {
    let io = |source| OpenError::Io { path: log.to_path_buf(), source };
    let length = match fs::metadata(log) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found.map_err(io)?.len(),
    };
    if length <= checkpoint_marker::MAX_BYTES && checkpoint_marker::is_marker(&fs::read(log).map_err(io)?) {
        fs::remove_file(log).map_err(io)
    } else {
        Err(OpenError::StrayLog(log.to_path_buf()))
    }
}

/// A store's open file, and the state that was loaded from it.
pub(crate) struct OpenedFile {
    pub connection: Connection,
    pub catalog: Catalog,
    /// The number and size of the values of keys that newer ones have replaced.
    pub stale_values: StoredSize,
    pub found: LoadedState,
}

/// The part of the loaded state that all threads need.
pub(crate) struct LoadedState {
    pub learned: Arc<KnownSchemas>,
    pub partitions: BTreeMap<PartitionId, Partition>,
    /// Partitions whose rows contradict their applied index, each with an explanation.
    pub unsound: BTreeMap<PartitionId, String>,
    pub aliases: Aliases,
    pub spans: SpansByTable,
    pub attachment: Attachment,
    pub doublewrite: Doublewrite,
}

/// Opens DuckDB on a separate thread, since its own threads inherit the priority of the thread that opens it. The
/// thread that opens the store keeps its priority, because the cluster waits for the store. With a lower one, opening
/// took 20 s instead of 2 beside stores that kept all processors busy.
fn open_instance(options: &StoreOptions) -> Result<Connection, Fault> {
    let open = || {
        nice::lower_this_thread(Priority::Engine);
        let spill = Some((options.spill.as_path(), options.assured_spill_bytes()));
        instance::open(&InstanceLimits {
            memory_bytes: options.memory_bytes,
            threads: options.threads,
            io_threads: resources::io_threads(options.threads),
            spill,
        })
    };
    let not_opened = |why: &dyn Display| Fault::Storage(format!("DuckDB was not opened: {why}"));
    thread::scope(|scope| {
        let opening = thread::Builder::new().spawn_scoped(scope, open).map_err(|error| not_opened(&error))?;
        opening.join().map_err(|_| not_opened(&"a panic"))?
    })
}

/// If the error means that the file is damaged, adds the file's path and what to do.
fn with_advice(file: &Path, fault: Fault) -> Fault {
    match fault {
        Fault::Storage(why) => Fault::Storage(damage::advice(file, &why).unwrap_or(why)),
        other => other,
    }
}

pub(crate) fn open_file(file: &Path, options: &StoreOptions) -> Result<OpenedFile, Fault> {
    read_file(file, options).map_err(|fault| with_advice(file, fault))
}

fn read_file(file: &Path, options: &StoreOptions) -> Result<OpenedFile, Fault> {
    let connection = open_instance(options)?;
    in_utc::register(&connection)?;
    // DuckDB skips a CHECKPOINT if it counts no commits since the last one. While a checkpoint is written, it counts
    // new commits, but then sets the count to 0 (`WALFinishCheckpoint` in its `storage_manager.cpp`). So no checkpoint
    // would contain these commits, and they would be purged from the log all the same.
    connection.execute_batch("PRAGMA force_checkpoint")?;
    // A checkpoint that our checkpoint thread did not start would write rows without the journal.
    connection.execute_batch("PRAGMA disable_checkpoint_on_shutdown")?;
    // Without threads of its own, DuckDB's allocator returns no memory to the system before it allocates again. They
    // begin here, with this thread's priority, since they take the kernel's lock of the address space.
    connection.execute_batch("SET GLOBAL allocator_background_threads = true")?;
    let attachment = Attachment::new(&connection, file, options.memory_bytes)?;
    let doublewrite = Doublewrite::new(file)?;
    system_tables::prepare(&connection)?;
    instance::harden_except(&connection, &["max_vacuum_tasks", "memory_limit", "max_temp_directory_size"])?;

    let applied = system_tables::read_applied(&connection)?;
    let mut keys = system_tables::read_keys(&connection, None, &applied, options.keys_per_partition)?;
    let (mut values, stale_values) = system_tables::values::read(&connection)?;
    let mut catalog = Catalog::of(options);
    let pasts = past::existing(&connection)?;
    catalog.learned.pasts.write().clone_from(&pasts);
    let widths = view::physical_columns(&connection)?;
    for (id, table) in system_tables::read_tables(&connection)? {
        let mut physical = schema_change::open_physical(&connection, &table)?;
        let expressions = ExpressionColumns::read(&connection, id)?;
        let present = widths.get(&id.physical_name()).map_or(0, |width| width.saturating_sub(expressions.0.len()));
        for relation in Relation::all_of(id, &pasts) {
            schema_change::narrow_physical(&connection, relation, &table, present)?;
            catalog.learned.pads.look(&connection, relation)?;
        }
        physical.expressions = expressions.retain(&connection, id, |_| present <= table.columns.len())?;
        catalog.set_physical(physical);
    }
    for (part, table, version) in system_tables::read_versions(&connection)? {
        catalog.learn(part, table, version);
    }
    let unsound = contradictions(&connection, catalog.tables(), &applied, |part| {
        values.get(&part).map(|values| with_ledger(part, values, |ledger| ledger.stamp())).unwrap_or_default()
    })?;
    let mut aliases = system_tables::read_aliases(&connection)?;
    aliases.0.retain(|parent, _| applied.contains_key(parent) || unsound.contains_key(parent));
    let partitions = applied.into_iter().map(|(part, applied)| {
        let keys = keys.remove(&part).unwrap_or_else(|| KeyIndex::new(options.keys_per_partition));
        (part, Partition::new(applied, keys, values.remove(&part).unwrap_or_default()))
    });
    let (learned, spans) = (Arc::clone(&catalog.learned), spans::read(&connection)?);
    let found =
        LoadedState { learned, partitions: partitions.collect(), unsound, aliases, spans, attachment, doublewrite };
    Ok(OpenedFile { connection, catalog, stale_values, found })
}

/// Compares each partition's rows with its applied index. A checkpoint contains both as of the same moment. So a row of
/// a later entry means that the file is inconsistent: applying the log would write rows twice, or has left some out.
/// Only staged rows may be ahead.
pub(crate) fn contradictions(
    connection: &Connection,
    tables: impl Iterator<Item = TableId>,
    applied: &BTreeMap<PartitionId, Applied>,
    stamp: impl Fn(PartitionId) -> Stamp,
) -> Result<BTreeMap<PartitionId, String>, Fault> {
    let (mut found, aliases) = (BTreeMap::new(), system_tables::read_aliases(connection)?);
    let known = BTreeSet::from_iter(system_tables::read_versions(connection)?.into_iter().map(|(part, ..)| part));
    for table in tables {
        for (label, last) in system_tables::read_last_rows(connection, table)? {
            let part = if applied.contains_key(&label) { label } else { aliases.owner(label) };
            let index = applied.get(&part).map(Applied::index).unwrap_or_default();
            let (written, _) = Stamp::of_row(last.0);
            let is_applied = if written < Stamp::FIRST {
                last <= index
            } else {
                applied.contains_key(&part) && written <= stamp(part)
            };
            if !is_applied && !known.contains(&staging_id(label)) {
                found.entry(part).or_insert_with(|| {
                    format!("table {table} has rows of entry {last}, and the partition is applied up to {index}")
                });
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_named_with_what_to_do_and_other_errors_stay_as_they_are() {
        let folder = tempfile::tempdir().unwrap();
        let options = StoreOptions::new(64 << 20, 1, folder.path().join("spill"), Arc::new(|_| {}));
        fs::create_dir(&options.spill).unwrap();
        let file = folder.path().join(FILE);
        fs::write(&file, "nothing of DuckDB's".repeat(4_096)).unwrap();
        let text = open_file(&file, &options).err().unwrap().to_string();
        assert!(text.contains(&*file.to_string_lossy()) && text.contains("--join"), "{text}");

        let other = Fault::Storage("IO Error: Cannot open file: Too many open files".to_owned());
        assert_eq!(with_advice(&file, other.clone()), other);
    }
}
