//! A table's earlier versions.

use serde::{Deserialize, Serialize};

use super::Table;
use crate::ids::SchemaVersion;

/// What is needed to restore a table's earlier versions. Versions that only added a column need nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct History {}

impl Table {
    /// The table as it was at `version`. Every version after the first added one column at the end, so a later
    /// definition includes the earlier ones. If `version` is newer than this definition, returns this one.
    pub fn at(&self, version: SchemaVersion) -> Table {
        let mut table = Table { version: version.min(self.version), ..self.clone() };
        table.columns.truncate(self.width_at(version));
        table
    }

    pub fn width_at(&self, version: SchemaVersion) -> usize {
        let later = self.version.0.saturating_sub(version.0) as usize;
        self.columns.len().saturating_sub(later)
    }
}
