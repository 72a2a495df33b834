//! Runs a whole cluster as child processes on the loopback interface, for `dev`, `demo` and `bench`.
//!
//! A child's standard input is a pipe that this process holds open. However this process ends, the pipe closes and the
//! child ends too. Children that end are not restarted here: the caller decides what to do.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures::future::join_all;
use raftduck_model::ClusterId;
use raftduck_wire::client::{Client, ClientConfig, ClientError};
use raftduck_wire::credential::Credential;
use raftduck_wire::http::BootstrapRequest;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio_util::sync::CancellationToken;

use super::data_folder::DataFolder;
use crate::admin::bootstrap;
use crate::machine::ResourceShares;
use crate::shutdown;

/// The copies of each partition, if there are as many workers. With more workers, none has all rows.
pub(crate) const REPLICAS: u16 = 3;
/// How long a child may take to shut down before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a child may take to open its volume, listen and catch up.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The gateway's command, and its name among the children.
const CONTROL: &str = "control";
/// The most bytes of a child's log that an error quotes.
const QUOTED_BYTES: u64 = 2_000;

/// Partitions of a local cluster for each worker.
const PARTITIONS_PER_WORKER: u32 = 4;

/// The configuration of a local cluster.
pub(crate) struct ClusterPlan {
    /// The folder with the cluster's identity and data.
    pub data_folder: DataFolder,
    /// The gateway's port. Worker `i`, from 1, has the `i`-th port after it.
    pub base_port: u16,
    /// The gateway's port for PostgreSQL's protocol, unless it was taken.
    pub postgres_port: Option<u16>,
    /// The same for Flight SQL.
    pub flight_port: Option<u16>,
    pub workers: u16,
    pub token: String,
    /// How much memory and how many threads each process may use.
    pub shares: ResourceShares,
    /// The children's `--log-level`.
    pub log_level: String,
    /// Whether the workers cache answers, which is their default.
    pub caches_answers: bool,
    /// The gateway's `--spread-from`.
    pub spread_from: Option<u64>,
    /// Further options of the gateway, and of each worker.
    pub gateway_flags: Vec<String>,
    pub worker_flags: Vec<String>,
    pub connections: raftduck_control::ConnectionSettings,
    pub gateway_variables: Vec<(&'static str, raftduck_model::access::Secret)>,
}

impl ClusterPlan {
    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.base_port)
    }

    /// The shell command that connects psql to the cluster.
    pub(crate) fn psql_command(&self) -> Option<String> {
        let token = self.token.replace('\'', r"'\''");
        Some(format!("PGPASSWORD='{token}' psql -h 127.0.0.1 -p {} raftduck", self.postgres_port?))
    }

    pub(crate) fn client(&self) -> Result<Client, ClientError> {
        Client::new(&self.url(), ClientConfig { token: Some(self.token.clone()), ..ClientConfig::default() })
    }
}

pub(crate) struct LocalCluster {
    pub plan: ClusterPlan,
    exe: PathBuf,
    /// The child processes, in the order in which they were started.
    children: Vec<ChildProcess>,
}

struct ChildProcess {
    name: String,
    /// Holds the pipe to the child's standard input. The child ends when the pipe is closed.
    child: Child,
    since: Instant,
}

/// A child that ended by itself.
pub(crate) struct ExitedChild {
    /// The child's name: `control`, or `worker-` and its number.
    pub name: String,
    /// How long the child ran.
    pub uptime: Duration,
    /// Whether it was ended by SIGKILL, as the kernel does if memory is short.
    pub was_killed: bool,
    /// How the child ended, with the last line of its log.
    pub message: String,
}

impl LocalCluster {
    /// Starts the workers, bootstraps the cluster if it is new, starts the gateway, and waits until it serves.
    ///
    /// # Errors
    /// If a child ends or is not ready in time, or if `stop` is cancelled. All children have been stopped then.
    pub(crate) async fn start(plan: ClusterPlan, stop: &CancellationToken) -> anyhow::Result<Self> {
        let exe = std::env::current_exe().context("cannot find this program's own file")?;
        let mut local = Self { plan, exe, children: Vec::new() };
        match shutdown::unless_stopped(stop, local.start_all()).await {
            Ok(()) => Ok(local),
            Err(error) => {
                local.stop().await;
                Err(error)
            }
        }
    }

    async fn start_all(&mut self) -> anyhow::Result<()> {
        let has_lost_first = self.plan.data_folder.has_lost_first(self.plan.workers)?;
        for worker in 1..=self.plan.workers {
            self.start_worker(worker)?;
        }
        for worker in 1..=self.plan.workers {
            self.wait(&format!("http://{}/livez", self.worker_address(worker))).await?;
        }
        // The first worker would refuse to bootstrap the cluster again. It joins the other workers by itself.
        if !has_lost_first {
            self.bootstrap().await?;
        }
        self.start_control()?;
        self.wait(&format!("{}/readyz", self.plan.url())).await
    }

    /// Bootstraps the cluster, or finishes that. If it exists already, nothing changes.
    async fn bootstrap(&self) -> anyhow::Result<()> {
        let data_folder = &self.plan.data_folder;
        let request = BootstrapRequest {
            auto_split: false,
            cluster_uuid: ClusterId(data_folder.cluster),
            stores: (1..=data_folder.first_workers).map(|worker| self.worker_address(worker)).collect(),
            partitions: self.partitions(),
            replication: u32::from(data_folder.first_workers.min(REPLICAS)),
        };
        bootstrap::run(&request, Credential::new(&data_folder.cluster_token()?), Some(START_TIMEOUT)).await.map(drop)
    }

    pub(crate) fn partitions(&self) -> u32 {
        u32::from(self.plan.data_folder.first_workers) * PARTITIONS_PER_WORKER
    }

    /// The addresses of all workers, as the options of workers and gateways take them.
    fn addresses(&self) -> String {
        let addresses: Vec<String> = (1..=self.plan.workers).map(|worker| self.worker_address(worker)).collect();
        addresses.join(",")
    }

    /// `host:port` of worker `number`, from 1.
    pub(crate) fn worker_address(&self, number: u16) -> String {
        format!("127.0.0.1:{}", self.plan.base_port + number)
    }

    /// The number of the worker at `address`.
    pub(crate) fn worker_at(&self, address: &str) -> Option<u16> {
        (1..=self.plan.workers).find(|number| self.worker_address(*number) == address)
    }

    /// Starts worker `number`, from 1, on its volume.
    pub(crate) fn start_worker(&mut self, number: u16) -> anyhow::Result<()> {
        let mut command = self.command("worker", self.plan.shares.worker.0);
        command
            .arg("--listen")
            .arg(self.worker_address(number))
            .arg("--data")
            .arg(self.plan.data_folder.volume(number));
        // A worker with an empty volume joins the others, even if it is the first one. Before the bootstrap, this
        // option has no effect.
        command.arg("--join").arg(self.addresses()).args(&self.plan.worker_flags);
        if !self.plan.caches_answers {
            command.arg("--answer-cache=0");
        }
        command.args(std::env::var("RAFTDUCK_COMPACTION").map(|mode| format!("--compaction={mode}")));
        self.spawn(worker_name(number), command)
    }

    fn start_control(&mut self) -> anyhow::Result<()> {
        let mut command = self.command(CONTROL, self.plan.shares.control.0);
        command.arg("--listen").arg(format!("127.0.0.1:{}", self.plan.base_port)).arg("--stores").arg(self.addresses());
        command.args(self.plan.postgres_port.map(|port| format!("--postgres-listen=127.0.0.1:{port}")));
        command.args(self.plan.flight_port.map(|port| format!("--flight-listen=127.0.0.1:{port}")));
        command.arg("--exports").arg(self.plan.data_folder.exports());
        command.arg("--backup-anywhere").args(&self.plan.gateway_flags);
        command.args(self.plan.spread_from.map(|bytes| format!("--spread-from={bytes}")));
        command.arg("--spill-folder").arg(&self.plan.data_folder.path);
        command.env("RAFTDUCK_CONNECTIONS", &self.plan.connections.0);
        command.envs(self.plan.gateway_variables.iter().map(|(name, value)| (name, &value.0)));
        self.spawn(CONTROL.to_owned(), command)
    }

    /// The common part of a child's command line. Settings in the environment are meant for this process, so they are
    /// removed.
    fn command(&self, role: &str, memory: u64) -> Command {
        let mut command = Command::new(&self.exe);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("RAFTDUCK_") {
                command.env_remove(name);
            }
        }
        // Not a flag, since all users of the machine can read command lines.
        command.env("RAFTDUCK_TOKEN", &self.plan.token);
        command.arg(role).arg("--end-with-stdin").arg("--cluster-token-file").arg(self.plan.data_folder.token_file());
        command.arg("--memory").arg(memory.to_string()).arg("--threads").arg(self.plan.shares.threads.to_string());
        command.arg("--log-level").arg(&self.plan.log_level);
        command
    }

    fn spawn(&mut self, name: String, mut command: Command) -> anyhow::Result<()> {
        let log = self.plan.data_folder.log(&name);
        let open = File::options().create(true).append(true).open(&log);
        let log = open.with_context(|| format!("cannot write {}", log.display()))?;
        command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
        // Ctrl-C at the terminal reaches only this process, which then stops its children in order.
        command.process_group(0).kill_on_drop(true);
        let child = command.spawn().with_context(|| format!("cannot start {name}"))?;
        self.children.push(ChildProcess { name, child, since: Instant::now() });
        Ok(())
    }

    /// Ends worker `number` with SIGKILL and reaps it.
    pub(crate) async fn kill_worker(&mut self, number: u16) -> anyhow::Result<()> {
        let name = worker_name(number);
        let position = self.children.iter().position(|running| running.name == name);
        let mut running = self.children.remove(position.with_context(|| format!("{name} does not run"))?);
        running.child.kill().await.with_context(|| format!("cannot kill {name}"))
    }

    /// The names and process ids of all children.
    pub(crate) fn pids(&self) -> Vec<(String, u32)> {
        self.children.iter().filter_map(|running| Some((running.name.clone(), running.child.id()?))).collect()
    }

    /// Removes and returns a child that has ended by itself, if there is one.
    pub(crate) fn take_exited(&mut self) -> Option<ExitedChild> {
        let mut children = self.children.iter_mut().enumerate();
        let (position, status) =
            children.find_map(|(position, running)| Some((position, running.child.try_wait().ok()??)))?;
        let ChildProcess { name, since, .. } = self.children.remove(position);
        let log = self.plan.data_folder.log(&name);
        let said = last_line(&log).unwrap_or_default();
        let message = format!("{name} ended ({status}). {} ends with:\n{said}", log.display());
        let was_killed = status.signal() == Some(Signal::KILL.as_raw());
        Some(ExitedChild { name, uptime: since.elapsed(), was_killed, message })
    }

    /// Starts a child again that has ended.
    pub(crate) fn restart(&mut self, ended: &ExitedChild) -> anyhow::Result<()> {
        match (1..=self.plan.workers).find(|number| worker_name(*number) == ended.name) {
            Some(worker) => self.start_worker(worker),
            None => self.start_control(),
        }
    }

    /// Waits until a GET of `url` succeeds.
    ///
    /// # Errors
    /// If a child ends first, or after a minute.
    pub(crate) async fn wait(&mut self, url: &str) -> anyhow::Result<()> {
        let ready = async {
            while !bootstrap::get_succeeds(url).await {
                if let Some(ended) = self.take_exited() {
                    bail!(ended.message);
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Ok(())
        };
        match tokio::time::timeout(START_TIMEOUT, ready).await {
            Ok(outcome) => outcome,
            Err(_) => {
                bail!(
                    "{url} did not respond within {START_TIMEOUT:?}; see the logs in {}",
                    self.plan.data_folder.path.display()
                )
            }
        }
    }

    /// Reports children that ended by themselves, and stops the others. The gateway stops first, so that no request
    /// meets a partly stopped cluster. Children that take too long are killed.
    pub(crate) async fn stop(mut self) {
        while let Some(ended) = self.take_exited() {
            eprint_line!("{}", ended.message);
        }
        let (control, workers): (Vec<_>, Vec<_>) =
            self.children.into_iter().partition(|running| running.name == CONTROL);
        for children in [control, workers] {
            join_all(children.into_iter().map(|running| stop_child(running.child))).await;
        }
    }
}

fn worker_name(number: u16) -> String {
    format!("worker-{number}")
}

async fn stop_child(mut child: Child) {
    if let Some(pid) = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw) {
        // The child may have ended already.
        let _ = kill_process(pid, Signal::TERM);
    }
    if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        tracing::warn!(pid = child.id(), "child did not end in time, killing it");
        let _ = child.kill().await;
    }
}

/// The last line of a child's log. Errors quote it, since a temporary folder with the log is deleted before anybody can
/// read it.
fn last_line(log: &Path) -> io::Result<String> {
    let mut file = File::open(log)?;
    let end = file.seek(SeekFrom::End(0))?;
    file.seek(SeekFrom::Start(end.saturating_sub(QUOTED_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(QUOTED_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    // A panic's last line only says how to get a backtrace.
    Ok(text.lines().rfind(|line| !line.starts_with("note: ")).unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_log_is_quoted_however_long_it_is() {
        let log = tempfile::NamedTempFile::new().unwrap();
        for (text, last) in [("", ""), ("begins\nraftduck: no port\n", "raftduck: no port")] {
            std::fs::write(log.path(), text).unwrap();
            assert_eq!(last_line(log.path()).unwrap(), last);
        }
        std::fs::write(log.path(), "x".repeat(10_000) + "\nlast\n").unwrap();
        assert_eq!(last_line(log.path()).unwrap(), "last");
    }
}
