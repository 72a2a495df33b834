//! A source of series, the stages that each passes through by itself, and a sink.

use crate::aggregate::{self, Sink};
use crate::context::Context;
use crate::distinct::Distinct;
use crate::error::{Error, Result};
use crate::grid::Grid;
use crate::groups::Grouping;
use crate::histogram::Statistic;
use crate::labels::Labels;
use crate::matching::Matching;
use crate::matrix::Matrix;
use crate::pointwise::Pointwise;
use crate::relabel::Relabel;
use crate::scalar::Scalar;
use crate::selector::Reader;
use crate::series::{Sample, Series};
use crate::window::{Function, Window};

pub(crate) struct Pipeline {
    pub(crate) source: Source,
    pub(crate) stages: Vec<Stage>,
    pub(crate) sink: Box<dyn Sink>,
}

/// An `input` is the number of an earlier pipeline. No source gives two series with equal labels.
pub(crate) enum Source {
    /// The series that the caller adds. All other sources run after the last of them.
    Selector(Reader),
    Output {
        input: usize,
    },
    Scalar {
        scalar: Scalar,
        grid: Grid,
    },
    Absent {
        input: usize,
        labels: Labels,
        grid: Grid,
    },
    Sort {
        input: usize,
        is_descending: bool,
    },
    Quantile {
        input: usize,
        quantile: Scalar,
        grouping: Grouping,
        grid: Grid,
    },
    Histogram {
        input: usize,
        statistic: Statistic,
        grid: Grid,
    },
    Binary {
        left: usize,
        right: usize,
        matching: Matching,
    },
}

pub(crate) enum Stage {
    Pointwise(Pointwise),
    /// Fails for OTLP's deltas, since this function for counters would take each smaller one for a reset.
    Counter(&'static str),
    Window(Window, Function),
    /// Adds the edges of a range that is itself the answer.
    Extend(Window),
    Relabel(Relabel),
    DropName,
    /// Fails if two series have become equal.
    Distinct(Distinct),
}

impl Pipeline {
    /// The samples are sorted by time.
    pub(crate) fn add<T: Clone + Into<Sample>>(
        &mut self,
        labels: &Labels,
        samples: &[(i64, Option<T>)],
        context: &mut Context,
    ) -> Result<()> {
        let Source::Selector(reader) = &self.source else { return Ok(()) };
        push(reader.read(labels, samples), &mut self.stages, &mut *self.sink, context)
    }

    pub(crate) fn finish(self, context: &mut Context) -> Result<Matrix> {
        let Self { source, mut stages, mut sink } = self;
        for series in source.run(context)?.into_series() {
            push(series, &mut stages, &mut *sink, context)?;
        }
        drop(stages);
        sink.finish(context)
    }
}

fn push(mut series: Series, stages: &mut [Stage], sink: &mut dyn Sink, context: &mut Context) -> Result<()> {
    let mut stages = stages.iter_mut();
    while !series.is_empty() {
        context.cancellation.count(series.work())?;
        // The steps limit the size of a series of floats, but not that of histograms.
        context.memory.check_room(series.histogram_bytes())?;
        match stages.next() {
            Some(stage) => stage.apply(&mut series, context)?,
            None => return sink.push(series, context),
        }
    }
    Ok(())
}

impl Stage {
    fn apply(&mut self, series: &mut Series, context: &mut Context) -> Result<()> {
        match self {
            Self::Pointwise(function) => function.apply(series, context)?,
            Self::Counter(function) => {
                if series.labels.get("__temporality__") == Some("delta") {
                    let problem = format!("{function}() needs counters, but a series has deltas: use sum_over_time()");
                    return Err(Error::Execution(problem));
                }
            }
            Self::Window(window, function) => window.apply(function, series, context)?,
            Self::Extend(window) => window.extend(series)?,
            Self::Relabel(relabel) => relabel.apply(&mut series.labels)?,
            Self::DropName => series.labels = series.labels.without_metadata(),
            Self::Distinct(distinct) => {
                distinct.insert(&series.labels, &series.timeline())?.then_some(()).ok_or_else(Error::same_labels)?;
            }
        }
        Ok(())
    }
}

impl Source {
    fn run(self, context: &mut Context) -> Result<Matrix> {
        let mut output = Matrix::new(&context.memory);
        match self {
            Self::Selector(_) => {}
            Self::Output { input } => output = context.take(input),
            Self::Scalar { scalar, grid } => {
                let mut points = Vec::with_capacity(grid.len);
                for time in grid.times() {
                    context.cancellation.count(1)?;
                    points.push((time, scalar.at(time, &context.outputs)));
                }
                output.push(Series::new(Labels::default(), points))?;
            }
            Self::Absent { input, labels, grid } => {
                output.push(aggregate::absent(&context.take(input), labels, grid))?
            }
            Self::Sort { input, is_descending } => output = context.take(input).sorted_by_value(is_descending),
            Self::Quantile { input, quantile, grouping, grid } => {
                check_quantile(&quantile, grid, context)?;
                output = aggregate::quantile(&context.take(input), &quantile, &grouping, context)?;
            }
            Self::Histogram { input, statistic, grid } => {
                if let Statistic::Quantile(quantile) = &statistic {
                    check_quantile(quantile, grid, context)?;
                }
                output = statistic.apply(&context.take(input), context)?;
            }
            Self::Binary { left, right, matching } => {
                output = matching.apply(context.take(left), context.take(right), context)?;
            }
        }
        Ok(output)
    }
}

/// Warns of an invalid quantile, even if there are no series.
fn check_quantile(quantile: &Scalar, grid: Grid, context: &mut Context) -> Result<()> {
    grid.times().try_for_each(|time| {
        context.annotations.check_quantile(quantile.at(time, &context.outputs));
        context.cancellation.count(1)
    })
}

/// Keeps the series as they are, but joins those with equal labels.
pub(crate) struct Collect {
    pub(crate) series: Matrix,
    /// Whether they come in the caller's order, on which the answer must not depend.
    pub(crate) needs_sorting: bool,
}

impl Sink for Collect {
    fn push(&mut self, series: Series, _: &mut Context) -> Result<()> {
        self.series.push(series)
    }

    fn finish(self: Box<Self>, _: &mut Context) -> Result<Matrix> {
        let series = self.series.merged()?;
        Ok(if self.needs_sorting { series.sorted() } else { series })
    }
}
