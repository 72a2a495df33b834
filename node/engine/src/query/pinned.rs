//! A read transaction that stays open for several queries, so that a backup reads all of them from one snapshot.
//!
//! It takes no slot, but counts as a running query: it has a time limit, and a store that needs memory ends it.
//! It keeps the normal priority: an archive that gets less CPU time than its rows need falls behind without end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::arrow_result::prepare_stored;
use raftduck_duckdb::instance::Connector;
use raftduck_duckdb::running::{Query, RunningQueries};
use raftduck_duckdb::sql::{check_one_select, quoted};
use raftduck_duckdb::{Fault, QueryError, nice, scanned, transaction};
use raftduck_model::table::{HIDDEN_COLUMNS, Projection};
use raftduck_model::{LogIndex, PartitionId, SchemaVersion, Table, TableId};
use raftduck_txn::Visibility;
use tokio::sync::{Semaphore, oneshot};

use super::attempt::{Attempt, run};
use super::buffered::BufferedRows;
use super::moved::{MovedRows, Reader};
use super::sender::ResultSender;
use super::spec::QuerySpec;
use super::spool::Spool;
use super::views::Views;
use super::{Message, QueryStream, ResultInfo, begin, end_error};
use crate::apply::conversion;
use crate::scan::Scan;
use crate::store::changed_keys::KeyCopy;
use crate::store::shared::Shared;

/// How often an idle transaction checks whether it has to end.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What is to be read.
pub struct PinSpec {
    pub tables: Vec<TableId>,
    pub partitions: BTreeMap<PartitionId, Copied>,
    /// The snapshot of the rows, whose writes the store must have applied. Keys are read as they are applied.
    pub visibility: Visibility,
}

/// Up to which entries the caller has a partition already.
#[derive(Clone, Copy)]
pub struct Copied {
    pub rows: LogIndex,
    pub keys: LogIndex,
}

/// Dropping it ends the transaction.
pub struct PinnedRead {
    /// See [`ResultInfo::applied`].
    pub applied: BTreeMap<PartitionId, LogIndex>,
    /// The tables whose rows may differ from those that the caller has.
    pub changed_tables: Vec<TableId>,
    /// Those with applied writes that the snapshot does not have. A later one may differ without a further entry.
    pub pending_tables: Vec<TableId>,
    pub keys: BTreeMap<PartitionId, KeyCopy>,
    views: Views,
    buffered: Arc<[BufferedRows]>,
    moved: Arc<[MovedRows]>,
    statements: Sender<Statement>,
    running: Arc<RunningQueries>,
    query: Arc<Query>,
}

type Statement = (String, ResultSender);

pub(crate) async fn start(shared: Arc<Shared>, connector: Connector, spec: PinSpec) -> Result<PinnedRead, QueryError> {
    let (reply, pinned) = oneshot::channel();
    let read = move || {
        let registered = shared.running.register(Instant::now() + shared.options.longest_copy);
        let (statements, received) = channel();
        match pin(&shared, &connector, &spec, &registered.0, statements) {
            Ok((connection, pinned)) => {
                // A statement may outlive the `PinnedRead`.
                let (_buffered, moved) = (Arc::clone(&pinned.buffered), Arc::clone(&pinned.moved));
                drop(reply.send(Ok(pinned)));
                // The reader has received any error.
                let _ = registered.0.on(&connection, |connection| serve(connection, &registered.0, &received, &moved));
            }
            Err(fault) => drop(reply.send(Err(fault))),
        }
    };
    nice::spawn_for_statements("backup", read).map_err(|error| QueryError::Store(error.to_string()))?;
    Ok(pinned.await.map_err(|_| QueryError::Closing)??)
}

fn pin(
    shared: &Shared,
    connector: &Connector,
    PinSpec { tables, partitions, visibility }: &PinSpec,
    query: &Arc<Query>,
    statements: Sender<Statement>,
) -> Result<(Connection, PinnedRead), Fault> {
    let unnamed = tables.iter().map(|id| Table { id: *id, ..Table::default() }).collect();
    let mut spec = QuerySpec::new("", unnamed, Duration::ZERO);
    spec.partitions = Some(partitions.keys().copied().collect());
    spec.visibility = visibility.clone();
    let _attached = shared.attachment.keep_attached();
    shared.check_halted()?;
    let connection = connector.connect()?;
    // Caching operators hold long rows without counting their memory.
    let memory = shared.options.query_memory_bytes;
    connection
        .execute_batch(&format!("SET operator_memory_limit = '{memory}B'; SET enable_caching_operators = false"))?;
    scanned::begin(&connection)?;
    transaction::begin_read(&connection)?;

    let between_commits = shared.commits.read();
    let (views, applied) = Views::current(shared, &spec);
    begin::pin_snapshot(&connection)?;
    let keys = applied.keys().map(|id| (*id, shared.partitions.get(*id).copy_keys(partitions[id].keys))).collect();
    let buffered: Arc<[BufferedRows]> = views.buffered_rows()?.into();
    buffered.iter().for_each(|rows| rows.fill(&shared.buffer, &applied));
    drop(between_commits);
    query.reads_on(&connection);
    let reader = Arc::<Reader>::default();
    reader.set(query);
    let moved = views.moved_rows(&reader)?.into();

    // Later commits can only add tables to these.
    let is_changed = |table: &TableId| {
        let changes = shared.partitions.last_changes(&[*table], partitions.keys().copied());
        partitions.iter().any(|(id, copied)| changes.get(id).is_none_or(|last| *last > copied.rows))
    };
    let changed_tables = tables.iter().copied().filter(is_changed).collect();
    let pending_tables = views.tables.iter().filter(|view| view.filter.is_some()).map(|view| view.table.id).collect();
    let (running, query) = (Arc::clone(&shared.running), Arc::clone(query));
    let pinned = PinnedRead {
        applied,
        changed_tables,
        pending_tables,
        keys,
        views,
        buffered,
        moved,
        statements,
        running,
        query,
    };
    Ok((connection, pinned))
}

fn serve(
    connection: &Connection,
    query: &Arc<Query>,
    statements: &Receiver<Statement>,
    moved: &[MovedRows],
) -> Result<(), QueryError> {
    while query.ended().is_none() {
        let (sql, output) = match statements.recv_timeout(POLL_INTERVAL) {
            Ok(statement) => statement,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => break,
        };
        let spec = QuerySpec::new(sql, Vec::new(), Duration::ZERO);
        let checked = check_one_select(connection, &spec.sql);
        let prepared = checked.and_then(|_| Ok(prepare_stored(connection, &spec.sql)?));
        let (scans, sink) = ((&[][..], Vec::new()), (&output, &mut Spool::default()));
        let summary =
            prepared.and_then(|prepared| run(connection, prepared, &spec, ResultInfo::default(), scans, sink));
        if let Err(error) = summary.and_then(|summary| output.send(Message::End(summary))) {
            return output
                .send(Message::Failed(query.ended().map_or_else(|| MovedRows::explain(moved, error), end_error)));
        }
    }
    Ok(())
}

impl PinnedRead {
    /// Runs a SELECT over `ids`, which has the hidden columns and the `rowid` of the table's rows.
    pub async fn query_ids(&self, table: &Table, sql: &str) -> Result<QueryStream, QueryError> {
        let ids = match self.stored(table)? {
            Some((_, from)) => format!("_part, _idx, _ord, rowid FROM {from}"),
            None => "0::UINTEGER, 0::UBIGINT, 0::UINTEGER, 0::BIGINT WHERE false".to_owned(),
        };
        self.run(format!("WITH ids(_part, _idx, _ord, rowid) AS NOT MATERIALIZED (SELECT {ids}) {sql}")).await
    }

    /// The rows that meet a condition on the same columns. The hidden columns follow the table's own.
    pub async fn rows(&self, table: &Table, condition: &str) -> Result<QueryStream, QueryError> {
        let Some((stored, from)) = self.stored(table)? else { return self.query_ids(table, "FROM ids").await };
        let rows = conversion::stored_rows(&table.at(stored), from.filter(condition).to_string());
        let Projection { values, from } = table.convert(stored, rows, &HIDDEN_COLUMNS);
        let named = values.iter().zip(&table.columns);
        let named: Vec<_> = named.map(|(value, column)| format!("{value} AS {}", quoted(&column.name))).collect();
        self.run(format!("SELECT {}, {} FROM {from}", named.join(", "), HIDDEN_COLUMNS.join(", "))).await
    }

    /// The version of the physical table, and its visible rows. None if the store has none.
    fn stored(&self, table: &Table) -> Result<Option<(SchemaVersion, Scan)>, QueryError> {
        let found = self.views.tables.iter().zip(&*self.moved).find(|(pinned, _)| pinned.table.id == table.id);
        let found = found.filter(|(view, _)| view.stored <= Some(table.stored_version()));
        let (view, moved) = found.ok_or_else(|| QueryError::Altered(table.name.clone()))?;
        Ok(view.scan(&self.views.shown, &self.buffered, moved))
    }

    async fn run(&self, sql: String) -> Result<QueryStream, QueryError> {
        // The budget for waiting rows is left to users' queries.
        let (output, messages) = ResultSender::new(&self.query, &Arc::new(Semaphore::new(0)));
        // If the transaction has ended, no message comes.
        drop(self.statements.send((sql, output)));
        let (running, query) = (Arc::clone(&self.running), Arc::clone(&self.query));
        Attempt::await_start(running, query, messages, None).await.map(|(attempt, info)| QueryStream::of(attempt, info))
    }
}
