//! What many tables take in a store, with their histories and indexes.
//!
//! Rows are counted, many tables in one query. Measuring a table's blocks takes far longer, so its bytes follow from its
//! rows and an earlier sample.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::Int64Type;
use raftduck_duckdb::QueryError;
use raftduck_model::table::HIDDEN_BYTES;
use raftduck_model::{PartitionId, TableId};
use tokio::time::timeout;

use super::{SAMPLED_SEGMENTS, first_number, size_query};
use crate::apply::catalog::staging_id;
use crate::scan::Scan;
use crate::store::Store;
use crate::table_rows::TableRows;

const TABLES_PER_QUERY: usize = 64;
/// How often tables are counted if one of them is dropped or flushed meanwhile.
const ATTEMPTS: usize = 3;
/// How long one call takes samples. Later calls continue with the other tables.
const SAMPLING_TIME: Duration = Duration::from_secs(1);
/// Updates and compaction change a table's bytes, but not the number of its rows.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(600);
/// The assumed size of a value that no sample covers.
const VALUE_BYTES: u64 = 8;

/// What a table takes in all partitions of a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TableUsage {
    /// Its applied rows, including moved ones and those of open transactions.
    pub rows: u64,
    /// An estimate of the space of these rows, including those that no checkpoint has yet.
    pub table_bytes: u64,
    /// The same for the deleted rows that older snapshots can read.
    pub history_bytes: u64,
    pub index_bytes: u64,
}

/// The last sample of each physical table and past table, by its table and its name.
pub(super) type Samples = HashMap<(TableId, String), Sample>;

/// The bytes of a table's blocks, and the rows in these.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    bytes: u64,
    rows: u64,
    taken: Instant,
}

impl Sample {
    fn fits(&self, rows: u64) -> bool {
        self.rows.abs_diff(rows) <= rows / 8 && self.taken.elapsed() < MAX_SAMPLE_AGE
    }
}

/// The size of so many rows. Those beyond the sample take at most `row_bytes` each, since few rows hardly fill a block.
fn estimate(sample: Option<&Sample>, rows: u64, row_bytes: u64) -> u64 {
    let (bytes, sampled) = sample.map_or((0, 0), |sample| (sample.bytes, sample.rows));
    let at_most = bytes + rows.saturating_sub(sampled) * row_bytes;
    share(bytes, rows, sampled).map_or(at_most, |scaled| scaled.min(at_most))
}

fn share(bytes: u64, part: u64, whole: u64) -> Option<u64> {
    (u128::from(bytes) * u128::from(part)).checked_div(whole.into())?.try_into().ok()
}

/// Where a table's rows are, and how many.
struct Counts {
    source: TableRows,
    /// All rows of the physical table, padding included.
    stored: u64,
    /// Those of them that a query sees.
    live: u64,
    /// Those of them that spans hide.
    hidden: u64,
    past: u64,
    buffered: u64,
}

impl Counts {
    /// The rows for `stored`, `live`, `hidden` and `past`, in this order.
    fn scans(rows: &TableRows) -> [Option<Scan>; 4] {
        // Staged rows and padding have higher numbers. DuckDB skips this test in row groups that have neither.
        let live = rows.live().filter(format!("_part < {}", staging_id(PartitionId(0))));
        let hidden = rows.is_hidden().map(|condition| Scan::of(rows.file()).filter(condition));
        [Some(Scan::of(rows.file())), Some(live), hidden, rows.past_table()]
    }

    /// The key in [`Samples`] of the physical table.
    fn file(&self) -> (TableId, String) {
        (self.source.table, self.source.file())
    }

    /// That of the past table, if there is one.
    fn past_file(&self) -> Option<(TableId, String)> {
        Some((self.source.table, self.source.past_table()?.to_string()))
    }
}

impl Store {
    /// What each of these tables takes, if the store has it. Without `takes_samples`, only the rows are of use.
    pub async fn usage(
        &self,
        tables: &BTreeSet<TableId>,
        takes_samples: bool,
    ) -> Result<BTreeMap<TableId, TableUsage>, QueryError> {
        let (shared, tables, mut counted) = (self.shared(), Vec::from_iter(tables.iter().copied()), Vec::new());
        for tables in tables.chunks(TABLES_PER_QUERY) {
            counted.extend(self.count_settled(tables).await?);
        }
        if takes_samples {
            // The samples that are taken by then are kept.
            let _ = timeout(SAMPLING_TIME, self.take_samples(&counted)).await;
        }
        let index_bytes = shared.indexes.bytes_by_table();
        let mut samples = self.0.sizes.samples.lock();
        samples.retain(|(table, _), _| shared.schemas.stored_version(*table).is_some());
        let usage = counted.iter().map(|counts| {
            let (table, rows) = (counts.source.table, counts.stored + counts.buffered);
            let row_bytes = HIDDEN_BYTES as u64 + VALUE_BYTES * shared.schemas.width(table).unwrap_or_default() as u64;
            let bytes = estimate(samples.get(&counts.file()), rows, row_bytes);
            let hidden_bytes = share(bytes, counts.hidden, rows).unwrap_or_default();
            let past_bytes = estimate(counts.past_file().and_then(|file| samples.get(&file)), counts.past, row_bytes);
            let usage = TableUsage {
                rows: counts.live + counts.buffered + self.moved_size(table).rows,
                table_bytes: bytes.saturating_sub(hidden_bytes),
                history_bytes: hidden_bytes + past_bytes,
                index_bytes: index_bytes.get(&table).copied().unwrap_or_default(),
            };
            (table, usage)
        });
        Ok(usage.collect())
    }

    /// Counts again if a table was dropped meanwhile, or if rows left the buffer and may have been counted twice.
    async fn count_settled(&self, tables: &[TableId]) -> Result<Vec<Counts>, QueryError> {
        let is_flushed = |counts: &Counts| self.buffered_rows(counts.source.table) < counts.buffered;
        for _ in 1..ATTEMPTS {
            match self.count_rows(tables).await {
                Ok(counted) if counted.iter().any(is_flushed) => {}
                Err(QueryError::Statement(_)) => {}
                outcome => return outcome,
            }
        }
        self.count_rows(tables).await
    }

    async fn count_rows(&self, tables: &[TableId]) -> Result<Vec<Counts>, QueryError> {
        let shared = self.shared();
        let parts = Vec::from_iter(shared.partitions.indexes().into_keys());
        let stored = tables.iter().filter(|table| shared.schemas.stored_version(**table).is_some());
        // The buffer comes first, so that a flush hides no rows.
        let sources = Vec::from_iter(
            stored.map(|table| (self.buffered_rows(*table), shared.table_rows(*table, parts.as_slice()))),
        );
        let scans = Vec::from_iter(sources.iter().flat_map(|(_, source)| Counts::scans(source)));
        let counted = self.count_scans(&scans).await?;
        let (counted, _) = counted.as_chunks::<4>();
        let counts = sources.into_iter().zip(counted).map(|((buffered, source), &[stored, live, hidden, past])| {
            Counts { source, stored, live, hidden, past, buffered }
        });
        Ok(counts.collect())
    }

    /// The number of rows in each scan, from one query.
    async fn count_scans(&self, scans: &[Option<Scan>]) -> Result<Vec<u64>, QueryError> {
        let select = |(place, scan): (usize, &Option<Scan>)| {
            Some(scan.as_ref()?.select(format!("{place}::BIGINT AS place, count(*) AS row_count")))
        };
        let (selects, mut counts) = (Vec::from_iter(scans.iter().enumerate().filter_map(select)), vec![0; scans.len()]);
        if selects.is_empty() {
            return Ok(counts);
        }
        for batch in self.batches(selects.join(" UNION ALL ")).await? {
            for (place, rows) in numbers(&batch, 0).zip(numbers(&batch, 1)) {
                if let Some(count) = counts.get_mut(place as usize) {
                    *count = rows;
                }
            }
        }
        Ok(counts)
    }

    fn buffered_rows(&self, table: TableId) -> u64 {
        self.shared().buffer.rows(table, |_| true).iter().map(|rows| rows.num_rows() as u64).sum()
    }

    /// Replaces the samples that no longer fit, beginning with those that are off by the most rows.
    async fn take_samples(&self, counted: &[Counts]) {
        let files = counted.iter().flat_map(|counts| {
            [(counts.file(), counts.stored)].into_iter().chain(counts.past_file().map(|file| (file, counts.past)))
        });
        let mut due = {
            let samples = self.0.sizes.samples.lock();
            Vec::from_iter(files.filter_map(|(file, rows)| match samples.get(&file) {
                None => (rows > 0).then_some((rows, file)),
                Some(sample) => (rows > 0 && !sample.fits(rows)).then_some((sample.rows.abs_diff(rows), file)),
            }))
        };
        due.sort_unstable_by_key(|(rows, _)| Reverse(*rows));
        for (_, file) in due {
            if let Some(sample) = self.sample(&file.1).await {
                self.0.sizes.samples.lock().insert(file, sample);
            }
        }
    }

    /// None if the table is gone, or the store too busy.
    async fn sample(&self, name: &str) -> Option<Sample> {
        let row = self.one_row(size_query(name, &Scan::of(name), SAMPLED_SEGMENTS)).await.ok()??;
        Some(Sample { bytes: first_number(&row, 0)?, rows: first_number(&row, 1)?, taken: Instant::now() })
    }
}

fn numbers(batch: &RecordBatch, column: usize) -> impl Iterator<Item = u64> {
    let column = batch.columns().get(column).and_then(|column| column.as_primitive_opt::<Int64Type>());
    column.into_iter().flat_map(|column| column.values().iter().map(|number| number.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(bytes: u64, rows: u64) -> Sample {
        Sample { bytes, rows, taken: Instant::now() }
    }

    #[test]
    fn rows_beyond_a_sample_are_as_large_as_its_own_unless_it_is_a_nearly_empty_block() {
        assert_eq!(
            [500, 1_000, 3_000].map(|rows| estimate(Some(&sample(4_000, 1_000)), rows, 32)),
            [2_000, 4_000, 12_000]
        );
        assert_eq!(estimate(Some(&sample(262_144, 1)), 1_001, 32), 262_144 + 32_000);
    }

    #[test]
    fn rows_that_no_checkpoint_has_take_space() {
        assert_eq!([None, Some(&sample(0, 0))].map(|sample| estimate(sample, 10, 32)), [320, 320]);
        assert_eq!(estimate(Some(&sample(262_144, 5)), 0, 32), 0);
    }

    #[test]
    fn a_sample_fits_until_the_rows_differ_by_an_eighth() {
        assert_eq!([800, 900, 1_100, 1_200].map(|rows| sample(1, 1_000).fits(rows)), [false, true, true, false]);
    }
}
