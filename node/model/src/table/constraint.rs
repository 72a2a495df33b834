//! The named constraints and indexes of a table. Gateways enforce them, so they change without a new version.

use serde::{Deserialize, Serialize};

use super::{Table, is_default};
use crate::ids::ColumnId;
use crate::name::QualifiedName;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Constraint {
    /// Unique within its table. Comparisons ignore ASCII case.
    pub name: String,
    /// Its expressions call these `$1`, `$2` and so on, so that they can be renamed.
    pub columns: Vec<ColumnId>,
    pub kind: ConstraintKind,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConstraintKind {
    /// Only gives a name to [`Table::primary_key`].
    PrimaryKey,
    Unique,
    Check(String),
    ForeignKey(ForeignKey),
    Index(Index),
}

/// It is recorded, and not enforced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ForeignKey {
    pub table: QualifiedName,
    pub columns: Vec<String>,
    /// Such as `ON DELETE CASCADE`, in upper case.
    pub options: Vec<String>,
}

/// Stores build filters for its columns, and keep [`crate::indexed_expression`]s. One that is unique is enforced like a constraint.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Index {
    pub is_unique: bool,
    pub method: String,
    pub keys: Vec<IndexKey>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub predicate: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IndexKey {
    pub expression: String,
    /// Its operator class and order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: String,
}

impl Constraint {
    /// Whether gateways keep its keys distinct. Those of a primary key are left to the partitions.
    pub fn is_unique(&self) -> bool {
        matches!(self.kind, ConstraintKind::Unique | ConstraintKind::Index(Index { is_unique: true, .. }))
    }

    /// Whether gateways refuse rows because of it.
    pub fn is_enforced(&self) -> bool {
        self.is_unique() || self.check().is_some()
    }

    pub fn check(&self) -> Option<&str> {
        if let ConstraintKind::Check(expression) = &self.kind { Some(expression) } else { None }
    }

    /// Whether its key is its columns, in all rows.
    pub fn is_plain(&self) -> bool {
        let ConstraintKind::Index(Index { keys, predicate, .. }) = &self.kind else { return true };
        predicate.is_none() && keys.iter().zip(1..).all(|(key, number)| key.expression == format!("${number}"))
    }

    pub fn positions(&self, table: &Table) -> Vec<usize> {
        self.columns.iter().filter_map(|id| table.position_of(*id)).collect()
    }
}

impl Table {
    /// See [`Constraint::is_unique`].
    pub fn unique_constraints(&self) -> impl Iterator<Item = &Constraint> {
        self.constraints.iter().filter(|constraint| constraint.is_unique())
    }

    pub fn has_unique_constraints(&self) -> bool {
        self.unique_constraints().next().is_some()
    }

    /// Has its foreign keys follow a table to its new name.
    pub(crate) fn follow_table(&mut self, from: &QualifiedName, to: &QualifiedName) {
        for constraint in &mut self.constraints {
            if let ConstraintKind::ForeignKey(key) = &mut constraint.kind
                && key.table == *from
            {
                key.table = to.clone();
            }
        }
    }
}
