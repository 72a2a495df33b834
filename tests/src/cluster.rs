//! A cluster of real worker and gateway processes on loopback. More workers can join later.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use raftduck_model::meta::LEVEL;
use raftduck_wire::client::{Client, ClientConfig};
use raftduck_wire::http::ClusterAnswer;
use tempfile::TempDir;

use crate::clock::Clocks;
use crate::network::{Network, loopback};
use crate::process::{self, CommandLine, Process};
use crate::{launch, port, wait};

mod capacity;
mod config;

pub use crate::process::Role;
use capacity::Reservation;
pub use config::ClusterConfig;

/// How long to wait for a state on a busy machine. Only a limit: no measurement depends on it.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// The most resident memory that any process may ever have had: the memory limit that the tests set, plus room for work
/// in progress.
const MAX_MEMORY: u64 = 2 << 30;

/// A running cluster. Dropping it ends every process, also when the test panics.
#[derive(Debug)]
pub struct Cluster {
    workers: Vec<Process>,
    controls: Vec<Process>,
    addresses: Vec<String>,
    urls: Vec<String>,
    /// The first of two ports for each gateway: PostgreSQL's and Flight SQL's.
    sql_ports: u16,
    config: ClusterConfig,
    /// The `raftduck` that new processes run.
    program: PathBuf,
    injection: Option<FaultInjection>,
    // Declared after the processes, so that the folder is deleted after they have ended.
    folder: TempDir,
    _reservation: Arc<Reservation>,
}

/// Injects faults that signals cannot cause: in the network and in the clocks.
#[derive(Debug)]
struct FaultInjection {
    network: Network,
    clocks: Clocks,
}

impl Cluster {
    /// Starts three workers with 12 partitions, and waits until they serve.
    pub async fn start() -> Result<Self> {
        Self::start_with(ClusterConfig::default()).await
    }

    /// Like [`Cluster::start`], with another configuration.
    pub async fn start_with(config: ClusterConfig) -> Result<Self> {
        Self::start_with_data(config, |_| None).await
    }

    /// Like [`Cluster::start_with`]. `data_folder` can give a worker a data folder that the caller owns.
    pub async fn start_with_data(
        config: ClusterConfig,
        data_folder: impl Fn(usize) -> Option<PathBuf>,
    ) -> Result<Self> {
        Self::start_program(launch::binary()?, config, data_folder).await
    }

    /// Like [`Cluster::start_with_data`], with any release of `raftduck`.
    pub(crate) async fn start_program(
        program: PathBuf,
        config: ClusterConfig,
        data_folder: impl Fn(usize) -> Option<PathBuf>,
    ) -> Result<Self> {
        let mut cluster = Self::launch(program, config, data_folder)?;
        cluster.bootstrap()?;
        cluster.wait_ready().await?;
        Ok(cluster)
    }

    /// Starts a worker on the existing volume of a cluster with one store, at a new address. `partitions` is the number
    /// of partitions that the volume has.
    pub async fn reopen(volume: &Path, partitions: u32) -> Result<Self> {
        Self::reopen_with(volume, ClusterConfig { workers: 1, partitions, ..ClusterConfig::default() }).await
    }

    pub async fn reopen_with(volume: &Path, config: ClusterConfig) -> Result<Self> {
        let mut cluster = Self::launch(launch::binary()?, config, |_| Some(volume.to_owned()))?;
        cluster.wait_ready().await?;
        Ok(cluster)
    }

    fn launch(program: PathBuf, config: ClusterConfig, data_folder: impl Fn(usize) -> Option<PathBuf>) -> Result<Self> {
        let reservation = Reservation::take(config.workers.into());
        let folder = tempfile::tempdir().context("making the cluster's folder")?;
        let injection = if config.fault_injection {
            Some(FaultInjection { network: Network::default(), clocks: Clocks::new(folder.path())? })
        } else {
            None
        };
        let base = port::free_block(config.workers + config.controls)?;
        let (controls, workers) = (base..base + config.controls, base + config.controls..);
        let workers: Vec<String> = workers.take(config.workers.into()).map(loopback).collect();
        let mut cluster = Self {
            workers: Vec::new(),
            controls: Vec::new(),
            addresses: Vec::new(),
            urls: Vec::new(),
            sql_ports: port::free_block(2 * config.controls)?,
            config,
            program,
            injection,
            folder,
            _reservation: reservation,
        };
        for (number, listen) in workers.into_iter().enumerate() {
            let data = data_folder(number).unwrap_or_else(|| cluster.data_folder(number));
            cluster.start_worker(&data, listen, &[])?;
        }
        let exports = cluster.folder().join("exports");
        for listen in controls.map(loopback) {
            let role = Role::Control(cluster.controls.len());
            let mut line = launch::control(role, &listen, &cluster.addresses, config.control_memory, &exports)?;
            line.arguments.extend(config.control_flags.iter().map(|&flag| flag.to_owned()));
            // As variables, which older releases ignore.
            line.environment.extend([
                ("RAFTDUCK_POSTGRES_LISTEN".to_owned(), cluster.postgres_address(cluster.controls.len())),
                ("RAFTDUCK_FLIGHT_LISTEN".to_owned(), cluster.flight_address(cluster.controls.len())),
            ]);
            let process = cluster.start_process(role, line, &listen)?;
            cluster.controls.push(process);
            cluster.urls.push(format!("http://{listen}"));
        }
        Ok(cluster)
    }

    /// Starts one more worker, which asks the others to add it to the cluster. Returns its number. It has joined once
    /// [`Cluster::wait_ready`] returns.
    pub fn add_worker(&mut self) -> Result<usize> {
        let number = self.workers.len();
        let others = self.addresses.clone();
        self.start_worker(&self.data_folder(number), loopback(port::free_block(1)?), &others)?;
        Ok(number)
    }

    /// Starts the next worker. It joins through the stores in `join`, unless that is empty.
    fn start_worker(&mut self, data: &Path, listen: String, join: &[String]) -> Result<()> {
        let role = Role::Worker(self.workers.len());
        let advertise = match &mut self.injection {
            Some(injection) => {
                let advertise = loopback(port::free_block(1)?);
                injection.network.add_relay(role, &listen, &advertise)?;
                advertise
            }
            None => listen.clone(),
        };
        let mut line = launch::worker(role, data, &listen, &advertise, self.config.worker_memory)?;
        line.arguments.extend(self.config.worker_flags.iter().map(|&flag| flag.to_owned()));
        if let Some((delay, bytes)) = self.config.apply_settings.iter().cycle().nth(self.workers.len()) {
            line.arguments.extend([format!("--apply-delay={delay}"), format!("--apply-bytes={bytes}")]);
        }
        if !join.is_empty() {
            line.arguments.extend(["--join".to_owned(), join.join(",")]);
        }
        let process = self.start_process(role, line, &listen)?;
        self.workers.push(process);
        self.addresses.push(advertise);
        Ok(())
    }

    fn start_process(&self, role: Role, mut line: CommandLine, listen: &str) -> Result<Process> {
        if let Some(FaultInjection { network, clocks }) = &self.injection {
            network.add_process(role, listen);
            line.environment.extend(clocks.environment(&role.to_string())?);
        }
        Process::start(CommandLine { program: self.program.clone(), ..line }, self.folder.path())
    }

    /// The network between the processes, if the cluster was configured with `fault_injection`.
    pub fn network(&self) -> Result<&Network> {
        Ok(&self.injection.as_ref().context("the cluster was started without fault_injection")?.network)
    }

    /// Delays everything between a gateway and the workers by `latency` in each direction.
    pub(crate) fn delay_control(&self, control: usize, latency: Duration) -> Result<()> {
        let (control, network) = (Role::Control(control), self.network()?);
        for worker in (0..self.workers.len()).map(Role::Worker) {
            network.delay(control, worker, latency);
            network.delay(worker, control, latency);
        }
        Ok(())
    }

    /// Sets a process' wall clock ahead of the machine's by this many seconds.
    pub(crate) fn shift_clock(&self, role: Role, seconds: i64) -> Result<()> {
        let injection = self.injection.as_ref().context("the cluster was started without fault_injection")?;
        injection.clocks.shift(&role.to_string(), seconds)
    }

    /// A worker's data folder, unless the caller gave it another.
    pub fn data_folder(&self, worker: usize) -> PathBuf {
        self.folder.path().join(format!("worker-{worker}"))
    }

    fn bootstrap(&self) -> Result<()> {
        let line = launch::bootstrap(&self.addresses, self.config.partitions, self.config.workers.min(3))?;
        let line = CommandLine { program: self.program.clone(), ..line };
        let (status, output) = process::run(line, self.folder.path(), TIMEOUT)?;
        ensure!(status.success(), "bootstrap ended with {status}:\n{output}\n{}", self.logs());
        Ok(())
    }

    /// Raises the cluster's level to this build's.
    pub async fn finalise(&self) -> Result<()> {
        let line = launch::finalise(self.addresses.first().context("there is no worker")?)?;
        let done = format!("the cluster is at level {LEVEL}");
        // A store reports its release's level a little after it is ready.
        let raised = async || match process::run(line.clone(), self.folder(), TIMEOUT) {
            Ok((status, output)) if status.success() => output.contains(&done).then_some(Ok(())),
            Ok((status, output)) => Some(Err(anyhow!("finalise ended with {status}:\n{output}"))),
            Err(error) => Some(Err(error)),
        };
        wait::until(&done, TIMEOUT, raised).await?
    }

    /// Runs `raftduck resize`, and returns what it has printed.
    pub async fn resize(&self, flags: &[&str]) -> Result<String> {
        let (line, folder) =
            (launch::resize(self.addresses.first().context("there is no worker")?, flags)?, self.folder().to_owned());
        let (status, output) = tokio::task::spawn_blocking(move || process::run(line, &folder, 5 * TIMEOUT)).await??;
        anyhow::ensure!(status.success(), "resize ended with {status}:\n{output}");
        Ok(output)
    }

    pub fn partitions(&self) -> u32 {
        self.config.partitions
    }

    /// The first gateway's URL: `http://127.0.0.1:<port>`.
    pub fn url(&self) -> &str {
        self.urls.first().map(String::as_str).unwrap_or_default()
    }

    /// The variables by which a client program finds the first gateway and logs in.
    pub fn client_environment(&self) -> [(&str, &str); 2] {
        [("RAFTDUCK_URL", self.url()), ("RAFTDUCK_TOKEN", launch::TOKEN)]
    }

    pub fn urls(&self) -> &[String] {
        &self.urls
    }

    /// Where a gateway serves PostgreSQL's protocol: `127.0.0.1:<port>`.
    pub fn postgres_address(&self, gateway: usize) -> String {
        loopback(self.sql_ports + 2 * gateway as u16)
    }

    /// Where a gateway serves Flight SQL: `127.0.0.1:<port>`.
    pub fn flight_address(&self, gateway: usize) -> String {
        loopback(self.sql_ports + 2 * gateway as u16 + 1)
    }

    /// The workers' addresses: `127.0.0.1:<port>` each.
    pub fn worker_addresses(&self) -> &[String] {
        &self.addresses
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// A client of the first gateway that does not retry, so the caller sees every failure.
    pub fn client(&self, attempt: Duration) -> Result<Client> {
        self.client_of(0, attempt)
    }

    /// A client of this gateway that does not retry, so the caller sees every failure.
    pub fn client_of(&self, control: usize, attempt: Duration) -> Result<Client> {
        let config = ClientConfig {
            token: Some(launch::TOKEN.to_owned()),
            attempt_timeout: attempt,
            retries: 0,
            ..ClientConfig::default()
        };
        Ok(Client::new(self.urls.get(control).with_context(|| format!("no control {control}"))?, config)?)
    }

    /// A client that retries temporary failures, as a user's would.
    pub fn retrying_client(&self) -> Result<Client> {
        let config = ClientConfig { token: Some(launch::TOKEN.to_owned()), ..ClientConfig::default() };
        Ok(Client::new(self.url(), config)?)
    }

    /// The cluster and a [`Cluster::retrying_client`]: most tests need both.
    pub fn with_client(self) -> Result<(Self, Client)> {
        let client = self.retrying_client()?;
        Ok((self, client))
    }

    pub fn process(&mut self, role: Role) -> Result<&mut Process> {
        let process = match role {
            Role::Control(number) => self.controls.get_mut(number),
            Role::Worker(number) => self.workers.get_mut(number),
        };
        process.with_context(|| format!("there is no {role}"))
    }

    pub fn roles(&self) -> impl Iterator<Item = Role> + use<> {
        (0..self.workers.len()).map(Role::Worker).chain((0..self.controls.len()).map(Role::Control))
    }

    /// Sends SIGKILL to all processes, as simultaneously as one thread can.
    pub fn kill_all(&mut self) -> Result<()> {
        let mut all: Vec<&mut Process> = self.workers.iter_mut().chain(&mut self.controls).collect();
        all.iter_mut().try_for_each(|process| process.send_kill())?;
        all.iter_mut().try_for_each(|process| process.reap())
    }

    /// Starts every process that is not running.
    pub fn restart_ended(&mut self) -> Result<()> {
        for process in self.workers.iter_mut().chain(&mut self.controls) {
            if !process.is_running() {
                process.restart()?;
            }
        }
        Ok(())
    }

    /// Starts every process that is not running, and waits until the cluster is ready again.
    pub async fn restart(&mut self) -> Result<()> {
        self.restart_ended()?;
        self.wait_ready().await
    }

    /// The peak resident memory of each process, in bytes. Fails if one exceeds the limit for tests.
    pub fn peak_memory(&mut self) -> Result<BTreeMap<Role, u64>> {
        let mut peaks = BTreeMap::new();
        for role in self.roles() {
            let peak = self.process(role)?.memory().with_context(|| format!("{role} is not running"))?.peak;
            ensure!(peak < MAX_MEMORY, "{role} took {} MiB", peak >> 20);
            peaks.insert(role, peak);
        }
        Ok(peaks)
    }

    /// The process ids, to detect that a process ended or was restarted.
    pub fn process_ids(&mut self) -> BTreeMap<Role, Option<u32>> {
        let roles = self.roles();
        let mut id = |role| {
            let process = self.process(role).ok()?;
            if process.is_running() { process.id() } else { None }
        };
        roles.map(|role| (role, id(role))).collect()
    }

    /// The cluster's state, as the first gateway reports it.
    pub async fn status(&self) -> Result<ClusterAnswer> {
        Ok(self.client(Duration::from_secs(5))?.cluster().await?)
    }

    pub async fn store(&self, worker: usize) -> Result<String> {
        let mut stores = self.status().await?.stores.into_iter();
        let store = stores.find(|store| self.addresses.get(worker) == Some(&store.address));
        Ok(store.with_context(|| format!("no store at worker {worker}'s address"))?.id)
    }

    /// Waits until every gateway is ready, is connected to all stores that should be running, and knows a leader for
    /// every partition.
    pub async fn wait_ready(&mut self) -> Result<()> {
        let clients = (0..self.controls.len()).map(|control| self.client_of(control, Duration::from_secs(5)));
        let clients: Vec<Client> = clients.collect::<Result<_>>()?;
        // Workers that were started and not killed since.
        let stores = self.workers.iter().filter(|worker| worker.id().is_some()).count();
        let partitions = self.config.partitions as usize;
        let ready = wait::until("the cluster is ready", TIMEOUT, async || {
            for client in &clients {
                let status = client.cluster().await.ok()?;
                let connected = status.stores.iter().filter(|store| store.connected).count();
                let is_led = status.partitions.iter().all(|partition| partition.leader.is_some());
                if !client.ready().await || connected != stores || !is_led || status.partitions.len() < partitions {
                    return None;
                }
            }
            Some(())
        })
        .await;
        ready.map_err(|error| anyhow!("{error}\n{}", self.logs()))
    }

    /// Waits until the numbers of partitions that the stores lead differ by at most one.
    pub async fn wait_for_balanced_leaders(&self) -> Result<()> {
        wait::until("the leaders are balanced", TIMEOUT, async || {
            let status = self.status().await.ok()?;
            let leads = |store: &str| status.partitions.iter().filter(|p| p.leader.as_deref() == Some(store)).count();
            let counts: Vec<usize> = status.stores.iter().map(|store| leads(&store.id)).collect();
            let even = counts.iter().max()? - counts.iter().min()? <= 1;
            (even && counts.iter().sum::<usize>() == status.partitions.len()).then_some(())
        })
        .await
    }

    /// The sum of all Raft groups' terms, which grows with every election.
    pub async fn elections(&self) -> Result<u64> {
        let status = self.status().await?;
        Ok(status.partitions.iter().map(|partition| partition.term).sum::<u64>() + status.meta.term)
    }

    pub fn logs(&self) -> String {
        let tails = self.workers.iter().chain(&self.controls);
        tails.map(|process| format!("---- {}\n{}\n", process.name(), process.log_tail(30))).collect()
    }

    /// Appends the [logs](Self::logs) to the error. Its causes come first, since CI cuts long output.
    pub fn with_logs(&self, error: anyhow::Error) -> anyhow::Error {
        anyhow::anyhow!("{error:#}\n{}", self.logs())
    }

    /// The lines of all logs that contain the text, each with its process' name.
    pub fn log_lines(&self, text: &str) -> Vec<String> {
        let processes = self.workers.iter().chain(&self.controls);
        let lines = processes.flat_map(|process| {
            let log = process.log_tail(usize::MAX);
            let found = log.lines().filter(|line| line.contains(text));
            found.map(|line| format!("{}: {line}", process.name())).collect::<Vec<_>>()
        });
        lines.collect()
    }
}
