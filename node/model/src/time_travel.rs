//! Reads of a table's history: its rows at an earlier time, or its changes since then.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::column::ColumnType;
use crate::hash::body_digest;
use crate::ids::{ClusterId, TableId};
use crate::stamp::Stamp;

pub const CHANGE_TYPE: &str = "_change_type";
pub const COMMIT_TIMESTAMP: &str = "_commit_timestamp";
pub const POSITION: &str = "_position";
/// The columns that follow a table's own in its changes.
pub const CHANGE_COLUMNS: [(&str, ColumnType); 3] =
    [(CHANGE_TYPE, ColumnType::Varchar), (COMMIT_TIMESTAMP, ColumnType::TimestampTz), (POSITION, ColumnType::Varchar)];

/// Marks a definition that a statement has made of a table, under another name and id. No catalog stores one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TimeTravel {
    pub source: TableId,
    pub rows: PastRows,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PastRows {
    At(Stamp),
    /// The changes up to the statement's snapshot. Without `after`, each row of the snapshot counts as inserted.
    Changes {
        after: Option<Stamp>,
        origin: Origin,
    },
}

impl PastRows {
    /// The stamp to which the table's history has to reach back.
    pub fn since(self) -> Option<Stamp> {
        match self {
            Self::At(stamp) => Some(stamp),
            Self::Changes { after, .. } => after,
        }
    }
}

/// A digest of the cluster, the timeline and the table in which a position has a meaning.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Origin(u32);

impl Origin {
    pub(crate) fn of(cluster: Option<ClusterId>, timeline: u64, table: TableId) -> Self {
        let cluster = cluster.map(|cluster| cluster.0).unwrap_or_default();
        Self(body_digest(format!("{cluster} {timeline} {}", table.0).as_bytes()).0 as u32)
    }

    /// The SQL for the text of a position, given that for its stamp.
    pub fn position_sql(self, stamp: &str) -> String {
        format!("printf('%0{STAMP_DIGITS}x-{:08x}', {stamp})", self.0)
    }
}

/// The place in a table's changes after all that have committed up to a stamp. Texts sort as the stamps do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    pub stamp: Stamp,
    pub origin: Origin,
}

const STAMP_DIGITS: usize = 13;

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0STAMP_DIGITS$x}-{:08x}", self.stamp.0, self.origin.0)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("'{0:.40}' is no position: take one from the column {POSITION} of a table's changes")]
pub struct NoPosition(String);

impl FromStr for Position {
    type Err = NoPosition;

    fn from_str(text: &str) -> Result<Self, NoPosition> {
        let read = || {
            let (stamp, origin) = text.split_once('-')?;
            let (stamp, origin) = (u64::from_str_radix(stamp, 16).ok()?, u32::from_str_radix(origin, 16).ok()?);
            Some(Self { stamp: Stamp(stamp), origin: Origin(origin) })
        };
        let is_whole = |position: &Self| position.stamp < Stamp::MAX && position.to_string() == text;
        read().filter(is_whole).ok_or_else(|| NoPosition(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::ReplicaId;
    use crate::meta::{Meta, Recovery};

    /// Clients store positions.
    #[test]
    fn a_position_has_this_text() {
        let position = Position { stamp: Stamp(0x6638_0000_00ab), origin: Meta::default().origin(TableId(7)) };
        assert_eq!(position.to_string(), "06638000000ab-9709dd42");
        assert_eq!(position.to_string().parse(), Ok(position));
        for text in ["", "7", "6638000000ab-00000001", "+6638000000ab-00000001", "fffffffffffff-00000001"] {
            assert!(text.parse::<Position>().is_err(), "{text}");
        }
    }

    #[test]
    fn each_table_and_timeline_has_its_own_origin() {
        let meta = Meta::default();
        let recovered = Meta { next_replica: ReplicaId(Recovery::ID_GAP.into()), ..Meta::default() };
        assert_ne!(meta.origin(TableId(1)), meta.origin(TableId(2)));
        assert_ne!(meta.origin(TableId(1)), recovered.origin(TableId(1)));
    }
}
