//! Changes of a table that can be taken back.
//!
//! Stores migrate a table for good, also for a transaction that is open. So its changes destroy nothing: a dropped column
//! only gets another name, and one that gets another type is copied first. The commit drops these *retained* columns. A
//! rollback makes further versions, which lead back to the earlier columns.

use super::alter::TableChange;
use crate::ident::quote;
use crate::reply::MetaError;
use crate::table::{Column, ColumnChange, Conversion, History, Retained, Table};

/// Precedes the version in the name of a retained column.
const RETAINED_IN: &str = " (retained in version ";

impl Table {
    /// Whether the rows of an `earlier` version now have other values under this name: it has passed to another column,
    /// or a conversion was committed.
    pub fn has_replaced_column(&self, earlier: &Self, name: &str) -> bool {
        let Some(((position, new), (old_position, old))) = self.column(name).zip(earlier.column(name)) else {
            return false;
        };
        let id = self.column_id(position);
        let revisions = self.history.revisions.iter().rev().take_while(|it| it.version > earlier.version);
        // A rollback converts from a retained copy, which undoes all conversions since that was made.
        let mut undone_after = u32::MAX;
        for revision in revisions.filter(|it| it.before.id == Some(id)) {
            let Some(sql) = revision.conversion.using().filter(|_| revision.version.0 <= undone_after) else {
                continue;
            };
            match sql.rsplit_once(RETAINED_IN).and_then(|(_, rest)| rest.strip_suffix(")\"")?.parse().ok()) {
                Some(version) => undone_after = version,
                None => return true,
            }
        }
        id != earlier.column_id(old_position) || new.kind != old.kind
    }

    /// Like [`Self::altered`], for a table that may have retained columns.
    pub(crate) fn altered_reversibly(mut self, change: TableChange) -> Result<Self, MetaError> {
        let before = self.without_retained();
        let after = before.clone().altered(change.clone())?;
        let pending = before.history.pending.map(|pending| (pending.column, pending.change));
        let column_change = match change {
            TableChange::AddColumn { .. }
            | TableChange::SetOptions(_)
            | TableChange::AddConstraint(_)
            | TableChange::DropConstraint { .. }
            | TableChange::DropCheck { .. }
            | TableChange::Declare { .. } => return self.altered(change),
            TableChange::AlterColumn { column, change } => Some((column, change)),
            TableChange::Commit { .. } => pending,
            TableChange::Expect { .. } | TableChange::Prepare(_) | TableChange::Abort { .. } => None,
        };
        self.history.pending = after.history.pending;
        let Some((name, change)) = column_change.filter(|_| after.version > before.version) else { return Ok(self) };
        let (position, column) = self.require_column(&name)?;
        let (original, id) = (self.column_id(position), column.id);
        let retained = Column::new(format!("{name:.40}{RETAINED_IN}{})", self.version.0), column.kind.clone());
        match change {
            ColumnChange::Drop => {
                self.follow_column(position, None)?;
                self.revise(position, Some(Column { id, ..retained }), Conversion::Cast);
                self.history.retained.push(Retained { column: original, original });
                return Ok(self);
            }
            ColumnChange::SetType { .. } => {
                self.push_column(retained);
                let last = self.columns.len() - 1;
                self.revise(last, self.columns.last().cloned(), Conversion::Using(quote(&name).into_owned()));
                self.history.retained.push(Retained { column: self.column_id(last), original });
            }
            ColumnChange::Rename { .. } | ColumnChange::SetDefault { .. } | ColumnChange::SetNullable { .. } => {}
        }
        self.with_change(&name, change)
    }

    /// The version that a commit makes.
    pub(crate) fn without_retained(&self) -> Self {
        let mut table = self.clone();
        for retained in std::mem::take(&mut table.history.retained) {
            if let Some(position) = table.position_of(retained.column) {
                table.revise(position, None, Conversion::Cast);
            }
        }
        table.history.pending.clone_from(&self.history.pending);
        table
    }

    /// The version that a rollback makes. It is like `earlier`, from which only reversible changes have led here.
    pub(crate) fn restored_to(&self, earlier: &Self) -> Self {
        let (mut table, width) = (self.clone(), earlier.columns.len());
        for (position, column) in earlier.columns.iter().enumerate() {
            let copies = self.history.retained.iter().filter(|retained| retained.original == self.column_id(position));
            if let Some(copy) = copies.filter_map(|retained| self.position_of(retained.column)).find(|at| *at >= width)
            {
                let restored = Column { kind: column.kind.clone(), ..self.columns[position].clone() };
                table.revise(position, Some(restored), Conversion::Using(quote(&self.columns[copy].name).into_owned()));
            }
        }
        for position in (width..self.columns.len()).rev() {
            table.revise(position, None, Conversion::Cast);
        }
        for (position, column) in earlier.columns.iter().enumerate() {
            if (Column { comment: column.comment.clone(), ..table.columns[position].clone() }) != *column {
                table.revise(position, Some(column.clone()), Conversion::Cast);
            }
        }
        let history = History { revisions: table.history.revisions, pending: None, ..earlier.history.clone() };
        Self { version: table.version, history, ..earlier.clone() }
    }
}
