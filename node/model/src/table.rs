//! Table definitions, as they are in the catalog, in logs and in plans.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::column::ColumnType;
use crate::feature::Feature;
use crate::ids::{ColumnId, SchemaVersion, TableId};
use crate::name::{QualifiedName, SchemaName};
use crate::time_travel::{PastRows, TimeTravel};

mod codec;
mod constraint;
mod conversion;
mod history;
pub mod point;
mod time_zone;
mod widening;

pub use constraint::{Constraint, ConstraintKind, ForeignKey, Index, IndexKey};
pub use conversion::Projection;
pub(crate) use history::Retained;
pub use history::{ColumnChange, Conversion, History, PendingChange};
pub use time_zone::{IN_UTC, QueryZone, may_depend_on_zone};

/// One version of a table's definition. Its name, options and comments change without a new version.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Table {
    /// Never reused.
    pub id: TableId,
    /// The table's name within its schema. Comparisons ignore ASCII case.
    pub name: String,
    /// Increased by every schema change.
    pub version: SchemaVersion,
    pub columns: Vec<Column>,
    #[serde(rename = "key", default, skip_serializing_if = "is_default")]
    pub distribution: Distribution,
    #[serde(default, skip_serializing_if = "is_default")]
    pub schema: SchemaName,
    /// Empty if there is none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary_key: Vec<ColumnId>,
    /// The expressions of the CHECK constraints that it was created with, and that have no names.
    #[serde(default, skip_serializing_if = "is_default")]
    pub checks: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub constraints: Vec<Constraint>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub comment: Option<String>,
    /// The options of `WITH (name = value)`, by their names in lower case.
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub history: History,
    /// How often it was renamed, or got a constraint to enforce. It tells a store that a statement has to look the table
    /// up again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub renames: u64,
    /// How often its retention was relaxed or removed. It then lacks rows that it would keep now.
    #[serde(default, skip_serializing_if = "is_default")]
    pub relaxations: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub time_travel: Option<TimeTravel>,
    /// Only for the stored result of a materialized view.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lineage: Option<Box<Lineage>>,
}

/// The tables from which a stored result has rows, and which its view's query no longer names.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Lineage {
    /// By their present names, since a restore changes ids.
    pub sources: Vec<QualifiedName>,
    /// Whether one of them was dropped together with its policies.
    pub has_lost_policies: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Column {
    /// The column's name. Comparisons ignore ASCII case.
    pub name: String,
    /// Its DuckDB type.
    #[serde(rename = "type")]
    pub kind: ColumnType,
    /// False under NOT NULL.
    pub nullable: bool,
    /// The default value: the SQL text of a literal, or none for NULL.
    #[serde(default, skip_serializing_if = "is_default")]
    pub default: Option<String>,
    /// None while the id is the column's position: see [`Table::column_id`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub id: Option<ColumnId>,
    /// A default that a gateway evaluates for each row, such as `uuid()`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub default_expression: Option<String>,
    /// The expression of a generated column.
    #[serde(default, skip_serializing_if = "is_default")]
    pub generated: Option<String>,
    /// `GENERATED ALWAYS AS IDENTITY`: statements may give it no other value than its default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_always_default: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub comment: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub declared: Declared,
}

/// What a column's definition said that makes no difference to stores.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Declared {
    /// PostgreSQL's name of its type where that says more, such as `jsonb` or `character varying(20)`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub type_name: Option<String>,
    /// The user's type that it has, or that its elements have. From level 10 on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub user_type: Option<QualifiedName>,
    /// Its sequence comes from `AS IDENTITY`, and not from SERIAL.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_identity: bool,
}

impl Declared {
    /// Whether a gateway gives equal values the same text, so that they are equal in groups and keys too.
    pub fn has_normal_text(&self) -> bool {
        matches!(self.type_name.as_deref(), Some("inet" | "jsonb"))
    }
}

/// How a table's rows are assigned to partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Option<usize>", into = "Option<usize>")]
pub enum Distribution {
    /// Each request's rows stay together, in a partition that the request chooses.
    #[default]
    Random,
    /// By the hash of the partition key, which is the column at this position.
    Hash(usize),
    /// Every store has all rows, in the partition [`crate::meta::Meta::everywhere`].
    Replicated,
}

/// The [`Declared::type_name`] of PostgreSQL's `numeric` without a precision. To DuckDB, that word alone has one.
pub const UNBOUNDED_NUMERIC: &str = "pg_catalog.numeric";
pub(crate) const HISTORY_OPTION: &str = "history";
/// The columns that every physical table has before the user's columns: the row's partition, the index of its log
/// entry, and its position in that entry.
pub const HIDDEN_COLUMNS: [&str; 3] = ["_part", "_idx", "_ord"];
/// The size of a row's hidden columns in bytes.
pub const HIDDEN_BYTES: usize = size_of::<u32>() + size_of::<u64>() + size_of::<u32>();

/// Fields with their default are not written, so what an earlier level can hold keeps its bytes.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Column {
    /// Whether a gateway evaluates its value for rows that leave it out.
    pub fn is_computed(&self) -> bool {
        self.default_expression.is_some() || self.generated.is_some()
    }

    pub fn is_jsonb(&self) -> bool {
        self.declared.type_name.as_deref() == Some("jsonb")
    }

    pub fn is_identity(&self) -> bool {
        (self.declared.is_identity || self.is_always_default) && self.default_expression.is_some()
    }

    /// Its type as SQL, with all that its definition said.
    pub fn declared_type(&self) -> String {
        self.declared.type_name.clone().unwrap_or_else(|| self.kind.to_string())
    }

    /// The text of its default, whether that is a literal or not.
    pub fn default_sql(&self) -> Option<&str> {
        self.default_expression.as_deref().or(self.default.as_deref())
    }

    /// A nullable column without a default.
    pub fn new(name: impl Into<String>, kind: ColumnType) -> Self {
        Self {
            name: name.into(),
            kind,
            nullable: true,
            default: None,
            id: None,
            default_expression: None,
            generated: None,
            is_always_default: false,
            comment: None,
            declared: Declared::default(),
        }
    }
}

impl Table {
    pub fn is_of_changes(&self) -> bool {
        self.time_travel.is_some_and(|travel| matches!(travel.rows, PastRows::Changes { .. }))
    }

    pub fn qualified_name(&self) -> QualifiedName {
        QualifiedName::new(self.schema.clone(), &self.name)
    }

    pub fn is_replicated(&self) -> bool {
        self.distribution == Distribution::Replicated
    }

    /// The partition key's position, if there is one.
    pub fn key(&self) -> Option<usize> {
        match self.distribution {
            Distribution::Hash(position) => Some(position),
            Distribution::Random | Distribution::Replicated => None,
        }
    }

    /// The partition key's column, if there is one.
    pub fn key_column(&self) -> Option<&Column> {
        self.columns.get(self.key()?)
    }

    pub fn primary_key_positions(&self) -> Vec<usize> {
        self.primary_key.iter().filter_map(|id| self.position_of(*id)).collect()
    }

    /// The id of the column at `position`.
    pub fn column_id(&self, position: usize) -> ColumnId {
        self.columns.get(position).and_then(|column| column.id).unwrap_or(ColumnId(position as u32))
    }

    pub fn position_of(&self, id: ColumnId) -> Option<usize> {
        (0..self.columns.len()).find(|position| self.column_id(*position) == id)
    }

    /// Records every column's id, so that the columns may move.
    pub fn pin_column_ids(&mut self) {
        for (position, column) in (0..).zip(&mut self.columns) {
            column.id.get_or_insert(ColumnId(position));
        }
    }

    /// Whether a gateway has to evaluate anything for its rows.
    pub fn has_expressions(&self) -> bool {
        !self.checks.is_empty()
            || self.constraints.iter().any(|constraint| constraint.check().is_some())
            || self.columns.iter().any(|column| column.is_computed() || column.declared.has_normal_text())
    }

    /// What a cluster needs to hold this definition, apart from its distribution.
    pub fn feature(&self) -> Option<Feature> {
        if self.options.contains_key(crate::table_options::MOVE_AFTER) {
            return Some(Feature::Tiering);
        }
        if !self.constraints.is_empty() || self.columns.iter().any(|column| !is_default(&column.declared)) {
            return Some(Feature::Declarations);
        }
        if self.options.contains_key(HISTORY_OPTION) {
            return Some(Feature::Transactions);
        }
        if self.columns.iter().any(|column| column.kind.is_extended()) {
            return Some(Feature::ExtendedTypes);
        }
        if self.has_expressions() {
            return Some(Feature::ColumnExpressions);
        }
        (!self.is_compact()).then_some(Feature::Catalog)
    }

    /// Adds this table to `newest`, unless a newer version of it is there.
    pub fn join(self, newest: &mut BTreeMap<TableId, Table>) {
        if newest.get(&self.id).is_none_or(|known| known.version < self.version) {
            newest.insert(self.id, self);
        }
    }

    /// Finds a column by name, ignoring ASCII case. Returns its index too.
    pub fn column(&self, name: &str) -> Option<(usize, &Column)> {
        self.columns.iter().enumerate().find(|(_, column)| column.name.eq_ignore_ascii_case(name))
    }
}
