//! Clients that write continuously, retry as if responses were lost, and record what was acknowledged.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use parking_lot::Mutex;
use raftduck_wire::client::{Client, ClientError, RowsOptions};
use raftduck_wire::http::RowsAnswer;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::RwLock;
use tokio::task::JoinHandle;

use crate::cluster::{Cluster, TIMEOUT};
use crate::content::{self, Batch, SPREAD_ROWS, mix};
use crate::wait;

mod large_updates;
mod updates;

pub use large_updates::LargeUpdates;
pub(crate) use updates::OF_UPDATES;
pub use updates::Updates;

/// With `unusual`, one of this many batches is large.
const LARGE_EVERY: u64 = 60;
/// The number of rows in a large batch, which takes one to four log entries.
const LARGE_ROWS: RangeInclusive<u32> = SPREAD_ROWS + 1..=4 * SPREAD_ROWS;

#[derive(Clone, Copy, Debug)]
pub struct LoadConfig {
    pub seed: u64,
    /// How many clients write concurrently.
    pub clients: u32,
    /// The most rows in a batch. Sizes are distributed evenly from 1.
    pub max_rows: u32,
    /// How long a batch is retried before its outcome counts as unknown.
    pub timeout: Duration,
    /// Sometimes sends a batch that takes several log entries, because it is large and has a single partition key, or
    /// other rows under a used idempotency key, which have to be refused.
    pub unusual: bool,
}

impl Default for LoadConfig {
    fn default() -> Self {
        Self { seed: 1, clients: 4, max_rows: 1_000, timeout: Duration::from_secs(90), unusual: false }
    }
}

/// What a client finally knows about a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The batch must be stored exactly once.
    Acknowledged,
    /// The batch may be stored completely, in part or not at all, but no row twice.
    Unknown,
}

/// How a batch is sent. All modes except `Once` send it more than once under the same idempotency key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SendMode {
    Once,
    /// The first attempt is cancelled, so that its response is lost.
    LostResponse,
    /// Two attempts at the same time.
    Concurrent,
    /// Again right after the acknowledgement.
    RepeatAtOnce,
    /// Again after later batches, so perhaps after a fault and to other processes.
    RepeatLater,
}

fn send_mode(draw: f64) -> SendMode {
    match draw {
        ..0.12 => SendMode::LostResponse,
        ..0.24 => SendMode::Concurrent,
        ..0.34 => SendMode::RepeatAtOnce,
        ..0.46 => SendMode::RepeatLater,
        _ => SendMode::Once,
    }
}

/// A row count and a sum of ordinals, so that a lost and a duplicated row do not cancel each other out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    pub rows: u64,
    pub ordinals: u64,
}

impl Totals {
    fn add(&mut self, batch: Batch) {
        self.rows += u64::from(batch.rows);
        self.ordinals += batch.ordinals();
    }
}

#[derive(Debug)]
pub struct Load {
    pub progress: Arc<Progress>,
    clients: Vec<JoinHandle<Vec<(Batch, Outcome)>>>,
}

/// What the clients share, and others may observe.
#[derive(Debug, Default)]
pub struct Progress {
    /// One client for each gateway, which are used in turn.
    controls: Vec<Client>,
    config: LoadConfig,
    stopped: AtomicBool,
    /// Held exclusively during a pause.
    running: RwLock<()>,
    acknowledged: Mutex<Totals>,
    sent: Mutex<Totals>,
    repeated: AtomicU64,
    next: AtomicUsize,
    in_flight: AtomicUsize,
    violations: Mutex<Vec<String>>,
}

#[derive(Debug)]
pub struct LoadResult {
    pub batches: Vec<(Batch, Outcome)>,
    /// Batches that were sent more than once on purpose.
    pub repeated: u64,
    /// Responses that are wrong, such as a refusal of valid rows, or a retry that is not reported as a duplicate.
    pub violations: Vec<String>,
}

impl Load {
    /// Creates the table, and writes to it through the cluster's first gateway.
    pub async fn start_with_table(cluster: &Cluster, seed: u64) -> Result<Self> {
        cluster.retrying_client()?.ddl(content::CREATE).await?;
        Ok(Self::start(vec![cluster.client(Duration::from_secs(10))?], LoadConfig { seed, ..LoadConfig::default() }))
    }

    /// Starts the clients. Each request goes to the next gateway. The table must exist ([`crate::content::CREATE`]).
    pub fn start(controls: Vec<Client>, config: LoadConfig) -> Self {
        let progress = Arc::new(Progress { controls, config, ..Progress::default() });
        let clients = (0..config.clients).map(|number| tokio::spawn(writer(progress.clone(), number))).collect();
        Self { progress, clients }
    }

    /// The number of rows acknowledged so far. Retries do not count.
    pub fn rows(&self) -> u64 {
        self.progress.acknowledged.lock().rows
    }

    /// Waits until this many rows are acknowledged.
    pub async fn wait_for_rows(&self, rows: u64, what: &str, timeout: Duration) -> Result<()> {
        wait::until(what, timeout, async || (self.rows() >= rows).then_some(())).await
    }

    /// Waits until requests are in flight, and returns their number. A fault right after that need not make them fail:
    /// the response may have been sent already, or the fault may be elsewhere.
    pub async fn wait_for_request(&self) -> Result<usize> {
        let in_flight = async || Some(self.progress.in_flight.load(Ordering::Relaxed)).filter(|count| *count > 0);
        wait::until("a write is in flight", TIMEOUT, in_flight).await
    }

    /// No client begins a batch during `work`.
    pub async fn paused<T>(&self, work: impl Future<Output = T>) -> T {
        let _pause = self.progress.running.write().await;
        work.await
    }

    /// Stops the load after each client has completed its current batch.
    pub async fn stop(self) -> Result<LoadResult> {
        self.progress.stopped.store(true, Ordering::Relaxed);
        let mut batches = Vec::new();
        for client in self.clients {
            batches.extend(client.await.context("a client of the load panicked")?);
        }
        let violations = std::mem::take(&mut *self.progress.violations.lock());
        Ok(LoadResult { batches, repeated: self.progress.repeated.load(Ordering::Relaxed), violations })
    }
}

async fn writer(shared: Arc<Progress>, client: u32) -> Vec<(Batch, Outcome)> {
    let seed = shared.config.seed;
    let mut random = StdRng::seed_from_u64(mix(seed ^ u64::from(client)));
    let mut written = Vec::new();
    let mut later: VecDeque<(u64, Batch)> = VecDeque::new();
    for number in 0.. {
        drop(shared.running.read().await);
        if shared.stopped.load(Ordering::Relaxed) {
            break;
        }
        let large = shared.config.unusual && number % LARGE_EVERY == LARGE_EVERY / 2;
        let rows = if large { LARGE_ROWS } else { 1..=shared.config.max_rows };
        let batch = Batch { seed, client, number, rows: random.random_range(rows) };
        let mode = send_mode(random.random());
        if mode != SendMode::Once {
            shared.repeated.fetch_add(1, Ordering::Relaxed);
        }
        shared.sent.lock().add(batch);
        if mode == SendMode::LostResponse {
            let timeout = Duration::from_millis(random.random_range(0..30));
            let _ = tokio::time::timeout(timeout, shared.attempt(batch)).await;
        }
        let outcome = match mode {
            SendMode::Concurrent => {
                let (one, other) = tokio::join!(shared.deliver(batch), shared.deliver(batch));
                if one == Outcome::Acknowledged { one } else { other }
            }
            _ => shared.deliver(batch).await,
        };
        written.push((batch, outcome));
        if outcome != Outcome::Acknowledged {
            continue;
        }
        shared.acknowledged.lock().add(batch);
        if shared.config.unusual && random.random_ratio(1, 10) {
            shared.reuse_key(batch, random.random_range(1..=shared.config.max_rows)).await;
        }
        match mode {
            SendMode::RepeatAtOnce => shared.repeat(batch).await,
            SendMode::RepeatLater => later.push_back((number + random.random_range(1..40), batch)),
            _ => {}
        }
        while later.front().is_some_and(|(due, _)| *due <= number) {
            if let Some((_, batch)) = later.pop_front() {
                shared.repeat(batch).await;
            }
        }
    }
    for (_, batch) in later {
        shared.repeat(batch).await;
    }
    written
}

impl Progress {
    /// The least that a query has to find if it begins now.
    pub fn acknowledged(&self) -> Totals {
        *self.acknowledged.lock()
    }

    /// The most that a query can have found if it has ended by now.
    pub fn sent(&self) -> Totals {
        *self.sent.lock()
    }

    async fn attempt(&self, batch: Batch) -> Result<RowsAnswer, ClientError> {
        self.send(batch, batch.key()).await
    }

    /// Sends one request, which is counted as in flight until it ends or is cancelled.
    async fn send(&self, batch: Batch, key: String) -> Result<RowsAnswer, ClientError> {
        struct InFlight<'a>(&'a AtomicUsize);
        impl Drop for InFlight<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        let (body, options) = (batch.body(), RowsOptions { key: Some(key), ..RowsOptions::default() });
        let control = self.next.fetch_add(1, Ordering::Relaxed) % self.controls.len();
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        let _in_flight = InFlight(&self.in_flight);
        self.controls[control].insert("load", &body, &options).await
    }

    /// Retries the batch under its idempotency key until it is acknowledged or `timeout` has passed.
    async fn deliver(&self, batch: Batch) -> Outcome {
        let end = Instant::now() + self.config.timeout;
        while Instant::now() < end {
            match self.attempt(batch).await {
                Ok(answer) if answer.rows == u64::from(batch.rows) => return Outcome::Acknowledged,
                Ok(answer) => {
                    self.violation(batch, &format!("{} rows of {} acknowledged", answer.rows, batch.rows));
                    return Outcome::Unknown;
                }
                Err(ClientError::Problem(problem)) if problem.status < 500 && problem.status != 429 => {
                    self.violation(batch, &format!("refused: {problem}"));
                    return Outcome::Unknown;
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
        Outcome::Unknown
    }

    /// Sends an acknowledged batch again. The response must report a duplicate. A failed attempt proves nothing, and
    /// the batch remains acknowledged.
    async fn repeat(&self, batch: Batch) {
        match self.attempt(batch).await {
            Ok(answer) if answer.duplicate && answer.rows == u64::from(batch.rows) => {}
            Ok(answer) => self.violation(batch, &format!("a retry was answered with {answer:?}")),
            Err(ClientError::Problem(problem)) if problem.status < 500 && problem.status != 429 => {
                self.violation(batch, &format!("a retry was refused: {problem}"));
            }
            Err(_) => {}
        }
    }

    /// Sends other rows under an acknowledged batch's idempotency key. If any were written, the final check would find
    /// them, since their batch number is never sent otherwise.
    async fn reuse_key(&self, batch: Batch, rows: u32) {
        match self.send(batch.other_rows(rows), batch.key()).await {
            Ok(answer) => self.violation(batch, &format!("other rows under its key were answered with {answer:?}")),
            Err(error) if error.code() == Some("idempotency_key_reused") => {}
            Err(ClientError::Problem(problem)) if problem.status < 500 && problem.status != 429 => {
                self.violation(batch, &format!("other rows under its key were refused with another error: {problem}"));
            }
            Err(_) => {}
        }
    }

    fn violation(&self, batch: Batch, what: &str) {
        self.violations.lock().push(format!("client {}, batch {}: {what}", batch.client, batch.number));
    }
}
