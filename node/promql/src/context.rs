//! What all parts of one evaluation share.

use std::collections::BTreeSet;

use crate::answer::format_float;
use crate::error::{Error, Result};
use crate::labels::Labels;
use crate::matrix::Matrix;
use crate::memory::Reservation;
use crate::series::Series;

/// As many warnings, and as many infos, as Prometheus returns.
const MAX_ANNOTATIONS: usize = 10;
/// Points that are processed between two checks for cancellation: a fraction of a millisecond.
const WORK_BETWEEN_CHECKS: usize = 1 << 14;

pub(crate) struct Context {
    pub(crate) memory: Reservation,
    pub(crate) cancellation: Cancellation,
    pub(crate) annotations: Annotations,
    /// The outputs of the pipelines that have finished, by their numbers.
    pub(crate) outputs: Vec<Matrix>,
}

impl Context {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            memory: Reservation::new(max_bytes),
            cancellation: Cancellation { is_cancelled: Box::new(|| false), work: 0 },
            annotations: Annotations::default(),
            outputs: Vec::new(),
        }
    }

    /// The output of a finished pipeline, for its only consumer.
    pub(crate) fn take(&mut self, id: usize) -> Matrix {
        std::mem::replace(&mut self.outputs[id], Matrix::new(&self.memory))
    }
}

pub(crate) struct Cancellation {
    is_cancelled: Box<dyn Fn() -> bool + Send>,
    work: usize,
}

impl Cancellation {
    pub(crate) fn set(&mut self, is_cancelled: impl Fn() -> bool + Send + 'static) {
        self.is_cancelled = Box::new(is_cancelled);
    }

    pub(crate) fn check(&mut self) -> Result<()> {
        if (self.is_cancelled)() {
            return Err(Error::Cancelled);
        }
        self.work = 0;
        Ok(())
    }

    /// Counts work on so many points, and checks if enough was done.
    pub(crate) fn count(&mut self, points: usize) -> Result<()> {
        self.work += points + 1;
        if self.work < WORK_BETWEEN_CHECKS { Ok(()) } else { self.check() }
    }
}

/// Warnings and infos. The first in the alphabet are kept, so that the order of series does not matter.
#[derive(Default)]
pub(crate) struct Annotations {
    warnings: BTreeSet<String>,
    infos: BTreeSet<String>,
}

impl Annotations {
    pub(crate) fn warn(&mut self, text: &str) {
        insert(&mut self.warnings, format!("PromQL warning: {text}"));
    }

    pub(crate) fn inform(&mut self, text: &str) {
        insert(&mut self.infos, format!("PromQL info: {text}"));
    }

    pub(crate) fn check_quantile(&mut self, quantile: f64) {
        if !(0.0..=1.0).contains(&quantile) {
            self.warn(&format!("quantile value should be between 0 and 1, got {}", format_float(quantile)));
        }
    }

    pub(crate) fn warn_of_mixed_schemas(&mut self, labels: &Labels) {
        let problem = "vector contains a mix of histograms with exponential and custom buckets schemas";
        self.warn(&format!("{problem} for metric name {:?}", labels.name()));
    }

    /// For the input of an aggregation that takes only floats.
    pub(crate) fn check_floats(&mut self, series: &Series, aggregation: &str) {
        if !series.histograms.is_empty() {
            self.inform(&format!("ignored histogram in {aggregation} aggregation"));
        }
    }

    /// The warnings and the infos.
    pub(crate) fn into_lists(self) -> (Vec<String>, Vec<String>) {
        (Vec::from_iter(self.warnings), Vec::from_iter(self.infos))
    }
}

fn insert(texts: &mut BTreeSet<String>, text: String) {
    texts.insert(text);
    if texts.len() > MAX_ANNOTATIONS {
        texts.pop_last();
    }
}
