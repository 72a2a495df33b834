//! Builds a cluster's Kubernetes objects. Pure functions that cannot fail.
//!
//! The number of worker pods and the allowed evictions are decided elsewhere, and are only inserted here. Secrets are
//! built separately ([`secrets`]), since their random content is created only once.

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{ConfigMap, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::Resource;
use kube::core::{ApiResource, DynamicObject};
use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

use crate::names::Namespace;
use crate::validate::Cluster;

pub mod labels;
pub mod secrets;
pub mod template;

pub use control::endpoint;
pub(crate) use identity::UUID_KEY;
pub use monitor::kind as pod_monitor_kind;
pub(crate) use pod::{CLUSTER_TLS, CREDENTIAL, HTTP_PORT};

mod access;
mod connections;
mod control;
mod identity;
mod locations;
mod monitor;
mod oidc;
mod options;
mod pod;
mod protocols;
mod resources;
mod workers;

/// Everything that the objects depend on besides the spec.
#[derive(Clone, Debug, PartialEq)]
pub struct BuildContext {
    pub cluster_uuid: Uuid,
    /// Whether the cluster's volumes existed before its identity was recorded.
    pub adopted: bool,
    /// Whether the cluster was created with default requests and memory limits.
    pub default_resources: bool,
    /// The reference to the resource that the cluster's objects have as their owner.
    pub owner: OwnerReference,
    /// The operator's namespace. Its pods must be able to connect to the workers.
    pub operator_namespace: Namespace,
    /// The revision of the pods' template; see [`template`].
    pub template: i32,
    /// The current number of worker pods. It differs from the spec while the size changes.
    pub worker_pods: u8,
    pub evictions: Evictions,
    /// Whether pods run that were made without the certificate for traffic between processes. Until all have it, no
    /// process may require TLS.
    pub lacks_tls: bool,
    /// Whether the cluster is new, and does not have all of its backup yet.
    pub is_restoring: bool,
}

/// Which workers can be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evictions {
    /// One ready worker, and all unready ones.
    OneReady,
    /// Only unready workers, because copies are missing or another worker is being restarted.
    OnlyUnready,
    /// None, not even unready ones, because a volume would be deleted with its pod.
    Never,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Objects {
    /// Contains the cluster's UUID. It has no owner, because it must outlive the resource, like the volumes.
    pub identity: ConfigMap,
    /// The service accounts of workers and gateways, without permissions.
    pub accounts: [ServiceAccount; 2],
    /// Gives each worker a host name.
    pub workers_service: Service,
    pub stateful_set: StatefulSet,
    pub deployment: Deployment,
    pub client_service: Service,
    pub ingress: Option<Ingress>,
    /// How many workers and gateways can be evicted at the same time.
    pub budgets: [PodDisruptionBudget; 2],
    /// Who can connect to workers, and who to gateways.
    pub policies: [NetworkPolicy; 2],
    /// For Prometheus Operator. Only applied if Kubernetes knows this kind.
    pub pod_monitor: Option<DynamicObject>,
}

/// An object as JSON, with its kind.
pub type ApiObject = (ApiResource, Value);

impl Objects {
    /// All objects except the identity and the PodMonitor, in the order in which they are needed.
    pub(crate) fn to_api_objects(&self) -> serde_json::Result<Vec<ApiObject>> {
        let access = self.accounts.iter().map(to_api_object).chain(self.policies.iter().map(to_api_object));
        let services = [to_api_object(&self.workers_service), to_api_object(&self.client_service)];
        let processes = [to_api_object(&self.stateful_set), to_api_object(&self.deployment)];
        let sent = access.chain(self.budgets.iter().map(to_api_object)).chain(services).chain(processes);
        sent.chain(self.ingress.iter().map(to_api_object)).collect()
    }
}

/// Converts an object of a built-in kind to JSON.
pub(crate) fn to_api_object<K: Resource<DynamicType = ()> + Serialize>(object: &K) -> serde_json::Result<ApiObject> {
    Ok((ApiResource::erase::<K>(&()), serde_json::to_value(object)?))
}

pub fn objects(cluster: &Cluster, context: &BuildContext) -> Objects {
    let builder = Builder { cluster, context };
    Objects {
        identity: identity::config_map(&builder),
        accounts: identity::accounts(&builder),
        workers_service: workers::service(&builder),
        stateful_set: workers::stateful_set(&builder),
        deployment: control::deployment(&builder),
        client_service: control::service(&builder),
        ingress: control::ingress(&builder),
        budgets: access::budgets(&builder),
        policies: access::policies(&builder),
        pod_monitor: monitor::pod_monitor(&builder),
    }
}

/// The input for building the objects.
struct Builder<'a> {
    cluster: &'a Cluster,
    context: &'a BuildContext,
}

#[cfg(test)]
mod tests;
