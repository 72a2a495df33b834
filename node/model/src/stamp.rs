//! Stamps: one order for the writes of all partitions.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A hybrid logical time, in ticks since the Unix epoch. It grows with every write of a partition, and is close to the
/// time of day only if the stores' clocks are.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Stamp(pub u64);

/// Distinguishes the transactions that write to a partition at the same time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Slot(pub u16);

/// With shorter ticks, the ids of sorted rows would take more space.
const TICK_MICROS: u64 = 16;
const SLOT_BITS: u32 = 11;

impl Slot {
    /// That of a write which commits by itself.
    pub const NONE: Self = Self(0);
    pub const MAX: Self = Self((1 << SLOT_BITS) - 1);
}

impl Stamp {
    /// The lowest stamp of a write. Its rows come after all that have a log index as their `_idx`.
    pub const FIRST: Self = Self(1 << 37);
    /// Every `_idx` fits into a BIGINT.
    pub const MAX: Self = Self(u64::MAX >> (SLOT_BITS + 1));

    pub fn at(unix_micros: u64) -> Self {
        Self(unix_micros / TICK_MICROS).min(Self::MAX)
    }

    pub fn unix_micros(self) -> u64 {
        self.0 * TICK_MICROS
    }

    pub fn plus(self, ticks: u64) -> Self {
        Self(self.0.saturating_add(ticks))
    }

    pub fn later_by(self, time: Duration) -> Self {
        self.plus(time.as_micros() as u64 / TICK_MICROS)
    }

    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// The hidden column `_idx` of the rows that a transaction writes with this stamp.
    pub fn row_index(self, slot: Slot) -> u64 {
        self.0 << SLOT_BITS | u64::from(slot.0)
    }

    /// The highest `_idx` of rows up to this stamp, including those from before stamps.
    pub fn last_row_index(self) -> u64 {
        self.max(Self::FIRST.previous()).row_index(Slot::MAX)
    }

    /// The reverse of [`Self::row_index`].
    pub fn of_row(index: u64) -> (Self, Slot) {
        (Self(index >> SLOT_BITS), Slot(index as u16 & Slot::MAX.0))
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
