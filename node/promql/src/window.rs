//! Slides a range over the points of a series, and applies a function at each step.

mod extended;
mod functions;
mod histograms;

use std::ops::Range;

pub(crate) use self::extended::Extension;
pub(crate) use self::functions::{Change, Function};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::grid::{Grid, Shift};
use crate::labels::{Labels, METRIC_NAME};
use crate::math;
use crate::series::{HistogramPoint, Point, Sample, Series};

/// Which points each step sees: those of a range without its left edge.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    pub(crate) grid: Grid,
    pub(crate) shift: Shift,
    pub(crate) range: i64,
    pub(crate) extension: Option<Extension>,
    /// How far beyond the range an extension looks.
    pub(crate) lookback: i64,
}

impl Window {
    /// The times of the first and the last point that any step may see.
    pub(crate) fn bounds(&self) -> (i64, i64) {
        let ((first, last), (back, ahead)) = (self.shift.bounds(self.grid), self.reach());
        (first - back + 1, last + ahead)
    }

    /// How far a step looks back and ahead.
    fn reach(&self) -> (i64, i64) {
        match self.extension {
            None => (self.range, 0),
            Some(Extension::Anchored) => (self.range + self.lookback, 0),
            Some(Extension::Smoothed) => (self.range + self.lookback, self.lookback),
        }
    }

    /// Leaves the points of the only step's range, with those that an extension puts on its edges.
    pub(crate) fn extend(&self, series: &mut Series) -> Result<()> {
        let Some(extension) = self.extension else { return Ok(()) };
        if !series.histograms.is_empty() {
            return Err(Error::Execution(format!("{} modifier is not supported with histograms", extension.name())));
        }
        let (end, points) = (self.shift.apply(self.grid.start), std::mem::take(&mut series.points));
        extension.extend(&points, end - self.range, end, false, &mut series.points);
        Ok(())
    }

    /// Replaces the points of the series with the function's result at each step.
    pub(crate) fn apply(&self, function: &Function, series: &mut Series, context: &mut Context) -> Result<()> {
        let (points, histograms) = (std::mem::take(&mut series.points), std::mem::take(&mut series.histograms));
        let floats = [points.first(), points.last()].into_iter().flatten().map(|point| point.0);
        let ends = floats.chain([histograms.first(), histograms.last()].into_iter().flatten().map(|point| point.0));
        let (Some(first), Some(last)) = (ends.clone().min(), ends.max()) else { return Ok(()) };
        let (back, ahead) = self.reach();
        let grid = self.shift.steps_within(self.grid, first - ahead, last + back);
        let (mut slide, mut made) = (Slide::new(&points, &histograms, function), context.memory.another());
        // With `@`, all steps see the same points.
        let is_constant = self.shift.at.is_some() && function.parameter().is_none();
        let mut value = None;
        series.points.reserve_exact(grid.len);
        for step in grid.times() {
            if !is_constant || step == grid.start {
                let end = self.shift.apply(step);
                slide.advance(end - back, end + ahead);
                context.cancellation.count(slide.seen.len())?;
                value = if slide.seen_histograms.is_empty() {
                    slide.evaluate(self, function, step, context).map(Sample::Float)
                } else {
                    slide.evaluate_with_histograms(self, function, step, &series.labels, context)?
                };
            }
            match &value {
                Some(Sample::Float(value)) => series.points.push((step, *value)),
                Some(Sample::Histogram(histogram)) => {
                    made.grow(histogram.bytes())?;
                    series.histograms.push((step, histogram.clone()));
                }
                None => {}
            }
        }
        if matches!(function, Function::Change(Change { is_counter: true, .. }))
            && !series.points.is_empty()
            && let Some(name) = series.labels.get(METRIC_NAME)
            && !["_total", "_sum", "_count", "_bucket"].iter().any(|suffix| name.ends_with(suffix))
        {
            let info = "metric might not be a counter, name does not end in _total/_sum/_count/_bucket";
            context.annotations.inform(&format!("{info}: {name:?}"));
        }
        Ok(())
    }
}

/// A window on its way over one series.
struct Slide<'a> {
    points: &'a [Point],
    seen: Range<usize>,
    /// The indexes of a counter's points after which it falls. With them, a rate takes the same time for any range.
    resets: Vec<usize>,
    histograms: &'a [HistogramPoint],
    seen_histograms: Range<usize>,
    /// For each histogram of a counter, whether it is a reset of the one before.
    histogram_resets: Vec<bool>,
    /// Buffers that all steps use.
    extended: Vec<Point>,
    values: Vec<f64>,
}

impl<'a> Slide<'a> {
    fn new(points: &'a [Point], histograms: &'a [HistogramPoint], function: &Function) -> Self {
        let (mut resets, mut histogram_resets) = (Vec::new(), Vec::new());
        if let Function::Change(Change { is_counter: true, .. }) = function {
            resets.extend(points.windows(2).enumerate().filter(|(_, pair)| pair[1].1 < pair[0].1).map(|(at, _)| at));
            histogram_resets.extend(histograms.first().map(|_| false));
            histogram_resets.extend(histograms.windows(2).map(|pair| pair[1].1.is_reset_since(&pair[0].1)));
        }
        let (extended, values) = (Vec::new(), Vec::new());
        Self { points, seen: 0..0, resets, histograms, seen_histograms: 0..0, histogram_resets, extended, values }
    }

    fn advance(&mut self, after: i64, until: i64) {
        fn advance<T>(seen: &mut Range<usize>, points: &[(i64, T)], after: i64, until: i64) {
            seen.start += points[seen.start..].iter().take_while(|point| point.0 <= after).count();
            seen.end += points[seen.end..].iter().take_while(|point| point.0 <= until).count();
        }
        advance(&mut self.seen, self.points, after, until);
        advance(&mut self.seen_histograms, self.histograms, after, until);
    }

    fn evaluate_with_histograms(
        &mut self,
        window: &Window,
        function: &Function,
        step: i64,
        labels: &Labels,
        context: &mut Context,
    ) -> Result<Option<Sample>> {
        let value = if function.ignores_histograms() {
            if !self.seen.is_empty() {
                let info = "ignored histograms in a range containing both floats and histograms";
                context.annotations.inform(&format!("{info} for metric name {:?}", labels.name()));
            }
            self.evaluate(window, function, step, context).map(Sample::Float)
        } else {
            let (floats, histograms) =
                (&self.points[self.seen.clone()], &self.histograms[self.seen_histograms.clone()]);
            let resets = self.histogram_resets.get(self.seen_histograms.clone()).unwrap_or_default();
            let end = window.shift.apply(step);
            histograms::Range { labels, floats, histograms, resets, end, context }.evaluate(window, function)?
        };
        let last = &self.histograms[self.seen_histograms.end - 1].1;
        context.cancellation.count(self.seen_histograms.len() * last.work())?;
        Ok(value)
    }

    fn evaluate(&mut self, window: &Window, function: &Function, step: i64, context: &mut Context) -> Option<f64> {
        let end = window.shift.apply(step);
        let start = end - window.range;
        let seen = &self.points[self.seen.clone()];
        let first = seen.first()?;
        match (function, window.extension) {
            (Function::Change(change), None) => {
                let resets = &self.resets[self.resets.partition_point(|&index| index < self.seen.start)..];
                let resets = resets.iter().take_while(|&&index| index + 1 < self.seen.end);
                change.extrapolated(seen, resets.map(|&index| self.points[index].1), start, end)
            }
            (Function::Change(change), Some(extension)) => {
                extension.extend(seen, start, end, change.is_counter, &mut self.extended);
                change.exact(&self.extended).filter(|_| first.0 <= end)
            }
            (Function::Reduce(reduce, _), None) => reduce(seen),
            (Function::Reduce(reduce, _), Some(extension)) => {
                extension.extend(seen, start, end, false, &mut self.extended);
                if self.extended.is_empty() { None } else { reduce(&self.extended) }
            }
            (Function::Quantile(quantile), _) => {
                let quantile = quantile.at(step, &context.outputs);
                context.annotations.check_quantile(quantile);
                self.values.clear();
                self.values.extend(seen.iter().map(|&(_, value)| value));
                Some(math::quantile(quantile, &mut self.values))
            }
            (Function::Predict(seconds), _) => {
                let (slope, intercept) = functions::regression(seen, step)?;
                Some(slope * seconds.at(step, &context.outputs) + intercept)
            }
            (Function::Interpolate, _) => (first.0 <= end).then(|| Extension::Smoothed.value_at(seen, end, false)),
        }
    }
}
