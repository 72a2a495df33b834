//! The commands that change the catalog. Those of levels 1 to 7 are batches of one operation, in other words.

use crate::catalog::{CatalogOp, Definition, ObjectKind, QualifiedName, Sequence, TableChange, View};
use crate::feature::Feature;
use crate::ids::TableId;
use crate::meta::{Meta, MetaCommand, MetaError, MetaReply};
use crate::stamp::Stamp;
use crate::table::{HISTORY_OPTION, Table};
use crate::table_options::MOVE_OPTIONS;

impl MetaCommand {
    /// Its operations. None if it is no change of the catalog.
    pub fn into_ops(self) -> Option<Vec<CatalogOp>> {
        let kind = ObjectKind::Table;
        let op = match self {
            Self::ChangeCatalog { ops } => return Some(ops),
            Self::CreateTable { name, columns, key, if_not_exists } => {
                let table = Box::new(Table { name, columns, distribution: key.into(), ..Table::default() });
                CatalogOp::CreateTable { table, if_not_exists }
            }
            Self::DropTable { name, if_exists } => {
                CatalogOp::Drop { kind, name: QualifiedName::main(name), if_exists, keep_until: None }
            }
            Self::AddColumn { table, column, if_not_exists } => CatalogOp::AlterTable {
                table: QualifiedName::main(table),
                change: TableChange::AddColumn { column, if_not_exists },
            },
            Self::RenameTable { table, to } => CatalogOp::Rename { kind, name: QualifiedName::main(table), to },
            _ => return None,
        };
        Some(vec![op])
    }
}

/// What the operation needs beyond [`Feature::Catalog`].
fn later_feature(op: &CatalogOp) -> Option<Feature> {
    use TableChange::{AddConstraint, Declare, DropCheck, DropConstraint, SetOptions};
    match op {
        _ if op.names_data_role() => Some(Feature::DataRoles),
        CatalogOp::SetInvoker { .. } => Some(Feature::ViewOptions),
        CatalogOp::Create { definition: Definition::View(view), .. } if view.is_joined_rollup() => {
            Some(Feature::JoinedRollups)
        }
        CatalogOp::CreateTable { table, .. } => table.feature().filter(|it| it.level() > Feature::Catalog.level()),
        CatalogOp::AlterTable { change: SetOptions(changes), .. }
            if MOVE_OPTIONS.iter().any(|name| changes.contains_key(*name)) =>
        {
            Some(Feature::Tiering)
        }
        CatalogOp::AlterTable { change: SetOptions(changes), .. } => {
            changes.contains_key(HISTORY_OPTION).then_some(Feature::Transactions)
        }
        CatalogOp::AlterTable {
            change: AddConstraint(_) | DropConstraint { .. } | DropCheck { .. } | Declare { .. },
            ..
        }
        | CatalogOp::Create { definition: Definition::Sequence(Sequence { awaits_owner: true, .. }), .. }
        | CatalogOp::AlterSequence { .. } => Some(Feature::Declarations),
        CatalogOp::Create { definition: Definition::View(View { is_invoker: true, .. }), .. }
        | CatalogOp::ActAs { .. }
        | CatalogOp::Access { .. } => Some(Feature::AccessControl),
        _ => None,
    }
}

impl Meta {
    /// The command for a batch, in a form that all of the cluster's stores know.
    ///
    /// # Errors
    /// If the cluster's level has none.
    pub fn command(&self, ops: Vec<CatalogOp>) -> Result<MetaCommand, MetaError> {
        // Replicas of the meta group that run an older release would not apply it as the others do.
        ops.iter().filter_map(later_feature).try_for_each(|feature| self.require(feature))?;
        match self.require(Feature::Catalog) {
            Ok(()) => Ok(MetaCommand::ChangeCatalog { ops }),
            Err(error) => <[CatalogOp; 1]>::try_from(ops).ok().and_then(|[op]| self.legacy_command(op)).ok_or(error),
        }
    }

    fn legacy_command(&self, op: CatalogOp) -> Option<MetaCommand> {
        let in_main = |name: QualifiedName| name.schema.is_main().then_some(name.name);
        Some(match op {
            CatalogOp::CreateTable { table, if_not_exists } if table.feature().is_none() => {
                let Table { name, columns, distribution, .. } = *table;
                MetaCommand::CreateTable { name, columns, key: distribution.into(), if_not_exists }
            }
            CatalogOp::AlterTable { table, change: TableChange::AddColumn { column, if_not_exists } }
                if (Table { columns: vec![column.clone()], ..Table::default() }).feature().is_none() =>
            {
                MetaCommand::AddColumn { table: in_main(table)?, column, if_not_exists }
            }
            CatalogOp::Drop { kind: ObjectKind::Table, name, if_exists, .. } => {
                MetaCommand::DropTable { name: in_main(name)?, if_exists }
            }
            CatalogOp::Rename { kind: ObjectKind::Table, name, to } if self.has(Feature::RenameTable) => {
                MetaCommand::RenameTable { table: in_main(name)?, to }
            }
            _ => return None,
        })
    }

    /// Applies a change of the catalog. Also returns the last table that it concerned, which may be dropped.
    pub(super) fn change_catalog(
        &mut self,
        command: MetaCommand,
        at: Option<Stamp>,
    ) -> Result<(MetaReply, Option<TableId>), MetaError> {
        if matches!(command, MetaCommand::CreateTable { .. } | MetaCommand::ChangeCatalog { .. }) {
            self.cluster.ok_or(MetaError::NotBootstrapped)?;
        }
        if matches!(command, MetaCommand::ChangeCatalog { .. }) {
            self.require(Feature::Catalog)?;
        }
        let (first_new, before) = (self.catalog.next_table, self.before(&command));
        let applied = match command {
            MetaCommand::ChangeDraft { txn, begun, action } => self.change_draft(txn, begun, action)?,
            command => {
                let ops = command.into_ops();
                self.change_committed(
                    ops.ok_or_else(|| MetaError::invalid("only changes of the catalog have a number"))?,
                )?
            }
        };
        self.catalog_version += u64::from(applied.is_changed);
        if let Some(before) = before.filter(|_| applied.is_changed) {
            self.record_dates(before, at);
        }
        let is_new_and_replicated = |table: &Table| table.id >= first_new && table.is_replicated();
        if self.everywhere.is_none() && self.stored_tables().any(is_new_and_replicated) {
            self.create_replicated_partition();
        }
        let table = applied.table.and_then(|id| self.stored_table(id)).map(Table::without_retained);
        Ok((table.map_or(MetaReply::Done, |table| MetaReply::Table { table }), applied.table))
    }
}
