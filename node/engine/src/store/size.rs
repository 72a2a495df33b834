//! The size of a table in the store's file, and the numbers of its rows and values.

mod usage;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::Int64Type;
use parking_lot::Mutex;
use raftduck_duckdb::QueryError;
use raftduck_model::{ColumnId, LogIndex, PartitionId, TableId};

use crate::query::spec::QuerySpec;
use crate::scan::Scan;
use crate::store::Store;
use crate::table_rows::TableRows;

pub use self::usage::TableUsage;

/// This reads no rows, but it waits for its turn like any query.
const LONGEST: Duration = Duration::from_secs(5);
/// How many of a table's segments are looked at. DuckDB 2.0.0 lists 1,000 in 50 ms. For TPC-H's tables at scale 10,
/// which have up to 45,000, the estimate was within 4 %.
const SAMPLED_SEGMENTS: u32 = 1_000;
/// So many more are looked at for each column, so that the last columns of a wide table are among them.
const SEGMENTS_PER_COLUMN: u32 = 4;

/// What the store's file has of a table, in all of its partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableSize {
    /// The size of the blocks that hold its rows, as of the last checkpoint. A block that small tables share counts for
    /// each of them. That of a large table is estimated from its first rows, so that the time does not grow with it.
    pub bytes: u64,
    pub rows: u64,
    /// DuckDB's estimates of distinct values, which come from samples and include deleted rows. Columns of some types
    /// have none.
    pub distinct: BTreeMap<ColumnId, u64>,
}

/// The last entry of each partition that may have changed a table.
type LastChanges = BTreeMap<PartitionId, LogIndex>;

/// What was measured before, since gateways keep asking for it.
#[derive(Default)]
pub(super) struct KnownSizes {
    /// The sizes that were measured after a checkpoint had the table's last changes.
    tables: Mutex<HashMap<TableId, (LastChanges, TableSize)>>,
    samples: Mutex<usage::Samples>,
}

impl Store {
    /// The moved rows that a query sees of a table in all partitions here, and their share of their files.
    pub fn moved_size(&self, table: TableId) -> TableSize {
        let (partitions, mut size) = (self.shared().partitions.all(), TableSize::default());
        for slices in partitions.iter().map(|(_, partition)| partition.slices(table)) {
            for slice in slices.iter().filter(|slice| slice.deleted_by.is_none()) {
                (size.rows, size.bytes) =
                    (size.rows + u64::from(slice.rows), size.bytes + slice.share(slice.file.bytes));
            }
        }
        size
    }

    /// The size of a table. It is empty if the store does not have the table.
    pub async fn table_size(&self, table: TableId) -> Result<TableSize, QueryError> {
        let (shared, known) = (self.shared(), &self.0.sizes.tables);
        if shared.schemas.stored_version(table).is_none() {
            return Ok(TableSize::default());
        }
        let changes = shared.partitions.last_changes(&[table], shared.partitions.indexes().into_keys());
        if let Some((_, size)) = known.lock().get(&table).filter(|(then, _)| *then == changes) {
            return Ok(size.clone());
        }
        let is_checkpointed = changes.iter().all(|(partition, changed)| {
            self.partition(*partition).checkpointed().map_or(0, |last| last.index) >= changed.0
        });
        let size = self.measure(&shared.table_rows(table, Vec::from_iter(changes.keys().copied()))).await?;
        if is_checkpointed {
            let mut known = known.lock();
            known.retain(|table, _| shared.schemas.stored_version(*table).is_some());
            known.insert(table, (changes, size.clone()));
        }
        Ok(size)
    }

    async fn measure(&self, rows: &TableRows) -> Result<TableSize, QueryError> {
        let (table, live) = (&rows.file(), &Scan::of(rows.file()).filter_all(rows.not_hidden()));
        let bytes =
            self.one_row(size_query(table, live, SAMPLED_SEGMENTS)).await?.and_then(|row| first_number(&row, 0));
        let size = TableSize { bytes: bytes.unwrap_or_default(), ..TableSize::default() };
        let counts = match self.one_row(counts_query(table, live)).await {
            Ok(Some(counts)) => counts,
            // The bytes are of use without the counts.
            Ok(None) | Err(QueryError::Statement(_)) => return Ok(size),
            Err(error) => return Err(error),
        };
        let distinct = counts.schema_ref().fields().iter().enumerate().filter_map(|(place, field)| {
            Some((ColumnId(field.name().strip_prefix('c')?.parse().ok()?), first_number(&counts, place)?))
        });
        Ok(TableSize { rows: first_number(&counts, 0).unwrap_or_default(), distinct: distinct.collect(), ..size })
    }

    async fn one_row(&self, sql: String) -> Result<Option<RecordBatch>, QueryError> {
        Ok(self.batches(sql).await?.into_iter().next())
    }

    async fn batches(&self, sql: String) -> Result<Vec<RecordBatch>, QueryError> {
        self.collect(QuerySpec::new(sql, Vec::new(), LONGEST)).await
    }

    pub(super) async fn collect(&self, spec: QuerySpec) -> Result<Vec<RecordBatch>, QueryError> {
        let mut answer = self.query(spec).await?;
        let mut batches = Vec::new();
        while let Some(batch) = answer.next().await? {
            batches.push(batch);
        }
        Ok(batches)
    }
}

pub(super) fn first_number(batch: &RecordBatch, column: usize) -> Option<u64> {
    batch.columns().get(column)?.as_primitive_opt::<Int64Type>()?.iter().next()??.try_into().ok()
}

/// A query for one row with the number of a table's rows, and that of each column's distinct values under its name.
fn counts_query(table: &str, live: &Scan) -> String {
    // The scan skips all rows. If DuckDB saw that when it plans, it would drop the statistics too.
    format!(
        "SELECT (SELECT count(*) FROM {live}) AS row_count,
                TRY_CAST(variant_extract(stats(COLUMNS('^c[0-9]+$')), 'approx_unique') AS BIGINT)
         FROM (SELECT 1) LEFT JOIN (FROM {table} WHERE rowid < (SELECT 0)) ON true"
    )
}

/// A query for the bytes of a table in the database `store`, and for the number of its rows that these hold. If the table
/// has more than about `segments` segments, the size of these is scaled up by their share of its cells.
fn size_query(table: &str, live: &Scan, segments: u32) -> String {
    // Long values are in additional blocks. Columns of every type have the segments `[column, 0]`, which say for each
    // row whether it is NULL.
    format!(
        "WITH shape AS (SELECT count(*) AS width, {segments} + {SEGMENTS_PER_COLUMN} * width AS most
                        FROM pragma_table_info('{table}')),
              sampled AS (SELECT count(*) AS segments,
                                 list([block_id] || additional_block_ids) FILTER (persistent AND block_id >= 0) AS ids,
                                 sum(count) FILTER (column_path = '[' || column_id || ', 0]') AS cells,
                                 sum(count) FILTER (column_path = '[' || column_id || ', 0]' AND persistent) AS written
                          FROM (FROM pragma_storage_info('{table}') LIMIT (SELECT most FROM shape))),
              counted AS (SELECT count(*) AS row_count FROM {live})
         SELECT CAST(coalesce(list_unique(flatten(ids)), 0)
                     * (SELECT any_value(block_size) FROM pragma_database_size() WHERE database_name = 'store')
                     * if(segments < most OR cells IS NULL, 1, row_count * width / cells)
                     AS BIGINT),
                CAST(coalesce(row_count * written / nullif(cells, 0), 0) AS BIGINT)
         FROM shape, sampled, counted"
    )
}

#[cfg(test)]
mod tests {
    use duckdb::Connection;

    use super::*;

    #[test]
    fn the_size_of_a_table_is_about_what_it_takes_in_the_file() {
        let nulls: String = (0..100).map(|place| format!("NULL::INTEGER AS c{place}, ")).collect();
        let random_text = "(SELECT string_agg(md5((i * 9999 + j)::VARCHAR), '') FROM range(3000) r(j))";
        for rows in [
            "SELECT hash(i) AS a, {'b': hash(-i)} AS s, [hash(i + 1)] AS l FROM range(1000000) r(i)".to_owned(),
            // Regressions: these seemed to be empty.
            format!("SELECT {nulls} hash(i) AS a, md5(i::VARCHAR) AS b FROM range(120000) r(i)"),
            format!("SELECT {random_text} AS a FROM range(100) r(i)"),
        ] {
            let (folder, connection) = (tempfile::tempdir().unwrap(), Connection::open_in_memory().unwrap());
            let file = folder.path().join("file");
            let fill =
                format!("ATTACH '{}' AS store; CREATE TABLE store.t AS {rows}; CHECKPOINT store", file.display());
            connection.execute_batch(&fill).unwrap();
            let bytes: u64 =
                connection.query_row(&size_query("store.t", &Scan::of("store.t"), 50), [], |row| row.get(0)).unwrap();
            let all = std::fs::metadata(&file).unwrap().len();
            assert!((all * 2 / 3..all * 3 / 2).contains(&bytes), "{bytes} of {all}: {rows}");
        }
    }
}
