//! The difference between two catalogs.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Catalog, DroppedTable, Object, Schema};
use crate::ids::{ObjectId, TableId};
use crate::name::{QualifiedName, SchemaName};
use crate::table::Table;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Patch {
    tables: Edits<TableId, Table>,
    dropped: Edits<TableId, DroppedTable>,
    objects: Edits<ObjectId, Object>,
    schemas: Edits<ObjectId, Schema>,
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
}

impl Lock {
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Name(name), Self::Schema(schema)) | (Self::Schema(schema), Self::Name(name)) => {
                name.schema == *schema
            }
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
        }
    }

    pub(crate) fn apply(&self, catalog: &mut Catalog) {
        for (id, table) in self.tables.iter().cloned() {
            match table {
                Some(table) => catalog.tables.insert(id, table),
                None => catalog.tables.remove(&id),
            };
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
        tables.chain(objects).chain(names).chain(schemas).chain(dropped_schemas).collect()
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

fn merge<K: PartialEq, V>(edits: &mut Edits<K, V>, later: Edits<K, V>) {
    edits.retain(|(id, _)| later.iter().all(|(other, _)| other != id));
    edits.extend(later);
}
