//! Adds, drains, removes and re-adds stores under load, while workers are killed and a reader checks results. Then
//! checks the data.

use std::fs;
use std::path::Path;
use std::slice;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use raftduck_wire::http::ClusterAnswer;

use crate::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use crate::counters::Counters;
use crate::load::Load;
use crate::reader::{self, ReadStats, Reader};
use crate::{admin, check, wait};

mod moves;

use moves::ReplicaCounter;

/// How long a cluster may take to balance its replicas. Only a limit: no measurement depends on it.
const BALANCE_TIMEOUT: Duration = Duration::from_secs(240);
/// Rows that must be acknowledged while a worker is gone, to show that the others go on without it.
const ROWS_WITHOUT_VICTIM: u64 = 2_000;
/// The most log lines with errors to print.
const MAX_LOGGED_ERRORS: usize = 10;

#[derive(Clone, Debug)]
pub struct ScaleConfig {
    /// New rounds begin until this time has passed. There is always one round.
    pub duration: Duration,
    /// How many stores join at first, and how many are removed in each round.
    pub stores: usize,
    /// The workers to kill, one after the other, while stores join or rejoin.
    pub kills_while_joining: Vec<Victim>,
    /// The workers to kill while stores are drained.
    pub kills_while_draining: Vec<Victim>,
    pub rejoin: bool,
    /// Rows inserted at first, so that there is data to move.
    pub rows: u64,
    pub seed: u64,
}

impl Default for ScaleConfig {
    fn default() -> Self {
        let victims = vec![Victim::LeadsMeta, Victim::InTurn];
        Self {
            duration: Duration::from_secs(300),
            stores: 2,
            kills_while_joining: victims.clone(),
            kills_while_draining: victims,
            rejoin: true,
            rows: 500_000,
            seed: 1,
        }
    }
}

impl ScaleConfig {
    /// One store joins, another is removed, and one worker is killed.
    pub fn short() -> Self {
        Self {
            duration: Duration::ZERO,
            stores: 1,
            kills_while_joining: vec![Victim::InTurn],
            kills_while_draining: Vec::new(),
            rejoin: false,
            rows: 100_000,
            ..Self::default()
        }
    }
}

/// Which worker is killed while partitions move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Victim {
    /// The next worker, by number, that takes part in a move.
    InTurn,
    /// The leader of the meta group, which plans the moves.
    LeadsMeta,
}

/// Runs all phases and the final checks on a cluster of its own. Prints a line for each phase, and a summary.
pub async fn run(config: ScaleConfig) -> Result<()> {
    let start = Instant::now();
    let mut run = Run::start(config).await?;
    println!(
        "{:<22} {:>7} {:>7} {:>8} {:>9} {:>7} {:>8} {:>7} {:>8}  killed",
        "phase", "seconds", "copies", "MiB", "rows", "whole", "partial", "errors", "slowest"
    );
    let steps = run.steps(start).await;
    if let Err(error) = steps {
        let status = run.cluster.status().await.map(|status| moves::summary(&status));
        let status = status.unwrap_or_else(|error| error.to_string());
        bail!("{error:#}\n{status}\n{}", run.cluster.logs());
    }
    let Run { cluster, load, reader, mut counters, .. } = run;
    let reasons = reader.stats().reasons;
    drop(reader);
    let steps = counters.stop().await?;
    let checked = check::stop_and_verify(&cluster, load).await?;
    let panics = cluster.log_lines("panicked at");
    ensure!(panics.is_empty(), "a process panicked:\n{}", panics.join("\n"));

    reasons.iter().for_each(|(reason, times)| println!("{times} questions without an answer: {reason}"));
    let errors = cluster.log_lines(" ERROR ");
    errors.iter().take(MAX_LOGGED_ERRORS).for_each(|error| println!("{error}"));
    println!(
        "{} batches with {} rows found exactly once, {} of unknown outcome; replicas equal; \
         {steps} steps of counters watched; {} errors in the logs; {:.0} s",
        checked.batches,
        checked.rows,
        checked.unknown,
        errors.len(),
        start.elapsed().as_secs_f64()
    );
    Ok(())
}

struct Run {
    config: ScaleConfig,
    // Declared before the cluster, so that these clients end before the processes that they call.
    watch: ReplicaCounter,
    reader: Reader,
    counters: Counters,
    load: Load,
    cluster: Cluster,
    /// The first worker to consider for the next kill.
    turn: usize,
}

/// Counters at the beginning of a phase.
struct PhaseStart {
    at: Instant,
    rows: u64,
    copies: usize,
    answers: ReadStats,
}

impl Run {
    async fn start(config: ScaleConfig) -> Result<Self> {
        let cluster = ClusterConfig { control_memory: check::CONTROL_MEMORY, ..ClusterConfig::default() };
        let cluster = Cluster::start_with(cluster).await?;
        let load = Load::start_with_table(&cluster, config.seed).await?;
        let client = cluster.client(Duration::from_secs(15))?;
        load.wait_for_rows(config.rows, "there are enough rows to move", 2 * TIMEOUT).await?;
        let queries = reader::OF_LOAD.map(|sql| (sql, load.progress.clone()));
        let reader = Reader::start(client.clone(), queries.into());
        let counters = Counters::start(slice::from_ref(&client));
        Ok(Self { config, watch: ReplicaCounter::start(client), reader, counters, load, cluster, turn: 0 })
    }

    async fn steps(&mut self, start: Instant) -> Result<()> {
        let (stores, joining) = (self.cluster.worker_addresses().len(), self.config.stores);
        let watch = &self.watch;
        wait::until("the first replicas are counted", TIMEOUT, async || (watch.copies() > 0).then_some(())).await?;

        let begun = self.begin();
        for _ in 0..joining {
            self.cluster.add_worker()?;
        }
        let all = stores + joining;
        let faults =
            self.kill_all(self.config.kills_while_joining.clone(), |status| moves::is_balanced(status, all)).await?;
        self.wait_balanced(all).await?;
        self.end(format!("{stores} stores to {all}"), begun, faults)?;

        for round in 0.. {
            // The first round removes only original stores.
            let leaving: Vec<usize> = (0..joining).map(|number| (round * joining + number) % all).collect();
            let ids = self.drain(&leaving, all).await?;
            self.retire(&leaving, &ids, all).await?;
            if self.config.rejoin {
                self.rejoin(&leaving, &ids, all).await?;
            }
            if !self.config.rejoin || start.elapsed() >= self.config.duration {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Drains the workers until they are safe to remove. Returns their stores' ids.
    async fn drain(&mut self, leaving: &[usize], all: usize) -> Result<Vec<String>> {
        let begun = self.begin();
        let ids = try_join_all(leaving.iter().map(|worker| self.cluster.store(*worker))).await?;
        let through = self.remaining_worker(leaving)?;
        for id in &ids {
            admin::retire_is_refused(&through, id).await?;
            admin::drain(&through, id).await?;
        }
        let empty = |status: &ClusterAnswer| {
            status
                .stores
                .iter()
                .filter(|store| ids.contains(&store.id))
                .all(|store| store.draining && store.groups == 0)
        };
        let faults = self.kill_all(self.config.kills_while_draining.clone(), empty).await?;
        for id in &ids {
            wait::until("a drained store is safe to remove", BALANCE_TIMEOUT, async || {
                admin::safe_to_remove(&through, id).await?.then_some(())
            })
            .await?;
        }
        for worker in leaving {
            let held = self.cluster.data_folder(*worker).join("replicas.json");
            wait::until("a drained store's data is deleted", BALANCE_TIMEOUT, async || {
                fs::read_to_string(&held).ok()?.contains("\"replicas\": []").then_some(())
            })
            .await?;
        }
        self.end(format!("{all} stores, {} emptied", leaving.len()), begun, faults)?;
        Ok(ids)
    }

    /// Kills the workers and retires their stores.
    async fn retire(&mut self, leaving: &[usize], ids: &[String], all: usize) -> Result<()> {
        let begun = self.begin();
        let through = self.remaining_worker(leaving)?;
        for (worker, id) in leaving.iter().zip(ids) {
            self.cluster.process(Role::Worker(*worker))?.kill()?;
            admin::retire(&through, id).await?;
        }
        let stay = all - leaving.len();
        self.wait_balanced(stay).await?;
        self.load
            .wait_for_rows(self.load.rows() + ROWS_WITHOUT_VICTIM, "the remaining workers accept rows", TIMEOUT)
            .await?;
        self.end(format!("{} retired, {stay} left", leaving.len()), begun, Vec::new())
    }

    /// Starts the workers again on the volumes of retired stores. They must join as new stores.
    async fn rejoin(&mut self, leaving: &[usize], ids: &[String], all: usize) -> Result<()> {
        let begun = self.begin();
        for worker in leaving {
            self.cluster.process(Role::Worker(*worker))?.restart()?;
        }
        let faults =
            self.kill_all(self.config.kills_while_joining.clone(), |status| moves::is_balanced(status, all)).await?;
        self.wait_balanced(all).await?;
        let back = try_join_all(leaving.iter().map(|worker| self.cluster.store(*worker))).await?;
        for ((worker, old), new) in leaving.iter().zip(ids).zip(&back) {
            ensure!(!ids.contains(new), "worker {worker} came back as {new}, which was retired");
            // The store had given all its replicas away, so what was set aside is deleted soon after.
            let aside = self.cluster.data_folder(*worker).join(format!("retired-{old}"));
            let lines = self.cluster.log_lines("its data is set aside");
            ensure!(lines.iter().any(|line| line.contains(old.as_str())), "{} was not set aside", aside.display());
            wait::until("the retired store's data is deleted", TIMEOUT, async || (!aside.exists()).then_some(()))
                .await?;
        }
        self.end(format!("{} stores to {all} again", all - leaving.len()), begun, faults)
    }

    async fn wait_balanced(&mut self, stores: usize) -> Result<()> {
        self.cluster.wait_ready().await?;
        let cluster = &self.cluster;
        wait::until("the replicas are balanced", BALANCE_TIMEOUT, async || {
            moves::is_balanced(&cluster.status().await.ok()?, stores).then_some(())
        })
        .await
    }

    /// The address of a worker that is not being removed.
    fn remaining_worker(&self, leaving: &[usize]) -> Result<String> {
        let mut remaining =
            self.cluster.worker_addresses().iter().enumerate().filter(|(number, _)| !leaving.contains(number));
        remaining.next().map(|(_, address)| address.clone()).context("no worker remains")
    }

    /// Kills each victim while partitions move, and restarts it. Returns a description of each kill.
    async fn kill_all(&mut self, victims: Vec<Victim>, done: impl Fn(&ClusterAnswer) -> bool) -> Result<Vec<String>> {
        let mut faults = Vec::new();
        for victim in victims {
            let (worker, met) = self.kill_in_a_move(victim, &done).await.with_context(|| format!("{victim:?}"))?;
            faults.push(match victim {
                Victim::InTurn => format!("worker {worker} in {met}"),
                Victim::LeadsMeta => format!("worker {worker} leading meta in {met}"),
            });
        }
        Ok(faults)
    }

    /// Kills and restarts workers until a kill hits a move: one that was in progress right before and is still in
    /// progress right after. Returns the killed worker and the number of such moves.
    async fn kill_in_a_move(
        &mut self,
        victim: Victim,
        done: impl Fn(&ClusterAnswer) -> bool,
    ) -> Result<(usize, usize)> {
        loop {
            let (cluster, turn) = (&self.cluster, self.turn);
            let found = wait::until("partitions move", BALANCE_TIMEOUT, async || {
                let status = cluster.status().await.ok()?;
                match choose(victim, turn, cluster.worker_addresses(), &status) {
                    Some(worker) => Some(Some((worker, moves::under_way(&status)))),
                    None => done(&status).then_some(None),
                }
            });
            let Some((worker, before)) = found.await? else { bail!("all moves ended before a kill hit one") };
            self.cluster.process(Role::Worker(worker))?.kill()?;
            let from = self.load.rows();
            let cluster = &self.cluster;
            let after = wait::until("control answers", TIMEOUT, async || cluster.status().await.ok()).await?;
            let met = moves::under_way(&after).intersection(&before).count();
            self.load.wait_for_rows(from + ROWS_WITHOUT_VICTIM, "the other workers accept rows", TIMEOUT).await?;
            self.cluster.process(Role::Worker(worker))?.restart()?;
            self.cluster.wait_ready().await?;
            self.turn = worker + 1;
            if met > 0 {
                return Ok((worker, met));
            }
        }
    }

    fn begin(&self) -> PhaseStart {
        let (rows, copies, answers) = (self.load.rows(), self.watch.copies(), self.reader.stats());
        PhaseStart { at: Instant::now(), rows, copies, answers }
    }

    /// Prints how long the phase took, how many replicas were created, what all stores have on disk, the acknowledged
    /// rows, the reader's results with the longest time until one, and which workers were killed, in how many moves.
    fn end(&self, name: String, begun: PhaseStart, faults: Vec<String>) -> Result<()> {
        let (rows, stats) = (self.load.rows() - begun.rows, self.reader.stats());
        ensure!(rows > 0, "{name}: no row was acknowledged");
        ensure!(stats.violations.is_empty(), "{name}: wrong results of reads:\n{}", stats.violations.join("\n"));
        let data = (0..self.cluster.worker_addresses().len()).map(|worker| bytes(&self.cluster.data_folder(worker)));
        println!(
            "{name:<22} {:>7.1} {:>7} {:>8} {rows:>9} {:>7} {:>8} {:>7} {:>6.1} s  {}",
            begun.at.elapsed().as_secs_f64(),
            self.watch.copies() - begun.copies,
            data.sum::<u64>() >> 20,
            stats.complete - begun.answers.complete,
            stats.partial - begun.answers.partial,
            stats.errors - begun.answers.errors,
            self.reader.take_slowest().as_secs_f64(),
            faults.join(", ")
        );
        Ok(())
    }
}

/// The worker to kill now. None if no partition is moving, or if the meta group has no leader.
fn choose(victim: Victim, turn: usize, addresses: &[String], status: &ClusterAnswer) -> Option<usize> {
    let involved = moves::involved(status);
    let worker = |id: &str| {
        let store = status.stores.iter().find(|store| store.id == id && store.connected)?;
        addresses.iter().position(|address| *address == store.address)
    };
    match victim {
        Victim::LeadsMeta if involved.is_empty() => None,
        Victim::LeadsMeta => worker(status.meta.leader.as_deref()?),
        Victim::InTurn => {
            let workers: Vec<usize> = involved.into_iter().filter_map(worker).collect();
            let count = addresses.len();
            (0..count).map(|step| (turn + step) % count).find(|worker| workers.contains(worker))
        }
    }
}

/// The size of all files below the folder, without the data of retired stores. Files that disappear meanwhile count as
/// empty.
fn bytes(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let entries = entries.flatten().filter(|entry| !entry.file_name().to_string_lossy().starts_with("retired-"));
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(data) if data.is_dir() => bytes(&entry.path()),
        Ok(data) => data.len(),
        Err(_) => 0,
    };
    entries.map(size).sum()
}
