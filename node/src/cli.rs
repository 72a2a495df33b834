//! The command line. Options come from flags, the environment and the configuration file, in that order.

use std::ffi::{OsStr, OsString};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use raftduck_model::ByteSize;
use raftduck_wire::http::LOCAL_TOKEN;

use crate::logs::LogOptions;

pub(crate) mod admin;
mod archive;
pub(crate) mod backup;
pub(crate) mod bench;
mod clocks;
pub(crate) mod data;
mod environment;
pub(crate) mod file;
mod given;
pub(crate) mod jobs;
pub(crate) mod keys;
mod locations;
pub(crate) mod login;
pub(crate) mod roles;
pub(crate) mod secret;
pub(crate) mod sources;
mod spill;
mod tls;

use admin::{AdminOptions, PassOverOptions, RecoverOptions, ResizeOptions, StoreCommand};
use backup::{BackupCommand, RestoreOptions};
use bench::BenchCommand;
use data::{ChangesOptions, DumpOptions, ExportOptions, IngestOptions, SqlOptions};
use given::Given;
use jobs::{QueueCommand, StatementOptions, WorkOptions};
use keys::KeyCommand;
use roles::{ControlOptions, WorkerOptions};

/// An analytics database: DuckDB's SQL, every row on three disks through Raft.
#[derive(Parser, Debug)]
#[command(name = "raftduck", version, max_term_width = 100)]
pub(crate) struct Cli {
    /// A TOML file of settings, named like the long flags; flags and environment win over it.
    #[arg(long, global = true, env = "RAFTDUCK_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub log: LogOptions,
    #[command(subcommand)]
    pub command: Command,
}

/// Raftduck's commands.
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Shows a cluster on this machine: real data, queries, a killed worker, and no lost rows.
    Demo(DemoOptions),
    /// Runs a whole cluster on this machine and keeps its data.
    Dev(DevOptions),
    /// Runs a worker, which stores rows in one directory.
    Worker(WorkerOptions),
    /// Runs a gateway, which accepts rows and SQL from clients.
    Control(Box<ControlOptions>),
    /// Creates a cluster from empty stores. Repeating it changes nothing.
    Bootstrap(BootstrapOptions),
    /// Signs in by single sign-on or with a password. Later commands for this gateway need no token.
    Login(login::LoginOptions),
    /// Forgets the login for this gateway.
    Logout(ServerOptions),
    /// Runs SQL: one statement, a file, what comes through a pipe, or a prompt.
    Sql(SqlOptions),
    /// Loads files into a table, each row once however often the load is repeated.
    Ingest(IngestOptions),
    /// Shows and steers the sources that fill tables from Kafka, PostgreSQL or files.
    Source {
        #[command(subcommand)]
        command: sources::SourceCommand,
        #[command(flatten)]
        server: ServerOptions,
    },
    /// Writes a table or a query's result to a file.
    Export(ExportOptions),
    /// Prints a table's changes in commit order, as NDJSON with checkpoints from which to go on.
    Changes(ChangesOptions),
    /// Writes all tables to a directory, with a script that restores them.
    Dump(DumpOptions),
    /// Creates, lists, verifies and deletes backups in a bucket or a directory.
    Backup {
        #[command(subcommand)]
        command: BackupCommand,
        #[command(flatten)]
        server: ServerOptions,
    },
    /// Restores a backup into an empty cluster, or one table into any. The same command again resumes it.
    Restore(RestoreOptions),
    /// Reads and writes keys with values.
    Kv {
        #[command(subcommand)]
        command: KeyCommand,
        #[command(flatten)]
        server: ServerOptions,
    },
    /// Adds jobs to queues, and manages queues.
    Queue {
        #[command(subcommand)]
        command: QueueCommand,
        #[command(flatten)]
        server: ServerOptions,
    },
    /// Runs a statement on a schedule: `raftduck schedule tidy --every 1h "DELETE FROM …"`.
    Schedule(StatementOptions),
    /// Runs a program for each job of a queue: `raftduck work emails -- ./send`.
    Work(WorkOptions),
    /// Shows stores, partitions and leaders.
    Status(StatusOptions),
    /// Succeeds if the worker or gateway on this machine serves, as a health check for containers.
    Health(HealthOptions),
    /// Writes one archive for a bug report, without secrets or rows.
    Diagnose(DiagnoseOptions),
    /// Lists the stores.
    Stores(StatusOptions),
    /// Lists the partitions with their replicas.
    Partitions(StatusOptions),
    /// Drains or retires a store, or says whether it is safe to remove.
    #[command(subcommand)]
    Store(StoreCommand),
    /// Splits partitions or changes the replication factor, while the cluster serves. Without options, shows both.
    Resize(ResizeOptions),
    /// Completes an upgrade: from then on, the cluster rejects older releases.
    Finalise(AdminOptions),
    /// Skips a log entry that no store can apply. First shows what it contains.
    PassOver(PassOverOptions),
    /// Recovers from the remaining stores after a majority is lost for good. First shows what it would do.
    Recover(RecoverOptions),
    /// Measures a cluster on this machine beside one plain DuckDB.
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Prints a shell's completions: `raftduck completions bash > /etc/bash_completion.d/raftduck`.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Prints the table of metrics, as docs/reference/metrics.md shows it.
    Metrics,
    /// Prints the table of error codes, as docs/reference/errors.md shows it.
    Errors {
        /// Prints those of the workers' own endpoints, as docs/reference/admin-api.md shows them.
        #[arg(long)]
        admin: bool,
    },
    /// Prints the OpenAPI description of gateways' HTTP, as docs/openapi.json holds it.
    Openapi,
    /// Runs one statement on standard input; gateways start it for what a store may not run.
    #[command(hide = true)]
    QueryProcess,
}

/// The options that `demo` and `dev` share.
#[derive(Args, Clone, Debug)]
pub(crate) struct LocalOptions {
    /// The number of workers. Each row is on three of them.
    #[arg(long, env = "RAFTDUCK_WORKERS", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub workers: u16,
    /// The gateway's port. The workers have the ports after it, PostgreSQL this port plus 100, Flight SQL plus 101.
    #[arg(long, env = "RAFTDUCK_BASE_PORT", default_value_t = 8080, value_parser = clap::value_parser!(u16).range(1..))]
    pub base_port: u16,
    /// The bearer token that clients send.
    #[arg(long, env = "RAFTDUCK_TOKEN", default_value = LOCAL_TOKEN, hide_env_values = true)]
    pub token: String,
    /// Spreads a query over all workers if it reads this much, as on machines of their own [default: never].
    #[arg(long, env = "RAFTDUCK_SPREAD_FROM", value_name = "BYTES")]
    pub spread_from: Option<ByteSize>,
    /// Memory for the queries and rows of all processes together, such as 4GiB; keys and jobs take up to half as much
    /// again [default: half of the machine's].
    #[arg(long, env = "RAFTDUCK_MEMORY", value_name = "BYTES")]
    pub memory: Option<ByteSize>,
}

#[derive(Args, Debug)]
pub(crate) struct DemoOptions {
    /// Ends after the tour; the exit code is 0 only if every result was right.
    #[arg(long)]
    pub once: bool,
    #[command(flatten)]
    pub local: LocalOptions,
}

#[derive(Args, Debug)]
pub(crate) struct DevOptions {
    /// The directory that keeps the cluster [default: raftduck/dev in the user's data directory].
    #[arg(long, env = "RAFTDUCK_DATA", value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Runs every query again, for benchmarks: workers cache no results.
    #[arg(long)]
    pub no_result_cache: bool,
    #[command(flatten)]
    pub local: LocalOptions,
    #[command(flatten)]
    pub locations: locations::LocationOptions,
    #[command(flatten)]
    pub connections: sources::ConnectionOptions,
    #[command(flatten)]
    pub archive: archive::ArchiveOptions,
    #[command(flatten)]
    pub oidc: login::OidcOptions,
}

#[derive(Args, Debug)]
pub(crate) struct BootstrapOptions {
    /// The new cluster's UUID; choose it once and keep it.
    #[arg(long, env = "RAFTDUCK_CLUSTER_UUID", value_name = "UUID")]
    pub cluster_uuid: uuid::Uuid,
    /// The stores' addresses, host:port, separated by commas; the first one does the work.
    #[arg(
        long,
        env = "RAFTDUCK_STORES",
        value_delimiter = ',',
        required = true,
        value_parser = address,
        value_name = "HOST:PORT,…"
    )]
    pub stores: Vec<String>,
    /// A fixed number of partitions. Without it there are 12 at first, which split as the cluster grows.
    #[arg(long, env = "RAFTDUCK_PARTITIONS")]
    pub partitions: Option<u32>,
    /// Copies of each partition.
    #[arg(long, env = "RAFTDUCK_REPLICATION", default_value_t = 3)]
    pub replication: u32,
    /// Does not wait until every partition has a leader.
    #[arg(long)]
    pub no_wait: bool,
    /// How long to wait, in seconds.
    #[arg(long, default_value_t = 60)]
    pub timeout_s: u64,
    #[command(flatten)]
    pub secret: secret::ClusterToken,
}

/// The server to which a client command connects.
#[derive(Args, Clone, Debug)]
// Shown last in help texts. Otherwise the options of `kv` would appear among those of `kv set`.
#[command(next_display_order = 100)]
pub(crate) struct ServerOptions {
    /// A gateway's address.
    #[arg(long, global = true, env = "RAFTDUCK_URL", default_value = "http://127.0.0.1:8080", value_name = "URL")]
    #[arg(alias = "address")]
    pub url: String,
    /// The bearer token [default: that of `raftduck login`, or else that of `raftduck dev`].
    #[arg(long, global = true, env = "RAFTDUCK_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// A file whose first word is the token, such as a gateway's file of tokens.
    #[arg(long, global = true, env = "RAFTDUCK_TOKEN_FILE", value_name = "FILE", conflicts_with = "token")]
    pub token_file: Option<PathBuf>,
}

/// How the cluster is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StatusOutput {
    /// For people.
    Table,
    /// The response of `GET /v1/cluster`, or its part, in one line.
    Json,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct StatusOptions {
    /// Repeats it every second, until Ctrl-C.
    #[arg(long, short)]
    pub watch: bool,
    /// How it is printed.
    #[arg(long, short, value_enum, default_value = "table")]
    pub output: StatusOutput,
    #[command(flatten)]
    pub server: ServerOptions,
}

#[derive(Args, Debug)]
pub(crate) struct DiagnoseOptions {
    /// The archive to write [default: raftduck-diagnose-TIME.tar.gz].
    #[arg(value_name = "FILE")]
    pub path: Option<PathBuf>,
    /// Replaces the file if it exists.
    #[arg(long)]
    pub overwrite: bool,
    /// Seconds after which a part is left out.
    #[arg(long, value_name = "SECONDS", default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=60))]
    pub part_timeout: u64,
    #[command(flatten)]
    pub server: ServerOptions,
}

#[derive(Args, Debug)]
pub(crate) struct HealthOptions {
    /// The path to request. By default it says whether the process serves, and /livez only whether it runs.
    #[arg(default_value = "/health")]
    pub path: String,
    /// The address of a worker or gateway, instead of --host and --port.
    #[arg(long, alias = "address", env = "RAFTDUCK_URL", value_name = "URL")]
    pub url: Option<String>,
    /// The port. If there are several, one has to respond.
    #[arg(long, env = "PORT", value_delimiter = ',', default_values_t = [8080, 8081], conflicts_with = "url")]
    pub port: Vec<u16>,
    /// The address, if it listens on only one.
    #[arg(long, default_value_t = Ipv4Addr::LOCALHOST.into(), conflicts_with = "url")]
    pub host: IpAddr,
}

/// Parses a store's address. Anything else, such as a URL, would be tried in vain for as long as the process runs. An
/// empty variable, or a comma at the end, gives an empty address, see [`without_empty`].
fn address(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(String::new());
    }
    let is_host = |host: &str| match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(host) => host.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && !host.contains([':', '/', ' ']),
    };
    let is_address = text.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok());
    is_address.then(|| text.to_owned()).ok_or("an address is host:port, such as 10.0.0.1:8081")
}

pub(crate) fn without_empty(addresses: &[String]) -> Vec<String> {
    addresses.iter().filter(|address| !address.is_empty()).cloned().collect()
}

/// Reads the command line, the environment and the file. Exits after printing help or an error.
pub(crate) fn parse() -> Cli {
    let args = environment::arguments(std::env::args_os().collect(), |name| std::env::var(name).ok());
    match parse_from(args) {
        Ok(cli) => cli,
        Err(error) => error.exit(),
    }
}

/// Clap's definition of the command line. An empty `PORT` counts as not set, as in [`environment`].
fn command(args: &[OsString]) -> clap::Command {
    let mut command = Cli::command();
    // Only if there is a comment. Otherwise a misspelt flag would be accepted as a statement.
    if args.iter().any(|arg| is_comment(arg)) {
        for (verb, sql) in [("sql", "statement"), ("export", "what"), ("schedule", "sql")] {
            let allow = |arg: clap::Arg| {
                let is_sql = arg.get_id() == sql;
                arg.allow_hyphen_values(is_sql)
            };
            command = command.mut_subcommand(verb, |verb| verb.mut_args(allow));
        }
    }
    if std::env::var_os("PORT").is_some_and(|port| port.is_empty()) {
        command.mut_subcommand("health", |health| health.mut_arg("port", |port| port.env(None::<&'static str>)))
    } else {
        command
    }
}

/// Whether the argument is SQL that begins with a comment, since no flag has white space in its name.
fn is_comment(arg: &OsStr) -> bool {
    let flag = arg.to_str().and_then(|text| text.strip_prefix("--")?.split('=').next());
    flag.is_some_and(|name| name.contains(char::is_whitespace))
}

fn parse_from(args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut command = command(&args);
    if let Some(given) = Given::read(command.clone(), &args) {
        command = given.without_excluded_variables(command, &given.verbs);
        if let Some(file) = given.config() {
            command = file::apply(command, &given, file)
                .map_err(|error| Cli::command().error(clap::error::ErrorKind::InvalidValue, format!("{error:#}")))?;
        }
    }
    let matches = command.try_get_matches_from(args)?;
    Cli::from_arg_matches(&matches)
}

#[cfg(test)]
mod tests;
