//! Opens DuckDB instances in which statements have no access to files or the network.

use std::path::Path;
use std::sync::Arc;

use duckdb::{Config, Connection};
use parking_lot::Mutex;

use crate::fault::Fault;
use crate::{arrow_scan, insert, source_scan};

/// The memory that a row group takes if its rows are of several transactions or partly deleted. If all of it changes,
/// it takes twice as much.
pub const BLOCK_BYTES: u64 = 256 << 10;
/// DuckDB's default for `initial_column_segment_size`.
pub const SEGMENT_BYTES: u64 = 2 << 10;

pub struct InstanceLimits<'a> {
    pub memory_bytes: u64,
    pub threads: usize,
    /// The threads that read ahead of scans. Only an instance with a large file needs any.
    pub io_threads: usize,
    /// The spill folder and its size limit in bytes. None if the instance may not spill.
    pub spill: Option<(&'a Path, u64)>,
}

/// Opens an in-memory instance whose connections begin in UTC. Call [`harden`] once its files are attached.
///
/// The first database of an instance is always `:memory:`. A failed checkpoint invalidates its database, and if that
/// were the first one, the whole instance.
pub fn open(shares: &InstanceLimits<'_>) -> Result<Connection, Fault> {
    let settings = [
        ("memory_limit", format!("{}B", shares.memory_bytes)),
        ("threads", shares.threads.max(1).to_string()),
        ("async_threads", shares.io_threads.to_string()),
        // Beyond 64 CPUs, DuckDB pins its threads by default, those of all processes to the same first CPUs.
        ("pin_threads", "off".into()),
        ("temp_directory", shares.spill.map_or(String::new(), |(folder, _)| folder.to_string_lossy().into_owned())),
        ("autoload_known_extensions", "false".into()),
        ("autoinstall_known_extensions", "false".into()),
        ("allow_community_extensions", "false".into()),
        ("allow_unsigned_extensions", "false".into()),
        ("allow_persistent_secrets", "false".into()),
        // Only the checkpoint thread starts checkpoints. One that a commit starts would stop the apply thread.
        ("checkpoint_threshold", "1TB".into()),
        // With the default of 5, a whole run of compaction is compressed in its commit, during which no query begins.
        ("write_buffer_row_group_count", "3".into()),
    ];
    let mut config = Config::default();
    for (name, value) in settings {
        config = config.with(name, value)?;
    }
    source_scan::register();
    let connection = Connection::open_in_memory_with_flags(config)?;
    insert::register(&connection)?;
    arrow_scan::register(&connection)?;
    connection.execute_batch(include_str!("sketches.sql"))?;
    if let Some((_, bytes)) = shares.spill {
        // DuckDB 2.0.0 ignores this limit in the configuration.
        connection.execute_batch(&format!("SET GLOBAL max_temp_directory_size = '{bytes}B'"))?;
    }
    // A DuckDB without ICU has no time zones and no such setting.
    let zones = "SELECT count(*) FROM duckdb_settings() WHERE name = 'TimeZone'";
    if connection.query_row(zones, [], |row| row.get::<_, u64>(0))? > 0 {
        connection.execute_batch("SET GLOBAL TimeZone = 'UTC'")?;
    }
    Ok(connection)
}

/// Denies the instance access to files and locks its settings, for all connections and for good. Only settings that our
/// own connections change at run time stay open.
pub fn harden(connection: &Connection) -> Result<(), Fault> {
    harden_except(connection, &[])
}

/// Like [`harden`], and leaves further settings open.
pub fn harden_except(connection: &Connection, settings: &[&str]) -> Result<(), Fault> {
    let settings: String = settings.iter().map(|name| format!(", '{name}'")).collect();
    Ok(connection.execute_batch(&format!(
        "SET enable_external_access = false;
         SET allowed_configs = ['operator_memory_limit', 'streaming_buffer_size', 'enable_profiling', 'tracked_metrics',
                                'enable_caching_operators', 'initial_column_segment_size', 'preserve_insertion_order',
                                'enable_progress_bar', 'enable_progress_bar_print', 'TimeZone'{settings}];
         SET lock_configuration = true;"
    ))?)
}

/// Opens connections to an instance. That takes DuckDB's locks, so this uses a connection that does no other work.
/// Cheap to clone.
#[derive(Clone)]
pub struct Connector(Arc<Mutex<Connection>>);

impl Connector {
    pub fn new(connection: &Connection) -> Result<Self, Fault> {
        Ok(Self(Arc::new(Mutex::new(connection.try_clone()?))))
    }

    /// Opens a connection with default settings.
    pub fn connect(&self) -> Result<Connection, Fault> {
        Ok(self.0.lock().try_clone()?)
    }
}

/// While this exists, DuckDB creates columns of whole blocks, since it can spill no others. Otherwise the first blocks
/// of each row group are smaller, and together as large as all others. The setting applies to the whole instance, where
/// many small tables would then take too much memory. So keep this for only a few statements.
pub struct WholeBlocks(Connection);

impl WholeBlocks {
    pub fn begin(connection: &Connection) -> Result<Self, Fault> {
        // Use a separate connection: after an error in a transaction, its connection accepts only a ROLLBACK.
        let whole = Self(connection.try_clone()?);
        whole.set(BLOCK_BYTES)?;
        Ok(whole)
    }

    fn set(&self, bytes: u64) -> Result<(), Fault> {
        Ok(self.0.execute_batch(&format!("SET GLOBAL initial_column_segment_size = {bytes}"))?)
    }
}

impl Drop for WholeBlocks {
    fn drop(&mut self) {
        if let Err(fault) = self.set(SEGMENT_BYTES) {
            tracing::error!(%fault, "new columns take more memory than they need until the store is restarted");
        }
    }
}

#[cfg(test)]
mod sketch_tests;
