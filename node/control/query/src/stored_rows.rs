//! Counts a table's rows by the log entries that wrote them. An UPDATE moves a row to a new entry, so only unchanged
//! rows count for the entry that inserted them.

use futures::future::BoxFuture;
use raftduck_cluster::catalog;
use raftduck_cluster::control::Control;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::meta::Meta;
use raftduck_model::{Feature, PartitionId, Slot, Table};
use raftduck_request::caller::Caller;
use raftduck_sql::materialized::{Span, in_spans, with_row_ids};
use serde::{Deserialize, Serialize};
use tokio::time::timeout_at;

use crate::gather::{for_each_batch, numbers};
use crate::prepare::Names;
use crate::{Execution, StatementError, StatementRequest, Statements};

/// The rows that one request has written to a partition.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct WrittenRows {
    pub partition: PartitionId,
    /// The version of the map at that time.
    #[serde(default)]
    pub splits: u32,
    /// The range of their `_idx`. Other transactions in it have other slots.
    pub first: u64,
    pub last: u64,
    pub rows: u64,
    /// Those that were left out because their primary keys were taken.
    pub ignored: u64,
}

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

    /// How many of these rows the table has.
    pub async fn count(self, written: &[WrittenRows]) -> Result<u64, StatementError> {
        let (first, last) = (written.iter().map(|it| it.first).min(), written.iter().map(|it| it.last).max());
        let Some((first, last)) = first.zip(last) else { return Ok(0) };
        // The query may run by a later map than the newest one now.
        let (mask, map) =
            (u64::from(Slot::MAX.0), self.control.router.map().at(self.control.view().meta.growth.wanted));
        let term = |WrittenRows { partition, splits, first, last, .. }: &WrittenRows| {
            let partitions =
                Vec::from_iter(map.descendants(*partition, *splits).iter().map(ToString::to_string)).join(", ");
            format!(
                "_part IN ({partitions}) AND _idx BETWEEN {first} AND {last} AND (_idx & {mask}) = {}",
                first & mask
            )
        };
        let (rows, terms) = (with_row_ids(self.table), written.iter().map(term).collect::<Vec<_>>().join(" OR "));
        // The range lets stores skip row groups.
        let sql = format!("SELECT count(*) FROM {rows} WHERE _idx BETWEEN {first} AND {last} AND ({terms})");
        Ok(self.query(&sql).await?.into_iter().map(|[rows]| rows).sum())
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
    generated_numbers(work, StatementRequest { is_per_store: true, ..work.asked.derived() }, sql).await
}

/// The same with a request that is derived from that of `work`, and says where the query runs.
pub(crate) async fn generated_numbers<const N: usize>(
    work: Execution<'_>,
    mut asked: StatementRequest,
    sql: &str,
) -> Result<Vec<[u64; N]>, StatementError> {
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

/// The number of positions that divide a table's rows: one for each bucket, and the replicated partition's if it is there.
pub(crate) fn position_count(meta: &Meta, table: &Table) -> usize {
    meta.bucket_count().map_or(0, |buckets| buckets.get() as usize) + usize::from(table.is_replicated())
}

/// The condition for the rows between which no transaction can add any more. It names hidden columns.
pub(crate) async fn settled_rows(work: Execution<'_>, table: &Table) -> Result<String, StatementError> {
    let until = settled_positions(work, table, false).await?;
    Ok(until.map_or("true".to_owned(), |until| in_spans(&[Span { after: vec![0; until.len()], until: Some(until) }])))
}

/// The `_idx` up to which that holds in all partitions. None if the cluster has no transactions.
pub async fn settled_index(work: Execution<'_>, table: &Table) -> Result<Option<u64>, StatementError> {
    Ok(settled_positions(work, table, true).await?.and_then(|until| until.into_iter().min()))
}

fn settled_positions<'a>(
    Execution { control, asked, .. }: Execution<'a>,
    table: &'a Table,
    aligns: bool,
) -> BoxFuture<'a, Result<Option<Vec<u64>>, StatementError>> {
    Box::pin(async move {
        if !control.view().meta.has(Feature::Transactions) {
            return Ok(None);
        }
        let settled = control.router.settled(table.id, aligns, asked.deadline).await;
        let settled = settled.map_err(|error| WriteError::Unwritten(error.nothing_written()))?;
        Ok(Some(settled.into_values().take(position_count(&control.view().meta, table)).collect()))
    })
}
