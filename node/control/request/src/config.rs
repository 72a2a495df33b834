//! A gateway's configuration and limits.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use raftduck_auth::oidc::OidcConfig;
use raftduck_model::limits;
use raftduck_objects::Locations;
use raftduck_wire::credential::Credential;

#[derive(Clone, Debug)]
pub struct ControlConfig {
    /// Where to listen for clients.
    pub listen: SocketAddr,
    /// Where to listen for PostgreSQL clients.
    pub postgres_listen: Option<SocketAddr>,
    /// Where to listen for Flight SQL clients.
    pub flight_listen: Option<SocketAddr>,
    /// The certificate with which clients are served. Without it, connections are not encrypted.
    pub tls: Option<TlsFiles>,
    /// Where to serve `/metrics` without a token, for scrapers inside the cluster.
    pub metrics_listen: Option<SocketAddr>,
    /// Addresses of some of the stores, `host:port`. The gateway learns the others from them.
    pub stores: Vec<String>,
    /// A token of the role `admin`.
    pub token: Option<String>,
    /// A file of tokens, see `caller::auth`. It is read again when it changes. Without a file and without `token`,
    /// every client has all rights.
    pub tokens_file: Option<PathBuf>,
    pub oidc: Option<OidcConfig>,
    /// States that the missing tokens are intended, so that every client has all rights.
    pub open: bool,
    /// This process's name in answers.
    pub name: String,
    /// The secret that the cluster's stores and gateways share.
    pub credential: Credential,
    /// The memory limit in bytes of statements that run in this process: those that combine rows of several stores, and
    /// those that no store may run.
    pub memory_bytes: u64,
    /// The most that one of them may take, if the machine has it free.
    pub max_memory_bytes: u64,
    /// The number of threads for such statements.
    pub threads: usize,
    /// Where such statements may write what exceeds their memory. Without it, they fail.
    pub spill: Option<SpillConfig>,
    pub limits: Limits,
    /// Origins whose web pages may call this process, such as `https://example.com`. `*` allows all.
    pub cors_origins: Vec<String>,
    /// The folder for the results of queries that run as jobs. Without it, there are no exports.
    pub exports: Option<PathBuf>,
    /// The buckets and directories for backups and `COPY`.
    pub locations: Locations,
    pub connections: ConnectionSettings,
    pub archive: Option<ArchiveConfig>,
    /// The newest level that this release knows: [`raftduck_model::meta::LEVEL`], except when an upgrade is rehearsed.
    pub level: u32,
}

/// The continuous archive.
#[derive(Clone, Debug)]
pub struct ArchiveConfig {
    /// What [`Locations::resolve`] takes.
    pub target: String,
    /// The time between two restore points.
    pub interval: Duration,
    /// How far back the cluster can be restored.
    pub retention: Duration,
}

/// Disk space for statements that exceed their memory.
#[derive(Clone, Debug)]
pub struct SpillConfig {
    /// An existing folder. The gateway creates its own folder in it.
    pub folder: PathBuf,
    /// How many bytes all statements together may write. A tenth of the volume is the limit in any case.
    pub bytes: u64,
}

/// The limits of requests. [`Default`] has the documented values; tests use smaller ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// All request bodies and their rows in memory at the same time, in bytes. Further requests are told to retry
    /// later.
    pub bodies_bytes: usize,
    /// Open connections. Further ones wait to be accepted.
    pub connections: usize,
    /// The longest time of a write, from the last byte of its request to its response.
    pub append_time: Duration,
    /// How long a request's new rows wait while stores have room for none of them. The request is then refused as busy.
    pub busy_wait: Duration,
    /// The default of the setting of this name.
    pub postgres_semantics: bool,
    /// How long open requests may continue after the process was told to stop.
    pub drain_time: Duration,
    /// The size in bytes from which on stores exchange the rows of a table, if that lets them run a query. They send
    /// this process all rows of smaller ones.
    pub min_exchange_bytes: u64,
    /// The size in bytes of the columns that a query reads, from which on it is spread over all replicas. The default
    /// depends on whether the workers have machines of their own.
    pub min_spread_bytes: Option<u64>,
    /// The size in bytes of the columns that the query of a write reads, from which on workers may write its rows. With 0,
    /// they do so even if the gateway would have them at once.
    pub min_delegated_bytes: u64,
    /// The number of rows from which on a DELETE names spans of log entries. It lists fewer.
    pub min_span_rows: u64,
    /// How long a dropped table can be brought back.
    pub keep_dropped: Duration,
    /// How long a file of moved rows stays after the last partition has named it.
    pub keep_dead_files: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            // The largest body and its rows. The rows take about as much as the body, and as much again while they
            // grow.
            bodies_bytes: 3 * limits::INFLATED_BODY_BYTES,
            connections: 1_536,
            append_time: Duration::from_secs(30),
            // About as long as a store takes to apply the half of its limit that one partition may have.
            busy_wait: Duration::from_secs(10),
            postgres_semantics: false,
            // Longer than a write takes. Kubernetes ends a gateway's pod after 60 s, of which its preStop hook takes 5.
            drain_time: Duration::from_secs(50),
            // An exchange starts a process on each store, which takes as long as sending a few MiB.
            min_exchange_bytes: 32 << 20,
            min_spread_bytes: None,
            min_delegated_bytes: 8 << 20,
            min_span_rows: 1 << 17,
            keep_dropped: Duration::from_secs(60 * 60),
            keep_dead_files: Duration::from_secs(24 * 60 * 60),
        }
    }
}

/// The files of a certificate, in PEM format. They are read again when they change.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The certificate, followed by those of its issuers.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_that_ends_answers_the_writes_under_way() {
        let limits = Limits::default();
        assert!(limits.drain_time > limits.append_time);
    }
}

/// The servers that sources may read, as `NAME=URL` with blanks in between.
#[derive(Clone, Default)]
pub struct ConnectionSettings(pub String);

/// Hides the passwords.
impl std::fmt::Debug for ConnectionSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ConnectionSettings").finish_non_exhaustive()
    }
}
