//! Writes rows to Parquet files and reads them back, with a small DuckDB instance of its own, since the store's
//! instance has no access to files.
//!
//! Parquet lacks some of our types. A HUGEINT, whose magnitude is below 10^38, is stored as DECIMAL(38,0), and an
//! INTERVAL as text that DuckDB reads back exactly. JSON and ENUM are text too, and arrays are lists.

use std::path::Path;

use arrow::array::RecordBatch;
use duckdb::Connection;
use raftduck_duckdb::instance::{self, InstanceLimits};
use raftduck_duckdb::sql;
use raftduck_duckdb::{Fault, appendable};
use raftduck_model::ColumnType;

/// The size of one file's rows in Arrow format. A Parquet writer holds a whole row group in memory, so files are
/// limited by bytes and not by rows.
pub(super) const FILE_BYTES: usize = 16 << 20;
/// The instance's memory: it holds a file's rows as Arrow data, as a table, and as Parquet pages.
const MEMORY_BYTES: u64 = 256 << 20;

pub(super) struct FileColumn {
    pub name: String,
    pub kind: ColumnType,
}

pub(super) struct Parquet(Connection);

impl Parquet {
    pub(crate) fn open() -> Result<Self, Fault> {
        let connection =
            instance::open(&InstanceLimits { memory_bytes: MEMORY_BYTES, threads: 1, io_threads: 0, spill: None })?;
        connection.execute_batch("SET lock_configuration = true")?;
        Ok(Self(connection))
    }

    /// Writes the batches to one file. They have these columns, in the types that DuckDB returns.
    pub(crate) fn write(&self, path: &Path, columns: &[FileColumn], batches: Vec<RecordBatch>) -> Result<(), Fault> {
        let declare = |column: &FileColumn| format!("{} {}", sql::quoted(&column.name), stored_type(&column.kind));
        let columns: Vec<_> = columns.iter().map(declare).collect();
        self.0.execute_batch(&format!("CREATE OR REPLACE TABLE rows ({})", columns.join(", ")))?;
        let mut appender = self.0.appender("rows")?;
        for batch in batches {
            appendable::append(&mut appender, &batch)?;
        }
        appender.flush()?;
        drop(appender);
        let path = quoted(path);
        Ok(self.0.execute_batch(&format!("COPY rows TO {path} (FORMAT parquet, COMPRESSION zstd); DROP TABLE rows"))?)
    }

    /// Passes the file's batches to `take` in order. Returns the number of rows.
    pub(crate) fn read(
        &self,
        path: &Path,
        mut take: impl FnMut(RecordBatch) -> Result<(), Fault>,
    ) -> Result<u64, Fault> {
        // If a verified file cannot be read, the snapshot is at fault, not the store.
        let damaged = |error: duckdb::Error| Fault::Statement(format!("{}: {error}", path.display()));
        let select = format!("SELECT * FROM read_parquet({}, hive_partitioning = false)", quoted(path));
        let mut statement = self.0.prepare(&select).map_err(damaged)?;
        let mut rows = 0;
        for batch in statement.stream_arrow([]).map_err(damaged)? {
            let batch = batch.map_err(damaged)?;
            rows += batch.num_rows() as u64;
            take(batch)?;
        }
        Ok(rows)
    }
}

fn quoted(path: &Path) -> String {
    format!("'{}'", path.to_string_lossy().replace('\'', "''"))
}

/// The type as which values of a column type are stored in a file.
fn stored_type(kind: &ColumnType) -> ColumnType {
    kind.transform(&|kind| match kind {
        ColumnType::HugeInt => ColumnType::Decimal { precision: 38, scale: 0 },
        ColumnType::Interval | ColumnType::Json | ColumnType::Enum(_) => ColumnType::Varchar,
        ColumnType::Array(item, _) => ColumnType::List(item),
        kind => kind,
    })
}
