//! Options of the commands `worker` and `control`.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use raftduck_control::{ControlConfig, Limits};
use raftduck_duckdb::resources::{MIN_ENGINE_BYTES, Machine};
use raftduck_engine::{Compaction, MAX_GATHER_BYTES};
use raftduck_model::ByteSize;
use raftduck_model::meta::LEVEL;
use raftduck_wire::credential::Credential;
use raftduck_worker::WorkerConfig;
use tokio_util::sync::CancellationToken;

use super::archive::ArchiveOptions;
use super::clocks::{Clocks, SignedTime, Time};
use super::locations::LocationOptions;
use super::secret::{ClusterToken, secret};
use super::sources::ConnectionOptions;
use super::spill::SpillOptions;
use super::tls::TlsOptions;
use super::{address, without_empty};

/// Memory for requests to the plain endpoints on a worker's port.
const PLAIN_GATEWAY_BYTES: u64 = 64 << 20;
/// The default memory for changes that clients can watch. A small worker has less.
const HISTORY_BYTES: u64 = 96 << 20;
/// The longest `--apply-delay`: for so long, `stale` reads may lack rows.
const MAX_APPLY_DELAY: Duration = Duration::from_secs(10);
/// The least `--busy-wait`. Statements that compute rows send them again after this time, until their own is over.
const MIN_BUSY_WAIT: Duration = Duration::from_millis(100);

/// More than a tenth of any volume. DuckDB takes no greater number than that of a signed integer.
const UNLIMITED_SPILL: u64 = 1 << 60;

/// A process's share of the machine. DuckDB alone would take 80 % of the memory, in each process.
#[derive(Args, Clone, Debug)]
pub(crate) struct Resources {
    /// Memory for DuckDB, such as 4GiB [default: a quarter of the machine's or of the control group's, and up to three
    /// quarters while queries need them].
    #[arg(long, env = "RAFTDUCK_MEMORY", value_parser = memory, value_name = "BYTES", help_heading = "Resources")]
    pub memory: Option<ByteSize>,
    /// Threads for queries, as far as the memory allows [default: the CPUs that the process may use].
    #[arg(long, env = "RAFTDUCK_THREADS", value_name = "N", help_heading = "Resources")]
    pub threads: Option<NonZeroU16>,
}

/// Checked here, since DuckDB's error would name settings that only DuckDB has.
fn memory(text: &str) -> anyhow::Result<ByteSize> {
    let memory: ByteSize = text.parse()?;
    anyhow::ensure!(memory.0 >= MIN_ENGINE_BYTES, "{text} is too little: use 32MiB or more, such as 4GiB");
    Ok(memory)
}

#[derive(Args, Debug)]
pub(crate) struct WorkerOptions {
    /// The directory for the worker's data. No other worker may use it.
    #[arg(long, env = "RAFTDUCK_DATA", value_name = "DIR")]
    pub data: PathBuf,
    /// Where to listen for other workers, gateways and Prometheus.
    #[arg(long, env = "RAFTDUCK_LISTEN", default_value = "0.0.0.0:8081", value_name = "IP:PORT")]
    pub listen: SocketAddr,
    /// The address others reach this store at [default: what it listens on, if that is one address].
    #[arg(long, env = "RAFTDUCK_ADVERTISE", value_parser = address, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Stores of the cluster, host:port, separated by commas. A worker with an empty volume joins through them, and
    /// every worker finds the others there after all addresses have changed.
    #[arg(long, env = "RAFTDUCK_JOIN", value_delimiter = ',', value_parser = address, value_name = "HOST:PORT,…")]
    pub join: Vec<String>,
    /// The zone it runs in: two replicas of a partition are kept off one zone, where that is possible.
    #[arg(long, env = "RAFTDUCK_ZONE")]
    pub zone: Option<String>,
    /// How long a store may be silent before its replicas are recreated on others, such as 10m.
    #[arg(long, env = "RAFTDUCK_REPLACE_AFTER", default_value = "10m", value_name = "TIME")]
    pub replace_after: SignedTime,
    #[command(flatten)]
    pub secret: ClusterToken,
    /// Disk space for queries that exceed their memory [default and limit: a tenth of the volume].
    #[arg(long, env = "RAFTDUCK_SPILL", value_name = "BYTES", help_heading = "Resources")]
    pub spill: Option<ByteSize>,
    #[command(flatten)]
    pub locations: LocationOptions,
    /// Disk space for the cache of moved rows [default: a tenth of the volume, and 20GiB at most].
    #[arg(long, env = "RAFTDUCK_CACHE_SIZE", value_name = "BYTES", help_heading = "Object storage")]
    pub cache_size: Option<ByteSize>,
    /// How large the Raft log may become while a store is away. Beyond that, the store has to copy its partitions when
    /// it returns. At most twice `--memory`; an entry counts for half a KiB at least.
    #[arg(long, env = "RAFTDUCK_LOG_SIZE", default_value = "2GiB", value_name = "BYTES", help_heading = "Resources")]
    pub log_size: ByteSize,
    /// How long committed rows may wait for others before they are applied, up to 10s. A read that needs them ends the
    /// wait.
    #[arg(long, env = "RAFTDUCK_APPLY_DELAY", default_value = "50ms", value_name = "TIME", help_heading = "Resources")]
    pub apply_delay: Time,
    /// How many bytes of such rows end the wait, counted as in the log, up to 32MiB.
    #[arg(
        long,
        env = "RAFTDUCK_APPLY_BYTES",
        default_value = "4MiB",
        value_name = "BYTES",
        help_heading = "Resources"
    )]
    pub apply_bytes: ByteSize,
    /// `on`, `off`, or `eager` for tests with small tables.
    #[arg(long, env = "RAFTDUCK_COMPACTION", default_value = "on", hide = true)]
    pub compaction: Compaction,
    /// Memory for the last changes of keys and jobs, for those who watch them; all partitions here have equal shares
    /// [default: 96MiB, or a quarter of `--memory` if that is less].
    #[arg(long, env = "RAFTDUCK_WATCH_HISTORY", value_name = "BYTES", help_heading = "Resources")]
    pub watch_history: Option<ByteSize>,
    /// How long these are remembered, such as 10m [default: as long as there is memory for them].
    #[arg(long, env = "RAFTDUCK_WATCH_HISTORY_AGE", value_name = "TIME", help_heading = "Resources")]
    pub watch_history_age: Option<Time>,
    /// Memory for the cache of small results, which are valid until a row of their tables changes; 0 for none.
    #[arg(
        long,
        env = "RAFTDUCK_ANSWER_CACHE",
        default_value = "4MiB",
        value_name = "BYTES",
        help_heading = "Resources"
    )]
    pub answer_cache: ByteSize,
    /// The bearer token of clients that use the legacy API on this port; without one they are refused.
    #[arg(long, env = "RAFTDUCK_TOKEN", hide_env_values = true, help_heading = "Security")]
    pub token: Option<String>,
    /// A file of such tokens, read again when it changes.
    #[arg(long, env = "RAFTDUCK_TOKEN_FILE", value_name = "FILE", conflicts_with = "token", help_heading = "Security")]
    pub token_file: Option<PathBuf>,
    /// This process's name in responses [default: its address].
    #[arg(long, env = "RAFTDUCK_NAME")]
    pub name: Option<String>,
    /// Runs without a cluster token: anyone who reaches the port may do anything.
    #[arg(long, env = "RAFTDUCK_INSECURE", help_heading = "Security")]
    pub insecure: bool,
    #[command(flatten)]
    pub resources: Resources,
    #[command(flatten)]
    pub clocks: Clocks,
    /// Behaves as a release of this level, to rehearse an upgrade.
    #[arg(long, env = "RAFTDUCK_LEVEL", default_value_t = LEVEL, hide = true)]
    pub level: u32,
    /// Ends when standard input does.
    #[arg(long, hide = true)]
    pub end_with_stdin: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ControlOptions {
    /// Where to listen for clients.
    #[arg(long, env = "RAFTDUCK_LISTEN", default_value = "0.0.0.0:8080", value_name = "IP:PORT")]
    pub listen: SocketAddr,
    /// Some of the stores, host:port, separated by commas; the others are learnt from them.
    #[arg(
        long,
        env = "RAFTDUCK_STORES",
        value_delimiter = ',',
        required = true,
        value_parser = address,
        value_name = "HOST:PORT,…"
    )]
    pub stores: Vec<String>,
    /// Where to listen for PostgreSQL clients, such as 0.0.0.0:5432 [default: nowhere].
    #[arg(long, env = "RAFTDUCK_POSTGRES_LISTEN", value_name = "IP:PORT")]
    pub postgres_listen: Option<SocketAddr>,
    /// Where to listen for Arrow Flight SQL clients, such as 0.0.0.0:32010 [default: nowhere].
    #[arg(long, env = "RAFTDUCK_FLIGHT_LISTEN", value_name = "IP:PORT")]
    pub flight_listen: Option<SocketAddr>,
    /// Where to serve /metrics without a token, for scrapers [default: nowhere].
    #[arg(long, env = "RAFTDUCK_METRICS_LISTEN", value_name = "IP:PORT")]
    pub metrics_listen: Option<SocketAddr>,
    /// Origins whose pages may call this gateway from a browser, such as https://example.com, separated by commas; `*`
    /// for all [default: none].
    #[arg(long, env = "RAFTDUCK_CORS_ORIGINS", value_delimiter = ',', value_parser = origin, value_name = "ORIGIN,…")]
    pub cors_origins: Vec<String>,
    /// The directory for the rows that scheduled queries export; gateways share it [default: no exports].
    #[arg(long, env = "RAFTDUCK_EXPORTS", value_name = "DIR")]
    pub exports: Option<PathBuf>,
    /// This process's name in responses.
    #[arg(long, env = "RAFTDUCK_NAME", default_value = "control")]
    pub name: String,
    /// A bearer token that clients send; it may do anything.
    #[arg(long, env = "RAFTDUCK_TOKEN", hide_env_values = true, help_heading = "Security")]
    pub token: Option<String>,
    /// A file of tokens, read again when it changes.
    #[arg(long, env = "RAFTDUCK_TOKEN_FILE", value_name = "FILE", conflicts_with = "token", help_heading = "Security")]
    pub token_file: Option<PathBuf>,
    #[command(flatten)]
    pub tls: TlsOptions,
    #[command(flatten)]
    pub secret: ClusterToken,
    /// Runs without tokens: anyone who reaches the port may do anything.
    #[arg(long, env = "RAFTDUCK_INSECURE", help_heading = "Security")]
    pub insecure: bool,
    #[command(flatten)]
    pub resources: Resources,
    #[command(flatten)]
    pub spill: SpillOptions,
    /// How long new rows wait while stores have no room for them, from 100ms to 30s. The request then gets 429.
    #[arg(long, env = "RAFTDUCK_BUSY_WAIT", default_value = "10s", value_name = "TIME", help_heading = "Resources")]
    pub busy_wait: Time,
    /// How long UNDROP TABLE can bring a dropped table back. Its space is freed earlier if a volume runs short.
    #[arg(long, env = "RAFTDUCK_KEEP_DROPPED", default_value = "1h", value_name = "TIME", help_heading = "Resources")]
    pub keep_dropped: Time,
    /// Turns the setting postgres_semantics on for PostgreSQL's clients, so that 7 / 2 is 3.
    #[arg(long, env = "RAFTDUCK_POSTGRES_SEMANTICS")]
    pub postgres_semantics: bool,
    #[command(flatten)]
    pub locations: LocationOptions,
    #[command(flatten)]
    pub connections: ConnectionOptions,
    #[command(flatten)]
    pub oidc: super::login::OidcOptions,
    /// How long a file of moved rows stays once no table needs it, for running queries and snapshots of volumes.
    #[arg(
        long,
        env = "RAFTDUCK_KEEP_DEAD_FILES",
        default_value = "24h",
        value_name = "TIME",
        help_heading = "Object storage"
    )]
    pub keep_dead_files: Time,
    /// Lets backups and restores use any directory of this machine, besides the named locations.
    #[arg(long, env = "RAFTDUCK_BACKUP_ANYWHERE", help_heading = "Object storage")]
    pub backup_anywhere: bool,
    #[command(flatten)]
    pub archive: ArchiveOptions,
    /// Spreads a query over all replicas if it reads this much [default: 8MiB; never if all workers are on one host].
    #[arg(long, env = "RAFTDUCK_SPREAD_FROM", value_name = "BYTES", help_heading = "Resources")]
    pub spread_from: Option<ByteSize>,
    /// The size of a table from which on stores exchange its rows, for tests with small tables.
    #[arg(long, env = "RAFTDUCK_EXCHANGE_FROM", value_name = "BYTES", hide = true)]
    pub exchange_from: Option<ByteSize>,
    /// The size of a table from which on workers write the rows of a query over it, for tests with small tables.
    #[arg(long, env = "RAFTDUCK_DELEGATE_FROM", value_name = "BYTES", hide = true)]
    pub delegate_from: Option<ByteSize>,
    /// The number of rows from which on a DELETE names spans, for tests with small tables.
    #[arg(long, value_name = "ROWS", hide = true)]
    pub spans_from: Option<u64>,
    /// Behaves as a release of this level, to rehearse an upgrade.
    #[arg(long, env = "RAFTDUCK_LEVEL", default_value_t = LEVEL, hide = true)]
    pub level: u32,
    /// Ends when standard input does.
    #[arg(long, hide = true)]
    pub end_with_stdin: bool,
}

impl Resources {
    /// Memory in bytes, and threads. The defaults depend on the machine.
    fn shares(&self) -> (u64, usize) {
        let machine = Machine::current();
        let memory = self.memory.map_or(machine.engine_bytes(), |memory| memory.0);
        (memory, self.threads.map_or(machine.cpus, |threads| threads.get().into()))
    }

    /// The most that queries may take. A process that is told its memory may share the machine with others.
    fn max_memory(&self) -> u64 {
        self.memory.map_or(Machine::current().max_engine_bytes(), |memory| memory.0)
    }
}

impl ControlOptions {
    /// The checked configuration.
    pub(crate) fn config(&self) -> anyhow::Result<ControlConfig> {
        let (memory_bytes, threads) = self.resources.shares();
        // The gateway reads the file itself, and again when it changes. Here the file only has to exist.
        secret("token", self.token.as_deref(), self.token_file.as_deref(), self.insecure)?;
        let stores = without_empty(&self.stores);
        anyhow::ensure!(!stores.is_empty(), "--stores names no store");
        // DuckDB has a quarter of the memory by default. Request bodies and their rows may take twice as much.
        let bodies = usize::try_from(memory_bytes.saturating_mul(2)).unwrap_or(usize::MAX);
        let (limits, busy_wait) = (Limits::default(), self.busy_wait.0);
        let is_valid = (MIN_BUSY_WAIT..=limits.append_time).contains(&busy_wait);
        anyhow::ensure!(is_valid, "--busy-wait is from 100ms to 30s, such as 5s");
        let locations = self.locations.locations(self.backup_anywhere)?;
        Ok(ControlConfig {
            listen: self.listen,
            tls: self.tls.files()?,
            stores,
            postgres_listen: self.postgres_listen,
            flight_listen: self.flight_listen,
            metrics_listen: self.metrics_listen,
            token: self.token.clone(),
            tokens_file: self.token_file.clone(),
            open: self.insecure,
            name: self.name.clone(),
            credential: self.secret.credential(self.insecure)?,
            memory_bytes,
            threads,
            max_memory_bytes: self.resources.max_memory(),
            spill: self.spill.config(memory_bytes),
            limits: Limits {
                bodies_bytes: limits.bodies_bytes.min(bodies),
                busy_wait,
                postgres_semantics: self.postgres_semantics,
                keep_dropped: self.keep_dropped.0,
                keep_dead_files: self.keep_dead_files.0,
                min_spread_bytes: self.spread_from.map(|bytes| bytes.0),
                min_exchange_bytes: self.exchange_from.map_or(limits.min_exchange_bytes, |bytes| bytes.0),
                min_delegated_bytes: self.delegate_from.map_or(limits.min_delegated_bytes, |bytes| bytes.0),
                min_span_rows: self.spans_from.unwrap_or(limits.min_span_rows),
                ..limits
            },
            cors_origins: self.cors_origins.clone(),
            exports: self.exports.clone(),
            archive: self.archive.config(&locations)?,
            locations,
            connections: self.connections.settings()?,
            oidc: self.oidc.config()?,
            level: self.level,
        })
    }
}

impl WorkerOptions {
    /// The checked configuration.
    pub(crate) fn config(&self, stop: &CancellationToken) -> anyhow::Result<WorkerConfig> {
        let (memory_bytes, threads) = self.resources.shares();
        let apply_delay = self.apply_delay.0;
        anyhow::ensure!(apply_delay <= MAX_APPLY_DELAY, "--apply-delay is 10s at most, such as 50ms");
        let apply_bytes = usize::try_from(self.apply_bytes.0).unwrap_or(usize::MAX);
        anyhow::ensure!(apply_bytes <= MAX_GATHER_BYTES, "--apply-bytes is 32MiB at most, such as 4MiB");
        let address = self.advertised()?;
        let credential = self.secret.credential(self.insecure)?;
        let plain_gateway = self.plain_gateway(&address, credential.clone());
        let extra_routes = raftduck_gateway::plain_endpoints(plain_gateway, address.clone(), stop.clone())
            .merge(raftduck_gateway::loader_endpoint(address.clone(), credential.clone(), memory_bytes));
        Ok(WorkerConfig {
            data: self.data.clone(),
            listen: self.listen,
            name: self.name.clone().unwrap_or_else(|| address.clone()),
            extra_routes,
            advertise: address,
            join: without_empty(&self.join),
            zone: self.zone.clone(),
            replace_after: self.replace_after.without_sign("--replace-after"),
            credential,
            memory_bytes,
            threads,
            max_memory_bytes: self.resources.max_memory(),
            spill_bytes: self.spill.map_or(UNLIMITED_SPILL, |bytes| bytes.0),
            // The log's index is in memory. It takes a fifth of the log's size if all entries are small.
            log_bytes: self.log_size.0.min(2 * memory_bytes),
            apply_delay,
            apply_bytes,
            compaction: self.compaction,
            history_bytes: history_bytes(self.watch_history, memory_bytes),
            history_age: self.watch_history_age.map_or(Duration::MAX, |age| age.0),
            answer_bytes: usize::try_from(self.answer_cache.0).unwrap_or(usize::MAX),
            locations: self.locations.locations(false)?,
            cache_bytes: self.cache_size.map(|bytes| bytes.0),
            timing: self.clocks.timing()?,
            level: self.level,
        })
    }

    /// The configuration of the gateway inside this worker.
    fn plain_gateway(&self, address: &str, credential: Credential) -> ControlConfig {
        ControlConfig {
            listen: self.listen,
            tls: None,
            stores: vec![address.to_owned()],
            postgres_listen: None,
            flight_listen: None,
            metrics_listen: None,
            token: self.token.clone(),
            tokens_file: self.token_file.clone(),
            open: self.insecure,
            name: address.to_owned(),
            credential,
            memory_bytes: PLAIN_GATEWAY_BYTES,
            max_memory_bytes: PLAIN_GATEWAY_BYTES,
            threads: 1,
            spill: None,
            limits: Limits { bodies_bytes: PLAIN_GATEWAY_BYTES as usize, ..Limits::default() },
            cors_origins: Vec::new(),
            exports: None,
            connections: Default::default(),
            locations: Default::default(),
            archive: None,
            oidc: None,
            level: self.level,
        }
    }

    /// The address at which others reach this store.
    fn advertised(&self) -> anyhow::Result<String> {
        match &self.advertise {
            Some(address) if !address.is_empty() => Ok(address.clone()),
            _ if self.listen.ip().is_unspecified() => bail!(
                "--listen {} is every address of this machine: say with --advertise HOST:PORT which one the others \
                 reach",
                self.listen
            ),
            _ => Ok(self.listen.to_string()),
        }
    }
}

fn history_bytes(asked: Option<ByteSize>, memory: u64) -> usize {
    let bytes = asked.map_or(HISTORY_BYTES.min(memory / 4), |asked| asked.0);
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// An origin as browsers send it. Any other text would never match a page's origin.
fn origin(text: &str) -> Result<String, &'static str> {
    let host = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.:[]".contains(&byte);
    let is_origin = text == "*" || host.is_some_and(|host| !host.is_empty() && host.bytes().all(fits));
    is_origin
        .then(|| text.to_owned())
        .ok_or("an origin is such as https://example.com or http://localhost:3000, in lower case")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_worker_remembers_less_for_watchers() {
        let given = [(None, 128 << 20), (None, 4 << 30), (Some(ByteSize(1 << 30)), 128 << 20)];
        assert_eq!(given.map(|(asked, memory)| history_bytes(asked, memory)), [32 << 20, 96 << 20, 1 << 30]);
    }

    #[test]
    fn an_origin_is_what_a_browser_sends() {
        for good in ["*", "https://example.com", "http://localhost:3000", "http://[::1]:80"] {
            assert_eq!(origin(good).unwrap(), good);
        }
        for bad in ["", "example.com", "https://", "https://example.com/", "https://Example.com", "ftp://example.com"] {
            assert!(origin(bad).is_err(), "{bad}");
        }
    }
}
