//! A plain DuckDB without Raft, with which a cluster's results and throughput are compared.
//!
//! It only runs SQL from this program, so its access to files is not restricted.

use std::path::Path;

use arrow::array::RecordBatch;
use duckdb::{Config, Connection};

use crate::fault::Fault;

/// How a commit becomes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// DuckDB's own write-ahead log with its default settings: a commit is durable when it returns.
    OwnLog,
    /// No log (`RECOVERY_MODE no_wal_writes`), as in a store: a commit is durable after the next checkpoint.
    None,
}

/// A connection to a plain DuckDB.
pub struct PlainDuckDb {
    connection: Connection,
}

impl PlainDuckDb {
    /// Opens an empty in-memory DuckDB that may use `memory_bytes` and `threads`.
    pub fn open_in_memory(memory_bytes: u64, threads: usize) -> Result<Self, Fault> {
        let config = Config::default()
            .with("memory_limit", format!("{memory_bytes}B"))?
            .with("threads", threads.max(1).to_string())?
            .with("async_threads", crate::resources::io_threads(threads).to_string())?;
        Ok(Self { connection: Connection::open_in_memory_with_flags(config)? })
    }

    /// Opens a DuckDB with the file at `path` as its default database.
    pub fn open_file(path: &Path, durability: Durability, memory_bytes: u64, threads: usize) -> Result<Self, Fault> {
        let plain = Self::open_in_memory(memory_bytes, threads)?;
        let path = path.to_string_lossy().replace('\'', "''");
        let options = match durability {
            Durability::OwnLog => "",
            Durability::None => {
                plain.execute("SET checkpoint_threshold = '1TB'")?;
                " (RECOVERY_MODE no_wal_writes)"
            }
        };
        plain.execute(&format!("ATTACH '{path}' AS plain{options}; USE plain"))?;
        Ok(plain)
    }

    /// Opens another connection to a DuckDB that [`Self::open_file`] has opened.
    pub fn another(&self) -> Result<Self, Fault> {
        let another = Self { connection: self.connection.try_clone()? };
        another.execute("USE plain")?;
        Ok(another)
    }

    /// Runs statements and discards their results.
    pub fn execute(&self, sql: &str) -> Result<(), Fault> {
        Ok(self.connection.execute_batch(sql)?)
    }

    /// Returns a query's whole result, in at least one batch.
    pub fn query(&self, sql: &str) -> Result<Vec<RecordBatch>, Fault> {
        let mut statement = self.connection.prepare(sql)?;
        let stream = statement.stream_arrow([])?;
        let schema = stream.get_schema();
        let mut batches = stream.collect::<Result<Vec<_>, _>>()?;
        if batches.is_empty() {
            batches.push(RecordBatch::new_empty(schema));
        }
        Ok(batches)
    }

    /// Appends a batch to `table` in one transaction.
    pub fn append(&self, table: &str, batch: &RecordBatch) -> Result<(), Fault> {
        let transaction = self.connection.unchecked_transaction()?;
        let mut appender = transaction.appender(table)?;
        appender.append_record_batch(batch.clone())?;
        appender.flush()?;
        drop(appender);
        Ok(transaction.commit()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_appended_is_answered_with_and_without_a_log() {
        for durability in [Durability::OwnLog, Durability::None] {
            let folder = tempfile::tempdir().unwrap();
            let plain = PlainDuckDb::open_file(&folder.path().join("p.duckdb"), durability, 256 << 20, 1).unwrap();
            plain.execute("CREATE TABLE t (a BIGINT)").unwrap();
            let batch = plain.query("SELECT range AS a FROM range(5000)").unwrap();
            for part in &batch {
                plain.append("t", part).unwrap();
            }
            let count: usize =
                plain.another().unwrap().query("SELECT a FROM t").unwrap().iter().map(RecordBatch::num_rows).sum();
            assert_eq!(count, 5000, "{durability:?}");
        }
    }
}
