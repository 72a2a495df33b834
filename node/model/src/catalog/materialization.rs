//! The definition of a materialized view.

use serde::{Deserialize, Serialize};

use crate::column::ColumnType;
use crate::name::{QualifiedName, SchemaName};
use crate::table::{Table, is_default};

/// A log index for each partition, beginning with partition 1. It divides a table's rows by their arrival.
pub type Positions = Vec<u64>;

/// What a materialized view has in addition to a plain one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Materialization {
    /// A random identifier without an underscore, with which the names of its tables begin. Unlike an id, it survives a
    /// restore.
    pub key: String,
    /// The zone in which its rows are computed.
    pub time_zone: String,
    pub refresh: Refresh,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "a view has its materialization in a box")]
pub enum Refresh {
    /// The view has its query's result as of the last refresh.
    Complete {
        /// Such as `1 hour`. Without one, only REFRESH refreshes it.
        interval: Option<String>,
    },
    /// The view always equals its query.
    Incremental(Incremental),
}

/// A query in two steps, which name their inputs by [`input_name`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Incremental {
    /// The only table, or the large one of a join.
    pub source: QualifiedName,
    /// The source's columns that the query reads, as they were when the view was created.
    pub columns: Vec<(String, ColumnType)>,
    /// The other tables of a join. From [`crate::Feature::JoinedRollups`] on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub joined: Vec<JoinedTable>,
    /// Computes a partial result from any subset of the source's rows, and all rows of the joined tables.
    pub partial: String,
    /// Computes the query's result from the partial results of all rows.
    pub merge: String,
    /// Whether partial results may depend on the time zone.
    pub is_zoned: bool,
    /// Present if the view keeps the rows that the source's retention deletes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub history: Option<History>,
}

/// A table that the source of an incremental view is joined with. It may be the source again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JoinedTable {
    pub name: QualifiedName,
    /// See [`Incremental::columns`].
    pub columns: Vec<(String, ColumnType)>,
    /// Given only some new rows of this table, it selects the positions of all rows of the source whose partial results
    /// they may change. None if they may change any.
    pub probe: Option<String>,
}

/// The name by which the texts of the view with this key read one of its [`Incremental::inputs`]. The first also stands
/// for the partial results in the merge. No name contains another, so each can be replaced as text.
pub fn input_name(key: &str, place: usize) -> String {
    if place == 0 { key.to_owned() } else { format!("joined{place}_{}", key.get(1..).unwrap_or_default()) }
}

/// Which partial results of expired rows count. They are written in numbered batches, and a batch counts from its commit
/// on.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// The number of the batch that was begun last.
    pub last_batch: u64,
    /// The first and the last number of each sequence of committed batches.
    pub committed: Vec<(u64, u64)>,
    /// The rows of the last committed batch, while the source may still have some of them.
    pub deleting: Option<Expired>,
}

/// The rows whose time is before a cutoff.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Expired {
    pub column: String,
    /// A constant in SQL.
    pub cutoff: String,
    /// Leaves out the rows that arrived later. A restore, which renumbers rows, removes it.
    pub until: Option<Positions>,
}

/// The tables of a materialized view.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Storage {
    /// The result of the last complete refresh.
    Rows,
    /// The result of the next one, while it is written.
    NextRows,
    /// Partial results of the source's rows.
    Segments,
    /// Partial results of expired rows.
    History,
}

impl Materialization {
    /// The tables from which the view's rows may come, apart from those that its query names.
    pub fn tables(&self) -> Vec<QualifiedName> {
        match &self.refresh {
            Refresh::Complete { .. } => vec![self.table(Storage::Rows)],
            Refresh::Incremental(view) => {
                let stored = [self.table(Storage::Segments), self.table(Storage::History)];
                view.inputs().map(|(name, _)| name.clone()).chain(stored).collect()
            }
        }
    }

    pub fn table(&self, storage: Storage) -> QualifiedName {
        let suffix = match storage {
            Storage::Rows => "rows",
            Storage::NextRows => "next_rows",
            Storage::Segments => "segments",
            Storage::History => "history",
        };
        QualifiedName::new(SchemaName::STORAGE, format!("{}_{suffix}", self.key))
    }
}

impl Refresh {
    /// The value of the option `refresh`.
    pub fn option(&self) -> &str {
        match self {
            Self::Complete { interval } => interval.as_deref().unwrap_or("manual"),
            Self::Incremental(_) => "incremental",
        }
    }
}

impl Incremental {
    /// The source and then the joined tables, each with the columns that the query reads.
    pub fn inputs(&self) -> impl Iterator<Item = (&QualifiedName, &[(String, ColumnType)])> {
        let joined = self.joined.iter().map(|table| (&table.name, table.columns.as_slice()));
        [(&self.source, self.columns.as_slice())].into_iter().chain(joined)
    }

    /// Whether these tables, one for each input, still have the query's columns with their original types.
    pub fn fits<'a>(&self, tables: impl IntoIterator<Item = &'a Table>) -> bool {
        self.inputs().zip(tables).all(|((_, columns), table)| {
            columns.iter().all(|(name, kind)| table.column(name).is_some_and(|(_, column)| column.kind == *kind))
        })
    }
}

impl History {
    /// The history with its last batch, which has these rows.
    pub fn commit(&self, rows: Expired) -> Self {
        let mut committed = self.committed.clone();
        match committed.last_mut() {
            Some((_, last)) if *last + 1 == self.last_batch => *last = self.last_batch,
            _ => committed.push((self.last_batch, self.last_batch)),
        }
        Self { last_batch: self.last_batch, committed, deleting: Some(rows) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_that_was_begun_and_not_committed_never_counts() {
        let rows = Expired { column: "ts".to_owned(), cutoff: "0".to_owned(), until: None };
        let commit = |history, last_batch| History { last_batch, ..history }.commit(rows.clone());
        assert_eq!([1, 2, 4, 5].into_iter().fold(History::default(), commit).committed, [(1, 2), (4, 5)]);
    }
}
