//! Compares a table's version with the catalog.

use crate::ids::{SchemaVersion, TableId};
use crate::meta::Meta;

/// The status of one version of a table in a catalog.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TableStatus {
    /// It is the newest version, or the newest that is committed.
    Current,
    /// The table has a newer version.
    Altered,
    Dropped,
    /// The catalog is older than this version.
    Unknown,
}

impl Meta {
    /// The status of this version of the table in this catalog.
    pub fn table_status(&self, id: TableId, version: SchemaVersion) -> TableStatus {
        let is_committed = self.tables.get(&id).is_some_and(|table| table.version == version);
        match self.stored_table(id) {
            Some(table) if table.version == version || is_committed => TableStatus::Current,
            Some(table) if table.version > version => TableStatus::Altered,
            None if id < self.next_table => TableStatus::Dropped,
            _ => TableStatus::Unknown,
        }
    }
}
