//! Which rows a snapshot has.

use raftduck_model::{PartitionId, Slot, Stamp, TableId};

/// A transaction's writes to one table of one partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Span {
    pub table: TableId,
    pub partition: PartitionId,
    pub slot: Slot,
    pub first: Stamp,
    pub last: Stamp,
}

impl Span {
    /// Whether the write with this `_idx` is one of them.
    pub fn has(&self, table: TableId, partition: PartitionId, row_index: u64) -> bool {
        let (stamp, slot) = Stamp::of_row(row_index);
        (self.table, self.partition, self.slot) == (table, partition, slot) && (self.first..=self.last).contains(&stamp)
    }
}

/// The writes that a statement sees. It has a row if it sees the write that inserted it, and none that deleted it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Visibility {
    pub stamp: Stamp,
    /// Writes up to `stamp` that were not committed by then.
    pub hidden: Vec<Span>,
    /// Those of the statement's own transaction.
    pub own: Vec<Span>,
    /// Whether it has all rows that may exist once the hidden writes are committed or undone.
    pub is_speculative: bool,
    /// Whether it is no snapshot, but has what is settled when the rows are read: see [`Self::as_applied`].
    pub is_stale: bool,
}

impl Visibility {
    /// Sees all that is applied.
    pub const ALL: Self = Self::at(Stamp::MAX);

    pub const fn at(stamp: Stamp) -> Self {
        Self { stamp, hidden: Vec::new(), own: Vec::new(), is_speculative: false, is_stale: false }
    }

    pub fn sees(&self, table: TableId, partition: PartitionId, row_index: u64) -> bool {
        let is_in = |spans: &[Span]| spans.iter().any(|span| span.has(table, partition, row_index));
        let (stamp, slot) = Stamp::of_row(row_index);
        let may_be_unsettled = self.is_stale && stamp >= Stamp::FIRST && slot != Slot::NONE;
        row_index <= self.stamp.last_row_index() && !is_in(&self.hidden) && !may_be_unsettled || is_in(&self.own)
    }

    /// Whether it sees all writes to a table up to this stamp.
    pub fn sees_all(&self, table: TableId, newest: Stamp) -> bool {
        newest <= self.stamp && self.hidden.iter().all(|span| span.table != table)
    }

    /// It sees all writes to the table up to this stamp.
    pub fn settled(&self, table: TableId) -> Stamp {
        let hidden = self.hidden.iter().filter(|span| span.table == table);
        hidden.map(|span| span.first.previous()).fold(self.stamp, Stamp::min)
    }
}
