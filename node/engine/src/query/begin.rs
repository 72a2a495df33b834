//! Starts a query: opens its read transaction, and makes its tables visible.
//!
//! The public table names are temporary views over the physical tables. Which columns the physical tables have, and
//! which entry of each partition was applied last, is known from memory: reading it from DuckDB took longer than most
//! queries. A transaction sees the file as of its first read. So that first read, and the look at the state in memory,
//! both happen between the same two commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use duckdb::Connection;
use raftduck_model::{LogIndex, PartitionId};
use tokio::sync::oneshot;

use crate::error::QueryError;
use crate::fault::Fault;
use crate::query::changes::Changes;
use crate::query::running::{Query, RegisteredQuery};
use crate::query::session::{IdleSessions, QuerySession, Views};
use crate::query::slots::{Slot, Slots};
use crate::query::snapshot::Filter;
use crate::query::spec::QuerySpec;
use crate::query::view::Shown;
use crate::store::instance::Connector;
use crate::store::shared::Shared;
use crate::transaction;

/// A query whose transaction has begun, and the state that the transaction sees.
pub(crate) struct StartedQuery {
    pub session: QuerySession,
    /// See [`crate::ResultInfo::applied`].
    pub applied: BTreeMap<PartitionId, LogIndex>,
    /// See [`crate::ResultInfo::changed`].
    pub changed: BTreeMap<PartitionId, LogIndex>,
    /// See [`crate::ResultInfo::without_rows`].
    pub without_rows: bool,
    /// See [`crate::ResultInfo::is_filtered`].
    pub is_filtered: bool,
}

/// Makes the connection's transaction read from the file, so that it sees no later commit.
///
/// Opening an appender is the cheapest way: DuckDB looks up a table and plans nothing, which takes a fifth of the time
/// of any SELECT.
pub(super) fn pin_snapshot(connection: &Connection) -> Result<(), Fault> {
    drop(connection.appender_to_catalog_and_db("format", "store", "main")?);
    Ok(())
}

/// A query that holds a slot. It moves into the threads that work for it. So if its caller goes away, it keeps its slot
/// and counts as running until their work has ended.
pub(super) struct Admitted {
    pub spec: QuerySpec,
    pub registered: RegisteredQuery,
    pub _slot: Slot,
}

impl Admitted {
    pub(crate) fn query(&self) -> &Arc<Query> {
        &self.registered.0
    }
}

/// Opens a session that has the tables sent with the query. Returns the query too.
pub(super) async fn with_given(
    shared: &Arc<Shared>,
    connector: &Connector,
    slots: &Slots,
    admitted: Admitted,
) -> Result<(Result<QuerySession, Fault>, Admitted), QueryError> {
    let (shared, connector, sessions) = (Arc::clone(shared), connector.clone(), Arc::clone(&slots.sessions));
    let connect =
        tokio::task::spawn_blocking(move || (open_session(&shared, &connector, &sessions, &admitted.spec), admitted));
    let (session, admitted) = connect.await.map_err(|error| QueryError::Store(error.to_string()))?;
    let (sender, made) = oneshot::channel();
    let most_bytes = slots.sessions.memory_bytes;
    // On a thread that is demoted if this takes long: it spins until DuckDB's threads have helped to write the tables.
    slots.threads.run(move || {
        let made = session.and_then(|session| session.with(&admitted.spec, most_bytes, admitted.query()));
        let _ = sender.send((made, admitted));
    });
    made.await.map_err(|_| super::unexpected_end())
}

/// Opens a session over the current tables. This takes DuckDB's locks, and a checkpoint may wait for it, so it must not
/// run on a thread of low priority.
fn open_session(
    shared: &Shared,
    connector: &Connector,
    sessions: &IdleSessions,
    spec: &QuerySpec,
) -> Result<QuerySession, Fault> {
    let _attached = shared.attachment.keep_attached();
    shared.check_halted()?;
    sessions.take(connector, &current_views(shared, spec).0, &spec.query_tables)
}

/// Starts the query, in the `ready` session if that still fits. Commits wait for a fraction of a millisecond, so this
/// must not run on a thread of low priority.
pub(crate) fn begin(
    shared: &Shared,
    connector: &Connector,
    sessions: &IdleSessions,
    query: &Query,
    spec: &QuerySpec,
    mut ready: Option<QuerySession>,
) -> Result<StartedQuery, Fault> {
    let _attached = shared.attachment.keep_attached();
    shared.check_halted()?;
    loop {
        let (views, _) = current_views(shared, spec);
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
            transaction::begin_read(&session.connection)?;
            Ok(session)
        });

        let between_commits = shared.commits.read();
        let (now, applied) = current_views(shared, spec);
        if now == views {
            let session = session?;
            pin_snapshot(&session.connection)?;
            let changed = shared.partitions.last_changes(&spec.watched, applied.keys().copied());
            session.buffered.iter().for_each(|rows| rows.fill(&shared.buffer, &applied));
            drop(between_commits);
            query.reads_on(&session.connection);
            session.unapplied.iter().try_for_each(|rows| rows.add(&spec.unapplied, &applied))?;
            let without_rows = views.stored.iter().any(Option::is_none);
            let is_filtered = views.filters.iter().any(Option::is_some) || !spec.table_snapshots.is_empty();
            return Ok(StartedQuery { session, applied, changed, without_rows, is_filtered });
        }
        // A table changed, or a partition was added or removed, while the views were made.
        if query.ended().is_some() {
            return Err(Fault::Interrupted);
        }
    }
}

/// Refuses a query for columns that were changed or dropped here. Its views are wrong then, if they could be made.
pub(super) fn check_current(shared: &Shared, spec: &QuerySpec) -> Result<(), QueryError> {
    let outdated = spec.tables.iter().find(|table| shared.schemas.is_outdated(table));
    outdated.map_or(Ok(()), |table| Err(QueryError::Altered(table.name.clone())))
}

/// The views that the query needs now, and the last applied entry of each partition that it reads.
pub(super) fn current_views(shared: &Shared, spec: &QuerySpec) -> (Views, BTreeMap<PartitionId, LogIndex>) {
    let mut others = shared.partitions.indexes();
    let applied = match &spec.partitions {
        // Not the reverse: a search for each held partition in the list takes long if there are many, and commits wait.
        Some(named) => named.iter().filter_map(|partition| others.remove_entry(partition)).collect(),
        None => std::mem::take(&mut others),
    };
    let wanted = applied.keys().copied().collect();
    // There may be rows of a partition without an applied index, while it is removed or installed in steps.
    let shown = if shared.inconsistent.lock().is_empty() {
        Shown::cheapest(wanted, others.into_keys().collect())
    } else {
        Shown::Only(wanted)
    };
    let stored = spec.tables.iter().map(|table| shared.schemas.stored_version(table.id)).collect();
    let long = spec.tables.iter().any(|table| shared.schemas.pads.are_in(table.id));
    let tombstones = *shared.tombstones.lock();
    let tombstones = tombstones.filter(|(_, deleted_from)| spec.tables.iter().any(|table| table.id == *deleted_from));
    let buffered = spec.tables.iter().filter_map(|table| shared.buffer.definition(table.id)).collect();
    let unapplied = spec.unapplied.iter().map(|entry| entry.table).collect();
    let (mut filters, mut changes) = (Vec::new(), Vec::new());
    for table in &spec.tables {
        let own = spec.table_snapshots.get(&table.name);
        let visibility = own.map_or(&spec.visibility, |own| &own.visibility);
        filters.push(Filter::new(shared, visibility, table.id, applied.keys().copied()));
        changes.push(own.and_then(|own| Changes::new(table, own, shared.schemas.has_past(table.id))));
    }
    let tables = spec.tables.clone();
    (Views { tables, stored, filters, changes, shown, long, tombstones, buffered, unapplied }, applied)
}
