//! What a leader needs of a store to move rows to files and back.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use raftduck_model::tier::{File, FileName, OldRows, Slice, Slices};
use raftduck_model::{PartitionId, RowIds, Table, TableId};

/// The files of a store's rows. An error is a whole message for people.
pub trait Tier: Send + Sync {
    /// As they are applied.
    fn slices(&self, partition: PartitionId, table: TableId) -> Slices;

    /// No applied write of an open transaction to the table has an `_idx` up to this one. None if the partition does not
    /// have the table.
    fn settled(&self, partition: PartitionId, table: TableId) -> Option<u64>;

    fn sizes(&self) -> FileSizes;

    /// Whether the volume would soon be full if old rows came faster than they leave.
    fn is_crowded(&self) -> bool;

    fn pauses(&self) -> MovePauses;

    /// Their number, up to `most`.
    fn count<'a>(&'a self, old: &'a OldRows, most: u64) -> TierOutcome<'a, u64>;

    /// Makes a file of at most `most` of them. None if there are none.
    fn encode_old<'a>(&'a self, old: &'a OldRows, most: u64, name: FileName) -> TierOutcome<'a, Option<NewFile>>;

    /// The same for all rows of some slices, in this version of their table.
    fn encode_slices<'a>(
        &'a self,
        partition: PartitionId,
        table: &'a Table,
        slices: Slices,
        name: FileName,
    ) -> TierOutcome<'a, Option<NewFile>>;

    /// Returns once the file is durable.
    fn upload<'a>(&'a self, name: &'a FileName, content: Bytes) -> TierOutcome<'a, ()>;

    /// The position in the file, the `_idx` and the `_ord` of each of a slice's rows, in order.
    fn ids<'a>(&'a self, slice: &'a Slice) -> TierOutcome<'a, Vec<(u32, (u64, u32))>>;

    /// The rows at these positions for [`raftduck_model::tier::TierChange::recalled`], in pieces that each fit an entry, with their numbers.
    fn read<'a>(&'a self, slice: &'a Slice, positions: &'a [u32]) -> TierOutcome<'a, Vec<(usize, Bytes)>>;
}

pub type TierOutcome<'a, T> = BoxFuture<'a, Result<T, String>>;

/// The most that a file has.
#[derive(Clone, Copy, Debug)]
pub struct FileSizes {
    pub rows: u64,
    pub unpacked_bytes: u64,
}

/// How long a leader waits.
#[derive(Clone, Copy, Debug)]
pub struct MovePauses {
    /// The least time between two searches for old rows.
    pub search: Duration,
    /// The most until too few rows for a full file move. It is no shorter.
    pub remainder: Duration,
}

/// One that is not uploaded yet.
pub struct NewFile {
    pub file: File,
    pub ids: RowIds,
    pub content: Bytes,
}
