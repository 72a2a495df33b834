//! Decides which object a name means, in a statement or in the text of a view or macro.

use std::collections::HashSet;

use raftduck_model::catalog::{
    Catalog, DatabaseName, Definition, NamePattern, Object, ObjectKind, ObjectName, QualifiedName, SchemaName,
    SearchPath,
};

/// The names of DuckDB's own functions and types, in lower case.
#[derive(Default, Debug)]
pub struct BuiltInNames {
    pub functions: HashSet<String>,
    pub table_functions: HashSet<String>,
    pub types: HashSet<String>,
}

impl BuiltInNames {
    /// Whether an object of this kind and name would hide one of them.
    pub fn has(&self, kind: ObjectKind, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        match kind {
            ObjectKind::Macro => self.functions.contains(&name),
            ObjectKind::TableMacro => self.table_functions.contains(&name),
            ObjectKind::Type => self.types.contains(&name),
            ObjectKind::Table | ObjectKind::View | ObjectKind::Sequence => false,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Lookup<'a, 'p> {
    pub catalog: &'a Catalog,
    pub built_in: &'a BuiltInNames,
    pub path: &'p SearchPath,
    /// The view or macro whose text has the names. None for a statement.
    pub within: Option<&'a Object>,
}

impl<'a> Lookup<'a, '_> {
    /// The object other than a table that a name means.
    pub(super) fn object(self, kind: ObjectKind, parts: &[String]) -> Option<&'a Object> {
        if self.catalog.objects.is_empty() {
            return None;
        }
        let written = ObjectName::from_parts(parts)?;
        let is_built_in = written.schema.is_none() && self.built_in.has(kind, &written.name);
        let names = self.catalog.candidates(&self.completed(kind, written), self.path);
        let found =
            names.iter().filter(|name| self.path.shows_name(name)).find_map(|name| self.catalog.object(kind, name))?;
        // An author cannot have meant a later macro. Syntax such as `INTEGER[]` names types too, and takes no schema.
        let is_meant = |within: &Object| kind != ObjectKind::Type && found.id < within.id;
        (!is_built_in || self.within.is_none_or(is_meant)).then_some(found)
    }

    /// Gives a name in a macro the schema that its author has most likely meant. Macros of earlier releases have names
    /// without schemas, and no record of their author's search path. Those left over are looked up in the caller's.
    pub(super) fn completed(self, kind: ObjectKind, written: ObjectName) -> ObjectName {
        let within = self.within.filter(|within| matches!(within.definition, Definition::Macro(_)));
        let Some(within) = within.filter(|_| written.schema.is_none()) else { return written };
        let has_it = |schema: &SchemaName| {
            self.catalog.occupant(kind, &QualifiedName::new(schema.clone(), &written.name)).is_some()
        };
        let only_other = || {
            let schemas = self.catalog.schemas.iter().map(|schema| &schema.name);
            let mut schemas = schemas.filter(|schema| schema.is_permanent() && has_it(schema));
            schemas.next().filter(|_| schemas.next().is_none() && !self.built_in.has(kind, &written.name)).cloned()
        };
        let schema = [within.name.schema.clone(), SchemaName::MAIN].into_iter().find(has_it).or_else(only_other);
        ObjectName { schema: schema.map(|schema| schema.to_string()), ..written }
    }

    /// Whether `x` in the call `x.f()` is a schema, and not the first argument.
    pub(super) fn is_schema(self, written: &str) -> bool {
        let schema = self.catalog.resolve_schema(written, self.path);
        let is_temporary = schema.is_temporary() || schema.is_temporary_alias();
        self.catalog.has_schema(&schema) || schema.is_system() || is_temporary
    }
}

/// The search path within the queries of an incremental view. They are resolved already, so no macro may change them.
pub fn storage_path(database: DatabaseName) -> SearchPath {
    let storage = NamePattern { name: QualifiedName::new(SchemaName::STORAGE, ""), is_prefix: true };
    SearchPath { database, visible: Some([storage].into()), ..SearchPath::default() }
}

/// The search path within a view of this schema, whose creator had the path `creators`. It has the session's rights.
pub fn view_path(schema: &SchemaName, creators: &[SchemaName], session: &SearchPath) -> SearchPath {
    let schemas = [schema].into_iter().chain(creators).cloned().collect();
    SearchPath {
        schemas,
        temporary: schema.is_temporary().then(|| schema.clone()),
        target: None,
        for_update: Vec::new(),
        ..session.clone()
    }
}
