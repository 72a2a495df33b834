//! Measures the time and resources that a request takes.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_duckdb::{ProcessGauge, Profile};
use raftduck_model::StoreId;
use raftduck_wire::http::Statistics;
use tokio::time::Instant;

/// The stage that a request is in. It is in one stage at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// The statement or the rows are being parsed.
    Parse,
    /// It is being planned.
    Plan,
    /// It waits for its turn.
    Queue,
    /// It is running, or its rows are being written.
    Run,
}

impl Stage {
    /// The stage's name in the list of queries.
    pub fn name(self) -> &'static str {
        match self {
            Self::Parse => "parse",
            Self::Plan => "plan",
            Self::Queue => "queue",
            Self::Run => "run",
        }
    }
}

/// What a store read and returned for a query.
#[derive(Clone, Debug)]
pub struct StoreAnswer {
    pub store: StoreId,
    /// The part of the query that the answer belongs to; empty if the store answered the whole query.
    pub name: String,
    pub rows: u64,
    pub bytes: u64,
    pub rows_read: u64,
    pub profile: Profile,
}

/// A store's answer, and the times from the request's arrival to the call and to the answer's end.
pub type StoreTrace = (StoreAnswer, Duration, Duration);

/// The most answers that are recorded for a query. There are as many as stores times tables, so usually few.
const TRACED: usize = 10_000;

/// It begins at random, so that the numbers of two gateways do not meet.
static NEXT_NUMBER: LazyLock<AtomicU64> = LazyLock::new(|| AtomicU64::new(RandomState::new().hash_one(0)));

/// The measurements of one request, from its arrival on. Clones share them.
#[derive(Clone, Debug)]
pub struct Meter {
    arrived: Instant,
    number: u64,
    counted: Arc<Mutex<Measurements>>,
}

#[derive(Clone, Debug, Default)]
struct Measurements {
    plan: Option<&'static str>,
    partitions: u32,
    /// Rows and bytes read, once a store has reported them.
    read: Option<(u64, u64)>,
    /// The size of the rows that stores have sent.
    from_stores: u64,
    spent: [Duration; 4],
    at: Option<(Stage, Instant)>,
    /// Each store's answer, if tracing is on.
    traced: Option<Vec<StoreTrace>>,
    /// That of the gateway's query process, if tracing is on.
    profile: Profile,
    /// Its query processes on the gateway.
    processes: Vec<ProcessGauge>,
}

impl Measurements {
    /// Adds the time up to now to the current stage.
    fn add_elapsed(&mut self, now: Instant) {
        if let Some((stage, since)) = &mut self.at {
            self.spent[*stage as usize] += now - *since;
            *since = now;
        }
    }

    fn enter(&mut self, stage: Stage, now: Instant) {
        self.add_elapsed(now);
        self.at = Some((stage, now));
    }

    fn queued(&mut self, time: Duration, now: Instant) {
        self.add_elapsed(now);
        let [.., queue, run] = &mut self.spent;
        let time = time.min(*run);
        *run -= time;
        *queue += time;
    }

    fn statistics(&mut self, now: Instant) -> Option<Statistics> {
        self.add_elapsed(now);
        self.at?;
        // Rounded to microseconds.
        let [parse_ms, plan_ms, queue_ms, run_ms] = self.spent.map(|time| time.as_micros() as f64 / 1e3);
        Some(Statistics {
            plan: self.plan.map(str::to_owned),
            partitions: self.partitions,
            rows_read: self.read.map(|(rows, _)| rows),
            bytes_read: self.read.map(|(_, bytes)| bytes),
            bytes_from_stores: self.from_stores,
            parse_ms,
            plan_ms,
            queue_ms,
            run_ms,
        })
    }
}

impl Default for Meter {
    /// Starts to measure a request that arrives now.
    fn default() -> Self {
        Self { arrived: Instant::now(), number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed), counted: Arc::default() }
    }
}

impl Meter {
    /// When the request's head arrived.
    pub fn arrived(&self) -> Instant {
        self.arrived
    }

    /// What the stores know the request's queries by.
    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn elapsed(&self) -> Duration {
        self.arrived.elapsed()
    }

    pub fn elapsed_ms(&self) -> f64 {
        self.elapsed().as_secs_f64() * 1e3
    }

    /// Counts the time from now on for `stage`.
    pub fn enter(&self, stage: Stage) {
        self.counted.lock().enter(stage, Instant::now());
    }

    pub fn stage(&self) -> Option<Stage> {
        self.counted.lock().at.map(|(stage, _)| stage)
    }

    /// Moves this much time from [`Stage::Run`] to [`Stage::Queue`]: the query waited for its turn on a store.
    pub fn queued(&self, time: Duration) {
        self.counted.lock().queued(time, Instant::now());
    }

    /// Sets the kind of the plan.
    pub fn plan(&self, name: &'static str) {
        self.counted.lock().plan = Some(name);
    }

    /// The kind of the plan that was set last.
    pub fn planned(&self) -> Option<&'static str> {
        self.counted.lock().plan
    }

    /// Sets how many partitions are read or written.
    pub fn partitions(&self, count: usize) {
        self.counted.lock().partitions = u32::try_from(count).unwrap_or(u32::MAX);
    }

    /// Adds to the rows and bytes that stores have read.
    pub fn read(&self, rows: u64, bytes: u64) {
        let mut counted = self.counted.lock();
        let (rows_before, bytes_before) = counted.read.unwrap_or_default();
        counted.read = Some((rows_before.saturating_add(rows), bytes_before.saturating_add(bytes)));
    }

    pub fn rows_read(&self) -> u64 {
        self.counted.lock().read.map_or(0, |(rows, _)| rows)
    }

    /// Adds to the size of the rows that stores have sent.
    pub fn received(&self, bytes: u64) {
        self.counted.lock().from_stores += bytes;
    }

    /// Counts the memory of a query process for as long as it works for the request.
    pub fn add_process(&self, process: ProcessGauge) {
        let processes = &mut self.counted.lock().processes;
        processes.retain(|process| !process.is_over());
        processes.push(process);
    }

    /// The memory that these processes have now; `None` without any.
    pub fn process_bytes(&self) -> Option<u64> {
        let processes = self.counted.lock().processes.clone();
        processes.iter().filter_map(ProcessGauge::resident_bytes).reduce(u64::saturating_add)
    }

    /// Starts to record each store's answer. Earlier ones are discarded.
    pub fn trace(&self) {
        let mut counted = self.counted.lock();
        (counted.traced, counted.profile) = (Some(Vec::new()), Profile::default());
    }

    /// Whether each store's answer is recorded.
    pub fn is_traced(&self) -> bool {
        self.counted.lock().traced.is_some()
    }

    /// Records the answer of a store that was called at `asked`.
    pub fn answered(&self, asked: Instant, answer: impl FnOnce() -> StoreAnswer) {
        if let Some(traced) = self.counted.lock().traced.as_mut().filter(|traced| traced.len() < TRACED) {
            traced.push((answer(), asked.saturating_duration_since(self.arrived), self.arrived.elapsed()));
        }
    }

    /// The answers recorded since [`Meter::trace`].
    pub fn traced(&self) -> Vec<StoreTrace> {
        self.counted.lock().traced.clone().unwrap_or_default()
    }

    /// Records the profile of the gateway's query process.
    pub fn set_profile(&self, profile: Profile) {
        self.counted.lock().profile = profile;
    }

    pub fn profile(&self) -> Profile {
        self.counted.lock().profile.clone()
    }

    /// The statistics up to now; `None` for a request that runs nothing.
    pub fn statistics(&self) -> Option<Statistics> {
        self.counted.lock().statistics(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_moment_counts_for_one_stage() {
        let mut now = Instant::now();
        let mut counted = Measurements::default();
        assert_eq!(counted.statistics(now), None);
        for (stage, millis) in [(Stage::Parse, 3), (Stage::Plan, 5), (Stage::Run, 20), (Stage::Parse, 4)] {
            counted.enter(stage, now);
            now += Duration::from_millis(millis);
        }
        counted.queued(Duration::from_millis(8), now);
        let told = counted.statistics(now).unwrap();
        assert_eq!((told.parse_ms, told.plan_ms, told.queue_ms, told.run_ms), (7.0, 5.0, 8.0, 12.0));
        counted.queued(Duration::from_secs(1), now);
        assert_eq!(counted.statistics(now).unwrap().queue_ms, 20.0, "no more than it ran");
    }

    #[test]
    fn what_several_stores_read_and_send_is_added() {
        let meter = Meter::default();
        meter.enter(Stage::Run);
        assert_eq!(meter.statistics().unwrap().rows_read, None);
        meter.read(10, 80);
        meter.clone().read(1, 8);
        meter.received(7);
        meter.received(5);
        let told = meter.statistics().unwrap();
        assert_eq!((told.rows_read, told.bytes_read, told.bytes_from_stores), (Some(11), Some(88), 12));
    }
}
