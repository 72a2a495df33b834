//! `topk` and `bottomk`, which keep only the best series so far at each step.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::Arc;

use crate::aggregate::Sink;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::format::format_float;
use crate::grid::Grid;
use crate::groups::{Grouping, Groups, Steps};
use crate::labels::Labels;
use crate::math::ascending;
use crate::matrix::Matrix;
use crate::memory::Reservation;
use crate::scalar::Scalar;
use crate::series::{Point, Series};

pub(crate) struct Top {
    count: Scalar,
    /// -1 for `topk`, so that the least product with a value is always the best.
    sign: f64,
    grouping: Grouping,
    grid: Grid,
    groups: Groups<Steps<BinaryHeap<Candidate>>>,
}

/// The greatest is the worst. Of equal values, that with the first labels wins.
struct Candidate {
    rank: f64,
    labels: Arc<Labels>,
}

impl Top {
    pub(crate) fn new(count: Scalar, is_top: bool, grouping: Grouping, grid: Grid, memory: &Reservation) -> Self {
        Self { count, sign: if is_top { -1.0 } else { 1.0 }, grouping, grid, groups: Groups::new(memory) }
    }

    fn check_count(&self, context: &mut Context) -> Result<()> {
        for time in self.grid.times() {
            context.cancellation.count(1)?;
            let count = self.count.at(time, &context.outputs);
            if count.is_nan() {
                return Err(Error::Execution("Parameter value is NaN".into()));
            } else if count >= i64::MAX as f64 {
                return Err(Error::Execution(format!("Scalar value {} overflows int64", format_float(count))));
            }
        }
        Ok(())
    }
}

impl Sink for Top {
    fn push(&mut self, series: Series, context: &mut Context) -> Result<()> {
        context.annotations.check_floats(&series.histograms, if self.sign < 0.0 { "topk" } else { "bottomk" });
        let (steps, memory) = self.groups.entry(&self.grouping.key(&series.labels))?;
        let labels = Arc::new(series.labels);
        let bytes = |labels: &Labels| size_of::<(Labels, usize, usize)>() + labels.heap_bytes();
        let (mut added, mut freed) = (0, 0);
        let mut compete = |best: &mut BinaryHeap<Candidate>, (time, value): Point| {
            let rank = self.sign * value;
            if best.len() < self.count.at(time, &context.outputs) as usize {
                let capacity = best.capacity();
                best.push(Candidate { rank, labels: Arc::clone(&labels) });
                added += (best.capacity() - capacity) * size_of::<Candidate>();
            } else if let Some(mut worst) = best.peek_mut()
                && worst.compare(rank, &labels).is_gt()
            {
                let loser = std::mem::replace(&mut *worst, Candidate { rank, labels: Arc::clone(&labels) });
                freed += Arc::into_inner(loser.labels).map_or(0, |labels| bytes(&labels));
            }
        };
        for points in series.points.chunks(1024) {
            context.cancellation.count(points.len())?;
            steps.update(self.grid, points, memory, &mut compete)?;
        }
        memory.shrink(freed);
        memory.grow(added + if Arc::strong_count(&labels) > 1 { bytes(&labels) } else { 0 })
    }

    /// An instant query gets the groups by their labels, and each from its best series to its worst.
    fn finish(self: Box<Self>, context: &mut Context) -> Result<Matrix> {
        self.check_count(context)?;
        let mut winners = Groups::<Vec<Point>>::new(&context.memory);
        for (_, steps) in self.groups.into_sorted() {
            for (time, best) in steps.into_cells(self.grid) {
                context.cancellation.count(best.len())?;
                for Candidate { rank, labels } in best.into_sorted_vec() {
                    let (points, memory) = winners.entry(&labels)?;
                    memory.grow(size_of::<Point>())?;
                    points.push((time, self.sign * rank));
                }
            }
        }
        let mut output = Matrix::new(&context.memory);
        winners.into_entries().try_for_each(|(labels, points)| output.push(Series::new(labels, points)))?;
        Ok(output)
    }
}

impl Candidate {
    fn compare(&self, rank: f64, labels: &Labels) -> Ordering {
        ascending(self.rank, rank).then_with(|| Labels::cmp(&self.labels, labels))
    }
}

impl Ord for Candidate {
    fn cmp(&self, other: &Self) -> Ordering {
        self.compare(other.rank, &other.labels)
    }
}

impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Candidate {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Candidate {}
