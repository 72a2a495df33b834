//! The times at which an expression is evaluated.

use crate::error::{Error, Result};

/// Prometheus' limit.
const MAX_STEPS: i64 = 11_000;
/// A year of minutes fits. One series of so many points takes 16 MB.
const MAX_SUBQUERY_STEPS: i64 = 1_000_000;
/// 140,000 years, so that no sum with durations overflows, even in microseconds.
pub(crate) const MAX_TIME: i64 = 1 << 52;
/// Prometheus' limit, 292 years.
pub(crate) const MAX_DURATION: i64 = i64::MAX / 1_000_000;

#[derive(Clone, Copy, Debug)]
pub enum Times {
    Instant(i64),
    Range { start: i64, end: i64, step: i64 },
}

/// Evenly spaced times. A subquery may have none.
#[derive(Clone, Copy)]
pub(crate) struct Grid {
    pub(crate) start: i64,
    pub(crate) step: i64,
    pub(crate) len: usize,
}

impl Grid {
    pub(crate) fn new(times: Times) -> Result<Self> {
        let (start, end, step) = match times {
            Times::Instant(time) => (time, time, 1),
            Times::Range { start, end, step } => (start, end, step),
        };
        let problem = if [start, end].iter().any(|time| !(-MAX_TIME..=MAX_TIME).contains(time)) {
            "the time of the query is out of range"
        } else if end < start {
            "end timestamp must not be before start time"
        } else if !(1..=MAX_DURATION).contains(&step) {
            "the step must be at least 1ms, and at most 292 years"
        } else if (end - start) / step > MAX_STEPS {
            "exceeded maximum resolution of 11,000 points per timeseries: use a longer step"
        } else {
            return Ok(Self { start, step, len: ((end - start) / step) as usize + 1 });
        };
        Err(Error::Invalid(problem.into()))
    }

    /// The multiples of `step` from `start` to `end`.
    pub(crate) fn of_subquery(start: i64, end: i64, step: i64) -> Result<Self> {
        let first = (start - 1).div_euclid(step) + 1;
        let len = end.div_euclid(step) - first + 1;
        if len > MAX_SUBQUERY_STEPS {
            return Err(Error::TooLarge(format!(
                "a subquery has {len} steps, and may have {MAX_SUBQUERY_STEPS}: use a longer step or a shorter range"
            )));
        }
        Ok(Self { start: first * step, step, len: len.max(0) as usize })
    }

    pub(crate) fn time(self, index: usize) -> i64 {
        self.start + index as i64 * self.step
    }

    /// The number of the step at this time.
    pub(crate) fn index(self, time: i64) -> usize {
        ((time - self.start) / self.step) as usize
    }

    pub(crate) fn times(self) -> impl Iterator<Item = i64> {
        (0..self.len).map(move |index| self.time(index))
    }

    /// The steps from `start` to `end`.
    pub(crate) fn within(self, start: i64, end: i64) -> Self {
        let steps_until =
            |time: i64| ((time - self.start).div_euclid(self.step) + 1).clamp(0, self.len as i64) as usize;
        let skipped = steps_until(start - 1);
        Self { start: self.time(skipped), step: self.step, len: steps_until(end).saturating_sub(skipped) }
    }
}

/// How `@` and `offset` move the time at which a step looks.
#[derive(Clone, Copy)]
pub(crate) struct Shift {
    pub(crate) at: Option<i64>,
    pub(crate) offset: i64,
}

impl Shift {
    pub(crate) fn apply(self, step: i64) -> i64 {
        self.at.unwrap_or(step) - self.offset
    }

    /// The earliest and the latest time at which the steps look.
    pub(crate) fn bounds(self, grid: Grid) -> (i64, i64) {
        (self.apply(grid.start), self.apply(grid.time(grid.len.saturating_sub(1))))
    }

    /// The steps that may look at a time from `start` to `end`. A short-lived series costs only these.
    pub(crate) fn steps_within(self, grid: Grid, start: i64, end: i64) -> Grid {
        if self.at.is_some() { grid } else { grid.within(start + self.offset, end + self.offset) }
    }
}
