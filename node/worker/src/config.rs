//! The worker's configuration.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use raftduck_consensus::Timing;
use raftduck_engine::Compaction;
use raftduck_objects::Locations;
use raftduck_wire::credential::Credential;

/// A worker's options. Whoever reads them from the command line has validated them.
#[derive(Clone, Debug)]
pub struct WorkerConfig {
    /// The volume's folder. Everything that this store keeps is below it.
    pub data: PathBuf,
    /// The address on which gRPC, probes, metrics and the admin API are served.
    pub listen: SocketAddr,
    /// The address at which other processes reach `listen`: `host:port`, with a DNS name rather than an IP address.
    pub advertise: String,
    /// Stores of the cluster, each as `host:port`. If the volume is empty, this store asks them to add it to the
    /// cluster.
    pub join: Vec<String>,
    /// The zone that this store reports for itself. None if the operator reports it, or if zones are not used.
    pub zone: Option<String>,
    /// After a store has been silent for this long, its replicas are recreated on other stores.
    pub replace_after: Duration,
    /// The secret that every call between the cluster's processes carries.
    pub credential: Credential,
    /// DuckDB's memory limit, in bytes. The log's cache and requests in flight need memory beyond it.
    pub memory_bytes: u64,
    /// How far that limit may rise while queries need more, and the machine has it free.
    pub max_memory_bytes: u64,
    /// The number of threads that run DuckDB's queries.
    pub threads: usize,
    /// The most bytes that DuckDB may spill to the volume. A tenth of the volume is the limit in any case.
    pub spill_bytes: u64,
    /// The log's size, in bytes, from which it keeps no more entries for replicas that are away. These get a snapshot
    /// when they return.
    pub log_bytes: u64,
    /// How long committed rows wait so that they are applied together with later ones. They do not wait if a read needs
    /// them.
    pub apply_delay: Duration,
    /// Nor do they wait once their log entries have this many bytes together.
    pub apply_bytes: usize,
    pub compaction: Compaction,
    /// Memory for the latest changes of keys and jobs, in bytes. Clients that watch keys or jobs read the changes from
    /// there.
    pub history_bytes: usize,
    /// How long these changes are kept at most.
    pub history_age: Duration,
    /// Memory for the cache of small query results, in bytes. A result is valid until a row of its tables changes.
    pub answer_bytes: usize,
    /// Where tables may move their old rows.
    pub locations: Locations,
    /// The most bytes of the volume that cache moved rows. None stands for a tenth.
    pub cache_bytes: Option<u64>,
    /// Raft's heartbeat and election timeouts.
    pub timing: Timing,
    /// The name by which this process calls itself in its health response.
    pub name: String,
    /// Additional HTTP routes that are served at `listen`.
    pub extra_routes: axum::Router,
    /// The newest level that this release knows: [`raftduck_model::meta::LEVEL`], or a lower one to rehearse an
    /// upgrade.
    pub level: u32,
}
