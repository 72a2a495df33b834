//! The things that have owners and grants.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::privileges::Privileges;
use crate::ids::TableId;
use crate::name::{DATABASE, QualifiedName};

/// Objects go by their names, so one that is replaced or rebuilt keeps its grants and policies.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Securable {
    Database,
    Schema(String),
    Object {
        class: Class,
        schema: String,
        name: String,
    },
    /// A table that can be brought back.
    Dropped(TableId),
    Source(String),
    /// All keys with this prefix. Here and in the name of a queue, case counts.
    Keys(String),
    Queue(String),
    /// What a role is going to create, in one schema or in any.
    Defaults {
        creator: String,
        schema: Option<String>,
        class: Class,
    },
}

/// The objects of a class share their names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Class {
    Schema,
    /// Tables and views.
    Relation,
    Sequence,
    Macro,
    TableMacro,
    Type,
}

impl Class {
    fn privileges(self) -> Privileges {
        use Privileges as P;
        match self {
            Self::Schema => P::USAGE | P::CREATE,
            Self::Relation => P::ROWS | P::TRUNCATE | P::REFERENCES | P::TRIGGER | P::MAINTAIN,
            Self::Sequence => P::USAGE | P::SELECT | P::UPDATE,
            Self::Macro | Self::TableMacro | Self::Type => P::NONE,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Schema => "schema",
            Self::Relation => "table",
            Self::Sequence => "sequence",
            Self::Macro | Self::TableMacro => "macro",
            Self::Type => "type",
        }
    }
}

impl Securable {
    pub fn schema(name: &str) -> Self {
        Self::Schema(name.to_ascii_lowercase())
    }

    pub fn object(class: impl Into<Class>, QualifiedName { schema, name }: &QualifiedName) -> Self {
        Self::Object { class: class.into(), schema: schema.to_ascii_lowercase(), name: name.to_ascii_lowercase() }
    }

    pub fn relation(name: &QualifiedName) -> Self {
        Self::object(Class::Relation, name)
    }

    pub fn qualified_name(&self) -> Option<QualifiedName> {
        if let Self::Object { schema, name, .. } = self {
            Some(QualifiedName::new(schema.as_str(), name))
        } else {
            None
        }
    }

    /// All that can be granted on it.
    pub fn privileges(&self) -> Privileges {
        use Privileges as P;
        match self {
            Self::Database => P::CREATE | P::TEMPORARY | P::CONNECT,
            Self::Schema(_) => Class::Schema.privileges(),
            Self::Object { class, .. } | Self::Defaults { class, .. } => class.privileges(),
            Self::Dropped(_) => Class::Relation.privileges(),
            Self::Source(_) | Self::Keys(_) => P::SELECT | P::UPDATE,
            Self::Queue(_) => P::SELECT | P::INSERT | P::UPDATE,
        }
    }

    pub fn kind(&self) -> &'static str {
        match self {
            Self::Database => "database",
            Self::Schema(_) => "schema",
            Self::Object { class, .. } => class.name(),
            Self::Dropped(_) => "dropped table",
            Self::Source(_) => "source",
            Self::Keys(_) => "key prefix",
            Self::Queue(_) => "queue",
            Self::Defaults { .. } => "future",
        }
    }

    pub fn name(&self) -> String {
        match self {
            Self::Database => DATABASE.to_owned(),
            Self::Schema(name) | Self::Source(name) | Self::Keys(name) | Self::Queue(name) => name.clone(),
            Self::Object { schema, name, .. } => QualifiedName::new(schema.as_str(), name).to_string(),
            Self::Dropped(id) => id.to_string(),
            Self::Defaults { creator, schema: None, class } => format!("{}s of {creator}", class.name()),
            Self::Defaults { creator, schema: Some(schema), class } => {
                format!("{}s of {creator} in {schema}", class.name())
            }
        }
    }
}

impl fmt::Display for Securable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:.520}", self.kind(), self.name())
    }
}
