//! The changes of a table that need a transaction which has locked it: those of several steps, and those whose rows only
//! a gateway can check.

use std::sync::Arc;

use raftduck_cluster::transaction::Transaction;
use raftduck_model::catalog::{CatalogOp, ObjectName, TableChange};
use raftduck_model::table::{ColumnChange, Constraint, ConstraintKind};
use raftduck_model::{Column, Distribution, Table};
use raftduck_query::{Execution, StatementError, StatementRequest};
use raftduck_sql::constraints::{self, Printer, without_history};
use raftduck_sql::head::{AlterAction, Alteration, ClauseKind, ConstraintClause, Identity};

use super::rebuild::Rebuild;
use super::{DONE, column_change, online};
use crate::ddl::views;
use crate::definition::{self, constraints::resolve};
use crate::{ddl, unique};

#[derive(Clone, Copy)]
pub(super) struct Locked<'a> {
    pub work: Execution<'a>,
    pub transaction: &'a Arc<Transaction>,
    pub name: &'a ObjectName,
}

/// The constraints for which the rows have to be checked again if the column changes.
pub(super) fn dependents(table: &Table, position: usize) -> Vec<Constraint> {
    let depends = |it: &Constraint| it.is_enforced() && it.columns.contains(&table.column_id(position));
    constraints::of(table).into_iter().filter(depends).collect()
}

/// The change that drops one of [`constraints::of`].
fn dropping(table: &Table, name: &str) -> TableChange {
    let place = constraints::of(table).iter().position(|constraint| constraint.name == name);
    match place.and_then(|place| table.checks.get(place)) {
        Some(expression) => TableChange::DropCheck { expression: expression.clone() },
        None => TableChange::DropConstraint { name: name.to_owned() },
    }
}

fn find(table: &Table, name: &str) -> Result<Constraint, StatementError> {
    let missing = || StatementError::of_class("42704", format!("table {:?} has no constraint {name:?}", table.name));
    constraints::of(table).into_iter().find(|it| it.name.eq_ignore_ascii_case(name)).ok_or_else(missing)
}

fn check_vacant(table: &Table, name: &str) -> Result<(), StatementError> {
    let Ok(taken) = find(table, name) else { return Ok(()) };
    let class = if taken.is_unique() { "42P07" } else { "42710" };
    Err(StatementError::of_class(class, format!("table {:?} already has a constraint {name:?}", table.name)))
}

impl Locked<'_> {
    fn table(self) -> Result<Table, StatementError> {
        let table = self.work.target(&self.work.control.view().meta, self.name)?.clone();
        self.work.authorize_definition(&table.qualified_name()).map(|()| table)
    }

    async fn change(self, mut ops: Vec<CatalogOp>, changes: Vec<TableChange>) -> Result<(), StatementError> {
        let table = self.table()?.qualified_name();
        ops.extend(changes.into_iter().map(|change| CatalogOp::AlterTable { table: table.clone(), change }));
        ddl::apply(self.work, ops, DONE).await.map(drop)
    }

    pub(super) async fn apply(self, alteration: &Alteration) -> Result<(), StatementError> {
        let table = &self.table()?;
        match alteration {
            Alteration::Column(name, AlterAction::Add { definition, .. }) if table.column(name).is_none() => {
                self.add_column(table, definition).await
            }
            Alteration::Column(name, action @ (AlterAction::Drop { .. } | AlterAction::SetType { .. }))
                if table.column(name).is_some() =>
            {
                self.replace_column(table, name, action).await
            }
            Alteration::Column(name, action @ AlterAction::Rename { to, cascade: true }) => {
                let (meta, column) = (self.work.control.view().meta.clone(), &table.require_column(name)?.1.name);
                self.change(views::follow_rename(self.work, meta, table, Some(column), to).await?, Vec::new()).await?;
                self.online(name, action).await
            }
            Alteration::Column(name, action) => self.online(name, action).await,
            Alteration::AddIdentity(column, identity) => self.set_identity(table, column, Some(identity)).await,
            Alteration::DropIdentity { column, if_exists } => match table.require_column(column)?.1.is_identity() {
                true => self.set_identity(table, column, None).await,
                false if *if_exists => Ok(()),
                false => Err(no_identity(column)),
            },
            Alteration::AlterIdentity(column, options) => {
                let meta = self.work.control.view().meta.clone();
                let (object, old) =
                    meta.owned_sequence(table.require_column(column)?.1).ok_or_else(|| no_identity(column))?;
                self.change(vec![ddl::altered_sequence(&object.name, *old, options)?], Vec::new()).await
            }
            Alteration::AddConstraint(clause) => self.add_constraint(clause).await,
            Alteration::DropConstraint { name, if_exists } => match find(table, name) {
                Ok(Constraint { kind: ConstraintKind::PrimaryKey, .. }) => {
                    Rebuild::of(table).without_key().run(self.work).await
                }
                Ok(found) => self.change(Vec::new(), vec![dropping(table, &found.name)]).await,
                Err(_) if *if_exists => Ok(()),
                Err(error) => Err(error),
            },
            Alteration::RenameConstraint { name, to } => {
                let old = find(table, name).and_then(|old| check_vacant(table, to).map(|()| old))?;
                let new = TableChange::AddConstraint(Constraint { name: to.clone(), ..old.clone() });
                self.change(Vec::new(), vec![dropping(table, &old.name), new]).await
            }
            Alteration::ValidateConstraint(name) => {
                let constraint = find(table, name)?;
                if let ConstraintKind::ForeignKey(_) = constraint.kind {
                    self.work.asked.call.notices.warn(format!("VALIDATE has no effect: {name:?} is NOT ENFORCED"));
                }
                self.validate(table, &constraint).await
            }
            Alteration::Ignored(words) => {
                self.work.asked.call.notices.add(format!("{words} has no effect"));
                Ok(())
            }
        }
    }

    async fn online(self, column: &str, action: &AlterAction) -> Result<(), StatementError> {
        online(self.work, self.name, column, action).await.map(drop)
    }

    async fn add_column(self, table: &Table, sql: &str) -> Result<(), StatementError> {
        let (column, sequences, clauses) = definition::read_column(self.work, table, sql).await?;
        definition::note_lengths(self.work, column.declared.type_name.iter());
        if column.is_computed() {
            let mut rebuild = Rebuild { sequences, ..Rebuild::of(table) };
            rebuild.new.columns.push(column);
            rebuild.run(self.work).await?;
        } else {
            let lacks_value = !column.nullable && column.default.is_none();
            let added = Column { nullable: column.nullable || lacks_value, ..column.clone() };
            self.change(Vec::new(), vec![TableChange::AddColumn { column: added, if_not_exists: false }]).await?;
            if lacks_value {
                self.online(&column.name, &AlterAction::SetNullable(false)).await?;
            }
        }
        for clause in &clauses {
            self.add_constraint(clause).await?;
        }
        Ok(())
    }

    /// Drops a column with its constraints, or changes its type and checks them again.
    async fn replace_column(self, table: &Table, name: &str, action: &AlterAction) -> Result<(), StatementError> {
        let (position, meta) = (table.require_column(name)?.0, self.work.control.view().meta.clone());
        let dependents = dependents(table, position);
        self.change(Vec::new(), dependents.iter().map(|it| dropping(table, &it.name)).collect()).await?;
        let (free, change) = (&self.table()?, column_change(self.work, &meta, table, name, action).await?);
        let kind = if let AlterAction::SetType { kind, .. } = action { kind.as_deref() } else { None };
        let declared = definition::redeclared(self.work, &table.columns[position], kind);
        let widening = change.as_ref().and_then(|change| views::add_labels(&meta, free, position, change));
        // Only a gateway gives values their normal text.
        match change.filter(|change| declared.has_normal_text() || free.moves_rows(position, change)) {
            Some(change) => {
                let mut rebuild = Rebuild::of(free);
                rebuild.new.columns[position].declared.clone_from(&declared);
                rebuild.with_change(position, change)?.run(self.work).await?;
            }
            None if let Some(ops) = widening => self.change(ops, Vec::new()).await?,
            None => self.online(name, action).await?,
        }
        let AlterAction::SetType { .. } = action else { return Ok(()) };
        let changed = self.table()?;
        let column = changed.require_column(name)?.1;
        definition::note_lengths(self.work, declared.type_name.iter());
        let mut changes = vec![declaring(&Column { declared, ..column.clone() })];
        if let literal @ Some(_) = definition::zone_independent_default(self.work, column).await? {
            let change = ColumnChange::SetDefault { literal, expression: None };
            changes.push(TableChange::AlterColumn { column: column.name.clone(), change });
        }
        for old in dependents {
            let columns = old.positions(table).into_iter().map(|position| changed.column_id(position)).collect();
            let constraint = Constraint { columns, ..old };
            self.validate(&changed, &constraint).await?;
            changes.push(TableChange::AddConstraint(constraint));
        }
        self.change(Vec::new(), changes).await
    }

    async fn set_identity(self, table: &Table, name: &str, identity: Option<&Identity>) -> Result<(), StatementError> {
        let (mut column, mut ops) = (table.require_column(name)?.1.clone(), Vec::new());
        match identity {
            Some(identity) => {
                ops.push(definition::add_identity(self.work, &table.qualified_name(), &mut column, identity).await?)
            }
            None => {
                (column.default_expression, column.is_always_default, column.declared.is_identity) =
                    (None, false, false)
            }
        }
        let change = ColumnChange::SetDefault { literal: None, expression: column.default_expression.clone() };
        self.change(ops, vec![TableChange::AlterColumn { column: column.name.clone(), change }, declaring(&column)])
            .await
    }

    async fn add_constraint(self, clause: &ConstraintClause) -> Result<(), StatementError> {
        let (table, mut clause) = (&self.table()?, clause.clone());
        if let ClauseKind::Check(sql) = &mut clause.kind {
            *sql = definition::read_check(self.work, table, sql).await?;
        }
        if clause.kind == ClauseKind::PrimaryKey {
            return self.add_primary_key(table, &clause).await;
        }
        let constraint = resolve(self.work, table, &clause)?;
        check_vacant(table, &constraint.name)?;
        if constraint.is_unique() {
            // The rules for a check keep out subqueries and parameters.
            let printer = Printer::new(&constraint, table);
            let parts: Vec<_> = printer.keys().into_iter().chain(printer.condition()).collect();
            definition::read_check(self.work, table, &format!("row({}\n) IS NULL", parts.join("\n, "))).await?;
        }
        // NOT VALID would leave rows that a dump cannot restore.
        self.validate(table, &constraint).await?;
        self.change(Vec::new(), vec![TableChange::AddConstraint(constraint)]).await
    }

    async fn add_primary_key(self, table: &Table, clause: &ConstraintClause) -> Result<(), StatementError> {
        if !table.primary_key.is_empty() {
            return Err(StatementError::of_class("42P16", format!("table {:?} already has a primary key", table.name)));
        }
        let (mut rebuild, key) = (Rebuild::of(table), resolve(self.work, &without_history(table), clause)?);
        let (positions, new) = (key.positions(&rebuild.new), &mut rebuild.new);
        positions.iter().for_each(|position| new.columns[*position].nullable = false);
        new.primary_key.clone_from(&key.columns);
        new.constraints.push(key);
        if !new.is_replicated() && new.key().is_none_or(|own| !positions.contains(&own)) {
            if let Distribution::Hash(_) = new.distribution {
                self.work.asked.call.notices.warn("the table is now partitioned by its primary key");
            }
            new.distribution = definition::by_primary_key(new)?;
        }
        rebuild.run(self.work).await
    }

    /// Checks the stored rows.
    async fn validate(self, table: &Table, constraint: &Constraint) -> Result<(), StatementError> {
        let asked = &StatementRequest::for_check(self.transaction.clone(), self.work.asked.deadline)?;
        let work = Execution { asked, ..self.work };
        if constraint.is_unique() {
            return self.work.asked.unless_cancelled(unique::check_all_rows(work, table, constraint)).await?;
        }
        let Some(sql) = constraint.check().and_then(|_| Printer::new(constraint, table).condition()) else {
            return Ok(());
        };
        let query = |_: &Table, from: &str| format!("SELECT '' FROM {from} WHERE NOT ({sql}\n) LIMIT 1");
        match self.work.asked.unless_cancelled(unique::first_text(work, table, query)).await?? {
            Some(_) => {
                Err(StatementError::of_class("23514", format!("some rows of {:?} violate CHECK ({sql})", table.name)))
            }
            None => Ok(()),
        }
    }
}

fn declaring(Column { name, declared, is_always_default, .. }: &Column) -> TableChange {
    TableChange::Declare { column: name.clone(), declared: declared.clone(), is_always_default: *is_always_default }
}

fn no_identity(column: &str) -> StatementError {
    StatementError::of_class("55000", format!("column {column:?} is not an identity column"))
}
