//! The difference between two catalogs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::sequence::Sequence;
use super::sequence_users::defaults;
use super::{Catalog, DroppedTable, Object, Schema};
use crate::access::{Acl, Role, Securable};
use crate::ids::{ObjectId, TableId};
use crate::name::{QualifiedName, SchemaName};
use crate::table::Table;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Patch {
    tables: Edits<TableId, Table>,
    dropped: Edits<TableId, DroppedTable>,
    objects: Edits<ObjectId, Object>,
    schemas: Edits<ObjectId, Schema>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    roles: Edits<String, Role>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    acls: Edits<Securable, Acl>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    settings: Edits<String, String>,
}

/// The new value for each id, or none if it is removed.
type Edits<K, V> = Vec<(K, Option<V>)>;

/// What a change needs for itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Lock {
    Table(TableId),
    Object(ObjectId),
    Name(QualifiedName),
    /// The schema is created or dropped.
    Schema(SchemaName),
    Acl(Securable),
    /// A new policy reads it, so its name and columns have to stay.
    InPolicy(Securable),
    Role(String),
    /// Rights name the role, which so has to stay.
    RoleInUse(String),
    RoleGone(String),
    /// The text of a default, whose sequences have to stay.
    Default(String),
    /// How defaults call a sequence that is dropped or renamed.
    SequenceGone(String),
}

impl Lock {
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Name(name), Self::Schema(schema)) | (Self::Schema(schema), Self::Name(name)) => {
                name.schema == *schema
            }
            (Self::RoleInUse(used), Self::RoleGone(gone)) | (Self::RoleGone(gone), Self::RoleInUse(used)) => {
                used == gone
            }
            (Self::Default(sql), Self::SequenceGone(call)) | (Self::SequenceGone(call), Self::Default(sql)) => {
                sql.contains(call)
            }
            (Self::InPolicy(used), Self::Acl(changed)) | (Self::Acl(changed), Self::InPolicy(used)) => used == changed,
            (Self::RoleInUse(_) | Self::Default(_) | Self::InPolicy(_), _) => false,
            _ => self == other,
        }
    }
}

impl Patch {
    pub(crate) fn between(old: &Catalog, new: &Catalog) -> Self {
        Self {
            tables: edits(old.tables.values(), new.tables.values(), |table| table.id),
            dropped: edits(&old.dropped, &new.dropped, |dropped| dropped.table.id),
            objects: edits(old.objects.iter().map(Arc::as_ref), new.objects.iter().map(Arc::as_ref), |it| it.id),
            schemas: edits(&old.schemas, &new.schemas, |schema| schema.id),
            roles: map_edits(&old.access.roles, &new.access.roles),
            acls: map_edits(&old.access.acls, &new.access.acls),
            settings: map_edits(&old.access.settings, &new.access.settings),
        }
    }

    pub(crate) fn apply(&self, catalog: &mut Catalog) {
        edit_map(&mut catalog.tables, &self.tables);
        if self.roles.len() + self.acls.len() + self.settings.len() > 0 {
            let access = Arc::make_mut(&mut catalog.access);
            edit_map(&mut access.roles, &self.roles);
            edit_map(&mut access.acls, &self.acls);
            edit_map(&mut access.settings, &self.settings);
        }
        edit(&mut catalog.dropped, &self.dropped, |dropped| dropped.table.id);
        edit(&mut catalog.objects, &self.objects, |object| object.id);
        edit(&mut catalog.schemas, &self.schemas, |schema| schema.id);
    }

    /// Adds the patch that follows it.
    pub(crate) fn extend(&mut self, next: Self) {
        merge(&mut self.tables, next.tables);
        merge(&mut self.dropped, next.dropped);
        merge(&mut self.objects, next.objects);
        merge(&mut self.schemas, next.schemas);
        merge(&mut self.roles, next.roles);
        merge(&mut self.acls, next.acls);
        merge(&mut self.settings, next.settings);
    }

    /// The tables that it creates, changes or drops.
    pub(crate) fn tables(&self) -> impl Iterator<Item = TableId> {
        self.tables.iter().map(|(id, _)| *id)
    }

    /// Makes it hold a table that it does not change.
    pub(crate) fn touch(&mut self, table: &Table) {
        merge(&mut self.tables, vec![(table.id, Some(table.clone()))]);
    }

    pub(crate) fn objects_mut(&mut self) -> impl Iterator<Item = &mut Object> {
        self.objects.iter_mut().filter_map(|(_, object)| object.as_mut())
    }

    pub(crate) fn locks(&self, committed: &Catalog) -> Vec<Lock> {
        let tables = self.tables().chain(self.dropped.iter().map(|(id, _)| *id)).map(Lock::Table);
        let objects = self.objects.iter().map(|(id, _)| Lock::Object(*id));
        let table_names = self.tables.iter().filter_map(|(_, table)| table.as_ref().map(Table::qualified_name));
        let object_names = self.objects.iter().filter_map(|(_, object)| Some(object.as_ref()?.name.clone()));
        let schemas = self.schemas.iter().filter_map(|(id, new)| {
            match (committed.schemas.iter().find(|old| old.id == *id), new) {
                (Some(_), Some(_)) => Some(Lock::Object(*id)),
                (old, new) => old.or(new.as_ref()).map(|schema| Lock::Schema(schema.name.clone())),
            }
        });
        let dropped_schemas = self.schemas.iter().filter(|(_, new)| new.is_none()).map(|(id, _)| Lock::Object(*id));
        let names = table_names.chain(object_names).map(Lock::Name);
        tables
            .chain(objects)
            .chain(names)
            .chain(schemas)
            .chain(dropped_schemas)
            .chain(self.access_locks(committed))
            .chain(self.sequence_locks(committed))
            .collect()
    }

    fn sequence_locks(&self, committed: &Catalog) -> Vec<Lock> {
        let loses_name = |old: &Object| {
            self.objects.iter().any(|(id, new)| *id == old.id && new.as_ref().is_none_or(|new| new.name != old.name))
        };
        let gone = committed.sequences().filter(|(old, _)| loses_name(old)).map(|(old, _)| Sequence::call(&old.name));
        let defaults = self.tables.iter().flat_map(|(_, table)| table).flat_map(defaults).map(str::to_owned);
        gone.map(Lock::SequenceGone).chain(defaults.map(Lock::Default)).collect()
    }

    /// Rights go by names, so a change of these locks them too.
    fn access_locks(&self, committed: &Catalog) -> Vec<Lock> {
        let tables = self
            .tables
            .iter()
            .filter_map(|(id, new)| committed.tables.get(id).filter(|old| Some(*old) != new.as_ref()));
        let objects = committed.objects.iter().filter(|old| self.objects.iter().any(|(id, _)| *id == old.id));
        let changed = tables
            .map(|old| Securable::relation(&old.qualified_name()))
            .chain(objects.map(|old| Securable::object(old.definition.kind(), &old.name)))
            .chain(self.acls.iter().map(|(on, _)| on.clone()));
        let joined = self.roles.iter().flat_map(|(_, role)| role).flat_map(|role| role.member_of.keys());
        let used = BTreeSet::from_iter(self.acls.iter().flat_map(|(_, acl)| acl).flat_map(Acl::roles).chain(joined));
        let mut locks = Vec::from_iter(changed.map(Lock::Acl).chain(used.into_iter().cloned().map(Lock::RoleInUse)));
        for (on, acl) in &self.acls {
            let old = committed.access.acl(on);
            let policies = acl.iter().flat_map(|acl| &acl.policies);
            let new = policies.filter(|(name, policy)| old.policies.get(*name) != Some(*policy));
            locks.extend(new.flat_map(|(_, policy)| &policy.uses).map(|(used, _)| Lock::InPolicy(used.clone())));
        }
        for (name, role) in &self.roles {
            locks.push(Lock::Role(name.clone()));
            locks.extend(role.is_none().then(|| Lock::RoleGone(name.clone())));
        }
        locks
    }
}

fn edits<'a, K: Ord + Copy, V: Clone + PartialEq + 'a>(
    old: impl IntoIterator<Item = &'a V>,
    new: impl IntoIterator<Item = &'a V>,
    id: impl Fn(&V) -> K,
) -> Edits<K, V> {
    let mut old: BTreeMap<K, &V> = old.into_iter().map(|value| (id(value), value)).collect();
    let changed = new.into_iter().filter(|value| old.remove(&id(value)) != Some(value));
    let changed: Vec<_> = changed.map(|value| (id(value), Some(value.clone()))).collect();
    old.into_keys().map(|id| (id, None)).chain(changed).collect()
}

fn edit<K: PartialEq, V: Clone, T: From<V>>(items: &mut Vec<T>, edits: &Edits<K, V>, id: impl Fn(&T) -> K) {
    for (edited, value) in edits {
        match (items.iter().position(|item| id(item) == *edited), value.clone()) {
            (Some(position), Some(value)) => items[position] = value.into(),
            (Some(position), None) => drop(items.remove(position)),
            (None, value) => items.extend(value.map(T::from)),
        }
    }
}

fn map_edits<K: Ord + Clone, V: Clone + PartialEq>(old: &BTreeMap<K, V>, new: &BTreeMap<K, V>) -> Edits<K, V> {
    let removed = old.keys().filter(|key| !new.contains_key(key));
    let changed = new.iter().filter(|(key, value)| old.get(key) != Some(value)).map(|(key, _)| key);
    removed.chain(changed).map(|key| (key.clone(), new.get(key).cloned())).collect()
}

fn edit_map<K: Ord + Clone, V: Clone>(map: &mut BTreeMap<K, V>, edits: &Edits<K, V>) {
    for (key, value) in edits.iter().cloned() {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}

fn merge<K: PartialEq, V>(edits: &mut Edits<K, V>, later: Edits<K, V>) {
    edits.retain(|(id, _)| later.iter().all(|(other, _)| other != id));
    edits.extend(later);
}
