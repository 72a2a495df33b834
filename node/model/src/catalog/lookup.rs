//! Finds objects by their names.

use super::object::{Definition, Object, ObjectKind, View};
use super::search_path::SearchPath;
use super::{Catalog, Schema};
use crate::name::{DATABASE, ObjectName, QualifiedName, SchemaName};
use crate::table::Table;

impl Catalog {
    /// The table with this name in the schema `main`.
    pub fn table(&self, name: &str) -> Option<&Table> {
        self.table_in(&SchemaName::MAIN, name)
    }

    pub fn table_named(&self, name: &QualifiedName) -> Option<&Table> {
        self.table_in(&name.schema, &name.name)
    }

    fn table_in(&self, schema: &SchemaName, name: &str) -> Option<&Table> {
        self.tables.values().find(|table| table.name.eq_ignore_ascii_case(name) && table.schema == *schema)
    }

    /// What a name without quotes means, as in a URL. `a.b` is in the schema `a` if that exists, unless `main` has a
    /// table `"a.b"`. Then, `raftduck.a.b` names the other one.
    pub fn name_of_path(&self, path: &str) -> QualifiedName {
        let local = path.strip_prefix(DATABASE).and_then(|rest| rest.strip_prefix('.')).unwrap_or(path);
        let qualified = self.schemas.iter().filter(|schema| !schema.name.is_temporary()).find_map(|schema| {
            let (start, rest) = local.split_at_checked(schema.name.len())?;
            let name = rest.strip_prefix('.').filter(|_| start.eq_ignore_ascii_case(&schema.name))?;
            Some(QualifiedName::new(schema.name.clone(), name))
        });
        qualified.filter(|_| self.table(path).is_none()).unwrap_or_else(|| QualifiedName::main(path))
    }

    /// The inverse of [`Catalog::name_of_path`].
    pub fn path_of(&self, name: &QualifiedName) -> String {
        let path = name.to_string();
        let is_hidden = path.len() > name.name.len() && self.table(&path).is_some();
        if is_hidden { format!("{DATABASE}.{path}") } else { path }
    }

    pub fn table_by_path(&self, path: &str) -> Option<&Table> {
        self.table(path).or_else(|| self.table_named(&self.name_of_path(path)))
    }

    pub fn find_table(&self, name: &ObjectName, path: &SearchPath) -> Option<&Table> {
        self.table_named(&self.resolve(ObjectKind::Table, name, path))
    }

    pub fn object(&self, kind: ObjectKind, name: &QualifiedName) -> Option<&Object> {
        self.objects
            .iter()
            .map(|object| &**object)
            .find(|object| object.name == *name && object.definition.kind() == kind)
    }

    pub fn views(&self) -> impl Iterator<Item = (&Object, &View)> {
        self.objects.iter().filter_map(|object| match &object.definition {
            Definition::View(view) => Some((&**object, view)),
            _ => None,
        })
    }

    /// A schema other than `main`.
    pub fn schema(&self, name: &SchemaName) -> Option<&Schema> {
        self.schemas.iter().find(|schema| schema.name == *name)
    }

    pub fn has_schema(&self, name: &SchemaName) -> bool {
        name.is_main() || name.is_storage() || self.schema(name).is_some()
    }

    /// The kind of the object that has this name, among those that share their names with `kind`.
    pub fn occupant(&self, kind: ObjectKind, name: &QualifiedName) -> Option<ObjectKind> {
        if kind.is_relation() && self.table_named(name).is_some() {
            return Some(ObjectKind::Table);
        }
        let kind = if kind.is_relation() { ObjectKind::View } else { kind };
        self.object(kind, name).map(|_| kind)
    }

    /// The full name of the object that `name` means. If there is none, the name that a new one would get.
    pub fn resolve(&self, kind: ObjectKind, name: &ObjectName, path: &SearchPath) -> QualifiedName {
        let found = self
            .candidates(name, path)
            .into_iter()
            .find(|name| path.shows_name(name) && self.occupant(kind, name).is_some());
        let name = found.unwrap_or_else(|| self.place(name, path));
        // A hidden name gets a schema that never exists, so that it is missing for every caller.
        if path.visible.is_none() || path.shows_name(&name) {
            name
        } else {
            QualifiedName::new(SchemaName::temporary(uuid::Uuid::nil()), name.name)
        }
    }

    /// All that `name` may mean, in the order of the search.
    pub fn candidates(&self, name: &ObjectName, path: &SearchPath) -> Vec<QualifiedName> {
        let schemas = match name.schema.as_deref() {
            Some(schema) => vec![self.resolve_schema(schema, path)],
            None => {
                let temporary = path.temporary.clone().filter(|schema| self.has_schema(schema));
                let listed = path.schemas.iter().map(|schema| self.resolve_schema(schema, path));
                temporary.into_iter().chain(listed).chain([SchemaName::MAIN]).collect()
            }
        };
        schemas.into_iter().map(|schema| QualifiedName::new(schema, &name.name)).collect()
    }

    /// The full name of a new object.
    pub fn place(&self, name: &ObjectName, path: &SearchPath) -> QualifiedName {
        let schema = name.schema.as_deref().map(|schema| self.resolve_schema(schema, path));
        QualifiedName::new(schema.unwrap_or_else(|| self.current_schema(path)), &name.name)
    }

    /// The first schema of the path that exists.
    pub fn current_schema(&self, path: &SearchPath) -> SchemaName {
        let mut schemas = path.schemas.iter().map(|schema| self.resolve_schema(schema, path));
        schemas.find(|schema| self.has_schema(schema)).unwrap_or_default()
    }

    /// The schema that a session means. Any temporary schema is its own. PostgreSQL's default schema `public` is
    /// `main`, unless there is one of that name.
    pub fn resolve_schema(&self, written: &str, path: &SearchPath) -> SchemaName {
        let name = SchemaName::from(written);
        if name.is_temporary() || name.is_temporary_alias() {
            return path.temporary.clone().unwrap_or_else(|| "temp".into());
        }
        match self.schema(&name) {
            Some(schema) => schema.name.clone(),
            None if written.eq_ignore_ascii_case("public") => SchemaName::MAIN,
            None => name,
        }
    }
}
