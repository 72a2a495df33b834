//! A rolling upgrade from an earlier release's program, under load: rows, updates, queries, keys and jobs.
//! The release may have this build's level or an earlier one.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use raftduck_model::Feature;
use raftduck_model::meta::LEVEL;
use raftduck_wire::client::{Client, ClientConfig};
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::check::{self, list};
use crate::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use crate::counters::Counters;
use crate::jobs::JobLoad;
use crate::load::{Load, LoadConfig, OF_UPDATES, Updates};
use crate::process::{self, CommandLine};
use crate::reader::{OF_LOAD, READ_TIMEOUT, Reader};
use crate::{admin, content, launch, wait};

/// With more than three, no store has all rows, so both releases work on one query.
const WORKERS: u16 = 4;
/// How much each kind of client must get done after a step.
const PROGRESS: u64 = 5;

/// Upgrades a cluster that the program `released` has created to the program under test. Prints a line for each step.
pub async fn run(released: &Path) -> Result<()> {
    let current = launch::binary()?;
    let read = |program: &Path| fs::read(program).with_context(|| format!("reading {}", program.display()));
    ensure!(read(released)? != read(&current)?, "{} is the program under test", released.display());
    // The release may be built without optimisation. On two slow cores, it would then lose its leaders under the load.
    let (worker_flags, control_memory) = (&["--election-min=1500ms", "--election-max=2s"], check::CONTROL_MEMORY);
    let config = ClusterConfig { workers: WORKERS, controls: 2, worker_flags, control_memory, ..Default::default() };
    let mut cluster = Cluster::start_program(released.to_owned(), config, |_| None).await?;
    let upgraded = upgrade(&mut cluster, released, &current).await;
    upgraded.inspect_err(|_| eprintln!("{}", cluster.logs()))
}

async fn upgrade(cluster: &mut Cluster, released: &Path, current: &Path) -> Result<()> {
    let level = cluster.status().await?.level;
    let mut clients = Clients::start(cluster, level).await?;
    clients.wait_for_progress("all processes run the release").await?;
    // Until the upgrade is finalised, a worker can go back, with what the new program has written to its volume.
    let trial = [(Role::Worker(0), current, "upgraded"), (Role::Worker(0), released, "rolled back")];
    for (role, program, done) in trial.into_iter().chain(cluster.roles().map(|role| (role, current, "upgraded"))) {
        replace(cluster, role, program).await.with_context(|| format!("{role} is not {done}"))?;
        clients.wait_for_progress(&format!("{role} is {done}")).await?;
    }
    ensure!(cluster.status().await?.level == level, "the cluster has left level {level} before it was finalised");
    cluster.finalise().await?;
    clients.wait_for_progress(&format!("the upgrade from level {level} to {LEVEL} is finalised")).await?;
    if level == LEVEL {
        // No level was raised, so the way back stays open.
        for (program, done) in [(released, "rolled back"), (current, "upgraded again")] {
            for role in [Role::Control(0), Role::Worker(0)] {
                replace(cluster, role, program).await.with_context(|| format!("{role} is not {done}"))?;
            }
            clients.wait_for_progress(&format!("a gateway and a worker are {done}")).await?;
        }
    }
    let rows = clients.stop_and_verify(cluster).await?;

    cluster.kill_all()?;
    cluster.restart().await?;
    let counted = count_rows(cluster, released)?;
    ensure!(counted == rows, "after a crash, the released command line counts {counted} of {rows} rows");
    Ok(())
}

/// Stops a process, and starts it again with another program.
async fn replace(cluster: &mut Cluster, role: Role, program: &Path) -> Result<()> {
    let addresses = cluster.worker_addresses().to_vec();
    let process = cluster.process(role)?;
    process.set_program(program);
    let mut restart = || process.terminate().and_then(|()| process.restart());
    match role {
        Role::Worker(number) => admin::with_restart_permit(&addresses[number], restart).await?,
        Role::Control(_) => restart()?,
    }
    cluster.wait_ready().await?;
    // So that each release both leads and follows.
    cluster.wait_for_balanced_leaders().await
}

/// Counts the load's rows with a program's command `sql`.
fn count_rows(cluster: &Cluster, program: &Path) -> Result<u64> {
    let line = launch::sql(cluster.url(), "SELECT count(*) FROM load")?;
    let (status, output) =
        process::run(CommandLine { program: program.to_owned(), ..line }, cluster.folder(), TIMEOUT)?;
    ensure!(status.success(), "{output}");
    output.lines().find_map(|line| line.parse().ok()).with_context(|| format!("no number in {output:?}"))
}

/// A user whom the release has created, and who runs transactions under a row policy.
struct Clerk {
    gateways: Vec<Client>,
    commits: i64,
}

impl Clerk {
    const CREATE: &str = "
        CREATE TABLE tills (id INTEGER PRIMARY KEY, cents INTEGER);
        INSERT INTO tills SELECT range, 0 FROM range(50);
        CREATE USER clerk;
        GRANT SELECT, UPDATE ON tills TO clerk;
        ALTER TABLE tills ENABLE ROW LEVEL SECURITY;
        CREATE POLICY low ON tills TO clerk USING (id < 40)";
    const TRANSFER: &str = "
        BEGIN; UPDATE tills SET cents = 1000; ROLLBACK;
        BEGIN; UPDATE tills SET cents = cents - 1 WHERE id < 20; UPDATE tills SET cents = cents + 1 WHERE id >= 20; COMMIT";
    const COUNT: &str = "SELECT cents, count(*) FROM tills GROUP BY cents ORDER BY cents";

    async fn create(cluster: &Cluster) -> Result<Self> {
        let owner = cluster.retrying_client()?;
        run_script(&owner, Self::CREATE).await?;
        let created = content::rows(&owner, "CREATE TOKEN shift FOR clerk").await?;
        let token = created[0][0].as_str().context("CREATE TOKEN has returned no token")?;
        let mut gateways = Vec::new();
        for url in cluster.urls() {
            gateways.push(Client::new(url, ClientConfig { token: Some(token.to_owned()), ..ClientConfig::default() })?);
        }
        Ok(Self { gateways, commits: 0 })
    }

    /// Rolls back and commits through each gateway, and reads the outcome through all.
    async fn transfer(&mut self) -> Result<()> {
        for writer in &self.gateways {
            run_script(writer, Self::TRANSFER).await?;
            self.commits += 1;
            let expected = json!([[-self.commits, 20], [self.commits, 20]]);
            for reader in &self.gateways {
                let found = content::rows(reader, Self::COUNT).await?;
                ensure!(found == expected, "the tills have {found} instead of {expected}");
            }
        }
        Ok(())
    }
}

/// Runs it under a key, so that a retry repeats no write.
async fn run_script(client: &Client, sql: &'static str) -> Result<()> {
    let key = Uuid::new_v4().to_string();
    client.statement::<Value>(&SqlRequest::new(sql), Some(&key)).await.context(sql)?;
    Ok(())
}

/// Clients of both gateways.
struct Clients {
    controls: [Client; 2],
    load: Load,
    updates: Updates,
    readers: [Reader; 2],
    counters: Counters,
    jobs: JobLoad,
    /// Absent if the release has no transactions and users.
    clerk: Option<Clerk>,
    started: Instant,
}

impl Clients {
    async fn start(cluster: &Cluster, level: u32) -> Result<Self> {
        let attempt = READ_TIMEOUT + Duration::from_secs(5);
        let controls = [cluster.client_of(0, attempt)?, cluster.client_of(1, attempt)?];
        cluster.retrying_client()?.ddl(content::CREATE).await?;
        let clerk = if Feature::Transactions.is_at(level) { Some(Clerk::create(cluster).await?) } else { None };
        let updates = Updates::start(cluster.retrying_client()?).await?;
        let load = Load::start(controls.to_vec(), LoadConfig { clients: 2, max_rows: 100, ..LoadConfig::default() });
        load.wait_for_rows(1, "rows are written", TIMEOUT).await?;
        let queries = OF_LOAD.into_iter().map(|sql| (sql, load.progress.clone()));
        let queries: Vec<_> = queries.chain(OF_UPDATES.map(|sql| (sql, updates.progress.clone()))).collect();
        Ok(Self {
            counters: Counters::start(&controls),
            jobs: JobLoad::start(&controls, 1, 3).await?,
            readers: controls.clone().map(|control| Reader::start(control, queries.clone())),
            controls,
            load,
            updates,
            clerk,
            started: Instant::now(),
        })
    }

    fn progress(&self) -> [(&'static str, u64); 6] {
        [
            ("rows", self.load.rows()),
            ("updated rows", self.updates.progress.acknowledged().ordinals),
            ("queries at control-0", self.readers[0].stats().complete),
            ("queries at control-1", self.readers[1].stats().complete),
            ("transactions", self.counters.steps()),
            ("jobs", self.jobs.completed()),
        ]
    }

    /// Waits until every kind of client has succeeded with the releases that run now.
    async fn wait_for_progress(&mut self, state: &str) -> Result<()> {
        for (place, (what, before)) in self.progress().into_iter().enumerate() {
            let has_grown = async || (self.progress()[place].1 >= before + PROGRESS).then_some(());
            wait::until(&format!("there are more {what} after {state}"), 2 * TIMEOUT, has_grown).await?;
        }
        // Readers tolerate errors, so they would not notice a kind of query that always fails.
        for control in &self.controls {
            for sql in OF_LOAD.into_iter().chain(OF_UPDATES) {
                let is_whole = async || control.query(&SqlRequest::new(sql)).await.ok().filter(|rows| !rows.is_partial);
                wait::until(&format!("`{sql}` is answered after {state}"), TIMEOUT, is_whole).await?;
            }
        }
        if let Some(clerk) = &mut self.clerk {
            clerk.transfer().await.with_context(|| format!("a user's transactions after {state}"))?;
        }
        let counts = self.progress().map(|(what, count)| format!("{count} {what}"));
        println!("{:>3} s: {state}: {}", self.started.elapsed().as_secs(), counts.join(", "));
        Ok(())
    }

    /// Checks all that the clients wrote and read. Returns the number of the load's rows.
    async fn stop_and_verify(mut self, cluster: &Cluster) -> Result<u64> {
        drop(self.updates);
        for reads in self.readers.map(|reader| reader.stats()) {
            println!(
                "reads: {} right, {} partial, without an answer: {:?}",
                reads.complete, reads.partial, reads.reasons
            );
            ensure!(reads.violations.is_empty(), list("wrong results of reads", &reads.violations));
        }
        let steps = self.counters.stop().await?;
        let checked = check::exactly_once(&cluster.retrying_client()?, &self.load.stop().await?).await?;
        ensure!(checked.unknown == 0, "{} batches were never acknowledged", checked.unknown);
        let jobs = self.jobs.stop().await?.jobs;
        // Replicas are compared at the same index, so all clients must have stopped.
        for table in ["load", "updated"].into_iter().chain(self.clerk.map(|_| "tills")) {
            check::replicas_are_equal(cluster, table).await?;
        }
        println!("exactly once: {} rows stored, {jobs} jobs done, {steps} transactions watched", checked.rows);
        Ok(checked.rows)
    }
}
