//! Histograms that record nothing, in the place of the crate `base2histogram`.
//!
//! Openraft's alpha fills 16 histograms for each group, which can be read only with a feature that we do not compile.
//! They take 25 KiB for a group, and the first one makes the real crate compute 25 MiB of tables for all its scales:
//! more than the rest of an idle worker's heap. Openraft 0.10.2 has empty histograms of its own.

use std::fmt;
use std::marker::PhantomData;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    pub fn new() -> Self {
        Self(PhantomData)
    }

    pub fn record(&mut self, _value: u64) {}

    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("not recorded")
    }
}

#[derive(Default)]
pub struct AsciiChart;

impl AsciiChart {
    pub fn new() -> Self {
        Self
    }

    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
