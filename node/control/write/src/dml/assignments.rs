//! The values that UPDATE, ON CONFLICT and MERGE give to columns, as parts of a query.

use std::collections::BTreeMap;
use std::ops::Range;

use raftduck_model::ident::quote;
use raftduck_model::{Column, Table};
use raftduck_query::prepare::spliced::SplicedSql;
use raftduck_query::{StatementError, StatementRequest};
use raftduck_rows::draft;
use raftduck_sql::head::Assignment;

use super::columns::{check_settable, positions};

/// The new values by the positions of their columns.
pub(crate) type Assignments = BTreeMap<usize, NewValue>;

pub enum NewValue {
    /// An expression in the user's statement.
    Written(Range<usize>),
    Generated(String),
    Default,
}

impl NewValue {
    pub(crate) fn of(statement: &str, value: &Range<usize>) -> Self {
        let is_default = statement.get(value.clone()).is_some_and(|text| text.eq_ignore_ascii_case("DEFAULT"));
        if is_default { Self::Default } else { Self::Written(value.clone()) }
    }

    /// `table` is SQL.
    pub(crate) fn column(table: &str, column: &str) -> Self {
        Self::Generated(format!("{table}.{}", quote(column)))
    }

    pub(crate) fn assigned(table: &Table, set: &[Assignment], statement: &str) -> Result<Assignments, StatementError> {
        let names: Vec<String> = set.iter().map(|(name, _)| name.clone()).collect();
        let values = set.iter().map(|(_, value)| Self::of(statement, value));
        Self::checked(table, positions(table, Some(&names))?.into_iter().zip(values).collect())
    }

    pub(crate) fn checked(table: &Table, set: Assignments) -> Result<Assignments, StatementError> {
        set.iter()
            .filter(|(_, value)| !value.is_default())
            .try_for_each(|(at, _)| check_settable(&table.columns[*at]))?;
        Ok(set)
    }

    pub(crate) fn is_default(&self) -> bool {
        matches!(self, Self::Default)
    }

    /// Appends the value, cast to the column's type.
    pub(crate) fn push_to(&self, sql: &mut SplicedSql, asked: &StatementRequest, column: &Column) {
        let cast = asked.column_cast()("\0", &column.kind);
        let (before, after) = cast.split_once('\0').unwrap_or_default();
        sql.push(before).push("(");
        match self {
            Self::Written(value) => sql.push_user(&asked.sql, value),
            Self::Generated(value) => sql.push(value),
            Self::Default => sql.push(column.default.as_deref().unwrap_or("NULL")),
        };
        sql.push("\n)").push(after);
    }
}

/// Appends all columns of a changed row's [`draft`], each after a comma. The stored row is named `alias`.
pub(crate) fn push_row(sql: &mut SplicedSql, asked: &StatementRequest, table: &Table, alias: &str, set: &Assignments) {
    for (position, column) in table.columns.iter().enumerate() {
        sql.push(", ");
        match set.get(&position) {
            Some(value) => value.push_to(sql, asked, column),
            None => _ = sql.push(&format!("{}.{}", quote(alias), quote(&column.name))),
        }
    }
    for position in draft::positions(table) {
        sql.push(&format!(", {}", set.get(&position).is_some_and(NewValue::is_default)));
    }
}
