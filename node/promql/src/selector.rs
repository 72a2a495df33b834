//! Which samples a query reads, and how an instant selector picks one for each step.

use crate::grid::{Grid, Shift};
use crate::labels::Labels;
use crate::matcher::Matcher;
use crate::series::{Sample, Series};

/// The samples from `start` to `end`, both included, of the series that pass all matchers.
#[derive(Clone, Debug)]
pub struct Selector {
    pub matchers: Vec<Matcher>,
    pub start: i64,
    pub end: i64,
}

impl Selector {
    pub(crate) fn matches(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default()))
    }
}

/// Turns the samples of a series into points.
pub(crate) struct Reader {
    pub(crate) selector: Selector,
    /// Without it, the points are all samples but the stale markers.
    pub(crate) latest: Option<Latest>,
}

/// At each step, the latest sample that is younger than `lookback`, unless that is a stale marker.
pub(crate) struct Latest {
    pub(crate) grid: Grid,
    pub(crate) shift: Shift,
    pub(crate) lookback: i64,
    /// Gives the sample's time in seconds instead of its value.
    pub(crate) is_timestamp: bool,
}

impl Reader {
    /// The samples are sorted by time.
    pub(crate) fn read<T: Clone + Into<Sample>>(&self, labels: &Labels, samples: &[(i64, Option<T>)]) -> Series {
        let mut series = Series::new(labels.clone(), Vec::new());
        let samples = &samples[..samples.partition_point(|sample| sample.0 <= self.selector.end)];
        let samples = &samples[samples.partition_point(|sample| sample.0 < self.selector.start)..];
        let Some(latest) = &self.latest else {
            series.points.reserve_exact(samples.len());
            for (time, value) in samples {
                if let Some(value) = value {
                    series.push(*time, value.clone().into());
                }
            }
            return series;
        };
        let (Some(first), Some(last)) = (samples.first(), samples.last()) else { return series };
        let grid = latest.shift.steps_within(latest.grid, first.0, last.0 + latest.lookback);
        let mut seen = 0;
        series.points.reserve_exact(grid.len);
        for step in grid.times() {
            let now = latest.shift.apply(step);
            seen += samples[seen..].iter().take_while(|sample| sample.0 <= now).count();
            if let Some(&(time, Some(ref value))) = samples[..seen].last()
                && time > now - latest.lookback
            {
                series.push(
                    step,
                    if latest.is_timestamp { Sample::Float(time as f64 / 1000.0) } else { value.clone().into() },
                );
            }
        }
        series
    }
}
