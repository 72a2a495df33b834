//! Notices two series with equal labels at one step, without keeping the series.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};

use crate::error::Result;
use crate::grid::Grid;
use crate::memory::Reservation;
use crate::series::Point;

/// The numbers of the first and the last of consecutive steps.
type Run = (u32, u32);

/// Like Prometheus, it takes equal hashes of 64 bits for equal labels. At worst, that is a needless error.
pub(crate) struct Distinct {
    grid: Grid,
    /// Sorted. Most series have one run.
    taken: HashMap<u64, Box<[Run]>>,
    memory: Reservation,
}

impl Distinct {
    pub(crate) fn new(grid: Grid, memory: &Reservation) -> Self {
        Self { grid, taken: HashMap::new(), memory: memory.another() }
    }

    /// Whether the key had none of these steps before.
    pub(crate) fn insert(&mut self, key: impl Hash, points: &[Point]) -> Result<bool> {
        let taken = self.taken.entry(self.taken.hasher().hash_one(key)).or_default();
        let index = |point: &Point| self.grid.index(point.0) as u32;
        let mut runs = taken.to_vec();
        for run in points.chunk_by(|a, b| b.0 - a.0 == self.grid.step) {
            runs.push((index(&run[0]), index(&run[run.len() - 1])));
        }
        // Twice the entry, for the spare capacity of the table.
        let entry = if taken.is_empty() { 2 * size_of::<(u64, Box<[Run]>)>() } else { 0 };
        self.memory.grow(entry + size_of_val(&runs[taken.len()..]))?;
        runs.sort();
        *taken = runs.into();
        Ok(taken.is_sorted_by(|a, b| a.1 < b.0))
    }
}
