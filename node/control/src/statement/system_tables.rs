//! System tables. Those of the schema `raftduck`, such as `raftduck.kv`, show what the API says about keys, jobs,
//! schedules, stores, partitions and queries. Those of `information_schema` show the catalog, which many tools read
//! first.
//!
//! Only statements that name a system table see a catalog that has them. They run in a query process, which receives
//! the rows of system tables like those of stores.

use std::sync::Arc;

use bytes::Bytes;
use raftduck_engine::QueryProcess;
use raftduck_formats::Format;
use raftduck_jobs::{ALL_JOBS_PREFIX, parse_job_change, parse_schedule};
use raftduck_model::meta::Meta;
use raftduck_model::{Column, PartitionId, SchemaVersion, Table, TableId, kv};
use raftduck_rows::batch;
use raftduck_sql::StatementInfo;
use raftduck_wire::http::{JobInfo, PartitionStatus, Schedule};
use raftduck_wire::proto::store::KeyWithValue;
use serde::Serialize;
use serde_json::{Map, Value, json};
use tokio::sync::Mutex;

use super::error::internal;
use super::{Execution, StatementError, StatementRequest};
use crate::keys;
use crate::view::{ClusterView, status};

const SCHEMA: &str = "raftduck";
const CATALOG: &str = "information_schema";
pub(super) const SCHEMAS: [&str; 2] = [SCHEMA, CATALOG];
/// The result of `current_database()`, and the schema of all user tables.
const DATABASE: &str = "memory";
const MAIN: &str = "main";

/// The schema, name and columns of each table, as in a CREATE TABLE.
const TABLES: [(&str, &str, &str); 9] = [
    (SCHEMA, "kv", "key VARCHAR, value VARCHAR, base64 VARCHAR, revision BIGINT, ttl_ms BIGINT, lease VARCHAR"),
    (
        SCHEMA,
        "jobs",
        "queue VARCHAR, id VARCHAR, state VARCHAR, priority INTEGER, attempt BIGINT, attempts BIGINT, \
         added_at TIMESTAMP, run_at TIMESTAMP, started_at TIMESTAMP, finished_at TIMESTAMP, holder VARCHAR, \
         \"unique\" VARCHAR, last_failure VARCHAR",
    ),
    (
        SCHEMA,
        "stores",
        "id VARCHAR, address VARCHAR, connected BOOLEAN, leads INTEGER, groups INTEGER, draining BOOLEAN, level INTEGER",
    ),
    (SCHEMA, "partitions", "id INTEGER, term BIGINT, leader VARCHAR, replicas VARCHAR[]"),
    (SCHEMA, "queries", "gateway VARCHAR, id VARCHAR, sql VARCHAR, began TIMESTAMP, elapsed_ms DOUBLE, state VARCHAR"),
    (CATALOG, "schemata", "catalog_name VARCHAR, schema_name VARCHAR"),
    (
        CATALOG,
        "tables",
        "table_catalog VARCHAR, table_schema VARCHAR, table_name VARCHAR, table_type VARCHAR, is_insertable_into VARCHAR",
    ),
    (
        CATALOG,
        "columns",
        "table_catalog VARCHAR, table_schema VARCHAR, table_name VARCHAR, column_name VARCHAR, ordinal_position INTEGER, \
         column_default VARCHAR, is_nullable VARCHAR, data_type VARCHAR",
    ),
    (
        SCHEMA,
        "schedules",
        "queue VARCHAR, schedule VARCHAR, cron VARCHAR, time_zone VARCHAR, every_ms BIGINT, payload VARCHAR",
    ),
];

/// Whether a statement may name a system table.
pub(super) fn may_name(sql: &str) -> bool {
    SCHEMAS.into_iter().any(|schema| has(sql, schema))
}

/// Whether a statement may name a system table that shows the catalog.
pub(super) fn may_name_catalog(sql: &str) -> bool {
    has(sql, CATALOG)
}

fn has(sql: &str, name: &str) -> bool {
    sql.as_bytes().windows(name.len()).any(|part| part.eq_ignore_ascii_case(name.as_bytes()))
}

pub(super) fn add_to(view: &ClusterView) -> ClusterView {
    let mut meta = Meta::clone(&view.meta);
    for (place, (schema, name, columns)) in (0..).zip(TABLES) {
        let column = |text: &str| {
            let (name, kind) = text.trim().split_once(' ')?;
            let (name, kind) = (name.trim_matches('"').to_owned(), kind.parse().ok()?);
            Some(Column::new(name, kind))
        };
        let mut name = format!("{schema}.{name}");
        // A user table may have this name.
        while meta.table(&name).is_some() {
            name.push('_');
        }
        let table = Table {
            id: TableId(TableId::FIRST_RESERVED.0 + place),
            name,
            version: SchemaVersion(1),
            columns: columns.split(',').filter_map(column).collect(),
            ..Table::default()
        };
        meta.tables.insert(table.id, table);
    }
    ClusterView { meta: Arc::new(meta), ..view.clone() }
}

/// The name of a system table in a catalog that has them.
pub(super) fn name_in(catalog: &Meta, schema: &str, name: &str) -> Option<String> {
    let place = TABLES.iter().position(|known| (known.0, known.1) == (schema, name))?;
    Some(catalog.tables.get(&TableId(TableId::FIRST_RESERVED.0 + place as u32))?.name.clone())
}

pub(super) fn are_read(facts: &StatementInfo) -> bool {
    facts.tables.keys().any(|table| contains(*table))
}

pub(super) fn contains(table: TableId) -> bool {
    table >= TableId::FIRST_RESERVED
}

/// Sends the rows of a system table to a process, which knows it as `table` and by `number`.
pub(super) async fn send_rows(
    work: Execution<'_>,
    process: &Mutex<QueryProcess>,
    table: &Table,
    number: u32,
) -> Result<(), StatementError> {
    let Execution { control, asked, .. } = work;
    let rows = Rows { asked, process, table, number };
    let reader = keys::KeyReader { control, consistency: asked.consistency, deadline: asked.deadline };
    let place = table.id.0.saturating_sub(TableId::FIRST_RESERVED.0) as usize;
    match TABLES.get(place).map_or("", |(_, name, _)| name) {
        "kv" => rows.send_keys(reader, b"", |found| Some(of(keys::info(found)))).await?,
        "jobs" => {
            rows.send_keys(reader, ALL_JOBS_PREFIX, |found| parse_job_change(&found.key, &found.value).map(job)).await?
        }
        "stores" => rows.send(status::cluster(&control.view()).stores.into_iter().map(of)).await?,
        "partitions" => {
            let partition = |partition: PartitionStatus| {
                let stores: Vec<_> = partition.replicas.iter().map(|replica| replica.store.clone()).collect();
                with(of(partition), [("replicas", json!(stores))])
            };
            rows.send(status::cluster(&control.view()).partitions.into_iter().map(partition)).await?;
        }
        "queries" => {
            let queries = control.running.list(Some(asked.call.caller));
            rows.send(queries.into_iter().map(|query| with(of(query), [("gateway", json!(control.name))]))).await?;
        }
        "schemata" => {
            let schemas = SCHEMAS.into_iter().chain([MAIN]);
            rows.send(schemas.map(|schema| of(json!({"catalog_name": DATABASE, "schema_name": schema})))).await?;
        }
        "tables" => rows.send(add_to(&control.view()).meta.tables.values().map(described)).await?,
        "columns" => rows.send(add_to(&control.view()).meta.tables.values().flat_map(columns)).await?,
        "schedules" => {
            rows.send_keys(reader, &kv::SCHEDULES, |found| parse_schedule(&found.key, &found.value).map(schedule))
                .await?
        }
        other => return Err(StatementError::Internal(format!("the cluster has no table {other}"))),
    }
    Ok(())
}

fn job((queue, job): (String, JobInfo)) -> Map<String, Value> {
    let failure = job.failures.last().map(|failure| failure.error.clone());
    with(of(job), [("queue", json!(queue)), ("last_failure", json!(failure))])
}

fn schedule((queue, name, schedule): (String, String, Schedule)) -> Map<String, Value> {
    of(json!({
        "queue": queue, "schedule": name, "cron": schedule.cron, "time_zone": schedule.time_zone,
        "every_ms": schedule.every_ms, "payload": schedule.job.payload.get(),
    }))
}

/// A table's row in `information_schema.tables`.
fn described(table: &Table) -> Map<String, Value> {
    let own = table.name.split_once('.').filter(|_| contains(table.id));
    let (schema, name) = own.unwrap_or((MAIN, &table.name));
    let is_insertable = if own.is_some() { "NO" } else { "YES" };
    of(json!({
        "table_catalog": DATABASE, "table_schema": schema, "table_name": name,
        "table_type": "BASE TABLE", "is_insertable_into": is_insertable,
    }))
}

/// A table's rows in `information_schema.columns`.
fn columns(table: &Table) -> impl Iterator<Item = Map<String, Value>> {
    (1..).zip(&table.columns).map(|(place, column): (u32, &Column)| {
        let more = [
            ("column_name", json!(column.name)),
            ("ordinal_position", json!(place)),
            ("column_default", json!(column.default)),
            ("is_nullable", json!(if column.nullable { "YES" } else { "NO" })),
            ("data_type", json!(column.kind.to_string())),
        ];
        with(described(table), more)
    })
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
        for partition in 1..=reader.control.view().meta.partitions.len() as u32 {
            let mut after = Some(Bytes::new());
            while let Some(from) = after.take() {
                let page = reader.own(PartitionId(partition), prefix, from).await;
                let page = page.map_err(|problem| StatementError::NoQuorum(problem.body().detail.clone()))?;
                after = page.keys.last().filter(|_| page.more).map(|last| last.key.clone());
                self.send(page.keys.into_iter().filter_map(row)).await?;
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
        }
        if lines.is_empty() {
            return Ok(());
        }
        let rows = raftduck_formats::read(Format::Ndjson, &lines.into(), self.table);
        let rows = batch::encode(&rows.map_err(internal)?).map_err(internal)?;
        self.process.lock().await.rows(self.number, &rows).await.map_err(|error| self.asked.process_error(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_column_has_a_type() {
        let view = add_to(&ClusterView::default());
        for (schema, name, columns) in TABLES {
            let table = view.meta.table(&format!("{schema}.{name}")).unwrap();
            assert_eq!(table.columns.len(), columns.split(',').count(), "{name}");
        }
        assert!(may_name("FROM RaftDuck.kv") && !may_name("FROM duck"));
    }
}
