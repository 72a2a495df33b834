//! Aggregations. All but `quantile` fold each series into its group, and drop it.

mod histograms;

use self::histograms::Totals;
use crate::context::Context;
use crate::error::Result;
use crate::format::format_decimal;
use crate::grid::Grid;
use crate::groups::{Grouping, Groups, Steps, reduce_steps};
use crate::labels::Labels;
use crate::math::{self, Mean, Sum, Variance};
use crate::matrix::Matrix;
use crate::memory::Reservation;
use crate::scalar::Scalar;
use crate::series::Series;

/// The end of a pipeline.
pub(crate) trait Sink: Send {
    fn push(&mut self, series: Series, context: &mut Context) -> Result<()>;

    fn finish(self: Box<Self>, context: &mut Context) -> Result<Matrix>;
}

/// The aggregation of this name without a parameter.
pub(crate) fn named(name: &str, grouping: Grouping, grid: Grid, memory: &Reservation) -> Option<Box<dyn Sink>> {
    let over = |histograms| Over { grouping: grouping.clone(), grid, memory, histograms };
    let with_totals = |floats, is_mean| {
        Box::new(Totals { floats, is_mean, grouping: grouping.clone(), grid, groups: Groups::new(memory) })
    };
    Some(match name {
        "sum" => with_totals(over(Histograms::Skip).fold(Sum::add, Sum::value), false),
        "avg" => with_totals(over(Histograms::Skip).fold(Mean::add, Mean::value), true),
        "stdvar" => over(Histograms::Report("stdvar")).fold(Variance::add, Variance::value),
        "stddev" => over(Histograms::Report("stddev")).fold(Variance::add, |variance| variance.value().sqrt()),
        "count" => over(Histograms::Count).fold(|count: &mut u32, _| *count += 1, f64::from),
        "group" => over(Histograms::Count).fold(|_: &mut (), _| (), |()| 1.0),
        "min" => over(Histograms::Report("min")).reduce(f64::min),
        "max" => over(Histograms::Report("max")).reduce(f64::max),
        _ => return None,
    })
}

/// One series without labels: the value where one series has a point, and NaN where several have.
pub(crate) fn only(grid: Grid, histograms: Histograms, memory: &Reservation) -> Box<dyn Sink> {
    Over { grouping: Grouping::by(Vec::new()), grid, memory, histograms }.reduce(|_, _| f64::NAN)
}

/// What a fold of floats does with histograms.
#[derive(Clone, Copy)]
pub(crate) enum Histograms {
    Skip,
    /// Skips them with an info that names this aggregation.
    Report(&'static str),
    /// Takes each for a NaN.
    Count,
}

struct Over<'a> {
    histograms: Histograms,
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
        let Self { histograms, grouping, grid, memory } = self;
        Box::new(Fold { histograms, grouping, grid, groups: Groups::new(memory), add, value })
    }

    fn reduce(self, combine: impl Fn(f64, f64) -> f64 + Send + 'static) -> Box<dyn Sink> {
        let add = move |state: &mut Option<f64>, value| *state = Some(state.map_or(value, |old| combine(old, value)));
        self.fold(add, |state| state.unwrap_or(f64::NAN))
    }
}

struct Fold<T, F> {
    histograms: Histograms,
    grouping: Grouping,
    grid: Grid,
    groups: Groups<Steps<Option<T>>>,
    add: F,
    value: fn(T) -> f64,
}

impl<T: Default + Send, F: Fn(&mut T, f64) + Send> Sink for Fold<T, F> {
    fn push(&mut self, series: Series, context: &mut Context) -> Result<()> {
        if let Histograms::Report(aggregation) = self.histograms {
            context.annotations.check_floats(&series.histograms, aggregation);
        }
        let points = if let Histograms::Count = self.histograms { series.timeline() } else { (&series.points).into() };
        let (steps, memory) = self.groups.entry(&self.grouping.key(&series.labels))?;
        steps.update(self.grid, &points, memory, |cell, point| (self.add)(cell.get_or_insert_default(), point.1))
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

    fn count<V: Clone>(
        &mut self,
        labels: &Labels,
        value: &str,
        equal: &[(i64, V)],
        context: &mut Context,
    ) -> Result<()> {
        context.cancellation.count(labels.heap_bytes() + value.len())?;
        let (steps, memory) = self.groups.entry(&self.grouping.key(&labels.with(&self.label, value)))?;
        steps.update(self.grid, equal, memory, |count, _| *count += 1)
    }
}

impl Sink for CountValues {
    fn push(&mut self, mut series: Series, context: &mut Context) -> Result<()> {
        // The sort is stable, so the points of each value stay in the order of time.
        series.points.sort_by_key(|point| point.1.to_bits());
        for equal in series.points.chunk_by(|a, b| a.1.to_bits() == b.1.to_bits()) {
            self.count(&series.labels, &format_decimal(equal[0].1), equal, context)?;
        }
        for equal in series.histograms.chunk_by(|a, b| a.1 == b.1) {
            self.count(&series.labels, &equal[0].1.to_string(), equal, context)?;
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
        output.push(Series::new(labels, points))?;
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
        context.annotations.check_floats(&series.histograms, "quantile");
        groups.entry(&grouping.key(&series.labels))?.0.push(series);
    }
    let (mut output, mut values) = (Matrix::new(&context.memory), Vec::new());
    for (labels, members) in groups.into_sorted() {
        let points = reduce_steps(&members, &mut context.cancellation, |time, present| {
            values.clear();
            values.extend(present.iter().map(|&(_, value)| value));
            math::quantile(quantile.at(time, &context.outputs), &mut values)
        })?;
        output.push(Series::new(labels, points))?;
    }
    Ok(output)
}

/// A series that is 1 at the steps where `present`, the output of [`only`], has no point.
pub(crate) fn absent(present: &Matrix, labels: Labels, grid: Grid) -> Series {
    let mut present = present.iter().flat_map(|series| &series.points).peekable();
    let times = grid.times().filter(|&time| present.next_if(|point| point.0 == time).is_none());
    Series::new(labels, times.map(|time| (time, 1.0)).collect())
}
