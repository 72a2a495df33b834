//! Counts a table's rows by the log entries that wrote them. An UPDATE moves a row to a new entry, so only unchanged
//! rows count for the entry that inserted them.

use std::collections::BTreeMap;

use raftduck_cluster::catalog;
use raftduck_cluster::control::Control;
use raftduck_model::{LogIndex, PartitionId, Table};
use raftduck_request::caller::Caller;
use raftduck_sql::materialized::with_row_ids;
use tokio::time::timeout_at;

use crate::gather::{for_each_batch, numbers};
use crate::prepare::Names;
use crate::{Execution, StatementError, StatementRequest, Statements};

/// A number of rows for each of some log entries.
pub type RowsByEntry = BTreeMap<(PartitionId, LogIndex), u64>;

/// The rows of one table.
#[derive(Clone, Copy)]
pub struct StoredRows<'a> {
    pub control: &'a Control,
    pub statements: &'a Statements,
    /// The request whose deadline and memory the queries have.
    pub asked: &'a StatementRequest,
    pub table: &'a Table,
}

impl StoredRows<'_> {
    pub async fn is_empty(self) -> Result<bool, StatementError> {
        let counts = self.query::<1>(&format!("SELECT count(*) FROM {}", with_row_ids(self.table))).await?;
        Ok(counts.iter().all(|[rows]| *rows == 0))
    }

    /// How many of the `expected` rows the table lacks.
    pub async fn missing(self, mut expected: RowsByEntry) -> Result<u64, StatementError> {
        let indexes = expected.keys().map(|(_, index)| index.0);
        let Some((first, last)) = indexes.clone().min().zip(indexes.clone().max()) else { return Ok(0) };
        let listed = indexes.map(|index| index.to_string()).collect::<Vec<_>>().join(", ");
        // The range lets stores skip row groups.
        let sql = format!(
            "SELECT _part, _idx, count(*) FROM {} WHERE _idx BETWEEN {first} AND {last} AND _idx IN ({listed}) \
             GROUP BY _part, _idx",
            with_row_ids(self.table)
        );
        for [partition, index, found] in self.query(&sql).await? {
            if let Some(rows) = expected.get_mut(&(PartitionId(partition as u32), LogIndex(index))) {
                *rows = rows.saturating_sub(found);
            }
        }
        Ok(expected.values().sum())
    }

    pub async fn query<const N: usize>(self, sql: &str) -> Result<Vec<[u64; N]>, StatementError> {
        let Self { control, statements, asked, .. } = self;
        let query = || numbers_per_store(Execution { control, statements, asked }, sql);
        catalog::with_current_catalog(control, asked.deadline, false, StatementError::staleness, query).await
    }
}

/// Runs a query for `N` numbers on each store that is asked, and returns the rows of all. It may name tables by
/// [`with_row_ids`].
pub(crate) async fn numbers_per_store<const N: usize>(
    work: Execution<'_>,
    sql: &str,
) -> Result<Vec<[u64; N]>, StatementError> {
    let mut asked = StatementRequest { is_per_store: true, ..work.asked.derived() };
    // A store keeps a slot for other callers. The caller's own slots may all hold results that wait for this count.
    asked.call.caller = Caller::Views;
    let work = Execution { asked: &asked, ..work };
    let query = Box::pin(work.select_as(work.control.view(), sql, None, Names::Generated, false));
    let answer = timeout_at(asked.deadline, query).await.map_err(|_| asked.timeout_error())??;
    let mut rows = Vec::new();
    for_each_batch(&asked, answer.pieces, |batch| {
        rows.extend(numbers(&batch)?);
        Ok(())
    })
    .await?;
    Ok(rows)
}
