//! Builds the clauses FROM and WHERE of a statement.

use std::fmt::{self, Display};

/// A relation, and the conditions that its rows have to meet. It is displayed as the SQL after FROM.
#[derive(Clone, Debug)]
pub(crate) struct Scan {
    from: String,
    conditions: Vec<String>,
}

impl Scan {
    pub(crate) fn of(from: impl Into<String>) -> Self {
        Self { from: from.into(), conditions: Vec::new() }
    }

    /// The results of these SELECTs, one after the other.
    pub(crate) fn union(selects: impl IntoIterator<Item = String>) -> Self {
        Self::of(format!("({})", Vec::from_iter(selects).join(" UNION ALL ")))
    }

    pub(crate) fn filter(mut self, condition: impl Display) -> Self {
        self.conditions.push(format!("({condition})"));
        self
    }

    pub(crate) fn filter_all(self, conditions: impl IntoIterator<Item = impl Display>) -> Self {
        conditions.into_iter().fold(self, Self::filter)
    }

    pub(crate) fn select(&self, columns: impl Display) -> String {
        format!("SELECT {columns} FROM {self}")
    }

    /// A subquery with these columns.
    pub(crate) fn project(&self, columns: impl Display) -> Self {
        Self::union([self.select(columns)])
    }
}

impl Display for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.conditions.as_slice() {
            [] => f.write_str(&self.from),
            conditions => write!(f, "{} WHERE {}", self.from, conditions.join(" AND ")),
        }
    }
}
