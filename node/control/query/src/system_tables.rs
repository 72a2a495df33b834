//! System tables. Those of the schema `raftduck`, such as `raftduck.kv`, show what the API says about keys, jobs,
//! schedules, stores, partitions and sessions. Those of `information_schema` show the catalog, which many tools read
//! first.
//!
//! Statements that read them run in a query process, which receives their rows like those of stores.

use arrow::array::RecordBatch;
use bytes::Bytes;
use raftduck_cluster::route::split::slices;
use raftduck_cluster::source_status::Board;
use raftduck_cluster::view::status;
use raftduck_cluster::{keys, query_log};
use raftduck_duckdb::QueryProcess;
use raftduck_formats::Format;
use raftduck_jobs::{ALL_JOBS_PREFIX, parse_job_change, parse_schedule};
use raftduck_model::access::{Privileges, Securable};
use raftduck_model::ident::mentions;
use raftduck_model::{Feature, Table, TableId, kv};
use raftduck_request::caller::Caller;
use raftduck_rows::batch;
use raftduck_sql::StatementInfo;
use raftduck_wire::http::{JobInfo, PartitionStatus, Schedule};
use raftduck_wire::proto::store::KeyWithValue;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::VecDeque;
use tokio::sync::Mutex;

use crate::error::internal;
use crate::{Execution, StatementError, StatementRequest};

mod access;
mod activity;
mod definitions;
mod listing;
mod moved_rows;
mod promql;
mod sizes;

pub use definitions::find;
use definitions::{ActivityListing, INFORMATION_SCHEMA, Source};
use listing::Lister;
use raftduck_cluster::transaction::{self, OpenTransaction};
use raftduck_model::meta::Meta;

/// The rows that are checked against policies. A query process gets them like those of a system table.
pub const GIVEN_ROWS: TableId = TableId(TableId::FIRST_RESERVED.0 + 80);

/// Rows are sent in pieces, since a catalog may have a million columns.
const PIECE_BYTES: usize = 1 << 20;

/// Whether a statement may name a system table that shows the catalog.
pub fn may_name_catalog(sql: &str) -> bool {
    let names = [INFORMATION_SCHEMA, "duckdb_", "dropped_tables", "materialized_views", ".macros", ".types"];
    let mut names = names.into_iter().chain([
        ".roles",
        ".grants",
        ".policies",
        ".tokens",
        ".audit_log",
        "table_sizes",
        "moved_rows",
    ]);
    names.any(|name| mentions(sql, name))
}

pub(crate) fn are_read(facts: &StatementInfo) -> bool {
    facts.tables.keys().any(|table| contains(*table))
}

pub(crate) fn contains(table: TableId) -> bool {
    table >= TableId::FIRST_RESERVED
}

/// Sends the rows of a system table to a process, which knows it as `table` and by `number`.
pub(crate) async fn send_rows(
    work: Execution<'_>,
    process: &Mutex<QueryProcess>,
    table: &Table,
    number: u32,
) -> Result<(), StatementError> {
    let Execution { control, asked, .. } = work;
    let rows = Rows { asked, process, table, number };
    if let Some(given) = asked.call.given_rows.as_ref().filter(|_| table.id == GIVEN_ROWS) {
        return rows.send_given(given).await;
    }
    if let Some(series) = asked.call.promql_results.get(&table.id) {
        return Box::pin(promql::send(&rows, series)).await;
    }
    let reader = keys::KeyReader { control, consistency: asked.consistency, deadline: asked.deadline };
    let unknown = || StatementError::Internal(format!("the cluster has no table {}", table.name));
    let known = definitions::by_id(table.id).ok_or_else(unknown)?;
    match known.source {
        Source::Keys => rows.send_keys(reader, b"", |found| Some(of(keys::info(found)))).await?,
        Source::Jobs => {
            rows.send_keys(reader, ALL_JOBS_PREFIX, |found| parse_job_change(&found.key, &found.value).map(job)).await?
        }
        Source::Stores => rows.send(status::cluster(&control.view()).stores.into_iter().map(of)).await?,
        Source::Partitions => {
            let partition = |partition: PartitionStatus| {
                let stores: Vec<_> = partition.replicas.iter().map(|replica| replica.store.clone()).collect();
                with(of(partition), [("replicas", json!(stores))])
            };
            rows.send(status::cluster(&control.view()).partitions.into_iter().map(partition)).await?;
        }
        Source::Activity(listing) => {
            // Earlier releases let any statement read `queries`.
            if !matches!(listing, ActivityListing::Queries) {
                check_has_token(asked, known.name)?;
            }
            rows.send(activity::rows(work, listing).await.into_iter()).await?;
        }
        Source::QueryLog => {
            control.view().meta.require(Feature::QueryLog)?;
            check_has_token(asked, known.name)?;
            let (mut log, only) = (query_log::Reader::open(control).await, asked.call.bearer.sees_only());
            while let Some(mut entries) = log.next().await {
                entries.retain(|entry| only.is_none_or(|caller| caller.number() == entry.caller));
                rows.send(entries.into_iter().map(of)).await?;
            }
        }
        Source::Transactions => {
            control.view().meta.require(Feature::Transactions)?;
            let (catalog, only) = (asked.call.visible_catalog(&control.view().meta), asked.call.bearer.sees_only());
            let mut open = transaction::list(control, asked.deadline).await?;
            open.retain(|open| only.is_none_or(|caller| caller.number() == open.owner.caller));
            rows.send(open.into_iter().map(|open| open_transaction(open, &catalog))).await?;
        }
        Source::Sources => {
            // An error may quote a record.
            let (access, rights) = (control.view().meta.access.clone(), asked.call.bearer.rights());
            let is_shown = |name: &String| {
                access.check(&rights, &Securable::Source(name.to_ascii_lowercase()), Privileges::SELECT).is_ok()
            };
            let board = Board::read(control)
                .await
                .map_err(|problem| StatementError::NoQuorum(problem.body().detail.clone()))?;
            rows.send(
                board
                    .sources()
                    .into_iter()
                    .filter(|it| is_shown(&it.source))
                    .map(|it| with(of(&it), [("lag_seconds", json!(it.lag_seconds()))])),
            )
            .await?;
        }
        Source::Catalog(listing) => {
            let catalog = asked.call.visible_catalog(&control.view().meta);
            let lister = Lister::new(&catalog, asked.call.database, known.schema == INFORMATION_SCHEMA);
            let lister = lister.with_row_counts(Box::pin(sizes::row_counts(work, &catalog, table)).await);
            rows.send(lister.rows(listing)).await?;
        }
        Source::TableSizes => rows.send(Box::pin(sizes::rows(work, table)).await.into_iter().map(of)).await?,
        Source::MovedRows => rows.send(Box::pin(moved_rows::rows(work, table)).await?.into_iter().map(of)).await?,
        Source::Access(listing) => rows.send(access::rows(work, listing).into_iter().map(of)).await?,
        Source::MaterializedViews => rows.send(Box::pin(work.view_statuses()).await?.into_iter().map(of)).await?,
        Source::Schedules => {
            rows.send_keys(reader, &kv::SCHEDULES, |found| parse_schedule(&found.key, &found.value).map(schedule))
                .await?
        }
    }
    Ok(())
}

/// Refuses a table of the caller's own rows to a materialized view, and to a job without an author.
fn check_has_token(asked: &StatementRequest, table: &str) -> Result<(), StatementError> {
    if matches!(asked.call.bearer.caller, Caller::Jobs | Caller::Views) {
        return Err(StatementError::refused(
            format!("the rows of raftduck.{table} depend on the token, and this statement runs without one"),
            "copy them with a schedule; add a schedule of an earlier release again, so that it has an author",
        ));
    }
    Ok(())
}

fn job((queue, job): (String, JobInfo)) -> Map<String, Value> {
    let failure = job.failures.last().map(|failure| failure.error.clone());
    with(of(job), [("queue", json!(queue)), ("last_failure", json!(failure))])
}

fn open_transaction(open: OpenTransaction, catalog: &Meta) -> Map<String, Value> {
    let tables = open.tables.iter().filter_map(|id| Some(catalog.tables.get(id)?.qualified_name().to_string()));
    let began = jiff::Timestamp::from_microsecond(open.begun.unix_micros() as i64).ok();
    of(json!({
        "id": open.id.to_string(), "gateway": open.owner.gateway, "began": began.map(|began| began.to_string()),
        "waits_for": open.waits_for.map(|holder| holder.to_string()), "tables": Vec::from_iter(tables),
    }))
}

fn schedule((queue, name, schedule): (String, String, Schedule)) -> Map<String, Value> {
    of(json!({
        "queue": queue, "schedule": name, "cron": schedule.cron, "time_zone": schedule.time_zone,
        "every_ms": schedule.every_ms, "payload": schedule.job.payload.get(),
    }))
}

fn of(answer: impl Serialize) -> Map<String, Value> {
    match serde_json::to_value(answer) {
        Ok(Value::Object(fields)) => fields,
        _ => Map::new(),
    }
}

fn with<const FIELDS: usize>(mut row: Map<String, Value>, fields: [(&str, Value); FIELDS]) -> Map<String, Value> {
    row.extend(fields.map(|(name, value)| (name.to_owned(), value)));
    row
}

/// Sends a table's rows to a process.
struct Rows<'a> {
    asked: &'a StatementRequest,
    process: &'a Mutex<QueryProcess>,
    table: &'a Table,
    /// The number by which the process knows the table.
    number: u32,
}

impl Rows<'_> {
    /// Sends a row for each key with this prefix, as `row` converts it.
    async fn send_keys(
        &self,
        reader: keys::KeyReader<'_>,
        prefix: &'static [u8],
        row: fn(KeyWithValue) -> Option<Map<String, Value>>,
    ) -> Result<(), StatementError> {
        // Listing the keys of all partitions in order would read most of them once for each partition.
        let map = reader.control.router.map();
        let mut left = VecDeque::from_iter(map.partitions().map(|partition| (partition, map.splits, Bytes::new())));
        while let Some((partition, splits, after)) = left.pop_front() {
            match (reader.page(partition, Some(splits), prefix, after.clone()).await, reader.control.router.map()) {
                (Ok(page), _) => {
                    if let Some(last) = page.keys.last().filter(|_| page.more) {
                        left.push_front((partition, splits, last.key.clone()));
                    }
                    self.send(page.keys.into_iter().filter_map(row)).await?;
                }
                (Err(_), now) if now.generation(partition) > splits => {
                    left.extend(
                        now.descendants(partition, splits).into_iter().map(|half| (half, now.splits, after.clone())),
                    );
                }
                (Err(problem), _) => return Err(StatementError::NoQuorum(problem.body().detail.clone())),
            }
        }
        Ok(())
    }

    async fn send(&self, rows: impl Iterator<Item = Map<String, Value>>) -> Result<(), StatementError> {
        let mut lines = Vec::new();
        for mut row in rows {
            row.retain(|name, _| self.table.columns.iter().any(|column| column.name == *name));
            serde_json::to_writer(&mut lines, &row).map_err(internal)?;
            lines.push(b'\n');
            if lines.len() >= PIECE_BYTES {
                self.send_lines(std::mem::take(&mut lines)).await?;
            }
        }
        self.send_lines(lines).await
    }

    async fn send_given(&self, given: &RecordBatch) -> Result<(), StatementError> {
        for rows in slices(given, PIECE_BYTES) {
            let columns = self.table.columns.iter().filter_map(|column| rows.column_by_name(&column.name).cloned());
            self.send_batch(&raftduck_rows::answer::rows(&Vec::from_iter(columns), self.table).map_err(internal)?)
                .await?;
        }
        Ok(())
    }

    async fn send_lines(&self, lines: Vec<u8>) -> Result<(), StatementError> {
        if lines.is_empty() {
            return Ok(());
        }
        let rows = raftduck_formats::read(Format::Ndjson, &lines.into(), self.table);
        self.send_batch(&rows.map_err(internal)?).await
    }

    async fn send_batch(&self, rows: &RecordBatch) -> Result<(), StatementError> {
        let rows = batch::encode(rows).map_err(internal)?;
        self.process.lock().await.rows(self.number, &rows).await.map_err(|error| self.asked.process_error(error))
    }
}
