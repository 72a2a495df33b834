//! Starts a query: opens its read transaction, and makes its tables visible.
//!
//! The public table names are temporary views over the physical tables. Which columns the physical tables have, and
//! which entry of each partition was applied last, is known from memory: reading it from DuckDB took longer than most
//! queries. A transaction sees the file as of its first read. So that first read, and the look at the state in memory,
//! both happen between the same two commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use duckdb::Connection;
use raftduck_duckdb::instance::Connector;
use raftduck_duckdb::running::{Query, RegisteredQuery};
use raftduck_duckdb::{Fault, QueryError, transaction};
use raftduck_model::{LogIndex, PartitionId};

use crate::ResultInfo;
use crate::query::changes::Changes;
use crate::query::session::{IdleSessions, QuerySession, Views};
use crate::query::slots::Slot;
use crate::query::snapshot::Filter;
use crate::query::spec::QuerySpec;
use crate::query::view::Shown;
use crate::store::shared::Shared;

/// A query whose transaction has begun, and the state that the transaction sees.
pub(crate) struct StartedQuery {
    pub session: QuerySession,
    pub info: ResultInfo,
}

/// Makes the connection's transaction read from the file, so that it sees no later commit.
///
/// Opening an appender is the cheapest way: DuckDB looks up a table and plans nothing, which takes a fifth of the time
/// of any SELECT.
pub(super) fn pin_snapshot(connection: &Connection) -> Result<(), Fault> {
    drop(connection.appender_to_catalog_and_db("format", "store", "main")?);
    Ok(())
}

/// A query that holds a slot. It moves into the thread that works for it. So if its caller goes away, it keeps its slot
/// and counts as running until that work has ended.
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

/// Opens a session over the current tables.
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

/// Starts the query. Commits wait for a fraction of a millisecond.
pub(crate) fn begin(
    shared: &Shared,
    connector: &Connector,
    sessions: &IdleSessions,
    query: &Query,
    spec: &QuerySpec,
) -> Result<StartedQuery, Fault> {
    // Writing the tables that are sent with the query can take long, and no checkpoint should wait for that.
    let with_given = || open_session(shared, connector, sessions, spec)?.with(spec, sessions.memory_bytes, query);
    let mut ready = (!spec.query_tables.is_empty()).then(with_given).transpose()?;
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
            return Ok(StartedQuery { session, info: ResultInfo { applied, changed, without_rows, is_filtered } });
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
    let (mut others, is_any_staged) = (shared.partitions.indexes(), shared.schemas.is_any_staged());
    if is_any_staged {
        others.retain(|partition, _| !shared.schemas.is_staged(*partition));
    }
    let applied: BTreeMap<_, _> = match &spec.partitions {
        // Not the reverse: a search for each held partition in the list takes long if there are many, and commits wait.
        Some(named) => named.iter().filter_map(|partition| others.remove_entry(partition)).collect(),
        None => std::mem::take(&mut others),
    };
    let mut aliases = shared.aliases();
    let [wanted, others] =
        [&applied, &others].map(|parts| parts.keys().flat_map(|part| aliases.labels(*part)).collect());
    aliases.0.retain(|parent, _| applied.contains_key(parent));
    // There may be rows of a partition without an applied index, while it is removed or installed in steps.
    let shown = if !is_any_staged && shared.inconsistent.lock().is_empty() {
        Shown::cheapest(wanted, others)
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
    (Views { tables, stored, filters, changes, shown, aliases, long, tombstones, buffered, unapplied }, applied)
}
