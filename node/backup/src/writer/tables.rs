//! Brings the segments of tables up to date with one snapshot.
//!
//! A row never changes, and a segment's range gains rows only when writes commit that were pending when it was copied.
//! It is then copied again. Any other segment can only lose rows, and is right if its range has as many as it says.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use arrow::array::UInt64Array;
use futures::TryStreamExt;
use raftduck_model::{PartitionId, SchemaVersion, Table, TableId};

use super::gaps::{self, end};
use super::merge;
use super::queries::{CHUNK_ROWS, Extent, Queries, numbers};
use super::uploads::Uploads;
use crate::error::Error;
use crate::manifest::{File, PendingWrites, Positions, Segment, row_count};
use crate::parquet_file::{column, to_parquet};
use crate::snapshot::Snapshot;

const SEGMENT_ROWS: u64 = 4 << 20;
const SEGMENT_BYTES: u64 = 64 << 20;
/// After so much time for large segments, the rest is left to a new snapshot: read transactions delay checkpoints.
/// Small ones do not count, or a round with many busy tables would never end.
const COPY_TIME: Duration = Duration::from_secs(20);

pub(super) struct TableCopier<'a> {
    snapshot: &'a mut Snapshot,
    uploads: &'a mut Uploads,
    copy_time: Duration,
    /// How many more rows may be copied again only to save space. That must not delay the point for long.
    spare_rows: u64,
}

/// New rows of one partition, up to an `_idx`.
struct Chunk {
    partition: PartitionId,
    upto: u64,
    extent: Extent,
}

impl<'a> TableCopier<'a> {
    pub(super) fn new(snapshot: &'a mut Snapshot, uploads: &'a mut Uploads) -> Self {
        Self { snapshot, uploads, copy_time: Duration::ZERO, spare_rows: SEGMENT_ROWS }
    }

    /// Returns whether the segments are current. If not, and after an error, another snapshot can go on from them.
    /// `pending` has the writes that each table's segments may still gain.
    pub(super) async fn copy(
        &mut self,
        table: &Table,
        segments: &mut Vec<Segment>,
        pending: &mut BTreeMap<TableId, Vec<PendingWrites>>,
    ) -> Result<bool, Error> {
        if segments.iter().any(|segment| has_new_values(table, segment.version)) {
            segments.clear();
        }
        let now = self.snapshot.pending.get(&table.id).cloned();
        let open = now.clone().unwrap_or_default();
        let ended = gaps::ended(pending.get(&table.id).map_or(&[], Vec::as_slice), &open);
        self.note_commits(table, segments, &ended).await?;
        match now {
            Some(now) => pending.insert(table.id, now),
            None => pending.remove(&table.id),
        };
        let sizes: Vec<u64> = segments.iter().map(|segment| segment.rows).collect();
        if let Some(start) = merge::start(&sizes, segment_rows(segments).min(self.spare_rows)) {
            self.spare_rows -= segments.drain(start..).map(|segment| segment.rows).sum::<u64>();
        }
        gaps::extend(segments, table.version, &self.snapshot.row_bounds, &open);
        let mut gaps = Vec::new();
        for (place, gap) in segments.iter().enumerate().filter(|(_, segment)| segment.is_gap()) {
            gaps.push(self.chunks(table, &end(&segments[..place]), &gap.upto).await?);
        }
        let counts = numbers(self.snapshot.source.query_ids(table, Queries::COUNT.to_owned()), ["n"]).await?;
        let stored: u64 = counts.as_flattened().iter().sum();
        let new: u64 = gaps.iter().flatten().map(|chunk| chunk.extent.rows).sum();
        // Most deletions are of recent rows, and then the others need not be counted.
        for first in [first_recent(segments), 0] {
            if stored < live_rows(segments) + new && first < segments.len() {
                self.note_deletions(table, segments, first).await?;
            }
        }
        // If the segments cannot explain the table, the next attempt copies all of it.
        expect_rows(live_rows(segments) + new, stored).inspect_err(|_| segments.clear())?;
        for chunks in gaps {
            if !self.fill(table, segments, chunks).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn queries(&self, table: &Table) -> Queries {
        let meta = &self.snapshot.meta;
        let partitions = if table.is_replicated() { meta.everywhere.as_slice() } else { &meta.partitions };
        Queries(partitions.iter().map(|partition| partition.id).collect())
    }

    /// The rows in a range: each partition's in the order of its log, and otherwise as they are stored.
    async fn chunks(&mut self, table: &Table, after: &Positions, upto: &Positions) -> Result<Vec<Chunk>, Error> {
        let sql = self.queries(table).chunks(after, upto);
        let result = self.snapshot.source.query_ids(table, sql);
        let mut found = numbers(result, ["part", "upto", "n", "low", "high"]).await?;
        found.sort_unstable();
        let (mut chunks, mut reached) = (Vec::new(), (0, 0));
        for [part, upto, rows, low, high] in found {
            reached = reached.max((part, low));
            let extent = Extent { rows, low, high };
            chunks.push((reached.1, Chunk { partition: PartitionId(part as u32), upto, extent }));
        }
        chunks.sort_by_key(|(place, _)| *place);
        Ok(chunks.into_iter().map(|(_, chunk)| chunk).collect())
    }

    /// Turns the segments into gaps whose ranges have rows of these writes.
    async fn note_commits(
        &mut self,
        table: &Table,
        segments: &mut [Segment],
        writes: &[PendingWrites],
    ) -> Result<(), Error> {
        if writes.is_empty() || segments.is_empty() {
            return Ok(());
        }
        let sql = self.queries(table).census(&Queries::is_written_by(writes), segments);
        for [place] in numbers(self.snapshot.source.query_ids(table, sql), ["place"]).await? {
            if let Some(segment) = segments.get_mut(place as usize) {
                *segment = Segment::gap(table.version, segment.upto.clone());
            }
        }
        Ok(())
    }

    /// Finds the deleted rows of the segments from `first` on.
    async fn note_deletions(&mut self, table: &Table, segments: &mut Vec<Segment>, first: usize) -> Result<(), Error> {
        let (queries, mut extents) = (self.queries(table), vec![Extent::EMPTY; segments.len()]);
        let sql = queries.census(&queries.is_after(&end(&segments[..first])), &segments[first..]);
        let census = self.snapshot.source.query_ids(table, sql);
        for [place, rows, low, high] in numbers(census, ["place", "n", "low", "high"]).await? {
            if let Some(extent) = extents.get_mut(first + place as usize) {
                extent.add(Extent { rows, low, high });
            }
        }
        for (place, extent) in extents.into_iter().enumerate().skip(first).rev() {
            let (after, segment) = (end(&segments[..place]), &mut segments[place]);
            if extent.rows >= segment.rows {
                continue;
            }
            if extent.rows == 0 {
                segments.remove(place);
            } else if extent.rows <= self.spare_rows.min(row_count(&segment.files) / 2) {
                self.spare_rows -= extent.rows;
                *segment = self.segment(table, &after, segment.upto.clone(), extent).await?;
            } else {
                let condition = queries.is_between(&after, &segment.upto, extent);
                segment.live = self.bitmaps(table, &condition, segment.splits, extent.rows).await?;
                segment.rows = extent.rows;
            }
        }
        Ok(())
    }

    async fn bitmaps(&mut self, table: &Table, condition: &str, splits: u32, rows: u64) -> Result<Vec<File>, Error> {
        let (mut bits, map) = (0, self.snapshot.meta.partitioning());
        let bitmaps =
            self.snapshot.source.query_ids(table, Queries::bitmaps(condition, map, splits)).inspect_ok(|batch| {
                let words = column::<UInt64Array>(batch, "_bits").into_iter().flat_map(|words| words.values());
                bits += words.map(|word| u64::from(word.count_ones())).sum::<u64>();
            });
        let files = self.uploads.write(&format!("t{}-live", table.id), to_parquet(Box::pin(bitmaps))).await?;
        expect_rows(bits, rows).map(|()| files)
    }

    /// Replaces the first gap by segments for its chunks. Returns whether there was time for all.
    async fn fill(&mut self, table: &Table, segments: &mut Vec<Segment>, chunks: Vec<Chunk>) -> Result<bool, Error> {
        let Some(mut gap) = segments.iter().position(Segment::is_gap) else { return Ok(true) };
        let mut chunks = chunks.into_iter();
        while !chunks.as_slice().is_empty() {
            let (after, limit) = (end(&segments[..gap]), segment_rows(segments));
            let (mut upto, mut extent) = (after.clone(), Extent::EMPTY);
            while extent.rows < limit
                && let Some(chunk) = chunks.next()
            {
                upto.set(chunk.partition, chunk.upto);
                extent.add(chunk.extent);
            }
            if chunks.as_slice().is_empty() {
                upto = segments[gap].upto.clone();
            }
            let (began, is_large) = (Instant::now(), extent.rows >= CHUNK_ROWS.min(limit));
            if is_large && self.copy_time >= COPY_TIME {
                return Ok(false);
            }
            segments.insert(gap, self.segment(table, &after, upto, extent).await?);
            gap += 1;
            if is_large {
                self.copy_time += began.elapsed();
            }
        }
        segments.remove(gap);
        Ok(true)
    }

    async fn segment(
        &mut self,
        table: &Table,
        after: &Positions,
        upto: Positions,
        extent: Extent,
    ) -> Result<Segment, Error> {
        let condition = self.queries(table).is_between(after, &upto, extent);
        let files = self.uploads.write(&format!("t{}", table.id), self.snapshot.source.rows(table, condition)).await?;
        expect_rows(row_count(&files), extent.rows)?;
        self.uploads.progress.rows.fetch_add(extent.rows, Relaxed);
        Ok(Segment {
            version: table.version,
            upto,
            splits: self.snapshot.meta.splits(),
            rows: extent.rows,
            files,
            live: Vec::new(),
        })
    }
}

/// Whether schema changes have given rows of this version values that their files lack.
fn has_new_values(table: &Table, version: SchemaVersion) -> bool {
    if version == table.version {
        return false;
    }
    let written = table.at(version);
    let mut added =
        (0..table.columns.len()).filter(|position| written.position_of(table.column_id(*position)).is_none());
    table.converts_since(version) || added.any(|position| table.initial_default(position).is_some())
}

/// How many rows the next segment should have, judging by the size of the earlier ones.
fn segment_rows(segments: &[Segment]) -> u64 {
    let files = segments.iter().flat_map(|segment| &segment.files);
    let (bytes, rows) = files.fold((0, 0), |(bytes, rows), file| (bytes + file.bytes, rows + file.rows));
    bytes.checked_div(rows).map_or(CHUNK_ROWS, |row_bytes| (SEGMENT_BYTES / row_bytes.max(1)).clamp(1, SEGMENT_ROWS))
}

/// The first of the segments that have the newest tenth of the rows.
fn first_recent(segments: &[Segment]) -> usize {
    let (tenth, mut rows) = (live_rows(segments) / 10, 0);
    let first = segments.iter().rposition(|segment| {
        rows += segment.rows;
        rows > tenth
    });
    first.unwrap_or_default()
}

fn live_rows(segments: &[Segment]) -> u64 {
    segments.iter().map(|segment| segment.rows).sum()
}

fn expect_rows(found: u64, counted: u64) -> Result<(), Error> {
    if found == counted {
        return Ok(());
    }
    Err(Error::Cluster(format!("{found} rows were found where stores count {counted}")))
}
