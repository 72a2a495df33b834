//! A set of rows in a file.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Runs, each as the number of rows since the last one and its own length. So most take two bytes in a key's value.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Positions(Vec<(u32, u32)>);

impl Positions {
    /// In order, with gaps between them.
    pub fn runs(&self) -> impl ExactSizeIterator<Item = Range<u32>> {
        let mut end = 0_u32;
        self.0.iter().map(move |(gap, length)| {
            let start = end.saturating_add(*gap);
            end = start.saturating_add(*length);
            start..end
        })
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn with(&self, more: &[u32]) -> Self {
        let mut all = Vec::from_iter(self.runs().chain(more.iter().map(|position| *position..position + 1)));
        all.sort_by_key(|run| run.start);
        let (mut runs, mut end) = (Vec::<(u32, u32)>::new(), 0);
        for run in all {
            match runs.last_mut() {
                Some((_, length)) if run.start <= end => *length += run.end.saturating_sub(end),
                _ => runs.push((run.start - end, run.end - run.start)),
            }
            end = end.max(run.end);
        }
        Self(runs)
    }
}
