//! The program `raftduck-operator`: runs the operator, or prints the definition of its resource.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use axum::http::header::{HeaderValue, USER_AGENT};
use clap::{Parser, Subcommand, ValueEnum};
use kube::{Client, Config};
use raftduck_operator::check::check;
use raftduck_operator::metrics::DEFINITIONS;
use raftduck_operator::names::Namespace;
use raftduck_operator::run::{Settings, run};
use raftduck_operator_api as api;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

/// How long the API server may take to send anything on a connection: a little longer than a watch lasts.
const API_READ_TIMEOUT: Duration = Duration::from_secs(295);

/// Raftduck's Kubernetes operator.
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Prints the CustomResourceDefinition as YAML: what `crds/` holds.
    Crd {
        /// That of AnalyticsBackup, instead of AnalyticsCluster.
        #[arg(long)]
        backups: bool,
    },
    /// Prints the table of the operator's metrics, as docs/reference/metrics.md shows it.
    Metrics,
    /// Checks the definition, the permissions, and that an operator holds the lease.
    Check(Check),
    /// Runs the operator, in a pod or, for trying it out, beside a kubeconfig.
    Run(Box<Run>),
}

#[derive(clap::Args)]
struct Check {
    /// The namespace the operator runs in.
    #[arg(long, env = "POD_NAMESPACE", default_value = "default")]
    namespace: String,
    /// The namespaces to watch; by default, all.
    #[arg(long, env = "WATCH_NAMESPACES", value_delimiter = ',')]
    watch_namespaces: Vec<String>,
}

#[derive(clap::Args)]
struct Run {
    /// The namespace it runs in: its lease is there.
    #[arg(long, env = "POD_NAMESPACE", default_value = "default")]
    namespace: String,
    /// Its name among several operators.
    #[arg(long, env = "POD_NAME", default_value = "raftduck-operator")]
    name: String,
    /// The namespaces to watch; by default, all.
    #[arg(long, env = "WATCH_NAMESPACES", value_delimiter = ',')]
    watch_namespaces: Vec<String>,
    /// Where probes and metrics are served.
    #[arg(long, env = "LISTEN", default_value = "0.0.0.0:8080")]
    listen: SocketAddr,
    /// What is logged, such as info or raftduck_operator=debug.
    #[arg(long, env = "LOG", default_value = "info")]
    log: EnvFilter,
    /// How it is logged.
    #[arg(long, env = "LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
}

#[derive(Clone, Copy, ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

fn main() -> anyhow::Result<()> {
    match Cli::parse().command {
        Command::Crd { backups } => print!("{}", definition(backups)?),
        Command::Metrics => print!("{}", raftduck_wire::metric::markdown(DEFINITIONS)),
        Command::Check(arguments) => run_check(arguments)?,
        Command::Run(arguments) => run_operator(*arguments)?,
    }
    Ok(())
}

fn namespace(name: &String) -> anyhow::Result<Namespace> {
    Namespace::new(name).with_context(|| format!("the namespace {name:?}"))
}

fn namespaces(names: &[String]) -> anyhow::Result<Vec<Namespace>> {
    names.iter().filter(|name| !name.is_empty()).map(namespace).collect()
}

#[tokio::main(worker_threads = 2)]
async fn run_check(arguments: Check) -> anyhow::Result<()> {
    let client = client().await?;
    let watched = namespaces(&arguments.watch_namespaces)?;
    println!("{}", check(client, &namespace(&arguments.namespace)?, &watched).await?);
    Ok(())
}

async fn client() -> anyhow::Result<Client> {
    let mut config = Config::infer().await.context("finding Kubernetes: run in a pod, or set KUBECONFIG")?;
    // The API server's audit log and metrics identify the operator by this name.
    let agent = HeaderValue::from_static(concat!("raftduck-operator/", env!("CARGO_PKG_VERSION")));
    config.headers.push((USER_AGENT, agent));
    Ok(Client::try_from(with_read_timeout(config, API_READ_TIMEOUT))?)
}

/// Sets the time after which a request without a response fails. Otherwise, a lost response, for example from a failing
/// load balancer, would block a reconcile forever, and the cluster would never be reconciled again.
fn with_read_timeout(mut config: Config, timeout: Duration) -> Config {
    config.read_timeout = Some(timeout);
    // The time counts from the request, not from the connection's previous use.
    config.reset_reader_on_write = true;
    config
}

// A thread for each CPU of a large node would not fit the pod's memory.
#[tokio::main(worker_threads = 2)]
async fn run_operator(arguments: Run) -> anyhow::Result<()> {
    let log = tracing_subscriber::fmt().with_env_filter(arguments.log).with_writer(std::io::stderr);
    match arguments.log_format {
        LogFormat::Text => log.init(),
        LogFormat::Json => log.json().with_span_list(false).init(),
    }
    let settings = Settings {
        namespace: namespace(&arguments.namespace)?,
        watched: namespaces(&arguments.watch_namespaces)?,
        identity: arguments.name,
        listen: arguments.listen,
    };
    let client = client().await?;
    let (mut term, mut int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let stop = async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = int.recv() => {}
        }
    };
    run(client, settings, stop).await
}

fn definition(of_backups: bool) -> anyhow::Result<String> {
    let definition = if of_backups { api::backup_definition() } else { api::definition() };
    Ok(serde_yaml::to_string(&definition)?)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn an_api_server_that_takes_a_request_and_never_answers_is_given_up() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut config = Config::new(format!("http://{}", silent.local_addr().unwrap()).parse().unwrap());
        // Do not load this machine's certificates, since it may have none.
        config.root_cert = Some(Vec::new());
        let client = Client::try_from(with_read_timeout(config, Duration::from_millis(10))).unwrap();
        assert!(client.apiserver_version().await.is_err());
    }

    #[test]
    fn the_committed_definition_is_the_codes() {
        // Cargo runs tests in the folder of their package.
        for (file, of_backups) in [("analyticsclusters.yaml", false), ("analyticsbackups.yaml", true)] {
            for committed in [format!("../crds/{file}"), format!("../charts/raftduck/files/{file}")] {
                let text = std::fs::read_to_string(&committed).unwrap();
                assert_eq!(text, definition(of_backups).unwrap(), "{committed} is old: run charts/render");
            }
        }
    }
}
