//! The records of moved rows. They are in postcard's encoding, so the order of their fields is fixed.

use std::ops::RangeInclusive;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Positions;
use crate::bounds::Bounds;
use crate::ids::{LogIndex, SchemaVersion, TableId};
use crate::kv::{Change, VersionedValue};
use crate::partitioning::Split;

/// Never used twice.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct FileName {
    /// The table's `move_to` when the file was written.
    pub location: String,
    /// Within that. It begins with [`super::folder`].
    pub path: String,
}

impl FileName {
    pub(super) fn encode(&self) -> Bytes {
        encode(self)
    }

    /// From the value of [`super::UPLOAD`].
    pub fn decode(stored: &VersionedValue) -> Option<Self> {
        postcard::from_bytes(&stored.value).ok()
    }
}

/// Some of a file's bytes, with their XXH3 hash.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Chunk {
    pub offset: u64,
    pub length: u64,
    pub hash: u64,
}

/// A Parquet file with the columns `_idx` and `_ord`, and then those of a version of its table. It never changes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct File {
    pub name: FileName,
    pub table: TableId,
    /// The partition's log has announced it before.
    pub version: SchemaVersion,
    pub rows: u32,
    pub bytes: u64,
    /// About how much memory its rows take.
    pub unpacked_bytes: u64,
    /// It has the hashes of all other chunks.
    pub footer: Chunk,
    /// The lowest and the highest `_idx`.
    pub indexes: (u64, u64),
    /// Those of a few of the table's columns, by their positions.
    pub bounds: Vec<(u32, Bounds)>,
}

/// The rows of a file that a partition has in a range of `_idx`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Slice {
    pub file: File,
    pub first: u64,
    pub last: u64,
    pub rows: u32,
    /// After a split, `rows` is an estimate.
    pub is_counted: bool,
    /// Each split since the file was written: its [`Split::bit`], and whether the rows are those that it moves.
    pub halves: Vec<(u8, bool)>,
    /// The rows that have returned to the stores, and since when there are any, in microseconds since the Unix epoch.
    pub recalled: Positions,
    pub recalled_since: Option<u64>,
    /// The `_del` of all its rows.
    pub deleted_by: Option<u64>,
    /// That of its key.
    #[serde(skip)]
    pub revision: LogIndex,
}

impl Slice {
    pub fn whole(file: File) -> Self {
        Self { first: file.indexes.0, last: file.indexes.1, rows: file.rows, is_counted: true, file, ..Self::default() }
    }

    pub fn indexes(&self) -> RangeInclusive<u64> {
        self.first..=self.last
    }

    /// Whether a row with this hash of its partition key is in the slice's partition.
    pub fn has_hash(&self, hash: u64) -> bool {
        self.halves.iter().all(|(bit, moves)| Split::moves_by(*bit, hash) == *moves)
    }

    /// Its part of so much that the whole file has.
    pub fn share(&self, total: u64) -> u64 {
        (u128::from(total) * u128::from(self.rows)).checked_div(self.file.rows.into()).unwrap_or_default() as u64
    }

    /// Without the rows at these positions of the file, which it has.
    pub fn without(&self, positions: &[u32], now: u64) -> Self {
        let rows = self.rows.saturating_sub(positions.len() as u32);
        Self {
            rows,
            recalled: self.recalled.with(positions),
            recalled_since: self.recalled_since.or(Some(now)),
            ..self.clone()
        }
    }

    /// What the parent or the child has after a split.
    pub(crate) fn half(&self, split: Split, is_child: bool) -> Self {
        let halves = self.halves.iter().copied().chain([(split.bit, is_child)]).collect();
        Self { halves, rows: self.rows.div_ceil(2), is_counted: false, ..self.clone() }
    }

    pub fn decode(stored: &VersionedValue) -> Option<Self> {
        Some(Self { revision: stored.revision, ..postcard::from_bytes(&stored.value).ok()? })
    }

    pub fn key(&self) -> Bytes {
        let Self { file, first, .. } = self;
        [&super::prefix(file.table)[..], &first.to_be_bytes(), &file.footer.hash.to_be_bytes()].concat().into()
    }

    pub(crate) fn change(&self) -> Change {
        Change { key: self.key(), value: Some(encode(self)) }
    }

    pub(super) fn removal(&self) -> Change {
        Change { key: self.key(), value: None }
    }
}

fn encode(record: &impl Serialize) -> Bytes {
    // Records have nothing that postcard cannot express. They stay in memory, so none may have spare capacity.
    postcard::to_allocvec(record).unwrap_or_default().into_boxed_slice().into()
}
