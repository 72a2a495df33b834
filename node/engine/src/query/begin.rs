//! Starts a query: opens its read transaction, and makes its tables visible.
//!
//! The public table names are temporary views over the physical tables. Which columns the physical tables have, and
//! which entry of each partition was applied last, is known from memory: reading it from DuckDB took longer than most
//! queries. A transaction sees the file as of its first read. So that first read, and the look at the state in memory,
//! both happen between the same two commits.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use duckdb::Connection;
use raftduck_duckdb::instance::Connector;
use raftduck_duckdb::running::Query;
use raftduck_duckdb::{Fault, Operator, QueryError, transaction};
use raftduck_model::PartitionId;

use crate::ResultInfo;
use crate::query::lookup::{self, IndexScans};
use crate::query::session::{IdleSessions, IndexedRows, QuerySession};
use crate::query::spec::QuerySpec;
use crate::query::views::Views;
use crate::store::shared::Shared;

/// Where an attempt reads its rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    File,
    /// See [`super::copy`].
    Copy,
}

/// A query whose transaction has begun, and the state that the transaction sees.
pub(crate) struct StartedQuery {
    pub session: QuerySession,
    pub info: ResultInfo,
    /// What indexes have spared it.
    pub operators: Vec<Operator>,
}

/// Makes the connection's transaction read from the file, so that it sees no later commit.
///
/// Opening an appender is the cheapest way: DuckDB looks up a table and plans nothing, which takes a fifth of the time
/// of any SELECT.
pub(super) fn pin_snapshot(connection: &Connection) -> Result<(), Fault> {
    drop(connection.appender_to_catalog_and_db("format", "store", "main")?);
    Ok(())
}

/// Opens a session over the current tables.
fn open_session(
    shared: &Shared,
    connector: &Connector,
    sessions: &IdleSessions,
    spec: &QuerySpec,
) -> Result<QuerySession, Fault> {
    let _attached = shared.attachment.keep_attached();
    shared.check_halted()?;
    sessions.take(connector, &Views::current(shared, spec).0, &spec.query_tables)
}

/// Starts the query. Commits wait for a fraction of a millisecond.
pub(crate) fn begin(
    shared: &Shared,
    connector: &Connector,
    sessions: &IdleSessions,
    query: &Arc<Query>,
    spec: &QuerySpec,
    source: Source,
) -> Result<StartedQuery, Fault> {
    // Writing the tables that are sent with the query can take long, and no checkpoint should wait for that.
    let with_given = || open_session(shared, connector, sessions, spec)?.with(spec, sessions.memory_bytes, query);
    let mut ready = (!spec.query_tables.is_empty()).then(with_given).transpose()?;
    let _attached = shared.attachment.keep_attached();
    shared.check_halted()?;
    let (mut probed, mut recalls) = (None, shared.recalls.load(Relaxed));
    loop {
        let (views, read) = Views::current(shared, spec);
        let parts = Vec::from_iter(read.into_keys());
        // The tables sent with the query are created before its transaction begins, so that DuckDB knows as much about
        // them as about others.
        let session = match ready.take().filter(|ready| ready.views == views) {
            Some(ready) => Ok(ready),
            None => sessions
                .take(connector, &views, &spec.query_tables)
                .and_then(|session| session.with(spec, sessions.memory_bytes, query)),
        };
        // The transaction does not read from the file yet, so commits need not wait for this.
        let session = session.and_then(|session| {
            let scans = probed.get_or_insert_with(|| lookup::probe(shared, &session.connection, spec, &parts));
            let session = session.restrict_to(indexed_rows(shared, scans, &views, &parts))?;
            match source {
                Source::File => transaction::begin_read(&session.connection)?,
                Source::Copy => transaction::begin(&session.connection)?,
            }
            Ok(session)
        });

        let between_commits = shared.commits.read();
        let (now, applied) = Views::current(shared, spec);
        let is_current = |session: &QuerySession| {
            probed.as_ref().is_none_or(|scans| session.indexed == indexed_rows(shared, scans, &views, &parts))
        };
        let earlier_recalls = std::mem::replace(&mut recalls, shared.recalls.load(Relaxed));
        if recalls != earlier_recalls && probed.as_ref().is_some_and(|scans| !scans.is_empty()) {
            probed = None;
        } else if now == views && session.as_ref().ok().is_none_or(is_current) {
            let session = session?;
            pin_snapshot(&session.connection)?;
            let changed = shared.partitions.last_changes(&spec.watched, applied.keys().copied());
            session.buffered.iter().for_each(|rows| rows.fill(&shared.buffer, &applied));
            drop(between_commits);
            query.reads_on(&session.connection);
            session.unapplied.values().try_for_each(|rows| rows.add(&spec.unapplied, &applied))?;
            let without_rows = views.tables.iter().any(|view| view.stored.is_none());
            let is_filtered = views.tables.iter().any(|view| view.filter.is_some()) || !spec.table_snapshots.is_empty();
            let operators = probed.into_iter().flat_map(IndexScans::into_values).map(|scan| scan.operator).collect();
            let info = ResultInfo { applied, changed, without_rows, is_filtered };
            return Ok(StartedQuery { session, info, operators });
        }
        // A table changed, or a partition was added or removed, while the views were made.
        if query.ended().is_some() {
            return Err(Fault::Interrupted);
        }
    }
}

/// Partitions may have got rows since the indexes were asked.
fn indexed_rows(shared: &Shared, scans: &IndexScans, views: &Views, parts: &[PartitionId]) -> IndexedRows {
    let valid = scans.iter().filter(|(place, scan)| views.tables[**place].stored == Some(scan.version));
    valid.map(|(place, scan)| (*place, scan.probe.conditions(shared, parts))).collect()
}

/// Refuses a query for columns that were changed or dropped here. Its views are wrong then, if they could be made.
pub(super) fn check_current(shared: &Shared, spec: &QuerySpec) -> Result<(), QueryError> {
    let outdated = spec.tables.iter().find(|table| shared.schemas.is_outdated(table));
    outdated.map_or(Ok(()), |table| Err(QueryError::Altered(table.name.clone())))
}
