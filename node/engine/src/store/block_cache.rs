//! Keeps a load from filling DuckDB's cache of blocks, and so the process from growing.
//!
//! DuckDB caches every block that it writes, and evicts none until it reaches its memory limit. Lowering that limit for a
//! moment is the only way to make it.

use std::time::Duration;

use duckdb::Connection;
use raftduck_duckdb::Fault;

use crate::apply::journal::Journal;
use crate::store::memory::CACHED_BLOCKS;
use crate::store::shared::Shared;

/// The cache is trimmed whenever the file has grown by this much.
const STEP_BYTES: u64 = 32 << 20;
/// The most that is evicted at once. The file may have grown slowly, by blocks that are long gone.
const MAX_TRIM_BYTES: u64 = 512 << 20;
/// The cache that is always left. A short query can evict it while the limit is low, so that it does not fail.
const RESERVE_BYTES: u64 = 128 << 20;
const SHORT_QUERY: Duration = Duration::from_millis(100);

/// The used bytes of the file, and all of DuckDB's memory.
const USAGE: &str = "
    (SELECT used_blocks * block_size FROM pragma_database_size() WHERE database_name = 'store')::UBIGINT,
    (SELECT sum(memory_usage_bytes) FROM duckdb_memory())::UBIGINT";

#[derive(Default)]
pub(crate) struct BlockCache {
    /// The used bytes of the file when the cache was last trimmed.
    file_bytes: Option<u64>,
}

impl BlockCache {
    /// Evicts as much as the file has grown, unless other work may need much memory right now. Only the apply thread may
    /// call this. With the journal's lock, no checkpoint or compaction begins meanwhile.
    pub(crate) fn trim(&mut self, shared: &Shared, connection: &Connection, _: &Journal) -> Result<(), Fault> {
        if shared.schema_lock.is_locked() || shared.running.runs_for(SHORT_QUERY) {
            return Ok(());
        }
        let sql = format!("SELECT {USAGE}, ({CACHED_BLOCKS})::UBIGINT");
        let (file, used, cached): (u64, u64, u64) =
            connection.query_row(&sql, [], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))?;
        let grown = file - *self.file_bytes.insert(self.file_bytes.map_or(file, |before| before.min(file)));
        if grown < STEP_BYTES {
            return Ok(());
        }
        self.file_bytes = Some(file);
        let evicted = grown.min(MAX_TRIM_BYTES).min(cached.min(used).saturating_sub(RESERVE_BYTES));
        if evicted > 0 { shared.memory.evict_to(used - evicted).map(drop) } else { Ok(()) }
    }
}
