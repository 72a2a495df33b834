//! Fuzzes a cluster with SQL statements. No statement may crash or block a process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use raftduck_wire::client::direct;
use raftduck_wire::http::{Problem, media, path};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, Role, TIMEOUT};
use crate::launch::TOKEN;
use crate::{content, process, wait};

mod generator;

use generator::Generator;

/// The timeout of a statement. Its response may take longer, because of parsing, planning and cancellation.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// More than twice the timeout of the readiness probes on Kubernetes.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of rows in the table that the statements read.
const ROWS: u32 = 5_000;
/// How many clients send statements.
const CLIENTS: usize = 4;
/// How many variations each client sends after the unchanged statements, even if the time is over.
const MIN_VARIATIONS: usize = 25;

#[derive(Default)]
struct ClientReports {
    /// How many statements ended with each outcome: `ok`, or an error code.
    outcomes: BTreeMap<String, u64>,
    /// Some statements that caused an internal server error.
    faults: Vec<String>,
    under_way: BTreeMap<usize, String>,
}

/// Sends statements until the time is over, monitors the processes, and prints how both fared.
pub async fn run(duration: Duration, seed: u64) -> Result<()> {
    let (mut cluster, client) = Cluster::start().await?.with_client()?;
    content::load(&client, ROWS).await?;
    let reports = Arc::new(Mutex::new(ClientReports::default()));
    let end = Instant::now() + duration;
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        let (reports, url) = (reports.clone(), format!("{}{}", cluster.url(), path::SQL));
        clients.spawn(async move { run_client(&url, Generator::new(seed, client), client, end, &reports).await });
    }

    let slowest = match watch(&mut cluster, clients).await {
        Ok(slowest) => slowest,
        Err(error) => {
            let reports = reports.lock();
            let under_way: Vec<_> = reports.under_way.values().map(String::as_str).collect();
            bail!("{error:#}\nrunning statements, with seed {seed}:\n{}\n{}", under_way.join("\n"), cluster.logs());
        }
    };
    wait_idle(&mut cluster).await?;

    let memory = cluster.peak_memory()?;
    let memory: Vec<_> = memory.iter().map(|(role, bytes)| format!("{role} {} MiB", bytes >> 20)).collect();
    let ClientReports { outcomes, faults, .. } = std::mem::take(&mut *reports.lock());
    println!("{} statements: {outcomes:?}", outcomes.values().sum::<u64>());
    println!("slowest health check {} ms; peak memory {}", slowest.as_millis(), memory.join(", "));
    faults.iter().for_each(|fault| println!("internal error: {fault}"));
    Ok(())
}

/// Checks every process repeatedly until the clients have ended. Returns the time of the slowest health check.
async fn watch(cluster: &mut Cluster, mut clients: JoinSet<Result<()>>) -> Result<Duration> {
    const PAUSE: Duration = Duration::from_millis(200);
    let ids = cluster.process_ids();
    let mut slowest = Duration::ZERO;
    while !clients.is_empty() {
        slowest = slowest.max(check_health(cluster).await?);
        ensure!(cluster.process_ids() == ids, "a process ended");
        cluster.peak_memory()?;
        if let Ok(Some(ended)) = timeout(PAUSE, clients.join_next()).await {
            ended.context("a client panicked")??;
        }
    }
    ensure!(cluster.process_ids() == ids, "a process ended");
    Ok(slowest)
}

/// Runs one client, which sends one statement after the other.
async fn run_client(
    url: &str,
    mut generator: Generator,
    client: usize,
    end: Instant,
    reports: &Mutex<ClientReports>,
) -> Result<()> {
    let http = direct().timeout(RESPONSE_TIMEOUT).build()?;
    let least = generator.unchanged() + MIN_VARIATIONS;
    for _ in (0..).take_while(|sent| *sent < least || Instant::now() < end) {
        let (sql, params) = generator.generate();
        let shown = shown(&sql);
        reports.lock().under_way.insert(client, shown.clone());
        let mut body = json!({"sql": sql, "timeout_ms": STATEMENT_TIMEOUT.as_millis() as u64, "max_rows": 100});
        if !params.is_empty() {
            body["params"] = json!(params);
        }
        let sent = http.post(url).bearer_auth(TOKEN).header("content-type", media::JSON).body(body.to_string());
        let response = sent.send().await.with_context(|| format!("no answer to {shown}"))?;
        let status = response.status();
        // A response may break off when the statement's time is over.
        let body = response.text().await.unwrap_or_default();
        let outcome = if status.is_success() {
            "ok".to_owned()
        } else {
            serde_json::from_str::<Problem>(&body).with_context(|| format!("{status} to {shown}: {body}"))?.code
        };
        ensure!(outcome != "store_ended", "a store ended under {shown}");
        let mut reports = reports.lock();
        if outcome == "internal" && reports.faults.len() < 20 {
            reports.faults.push(format!("{shown}: {}", body.chars().take(300).collect::<String>()));
        }
        *reports.outcomes.entry(outcome).or_default() += 1;
    }
    reports.lock().under_way.remove(&client);
    Ok(())
}

fn shown(sql: &str) -> String {
    let begin: String = sql.chars().take(300).collect();
    format!("[{} bytes] {begin}", sql.len())
}

/// Checks the health of every process over new connections. Returns the time of the slowest check.
async fn check_health(cluster: &Cluster) -> Result<Duration> {
    let workers = cluster.worker_addresses().iter().map(|address| format!("http://{address}/livez"));
    let control = [path::LIVEZ, path::READYZ].map(|probe| format!("{}{probe}", cluster.url()));
    let mut slowest = Duration::ZERO;
    for url in workers.chain(control) {
        let (http, begun) = (direct().timeout(HEALTH_CHECK_TIMEOUT).build()?, Instant::now());
        let answer = http.get(&url).send().await.with_context(|| format!("{url} was not answered"))?;
        ensure!(answer.status().is_success(), "{url} was answered with {}", answer.status());
        slowest = slowest.max(begun.elapsed());
    }
    Ok(slowest)
}

/// Waits until all processes are idle: a statement must not continue after its response.
async fn wait_idle(cluster: &mut Cluster) -> Result<()> {
    const LOOK: Duration = Duration::from_secs(1);
    let roles: Vec<Role> = cluster.roles().collect();
    let outcome = wait::until("the processes are idle again", TIMEOUT, async || {
        let before = cpu_time(cluster, &roles)?;
        // Waits for a time, since what is measured is a rate.
        sleep(LOOK).await;
        let used = cpu_time(cluster, &roles)?.checked_sub(before)?;
        (used < LOOK / 2).then_some(())
    });
    outcome.await.with_context(|| cluster.logs())
}

/// The CPU time of all processes, including their query processes.
fn cpu_time(cluster: &mut Cluster, roles: &[Role]) -> Option<Duration> {
    let ids = roles.iter().filter_map(|role| cluster.process(*role).ok()?.id());
    let ids: Vec<u32> = ids.flat_map(|id| std::iter::once(id).chain(process::children_of(id))).collect();
    Some(ids.into_iter().filter_map(process::cpu_time_of).sum())
}
