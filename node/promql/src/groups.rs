//! State for each group of series, and for each step of a group.

use std::hash::{BuildHasher, RandomState};

use hashbrown::HashTable;

use crate::context::Cancellation;
use crate::error::Result;
use crate::grid::Grid;
use crate::labels::Labels;
use crate::memory::Reservation;
use crate::series::{Point, Series};

/// Which labels series must share to be in one group.
#[derive(Clone)]
pub(crate) struct Grouping {
    /// Sorted.
    names: Vec<String>,
    /// Whether these are the labels that count, or those that do not.
    is_positive: bool,
}

impl Grouping {
    pub(crate) fn by(mut names: Vec<String>) -> Self {
        names.sort_unstable();
        Self { names, is_positive: true }
    }

    pub(crate) fn without(names: Vec<String>) -> Self {
        Self { is_positive: false, ..Self::by(names) }
    }

    /// Also leaves these out, unless the labels that count are listed.
    pub(crate) fn ignoring(self, more: &[&str]) -> Self {
        let more = more.iter().map(|&name| name.to_owned());
        if self.is_positive { self } else { Self::without(self.names.into_iter().chain(more).collect()) }
    }

    /// Also counts this, if the labels that count are listed.
    pub(crate) fn including(self, name: &str) -> Self {
        if self.is_positive { Self::by(self.names.into_iter().chain([name.to_owned()]).collect()) } else { self }
    }

    pub(crate) fn key(&self, labels: &Labels) -> Labels {
        labels.filtered(|name| self.names.binary_search_by(|own| own.as_str().cmp(name)).is_ok() == self.is_positive)
    }
}

/// A map from labels, in the order of insertion.
pub(crate) struct Groups<T> {
    entries: Vec<(Labels, T)>,
    indexes: HashTable<usize>,
    hasher: RandomState,
    memory: Reservation,
}

impl<T: Default> Groups<T> {
    pub(crate) fn new(memory: &Reservation) -> Self {
        Self { entries: Vec::new(), indexes: HashTable::new(), hasher: RandomState::new(), memory: memory.another() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn get(&self, key: &Labels) -> Option<&T> {
        self.find(self.hasher.hash_one(key), key).map(|index| &self.entries[index].1)
    }

    /// The group's state, and the reservation for what is added to it.
    pub(crate) fn entry(&mut self, key: &Labels) -> Result<(&mut T, &mut Reservation)> {
        let hash = self.hasher.hash_one(key);
        let index = self.find(hash, key).unwrap_or(self.entries.len());
        if index == self.entries.len() {
            // Twice the entry, for spare capacity.
            self.memory.grow(2 * size_of::<(Labels, T, usize)>() + key.heap_bytes())?;
            self.entries.push((key.clone(), T::default()));
            self.indexes.insert_unique(hash, index, |&index| self.hasher.hash_one(&self.entries[index].0));
        }
        Ok((&mut self.entries[index].1, &mut self.memory))
    }

    fn find(&self, hash: u64, key: &Labels) -> Option<usize> {
        self.indexes.find(hash, |&index| self.entries[index].0 == *key).copied()
    }

    /// The memory stays reserved as long as the iterator lives.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = (Labels, T)> {
        let Self { entries, memory, .. } = self;
        entries.into_iter().inspect(move |_| {
            let _reserved = &memory;
        })
    }

    pub(crate) fn into_sorted(mut self) -> impl Iterator<Item = (Labels, T)> {
        self.entries.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        self.into_entries()
    }
}

/// A cell for each step from the first to the last that was updated, so that a short-lived group is small.
#[derive(Default)]
pub(crate) struct Steps<T> {
    first: usize,
    cells: Vec<T>,
}

impl<T: Default> Steps<T> {
    pub(crate) fn get(&self, grid: Grid, time: i64) -> Option<&T> {
        self.cells.get(grid.index(time).checked_sub(self.first)?)
    }

    pub(crate) fn get_mut(&mut self, grid: Grid, time: i64) -> Option<&mut T> {
        self.cells.get_mut(grid.index(time).checked_sub(self.first)?)
    }

    /// Calls `update` with each point and the cell of its step.
    pub(crate) fn update<V: Clone>(
        &mut self,
        grid: Grid,
        points: &[(i64, V)],
        memory: &mut Reservation,
        mut update: impl FnMut(&mut T, (i64, V)),
    ) -> Result<()> {
        let (Some(first), Some(last)) = (points.first(), points.last()) else { return Ok(()) };
        self.cover(grid.index(first.0), grid.index(last.0) + 1, grid.len, memory)?;
        for run in points.chunk_by(|a, b| b.0 - a.0 == grid.step) {
            let cells = &mut self.cells[grid.index(run[0].0) - self.first..];
            cells.iter_mut().zip(run).for_each(|(cell, point)| update(cell, point.clone()));
        }
        Ok(())
    }

    fn cover(&mut self, start: usize, end: usize, steps: usize, memory: &mut Reservation) -> Result<()> {
        if self.cells.is_empty() {
            self.first = start;
        }
        let first = self.first.min(start);
        let len = end.max(self.first + self.cells.len()) - first;
        if len > self.cells.capacity() {
            let capacity = len.max(steps.min(2 * self.cells.capacity()));
            memory.grow((capacity - self.cells.capacity()) * size_of::<T>())?;
            self.cells.reserve_exact(capacity - self.cells.len());
        }
        self.cells.resize_with(len, T::default);
        self.cells.rotate_right(self.first - first);
        self.first = first;
        Ok(())
    }

    pub(crate) fn into_cells(self, grid: Grid) -> impl Iterator<Item = (i64, T)> {
        (self.first..).map(move |index| grid.time(index)).zip(self.cells)
    }
}

/// Reduces series to one, step by step. `reduce` gets the time, and the index and value of each that has a point then.
pub(crate) fn reduce_steps(
    members: &[&Series],
    cancellation: &mut Cancellation,
    mut reduce: impl FnMut(i64, &[(usize, f64)]) -> f64,
) -> Result<Vec<Point>> {
    let mut rests = Vec::from_iter(members.iter().map(|series| series.points.as_slice()));
    let (mut points, mut values) = (Vec::new(), Vec::new());
    while let Some(time) = rests.iter().filter_map(|rest| Some(rest.first()?.0)).min() {
        cancellation.count(rests.len())?;
        values.clear();
        for (index, rest) in rests.iter_mut().enumerate() {
            if let Some((point, later)) = rest.split_first().filter(|(point, _)| point.0 == time) {
                values.push((index, point.1));
                *rest = later;
            }
        }
        points.push((time, reduce(time, &values)));
    }
    Ok(points)
}
