//! What a store's indexes can use of a query's conditions.

use crate::column::ColumnType;
use crate::ids::ColumnId;
use crate::table::{Constraint, ConstraintKind, Table};

/// A query needs only those rows of a table that have one of these values in a column.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lookup {
    pub table: String,
    pub column: String,
    pub values: Values,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Values {
    /// Texts that are cast to the column's type.
    Listed(Vec<String>),
    /// A column of the same type, in a table that comes with the query.
    Given { table: String, column: String },
}

impl Values {
    pub fn count(&self) -> Option<usize> {
        if let Self::Listed(texts) = self { Some(texts.len()) } else { None }
    }
}

impl ColumnType {
    /// Whether a query's constants for it can be looked up.
    pub fn is_indexable(&self) -> bool {
        matches!(self, Self::Varchar | Self::Uuid | Self::Date) || self.is_integer()
    }
}

impl Constraint {
    /// The keys for which stores keep filters. Each column of an index has its own, so that it serves alone too.
    pub fn indexed_keys(&self, table: &Table) -> Vec<Vec<ColumnId>> {
        let is = |id: &ColumnId, test: fn(&ColumnType) -> bool| {
            table.position_of(*id).is_some_and(|position| test(&table.columns[position].kind))
        };
        let mut keys = Vec::new();
        if self.is_unique() && self.is_plain() && self.columns.iter().all(|id| is(id, ColumnType::is_key)) {
            keys.push(self.columns.clone());
        }
        if let ConstraintKind::Index(index) = &self.kind {
            let number = |expression: &str| expression.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1);
            let columns = index.keys.iter().filter_map(|key| self.columns.get(number(&key.expression)?));
            keys.extend(columns.filter(|id| is(id, ColumnType::is_indexable)).map(|id| vec![*id]));
        }
        keys
    }
}

impl Table {
    /// Those of its primary key, its unique constraints and its indexes.
    pub fn indexed_keys(&self) -> Vec<Vec<ColumnId>> {
        let mut keys = Vec::from_iter(self.constraints.iter().flat_map(|constraint| constraint.indexed_keys(self)));
        keys.extend((!self.primary_key.is_empty()).then(|| self.primary_key.clone()));
        keys.sort_unstable();
        keys.dedup();
        keys
    }
}
