//! `raftduck dev`, and the functions that it shares with `demo` and `bench`: they configure and supervise a local
//! cluster.

pub(crate) mod data_folder;
pub(crate) mod demo;
mod ports;
pub(crate) mod supervisor;

use std::path::Path;
use std::time::Duration;

use anyhow::bail;
use raftduck_duckdb::resources::Machine;
use raftduck_model::meta::LEVEL;
use raftduck_terminal::print;
use tokio_util::sync::CancellationToken;

use self::data_folder::DataFolder;
use self::supervisor::{ClusterPlan, LocalCluster};
use crate::cli::{DevOptions, LocalOptions};
use crate::machine::{self, ResourceShares};
use crate::shutdown;

/// How often the child processes are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A child process that ran for this long did not fail because of its options. It tries for 10 s to get its port.
const MIN_UPTIME: Duration = Duration::from_secs(15);
/// PostgreSQL's protocol is served this far above the base port, beyond the workers' ports.
const POSTGRES_PORT_OFFSET: u16 = 100;
const FLIGHT_PORT_OFFSET: u16 = 101;

/// The configuration of the cluster in `folder`. Does not start it.
pub(crate) async fn plan(
    options: &LocalOptions,
    folder: &Path,
    log_level: &str,
    stop: &CancellationToken,
) -> anyhow::Result<ClusterPlan> {
    shutdown::unless_stopped(stop, ports::wait(options.base_port, options.workers)).await?;
    let budget = options.memory.map_or_else(|| Machine::current().memory_bytes / 2, |memory| memory.0);
    Ok(ClusterPlan {
        data_folder: DataFolder::open(folder, options.workers, options.base_port)?,
        base_port: options.base_port,
        postgres_port: ports::optional(options.base_port, POSTGRES_PORT_OFFSET, "PostgreSQL"),
        flight_port: ports::optional(options.base_port, FLIGHT_PORT_OFFSET, "Flight SQL"),
        workers: options.workers,
        token: options.token.clone(),
        shares: ResourceShares::of(budget, options.workers, machine::cores()),
        log_level: log_level.to_owned(),
        caches_answers: true,
        spread_from: options.spread_from.map(|bytes| bytes.0),
        gateway_flags: Vec::new(),
        worker_flags: Vec::new(),
        connections: Default::default(),
        gateway_variables: Vec::new(),
    })
}

/// Runs the command `dev`: serves until a signal.
pub(crate) async fn dev(options: DevOptions, log_level: &str) -> anyhow::Result<()> {
    let stop = shutdown::on_signal()?;
    let worker_flags = options.locations.flags()?;
    let mut gateway_flags = worker_flags.clone();
    gateway_flags.extend(options.archive.flags(&options.locations.locations(true)?)?);
    let (connections, gateway_variables) = (options.connections.settings()?, options.oidc.variables()?);
    let folder = options.data.map_or_else(data_folder::default_folder, Ok)?;
    let plan = plan(&options.local, &folder, log_level, &stop).await?;
    let plan = ClusterPlan {
        caches_answers: !options.no_result_cache,
        gateway_flags,
        worker_flags,
        connections,
        gateway_variables,
        ..plan
    };
    let mut local = LocalCluster::start(plan, &stop).await?;
    // The cluster serves even if nobody reads this.
    let _ = print_summary(&local.plan);
    let cluster = async { local.plan.client()?.with_retries(0).cluster().await };
    if let Some(Ok(cluster)) = stop.run_until_cancelled(cluster).await {
        let _ = print(upgrade_hint(cluster.level, &local.worker_address(1), &local.plan.data_folder.token_file()));
    }
    let outcome = serve(&mut local, &stop).await;
    local.stop().await;
    outcome
}

fn print_summary(plan: &ClusterPlan) -> anyhow::Result<()> {
    let ClusterPlan { data_folder, token, shares, .. } = plan;
    let (folder, url) = (data_folder.path.display(), plan.url());
    print_line!("{} cluster in {folder}", if data_folder.new { "New" } else { "Found the" });
    print_line!("Logs: {folder}/*.log");
    print_line!(
        "Memory: {} per worker, {} for the gateway; up to {} threads each",
        shares.worker,
        shares.control,
        shares.threads
    );
    print_line!("Serving on {url}, token {token}");
    print_line!("Console: {}", console_url(&url, token));
    if let Some(psql) = plan.psql_command() {
        print_line!("PostgreSQL: {psql}");
    }
    if let Some(port) = plan.flight_port {
        print_line!("Flight SQL: grpc://127.0.0.1:{port}");
    }
    Ok(())
}

/// Says how to finalise the upgrade of a cluster that an older release created, which requires the cluster's own
/// secret.
fn upgrade_hint(level: u32, worker: &str, secret: &Path) -> String {
    if level >= LEVEL {
        return String::new();
    }
    format!(
        "An older release made this cluster. Unless you want to go back to it, raise it to level {LEVEL}:\n  \
         raftduck finalise --worker {worker} --cluster-token-file {secret:?}\n"
    )
}

/// The console's URL with the token. The page decodes percent escapes.
pub(crate) fn console_url(url: &str, token: &str) -> String {
    format!("{url}/#token={}", token.replace('%', "%25"))
}

/// Waits for `stop`. Restarts child processes that end, as Kubernetes would.
///
/// # Errors
/// If a child process ends by itself soon after its start, since it would do so again.
pub(crate) async fn serve(local: &mut LocalCluster, stop: &CancellationToken) -> anyhow::Result<()> {
    while !stop.is_cancelled() {
        if let Some(ended) = local.take_exited() {
            if ended.uptime < MIN_UPTIME && !ended.was_killed {
                bail!(ended.message);
            }
            eprint_line!("{}\nStarting it again.", ended.message);
            local.restart(&ended)?;
        }
        stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_clusters_upgrade_hint_names_its_token_file() {
        let told = |level| upgrade_hint(level, "127.0.0.1:8081", Path::new("/my data/cluster-token"));
        assert!(told(LEVEL - 1).contains("--cluster-token-file \"/my data/cluster-token\""), "{}", told(LEVEL - 1));
        assert_eq!(told(LEVEL), "");
    }

    #[test]
    fn the_console_reads_the_token_that_was_given() {
        assert_eq!(console_url("http://h:1", "a-1"), "http://h:1/#token=a-1");
        assert_eq!(console_url("http://h:1", "100%"), "http://h:1/#token=100%25");
    }
}
