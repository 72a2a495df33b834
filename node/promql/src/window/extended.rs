//! `anchored` and `smoothed`, which give a range a point on each of its edges.

use crate::series::Point;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extension {
    /// An edge has the value of the last point before it.
    Anchored,
    /// An edge is on the line between the points around it.
    Smoothed,
}

impl Extension {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Anchored => "anchored",
            Self::Smoothed => "smoothed",
        }
    }

    /// The functions that take such a range.
    pub(crate) fn functions(self) -> &'static [&'static str] {
        match self {
            Self::Anchored => &["changes", "delta", "increase", "rate", "resets"],
            Self::Smoothed => &["delta", "increase", "rate"],
        }
    }

    /// Fills `extended` with the edges and the points between them, or with nothing if the series ends before `start`.
    pub(super) fn extend(self, points: &[Point], start: i64, end: i64, is_counter: bool, extended: &mut Vec<Point>) {
        extended.clear();
        if points.last().is_some_and(|last| last.0 > start) {
            extended.push((start, self.value_at(points, start, is_counter)));
            extended.extend(points.iter().filter(|point| start < point.0 && point.0 < end));
            extended.push((end, self.value_at(points, end, is_counter)));
        }
    }

    /// Before the first point and after the last, the value is that point's.
    pub(super) fn value_at(self, points: &[Point], time: i64, is_counter: bool) -> f64 {
        let (before, after) = points.split_at(points.partition_point(|point| point.0 <= time));
        match (before.last(), after.first()) {
            (Some(before), Some(after)) if self == Self::Smoothed && before.0 < time => {
                let from = if is_counter && after.1 < before.1 { 0.0 } else { before.1 };
                from + (after.1 - from) * (time - before.0) as f64 / (after.0 - before.0) as f64
            }
            (before, after) => before.or(after).map_or(f64::NAN, |point| point.1),
        }
    }
}
