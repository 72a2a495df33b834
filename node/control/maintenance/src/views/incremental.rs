//! Brings the stored segments of a view up to date. Readers get the same result without that, only later.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use raftduck_cluster::lease::Lease;
use raftduck_model::Table;
use raftduck_model::catalog::Storage;
use raftduck_model::meta::Meta;
use raftduck_query::StatementError;
use raftduck_query::materialized::joins::Inputs;
use raftduck_query::materialized::record::{Origin, Record};
use raftduck_query::materialized::segments::Segments;
use raftduck_query::prepare::clock;
use raftduck_sql::materialized::{BATCH, in_spans, listed};

use super::storage::{ViewStorage, with_batch};

/// The least time between two refreshes that no statement has asked for.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);
/// A shorter tail is read about as fast as a segment.
const TAIL_ROWS: u64 = 100_000;
/// How long a batch outlives its segment, in microseconds. A query that takes longer to begin its result runs again.
const GRACE_MICROS: i64 = 60_000_000;

pub(super) struct Refresh<'a> {
    pub storage: ViewStorage<'a>,
    pub meta: &'a Meta,
    pub inputs: Inputs<'a>,
    pub lease: &'a Lease,
    pub record: &'a mut Record,
}

/// Whether a refresh of current segments would do anything.
pub(super) async fn is_due(inputs: &Inputs<'_>, record: &Record) -> Result<bool, StatementError> {
    if record.segments.list.iter().any(|segment| segment.batch.is_none()) || record.retired.values().any(is_past_grace)
    {
        return Ok(true);
    }
    let census = inputs.source.census(&record.segments).await?;
    Ok(census.lost > 0 || census.uncovered >= TAIL_ROWS || inputs.have_changed(&record.segments).await?)
}

fn is_past_grace(retired: &i64) -> bool {
    clock().micros - retired > GRACE_MICROS
}

impl Refresh<'_> {
    /// With `is_forced`, all rows get into stored segments. Otherwise a short tail is left out, and so is a segment that
    /// was outdated since the last refresh: it may go on changing.
    pub(super) async fn run(mut self, is_forced: bool) -> Result<(), StatementError> {
        let table = self.table().await?;
        self.prune().await?;

        let (source, before) = (self.inputs.source, self.record.segments.clone());
        let mut segments = before.clone();
        source.invalidate(&mut segments, source.census(&before).await?.lost).await?;
        for (index, _) in before.list.iter().enumerate().filter(|(_, segment)| segment.batch.is_none()) {
            segments.list[index].rows = source.count(segments.span(index..index + 1)).await?;
        }
        // The tail is found first, so that the bases have the rows that were written before it.
        let tail = source.extents(&in_spans(&[segments.tail()])).await?;
        let is_calm = self.inputs.advance(&mut segments).await?;
        let is_settled = |index: usize| before.list[index] == segments.list[index];
        let mut wanted: Vec<usize> = (0..before.list.len()).filter(|index| is_forced || is_settled(*index)).collect();
        if is_forced || tail.iter().flatten().map(|extent| extent.rows).sum::<u64>() >= TAIL_ROWS {
            segments.extend(&tail);
            // If the newest rows were changed, the next ones may be too.
            if before.list.len().checked_sub(1).is_none_or(|last| wanted.contains(&last)) {
                wanted.extend(before.list.len()..segments.list.len());
            }
        }
        self.publish(segments).await?;
        for index in wanted.into_iter().filter(|_| is_forced || is_calm) {
            if self.record.segments.list[index].batch.is_none() {
                self.store(&table, index..index + 1).await?;
            }
        }
        self.merge(&table).await
    }

    /// The table of the segments. If they are not current, it is a new one, and there are none.
    async fn table(&mut self) -> Result<Table, StatementError> {
        let (view, source) = (self.storage.view, self.inputs.source.table);
        if let Some(table) = self.meta.storage(view, Storage::Segments)
            && self.record.is_current(self.meta, &self.inputs)
        {
            return Ok(table.clone());
        }
        let segments = self.inputs.no_segments();
        let columns = self.storage.query(&self.inputs.partial(&segments, segments.tail()))?.columns().await?;
        let table = self.storage.create(Storage::Segments, with_batch(columns)).await?;
        let (version, timeline) = (source.version, self.meta.timeline());
        self.record.origin = Some(Origin { source: source.id, version, storage: table.id, timeline });
        self.record.segments = segments;
        self.record.retired.clear();
        Ok(table)
    }

    /// Deletes the batches that no query reads any more, and those of refreshes that were cut short.
    async fn prune(&mut self) -> Result<(), StatementError> {
        if self.record.retired.extract_if(.., |_, since| is_past_grace(since)).count() == 0 {
            return Ok(());
        }
        self.save().await?;
        let Record { segments, retired, next_batch, .. } = &*self.record;
        // A later holder of the lease may have written higher numbers by the time this runs.
        let kept: Vec<u64> = segments.batches().chain(retired.keys().copied()).chain([*next_batch]).collect();
        let condition = format!("{BATCH} < {next_batch} AND {BATCH} NOT IN ({})", listed(&kept));
        self.storage.delete(Storage::Segments, &condition).await
    }

    /// Keeps the segments few.
    async fn merge(&mut self, table: &Table) -> Result<(), StatementError> {
        let mut segments = self.record.segments.clone();
        // Its successor's span grows by entries that have no rows, and will get none.
        segments.list.retain(|segment| segment.rows > 0);
        self.publish(segments).await?;
        while let Some(range) = self.record.segments.mergeable() {
            let merged = &self.record.segments.list[range.clone()];
            if merged.iter().all(|segment| segment.batch.is_some()) {
                self.store(table, range).await?;
            } else {
                let rows = merged.iter().map(|segment| segment.rows).sum();
                self.record.segments.replace(range, None, rows);
            }
        }
        Ok(())
    }

    /// Computes one stored segment in place of these.
    async fn store(&mut self, table: &Table, range: Range<usize>) -> Result<(), StatementError> {
        let mut segments = self.record.segments.clone();
        let (span, batch) = (segments.span(range.clone()), self.record.next_batch);
        let rows = self.inputs.source.count(span.clone()).await?;
        if rows > 0 {
            self.record.next_batch += 1;
            self.record.retired.insert(batch, clock().micros);
            self.save().await?;
            self.storage.insert_batch(table, batch, &self.inputs.partial(&segments, span)).await?;
            self.record.retired.remove(&batch);
        }
        segments.replace(range, (rows > 0).then_some(batch), rows);
        self.publish(segments).await
    }

    /// Makes readers use these segments.
    async fn publish(&mut self, segments: Segments) -> Result<(), StatementError> {
        if segments == self.record.segments {
            return Ok(());
        }
        let kept: BTreeSet<u64> = segments.batches().collect();
        let old = std::mem::replace(&mut self.record.segments, segments);
        self.record
            .retired
            .extend(old.batches().filter(|batch| !kept.contains(batch)).map(|batch| (batch, clock().micros)));
        self.save().await
    }

    async fn save(&self) -> Result<(), StatementError> {
        self.record.save(self.lease, self.storage.view.key()).await
    }
}
