//! Aggregations. All but `quantile` fold each series into its group, and drop it.

use crate::answer::{Series, format_decimal};
use crate::context::Context;
use crate::error::Result;
use crate::grid::Grid;
use crate::groups::{Grouping, Groups, Steps, reduce_steps};
use crate::labels::Labels;
use crate::math::{self, Mean, Sum, Variance};
use crate::matrix::Matrix;
use crate::memory::Reservation;
use crate::scalar::Scalar;

/// The end of a pipeline.
pub(crate) trait Sink: Send {
    fn push(&mut self, series: Series, context: &mut Context) -> Result<()>;

    fn finish(self: Box<Self>, context: &mut Context) -> Result<Matrix>;
}

/// The aggregation of this name without a parameter.
pub(crate) fn named(name: &str, grouping: Grouping, grid: Grid, memory: &Reservation) -> Option<Box<dyn Sink>> {
    let over = Over { grouping, grid, memory };
    Some(match name {
        "sum" => over.fold(Sum::add, Sum::value),
        "avg" => over.fold(Mean::add, Mean::value),
        "stdvar" => over.fold(Variance::add, Variance::value),
        "stddev" => over.fold(Variance::add, |variance| variance.value().sqrt()),
        "count" => over.fold(|count: &mut u32, _| *count += 1, f64::from),
        "group" => over.fold(|_: &mut (), _| (), |()| 1.0),
        "min" => over.reduce(f64::min),
        "max" => over.reduce(f64::max),
        _ => return None,
    })
}

/// One series without labels: the value where one series has a point, and NaN where several have.
pub(crate) fn only(grid: Grid, memory: &Reservation) -> Box<dyn Sink> {
    Over { grouping: Grouping::by(Vec::new()), grid, memory }.reduce(|_, _| f64::NAN)
}

struct Over<'a> {
    grouping: Grouping,
    grid: Grid,
    memory: &'a Reservation,
}

impl Over<'_> {
    fn fold<T: Default + Send + 'static>(
        self,
        add: impl Fn(&mut T, f64) + Send + 'static,
        value: fn(T) -> f64,
    ) -> Box<dyn Sink> {
        Box::new(Fold { grouping: self.grouping, grid: self.grid, groups: Groups::new(self.memory), add, value })
    }

    fn reduce(self, combine: impl Fn(f64, f64) -> f64 + Send + 'static) -> Box<dyn Sink> {
        let add = move |state: &mut Option<f64>, value| *state = Some(state.map_or(value, |old| combine(old, value)));
        self.fold(add, |state| state.unwrap_or(f64::NAN))
    }
}

struct Fold<T, F> {
    grouping: Grouping,
    grid: Grid,
    groups: Groups<Steps<Option<T>>>,
    add: F,
    value: fn(T) -> f64,
}

impl<T: Default + Send, F: Fn(&mut T, f64) + Send> Sink for Fold<T, F> {
    fn push(&mut self, series: Series, _: &mut Context) -> Result<()> {
        let (steps, memory) = self.groups.entry(&self.grouping.key(&series.labels))?;
        steps.update(self.grid, &series.points, memory, |cell, point| (self.add)(cell.get_or_insert_default(), point.1))
    }

    fn finish(self: Box<Self>, context: &mut Context) -> Result<Matrix> {
        into_matrix(self.groups, self.grid, context, |cell| cell.map(self.value))
    }
}

pub(crate) struct CountValues {
    label: String,
    grouping: Grouping,
    grid: Grid,
    groups: Groups<Steps<u32>>,
}

impl CountValues {
    pub(crate) fn new(label: String, grouping: Grouping, grid: Grid, memory: &Reservation) -> Self {
        Self { grouping: grouping.including(&label), label, grid, groups: Groups::new(memory) }
    }
}

impl Sink for CountValues {
    fn push(&mut self, mut series: Series, context: &mut Context) -> Result<()> {
        // The sort is stable, so the points of each value stay in the order of time.
        series.points.sort_by_key(|point| point.1.to_bits());
        for equal in series.points.chunk_by(|a, b| a.1.to_bits() == b.1.to_bits()) {
            context.cancellation.count(series.labels.heap_bytes())?;
            let key = self.grouping.key(&series.labels.with(&self.label, &format_decimal(equal[0].1)));
            let (steps, memory) = self.groups.entry(&key)?;
            steps.update(self.grid, equal, memory, |count, _| *count += 1)?;
        }
        Ok(())
    }

    fn finish(self: Box<Self>, context: &mut Context) -> Result<Matrix> {
        into_matrix(self.groups, self.grid, context, |count| (count > 0).then_some(count.into()))
    }
}

fn into_matrix<T: Default>(
    groups: Groups<Steps<T>>,
    grid: Grid,
    context: &mut Context,
    value: impl Fn(T) -> Option<f64>,
) -> Result<Matrix> {
    let mut output = Matrix::new(&context.memory);
    for (labels, steps) in groups.into_sorted() {
        let points = Vec::from_iter(steps.into_cells(grid).filter_map(|(time, cell)| Some((time, value(cell)?))));
        context.cancellation.count(points.len())?;
        output.push(Series { labels, points })?;
    }
    Ok(output)
}

pub(crate) fn quantile(
    input: &Matrix,
    quantile: &Scalar,
    grouping: &Grouping,
    context: &mut Context,
) -> Result<Matrix> {
    let mut groups = Groups::<Vec<&Series>>::new(&context.memory);
    for series in input.iter() {
        groups.entry(&grouping.key(&series.labels))?.0.push(series);
    }
    let (mut output, mut values) = (Matrix::new(&context.memory), Vec::new());
    for (labels, members) in groups.into_sorted() {
        let points = reduce_steps(&members, &mut context.cancellation, |time, present| {
            values.clear();
            values.extend(present.iter().map(|&(_, value)| value));
            math::quantile(quantile.at(time, &context.outputs), &mut values)
        })?;
        output.push(Series { labels, points })?;
    }
    Ok(output)
}

/// A series that is 1 at the steps where `present`, the output of [`only`], has no point.
pub(crate) fn absent(present: &Matrix, labels: Labels, grid: Grid) -> Series {
    let mut present = present.iter().flat_map(|series| &series.points).peekable();
    let times = grid.times().filter(|&time| present.next_if(|point| point.0 == time).is_none());
    Series { labels, points: times.map(|time| (time, 1.0)).collect() }
}
