//! Which table a statement has to wait for, before it looks at anything.

use raftduck_model::catalog::{ObjectKind, ObjectName};

use super::{AccessStep, CatalogStatement, Commented, CopyStatement, ParsedStatement};

impl ParsedStatement {
    /// The table whose rows it writes beside other writers.
    pub fn written_table(&self) -> Option<&ObjectName> {
        match self.executed() {
            Self::InsertValues(head) | Self::InsertSelect(head) => Some(&head.table),
            Self::Copy(CopyStatement::From { table, .. }) => Some(table),
            Self::Change(head) if !head.is_truncate => Some(&head.table),
            _ => None,
        }
    }

    /// The table that it needs for itself, and whose definition decides what it does. Statements that only go by names
    /// wait when they change the catalog.
    pub fn locked_table(&self) -> Option<&ObjectName> {
        match self.executed() {
            Self::Change(head) if head.is_truncate => Some(&head.table),
            Self::AlterTable(head) => Some(&head.table),
            Self::AlterOptions { table, .. }
            | Self::Catalog(
                CatalogStatement::CreateIndex { table, .. }
                | CatalogStatement::Comment {
                    on: Commented::Column(table, _) | Commented::Object(ObjectKind::Table, table),
                    ..
                },
            ) => Some(table),
            Self::Access(statement) => statement.steps.iter().find_map(|step| match step {
                AccessStep::Policy { table, .. } | AccessStep::RowSecurity { table, .. } => Some(table),
                _ => None,
            }),
            _ => None,
        }
    }
}
