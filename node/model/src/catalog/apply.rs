//! Applies operations to a [`Catalog`]. Each makes all of its checks before it changes anything.

use std::sync::Arc;

use super::materialization::History;
use super::object::{Definition, Object, ObjectKind};
use super::op::{CatalogOp, CommentTarget};
use super::sequence::Sequence;
use super::validate::{check_name, check_new_table, json_bytes};
use super::{Catalog, Schema};
use crate::access::{Access, AccessError, Rights, Securable};
use crate::feature::Feature;
use crate::ids::{ObjectId, SchemaVersion, TableId};
use crate::limits;
use crate::name::{QualifiedName, SchemaName};
use crate::reply::{MetaError, MetaReply};
use crate::table::Table;

/// What a batch did.
#[derive(Clone, Copy, Default)]
pub(crate) struct Applied {
    pub is_changed: bool,
    /// The last table that it created, changed, dropped, or found as it should be.
    pub table: Option<TableId>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Final,
    /// For a transaction that may roll back.
    Reversible,
}

struct Batch<'a> {
    catalog: &'a mut Catalog,
    level: u32,
    mode: Mode,
    applied: Applied,
    actor: Rights,
    /// What it has dropped. An object that takes such a name takes its grants and policies.
    vacated: Vec<Securable>,
}

impl Catalog {
    /// Applies all operations or none, by the rules of a cluster at `level`.
    pub(crate) fn apply_batch(&mut self, ops: Vec<CatalogOp>, level: u32, mode: Mode) -> Result<Applied, MetaError> {
        let moves_sources = Feature::Lineage.is_at(level) && ops.iter().any(CatalogOp::vacates_name);
        let may_add_policy = Feature::DependencyLocks.is_at(level) && matches!(ops[..], [CatalogOp::Access { .. }]);
        let may_break_policy = may_add_policy || !self.access.acls.is_empty();
        let before = (ops.len() > 1 || moves_sources || may_break_policy).then(|| self.clone());
        let access = self.access.clone();
        let (applied, actor, vacated) = Default::default();
        let mut batch = Batch { catalog: self, level, mode, applied, actor, vacated };
        let outcome = ops.into_iter().try_for_each(|op| batch.apply(op)).map(|()| batch.applied);
        let outcome = outcome.and_then(|applied| {
            before.iter().try_for_each(|before| self.check_policies(before))?;
            check_growth(&access, &self.access).map(|()| applied)
        });
        match (&outcome, before) {
            (Ok(applied), before) if applied.is_changed => {
                if let Some(before) = before.filter(|_| moves_sources) {
                    self.follow_sources(&before);
                }
                self.clean_up(mode);
            }
            (Err(_), Some(before)) => *self = before,
            (Err(_), None) => self.access = access,
            _ => {}
        }
        outcome
    }

    /// Removes what a change has left without use.
    pub(crate) fn clean_up(&mut self, mode: Mode) {
        // Transactions would wait for each other, since each gives up the same dropped table.
        if mode == Mode::Final {
            self.trim_dropped();
        }
        self.drop_orphaned_sequences();
        self.drop_orphaned_storage();
        self.drop_orphaned_grants();
    }

    /// Adds a table that a recovery found in the partitions, and its schema if that was lost too.
    pub(crate) fn restore(&mut self, table: Table) {
        if !self.has_schema(&table.schema) {
            self.add_schema(table.schema.clone(), table.schema.is_temporary().then_some(0));
        }
        self.tables.insert(table.id, table);
    }

    fn add_schema(&mut self, name: SchemaName, expires: Option<u64>) {
        self.last_object.0 += 1;
        self.schemas.push(Schema { id: self.last_object, name, comment: None, expires });
    }
}

impl Object {
    pub(crate) fn reserve_values(&mut self, count: u64) -> Result<MetaReply, MetaError> {
        let Self { name, definition: Definition::Sequence(sequence), .. } = self else {
            return Err(MetaError::invalid("the sequence was dropped"));
        };
        let exhausted = || MetaError::invalid(format!("sequence {:?} has reached its last value", name.to_string()));
        let (first, count) = sequence.reserve(count).ok_or_else(exhausted)?;
        Ok(MetaReply::Values { first, increment: sequence.increment, count })
    }
}

impl Batch<'_> {
    fn apply(&mut self, op: CatalogOp) -> Result<(), MetaError> {
        // A gateway of an older release does not check this, and replicas of that release lack these roles.
        if op.names_data_role() {
            Feature::DataRoles.require(self.level)?;
        }
        self.catalog.authorize(&self.actor, &op)?;
        match op {
            CatalogOp::CreateTable { table, if_not_exists } => self.create_table(*table, if_not_exists)?,
            CatalogOp::AlterTable { table, change } if self.mode == Mode::Reversible => {
                self.put_table(self.table(&table)?.altered_reversibly(change)?)?;
            }
            CatalogOp::AlterTable { table, change } => self.put_table(self.table(&table)?.altered(change)?)?,
            CatalogOp::Expect { table, version } => {
                if self.catalog.tables.get(&table).is_none_or(|table| table.without_retained().version != version) {
                    return Err(MetaError::invalid("the table was altered or dropped meanwhile: try again"));
                }
            }
            CatalogOp::Lock { table } => self.applied.is_changed |= self.table(&table).map(|_| true)?,
            CatalogOp::Create { name, definition, if_not_exists } => self.create(name, definition, if_not_exists)?,
            CatalogOp::AlterSequence { name, sequence, restarts } => self.alter_sequence(&name, sequence, restarts)?,
            CatalogOp::SetInvoker { view, is_invoker } => self.set_invoker(&view, is_invoker)?,
            CatalogOp::Drop { kind, name, if_exists: true, .. } if self.catalog.occupant(kind, &name).is_none() => {}
            CatalogOp::Drop { kind, name, keep_until, .. } => self.drop(kind, &name, keep_until)?,
            CatalogOp::Rename { kind, name, to } => {
                self.rename(kind, &name, QualifiedName::new(name.schema.clone(), to))?;
            }
            CatalogOp::MoveTable { table, to } => self.rename(ObjectKind::Table, &table, to)?,
            CatalogOp::Comment { on, comment } => self.comment(on, comment)?,
            CatalogOp::CreateSchema { name, if_not_exists: true, .. } if self.catalog.has_schema(&name) => {}
            CatalogOp::CreateSchema { name, expires, .. } => self.create_schema(name, expires)?,
            CatalogOp::DropSchema { name, if_exists: true, .. } if !self.catalog.has_schema(&name) => {}
            CatalogOp::DropSchema { name, cascade, keep_until, .. } => self.drop_schema(&name, cascade, keep_until)?,
            CatalogOp::Undrop { name } => self.undrop(&name)?,
            CatalogOp::Renew { schemas, expires } => self.applied.is_changed |= self.catalog.renew(&schemas, expires),
            CatalogOp::Purge { tables, now } => self.applied.is_changed |= self.catalog.purge(&tables, now),
            CatalogOp::SetHistory { key, from, to } => self.set_history(&key, &from, to)?,
            CatalogOp::ActAs { role } => {
                self.catalog.access.require_role(&role)?;
                self.actor = self.catalog.access.rights(&role);
            }
            CatalogOp::Access { change } => {
                self.catalog.change_access(&self.actor, change)?;
                self.applied.is_changed = true;
            }
        }
        Ok(())
    }

    /// Gives an object the rights that it had as `earlier`, or else those of a new one.
    fn secure(&mut self, on: Securable, earlier: Option<Securable>) -> Result<(), AccessError> {
        if self.vacated.contains(&on) {
            return self.catalog.access.check_owner(&self.actor, &on);
        }
        if on.qualified_name().is_none_or(|name| name.schema.is_permanent()) {
            self.catalog.check_new_name(&self.actor, &on)?;
            let kept = earlier.map(|earlier| self.catalog.access.acl(&earlier).clone());
            let acl = kept.unwrap_or_else(|| self.catalog.new_acl(&self.actor.user, &on));
            self.catalog.put_acl(on, acl);
        }
        Ok(())
    }

    fn create_table(&mut self, table: Table, if_not_exists: bool) -> Result<(), MetaError> {
        let name = table.qualified_name();
        if if_not_exists && self.catalog.occupant(ObjectKind::Table, &name).is_some() {
            self.applied.table = self.catalog.table_named(&name).map(|table| table.id);
            return Ok(());
        }
        self.catalog.check_vacant(ObjectKind::Table, &name)?;
        check_new_table(&table, self.level)?;
        if self.catalog.tables.len() >= limits::TABLES {
            return Err(MetaError::TooManyTables { limit: limits::TABLES });
        }
        self.put_table(Table { id: self.catalog.next_table, version: SchemaVersion(1), ..table })?;
        self.catalog.next_table.0 += 1;
        Ok(self.secure(Securable::relation(&name), None)?)
    }

    fn create(&mut self, name: QualifiedName, definition: Definition, if_not_exists: bool) -> Result<(), MetaError> {
        if definition.kind() == ObjectKind::Sequence && Feature::Declarations.is_at(self.level) {
            self.catalog.check_object_count()?;
            self.catalog.vacate_sequence_name(&name);
        }
        if if_not_exists && self.catalog.occupant(definition.kind(), &name).is_some() {
            return Ok(());
        }
        self.catalog.check_vacant(definition.kind(), &name)?;
        self.catalog.check_object_count()?;
        self.secure(Securable::object(definition.kind(), &name), None)?;
        let id = ObjectId(self.catalog.last_object.0 + 1);
        self.put_object(Object { id, name, comment: None, definition })?;
        self.catalog.last_object = id;
        Ok(())
    }

    fn alter_sequence(&mut self, name: &QualifiedName, new: Sequence, restarts: bool) -> Result<(), MetaError> {
        let mut object = self.object(ObjectKind::Sequence, name)?;
        if let Definition::Sequence(old) = &mut object.definition {
            let next = if restarts { new.next } else { old.next };
            *old = Sequence { next, generation: old.generation.wrapping_add(1), ..new };
        }
        self.put_object(object)
    }

    fn set_invoker(&mut self, name: &QualifiedName, is_invoker: bool) -> Result<(), MetaError> {
        let mut object = self.catalog.plain_view(name)?.clone();
        if let Definition::View(view) = &mut object.definition {
            view.is_invoker = is_invoker;
        }
        self.put_object(object)
    }

    fn drop(&mut self, kind: ObjectKind, name: &QualifiedName, keep_until: Option<u64>) -> Result<(), MetaError> {
        if kind == ObjectKind::Table {
            let table = self.table(name)?;
            self.catalog.check_histories(&table, None)?;
            let id = table.id;
            self.catalog.remove_table(id, keep_until);
            self.applied.table = Some(id);
        } else {
            let dropped = self.object(kind, name)?;
            self.catalog.check_unused(&dropped, |_| true)?;
            self.catalog.objects.retain(|object| object.id != dropped.id);
        }
        self.vacated.extend(name.schema.is_permanent().then(|| Securable::object(kind, name)));
        self.applied.is_changed = true;
        Ok(())
    }

    fn rename(&mut self, kind: ObjectKind, name: &QualifiedName, to: QualifiedName) -> Result<(), MetaError> {
        // Earlier levels refuse a name that differs only in case.
        if to != *name || !Feature::Catalog.is_at(self.level) {
            self.catalog.check_vacant(kind, &to)?;
        }
        self.secure(Securable::object(kind, &to), Some(Securable::object(kind, name)))?;
        match kind {
            ObjectKind::Table => {
                let table = self.table(name)?;
                let renames = table.renames.saturating_add((to != *name && Feature::Catalog.is_at(self.level)).into());
                self.put_table(Table { schema: to.schema.clone(), name: to.name.clone(), renames, ..table })?;
                self.catalog.tables.values_mut().for_each(|table| table.follow_table(name, &to));
                Ok(())
            }
            _ => {
                let object = self.object(kind, name)?;
                self.catalog.check_unused(&object, |_| true)?;
                if kind == ObjectKind::Type {
                    self.catalog.follow_type(name, &to);
                }
                self.put_object(Object { name: to, ..object })
            }
        }
    }

    fn comment(&mut self, on: CommentTarget, comment: Option<String>) -> Result<(), MetaError> {
        match on {
            CommentTarget::Schema(name) => {
                self.catalog.check_bytes("schema", &name, json_bytes(&comment), 0)?;
                let schema = self.catalog.schemas.iter_mut().find(|schema| schema.name == name);
                schema.ok_or_else(|| unchangeable_schema(&name))?.comment = comment;
                self.applied.is_changed = true;
                Ok(())
            }
            CommentTarget::Object { kind: ObjectKind::Table, name } => {
                self.put_table(Table { comment, ..self.table(&name)? })
            }
            CommentTarget::Object { kind, name } => self.put_object(Object { comment, ..self.object(kind, &name)? }),
            CommentTarget::Column { relation, column } => {
                let missing = || MetaError::NoSuchColumn { table: relation.to_string(), column: column.clone() };
                if let Ok(mut object) = self.object(ObjectKind::View, &relation)
                    && let Definition::View(view) = &mut object.definition
                {
                    let found = view.columns.iter_mut().find(|found| found.name.eq_ignore_ascii_case(&column));
                    found.ok_or_else(missing)?.comment = comment;
                    return self.put_object(object);
                }
                let mut table = self.table(&relation)?;
                let found = table.columns.iter_mut().find(|found| found.name.eq_ignore_ascii_case(&column));
                found.ok_or_else(missing)?.comment = comment;
                self.put_table(table)
            }
        }
    }

    fn create_schema(&mut self, name: SchemaName, expires: Option<u64>) -> Result<(), MetaError> {
        if self.catalog.has_schema(&name) {
            return Err(MetaError::invalid(format!("schema {:?} exists already", &*name)));
        }
        check_name("schema", &name).map_err(MetaError::invalid)?;
        if name.is_system() || name.is_temporary_alias() || name.is_temporary() != expires.is_some() {
            return Err(MetaError::invalid(format!("a schema cannot be named {:?}: the name is reserved", &*name)));
        }
        // `Catalog::name_of_path` could not tell the schemas `a` and `a.b` apart.
        if name.contains('.') {
            return Err(MetaError::invalid(format!("a schema cannot be named {:?}: leave the dot out", &*name)));
        }
        self.catalog.check_object_count()?;
        if name.is_permanent() {
            self.secure(Securable::schema(&name), None)?;
        }
        self.catalog.add_schema(name, expires);
        self.applied.is_changed = true;
        Ok(())
    }

    fn drop_schema(&mut self, name: &SchemaName, cascade: bool, keep_until: Option<u64>) -> Result<(), MetaError> {
        self.catalog.schema(name).ok_or_else(|| unchangeable_schema(name))?;
        let tables = self.catalog.tables.values().map(|table| (&table.schema, &table.name));
        let is_owned =
            |object: &Object| matches!(object.definition, Definition::Sequence(sequence) if sequence.is_owned);
        let objects = self
            .catalog
            .objects
            .iter()
            .filter(|object| !is_owned(object))
            .map(|object| (&object.name.schema, &object.name.name));
        if !cascade && let Some((_, member)) = tables.chain(objects).find(|(schema, _)| *schema == name) {
            let reason = format!("schema {:?} still holds {member:?}: add CASCADE to drop all that is in it", &**name);
            return Err(MetaError::Invalid { reason });
        }
        for object in self.catalog.objects.iter().filter(|object| object.name.schema == *name) {
            self.catalog.check_unused(object, |table| table.schema != *name)?;
        }
        self.catalog.remove_schema(name, keep_until);
        self.applied.is_changed = true;
        Ok(())
    }

    fn undrop(&mut self, name: &QualifiedName) -> Result<(), MetaError> {
        let Some(position) = self.catalog.dropped.iter().rposition(|dropped| dropped.table.qualified_name() == *name)
        else {
            let reason = format!(
                "no dropped table {:?} is kept: raftduck.dropped_tables lists those that are",
                name.to_string()
            );
            return Err(MetaError::Invalid { reason });
        };
        self.catalog.check_vacant(ObjectKind::Table, name)?;
        self.put_table(self.catalog.dropped[position].table.clone())?;
        let dropped = Securable::Dropped(self.catalog.dropped.remove(position).table.id);
        Ok(self.secure(Securable::relation(name), Some(dropped))?)
    }

    fn set_history(&mut self, key: &str, from: &History, to: History) -> Result<(), MetaError> {
        let view = self.catalog.materialized_view(key).filter(|view| view.history() == Some(from));
        let changed = || MetaError::invalid("the materialized view was changed or dropped meanwhile: try again");
        let mut object = view.ok_or_else(changed)?.object.clone();
        if let Definition::View(view) = &mut object.definition
            && let Some(history) = view.history_mut()
        {
            *history = to;
        }
        self.put_object(object)
    }

    fn table(&self, name: &QualifiedName) -> Result<Table, MetaError> {
        self.catalog.table_named(name).cloned().ok_or_else(|| self.catalog.missing(ObjectKind::Table, name))
    }

    fn object(&self, kind: ObjectKind, name: &QualifiedName) -> Result<Object, MetaError> {
        self.catalog.object(kind, name).cloned().ok_or_else(|| self.catalog.missing(kind, name))
    }

    /// Adds or replaces the table, if the cluster can hold its definition.
    fn put_table(&mut self, mut table: Table) -> Result<(), MetaError> {
        self.applied.table = Some(table.id);
        let old = self.catalog.tables.get(&table.id);
        if old == Some(&table) {
            return Ok(());
        }
        old.map_or(Ok(()), |old| self.catalog.check_histories(old, Some(&table)))?;
        if Feature::Relaxations.is_at(self.level) && old.is_some_and(|old| table.may_keep_more_than(old)) {
            table.relaxations = table.relaxations.saturating_add(1);
        }
        table.feature().map_or(Ok(()), |feature| feature.require(self.level))?;
        if Feature::BoundedDefinitions.is_at(self.level) {
            let replaced = old.map_or(0, Table::definition_bytes);
            self.catalog.check_bytes("table", &table.name, table.definition_bytes(), replaced)?;
        }
        self.catalog.follow_columns(&table);
        self.catalog.tables.insert(table.id, table);
        self.applied.is_changed = true;
        Ok(())
    }

    fn put_object(&mut self, object: Object) -> Result<(), MetaError> {
        let position = self.catalog.objects.iter().position(|old| old.id == object.id);
        let replaced = position.map_or(0, |position| json_bytes(&*self.catalog.objects[position]));
        self.catalog.check_bytes(object.definition.kind(), &object.name.name, json_bytes(&object), replaced)?;
        match position {
            Some(position) => self.catalog.objects[position] = Arc::new(object),
            None => self.catalog.objects.push(Arc::new(object)),
        }
        self.applied.is_changed = true;
        Ok(())
    }
}

fn check_growth(old: &Arc<Access>, new: &Arc<Access>) -> Result<(), MetaError> {
    let bytes = if Arc::ptr_eq(old, new) { 0 } else { json_bytes(&**new) };
    if bytes > limits::ACCESS_BYTES && bytes > json_bytes(&**old) {
        let reason = format!("roles, grants and policies take at most {} MiB", limits::ACCESS_BYTES >> 20);
        return Err(AccessError::Invalid(reason).into());
    }
    Ok(())
}

fn unchangeable_schema(name: &SchemaName) -> MetaError {
    if name.is_main() || name.is_system() {
        MetaError::invalid(format!("schema {:?} is built in, and cannot be changed", &**name))
    } else {
        MetaError::NoSuchSchema { name: name.to_string() }
    }
}
