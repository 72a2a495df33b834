//! A series, whose values are floats, native histograms or some of each.

use std::borrow::Cow;
use std::sync::Arc;

use crate::labels::Labels;
use crate::native::Histogram;

/// A time and a value.
pub(crate) type Point = (i64, f64);
pub(crate) type HistogramPoint = (i64, Arc<Histogram>);

#[derive(Clone, Debug, PartialEq)]
pub enum Sample {
    Float(f64),
    Histogram(Arc<Histogram>),
}

impl From<f64> for Sample {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

impl From<Histogram> for Sample {
    fn from(histogram: Histogram) -> Self {
        Self::Histogram(Arc::new(histogram))
    }
}

/// Both lists are sorted by time, and no time is in both. They are apart so that floats pay nothing for histograms.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    pub labels: Labels,
    pub points: Vec<(i64, f64)>,
    pub histograms: Vec<(i64, Arc<Histogram>)>,
}

impl Series {
    pub fn new(labels: Labels, points: Vec<(i64, f64)>) -> Self {
        Self { labels, points, histograms: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.points.is_empty() && self.histograms.is_empty()
    }

    #[inline]
    pub fn push(&mut self, time: i64, sample: Sample) {
        match sample {
            Sample::Float(value) => self.points.push((time, value)),
            Sample::Histogram(histogram) => self.histograms.push((time, histogram)),
        }
    }

    /// The points, with NaN in place of each histogram.
    pub(crate) fn timeline(&self) -> Cow<'_, [Point]> {
        let mut points = Cow::Borrowed(self.points.as_slice());
        if !self.histograms.is_empty() {
            points.to_mut().extend(self.histograms.iter().map(|point| (point.0, f64::NAN)));
            points.to_mut().sort_by_key(|point| point.0);
        }
        points
    }

    /// What a point of the timeline stands for.
    pub(crate) fn sample(&self, (time, value): Point) -> Sample {
        match self.histograms.binary_search_by_key(&time, |point| point.0) {
            Ok(index) => Sample::Histogram(Arc::clone(&self.histograms[index].1)),
            Err(_) => Sample::Float(value),
        }
    }

    /// What an operation on it costs, in points.
    pub(crate) fn work(&self) -> usize {
        self.points.len() + self.histograms.iter().map(|point| point.1.work()).sum::<usize>()
    }

    /// A histogram that several steps share counts for each, since any operation may copy it.
    pub(crate) fn histogram_bytes(&self) -> usize {
        self.histograms.iter().map(|point| size_of_val(point) + point.1.bytes()).sum()
    }
}
