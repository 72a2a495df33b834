//! The warnings and infos of an answer.

use std::collections::BTreeSet;

use crate::format::format_float;
use crate::labels::Labels;

/// As many warnings, and as many infos, as Prometheus returns.
const MAX_ANNOTATIONS: usize = 10;

/// The first in the alphabet are kept, so that the order of series does not matter.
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
    pub(crate) fn check_floats<H>(&mut self, histograms: &[H], aggregation: &str) {
        if !histograms.is_empty() {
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
