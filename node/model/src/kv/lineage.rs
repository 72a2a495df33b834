//! The splits that a partition comes from.

use super::{KeyValues, LEDGER, VersionedValue};
use crate::ids::LogIndex;

/// The cuts in a partition's log, and in its ancestors' before it began: each split's number with its entry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Lineage(pub(crate) Vec<(u32, LogIndex)>);

impl Lineage {
    /// It is among the ledger's keys, which no backup has and nobody watches.
    pub const KEY: &'static [u8] = &[LEDGER[0], LEDGER[1], b's'];

    /// From the value of [`Self::KEY`].
    pub fn decode(stored: Option<VersionedValue>) -> Self {
        Self(stored.and_then(|stored| postcard::from_bytes(&stored.value).ok()).unwrap_or_default())
    }

    /// See [`crate::Partitioning::generation`].
    pub fn generation(&self) -> u32 {
        self.0.last().map_or(0, |(number, _)| *number)
    }

    /// The entry from which on the map after so many splits is wrong for the partition.
    pub fn cut_after(&self, splits: u32) -> Option<LogIndex> {
        self.0.iter().find(|(number, _)| *number > splits).map(|(_, index)| *index)
    }
}

impl KeyValues {
    pub fn lineage(&self) -> Lineage {
        Lineage::decode(self.get(Lineage::KEY).cloned())
    }
}
