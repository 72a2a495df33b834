//! The running queries, their deadlines, and the watch thread that interrupts those that must end.
//!
//! Only the watch thread interrupts queries, and it holds no lock meanwhile. An interrupt waits while its connection is
//! being closed, which frees a heavy query's memory and takes hundreds of milliseconds. Other threads that end a query
//! may be needed for heartbeats, so they only record the reason. A query's own thread may be demoted, and then
//! be descheduled at any point, so it takes none of the locks here.

mod statements;

use std::cmp::Reverse;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use duckdb::{Connection, InterruptHandle};
use parking_lot::{Condvar, Mutex};

use self::statements::Statement;
use crate::allocation_limit::AllocationLimit;

/// How long the watch thread waits before it interrupts a query again: DuckDB ignores an interrupt that comes between
/// two statements of a query.
const INTERRUPT_RETRY: Duration = Duration::from_millis(20);
/// A query that has waited for its reader for this long releases its slot if others wait for one. Otherwise, a few
/// clients that stop reading would block all others.
const UNREAD_LIMIT_MS: u64 = 5_000;
/// If many queries wait, the limit is this divided by their number, but at least [`MIN_UNREAD_LIMIT_MS`]: the reader of
/// each of them may stop reading too.
const SHARED_UNREAD_LIMIT_MS: u64 = 20_000;
const MIN_UNREAD_LIMIT_MS: u64 = 1_000;
/// A reader gets one more millisecond for this many bytes of rows that it took. A gateway takes several MiB at once,
/// since they travel compressed, and takes no more until its client has read half of them.
const READER_BYTES_PER_MS: u64 = 512;
/// The most time that a reader gets for rows that it took, divided by the number of waiting queries. Whatever it took
/// earlier, its client has read by now.
const MAX_READER_BUSY_MS: u64 = 15_000;
/// The longest wait of the watch thread if no deadline comes sooner: the store's last handle may be dropped meanwhile.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// How often the watch thread adapts the limit for allocations while queries run. A processor fills some 100 MiB
/// meanwhile.
const ADAPT_INTERVAL: Duration = Duration::from_millis(50);

/// Why a query was ended by another thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndReason {
    Deadline,
    Dropped,
    Memory,
    /// Its reader stopped reading while other queries waited for a slot.
    Unread,
    /// The store closes, or a checkpoint has waited for too long to have the file to itself.
    Closing,
}

/// The state of a running query that other threads see.
pub struct Query {
    /// Who sent it. Callers get equal shares.
    caller: u64,
    begun: Instant,
    deadline: Instant,
    /// None for the store's own work, such as a copy of a partition.
    statement: Option<Statement>,
    interrupt: OnceLock<Arc<InterruptHandle>>,
    /// Whether it has a transaction on the store's file, for which others may have to wait or which they may end.
    reads: AtomicBool,
    /// Why the query was ended. Only other threads set this: the query's own thread may be demoted, and they might
    /// have to wait for it.
    ended: OnceLock<EndReason>,
    /// Since when the query has waited for its reader, in milliseconds after its beginning, or 0 if it does not wait.
    unread_since: AtomicU64,
    /// Until when the reader may be busy with the rows that it took, in milliseconds after the query's beginning.
    reader_busy_until: AtomicU64,
    /// Whether its work is done, so that it need not be interrupted any more.
    work_done: AtomicBool,
    /// Whether its [`RegisteredQuery`] was dropped.
    unregistered: AtomicBool,
}

impl Query {
    /// Why the query must end, or `None` if it may continue.
    pub fn ended(&self) -> Option<EndReason> {
        self.ended.get().copied().or_else(|| (Instant::now() >= self.deadline).then_some(EndReason::Deadline))
    }

    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Sets the connection on which the query runs, so that it can be interrupted from now on.
    pub(crate) fn runs_on(&self, connection: &Connection) {
        self.interrupt.get_or_init(|| connection.interrupt_handle());
    }

    /// Does the same as [`Self::runs_on`], for a connection that has a transaction on the store's file.
    pub fn reads_on(&self, connection: &Connection) {
        self.runs_on(connection);
        self.statement.iter().for_each(|statement| statement.runs_on(connection));
        self.reads.store(true, Ordering::Release);
    }

    /// Records that its transaction on the store's file has ended, although the query goes on.
    pub fn stops_reading(&self) {
        self.reads.store(false, Ordering::Release);
    }

    pub fn age(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Records whether the query waits for its reader now.
    pub fn waits_for_reader(&self, waits: bool) {
        if waits {
            // If it waits already, the earlier time stays.
            let now = self.age_ms().max(1);
            let _ = self.unread_since.compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed);
        } else {
            self.unread_since.store(0, Ordering::Relaxed);
        }
    }

    /// Records that the reader took this many bytes of rows. The reader itself calls this: on a busy machine, the
    /// query's thread may notice it seconds later.
    pub fn reader_took(&self, bytes: usize) {
        self.waits_for_reader(false);
        self.reader_took_at(self.age_ms(), bytes);
    }

    fn reader_took_at(&self, now: u64, bytes: usize) {
        let free = self.reader_busy_until.load(Ordering::Relaxed).max(now);
        let reader_busy_until =
            free.saturating_add(bytes as u64 / READER_BYTES_PER_MS).min(now.saturating_add(MAX_READER_BUSY_MS));
        self.reader_busy_until.store(reader_busy_until, Ordering::Relaxed);
    }

    /// How long the reader could have read on, if the query waits for it. `waiting` is the recent peak of the number of
    /// queries that wait for a slot, at least 1.
    fn unread_ms(&self, waiting: u64) -> Option<u64> {
        let since = self.unread_since.load(Ordering::Relaxed);
        let reader_busy_until =
            self.reader_busy_until.load(Ordering::Relaxed).min(since + MAX_READER_BUSY_MS / waiting);
        (since > 0).then(|| self.age_ms().saturating_sub(since.max(reader_busy_until)))
    }

    fn age_ms(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn is_reading(&self) -> bool {
        self.is_registered() && self.reads.load(Ordering::Acquire)
    }

    /// Runs the query's work on a connection that nobody else uses. The query is not interrupted after that.
    pub fn on<T, E>(&self, connection: &Connection, work: impl FnOnce(&Connection) -> Result<T, E>) -> Result<T, E> {
        let done = work(connection);
        // Interrupting is useless while the connection closes.
        self.work_done.store(true, Ordering::Relaxed);
        done
    }

    /// Whether nothing has ended the query. If this is true after [`Self::on`], no interrupt can reach its connection
    /// any more, and another query may use it.
    pub fn was_not_ended(&self) -> bool {
        // Of this thread and the watch thread, at least one sees what the other wrote: see `must_interrupt`.
        fence(Ordering::SeqCst);
        self.ended().is_none()
    }

    fn end(&self, why: EndReason) {
        // The first reason remains.
        let _ = self.ended.set(why);
    }

    fn is_registered(&self) -> bool {
        !self.unregistered.load(Ordering::Acquire)
    }

    /// Whether the query must be interrupted, because it was ended by another thread or is past its deadline.
    fn must_interrupt(&self, now: Instant) -> bool {
        let has_ended = self.ended.get().is_some() || now >= self.deadline;
        fence(Ordering::SeqCst);
        has_ended && !self.work_done.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
pub struct RunningQueries {
    /// Queries that are no longer registered remain here until the watch thread removes them.
    queries: Mutex<Vec<Arc<Query>>>,
    changed: Condvar,
}

/// Keeps a query in the list of running queries until this is dropped.
pub struct RegisteredQuery(pub Arc<Query>);

impl Drop for RegisteredQuery {
    fn drop(&mut self) {
        // The watch thread removes it from the list.
        self.0.unregistered.store(true, Ordering::Release);
    }
}

impl RunningQueries {
    /// Creates an empty list, and starts its watch thread, which ends with it.
    pub fn start() -> io::Result<Arc<Self>> {
        Self::start_limited(AllocationLimit::new(|| None))
    }

    /// Does the same as [`Self::start`], and limits what the process allocates while queries run.
    pub fn start_limited(limit: AllocationLimit) -> io::Result<Arc<Self>> {
        let running = Arc::new(Self::default());
        let watched = Arc::downgrade(&running);
        std::thread::Builder::new().name("query-watch".into()).spawn(move || watch(&watched, limit))?;
        Ok(running)
    }

    pub fn register(&self, deadline: Instant) -> RegisteredQuery {
        self.register_begun(0, Instant::now(), deadline, None)
    }

    /// Registers an attempt of a client's query, which came at `arrived`.
    pub fn register_statement(&self, caller: u64, arrived: Instant, deadline: Instant) -> RegisteredQuery {
        let registered = self.register_begun(caller, Instant::now(), deadline, Some(Statement::new(arrived)));
        self.note_company(&registered.0);
        registered
    }

    /// Registers a query whose reader took this many bytes of rows that long ago, and none since.
    /// For tests.
    pub fn register_unread(&self, ago: Duration, bytes: usize) -> RegisteredQuery {
        let now = Instant::now();
        let registered = self.register_begun(0, now - ago, now + Duration::from_secs(600), None);
        registered.0.reader_took_at(0, bytes);
        registered.0.unread_since.store(1, Ordering::Relaxed);
        registered
    }

    fn register_begun(
        &self,
        caller: u64,
        begun: Instant,
        deadline: Instant,
        statement: Option<Statement>,
    ) -> RegisteredQuery {
        let query = Arc::new(Query {
            caller,
            begun,
            deadline,
            statement,
            interrupt: OnceLock::new(),
            reads: AtomicBool::new(false),
            ended: OnceLock::new(),
            unread_since: AtomicU64::new(0),
            reader_busy_until: AtomicU64::new(0),
            work_done: AtomicBool::new(false),
            unregistered: AtomicBool::new(false),
        });
        let mut queries = self.queries.lock();
        // While there are queries, the watch thread looks at later deadlines in time by itself.
        let must_wake = queries.is_empty() || deadline < query.begun + ADAPT_INTERVAL;
        queries.push(Arc::clone(&query));
        drop(queries);
        if must_wake {
            self.changed.notify_one();
        }
        RegisteredQuery(query)
    }

    pub fn count(&self) -> usize {
        self.queries.lock().iter().filter(|query| query.is_registered()).count()
    }

    /// The number of queries that may have a transaction on the store's file.
    pub fn reading(&self) -> usize {
        self.queries.lock().iter().filter(|query| query.is_reading()).count()
    }

    /// Whether a query has been reading the store's file for longer than this.
    pub fn reads_for(&self, time: Duration) -> bool {
        self.queries.lock().iter().any(|query| query.is_reading() && query.begun.elapsed() > time)
    }

    /// Whether a query that was ended may still have its transaction.
    pub fn has_ending_reader(&self) -> bool {
        self.queries.lock().iter().any(|query| query.is_reading() && query.ended.get().is_some())
    }

    /// Has the watch thread interrupt the query, and does not wait for that.
    pub fn end(&self, query: &Query, why: EndReason) {
        query.end(why);
        // The watch thread checks the queries under this lock. So it either has not checked them yet, or waits already
        // and is notified.
        drop(self.queries.lock());
        self.changed.notify_one();
    }

    /// Ends the query that has run longest, so that DuckDB frees the old versions that it keeps for it.
    /// Returns whether there was one to end.
    pub fn interrupt_longest(&self) -> bool {
        self.end_longest(EndReason::Memory)
    }

    /// Ends the query that has read longest. One that has not begun to read is left alone. Returns whether there was
    /// one to end.
    pub fn end_longest(&self, why: EndReason) -> bool {
        let queries = self.queries.lock().clone();
        let reading = queries.iter().filter(|query| query.is_reading() && query.ended.get().is_none());
        reading.min_by_key(|query| query.begun).inspect(|query| self.end(query, why)).is_some()
    }

    /// Ends the queries whose readers stopped reading longest ago, as many as wait for a slot. Queries that were ended
    /// for this reason and still hold their slots count. `crowd` returns the recent peak of the number of waiting
    /// queries, or 0 if this caller's queries need not end for them. The higher it was, the less time a reader has.
    pub fn end_unread(&self, waiting: usize, crowd: impl Fn(u64) -> usize) {
        let mut queries = self.queries.lock().clone();
        queries.retain(|query| query.is_registered() && !query.can_rerun());
        let ending = queries.iter().filter(|query| query.ended.get() == Some(&EndReason::Unread)).count();
        let overdue = |query: &Arc<Query>| {
            let others = crowd(query.caller) as u64;
            let patience = SHARED_UNREAD_LIMIT_MS.checked_div(others)?.clamp(MIN_UNREAD_LIMIT_MS, UNREAD_LIMIT_MS);
            query.unread_ms(others).filter(|unread| query.ended.get().is_none() && *unread >= patience)
        };
        let mut unread: Vec<_> = queries.iter().filter_map(|query| Some((overdue(query)?, query))).collect();
        unread.sort_by_key(|(unread, _)| Reverse(*unread));
        for (_, query) in unread.into_iter().take(waiting.saturating_sub(ending)) {
            self.end(query, EndReason::Unread);
        }
    }

    /// Ends the store's own work of this age. Clients' queries have deadlines of their own.
    pub fn end_copies_older_than(&self, age: Duration) {
        let queries = self.queries.lock().clone();
        queries
            .iter()
            .filter(|query| query.statement.is_none() && query.age() > age)
            .for_each(|query| self.end(query, EndReason::Deadline));
    }

    pub fn end_all(&self) {
        let queries = self.queries.lock().clone();
        queries.iter().for_each(|query| self.end(query, EndReason::Closing));
    }
}

/// Adapts the limit for allocations. `was_busy` says whether queries ran when the watch thread last looked. Most have
/// ended since, and reading the system's figures would take longer than some of them did.
fn adapt(limit: &mut AllocationLimit, was_busy: bool, running: &RunningQueries) {
    if was_busy && running.count() > 0 {
        limit.update();
    } else {
        limit.lift();
    }
}

fn watch(running: &Weak<RunningQueries>, mut limit: AllocationLimit) {
    let mut is_busy = false;
    while let Some(running) = running.upgrade() {
        adapt(&mut limit, is_busy, &running);
        let mut queries = running.queries.lock();
        queries.retain(|query| query.is_registered());
        is_busy = !queries.is_empty();
        let now = Instant::now();
        let due: Vec<_> = queries.iter().filter(|query| query.must_interrupt(now)).cloned().collect();
        let deadlines = queries.iter().map(|query| query.deadline).filter(|deadline| now < *deadline);
        let mut next = deadlines.fold(now + if is_busy { ADAPT_INTERVAL } else { MAX_WAIT }, Instant::min);
        if !due.is_empty() {
            drop(queries);
            for query in due {
                query.end(EndReason::Deadline);
                if let Some(interrupt) = query.interrupt.get() {
                    interrupt.interrupt();
                }
            }
            next = Instant::now() + INTERRUPT_RETRY;
            queries = running.queries.lock();
        }
        running.changed.wait_until(&mut queries, next);
    }
    // The process may go on without this store.
    limit.lift();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_systems_memory_is_not_read_for_a_query_that_has_ended() {
        let mut limit = AllocationLimit::new(|| panic!("it was read"));
        let running = RunningQueries::default();
        drop(running.register(Instant::now() + MAX_WAIT));
        adapt(&mut limit, true, &running);
    }

    /// Regression: a client that kept reading long rows lost its query, as its gateway had taken many rows at once.
    #[test]
    fn a_reader_has_time_for_the_rows_that_it_took() {
        let running = RunningQueries::start().unwrap();
        let busy = running.register_unread(Duration::from_secs(10), 64 << 20);
        let gone = running.register_unread(Duration::from_secs(8), 1 << 20);
        running.end_unread(1, |_| 1);
        assert_eq!([&busy, &gone].map(|query| query.0.ended()), [None, Some(EndReason::Unread)]);
        drop(gone);
        // That time is limited, however much the reader took.
        let gone = running.register_unread(Duration::from_secs(60), 1 << 40);
        running.end_unread(1, |_| 1);
        assert_eq!([&busy, &gone].map(|query| query.0.ended()), [None, Some(EndReason::Unread)]);
    }

    /// Regression: before the first query had released its slot, a second one was ended for the same waiting query.
    #[test]
    fn unread_queries_are_ended_one_after_another() {
        let running = RunningQueries::start().unwrap();
        let [first, second] = [60, 30].map(|seconds| running.register_unread(Duration::from_secs(seconds), 0));
        for _ in 0..2 {
            running.end_unread(1, |_| 1);
            assert_eq!([&first, &second].map(|query| query.0.ended()), [Some(EndReason::Unread), None]);
        }
        running.end_unread(2, |_| 2);
        assert_eq!(second.0.ended(), Some(EndReason::Unread));
    }

    /// Regression: fifty clients that did not read delayed the next query for minutes.
    #[test]
    fn unread_queries_are_ended_sooner_if_more_queries_wait() {
        let running = RunningQueries::start().unwrap();
        let unread = running.register_unread(Duration::from_secs(2), 8 << 20);
        for (waiting, ended) in [(1, None), (4, None), (40, Some(EndReason::Unread))] {
            running.end_unread(waiting, |_| waiting);
            assert_eq!(unread.0.ended(), ended, "{waiting} wait");
        }
    }
}
