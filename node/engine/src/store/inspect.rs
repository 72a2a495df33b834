//! Reads a store's file without opening the store. The data in it is not changed.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use duckdb::Connection;
use raftduck_duckdb::instance::{self, InstanceLimits};
use raftduck_duckdb::{Fault, nice};
use raftduck_model::kv::{self, Changes, KeyValues};
use raftduck_model::{PartitionId, Stamp, Table, TableId};

use crate::store::opening::{self, FILE, OpenError};
use crate::store::state::Applied;
use crate::system_tables;

/// The most memory that this takes, in bytes.
const MEMORY_BYTES: u64 = 512 << 20;

/// The content of a store's file, as of its last checkpoint.
#[derive(Clone, Debug, Default)]
pub struct StoreContents {
    pub applied: BTreeMap<PartitionId, Applied>,
    /// Partitions that the store would not serve, each with the reason. Of some of them, only a part is left.
    pub inconsistent: BTreeMap<PartitionId, String>,
    /// Each table at the newest version that any partition knows.
    pub tables: BTreeMap<TableId, Table>,
    /// The keys of each partition's ledger.
    pub ledgers: BTreeMap<PartitionId, Changes>,
}

/// Reads the file of the store in `folder`. The result is empty if there is none yet. The store must not be open. What
/// a killed checkpoint leaves behind is repaired as in [`Store::open`](crate::Store::open).
pub fn inspect(folder: &Path) -> Result<StoreContents, OpenError> {
    let io = |source| OpenError::Io { path: folder.to_path_buf(), source };
    opening::check_name(folder)?;
    opening::repair(folder)?;
    let file = folder.join(FILE);
    if !file.try_exists().map_err(io)? {
        return Ok(StoreContents::default());
    }
    let reading = nice::spawn_for_statements("engine-inspect", move || read(&file));
    let read = reading.map_err(io)?.join().map_err(|_| io(io::Error::other("looking ended by a panic")))?;
    read.map_err(OpenError::Engine)
}

fn read(file: &Path) -> Result<StoreContents, Fault> {
    let connection =
        instance::open(&InstanceLimits { memory_bytes: MEMORY_BYTES, threads: 1, io_threads: 0, spill: None })?;
    let path = file.to_string_lossy().replace('\'', "''");
    connection.execute_batch(&format!("ATTACH '{path}' AS store (READ_ONLY)"))?;
    instance::harden(&connection)?;
    if !system_tables::is_prepared(&connection)? {
        // The process was killed before the store's first checkpoint.
        return Ok(StoreContents::default());
    }
    system_tables::check_format(&connection)?;
    let (applied, tables) = (system_tables::read_applied(&connection)?, system_tables::read_tables(&connection)?);
    let unsound = opening::contradictions(&connection, tables.keys().copied(), &applied, |_| Stamp::MAX)?;
    Ok(StoreContents { applied, inconsistent: unsound, tables, ledgers: read_ledgers(&connection)? })
}

fn read_ledgers(connection: &Connection) -> Result<BTreeMap<PartitionId, Changes>, Fault> {
    // A file of an early release gets the tables of keys only when a store opens it.
    if !system_tables::has_table(connection, "kv_pieces")? {
        return Ok(BTreeMap::new());
    }
    let ledger = |values: &KeyValues| {
        let keys = values.range(&kv::LEDGER, &[]);
        keys.map(|(key, stored)| (key.clone(), (stored.revision, Some(stored.value.clone())))).collect()
    };
    Ok(system_tables::values::read(connection)?.0.iter().map(|(id, values)| (*id, ledger(values))).collect())
}
