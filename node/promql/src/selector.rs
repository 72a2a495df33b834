//! Which samples a query reads, and how an instant selector picks one for each step.

use crate::answer::Point;
use crate::grid::{Grid, Shift};
use crate::labels::Labels;
use crate::matcher::Matcher;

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
    pub(crate) fn read(&self, samples: &[(i64, Option<f64>)]) -> Vec<Point> {
        let samples = &samples[..samples.partition_point(|&(time, _)| time <= self.selector.end)];
        let samples = &samples[samples.partition_point(|&(time, _)| time < self.selector.start)..];
        let Some(latest) = &self.latest else {
            let mut points = Vec::with_capacity(samples.len());
            points.extend(samples.iter().filter_map(|&(time, value)| Some((time, value?))));
            return points;
        };
        let (Some(first), Some(last)) = (samples.first(), samples.last()) else { return Vec::new() };
        let grid = latest.shift.steps_within(latest.grid, first.0, last.0 + latest.lookback);
        let (mut points, mut seen) = (Vec::with_capacity(grid.len), 0);
        for step in grid.times() {
            let now = latest.shift.apply(step);
            seen += samples[seen..].iter().take_while(|&&(time, _)| time <= now).count();
            if let Some(&(time, Some(value))) = samples[..seen].last()
                && time > now - latest.lookback
            {
                points.push((step, if latest.is_timestamp { time as f64 / 1000.0 } else { value }));
            }
        }
        points
    }
}
