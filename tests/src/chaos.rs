//! Injects faults into processes, links and clocks under load, one after the other, and then runs the checks.
//!
//! Two gateways, one of them behind a slow link, receive batches of all sizes, retries, reused idempotency keys,
//! updates and schema changes. Meanwhile, a reader compares each result, also of materialized views, with what was
//! acknowledged, clients watch keys and run jobs, and a history is recorded for Porcupine.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use raftduck_wire::http::ClusterAnswer;

use crate::alterations::Alterations;
use crate::check::list;
use crate::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use crate::counters::Counters;
use crate::fault::Fault;
use crate::history::{self, HistoryConfig, Recorder};
use crate::jobs::{JobLoad, JobsDone};
use crate::load::{LargeUpdates, Load, LoadConfig, OF_UPDATES, Updates};
use crate::probe::Probe;
use crate::reader::{OF_LOAD, READ_TIMEOUT, ReadStats, Reader};
use crate::rollups::{self, Rollups};
use crate::transfers::Transfers;
use crate::{check, content, wait};

/// The delay between the second gateway and the workers, in each direction.
const LATENCY: Duration = Duration::from_millis(40);
/// How long a worker gets to catch up beside the load.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);
/// The most columns that are added to the table while it is written.
const COLUMNS: usize = 20;
/// By how much a clock is wrong: three times as long as idempotency keys are remembered.
const DAYS: i64 = 3;
/// The first and the last number of partitions of a cluster that grows, and how many more each fault interrupts.
const GROWTH: (u32, u32, u32) = (3, 24, 4);

/// One fault of each kind, in about a minute.
const SHORT_ROUND: &[Fault] = &[
    Fault::Kill(Role::Worker(0)),
    Fault::Freeze(Role::Worker(1)),
    Fault::Isolate(2),
    Fault::CutInbound(0),
    Fault::LoseLarge(2),
    Fault::ShiftClock(Role::Worker(1), DAYS),
];

/// Kills and freezes every process, and cuts off every worker.
const FULL_ROUND: &[Fault] = &[
    Fault::Kill(Role::Worker(0)),
    Fault::Kill(Role::Worker(1)),
    Fault::Kill(Role::Worker(2)),
    Fault::Kill(Role::Control(0)),
    Fault::Kill(Role::Control(1)),
    Fault::ShiftClock(Role::Worker(0), DAYS),
    Fault::Freeze(Role::Worker(0)),
    Fault::Freeze(Role::Worker(1)),
    Fault::Freeze(Role::Worker(2)),
    Fault::Freeze(Role::Control(0)),
    Fault::Freeze(Role::Control(1)),
    Fault::ShiftClock(Role::Worker(1), -DAYS),
    Fault::Isolate(0),
    Fault::CutInbound(1),
    Fault::CutOutbound(2),
    Fault::LoseLarge(0),
    Fault::LoseLarge(1),
];

#[derive(Clone, Debug)]
pub struct ChaosConfig {
    /// New rounds begin until this time has passed. There is always one round.
    pub duration: Duration,
    /// The faults of one round, in their order.
    pub round: Vec<Fault>,
    /// Rows that must be acknowledged between two faults.
    pub rows_between: u64,
    /// How long a process is frozen, or a link is cut in one direction.
    pub hold: Duration,
    pub seed: u64,
    /// New rounds also begin until this many jobs are done. If it is not 0, more clients work on jobs and fewer write
    /// rows.
    pub jobs: u64,
    /// With more than three, several stores answer each query.
    pub workers: u16,
    /// Whether each fault interrupts a large UPDATE. Beside the load on two cores, each takes about a minute.
    pub large_updates: bool,
    /// Whether the cluster begins with 3 partitions, and gets 3 more workers and 24 partitions during the faults.
    pub grows: bool,
}

impl ChaosConfig {
    /// The configuration for the test suite.
    pub fn short() -> Self {
        Self {
            duration: Duration::ZERO,
            round: SHORT_ROUND.to_vec(),
            rows_between: 20_000,
            hold: Duration::from_secs(3),
            seed: 1,
            jobs: 0,
            workers: 3,
            large_updates: false,
            grows: false,
        }
    }

    /// The configuration for long runs, which take at least `duration`.
    pub fn full(duration: Duration, seed: u64) -> Self {
        Self {
            duration,
            round: FULL_ROUND.to_vec(),
            rows_between: 100_000,
            hold: Duration::from_secs(10),
            seed,
            large_updates: true,
            ..Self::short()
        }
    }
}

/// Runs the faults and the checks on a cluster of its own. Prints a line for each fault, and a summary.
///
/// # Errors
///
/// If a check fails, or an expected state is not reached in time.
pub async fn run(config: ChaosConfig) -> Result<()> {
    let start = Instant::now();
    let mut run = Run::start(config.clone()).await?;
    println!(
        "{:<24} {:>10} {:>11} {:>11} {:>12} {:>9} {:>9}",
        "fault", "partitions", "median gap", "worst gap", "rows before", "in flight", "elections"
    );
    loop {
        for &fault in &config.round {
            run.fault(fault).await.map_err(|error| run.cluster.with_logs(error.context(fault.to_string())))?;
        }
        if start.elapsed() >= config.duration && run.jobs.completed() >= config.jobs && run.partitions.is_none() {
            break;
        }
    }
    if config.grows {
        println!(
            "{} workers, {}",
            run.cluster.worker_addresses().len(),
            run.cluster.resize(&["--partitions", &GROWTH.1.to_string()]).await?.lines().last().unwrap_or_default()
        );
    }
    // If all stores are killed, they may forget changes that a watcher has yet to see.
    let counted = run.counters.stop().await;
    run.fault(Fault::KillAll).await.map_err(|error| run.cluster.with_logs(error))?;

    let Run {
        cluster,
        load,
        updates,
        rollups,
        large_updates,
        probe,
        reader,
        recorder,
        jobs,
        alterations,
        transfers,
        mut gaps,
        ..
    } = run;
    let client = cluster.retrying_client()?;
    let (reads, updated) = (reader.stats(), updates.progress.acknowledged().ordinals);
    drop((reader, updates, rollups));
    let mut written = load.stop().await?;
    let violations = std::mem::take(&mut written.violations);
    let repeated = written.repeated as f64 / written.batches.len().max(1) as f64;
    let (operations, refusals) = recorder.stop().await?;
    // All checks are run, so that one failure does not hide another.
    let mut failures = Failures::default();
    failures.unless(repeated >= 0.3, || format!("only {repeated:.2} of the requests were repeated"));
    failures.unless(violations.is_empty(), || list("wrong answers to writes", &violations));
    failures.unless(reads.violations.is_empty(), || list("wrong results of reads", &reads.violations));
    failures.unless(refusals.is_empty(), || list("wrong answers in the history", &refusals));
    failures.unless(reads.complete > 0, || format!("no query had a complete result: {:?}", reads.reasons));
    failures.unless(updated > 0, || "no update was acknowledged".to_owned());
    let steps = failures.of(counted).unwrap_or_default();
    let checked = failures.of(check::exactly_once(&client, &written).await).unwrap_or_default();
    let jobs = failures.of(jobs.stop().await);
    let transfers = failures.of(transfers.stop().await);
    failures.unless(transfers != Some(0), || "no transfer was acknowledged".to_owned());
    let probed = failures.of(probe.check(&client).await).unwrap_or_default();
    let conversions = failures.of(alterations.stop_and_verify(&cluster).await).unwrap_or_default();
    failures.of(cluster.wait_for_balanced_leaders().await.map_err(|error| cluster.with_logs(error)));
    failures.unless(!gaps.is_empty(), || "no fault has met a leader".to_owned());
    for table in ["load", "probe", "updated", "registers", "large"] {
        failures.of(check::replicas_are_equal(&cluster, table).await);
    }
    failures.of(history::check_reads(&operations));
    let verdict = failures.of(history::porcupine(&operations, cluster.folder()));

    gaps.sort_unstable();
    let (median, worst) = (seconds(middle(&gaps)), seconds(gaps.last().copied()));
    println!("leader deaths: {}; gap median {median} (aim 1 s), worst {worst} (aim 2 s)", gaps.len());
    let ReadStats { complete, partial, errors, reasons, .. } = &reads;
    println!("reads meanwhile: {complete} right, {partial} partial, {errors} without an answer: {reasons:?}");
    let verdict = verdict.as_deref().unwrap_or("not accepted");
    println!("history of {} calls: {verdict}", operations.len());
    if let Some(JobsDone { jobs, leases }) = jobs {
        println!("{jobs} jobs done, each once, under {leases} leases");
    }
    println!("{} large updates were interrupted, and done by a retry", large_updates.resumed);
    println!("{} transfers kept their sum", transfers.unwrap_or_default());
    println!("{conversions} renames and changes of type");
    println!("{updated} rows updated, {steps} steps of counters watched");
    println!(
        "{} batches with {} rows found exactly once, {} of unknown outcome, {probed} probe writes found; \
         {:.0} % of the requests repeated; {:.0} s",
        checked.batches,
        checked.rows,
        checked.unknown,
        repeated * 100.0,
        start.elapsed().as_secs_f64()
    );
    ensure!(failures.0.is_empty(), "{}", failures.0.join("\n\n"));
    check::lost_row_is_found(&client, &written).await
}

#[derive(Default)]
struct Failures(Vec<String>);

impl Failures {
    fn unless(&mut self, holds: bool, failure: impl FnOnce() -> String) {
        if !holds {
            self.0.push(failure());
        }
    }

    fn of<T>(&mut self, checked: Result<T>) -> Option<T> {
        checked.map_err(|error| self.0.push(format!("{error:#}"))).ok()
    }
}

struct Run {
    config: ChaosConfig,
    // Declared before the cluster, so that these clients end before the processes that they call.
    load: Load,
    updates: Updates,
    rollups: Rollups,
    large_updates: LargeUpdates,
    probe: Probe,
    reader: Reader,
    recorder: Recorder,
    counters: Counters,
    alterations: Alterations,
    jobs: JobLoad,
    transfers: Transfers,
    cluster: Cluster,
    /// Rows that were acknowledged by the time of the last fault.
    rows: u64,
    columns: usize,
    /// The number of partitions that was asked for, while the cluster has to grow further.
    partitions: Option<u32>,
    /// The longest time without an acknowledgement, for each partition that lost its leader.
    gaps: Vec<Duration>,
}

impl Run {
    async fn start(config: ChaosConfig) -> Result<Self> {
        let cluster = ClusterConfig {
            workers: config.workers,
            partitions: if config.grows { GROWTH.0 } else { ClusterConfig::default().partitions },
            controls: 2,
            fault_injection: true,
            apply_settings: ClusterConfig::MIXED_APPLY_SETTINGS,
            worker_flags: &["--compaction=eager"],
            control_memory: check::CONTROL_MEMORY,
            ..ClusterConfig::default()
        };
        let cluster = Cluster::start_with(cluster).await?;
        cluster.delay_control(1, LATENCY)?;
        cluster.retrying_client()?.ddl(content::CREATE).await?;
        let probe = Probe::after_splits(&cluster, if config.grows { GROWTH.0 } else { 0 }).await?;
        let attempt = Duration::from_secs(10);
        let controls = [cluster.client_of(0, attempt)?, cluster.client_of(1, attempt)?];
        let load = LoadConfig {
            seed: config.seed,
            clients: if config.jobs > 0 { 1 } else { 4 },
            unusual: true,
            ..LoadConfig::default()
        };
        let load = Load::start(controls.to_vec(), load);
        load.wait_for_rows(1, "rows are written", TIMEOUT).await?;
        let updates = Updates::start(cluster.retrying_client()?).await?;
        let rollups = Rollups::start(cluster.retrying_client()?).await?;
        let queries = OF_LOAD.into_iter().chain([rollups::OF_LOAD]).map(|sql| (sql, load.progress.clone()));
        let of_updates = OF_UPDATES.into_iter().chain([rollups::OF_UPDATES]);
        let queries = queries.chain(of_updates.map(|sql| (sql, updates.progress.clone())));
        let history = HistoryConfig {
            seed: config.seed,
            clients: 4,
            schema_clients: 2,
            upsert_clients: 3,
            ..HistoryConfig::default()
        };
        Ok(Self {
            probe,
            reader: Reader::start(cluster.client_of(1, READ_TIMEOUT)?, queries.collect()),
            recorder: Recorder::start(&controls, history).await,
            counters: Counters::start(&controls),
            transfers: Transfers::start(&cluster.retrying_client()?, &controls).await?,
            alterations: Alterations::start(&controls, Duration::from_secs(3)).await?,
            jobs: JobLoad::start(&controls, config.seed, if config.jobs > 0 { 48 } else { 6 }).await?,
            load,
            updates,
            rollups,
            large_updates: LargeUpdates::create(&cluster, if config.large_updates { 8_000 } else { 0 }).await?,
            cluster,
            rows: 0,
            columns: 0,
            partitions: config.grows.then_some(GROWTH.0),
            gaps: Vec::new(),
            config,
        })
    }

    /// Injects a fault, waits until the cluster has recovered, and prints what it cost.
    async fn fault(&mut self, fault: Fault) -> Result<()> {
        let enough = self.rows + self.config.rows_between;
        self.load.wait_for_rows(enough, "enough rows are acknowledged between two faults", 2 * TIMEOUT).await?;
        self.cluster.wait_ready().await?;
        // Killing a worker that leads nothing would test nothing.
        self.balance_leaders().await;
        self.add_column().await?;
        let before = self.cluster.status().await?;
        let partitions = affected_partitions(&self.cluster, fault, &before);
        let settled = Instant::now();
        self.probe.resume();
        self.probe.written_since("the probe runs", settled).await?;
        let elections = self.cluster.elections().await?;
        let rows = self.load.rows() - self.rows;
        self.rows += rows;
        if self.config.large_updates {
            self.large_updates.begin().await?;
        }
        self.grow().await?;
        // No waiting between this and the fault: the write might end in between.
        let (in_flight, moment) = (self.load.wait_for_request().await?, Instant::now());
        fault.inject(&mut self.cluster)?;
        self.recover(fault, moment).await?;
        let mut gaps = self.probe.gaps(&partitions, moment);
        gaps.sort_unstable();
        self.probe.pause();
        let elections = self.cluster.elections().await?.saturating_sub(elections);
        println!(
            "{:<24} {:>10} {:>11} {:>11} {rows:>12} {in_flight:>9} {elections:>9}",
            fault.to_string(),
            partitions.len(),
            seconds(middle(&gaps)),
            seconds(gaps.last().copied())
        );
        // Only these are compared with the goals: gateways, and a cluster that was killed as a whole, have to restart
        // first.
        if fault.victim().is_some() {
            self.gaps.extend(gaps);
        }
        if self.config.large_updates {
            self.large_updates.complete().await?;
        }
        Ok(())
    }

    /// Begins the next splits, and adds a worker. Returns at the first cut, so that the fault meets the others.
    async fn grow(&mut self) -> Result<()> {
        let ((_, last, step), Some(asked)) = (GROWTH, self.partitions) else { return Ok(()) };
        let (before, wanted) = (self.cluster.status().await?.partitions.len(), last.min(asked + step));
        self.cluster.resize(&["--no-wait", "--partitions", &wanted.to_string()]).await?;
        self.partitions = (wanted < last).then_some(wanted);
        if self.cluster.worker_addresses().len() < usize::from(self.config.workers) + 3 {
            self.cluster.add_worker()?;
        }
        let has_split = async || (self.cluster.status().await.ok()?.partitions.len() > before).then_some(());
        wait::until("a partition splits", 2 * TIMEOUT, has_split).await
    }

    /// A worker that is behind gets no leaders, and the load does not wait for it. So it may need a pause to catch up.
    /// The other clients can keep it behind even then, so the balance is checked only after all have stopped.
    async fn balance_leaders(&self) {
        let balanced = || tokio::time::timeout(CATCH_UP_TIME, self.cluster.wait_for_balanced_leaders());
        if balanced().await.is_err()
            && self.load.paused(self.alterations.paused(async { balanced().await })).await.is_err()
        {
            println!("the leaders are not balanced before the next fault");
        }
    }

    /// Keeps the fault until it has had an effect, reverts it, and waits until every partition accepts writes.
    async fn recover(&mut self, fault: Fault, moment: Instant) -> Result<()> {
        match fault {
            // Restarted only after the others accept all writes: otherwise, the gap would include the restart.
            Fault::Kill(Role::Worker(_)) | Fault::Isolate(_) => {
                self.probe.written_since("the other workers accept writes to every partition", moment).await?;
            }
            Fault::Kill(Role::Control(_)) | Fault::KillAll => {}
            // For these, the fault is the time during which a process or a link does nothing.
            Fault::Freeze(_) | Fault::CutInbound(_) | Fault::CutOutbound(_) => {
                tokio::time::sleep(self.config.hold).await
            }
            Fault::LoseLarge(_) => {
                // Small entries still arrive, so the first rows that are written prove nothing. If only a lagging
                // follower is sent large messages, the leader stays and continues with the other replicas.
                let (cluster, before) = (&self.cluster, self.cluster.elections().await?);
                let (load, enough) = (&self.load, self.load.rows() + 2 * self.config.rows_between);
                let is_over =
                    async || (cluster.elections().await.ok()? > before || load.rows() >= enough).then_some(());
                wait::until("rows are acknowledged, or another leader is elected", TIMEOUT, is_over).await?;
                self.written_meanwhile().await?;
            }
            Fault::ShiftClock(..) => self.written_meanwhile().await?,
        }
        fault.revert(&mut self.cluster)?;
        self.cluster.wait_ready().await?;
        self.probe.written_since("every partition accepts writes again", Instant::now()).await
    }

    async fn written_meanwhile(&self) -> Result<()> {
        let enough = self.load.rows() + self.config.rows_between / 2;
        self.load.wait_for_rows(enough, "rows are written meanwhile", 2 * TIMEOUT).await
    }

    /// Adds a column to the table that is being written.
    async fn add_column(&mut self) -> Result<()> {
        if self.columns >= COLUMNS {
            return Ok(());
        }
        self.columns += 1;
        let client = self.cluster.retrying_client()?;
        let number = self.columns;
        client.ddl(&format!("ALTER TABLE load ADD COLUMN added_{number} VARCHAR DEFAULT 'default {number}'")).await?;
        Ok(())
    }
}

/// The partitions that lose their leader by the fault. All partitions if it does not hit a single worker.
fn affected_partitions(cluster: &Cluster, fault: Fault, status: &ClusterAnswer) -> Vec<u32> {
    let address = fault.victim().and_then(|number| cluster.worker_addresses().get(number));
    let victim = status.stores.iter().find(|store| Some(&store.address) == address).map(|store| &store.id);
    let partitions =
        status.partitions.iter().filter(|partition| victim.is_none() || partition.leader.as_ref() == victim);
    partitions.map(|partition| partition.id).collect()
}

fn middle(sorted: &[Duration]) -> Option<Duration> {
    sorted.get(sorted.len() / 2).copied()
}

fn seconds(duration: Option<Duration>) -> String {
    duration.map_or_else(|| "-".to_owned(), |duration| format!("{:.2} s", duration.as_secs_f64()))
}
