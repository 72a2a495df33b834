//! Lists series, or the names or values of their labels.

use std::collections::BTreeSet;

use arrow::array::RecordBatch;
use raftduck_model::promql::{HISTOGRAMS, SAMPLES};
use raftduck_promql::{Labels, METRIC_NAME, Matcher, Selector};

use super::resources::{compute, reserve};
use super::rows::{SeriesRows, is_selected};
use super::source::{Source, next_batch};
use super::{Listed, SeriesQuery};
use crate::cache::MemorySize;
use crate::{Execution, StatementError};

/// What an item takes in a set, beside its own size.
const ENTRY_BYTES: usize = 64;

/// The least items so far. There is one more than the limit if some were left out.
pub(super) struct Found<T> {
    items: BTreeSet<T>,
    limit: usize,
    bytes: usize,
    label: String,
    items_of: fn(Labels, &str) -> Vec<T>,
}

impl<T: Ord + MemorySize> Found<T> {
    pub(super) fn new(limit: Option<usize>, label: String, items_of: fn(Labels, &str) -> Vec<T>) -> Self {
        Self { items: BTreeSet::new(), limit: limit.unwrap_or(usize::MAX), bytes: 0, label, items_of }
    }

    fn add(mut self, batch: &RecordBatch, matchers: &[Matcher]) -> Result<Self, StatementError> {
        let rows = SeriesRows::of(batch)?;
        for row in 0..batch.num_rows() {
            let (labels, _) = rows.get(row)?;
            if is_selected(&labels, matchers) {
                for item in (self.items_of)(labels, &self.label) {
                    self.insert(item);
                }
            }
        }
        Ok(self)
    }

    fn insert(&mut self, item: T) {
        let bytes = ENTRY_BYTES + item.bytes();
        if self.items.insert(item) {
            self.bytes += bytes;
        }
        if self.items.len() > self.limit.saturating_add(1) {
            self.bytes -= self.items.pop_last().map_or(0, |last| ENTRY_BYTES + last.bytes());
        }
    }
}

/// With `is_for_names`, the items depend only on the metrics' names.
pub(super) async fn list<T: Ord + MemorySize + Send + 'static>(
    work: Execution<'_>,
    source: &Source,
    query: &SeriesQuery,
    is_for_names: bool,
    mut found: Found<T>,
) -> Result<Listed<T>, StatementError> {
    let (start, end) = (query.start.unwrap_or(i64::MIN), query.end.unwrap_or(i64::MAX));
    let selectors = if query.selectors.is_empty() { vec![Vec::new()] } else { query.selectors.clone() };
    let tables = [source.present.has_samples.then_some(SAMPLES), source.present.has_histograms.then_some(HISTOGRAMS)];
    let tables = Vec::from_iter(tables.into_iter().flatten());
    for matchers in selectors {
        let skips_labels = is_for_names && matchers.iter().all(|matcher| matcher.name == METRIC_NAME);
        let (columns, selector) =
            (if skips_labels { "name" } else { "name, labels" }, Selector { matchers, start, end });
        let filter = source.filter(&selector);
        for table in &tables {
            let mut pieces = source.distinct(work, table, columns, &filter).await?;
            while let Some(batch) = next_batch(work.asked, &mut pieces).await? {
                let matchers = selector.matchers.clone();
                found = compute(work, move || found.add(&batch, &matchers)).await?;
                reserve(&work.asked.call.room, found.bytes)?;
            }
        }
    }
    let is_truncated = found.items.len() > found.limit;
    Ok(Listed { items: found.items.into_iter().take(found.limit).collect(), is_truncated })
}
