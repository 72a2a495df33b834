//! What only clients' queries have: an order in which they give way, a progress, and a share of the memory.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use duckdb::{Connection, ProgressHandle};
use tokio::sync::Notify;

use super::{EndReason, Query, RunningQueries};

/// A query that has run for less holds too little memory to be worth ending.
const SHORT: Duration = Duration::from_millis(50);

pub(super) struct Statement {
    /// When its first attempt came.
    arrived: Instant,
    /// Whether its reader has rows, so that it cannot run again.
    is_committed: AtomicBool,
    /// Whether a long query was seen beside it.
    had_company: AtomicBool,
    is_asked_to_leave: AtomicBool,
    asked_to_leave: Notify,
    source: OnceLock<ProgressHandle>,
    /// The bits of a float from 0 to 1. NaN if it is unknown.
    progress: AtomicU64,
    memory_bytes: AtomicU64,
}

impl Statement {
    pub(super) fn new(arrived: Instant) -> Self {
        Self {
            arrived,
            is_committed: AtomicBool::new(false),
            had_company: AtomicBool::new(false),
            is_asked_to_leave: AtomicBool::new(false),
            asked_to_leave: Notify::new(),
            source: OnceLock::new(),
            progress: AtomicU64::new(f64::NAN.to_bits()),
            memory_bytes: AtomicU64::new(0),
        }
    }

    fn can_rerun(&self) -> bool {
        !self.is_committed.load(Relaxed)
    }

    pub(super) fn runs_on(&self, connection: &Connection) {
        self.source.get_or_init(|| connection.progress_handle());
    }
}

impl Query {
    /// Records that its reader has rows.
    pub fn commit_to_reader(&self) {
        self.statement.iter().for_each(|statement| statement.is_committed.store(true, Relaxed));
    }

    /// Whether it is a client's query of which no row has left the store.
    pub(super) fn can_rerun(&self) -> bool {
        self.statement.as_ref().is_some_and(Statement::can_rerun)
    }

    /// Whether the store would like it to end its transaction on the file.
    pub fn is_asked_to_leave(&self) -> bool {
        self.statement.as_ref().is_some_and(|statement| statement.is_asked_to_leave.load(Relaxed))
    }

    /// Waits for the next time that the store asks so.
    pub async fn asked_to_leave(&self) {
        match &self.statement {
            Some(statement) => statement.asked_to_leave.notified().await,
            None => std::future::pending().await,
        }
    }

    /// DuckDB's estimate, from 0 to 1, as of the last [`RunningQueries::sample`].
    pub fn progress(&self) -> Option<f64> {
        Some(f64::from_bits(self.statement.as_ref()?.progress.load(Relaxed))).filter(|done| !done.is_nan())
    }

    /// Likewise.
    pub fn memory_bytes(&self) -> u64 {
        self.statement.as_ref().map_or(0, |statement| statement.memory_bytes.load(Relaxed))
    }
}

impl RunningQueries {
    /// The clients' queries that have run for longer than this.
    fn statements(&self, age: Duration) -> Vec<Arc<Query>> {
        let is_wanted = |query: &&Arc<Query>| query.statement.is_some() && query.is_registered() && query.age() > age;
        self.queries.lock().iter().filter(is_wanted).cloned().collect()
    }

    /// Whether a long query has run beside this one. One that finds the memory taken may fail between two samples.
    pub fn had_company(&self, query: &Query) -> bool {
        self.note_company(query);
        query.statement.as_ref().is_some_and(|statement| statement.had_company.load(Relaxed))
    }

    pub(super) fn note_company(&self, query: &Query) {
        if let Some(statement) = &query.statement
            && self.statements(SHORT).iter().any(|other| !std::ptr::eq(&**other, query))
        {
            statement.had_company.store(true, Relaxed);
        }
    }

    /// Whether any query has run for longer than this, on the store's file or not.
    pub fn runs_for(&self, time: Duration) -> bool {
        self.queries.lock().iter().any(|query| query.is_registered() && query.age() > time)
    }

    /// Whether a client's query holds more than so many bytes, and has run for longer than this.
    pub fn has_large(&self, bytes: u64, age: Duration) -> bool {
        self.statements(age).iter().any(|query| query.memory_bytes() > bytes)
    }

    /// Asks those that have read the file for longer than this to leave it.
    pub fn ask_to_leave(&self, age: Duration) {
        let queries = self.statements(age);
        for statement in queries.iter().filter(|query| query.is_reading()).flat_map(|query| &query.statement) {
            statement.is_asked_to_leave.store(true, Relaxed);
            statement.asked_to_leave.notify_one();
        }
    }

    /// Ends a query to free memory, unless one is ending already. DuckDB does not say how much each holds, so it is the
    /// one that loses least: the last to arrive, preferably of those that can run again. Returns whether one ends.
    pub fn interrupt_youngest(&self) -> bool {
        self.interrupt_last_of(|_| true)
    }

    /// The same, if all long queries arrived after this time and can run again.
    pub fn interrupt_younger_than(&self, arrived: Instant) -> bool {
        self.interrupt_last_of(|statement| statement.arrived > arrived && statement.can_rerun())
    }

    /// Of several queries that hold more than this, ends the last to arrive, if it can run again.
    pub fn interrupt_youngest_holding(&self, bytes: u64) {
        let mut large = self.statements(SHORT);
        large.retain(|query| query.memory_bytes() > bytes);
        large.sort_by_key(|query| query.statement.as_ref().map(|it| it.arrived));
        // One that is ending frees its memory soon.
        if large.iter().all(|query| query.ended.get().is_none()) {
            large.iter().skip(1).rfind(|query| query.can_rerun()).inspect(|query| self.end(query, EndReason::Memory));
        }
    }

    fn interrupt_last_of(&self, gives_way: impl Fn(&Statement) -> bool) -> bool {
        let queries = self.statements(SHORT);
        if queries.iter().any(|query| query.ended.get() == Some(&EndReason::Memory)) {
            return true;
        }
        let rank = |query: &&Arc<Query>| query.statement.as_ref().map(|it| (it.can_rerun(), it.arrived));
        let all_give_way = queries.iter().flat_map(|query| &query.statement).all(gives_way);
        let last = queries.iter().filter(|query| all_give_way && query.ended.get().is_none()).max_by_key(rank);
        last.inspect(|query| self.end(query, EndReason::Memory)).is_some()
    }

    /// Reads each query's progress, which waits while its connection closes, and divides the memory of all operators among
    /// them. What has come since the last call counts equally for each, and what has gone in proportion.
    pub fn sample(&self, operator_bytes: u64) {
        let queries = self.statements(SHORT);
        let before: u64 = queries.iter().map(|query| query.memory_bytes()).sum();
        for statement in queries.iter().flat_map(|query| &query.statement) {
            let own = statement.memory_bytes.load(Relaxed);
            let bytes = match operator_bytes.checked_sub(before) {
                Some(growth) => own + growth / queries.len() as u64,
                None => (u128::from(own) * u128::from(operator_bytes) / u128::from(before)) as u64,
            };
            statement.memory_bytes.store(bytes, Relaxed);
            statement.had_company.fetch_or(queries.len() > 1, Relaxed);
            if let Some(percent) = statement.source.get().and_then(|source| source.query_progress().percentage()) {
                statement.progress.store((percent / 100.0).clamp(0.0, 1.0).to_bits(), Relaxed);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::running::RegisteredQuery;

    /// Long queries that arrived at these times, in seconds from now.
    fn long<const N: usize>(running: &RunningQueries, now: Instant, arrivals: [u64; N]) -> [RegisteredQuery; N] {
        let statement = |seconds| Some(Statement::new(now + Duration::from_secs(seconds)));
        arrivals.map(|at| running.register_begun(0, now - 2 * SHORT, now + Duration::from_secs(600), statement(at)))
    }

    #[test]
    fn the_last_query_that_can_run_again_gives_way_and_never_for_a_later_one() {
        let (running, now) = (RunningQueries::default(), Instant::now());
        let [oldest, middle, streaming] = long(&running, now, [1, 3, 4]);
        streaming.0.commit_to_reader();
        assert!(!running.interrupt_younger_than(now + Duration::from_secs(2)) && !running.interrupt_younger_than(now));
        for _ in 0..2 {
            assert!(running.interrupt_youngest());
            assert_eq!([&oldest, &middle, &streaming].map(|it| it.0.ended()), [None, Some(EndReason::Memory), None]);
        }
        drop((middle, streaming));
        assert!(running.interrupt_younger_than(now) && oldest.0.ended().is_some());
    }

    #[test]
    fn memory_counts_for_the_queries_that_ran_when_it_was_taken() {
        let (running, now) = (RunningQueries::default(), Instant::now());
        let [large] = long(&running, now, [0]);
        running.sample(900);
        assert!(!running.had_company(&large.0));
        let [small] = long(&running, now, [0]);
        for (total, wanted) in [(1_000, [950, 50]), (100, [95, 5])] {
            running.sample(total);
            assert_eq!([&large, &small].map(|query| query.0.memory_bytes()), wanted);
        }
        drop(small);
        assert!(running.had_company(&large.0));
    }

    /// Regression: a query that failed at once, as another had the memory, was taken to be too large by itself.
    #[test]
    fn company_is_known_without_a_sample() {
        let (running, now) = (RunningQueries::default(), Instant::now());
        let [earlier] = long(&running, now, [0]);
        let short = running.register_statement(0, now, now + Duration::from_secs(600));
        drop(earlier);
        assert!(running.had_company(&short.0));
    }
}
