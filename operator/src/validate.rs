//! Parses a resource into checked types, once. No other code has to check names or ranges again.
//!
//! The API server already refuses most invalid resources by the definition's rules. They are checked again here, since
//! the installed definition may be of another release.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ResourceRequirements, Toleration};
use raftduck_operator_api as api;
use raftduck_operator_api::{AnalyticsCluster, DesiredState, Spread};
use uuid::Uuid;

use crate::names::{ClusterName, InvalidName, Namespace, SecretName};
use crate::quantity::{Bytes, InvalidBytes};

mod backup;
mod parts;
mod pod;

pub use backup::{Backup, Schedule};
pub use pod::PodOptions;

/// The port on which a worker serves other stores, gateways, the operator and metrics.
pub const STORE_PORT: u16 = 8081;

/// A cluster with a valid spec.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    pub name: ClusterName,
    pub namespace: Namespace,
    pub image: Image,
    pub workers: Workers,
    pub control: Control,
    /// The number of partitions, 1 to 4096.
    pub partitions: u16,
    pub auto_split: bool,
    /// Copies of each partition: 1, 3 or 5, and at most the number of workers.
    pub replication_factor: u8,
    pub desired_state: DesiredState,
    /// Whether the operator must not change anything.
    pub paused: bool,
    /// The level that the cluster is to be raised to.
    pub level: Option<u32>,
    pub origin: Origin,
    /// The backup that the cluster begins with, if it is new.
    pub restore: Option<api::Restore>,
    pub locations: Vec<api::Location>,
    pub connections: Vec<api::Connection>,
    pub roles: Vec<api::Role>,
    pub oidc: Option<api::Oidc>,
    pub backup: Option<Backup>,
    pub tokens: Tokens,
    /// Encryption between the cluster's processes.
    pub tls: Option<Tls>,
    pub monitoring: api::Monitoring,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Image {
    pub name: String,
    pub pull: Option<api::PullPolicy>,
    pub pull_secrets: Vec<SecretName>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Workers {
    /// The number of workers, 1 to 64.
    pub replicas: u8,
    pub storage: api::Storage,
    /// The size of each volume, parsed from `storage`.
    pub volume_size: Bytes,
    pub max_volume_size: Option<Bytes>,
    pub resources: ResourceRequirements,
    /// DuckDB's memory. None if it depends on the container's limit.
    pub memory: Option<Bytes>,
    pub threads: Option<u16>,
    pub spill: Option<Bytes>,
    /// The size of the log beyond which an absent worker gets a snapshot instead.
    pub log_size: Option<Bytes>,
    /// The memory for recent changes of keys and jobs.
    pub watch_history: Option<Bytes>,
    /// How long a worker may be unreachable before it is replaced, as text for the worker's flag.
    pub replace_after: Option<String>,
    pub apply_delay_ms: Option<u16>,
    pub placement: Placement,
    /// Whether two workers may share a node.
    pub spread: Spread,
    pub priority_class: Option<String>,
    pub pod: PodOptions,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Placement {
    pub node_selector: BTreeMap<String, String>,
    pub tolerations: Vec<Toleration>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Control {
    /// The number of gateways: 1 to 64, unless an autoscaler has chosen it.
    pub replicas: i32,
    pub is_autoscaled: bool,
    pub resources: ResourceRequirements,
    /// DuckDB's memory. None if it depends on the container's limit.
    pub memory: Option<Bytes>,
    pub busy_wait_ms: Option<u16>,
    pub placement: Placement,
    pub service: api::ClientService,
    pub postgres: bool,
    pub flight_sql: bool,
    pub ingress: Option<api::IngressSpec>,
    /// The Secret with the gateways' certificate. None if clients use plain HTTP.
    pub tls: Option<SecretName>,
    pub exports: Option<api::Exports>,
    pub priority_class: Option<String>,
    pub pod: PodOptions,
}

/// Where a new resource's data comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// From existing volumes, if there are any. Otherwise, the cluster is new.
    ExistingOrNew,
    /// The cluster is new. Existing volumes are an error.
    New,
    /// From the existing volumes of this cluster. If there are none, that is an error.
    Adopt(Uuid),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tokens {
    /// The operator creates the Secret.
    Generated,
    /// The user provides the Secret.
    Provided { secret: SecretName, key: String },
}

/// The certificate for traffic between the cluster's processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    pub secret: SecretName,
    /// Whether connections without TLS are allowed.
    pub optional: bool,
}

/// Why a resource is invalid. Each message says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidResource {
    #[error("the resource has no {0}: apply it to a namespace")]
    NotStored(&'static str),
    #[error("{field}: {source}")]
    Name { field: &'static str, source: InvalidName },
    #[error("{field}: {source}")]
    Amount { field: &'static str, source: InvalidBytes },
    #[error("{field} is {found}: choose a number from {least} to {most}")]
    Range { field: &'static str, found: i32, least: i32, most: i32 },
    #[error("spec.replicationFactor is {found}: choose 1, 3 or 5")]
    ReplicationFactor { found: i32 },
    #[error(
        "spec.replicationFactor is {copies} and spec.workers.replicas is {workers}: \
         there must be a worker for each copy"
    )]
    TooFewWorkers { copies: u8, workers: u8 },
    #[error("{field} is {found:?}: {rule}")]
    Text { field: &'static str, found: String, rule: &'static str },
    #[error("spec.bootstrap names {found} ways to begin: choose one of new, adopt and restore, or leave it out")]
    Bootstrap { found: usize },
    #[error("{field} is reserved for a later release: leave it out")]
    Reserved { field: &'static str },
    #[error("{field}: {why}")]
    Other { field: &'static str, why: String },
}

impl Cluster {
    /// Parses a resource, or returns its first error.
    pub fn read(resource: &AnalyticsCluster) -> Result<Self, InvalidResource> {
        let spec = &resource.spec;
        let name = resource.metadata.name.as_deref().ok_or(InvalidResource::NotStored("name"))?;
        let namespace = resource.metadata.namespace.as_deref().ok_or(InvalidResource::NotStored("namespace"))?;
        let at = |field: &'static str| move |source: InvalidName| InvalidResource::Name { field, source };
        let workers = parts::workers(&spec.workers)?;
        let restore = spec.bootstrap.as_ref().and_then(|bootstrap| bootstrap.restore.as_ref());
        Ok(Self {
            name: ClusterName::new(name).map_err(at("metadata.name"))?,
            namespace: Namespace::new(namespace).map_err(at("metadata.namespace"))?,
            image: parts::image(spec)?,
            control: parts::control(&spec.control)?,
            partitions: parts::in_range("spec.partitions", spec.partitions, 1, 4096)?,
            auto_split: spec.auto_split.unwrap_or(false),
            replication_factor: replication_factor(spec.replication_factor, workers.replicas)?,
            desired_state: spec.desired_state,
            paused: spec.paused,
            level: spec.level.map(|level| parts::in_range("spec.level", level, 1, i32::MAX)).transpose()?,
            origin: parts::origin(spec.bootstrap.as_ref())?,
            restore: restore.map(|restore| backup::restore(restore, &spec.locations)).transpose()?,
            connections: parts::connections(&spec.connections)?,
            roles: parts::roles(&spec.auth)?,
            oidc: spec.auth.oidc.clone(),
            locations: backup::locations(&spec.locations)?,
            backup: spec.backup.as_ref().map(|policy| backup::policy(policy, &spec.locations)).transpose()?,
            tokens: parts::tokens(&spec.auth)?,
            tls: spec.tls.as_ref().map(parts::tls).transpose()?,
            monitoring: parts::monitoring(&spec.monitoring)?,
            workers,
        })
    }

    /// The address of the headless Service, whose name resolves to all workers.
    pub(crate) fn workers_address(&self) -> String {
        format!("{}.{}.svc:{STORE_PORT}", self.name.workers(), self.namespace)
    }

    /// The address of the store in the pod called `pod`, as a subdomain of that Service.
    pub fn store_address(&self, pod: &str) -> String {
        format!("{pod}.{}", self.workers_address())
    }

    pub fn worker_address(&self, ordinal: u8) -> String {
        self.store_address(&self.name.worker(ordinal))
    }

    pub fn ordinal_at(&self, address: &str) -> Option<u8> {
        let pod = address.split('.').next()?;
        let ordinal = self.name.ordinal(pod)?;
        (self.worker_address(ordinal) == address).then_some(ordinal)
    }

    /// The Secret with the clients' tokens, and the key in it.
    pub fn token_secret(&self) -> (SecretName, &str) {
        match &self.tokens {
            Tokens::Generated => (self.name.tokens(), api::TOKENS_KEY),
            Tokens::Provided { secret, key } => (secret.clone(), key),
        }
    }
}

fn replication_factor(found: i32, workers: u8) -> Result<u8, InvalidResource> {
    let copies = u8::try_from(found).ok().filter(|copies| [1, 3, 5].contains(copies));
    let copies = copies.ok_or(InvalidResource::ReplicationFactor { found })?;
    if copies > workers {
        return Err(InvalidResource::TooFewWorkers { copies, workers });
    }
    Ok(copies)
}

#[cfg(test)]
pub mod tests;
