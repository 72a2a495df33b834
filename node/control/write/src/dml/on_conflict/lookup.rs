//! Reads a table's rows by their keys, which the stores are given along with the query.

use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::compute::concat_batches;
use bytes::Bytes;
use raftduck_model::ident::quote;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{Column, PartitionId, Partitioning, Table};
use raftduck_query::error::internal;
use raftduck_query::gather::{next_rows, reserve};
use raftduck_query::names::with_named_tables;
use raftduck_query::remote::{self, Holdings, QuarantineHandle, StoreQuery, StoreRefusal};
use raftduck_query::request::Snapshot;
use raftduck_query::ship::local::{encode_local, local_table};
use raftduck_query::{Execution, StatementError, StatementRequest, hidden_columns};
use raftduck_rows::arrow_schema;
use raftduck_rows::batch::value_bytes;
use raftduck_rows::keys::rows_by_hash;
use raftduck_wire::http::Consistency;
use raftduck_wire::proto::store::GivenTable;
use tokio::time::sleep;

use crate::dml::columns::conform;
use crate::dml::found::FoundRows;

/// The size of the rows whose keys are looked up at once. The keys are sent to stores along with a query.
pub const LOOKUP_BYTES: usize = 4 << 20;
/// The pause before stores are asked again for partitions that none could answer for.
const PAUSE: Duration = Duration::from_millis(50);

/// The rows that equal one of `rows` in the columns at the positions `key`. NULLs are equal.
pub(crate) async fn stored_rows(
    work: Execution<'_>,
    table: &Arc<Table>,
    key: &[usize],
    rows: &RecordBatch,
) -> Result<FoundRows, StatementError> {
    rows_with_keys(work, table, key, rows.project(key).map_err(internal)?).await
}

/// The same in another snapshot than the statement's.
pub(crate) async fn stored_rows_in(
    work: Execution<'_>,
    snapshot: Snapshot,
    table: &Arc<Table>,
    key: &[usize],
    rows: &RecordBatch,
) -> Result<FoundRows, StatementError> {
    let asked = &StatementRequest { snapshot, ..work.asked.clone() };
    stored_rows(Execution { asked, ..work }, table, key, rows).await
}

/// The same for `keys` that have only these columns.
pub(crate) async fn rows_with_keys(
    work: Execution<'_>,
    table: &Arc<Table>,
    key: &[usize],
    keys: RecordBatch,
) -> Result<FoundRows, StatementError> {
    let names = HIDDEN_COLUMNS.into_iter().chain(table.columns.iter().map(|column| column.name.as_str())).collect();
    FoundRows::read(matches(work, table, key, keys, names).await?, table).await
}

/// The key of each row that has one of `keys`, which have only the columns at the positions `key`.
pub(crate) async fn stored_keys(
    work: Execution<'_>,
    table: &Table,
    key: &[usize],
    keys: &RecordBatch,
) -> Result<RecordBatch, StatementError> {
    let shape = local_table(key.iter().filter_map(|position| table.columns.get(*position)));
    let names = shape.columns.iter().map(|column| column.name.as_str()).collect();
    let found = matches(work, table, key, keys.clone(), names).await?;
    let found = found.iter().map(|rows| conform(rows, &shape)).collect::<Result<Vec<_>, _>>()?;
    concat_batches(&arrow_schema::of_table(&shape), &found).map_err(internal)
}

/// The partitions that may have rows with these keys.
fn partitions_with(table: &Table, key: &[usize], keys: &RecordBatch, map: Partitioning) -> BTreeSet<PartitionId> {
    if table.is_replicated() {
        return BTreeSet::from([map.replicated()]);
    }
    let hashed = || {
        let values = keys.column(key.iter().position(|position| Some(*position) == table.key())?);
        rows_by_hash(&arrow_schema::conform(values, &table.key_column()?.kind).ok()?, map)
    };
    hashed().map_or_else(|| map.partitions().collect(), |rows| rows.into_keys().collect())
}

async fn matches(
    work: Execution<'_>,
    table: &Table,
    key: &[usize],
    rows: RecordBatch,
    columns: Vec<&str>,
) -> Result<Vec<RecordBatch>, StatementError> {
    if rows.num_rows() == 0 {
        return Ok(Vec::new());
    }
    let by_map = |map| matches_by(work, map, table, key, &rows, &columns);
    work.control.router.across_splits(work.asked.deadline, by_map).await
}

async fn matches_by(
    work: Execution<'_>,
    map: Partitioning,
    table: &Table,
    key: &[usize],
    rows: &RecordBatch,
    columns: &[&str],
) -> Result<Vec<RecordBatch>, StatementError> {
    let (mut left, mut found) = (partitions_with(table, key, rows, map), Vec::new());
    let asked = StatementRequest { consistency: Consistency::Linearizable, splits: map.splits, ..work.asked.clone() };
    let work = Execution { asked: &asked, ..work };
    let (_, exposed) = hidden_columns::expose(&with_named_tables(&work.control.view(), ""), table);
    let keys = local_table(key.iter().filter_map(|position| table.columns.get(*position)));
    let equal = |(column, values): (&Column, &ArrayRef)| {
        // Only `=` lets DuckDB skip row groups by the range of the wanted values.
        let operator = if values.null_count() == 0 { "=" } else { "IS NOT DISTINCT FROM" };
        format!("(stored.{0} {operator} wanted.{0})", quote(&column.name))
    };
    let same_key = keys.columns.iter().zip(rows.columns()).map(equal).collect::<Vec<_>>().join(" AND ");
    let names = columns.iter().copied().map(quote).collect::<Vec<_>>().join(", ");
    let (from, wanted) = (quote(&exposed.name), quote(&keys.name));
    let sql = format!("SELECT {names} FROM {from} AS stored SEMI JOIN {wanted} AS wanted ON {same_key}");
    let rows = vec![encode_local(rows.columns(), &keys)?];
    let given = [GivenTable { table: keys.to_json().map_err(internal)?.into(), rows, id: Bytes::new() }];
    let quarantine = QuarantineHandle::new(work.statements.quarantine.clone(), asked.digest());

    loop {
        for held in Holdings::of(&work.control.view(), table.id.0 as usize).list() {
            let partitions: Vec<PartitionId> = held.partitions.intersection(&left).copied().collect();
            if partitions.is_empty() {
                continue;
            }
            let query = StoreQuery {
                store: held.store,
                name: "",
                sql: &sql,
                tables: slice::from_ref(&exposed),
                partitions: &partitions,
                read_bounds: None,
                given: &given,
                may_have_given: false,
                in_any_order: true,
                watched: &[],
                accepts_cached: false,
                cached: None,
                premises: &[],
                max_rows: None,
                delivery: None,
                quarantine: &quarantine,
            };
            match read(work, query).await {
                Ok(rows) => {
                    found.extend(rows);
                    reserve(&asked, found.iter().map(value_bytes).sum())?;
                    left = &left - &held.partitions;
                }
                // The new map is on its way.
                Err(StoreRefusal::Final(StatementError::CatalogChanged(_)))
                    if work.control.view().meta.growth.is_cutting => {}
                Err(StoreRefusal::Final(error)) if !matches!(error, StatementError::NoQuorum(_)) => return Err(error),
                Err(_) => {}
            }
        }
        match left.first() {
            None => return Ok(found),
            Some(_) if asked.time_left() > PAUSE => sleep(PAUSE).await,
            Some(partition) => {
                return Err(StatementError::NoQuorum(format!("no store can read partition {partition} now")));
            }
        }
    }
}

async fn read(work: Execution<'_>, query: StoreQuery<'_>) -> Result<Vec<RecordBatch>, StoreRefusal> {
    let (_, mut pieces) = remote::open(work, query).await?.pieces(work.asked.deadline)?;
    Ok(next_rows(work.asked, &mut pieces, usize::MAX).await?.0)
}
