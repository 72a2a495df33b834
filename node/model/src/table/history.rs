//! A table's earlier versions. Logs, snapshots and repeated requests may have rows of any of them.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Column, Distribution, Table, is_default};
use crate::column::ColumnType;
use crate::ids::{ColumnId, SchemaVersion};

/// What is needed to restore a table's earlier versions, and the change that may become the next one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// Oldest first. A version that is not listed added one column at the end.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) revisions: Vec<Revision>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub pending: Option<Box<PendingChange>>,
    /// The columns that are only there for a rollback.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) retained: Vec<Retained>,
    /// See [`Table::stored_version`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) provisional_after: Option<SchemaVersion>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Retained {
    pub column: ColumnId,
    /// The column whose values it has. That is itself if it was dropped.
    pub original: ColumnId,
}

/// A version that changed or dropped a column.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Revision {
    pub version: SchemaVersion,
    pub position: usize,
    /// The column in the previous version, with its id.
    pub before: Column,
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_dropped: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub conversion: Conversion,
}

/// How a column's values get its new type.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Conversion {
    #[default]
    Cast,
    /// A cast that must not round any value.
    Exact,
    /// A cast of this expression over the previous version's columns.
    Using(String),
}

impl Conversion {
    pub(crate) fn using(&self) -> Option<&str> {
        if let Self::Using(expression) = self { Some(expression) } else { None }
    }
}

/// A change that rows may violate. While a gateway checks the stored rows, partitions' leaders check the new ones, and
/// abort the change before they accept a row that violates it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PendingChange {
    pub id: Uuid,
    pub column: String,
    pub change: ColumnChange,
    /// When its statement times out, in microseconds since the Unix epoch. Leaders abort it after that.
    pub expires: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ColumnChange {
    Rename {
        to: String,
    },
    Drop,
    SetType {
        kind: ColumnType,
        conversion: Conversion,
    },
    /// See [`Column::default`] and [`Column::default_expression`].
    SetDefault {
        literal: Option<String>,
        expression: Option<String>,
    },
    SetNullable {
        nullable: bool,
    },
}

/// The difference between a version and the previous one.
pub(super) enum Step<'a> {
    Add(Column),
    Drop(usize),
    Change { revision: &'a Revision, after: Column },
}

impl Table {
    /// The table as it was at `version`, or as it is if `version` is newer. It has only the history of its columns.
    pub fn at(&self, version: SchemaVersion) -> Table {
        self.rewind(version).0
    }

    /// Marks a version that would follow `stored`, if a transaction ended in a certain way.
    pub(crate) fn provisional(mut self, stored: SchemaVersion) -> Self {
        self.history.provisional_after = (self.version > stored).then_some(stored);
        self
    }

    pub fn is_provisional(&self) -> bool {
        self.history.provisional_after.is_some()
    }

    /// The version in which rows are written. A provisional one is only read, since its number may come to mean another.
    pub fn stored_version(&self) -> SchemaVersion {
        self.history.provisional_after.unwrap_or(self.version)
    }

    pub fn width_at(&self, version: SchemaVersion) -> usize {
        let revisions = self.revisions_since(version);
        let added = (self.version.0.saturating_sub(version.0) as usize).saturating_sub(revisions.len());
        (self.columns.len() + revisions.iter().filter(|revision| revision.is_dropped).count()).saturating_sub(added)
    }

    /// Whether a column was changed or dropped after `version`. If not, that version has the first columns of this one.
    pub fn is_revised_since(&self, version: SchemaVersion) -> bool {
        !self.revisions_since(version).is_empty()
    }

    /// The last version that has changed or dropped a column, or 0.
    pub fn last_revised(&self) -> SchemaVersion {
        self.history.revisions.last().map_or(SchemaVersion(0), |revision| revision.version)
    }

    /// The default that the column at `position` was added with, which the rows before it have.
    pub fn initial_default(&self, position: usize) -> Option<&str> {
        let mut earlier = self.history.revisions.iter().map(|revision| &revision.before);
        earlier
            .find(|column| column.id == Some(self.column_id(position)))
            .or(self.columns.get(position))?
            .default
            .as_deref()
    }

    fn revisions_since(&self, version: SchemaVersion) -> &[Revision] {
        let revisions = &self.history.revisions;
        revisions.split_at(revisions.partition_point(|revision| revision.version <= version)).1
    }

    /// The table at `version`, and the steps that lead from there to this one.
    pub(super) fn rewind(&self, version: SchemaVersion) -> (Table, Vec<Step<'_>>) {
        let (mut table, mut steps) = (self.clone(), Vec::new());
        table.history = History { revisions: table.history.revisions, ..History::default() };
        if version >= self.version {
            return (table, steps);
        }
        let mut revisions = self.history.revisions.iter().rev().peekable();
        table.move_columns(|columns| {
            for undone in (version.0 + 1..=self.version.0).rev() {
                let step = match revisions.next_if(|revision| revision.version.0 == undone) {
                    None => columns.pop().map(Step::Add),
                    Some(revision) if revision.is_dropped => {
                        let position = revision.position.min(columns.len());
                        columns.insert(position, revision.before.clone());
                        Some(Step::Drop(position))
                    }
                    Some(revision) => columns.get_mut(revision.position).map(|column| Step::Change {
                        revision,
                        after: std::mem::replace(column, revision.before.clone()),
                    }),
                };
                let Some(step) = step else { break };
                steps.push(step);
            }
        });
        table.history.revisions.truncate(revisions.count());
        table.version = version;
        steps.reverse();
        (table, steps)
    }

    /// Makes the next version, with one more column. Ids of dropped columns are not reused.
    pub(crate) fn push_column(&mut self, column: Column) {
        let dropped = self.history.revisions.iter().filter(|revision| revision.is_dropped).count();
        let id = (dropped > 0).then_some(ColumnId((self.columns.len() + dropped) as u32));
        self.columns.push(Column { id, ..column });
        self.version.0 += 1;
    }

    /// Makes the next version, in which the column at `position` is replaced or dropped.
    pub(crate) fn revise(&mut self, position: usize, after: Option<Column>, conversion: Conversion) {
        let before = Column { id: Some(self.column_id(position)), comment: None, ..self.columns[position].clone() };
        self.version.0 += 1;
        let is_dropped = after.is_none();
        self.history.revisions.push(Revision { version: self.version, position, before, is_dropped, conversion });
        // It was checked against the old column.
        self.history.pending = None;
        match after {
            Some(after) => self.columns[position] = after,
            None => self.move_columns(|columns| drop(columns.remove(position))),
        }
    }

    /// Edits the list of columns so that each keeps its id, and the partition key its column.
    fn move_columns(&mut self, edit: impl FnOnce(&mut Vec<Column>)) {
        let key = self.key().map(|position| self.column_id(position));
        self.pin_column_ids();
        edit(&mut self.columns);
        for (position, column) in (0..).zip(&mut self.columns) {
            column.id.take_if(|id| id.0 == position);
        }
        if let Some(position) = key.and_then(|id| self.position_of(id)) {
            self.distribution = Distribution::Hash(position);
        }
    }
}
