//! Series that are kept, and so count against the limit of memory.

use std::collections::HashMap;
use std::ops::Deref;

use crate::error::{Error, Result};
use crate::math::ascending;
use crate::memory::Reservation;
use crate::series::Series;

/// None of its series is empty. Their order is that of an instant query's answer.
pub(crate) struct Matrix {
    series: Vec<Series>,
    memory: Reservation,
}

impl Matrix {
    pub(crate) fn new(memory: &Reservation) -> Self {
        Self { series: Vec::new(), memory: memory.another() }
    }

    pub(crate) fn push(&mut self, mut series: Series) -> Result<()> {
        if !series.is_empty() {
            self.memory.grow(bytes(&series))?;
            series.points.shrink_to_fit();
            series.histograms.shrink_to_fit();
            self.series.push(series);
        }
        Ok(())
    }

    /// A series stops counting when it is handed out.
    pub(crate) fn into_series(self) -> impl Iterator<Item = Series> {
        let Self { series, mut memory } = self;
        series.into_iter().inspect(move |series| memory.shrink(bytes(series)))
    }

    pub(crate) fn sorted(mut self) -> Self {
        self.series.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
        self
    }

    /// Sorts by the first point, with NaN last, and drops histograms.
    pub(crate) fn sorted_by_value(mut self, is_descending: bool) -> Self {
        let sign = if is_descending { -1.0 } else { 1.0 };
        self.series.retain(|series| !series.points.is_empty());
        self.series.sort_by(|a, b| ascending(sign * a.points[0].1, sign * b.points[0].1));
        self
    }

    /// Joins series with equal labels, such as those of a metric before and after it was renamed. They must not have
    /// points at the same time.
    pub(crate) fn merged(mut self) -> Result<Self> {
        let mut firsts = HashMap::with_capacity(self.series.len());
        let mut repeated = Vec::new();
        for (index, series) in self.series.iter().enumerate() {
            let first = *firsts.entry(&series.labels).or_insert(index);
            repeated.extend((first != index).then_some((first, index)));
        }
        repeated.sort_unstable();
        for equal in repeated.chunk_by(|a, b| a.0 == b.0) {
            let (earlier, later) = self.series.split_at_mut(equal[0].0 + 1);
            let first = &mut earlier[equal[0].0];
            for &(first_index, index) in equal {
                let part = &mut later[index - first_index - 1];
                first.points.extend(std::mem::take(&mut part.points));
                first.histograms.extend(std::mem::take(&mut part.histograms));
            }
            first.points.sort_by_key(|point| point.0);
            first.histograms.sort_by_key(|point| point.0);
            if !first.timeline().is_sorted_by(|a, b| a.0 < b.0) {
                return Err(Error::same_labels());
            }
            first.points.shrink_to_fit();
        }
        self.series.retain(|series| !series.is_empty());
        Ok(self)
    }
}

impl Deref for Matrix {
    type Target = [Series];

    fn deref(&self) -> &[Series] {
        &self.series
    }
}

/// Twice its size, for the spare capacity of the list that it is in.
fn bytes(series: &Series) -> usize {
    2 * size_of::<Series>()
        + series.labels.heap_bytes()
        + size_of_val(series.points.as_slice())
        + series.histogram_bytes()
}
