//! Before a partition's cut, the rows that will move already get the child's number in `_part`: see `divide`. Until then,
//! that number is an alias of the parent's.

use std::collections::BTreeMap;

use raftduck_model::PartitionId;

use super::padding;
use crate::scan::Scan;

/// The child of each partition that has such rows.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Aliases(pub BTreeMap<PartitionId, PartitionId>);

impl Aliases {
    /// The numbers that a partition's rows have.
    pub(crate) fn labels(&self, part: PartitionId) -> impl Iterator<Item = PartitionId> + use<> {
        std::iter::once(part).chain(self.0.get(&part).copied())
    }

    /// The partition of the rows with this number.
    pub(crate) fn owner(&self, label: PartitionId) -> PartitionId {
        self.0.iter().find(|(_, child)| **child == label).map_or(label, |(parent, _)| *parent)
    }

    /// The same in SQL.
    pub(crate) fn owner_sql(&self, label: &str) -> String {
        let cases: String =
            self.0.iter().map(|(parent, child)| format!(" WHEN {child} THEN {parent}::UINTEGER")).collect();
        if cases.is_empty() { label.to_owned() } else { format!("CASE {label}{cases} ELSE {label} END") }
    }

    /// The condition for a partition's rows and their padding.
    pub(crate) fn rows_of(&self, part: PartitionId) -> String {
        self.rows_of_all([part])
    }

    pub(crate) fn rows_of_all(&self, parts: impl IntoIterator<Item = PartitionId>) -> String {
        let labels = parts.into_iter().flat_map(|part| self.labels(part));
        let labels = Vec::from_iter(labels.map(|label| format!("{label}, {}", padding::partition_of(label))));
        format!("_part IN ({})", labels.join(", "))
    }

    /// Shows rows under their partitions.
    pub(crate) fn resolve(&self, rows: Scan) -> Scan {
        if self.0.is_empty() {
            return rows;
        }
        rows.project(format!(
            "{} AS _part, COLUMNS('^(_idx|_ord|_del|c[0-9]+(:(?s).*)?)$'), rowid",
            self.owner_sql("_part")
        ))
    }
}
