//! The operations that change a catalog. Their JSON is in the meta group's log.

use serde::{Deserialize, Serialize};

use super::alter::TableChange;
use super::materialization::History;
use super::object::{Definition, ObjectKind};
use super::sequence::Sequence;
use crate::access::{AccessOp, is_data_role};
use crate::ids::{SchemaVersion, TableId};
use crate::name::{QualifiedName, SchemaName};
use crate::table::Table;

/// One step of a batch. Times are in microseconds since the Unix epoch, by the proposer's clock.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum CatalogOp {
    /// The catalog assigns the table's id and version.
    CreateTable {
        table: Box<Table>,
        if_not_exists: bool,
    },
    AlterTable {
        table: QualifiedName,
        change: TableChange,
    },
    /// Fails the batch unless this is the table's newest version.
    Expect {
        table: TableId,
        version: SchemaVersion,
    },
    /// Changes nothing, but a draft then holds the table. From level 9 on.
    Lock {
        table: QualifiedName,
    },
    Create {
        name: QualifiedName,
        definition: Definition,
        if_not_exists: bool,
    },
    /// Replaces a sequence's definition. Its next value stays unless it `restarts`.
    AlterSequence {
        name: QualifiedName,
        sequence: Sequence,
        restarts: bool,
    },
    /// Sets [`super::View::is_invoker`]. From level 10 on.
    SetInvoker {
        view: QualifiedName,
        is_invoker: bool,
    },
    /// With `keep_until`, a table can be brought back until then.
    Drop {
        kind: ObjectKind,
        name: QualifiedName,
        if_exists: bool,
        keep_until: Option<u64>,
    },
    /// Renames an object within its schema.
    Rename {
        kind: ObjectKind,
        name: QualifiedName,
        to: String,
    },
    /// Moves a table to another name in any schema.
    MoveTable {
        table: QualifiedName,
        to: QualifiedName,
    },
    Comment {
        on: CommentTarget,
        comment: Option<String>,
    },
    /// Temporary schemas expire, and no others.
    CreateSchema {
        name: SchemaName,
        if_not_exists: bool,
        expires: Option<u64>,
    },
    DropSchema {
        name: SchemaName,
        if_exists: bool,
        cascade: bool,
        keep_until: Option<u64>,
    },
    /// Brings back the table that was last dropped under this name.
    Undrop {
        name: QualifiedName,
    },
    /// Extends the life of those of these temporary schemas that exist.
    Renew {
        schemas: Vec<SchemaName>,
        expires: u64,
    },
    /// Gives up these dropped tables, and everything that has expired.
    Purge {
        tables: Vec<TableId>,
        now: u64,
    },
    /// Fails the batch unless the materialized view with this key has the history `from`.
    SetHistory {
        key: String,
        from: History,
        to: History,
    },
    /// The batch's later operations are made with this role's rights, and it owns what they create. From level 9 on, like
    /// the next.
    ActAs {
        role: String,
    },
    Access {
        change: AccessOp,
    },
}

impl CatalogOp {
    /// The table whose columns, options or policies it changes.
    pub fn redefined_table(&self) -> Option<QualifiedName> {
        match self {
            Self::AlterTable {
                change: TableChange::Expect { .. } | TableChange::Prepare(_) | TableChange::Abort { .. },
                ..
            } => None,
            Self::AlterTable { table, .. } => Some(table.clone()),
            Self::Access { change: AccessOp::RowSecurity { on, .. } | AccessOp::SetPolicy { on, .. } } => {
                on.qualified_name()
            }
            _ => None,
        }
    }

    /// The table that no other transaction may have locked.
    pub fn locked_table(&self) -> Option<QualifiedName> {
        match self {
            Self::AlterTable { table, change: TableChange::Prepare(_) }
            | Self::Lock { table }
            | Self::MoveTable { table, .. }
            | Self::Drop { kind: ObjectKind::Table, name: table, .. }
            | Self::Rename { kind: ObjectKind::Table, name: table, .. } => Some(table.clone()),
            _ => self.redefined_table(),
        }
    }

    /// Whether it needs [`crate::Feature::DataRoles`].
    pub(crate) fn names_data_role(&self) -> bool {
        match self {
            Self::ActAs { role } => is_data_role(role),
            Self::Access { change } => change.names_data_role(),
            _ => false,
        }
    }

    /// Whether a permanent name may mean something else afterwards, or nothing.
    pub(super) fn vacates_name(&self) -> bool {
        match self {
            Self::Drop { name, .. } | Self::Rename { name, .. } | Self::MoveTable { table: name, .. } => {
                name.schema.is_permanent()
            }
            Self::DropSchema { name, .. } => name.is_permanent(),
            _ => false,
        }
    }
}

impl From<AccessOp> for CatalogOp {
    fn from(change: AccessOp) -> Self {
        Self::Access { change }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommentTarget {
    Schema(SchemaName),
    Object {
        kind: ObjectKind,
        name: QualifiedName,
    },
    /// A column of a table or view.
    Column {
        relation: QualifiedName,
        column: String,
    },
}
