//! Slides a range over the points of a series, and applies a function at each step.

mod extended;
mod functions;

use std::ops::Range;

pub(crate) use self::extended::Extension;
pub(crate) use self::functions::{Change, Function};
use crate::answer::{Point, Series};
use crate::context::Context;
use crate::error::Result;
use crate::grid::{Grid, Shift};
use crate::labels::METRIC_NAME;
use crate::math;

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

    /// The points of the only step's range, with those that an extension puts on its edges.
    pub(crate) fn extend(&self, points: &[Point]) -> Vec<Point> {
        let (end, mut extended) = (self.shift.apply(self.grid.start), Vec::new());
        if let Some(extension) = self.extension {
            extension.extend(points, end - self.range, end, false, &mut extended);
        }
        extended
    }

    /// Replaces the points of the series with the function's result at each step.
    pub(crate) fn apply(&self, function: &Function, series: &mut Series, context: &mut Context) -> Result<()> {
        let points = std::mem::take(&mut series.points);
        let (Some(first), Some(last)) = (points.first(), points.last()) else { return Ok(()) };
        let (back, ahead) = self.reach();
        let grid = self.shift.steps_within(self.grid, first.0 - ahead, last.0 + back);
        let mut slide = Slide::new(&points, function);
        // With `@`, all steps see the same points.
        let is_constant = self.shift.at.is_some() && function.parameter().is_none();
        let mut value = None;
        series.points.reserve_exact(grid.len);
        for step in grid.times() {
            if !is_constant || step == grid.start {
                let end = self.shift.apply(step);
                slide.advance(end - back, end + ahead);
                context.cancellation.count(slide.seen.len())?;
                value = slide.evaluate(self, function, step, context);
            }
            if let Some(value) = value {
                series.points.push((step, value));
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
    /// Buffers that all steps use.
    extended: Vec<Point>,
    values: Vec<f64>,
}

impl<'a> Slide<'a> {
    fn new(points: &'a [Point], function: &Function) -> Self {
        let mut resets = Vec::new();
        if let Function::Change(Change { is_counter: true, .. }) = function {
            resets.extend(points.windows(2).enumerate().filter(|(_, pair)| pair[1].1 < pair[0].1).map(|(at, _)| at));
        }
        Self { points, seen: 0..0, resets, extended: Vec::new(), values: Vec::new() }
    }

    fn advance(&mut self, after: i64, until: i64) {
        self.seen.start += self.points[self.seen.start..].iter().take_while(|point| point.0 <= after).count();
        self.seen.end += self.points[self.seen.end..].iter().take_while(|point| point.0 <= until).count();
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
            (Function::Reduce(reduce), None) => reduce(seen),
            (Function::Reduce(reduce), Some(extension)) => {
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
