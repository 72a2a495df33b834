//! Counts the rows of a table by where they lie in the partitions' logs.

use raftduck_model::meta::Meta;
use raftduck_model::{Partitioning, Table};
use raftduck_sql::materialized::{Span, in_spans, with_row_ids};

use super::segments::{Extent, Segments};
use crate::stored_rows::{generated_numbers, position_count, settled_rows};
use crate::{Execution, Snapshot, StatementError, StatementRequest};

#[derive(Clone, Copy)]
pub struct Source<'a> {
    work: Execution<'a>,
    pub table: &'a Table,
    /// The number of positions that divide its rows.
    pub partitions: usize,
    snapshot: Snapshot,
}

/// The rows of a table, compared with its stored segments.
pub struct Census {
    /// Those that were deleted from the segments.
    pub lost: u64,
    /// Those that are in none of them.
    pub uncovered: u64,
}

impl<'a> Source<'a> {
    pub fn new(work: Execution<'a>, meta: &Meta, table: &'a Table) -> Self {
        Self { work, table, partitions: position_count(meta, table), snapshot: Snapshot::Newest }
    }

    pub(super) fn at(self, snapshot: Snapshot) -> Self {
        Self { snapshot, ..self }
    }

    pub async fn census(self, segments: &Segments) -> Result<Census, StatementError> {
        self.census_outside(&segments.coverage().gaps, segments.stored_rows()).await
    }

    /// Both counts come from one transaction of each store. DuckDB takes the first from its row groups' sizes, which is
    /// several times as fast as counting the `covered` rows.
    pub(super) async fn census_outside(self, gaps: &[Span], covered: u64) -> Result<Census, StatementError> {
        let (rows, gaps) = (with_row_ids(self.table), in_spans(gaps));
        let sql = format!("SELECT count(*), 0 FROM {rows} UNION ALL SELECT 0, count(*) FROM {rows} WHERE {gaps}");
        let counts = self.numbers::<2>(&sql).await?;
        let [all, uncovered] = [0, 1].map(|column| counts.iter().map(|row| row[column]).sum::<u64>());
        Ok(Census { lost: all.abs_diff(uncovered + covered), uncovered })
    }

    pub async fn count(self, span: Span) -> Result<u64, StatementError> {
        let sql = format!("SELECT count(*) FROM {} WHERE {}", with_row_ids(self.table), in_spans(&[span]));
        Ok(self.numbers(&sql).await?.into_iter().map(|[rows]| rows).sum())
    }

    /// Where the rows that meet a condition lie in each bucket. Leaves out those behind an open transaction's
    /// first write, since it may still add rows there.
    pub async fn extents(self, condition: &str) -> Result<Vec<Option<Extent>>, StatementError> {
        let (rows, settled) = (with_row_ids(self.table), settled_rows(self.work, self.table).await?);
        let sql = self.extents_query(&format!("{rows} WHERE {condition} AND {settled}"));
        Ok(self.read_extents(self.numbers(&sql).await?))
    }

    /// `from` has rows with the table's hidden columns.
    pub(super) fn extents_query(self, from: &str) -> String {
        let bucket = Partitioning::bucket_sql(self.partitions);
        format!("SELECT {bucket}, min(_idx), max(_idx), count(*) FROM {from} GROUP BY 1")
    }

    pub(super) fn read_extents(self, found: Vec<[u64; 4]>) -> Vec<Option<Extent>> {
        let mut extents = vec![None; self.partitions];
        for [partition, first, last, rows] in found {
            if let Some(extent) = (partition as usize).checked_sub(1).and_then(|index| extents.get_mut(index)) {
                // Several stores may answer for one bucket.
                let all: &mut Extent = extent.get_or_insert(Extent { first, last, rows: 0 });
                *all = Extent { first: all.first.min(first), last: all.last.max(last), rows: all.rows + rows };
            }
        }
        extents
    }

    /// Counts segments until it has found `lost` deleted rows. Those that had some are no longer stored.
    pub async fn invalidate(self, segments: &mut Segments, mut lost: u64) -> Result<(), StatementError> {
        for index in segments.suspects() {
            if lost == 0 {
                break;
            }
            let rows = self.count(segments.span(index..index + 1)).await?;
            let missing = segments.list[index].rows.abs_diff(rows);
            if missing > 0 {
                segments.replace(index..index + 1, None, rows);
                lost = lost.saturating_sub(missing);
            }
        }
        Ok(())
    }

    async fn numbers<const N: usize>(self, sql: &str) -> Result<Vec<[u64; N]>, StatementError> {
        let asked = StatementRequest { is_per_store: true, snapshot: self.snapshot, ..self.work.asked.derived() };
        generated_numbers(self.work, asked, sql).await
    }
}
