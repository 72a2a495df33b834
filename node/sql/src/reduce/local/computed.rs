//! Recognises the expressions by which stores have exchanged rows. Each counts as a further column of its table.

use raftduck_model::table::Table;

use super::LocalChecker;
use crate::ast::{Expr, Field};
use crate::reduce::scope::{Scope, column_in};
use crate::reduce::shuffle_key::ComputedKey;

pub(super) struct ComputedColumn<'a> {
    id: usize,
    /// An expression over the columns of `table`, whose ids begin with `first`.
    value: &'a Expr,
    table: &'a Table,
    first: usize,
}

impl ComputedColumn<'_> {
    /// Whether `own`, which is a part of its value, is the same as an expression in these scopes.
    fn is_same(&self, own: &Expr, other: &Expr, scopes: &[Scope]) -> bool {
        let Some(name) = own.unqualified_name() else {
            let is_same = |own: &Expr, other: &Expr| own.alias == other.alias && self.is_same(own, other, scopes);
            return own.kind.eq_by(&other.kind, &is_same);
        };
        self.table.column(name).is_some_and(|(place, _)| column_in(scopes, other) == Some(self.first + place))
    }
}

impl<'a> LocalChecker<'a> {
    /// Returns the id of the column with the key's value. `first` is the id of the table's first column.
    pub(super) fn add_computed(&mut self, key: &'a ComputedKey, table: &'a Table, first: usize) -> usize {
        if let Some((place, _)) = key.value.unqualified_name().and_then(|name| table.column(name))
            && let Some(kind) = self.kinds.get_mut(first + place)
        {
            *kind = Some(key.kind.clone());
            return first + place;
        }
        let id = self.new_column(Some(key.kind.clone()));
        self.computed.push(ComputedColumn { id, value: &key.value, table, first });
        id
    }

    /// The column, plain or computed, that has the value of an expression. Its names are searched from the innermost query
    /// outwards.
    pub(super) fn column_for(&self, value: &Expr) -> Option<usize> {
        self.column_among(&self.scopes, value)
    }

    /// The same, if it reads only columns of the innermost query.
    pub(super) fn own_column_for(&self, value: &Expr) -> Option<usize> {
        self.column_among(std::slice::from_ref(self.scopes.last()?), value)
    }

    fn column_among(&self, scopes: &[Scope], value: &Expr) -> Option<usize> {
        if value.is_column() {
            return column_in(scopes, value);
        }
        self.computed.iter().find(|column| column.is_same(column.value, value, scopes)).map(|column| column.id)
    }
}
