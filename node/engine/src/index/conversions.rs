//! Which versions of a table gave a column other values. No other change of a column affects a filter: rows keep their
//! `_idx`, and physical columns their names.

use raftduck_model::ident::quote;
use raftduck_model::table::Projection;
use raftduck_model::{ColumnId, SchemaVersion, Table};

#[derive(Clone, Default)]
pub(super) struct Conversions {
    /// The last version that was looked at.
    until: SchemaVersion,
    found: Vec<(SchemaVersion, ColumnId)>,
}

impl Conversions {
    pub(super) fn covers(&self, table: &Table) -> bool {
        table.last_revised() <= self.until
    }

    /// Adds those of the table's later versions. This copies its definition several times for each.
    pub(super) fn extended(&self, table: &Table) -> Self {
        let (mut found, mut rest) = (self.found.clone(), table.clone());
        while rest.converts_since(self.until) {
            let after = rest.at(rest.last_revised());
            rest = after.at(SchemaVersion(after.version.0.saturating_sub(1)));
            if after.converts_since(rest.version) {
                // The SQL that rewrites the rows names each column that it leaves as it is.
                let names = Vec::from_iter(rest.columns.iter().map(|column| quote(&column.name).into_owned()));
                let rows = Projection { values: names.clone(), from: String::new() };
                let values = after.convert(rest.version, rows, &[]).values;
                let converted = (0..values.len()).filter(|place| values.get(*place) != names.get(*place));
                found.extend(converted.map(|place| (after.version, after.column_id(place))));
            }
        }
        Self { until: self.until.max(table.last_revised()), found }
    }

    /// The last version up to the table's that converted one of these columns, or 0.
    pub(super) fn last(&self, table: &Table, key: &[ColumnId]) -> SchemaVersion {
        let own = self.found.iter().filter(|(version, column)| *version <= table.version && key.contains(column));
        own.map(|(version, _)| *version).max().unwrap_or_default()
    }
}
