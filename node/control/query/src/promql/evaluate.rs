//! Streams the series of a query's selectors into its evaluation.

use std::collections::{HashMap, HashSet};

use arrow::array::RecordBatch;
use raftduck_formats::MemoryReserver;
use raftduck_promql::{Answer, Error, Evaluation, Labels, Options, Sample};
use raftduck_request::problem::{Code, Problem};
use raftduck_rows::batch::value_bytes;
use tokio_util::sync::CancellationToken;

use super::PromQuery;
use super::histograms::{self, HistogramRows, MixedSample};
use super::resources::{compute, evaluation_limit, reserve};
use super::rows::{SampleRows, SeriesRows, is_selected, sort_and_deduplicate};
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
            let slices = source.slices(work, &filter).await?;
            for slice in 0..slices.count {
                if slices.has_histograms {
                    let mut pieces = source.histograms(work, &filter, slice, slices).await?;
                    while let Some(batch) = next_batch(work.asked, &mut pieces).await? {
                        pass = compute(work, move || pass.hold_histograms(index, &batch)).await?;
                    }
                }
                if slices.has_samples {
                    let mut pieces = source.samples(work, &filter, slice, slices).await?;
                    while let Some(batch) = next_batch(work.asked, &mut pieces).await? {
                        pass = compute(work, move || pass.add(index, &batch)).await?;
                    }
                }
                if !pass.held.is_empty() {
                    let is_last = slice + 1 == slices.count;
                    pass = compute(work, move || pass.add_held(index, is_last)).await?;
                }
            }
        }
        if !pass.is_void {
            return compute(work, move || pass.evaluation.finish().map_err(failure)).await;
        }
        respelled = pass.respelled;
    }
}

/// One reading of all selectors.
///
/// The evaluation takes each series once. But a series whose labels have several spellings comes in as many rows, from any
/// stores. So a pass that meets an unusual spelling only goes on to find them all, and the next one joins their rows.
/// Likewise, the histograms of a slice wait for the floats that their series may have.
struct Pass {
    evaluation: Evaluation,
    /// The series that have an unusual spelling.
    respelled: HashSet<Labels>,
    /// Whether this pass has added to `respelled`.
    is_void: bool,
    /// The samples of those series, and of the current slice's series with histograms.
    held: HashMap<Labels, Vec<MixedSample>>,
    held_bytes: usize,
    room: MemoryReserver,
    /// The memory that is in use beside the evaluation's, a batch's and `held_bytes`.
    bytes: usize,
}

impl Pass {
    fn new(evaluation: Evaluation, respelled: HashSet<Labels>, room: MemoryReserver, reserved: usize) -> Self {
        let bytes = reserved + respelled.iter().map(MemorySize::bytes).sum::<usize>();
        Self { evaluation, respelled, is_void: false, held: HashMap::new(), held_bytes: 0, room, bytes }
    }

    fn add(mut self, index: usize, batch: &RecordBatch) -> Result<Self, StatementError> {
        let (series, lists, mut samples) = (SeriesRows::of(batch)?, SampleRows::of(batch)?, Vec::new());
        for row in 0..batch.num_rows() {
            let labels = self.labels(index, &series, row)?;
            if self.is_void {
                continue;
            }
            samples.clear();
            lists.append(row, &mut samples)?;
            if self.respelled.contains(&labels) || self.held.contains_key(&labels) {
                self.hold(&labels, samples.iter().map(|&(time, value)| (time, value.map(Sample::Float))));
            } else {
                sort_and_deduplicate(&mut samples);
                self.evaluation.add(index, labels, &mut samples).map_err(failure)?;
            }
        }
        self.reserved(value_bytes(batch))
    }

    fn hold_histograms(mut self, index: usize, batch: &RecordBatch) -> Result<Self, StatementError> {
        let (series, rows, mut selected) = (SeriesRows::of(batch)?, HistogramRows::of(batch)?, None);
        for row in 0..batch.num_rows() {
            if !series.repeats(row) {
                let labels = self.labels(index, &series, row)?;
                selected = (!self.is_void && self.selects(index, &labels)).then_some(labels);
            }
            if let Some(labels) = &selected {
                self.hold(labels, rows.get(row, labels)?.into_iter());
            }
        }
        self.reserved(value_bytes(batch))
    }

    /// Those of a row. It notes an unusual spelling.
    fn labels(&mut self, index: usize, series: &SeriesRows, row: usize) -> Result<Labels, StatementError> {
        let (labels, is_canonical) = series.get(row)?;
        if !is_canonical && self.selects(index, &labels) && self.respelled.insert(labels.clone()) {
            self.is_void = true;
            self.bytes += labels.bytes();
        }
        Ok(labels)
    }

    fn hold(&mut self, labels: &Labels, samples: impl Iterator<Item = MixedSample>) {
        let samples = samples.inspect(|sample| self.held_bytes += histograms::bytes(sample));
        if let Some(held) = self.held.get_mut(labels) {
            held.extend(samples);
        } else {
            self.held.insert(labels.clone(), samples.collect());
            self.held_bytes += labels.bytes();
        }
    }

    fn reserved(self, batch_bytes: usize) -> Result<Self, StatementError> {
        reserve(&self.room, self.bytes + self.held_bytes + self.evaluation.bytes() + batch_bytes)?;
        Ok(self)
    }

    fn selects(&self, index: usize, labels: &Labels) -> bool {
        self.evaluation.selectors().get(index).is_some_and(|selector| is_selected(labels, &selector.matchers))
    }

    /// At the end of a slice. The spellings of a series may be in any slices, so such a one waits for the last.
    fn add_held(mut self, index: usize, is_last: bool) -> Result<Self, StatementError> {
        for (labels, mut samples) in std::mem::take(&mut self.held) {
            if !is_last && self.respelled.contains(&labels) {
                self.held.insert(labels, samples);
                continue;
            }
            self.held_bytes -= labels.bytes() + samples.iter().map(histograms::bytes).sum::<usize>();
            if !self.is_void {
                histograms::sort(&mut samples);
                self.evaluation.add(index, labels, &mut samples).map_err(failure)?;
            }
        }
        self.reserved(0)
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
