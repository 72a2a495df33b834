//! `sum` and `avg` of native histograms.

use super::Sink;
use crate::annotations::Annotations;
use crate::context::Context;
use crate::error::Result;
use crate::grid::Grid;
use crate::groups::{Grouping, Groups, Steps};
use crate::labels::Labels;
use crate::matrix::Matrix;
use crate::native::{Histogram, Total};
use crate::series::Series;

/// Folds the histograms into their groups, and leaves the floats to another sink.
pub(super) struct Totals {
    pub(super) floats: Box<dyn Sink>,
    pub(super) is_mean: bool,
    pub(super) grouping: Grouping,
    pub(super) grid: Grid,
    pub(super) groups: Groups<Steps<Cell>>,
}

#[derive(Default)]
pub(super) enum Cell {
    #[default]
    Empty,
    Total(Box<Total>),
    /// Values have met that cannot be added.
    Dropped,
}

impl Cell {
    fn add(&mut self, term: &Histogram, labels: &Labels, annotations: &mut Annotations) {
        let total = match std::mem::replace(self, Self::Dropped) {
            Self::Empty => Some(Total::new(term)),
            Self::Total(total) => total.plus(term, annotations),
            Self::Dropped => return,
        };
        match total {
            Some(total) => *self = Self::Total(Box::new(total)),
            None => annotations.warn_of_mixed_schemas(labels),
        }
    }

    fn bytes(&self) -> usize {
        if let Self::Total(total) = self { total.bytes() } else { 0 }
    }
}

impl Sink for Totals {
    fn push(&mut self, series: Series, context: &mut Context) -> Result<()> {
        if !series.histograms.is_empty() {
            let (steps, memory) = self.groups.entry(&self.grouping.key(&series.labels))?;
            let (mut before, mut after) = (0, 0);
            steps.update(self.grid, &series.histograms, memory, |cell, (_, term)| {
                before += cell.bytes();
                cell.add(&term, &series.labels, &mut context.annotations);
                after += cell.bytes();
            })?;
            memory.shrink(before);
            memory.grow(after)?;
            context.cancellation.count(after / size_of::<f64>())?;
        }
        if series.points.is_empty() { Ok(()) } else { self.floats.push(series, context) }
    }

    fn finish(mut self: Box<Self>, context: &mut Context) -> Result<Matrix> {
        let floats = self.floats.finish(context)?;
        if self.groups.is_empty() {
            return Ok(floats);
        }
        let mut output = Matrix::new(&context.memory);
        for mut series in floats.into_series() {
            let (steps, _) = self.groups.entry(&series.labels)?;
            series.points.retain(|point| match steps.get_mut(self.grid, point.0) {
                None | Some(Cell::Empty) => true,
                Some(cell) => {
                    *cell = Cell::Dropped;
                    context.annotations.warn("encountered a mix of histograms and floats for aggregation");
                    false
                }
            });
            output.push(series)?;
        }
        for (labels, steps) in self.groups.into_entries() {
            let mut series = Series::new(labels, Vec::new());
            for (time, cell) in steps.into_cells(self.grid) {
                if let Cell::Total(total) = cell {
                    series.histograms.extend(total.value(self.is_mean).map(|value| (time, value.into())));
                }
            }
            context.cancellation.count(series.work())?;
            output.push(series)?;
        }
        Ok(output.merged()?.sorted())
    }
}
