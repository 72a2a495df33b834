//! Other machines than this one: many CPUs, little memory, fewer protections.
#![cfg(target_os = "linux")]

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use raftduck_tests::cluster::TIMEOUT;
use raftduck_tests::content::rows;
use raftduck_tests::network::loopback;
use raftduck_tests::process::{self, CommandLine, Process, Role};
use raftduck_tests::{launch, port, wait};
use raftduck_wire::client::{Client, ClientConfig, direct};
use raftduck_wire::http::SqlRequest;
use serde_json::json;

mod fake;

use fake::Container;

/// One worker and one gateway, which size themselves.
struct Pair {
    worker: Process,
    gateway: Process,
    url: String,
    client: Client,
}

impl Pair {
    async fn start(folder: &Path, place: impl Fn(Role, CommandLine) -> Result<CommandLine>) -> Result<Self> {
        let start = |role, mut line: CommandLine| {
            let memory = line.arguments.iter().position(|argument| argument == "--memory").context("no --memory")?;
            line.arguments.drain(memory..memory + 2);
            Process::start(place(role, line)?, folder)
        };
        let base = port::free_block(2)?;
        let (listen, stores) = (loopback(base), [loopback(base + 1)]);
        let (worker, gateway) = (Role::Worker(0), Role::Control(0));
        let worker = start(worker, launch::worker(worker, &folder.join("data"), &stores[0], &stores[0], "")?)?;
        let (status, output) = process::run(launch::bootstrap(&stores, 4, 1)?, folder, 2 * TIMEOUT)?;
        ensure!(status.success(), "{output}\n{}", worker.log_tail(20));
        let gateway = start(gateway, launch::control(gateway, &listen, &stores, "", folder)?)?;
        let url = format!("http://{listen}");
        let client =
            Client::new(&url, ClientConfig { token: Some(launch::TOKEN.to_owned()), ..ClientConfig::default() })?;
        let ready = wait::until("the gateway is ready", TIMEOUT, async || client.ready().await.then_some(())).await;
        ready.with_context(|| gateway.log_tail(20))?;
        Ok(Self { worker, gateway, url, client })
    }

    /// The two requests of README.md, without retries.
    async fn quick_start(&self) -> Result<()> {
        let url = format!("{}/v1/tables/readings/rows?create=true&partition_key=sensor", self.url);
        let row = json!([{"sensor": "a", "ts": "2026-11-21T10:00:00Z", "celsius": 21.5}]);
        let response = direct().build()?.post(url).bearer_auth(launch::TOKEN).json(&row).send().await?;
        ensure!(response.status().is_success(), "{}", response.text().await?);
        let found = rows(&self.client, "SELECT sensor, avg(celsius) FROM readings GROUP BY sensor").await?;
        ensure!(found == json!([["a", 21.5]]), "{found}");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_missing_protection_is_a_warning() -> Result<()> {
    // macOS rejects the memory limit, and gVisor ignores it.
    for system in ["RLIMIT_ERRNO=EINVAL", "RLIMIT_ERRNO=0"] {
        let folder = tempfile::tempdir()?;
        let pair = Pair::start(folder.path(), |_, line| fake::preloaded(line, system, folder.path())).await?;
        pair.quick_start().await?;
        for warning in ["has no Landlock", "does not enforce RLIMIT_DATA"] {
            wait::until(warning, TIMEOUT, async || pair.gateway.log_tail(100).contains(warning).then_some(())).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts: cargo xtask privileged"]
async fn privileged_quick_start_with_64_cpus_after_a_remount_of_proc() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let pair = Pair::start(folder.path(), |_, line| fake::with_cpus(line, 64, folder.path())).await?;
    // The parser is confined by now, and has yet to open the DuckDB in which it tries tables.
    rows(&pair.client, "SELECT 1").await?;
    let inside = pair.gateway.id().and_then(|id| process::children_of(id).pop()).context("no gateway")?.to_string();
    fake::run(
        Command::new("nsenter").args(["--target", &inside, "--mount", "--pid", "mount", "-o", "remount", "/proc"]),
    )?;
    pair.quick_start().await?;
    for log in [pair.worker.log_tail(1_000), pair.gateway.log_tail(1_000)] {
        ensure!(log.contains("cpus=64") && !log.contains("this system"), "{log}");
    }
    Ok(())
}

#[test]
#[ignore = "mounts: cargo xtask privileged"]
fn privileged_demo_in_2_gib_with_any_number_of_cpus() -> Result<()> {
    for cpus in [1, 32, 192] {
        let (folder, container) = (tempfile::tempdir()?, Container::new(2 << 30)?);
        let line = container.contain(fake::with_cpus(launch::demo_once(port::free_block(4)?)?, cpus, folder.path())?);
        let (status, output) = process::run(line, folder.path(), Duration::from_secs(600))?;
        ensure!(status.success() && container.oom_kills()? == 0, "{cpus} CPUs: {status}\n{output}");
    }
    Ok(())
}

/// Under Kubernetes with cgroup v2, the kernel would kill the whole container.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts: cargo xtask privileged"]
async fn privileged_greedy_queries_stay_within_the_containers_with_64_cpus() -> Result<()> {
    let (folder, worker, gateway) = (tempfile::tempdir()?, Container::new(2 << 30)?, Container::new(1 << 30)?);
    let place = |role, line| {
        let container = if role == Role::Worker(0) { &worker } else { &gateway };
        Ok(container.contain(fake::with_cpus(line, 64, folder.path())?))
    };
    let mut pair = Pair::start(folder.path(), place).await?;
    let create = SqlRequest::new("CREATE TABLE t AS SELECT md5(n::VARCHAR) AS v FROM range(300000) r(n)");
    pair.client.insert_sql(&create, None).await?;
    let eightfold = |from| format!("SELECT v||v||v||v||v||v||v||v AS v FROM ({from})");
    let greedy = [
        "SELECT sum(len(t.v || a.v)) FROM t, (SELECT string_agg(v, ',') AS v FROM t) a".to_owned(),
        format!("SELECT sum(len(v)) FROM ({})", (0..7).fold("FROM t".to_owned(), |from, _| eightfold(from))),
        "SELECT sum(len(repeat(v, 100000))) FROM t".to_owned(),
        "SELECT len(range(300000000))".to_owned(),
    ];
    let client = pair.client.with_retries(0);
    for round in 0..5 {
        let query = async |sql| client.query(&SqlRequest::new(format!("{sql} -- {round}"))).await;
        let results = join_all(greedy.iter().map(query)).await;
        let kills = [worker.oom_kills()?, gateway.oom_kills()?];
        ensure!(kills == [0, 0], "round {round}: the kernel killed {kills:?}");
        ensure!(pair.worker.is_running(), "round {round}: {}", pair.worker.log_tail(20));
        for result in results {
            let lacks_memory = result.as_ref().is_err_and(|error| error.code() == Some("out_of_memory"));
            ensure!(lacks_memory, "{result:?}\n{}\n{}", pair.gateway.log_tail(10), pair.worker.log_tail(10));
        }
    }
    ensure!(rows(&pair.client, "SELECT count(DISTINCT v) FROM t").await? == json!([[300_000]]));
    Ok(())
}
