//! DuckDB connections that are kept for the next query over the same tables.
//!
//! An idle session still has its views, the small tables that were sent with its last query, and its prepared
//! statements. Connecting and creating a view takes DuckDB as long as a small query, and writing the tables sent with a
//! query often takes longer. Nothing else of a query remains on its connection: `sql` refuses the functions that change
//! a session, and a connection is closed if its query failed or was ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use duckdb::Connection;
use parking_lot::Mutex;
use raftduck_duckdb::arrow_scan::ArrowScan;
use raftduck_duckdb::given;
use raftduck_duckdb::instance::Connector;
use raftduck_duckdb::running::Query;
use raftduck_duckdb::time_zone::ConnectionZone;
use raftduck_duckdb::{Fault, QueryTable, scanned, transaction};

use crate::query::buffered::BufferedRows;
use crate::query::moved::{MovedRows, Reader};
use crate::query::spec::QuerySpec;
use crate::query::unapplied::UnappliedRows;
use crate::query::view;
use crate::query::views::Views;

/// Tables that were sent with earlier queries may take this fraction of one query's memory: a fourth.
const GIVEN_FRACTION: u64 = 4;
/// DuckDB fills a buffer of 10 MiB before it returns the first row. A query that is cut off after at most so many rows gets a
/// smaller one.
const FEW_ROWS: u64 = 1 << 16;
const SMALL_BUFFER: &str = "1MiB";

/// For the tables at these places, what an index has found: see [`crate::index::probe::Probe::conditions`].
pub(super) type IndexedRows = BTreeMap<usize, Vec<String>>;

/// What is set on a connection. The default stands for a new one.
#[derive(Clone, Copy, Default)]
struct Settings {
    memory_bytes: u64,
    /// See [`QuerySpec::in_any_order`].
    in_any_order: bool,
    has_small_buffer: bool,
}

impl Settings {
    /// The statements that lead from these to others.
    fn changes_to(self, Self { memory_bytes, in_any_order, has_small_buffer }: Self) -> Vec<String> {
        let mut changes = Vec::new();
        if self.memory_bytes != memory_bytes {
            changes.push(format!("SET operator_memory_limit = '{memory_bytes}B'"));
        }
        if self.in_any_order != in_any_order {
            changes.push(format!("SET SESSION preserve_insertion_order = {}", !in_any_order));
        }
        match (self.has_small_buffer, has_small_buffer) {
            (false, true) => changes.push(format!("SET streaming_buffer_size = '{SMALL_BUFFER}'")),
            (true, false) => changes.push("RESET streaming_buffer_size".to_owned()),
            _ => {}
        }
        changes
    }
}

/// A DuckDB connection with its views. It has no transaction while it is idle.
pub(crate) struct QuerySession {
    pub connection: Connection,
    pub views: Views,
    pub indexed: IndexedRows,
    /// These two are empty while the session is idle.
    pub buffered: Vec<BufferedRows>,
    pub unapplied: BTreeMap<usize, UnappliedRows>,
    /// Those of each table.
    pub moved: Vec<MovedRows>,
    reader: Arc<Reader>,
    /// The tables that were sent with its last query, which still exist.
    given: Vec<QueryTable>,
    given_bytes: u64,
    settings: Settings,
    zone: ConnectionZone,
}

impl QuerySession {
    fn open(connector: &Connector, views: &Views) -> Result<Self, Fault> {
        let connection = connector.connect()?;
        let unapplied = views.tables.iter().enumerate().filter(|(_, view)| view.has_unapplied);
        let unapplied = unapplied.map(|(place, view)| Ok((place, UnappliedRows::new(&view.table)?)));
        let (buffered, unapplied) = (views.buffered_rows()?, unapplied.collect::<Result<_, Fault>>()?);
        if views.long {
            // With these operators, DuckDB collects the rows that pass a filter or a join until they are 2,048, and
            // does not count their memory: 1.5 GB of texts of 1 MB at a limit of 256 MB.
            connection.execute_batch("SET enable_caching_operators = false")?;
        }
        scanned::begin(&connection)?;
        connection.set_query_progress_tracking(true)?;
        let reader = Arc::default();
        let session = Self {
            moved: views.moved_rows(&reader)?,
            reader,
            connection,
            views: views.clone(),
            indexed: IndexedRows::new(),
            buffered,
            unapplied,
            given: Vec::new(),
            given_bytes: 0,
            settings: Settings::default(),
            zone: ConnectionZone::default(),
        };
        (0..views.tables.len()).try_for_each(|place| session.create_view(place))?;
        Ok(session)
    }

    fn create_view(&self, place: usize) -> Result<(), Fault> {
        let (view, indexed) = (&self.views.tables[place], self.indexed.get(&place).map(Vec::as_slice));
        let select =
            view.select(&self.views.shown, (&self.buffered, &self.moved[place]), self.unapplied.get(&place), indexed);
        view::create(&self.connection, &view.table, &select)
    }

    /// Has the views read only these rows. That is faster than another session for each lookup.
    pub(super) fn restrict_to(mut self, indexed: IndexedRows) -> Result<Self, Fault> {
        let before = std::mem::replace(&mut self.indexed, indexed);
        let mut changed = (0..self.views.tables.len()).filter(|place| before.get(place) != self.indexed.get(place));
        changed.try_for_each(|place| self.create_view(place))?;
        Ok(self)
    }

    /// Prepares the session for a query: sets its memory, and creates the tables sent with it. These may take no more
    /// than `max_given_bytes`, since DuckDB counts them with the rows that wait for a checkpoint.
    pub(crate) fn with(mut self, spec: &QuerySpec, max_given_bytes: u64, query: &Arc<Query>) -> Result<Self, Fault> {
        let (given, memory_bytes) = (&spec.query_tables, spec.memory_bytes.unwrap_or(max_given_bytes));
        let max_given_bytes = max_given_bytes.min(memory_bytes);
        let has_small_buffer = spec.max_rows.is_some_and(|rows| rows <= FEW_ROWS);
        let settings = Settings { memory_bytes, in_any_order: spec.in_any_order, has_small_buffer };
        let changed: Vec<&QueryTable> = given.iter().filter(|table| !self.given.contains(table)).collect();
        // Unchanged tables have their size, but this query may have less memory.
        if !changed.is_empty() || self.given_bytes > max_given_bytes {
            self.given_bytes = given::bytes_within(given, max_given_bytes)?;
        }
        if !changed.is_empty() {
            // All stores need the rows in the same order, since sums of floating-point numbers depend on it.
            self.set(Settings { in_any_order: false, ..settings })?;
            given::replace(&self.connection, &changed, &|| query.ended().is_none())?;
            self.given.clone_from(given);
        }
        self.set(settings)?;
        self.reader.set(query);
        self.zone.follow(&self.connection, &spec.sql)?;
        Ok(self)
    }

    /// The scans of rows that are not in the file.
    pub(crate) fn scans(&self) -> Vec<&ArrowScan> {
        self.buffered.iter().map(|rows| &rows.scan).chain(self.unapplied.values().map(|rows| &rows.scan)).collect()
    }

    /// After an error, the settings are unknown, and the session has to be closed.
    fn set(&mut self, settings: Settings) -> Result<(), Fault> {
        self.settings.changes_to(settings).iter().try_for_each(|sql| self.connection.execute_batch(sql))?;
        self.settings = settings;
        Ok(())
    }
}

/// The sessions that no query uses now.
pub(crate) struct IdleSessions {
    /// Ordered by last use, the most recent last.
    idle: Mutex<Vec<QuerySession>>,
    most: usize,
    pub memory_bytes: u64,
}

impl IdleSessions {
    /// Keeps up to `most` sessions, whose queries may each bring tables of up to `memory_bytes`.
    pub(crate) fn new(most: usize, memory_bytes: u64) -> Self {
        Self { idle: Mutex::default(), most, memory_bytes }
    }

    /// Returns a session with these views, whose given tables have the same definitions, and preferably the same rows.
    /// Another one would lose its prepared statements, and its own query would have to create its tables again.
    pub(crate) fn take(
        &self,
        connector: &Connector,
        views: &Views,
        given: &[QueryTable],
    ) -> Result<QuerySession, Fault> {
        let kept = {
            let mut idle = self.idle.lock();
            let fits = |session: &QuerySession| {
                session.views == *views && session.given.iter().map(|it| &it.table).eq(given.iter().map(|it| &it.table))
            };
            let place = idle.iter().rposition(|session| fits(session) && session.given == given);
            place.or_else(|| idle.iter().rposition(fits)).map(|place| idle.remove(place))
        };
        kept.map_or_else(|| QuerySession::open(connector, views), Ok)
    }

    /// Ends the session's transaction and keeps the session. Closes the least recently used ones if there are too many.
    pub(crate) fn put(&self, session: QuerySession) {
        if transaction::end_read(&session.connection).is_err() {
            return;
        }
        session.scans().into_iter().for_each(ArrowScan::clear);
        let mut closed = Vec::new();
        let mut idle = self.idle.lock();
        idle.push(session);
        let given = |idle: &[QuerySession]| idle.iter().map(|session| session.given_bytes).sum::<u64>();
        while idle.len() > self.most || given(&idle) > self.memory_bytes / GIVEN_FRACTION {
            closed.push(idle.remove(0));
        }
        // Closing takes DuckDB's own lock, so it must happen outside of ours.
        drop(idle);
        drop(closed);
    }

    #[cfg(test)]
    pub(crate) fn idle(&self) -> usize {
        self.idle.lock().len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_that_differ_are_set() {
        let all = Settings { memory_bytes: 1 << 20, in_any_order: true, has_small_buffer: true };
        assert_eq!(Settings::default().changes_to(all).len(), 3);
        assert!(all.changes_to(all).is_empty());
        assert_eq!(all.changes_to(Settings { has_small_buffer: false, ..all }), ["RESET streaming_buffer_size"]);
    }
}
