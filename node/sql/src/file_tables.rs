//! The tables that stand for files in a resolved statement.

use std::ops::Range;

use raftduck_model::TableId;

/// Those of the other system tables are lower.
pub(crate) const IDS: Range<u32> = TableId::FIRST_RESERVED.0 + 84..u32::MAX;

pub fn is_file_table(table: TableId) -> bool {
    IDS.contains(&table.0)
}
