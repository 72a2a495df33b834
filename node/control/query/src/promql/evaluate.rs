//! Streams the series of a query's selectors into its evaluation.

use std::collections::{HashMap, HashSet};

use arrow::array::RecordBatch;
use futures::future::try_join;
use raftduck_formats::MemoryReserver;
use raftduck_model::promql::HISTOGRAMS;
use raftduck_promql::{Answer, Error, Evaluation, Labels, METRIC_NAME, Options, Selector};
use raftduck_request::problem::{Code, Problem};
use raftduck_rows::batch::value_bytes;
use tokio_util::sync::CancellationToken;

use super::PromQuery;
use super::filter::Filter;
use super::resources::{compute, evaluation_limit, reserve};
use super::rows::{Sample, SampleRows, SeriesRows, is_selected, sort_and_deduplicate};
use super::source::{Source, next_batch};
use crate::cache::MemorySize;
use crate::{Execution, StatementError};

/// `work` has the snapshot, and has reserved `reserved` bytes for earlier results.
pub(super) async fn evaluate(
    work: Execution<'_>,
    source: &Source,
    query: &PromQuery,
    reserved: usize,
) -> Result<Answer, StatementError> {
    // A timeout, a cancellation and a client that has gone all drop this future.
    let (dropped, mut respelled) = (CancellationToken::new(), HashSet::<Labels>::new());
    let _guard = dropped.clone().drop_guard();
    let usual = Options::default();
    let options =
        Options { lookback: query.lookback.unwrap_or(usual.lookback), max_bytes: evaluation_limit(work), ..usual };
    loop {
        let (query, dropped, room) = (query.clone(), dropped.clone(), work.asked.call.room.clone());
        let begin = move || {
            let mut evaluation = Evaluation::new(&query.text, query.times, options).map_err(failure)?;
            evaluation.cancel_when(move || dropped.is_cancelled());
            Ok(Pass::new(evaluation, respelled, room, reserved))
        };
        let mut pass = compute(work, begin).await?;
        let selectors = pass.evaluation.selectors().to_vec();
        for (index, selector) in selectors.iter().enumerate() {
            let filter = source.filter(selector);
            let histograms = refuse_histograms(work, source, selector, &filter);
            let ((), slices) = try_join(histograms, source.slices(work, &filter)).await?;
            for slice in 0..slices {
                let mut pieces = source.samples(work, &filter, slice, slices).await?;
                while let Some(batch) = next_batch(work.asked, &mut pieces).await? {
                    pass = compute(work, move || pass.add(index, &batch)).await?;
                }
            }
            if !pass.held.is_empty() {
                pass = compute(work, move || pass.add_held(index)).await?;
            }
        }
        if !pass.is_void {
            return compute(work, move || pass.evaluation.finish().map_err(failure)).await;
        }
        respelled = pass.respelled;
    }
}

/// Leaving them out would be a wrong answer without a word.
async fn refuse_histograms(
    work: Execution<'_>,
    source: &Source,
    selector: &Selector,
    filter: &Filter,
) -> Result<(), StatementError> {
    if !source.present.has_histograms {
        return Ok(());
    }
    let mut pieces = source.distinct(work, HISTOGRAMS, "name, labels", filter).await?;
    while let Some(batch) = next_batch(work.asked, &mut pieces).await? {
        let matchers = selector.matchers.clone();
        let check = move || {
            let rows = SeriesRows::of(&batch)?;
            for row in 0..batch.num_rows() {
                let (labels, _) = rows.get(row)?;
                if is_selected(&labels, &matchers) {
                    let name = labels.get(METRIC_NAME).unwrap_or_default();
                    let detail = format!("{name:.200} is a native histogram, which PromQL does not support here");
                    let hint = format!("leave it out of the selector, or read the table {HISTOGRAMS} with SQL");
                    return Err(StatementError::Final(Problem::new(Code::NotSupported, detail).hint(hint)));
                }
            }
            Ok(())
        };
        compute(work, check).await?;
    }
    Ok(())
}

/// One reading of all selectors.
///
/// The evaluation takes each series once. But a series whose labels have several spellings comes in as many rows, from any
/// stores. So a pass that meets an unusual spelling only goes on to find them all, and the next one joins their rows.
struct Pass {
    evaluation: Evaluation,
    /// The series that have an unusual spelling.
    respelled: HashSet<Labels>,
    /// Whether this pass has added to `respelled`.
    is_void: bool,
    /// The samples of those series, for the current selector.
    held: HashMap<Labels, Vec<Sample>>,
    room: MemoryReserver,
    /// The memory that is in use beside the evaluation's and a batch's.
    bytes: usize,
}

impl Pass {
    fn new(evaluation: Evaluation, respelled: HashSet<Labels>, room: MemoryReserver, reserved: usize) -> Self {
        let bytes = reserved + respelled.iter().map(MemorySize::bytes).sum::<usize>();
        Self { evaluation, respelled, is_void: false, held: HashMap::new(), room, bytes }
    }

    fn add(mut self, index: usize, batch: &RecordBatch) -> Result<Self, StatementError> {
        let (series, lists, mut samples) = (SeriesRows::of(batch)?, SampleRows::of(batch)?, Vec::new());
        for row in 0..batch.num_rows() {
            let (labels, is_canonical) = series.get(row)?;
            if !is_canonical && self.selects(index, &labels) && self.respelled.insert(labels.clone()) {
                self.is_void = true;
                self.bytes += labels.bytes();
            }
            if self.is_void {
                continue;
            }
            samples.clear();
            lists.append(row, &mut samples)?;
            if self.respelled.contains(&labels) {
                self.bytes += labels.bytes() + size_of_val(samples.as_slice());
                self.held.entry(labels).or_default().extend_from_slice(&samples);
            } else {
                sort_and_deduplicate(&mut samples);
                self.evaluation.add(index, labels, &mut samples).map_err(failure)?;
            }
        }
        reserve(&self.room, self.bytes + self.evaluation.bytes() + value_bytes(batch))?;
        Ok(self)
    }

    fn selects(&self, index: usize, labels: &Labels) -> bool {
        self.evaluation.selectors().get(index).is_some_and(|selector| is_selected(labels, &selector.matchers))
    }

    fn add_held(mut self, index: usize) -> Result<Self, StatementError> {
        for (labels, mut samples) in std::mem::take(&mut self.held) {
            sort_and_deduplicate(&mut samples);
            self.evaluation.add(index, labels, &mut samples).map_err(failure)?;
        }
        Ok(self)
    }
}

/// A newer catalog changes none of these.
fn failure(error: Error) -> StatementError {
    let code = match error {
        Error::Invalid(_) => Code::BadStatement,
        Error::Execution(_) => Code::BadValue,
        Error::TooLarge(_) => Code::TooLarge,
        Error::Cancelled => return StatementError::Cancelled,
    };
    StatementError::Final(Problem::new(code, error.to_string()))
}
