//! The functions of a range that has native histograms.

use std::sync::Arc;

use super::functions::{Change, Function, OfHistograms, seconds};
use super::{Extension, Window};
use crate::context::Context;
use crate::error::Result;
use crate::labels::Labels;
use crate::native::{Histogram, Total};
use crate::series::{HistogramPoint, Point, Sample};

/// What one step sees.
pub(super) struct Range<'a> {
    pub(super) labels: &'a Labels,
    pub(super) floats: &'a [Point],
    /// At least one.
    pub(super) histograms: &'a [HistogramPoint],
    /// For each of them, whether it is a reset of the one before. Empty unless the function is for counters.
    pub(super) resets: &'a [bool],
    pub(super) end: i64,
    pub(super) context: &'a mut Context,
}

impl Range<'_> {
    /// The function is none that ignores histograms.
    pub(super) fn evaluate(&mut self, window: &Window, function: &Function) -> Result<Option<Sample>> {
        let start = self.end - window.range;
        let histogram = match function {
            Function::Reduce(_, function) => return self.reduce(*function, window.extension.map(|_| start)),
            _ if !self.floats.is_empty() => self.mixed_types(),
            Function::Change(change) => match window.extension {
                None => self.extrapolated(change, start),
                Some(extension) => self.exact(change, extension, start),
            },
            Function::Interpolate if self.histograms[0].0 <= self.end => {
                let around = self.around(self.end, self.end, Extension::Smoothed);
                let is_counter = self.histograms[around].iter().any(|point| !point.1.is_gauge);
                self.value_at(self.end, Extension::Smoothed, is_counter)
            }
            Function::Interpolate | Function::Quantile(_) | Function::Predict(_) => None,
        };
        Ok(histogram.map(Sample::from))
    }

    fn reduce(&mut self, function: OfHistograms, anchor: Option<i64>) -> Result<Option<Sample>> {
        Ok(match function {
            OfHistograms::Ignore => None,
            OfHistograms::Present => Some(1.0.into()),
            OfHistograms::Count => Some(((self.floats.len() + self.histograms.len()) as f64).into()),
            OfHistograms::First => self.merged(|len| 0..len.min(1)).into_iter().next().map(|point| point.1),
            OfHistograms::Last => self.merged(|len| len.saturating_sub(1)..len).pop().map(|point| point.1),
            OfHistograms::Changes => self.count_pairs(anchor, |a, b| match (a, b) {
                (Sample::Float(a), Sample::Float(b)) if a.is_nan() && b.is_nan() => false,
                _ => a != b,
            })?,
            OfHistograms::Resets => self.count_pairs(anchor, |a, b| match (a, b) {
                (Sample::Float(a), Sample::Float(b)) => b < a,
                (Sample::Histogram(a), Sample::Histogram(b)) => b.is_reset_since(a),
                _ => true,
            })?,
            OfHistograms::LastChange { is_rate } => self.last_change(is_rate),
            OfHistograms::Total { .. } if !self.floats.is_empty() => self.mixed_types(),
            OfHistograms::Total { is_mean } => self.total(is_mean)?.map(Sample::from),
        })
    }

    /// Some of the floats and some of the histograms, in the order of time. `part` picks them by their number.
    fn merged(&self, part: fn(usize) -> std::ops::Range<usize>) -> Vec<(i64, Sample)> {
        let floats = self.floats[part(self.floats.len())].iter().map(|&(time, value)| (time, value.into()));
        let histograms = self.histograms[part(self.histograms.len())].iter();
        let mut samples =
            Vec::from_iter(floats.chain(histograms.map(|it| (it.0, Sample::Histogram(Arc::clone(&it.1))))));
        samples.sort_by_key(|point| point.0);
        samples
    }

    /// With an anchor, it begins at the last sample up to that time.
    fn count_pairs(&mut self, anchor: Option<i64>, counts: fn(&Sample, &Sample) -> bool) -> Result<Option<Sample>> {
        self.context.cancellation.count(self.histograms.iter().map(|point| point.1.work()).sum())?;
        let samples = self.merged(|len| 0..len);
        let early = anchor.map_or(0, |anchor| samples.partition_point(|point| point.0 <= anchor));
        let pairs = samples[early.saturating_sub(1)..].windows(2).filter(|pair| counts(&pair[0].1, &pair[1].1));
        Ok((early < samples.len()).then(|| (pairs.count() as f64).into()))
    }

    fn total(&mut self, is_mean: bool) -> Result<Option<Histogram>> {
        let mut total = Total::new(&self.histograms[0].1);
        for (_, term) in &self.histograms[1..] {
            self.context.cancellation.count(total.work() + term.work())?;
            match total.plus(term, &mut self.context.annotations) {
                Some(next) => total = next,
                None => return Ok(self.mixed_schemas()),
            }
        }
        Ok(total.value(is_mean))
    }

    /// `irate` or `idelta`.
    fn last_change(&mut self, is_rate: bool) -> Option<Sample> {
        let samples = self.merged(|len| len.saturating_sub(2)..len);
        let [before, last] = samples.last_chunk()?;
        let divisor = if is_rate { seconds(last.0 - before.0) } else { 1.0 };
        match (&before.1, &last.1) {
            (Sample::Float(a), Sample::Float(b)) => Some((if is_rate && b < a { *b } else { b - a } / divisor).into()),
            (Sample::Histogram(a), Sample::Histogram(b)) => {
                self.check_kind(is_rate, [a.is_gauge, b.is_gauge]);
                let change = if is_rate && b.is_reset_since(a) { Histogram::clone(b) } else { self.minus(b, a)? };
                Some(Histogram { is_gauge: true, ..change }.divided_by(divisor).into())
            }
            _ => self.mixed_types(),
        }
    }

    fn extrapolated(&mut self, change: &Change, start: i64) -> Option<Histogram> {
        let all = self.histograms;
        let [first, .., last] = all else { return None };
        let difference = if change.is_counter {
            self.check_kind(true, all.iter().map(|point| point.1.is_gauge));
            // After a reset, nothing of the first one matters, not even its buckets.
            let skipped = usize::from(self.resets[1]);
            self.check_schemas(&all[skipped..])?;
            let difference = if skipped == 1 { Histogram::clone(&last.1) } else { self.minus(&last.1, &first.1)? };
            let resets = self.resets;
            let lost = (2..all.len()).filter(|&index| resets[index]).map(|index| &*all[index - 1].1);
            self.plus_all(difference, lost)?
        } else {
            let difference = self.minus(&last.1, &first.1)?;
            self.check_kind(false, [first.1.is_gauge, last.1.is_gauge]);
            difference
        };
        let factor = change.factor((first.0, first.1.count), last.0, all.len(), difference.count, start, self.end);
        Some(Histogram { is_gauge: true, ..difference }.times(factor))
    }

    /// The change between the values on the edges.
    fn exact(&mut self, change: &Change, extension: Extension, start: i64) -> Option<Histogram> {
        let (end, is_counter) = (self.end, change.is_counter);
        let used = &self.histograms[self.around(start, end, extension)];
        if used.last()?.0 <= start || used.first()?.0 > end {
            return None;
        }
        self.check_schemas(used)?;
        let (left, right) = (self.value_at(start, extension, is_counter)?, self.value_at(end, extension, is_counter)?);
        let mut difference = self.minus(&right, &left)?;
        if is_counter {
            self.check_kind(true, used.iter().map(|point| point.1.is_gauge));
            let inner = used.iter().filter(|point| start < point.0 && point.0 < end).map(|point| &*point.1);
            let path = Vec::from_iter([&left].into_iter().chain(inner).chain([&right]));
            let lost = path.windows(2).filter(|pair| pair[1].is_reset_since(pair[0])).map(|pair| pair[0]);
            difference = self.plus_all(difference, lost)?;
        } else {
            self.check_kind(false, [left.is_gauge, right.is_gauge]);
        }
        let divisor = if change.is_per_second { seconds(end - start) } else { 1.0 };
        Some(Histogram { is_gauge: true, ..difference }.divided_by(divisor))
    }

    /// The histograms that decide the values from `start` to `end`.
    fn around(&self, start: i64, end: i64, extension: Extension) -> std::ops::Range<usize> {
        let first = self.histograms.partition_point(|point| point.0 <= start).saturating_sub(1);
        let after = match extension {
            Extension::Anchored => self.histograms.partition_point(|point| point.0 <= end),
            Extension::Smoothed => self.histograms.partition_point(|point| point.0 < end) + 1,
        };
        first..after.clamp(first + 1, self.histograms.len())
    }

    /// As [`Extension::value_at`].
    fn value_at(&mut self, time: i64, extension: Extension, is_counter: bool) -> Option<Histogram> {
        let around = &self.histograms[self.around(time, time, extension)];
        let [before, after] = around else { return Some(Histogram::clone(&around.first()?.1)) };
        self.check_schemas(around)?;
        let share = (time - before.0) as f64 / (after.0 - before.0) as f64;
        if is_counter && after.1.is_reset_since(&before.1) {
            return Some(Histogram::clone(&after.1).times(share));
        }
        let rise = self.minus(&after.1, &before.1)?.times(share);
        self.plus_all(rise, [&*before.1].into_iter())
    }

    fn minus(&mut self, a: &Histogram, b: &Histogram) -> Option<Histogram> {
        a.minus(b, &mut self.context.annotations).or_else(|| self.mixed_schemas())
    }

    /// Gives up if the query is cancelled, which the caller's next check then reports.
    fn plus_all<'h>(&mut self, first: Histogram, mut terms: impl Iterator<Item = &'h Histogram>) -> Option<Histogram> {
        terms.try_fold(first, |sum, term| {
            self.context.cancellation.count(sum.work() + term.work()).ok()?;
            sum.plus(term, &mut self.context.annotations).or_else(|| self.mixed_schemas())
        })
    }

    fn check_kind(&mut self, needs_counter: bool, are_gauges: impl IntoIterator<Item = bool>) {
        if are_gauges.into_iter().any(|is_gauge| is_gauge == needs_counter) {
            let (kind, name) = (if needs_counter { "counter" } else { "gauge" }, self.labels.name());
            self.context.annotations.warn(&format!("this native histogram metric is not a {kind}: {name:?}"));
        }
    }

    fn check_schemas(&mut self, points: &[HistogramPoint]) -> Option<()> {
        let are_alike = points.windows(2).all(|pair| pair[0].1.is_custom() == pair[1].1.is_custom());
        if are_alike { Some(()) } else { self.mixed_schemas() }
    }

    fn mixed_schemas<T>(&mut self) -> Option<T> {
        self.context.annotations.warn_of_mixed_schemas(self.labels);
        None
    }

    fn mixed_types<T>(&mut self) -> Option<T> {
        let name = self.labels.name();
        self.context.annotations.warn(&format!("encountered a mix of histograms and floats for metric name {name:?}"));
        None
    }
}
