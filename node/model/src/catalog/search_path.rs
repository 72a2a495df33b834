//! What names mean to a session, and what it may read under them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::access::{Rights, RowTest};
use crate::ids::TableId;
use crate::name::{DatabaseName, NamePattern, QualifiedName, SchemaName};

/// Where a name without a schema is looked up: in the temporary schema, then in `schemas`, then in `main`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SearchPath {
    pub database: DatabaseName,
    pub schemas: Vec<SchemaName>,
    /// The session's temporary schema, which need not exist.
    pub temporary: Option<SchemaName>,
    /// If set, names that match none of these mean nothing, except in schemas that `rights` open as a whole.
    pub visible: Option<Arc<[NamePattern]>>,
    pub rights: Arc<Rights>,
    /// The settings on which policies depend.
    pub settings: BTreeMap<String, String>,
    /// Whether a definition is only being checked, so that settings need no values.
    pub is_trial: bool,
    pub target: Option<Arc<Target>>,
    /// The tables of FOR UPDATE, whose rows also have to pass the policies for updates.
    pub for_update: Vec<TableId>,
}

/// The table that a statement changes. Its privileges are checked before the queries that read it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Target {
    pub table: QualifiedName,
    /// What those queries read in its place.
    pub stand_in: QualifiedName,
    /// They see only the rows that pass these.
    pub tests: Vec<RowTest>,
    /// Further columns, which say whether a row passes a test.
    pub flags: Vec<(&'static str, RowTest)>,
}

impl SearchPath {
    /// Whether the session may know of an object with this name.
    pub fn shows_name(&self, name: &QualifiedName) -> bool {
        match &self.visible {
            Some(visible) if !name.schema.is_temporary() => {
                self.rights.uses_as_data(&name.schema) || visible.iter().any(|pattern| pattern.matches(name))
            }
            _ => self.shows(&name.schema),
        }
    }

    /// False for the temporary schemas of other sessions, and for schemas in which nothing can be visible.
    pub fn shows(&self, schema: &SchemaName) -> bool {
        if schema.is_temporary() {
            return self.temporary.as_ref() == Some(schema);
        }
        schema.is_main()
            || self.rights.uses_as_data(schema)
            || self.visible.as_ref().is_none_or(|all| all.iter().any(|pattern| pattern.name.schema == *schema))
    }
}
