//! What a store needs to know to read a table's history.

use raftduck_model::Stamp;

use crate::visibility::{Span, Visibility};

/// The snapshot for a table that has a [`raftduck_model::time_travel::TimeTravel`], in place of the statement's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableSnapshot {
    pub visibility: Visibility,
    /// For changes: the transactions that have committed between their beginning and the snapshot.
    pub commits: Vec<CommittedSpan>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CommittedSpan {
    pub span: Span,
    /// That of the commit.
    pub stamp: Stamp,
}
