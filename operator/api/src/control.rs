//! The gateways that take rows and SQL, and how clients reach them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Toleration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::PodOptions;
use crate::schema::{Resources, tolerations};
use crate::workers::BYTES;

/// The gateways that take rows and SQL.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Control {
    /// The number of gateways.
    #[serde(default = "replicas")]
    #[schemars(range(min = 1, max = 64))]
    pub replicas: i32,
    /// Leaves the number of gateways to an autoscaler of their Deployment. They only start with that of replicas.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub autoscaled: bool,
    /// CPUs and memory of each gateway.
    #[serde(default)]
    pub resources: Resources,
    /// DuckDB's memory in each gateway, such as 1Gi. If absent, a quarter of the memory limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = BYTES))]
    pub memory: Option<String>,
    /// How long new rows wait while workers have no room for them, before their request gets 429. If absent, 10 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 100, max = 30_000))]
    pub busy_wait_milliseconds: Option<i32>,
    /// The Service through which clients reach the gateways.
    #[serde(default)]
    pub service: ClientService,
    /// Serves PostgreSQL's protocol on port 5432 of the Service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub postgres: bool,
    /// Serves Arrow Flight SQL on port 32010 of the Service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub flight_sql: bool,
    /// The Ingress for clients outside the Kubernetes cluster. If absent, there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ingress: Option<IngressSpec>,
    /// Encryption of clients' connections to the gateways. If absent, clients use plain HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// The volume to which scheduled queries export rows. If absent, such exports fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exports: Option<Exports>,
    /// Labels of the nodes that gateways may run on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Taints of nodes that gateways tolerate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "tolerations")]
    pub tolerations: Vec<Toleration>,
    /// The priority class of the gateways' pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,
    /// Additions to the gateways' pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodOptions>,
}

impl Default for Control {
    fn default() -> Self {
        Self {
            replicas: replicas(),
            autoscaled: false,
            resources: Resources::default(),
            memory: None,
            busy_wait_milliseconds: None,
            service: ClientService::default(),
            postgres: false,
            flight_sql: false,
            ingress: None,
            tls: None,
            exports: None,
            node_selector: BTreeMap::new(),
            tolerations: Vec::new(),
            priority_class_name: None,
            pod: None,
        }
    }
}

/// The Service that clients use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientService {
    /// The Service's type.
    #[serde(default, rename = "type")]
    pub kind: ServiceType,
    /// The Service's annotations, such as a load balancer's settings.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// From where a Service can be reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServiceType {
    /// From within the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// On a port of every node.
    NodePort,
    /// Through a load balancer.
    LoadBalancer,
}

/// The Ingress for the gateways.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct IngressSpec {
    /// The host name that clients use.
    #[schemars(length(min = 1, max = 253))]
    pub host: String,
    /// Which paths reach the gateways, unchanged: all of them, or only those below /v1.
    #[serde(default = "path")]
    #[schemars(regex(pattern = "^/"))]
    pub path: String,
    /// The Ingress class. If absent, the Kubernetes cluster's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
    /// The Secret with the host's certificate. If absent, clients use plain HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_secret_name: Option<String>,
    /// Its annotations. Many controllers cap a request's body below control's 64 MiB unless told otherwise here.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// The certificate of the gateways.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// A Secret of the type kubernetes.io/tls in the cluster's namespace. Gateways read it again when it changes.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
}

/// A volume for files that all gateways write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Exports {
    /// A PersistentVolumeClaim of the cluster's namespace that all gateways can mount at once (ReadWriteMany).
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
    /// The directory of the volume that the gateways use. If absent, all of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub sub_path: Option<String>,
}

fn replicas() -> i32 {
    2
}

fn path() -> String {
    "/".to_owned()
}
