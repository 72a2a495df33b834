//! Keeps owners, grants and policies in step with the catalog's objects.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Catalog;
use super::materialization::Incremental;
use super::object::{Definition, ObjectKind};
use super::op::{CatalogOp, CommentTarget};
use super::search_path::SearchPath;
use crate::access::{AccessError, AccessOp, Acl, Class, PUBLIC, Privileges, Rights, RowTest, Securable};
use crate::name::{ObjectName, QualifiedName};
use crate::table::Table;

impl From<ObjectKind> for Class {
    fn from(kind: ObjectKind) -> Self {
        match kind {
            ObjectKind::Table | ObjectKind::View => Self::Relation,
            ObjectKind::Macro => Self::Macro,
            ObjectKind::TableMacro => Self::TableMacro,
            ObjectKind::Sequence => Self::Sequence,
            ObjectKind::Type => Self::Type,
        }
    }
}

impl Catalog {
    /// Its permanent schemas and what is in them, each with the names of its columns.
    pub fn securables(&self) -> BTreeMap<Securable, Vec<&String>> {
        let schemas = self.schemas.iter().filter(|schema| schema.name.is_permanent()).map(|schema| &*schema.name);
        let mut all = BTreeMap::from_iter(schemas.chain(["main"]).map(|name| (Securable::schema(name), Vec::new())));
        for table in self.tables.values().filter(|table| table.schema.is_permanent()) {
            all.insert(Securable::relation(&table.qualified_name()), table.columns.iter().map(|it| &it.name).collect());
        }
        for object in self.objects.iter().filter(|object| object.name.schema.is_permanent()) {
            let columns = if let Definition::View(view) = &object.definition { &view.columns[..] } else { &[] };
            all.insert(
                Securable::object(object.definition.kind(), &object.name),
                columns.iter().map(|it| &it.name).collect(),
            );
        }
        all
    }

    /// Whether a session's listings have the object.
    pub fn lists(&self, path: &SearchPath, kind: ObjectKind, name: &QualifiedName) -> bool {
        let has_right = |on: Securable| {
            on.privileges().is_empty()
                || !self.access.any_privileges(&path.rights, &on).is_empty()
                || self.access.check_drop(&path.rights, &on).is_ok()
        };
        path.shows_name(name) && (path.visible.is_none() || has_right(Securable::object(kind, name)))
    }

    /// Tells a user why a name means nothing. To a token, hidden schemas are missing.
    pub fn check_schema_usage(&self, name: &ObjectName, path: &SearchPath) -> Result<(), AccessError> {
        let schema = name.schema.as_ref().map(|schema| self.resolve_schema(schema, path));
        let schema =
            schema.filter(|schema| schema.is_permanent() && self.has_schema(schema) && path.rights.has_role(PUBLIC));
        schema.map_or(Ok(()), |schema| self.access.check(&path.rights, &Securable::schema(&schema), Privileges::USAGE))
    }

    /// The rights with which a view or macro of this name reads tables. None for those of its reader.
    pub fn owner_rights(&self, kind: ObjectKind, name: &QualifiedName) -> Option<Rights> {
        let owner = self.access.acl(&Securable::object(kind, name)).owner();
        name.schema.is_permanent().then(|| self.access.rights(owner))
    }

    /// Whether all that an incremental view stores of its tables is for this role to see.
    pub fn may_read_source(&self, rights: &Rights, view: &Incremental) -> bool {
        view.inputs().all(|(table, columns)| {
            let (on, columns) = (Securable::relation(table), columns.iter().map(|(name, _)| name));
            self.access.check_columns(rights, &on, Privileges::SELECT, columns).is_ok()
                && self.access.condition(rights, &on, &[RowTest::SELECT]).is_none()
        })
    }

    /// Gateways check this too, but a name may have passed to another object since.
    pub(super) fn authorize(&self, actor: &Rights, op: &CatalogOp) -> Result<(), AccessError> {
        let (kind, name) = match op {
            CatalogOp::AlterTable { table: name, .. }
            | CatalogOp::MoveTable { table: name, .. }
            | CatalogOp::Comment { on: CommentTarget::Column { relation: name, .. }, .. } => (ObjectKind::Table, name),
            CatalogOp::Drop { kind, name, .. }
            | CatalogOp::Rename { kind, name, .. }
            | CatalogOp::Comment { on: CommentTarget::Object { kind, name }, .. } => (*kind, name),
            CatalogOp::DropSchema { name, .. } | CatalogOp::Comment { on: CommentTarget::Schema(name), .. }
                if self.has_schema(name) =>
            {
                return self.access.check_owner(actor, &Securable::schema(name));
            }
            // The owner of its schema could otherwise read with the rights of the view's owner.
            CatalogOp::SetInvoker { view, .. } if self.occupant(ObjectKind::View, view).is_some() => {
                return self.access.check_owner(actor, &Securable::relation(view));
            }
            CatalogOp::Undrop { name } => {
                let dropped = self.dropped.iter().rfind(|dropped| dropped.table.qualified_name() == *name);
                return dropped.map_or(Ok(()), |it| self.access.check_owner(actor, &Securable::Dropped(it.table.id)));
            }
            _ => return Ok(()),
        };
        if actor.is_admin() || !name.schema.is_permanent() || self.occupant(kind, name).is_none() {
            return Ok(());
        }
        self.access.check_drop(actor, &Securable::object(kind, name))
    }

    pub(super) fn change_access(&mut self, actor: &Rights, op: AccessOp) -> Result<(), AccessError> {
        let all = if op.objects().is_empty() { BTreeMap::new() } else { self.securables() };
        for on in op.objects() {
            let columns = self.columns_of(&all, on).ok_or_else(|| AccessError::Missing(on.to_string()))?;
            if let AccessOp::Grant(grants) | AccessOp::Revoke { grants, .. } = &op
                && let Some(name) = grants.privileges.iter().flat_map(|it| &it.1).find(|name| !has(columns, name))
            {
                return Err(AccessError::Missing(format!("column {name:?} of {on}")));
            }
        }
        Arc::make_mut(&mut self.access).apply(op, actor)
    }

    /// None if it does not exist. `all` are the [`Self::securables`].
    fn columns_of<'c>(
        &self,
        all: &'c BTreeMap<Securable, Vec<&'c String>>,
        on: &Securable,
    ) -> Option<&'c [&'c String]> {
        match on {
            Securable::Schema(_) | Securable::Object { .. } => all.get(on).map(Vec::as_slice),
            Securable::Defaults { creator, .. } if self.access.role(creator).is_none() => None,
            Securable::Defaults { schema: Some(schema), .. } => all.get(&Securable::schema(schema)).map(Vec::as_slice),
            Securable::Dropped(id) if self.dropped.iter().all(|dropped| dropped.table.id != *id) => None,
            _ => Some(&[]),
        }
    }

    /// The rights on what this role creates.
    pub(super) fn new_acl(&self, creator: &str, on: &Securable) -> Acl {
        let (mut acl, creator) = (Acl::default(), creator.to_owned());
        let (class, schema) = match on {
            Securable::Object { class, schema, .. } => (*class, Some(schema.clone())),
            _ => (Class::Schema, None),
        };
        acl.set_owner(&creator);
        for schema in [None, schema] {
            let defaults = self.access.acl(&Securable::Defaults { creator: creator.clone(), schema, class });
            defaults.all_grants().for_each(|(grantee, grant)| acl.add(grantee, grant.clone()));
        }
        acl
    }

    pub(super) fn put_acl(&mut self, on: Securable, acl: Acl) {
        if *self.access.acl(&on) != acl {
            Arc::make_mut(&mut self.access).put_acl(on, acl);
        }
    }

    /// Refuses a change after which a name in a policy would mean another column, or none.
    pub(super) fn check_policies(&self, before: &Self) -> Result<(), AccessError> {
        let mut broken = self.broken_policies();
        if !broken.is_empty() {
            broken = &broken - &before.broken_policies();
        }
        broken.pop_first().map_or(Ok(()), |reason| Err(AccessError::InUse(reason)))
    }

    /// A missing relation is no danger, since a policy that reads it fails.
    fn broken_policies(&self) -> BTreeSet<String> {
        let (all, mut broken) = (LazyCell::new(|| self.securables()), BTreeSet::new());
        for (on, name, policy) in self.access.policies() {
            let Some(own) = all.get(on) else { continue };
            let lost = policy.columns.iter().filter(|column| !has(own, column)).cloned();
            let changed =
                policy.uses.iter().filter_map(|(other, named)| Some(named ^ &policy.bare_names_among(all.get(other)?)));
            let reason = |column| format!("policy {name:?} for {on} names column {column:?}: drop the policy first");
            broken.extend(lost.chain(changed.flatten()).map(reason));
        }
        broken
    }

    /// Whoever takes a name that a policy uses decides which rows pass.
    pub(super) fn check_new_name(&self, actor: &Rights, new: &Securable) -> Result<(), AccessError> {
        self.access.policies().try_for_each(|(on, name, policy)| {
            let is_allowed = policy.uses.iter().all(|(used, _)| used != new) || self.access.owns(actor, on);
            AccessError::unless(is_allowed, || format!("for {new}: policy {name:?} for {on} uses this name"))
        })
    }

    /// Moves the grants of renamed columns.
    pub(super) fn follow_columns(&mut self, new: &Table) {
        let on = Securable::relation(&new.qualified_name());
        let Some((old, mut acl)) = self.tables.get(&new.id).zip(self.access.acls.get(&on).cloned()) else { return };
        let new_name = |name: &String| {
            let Some((position, _)) = old.column(name) else { return Some(name.clone()) };
            Some(new.columns.get(new.position_of(old.column_id(position))?)?.name.to_ascii_lowercase())
        };
        acl.edit_grants(|_, grant| grant.column = grant.column.take().map(|name| new_name(&name).unwrap_or_default()));
        self.put_acl(on, acl);
    }

    /// A later object or column of the same name must not get them.
    pub(super) fn drop_orphaned_grants(&mut self) {
        if self.access.acls.is_empty() {
            return;
        }
        let (all, mut changed) = (self.securables(), Vec::new());
        for (on, acl) in &self.access.acls {
            let Some(columns) = self.columns_of(&all, on) else {
                changed.push((on.clone(), Acl::default()));
                continue;
            };
            let is_gone = |column: &Option<String>| column.as_ref().is_some_and(|name| !has(columns, name));
            if !columns.is_empty() && acl.all_grants().any(|(_, grant)| is_gone(&grant.column)) {
                let mut acl = acl.clone();
                acl.edit_grants(|_, it| {
                    it.privileges = if is_gone(&it.column) { Privileges::NONE } else { it.privileges }
                });
                changed.push((on.clone(), acl));
            }
        }
        changed.into_iter().for_each(|(on, acl)| self.put_acl(on, acl));
    }
}

fn has(columns: &[&String], name: &str) -> bool {
    columns.iter().any(|column| column.eq_ignore_ascii_case(name))
}
