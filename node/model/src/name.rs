//! Names of schemas and of the objects in them. All comparisons ignore ASCII case.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::ident::quote;

/// The name of a cluster's only database.
pub const DATABASE: &str = "raftduck";

/// What a session's results call the database. Statements may use either name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DatabaseName {
    /// [`DATABASE`], for clients that name it when they connect.
    Own,
    /// DuckDB's default, with which programs that use the HTTP API may compare.
    #[default]
    Memory,
}

impl DatabaseName {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Own => DATABASE,
            Self::Memory => "memory",
        }
    }

    pub fn is_known(name: &str) -> bool {
        [Self::Own, Self::Memory].iter().any(|known| name.eq_ignore_ascii_case(known.as_str()))
    }
}

const TEMPORARY_PREFIX: &str = "pg_temp_";

#[derive(Clone, Eq, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SchemaName(Cow<'static, str>);

impl SchemaName {
    /// The schema that every catalog has.
    pub const MAIN: Self = Self(Cow::Borrowed("main"));
    /// The schema of the tables in which materialized views store rows. Every catalog has it, and none lists it.
    pub const STORAGE: Self = Self(Cow::Borrowed("raftduck_storage"));

    /// The schema of a session's temporary objects.
    pub fn temporary(session: Uuid) -> Self {
        Self(format!("{TEMPORARY_PREFIX}{}", session.simple()).into())
    }

    pub fn is_main(&self) -> bool {
        *self == Self::MAIN
    }

    pub fn is_storage(&self) -> bool {
        *self == Self::STORAGE
    }

    /// Whether its objects are those that users have created to last.
    pub fn is_permanent(&self) -> bool {
        !self.is_temporary() && !self.is_storage()
    }

    pub fn is_temporary(&self) -> bool {
        self.get(..TEMPORARY_PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(TEMPORARY_PREFIX))
    }

    /// Whether the name stands for the current session's temporary schema.
    pub fn is_temporary_alias(&self) -> bool {
        self.eq_ignore_ascii_case("temp") || self.eq_ignore_ascii_case("pg_temp")
    }

    /// Whether the schema holds the system's own tables.
    pub fn is_system(&self) -> bool {
        let names = [DATABASE, "information_schema", "pg_catalog", "system"];
        self.is_storage() || names.iter().any(|name| self.eq_ignore_ascii_case(name))
    }
}

impl Default for SchemaName {
    fn default() -> Self {
        Self::MAIN
    }
}

impl From<&str> for SchemaName {
    fn from(name: &str) -> Self {
        if name.eq_ignore_ascii_case(&Self::MAIN) { Self::MAIN } else { Self(name.to_owned().into()) }
    }
}

impl Deref for SchemaName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl PartialEq for SchemaName {
    fn eq(&self, other: &Self) -> bool {
        self.0.eq_ignore_ascii_case(&other.0)
    }
}

impl fmt::Display for SchemaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

/// The full name of an object. [`fmt::Display`] leaves out `main` and temporary schemas, and quotes nothing.
#[derive(Clone, Eq, Debug, Serialize, Deserialize)]
pub struct QualifiedName {
    #[serde(default, skip_serializing_if = "SchemaName::is_main")]
    pub schema: SchemaName,
    pub name: String,
}

impl QualifiedName {
    pub fn new(schema: impl Into<SchemaName>, name: impl Into<String>) -> Self {
        Self { schema: schema.into(), name: name.into() }
    }

    pub fn main(name: impl Into<String>) -> Self {
        Self::new(SchemaName::MAIN, name)
    }

    /// The name in SQL, with the same meaning under every search path.
    pub fn sql(&self) -> String {
        format!("{}.{}", quote(&self.schema), quote(&self.name))
    }
}

impl PartialEq for QualifiedName {
    fn eq(&self, other: &Self) -> bool {
        self.name.eq_ignore_ascii_case(&other.name) && self.schema == other.schema
    }
}

impl fmt::Display for QualifiedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.schema.is_main() && !self.schema.is_temporary() {
            write!(f, "{}.", self.schema)?;
        }
        f.write_str(&self.name)
    }
}

/// A name as a statement has it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ObjectName {
    pub schema: Option<String>,
    pub name: String,
}

impl ObjectName {
    /// Reads `name`, `schema.name` or `database.schema.name`. None for another database, or another number of parts.
    pub fn from_parts(parts: &[impl AsRef<str>]) -> Option<Self> {
        let (schema, name) = match parts {
            [name] => (None, name),
            [schema, name] => (Some(schema), name),
            [database, schema, name] if DatabaseName::is_known(database.as_ref()) => (Some(schema), name),
            // In DuckDB, temporary objects are in a database of their own.
            [database, schema, name]
                if database.as_ref().eq_ignore_ascii_case("temp") && SchemaName::from(schema.as_ref()).is_main() =>
            {
                (Some(database), name)
            }
            _ => return None,
        };
        Some(Self { schema: schema.map(|schema| schema.as_ref().to_owned()), name: name.as_ref().to_owned() })
    }

    pub fn sql(&self) -> String {
        match &self.schema {
            Some(schema) => format!("{}.{}", quote(schema), quote(&self.name)),
            None => quote(&self.name).into_owned(),
        }
    }
}

impl From<&str> for ObjectName {
    fn from(name: &str) -> Self {
        Self { schema: None, name: name.to_owned() }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(schema) = self.schema.as_deref().filter(|schema| !SchemaName::from(*schema).is_main()) {
            write!(f, "{schema}.")?;
        }
        f.write_str(&self.name)
    }
}

/// One name, or all names in a schema that have a prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamePattern {
    pub name: QualifiedName,
    pub is_prefix: bool,
}

impl NamePattern {
    pub fn matches(&self, other: &QualifiedName) -> bool {
        let compared = if self.is_prefix { other.name.get(..self.name.name.len()) } else { Some(other.name.as_str()) };
        self.name.schema == other.schema && compared.is_some_and(|name| name.eq_ignore_ascii_case(&self.name.name))
    }
}
