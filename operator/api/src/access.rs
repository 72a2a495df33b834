//! Authentication, monitoring, and the origin of the data.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Restore;
use crate::roles::{Oidc, Role};

/// Authentication of clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Auth {
    /// The Secret with the clients' tokens, one `token role` per line. Gateways read it again when it changes. If
    /// absent, the operator creates one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_secret: Option<SecretKey>,
    /// Users and roles that the operator keeps as they are declared. One that is left out stays as it is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".to_owned()]))]
    pub roles: Vec<Role>,
    /// Single sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oidc: Option<Oidc>,
}

/// A key of a Secret in the cluster's namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SecretKey {
    /// The Secret's name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key.
    #[serde(default = "key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// Where the data of a new resource comes from. Exactly one field must be set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new(
        "(has(self.new) ? 1 : 0) + (has(self.adopt) ? 1 : 0) + (has(self.restore) ? 1 : 0) + \
         (has(self.recover) ? 1 : 0) == 1"
    )
        .message("bootstrap takes exactly one of new, adopt, restore and recover"),
    validation = Rule::new("!has(self.recover)")
        .message("recover is reserved: this release makes a new cluster, adopts one's volumes, or restores a backup")
)]
pub struct Bootstrap {
    /// The cluster is new. Existing volumes are an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<NewCluster>,
    /// Adopts the volumes that an earlier cluster of this name left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopt: Option<Adopt>,
    /// A new cluster begins with a backup. If volumes exist, their cluster continues instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// Reserved: the volumes that remain after a majority was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recover: Option<Reserved>,
}

/// A new cluster. There are no settings yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewCluster {}

/// A cluster whose volumes exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Adopt {
    /// Its UUID, as its claims' label `raftduck.io/cluster-uuid` says.
    #[schemars(regex(pattern = "^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$"))]
    pub cluster_uuid: String,
}

/// A field that a later release will support. It is refused until then.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reserved {}

/// Scraping of metrics by Prometheus.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Monitoring {
    /// Whether the operator creates a PodMonitor.
    #[serde(default)]
    pub pod_monitor: PodMonitoring,
    /// The PodMonitor's labels, by which Prometheus finds it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The namespace whose pods may scrape metrics. If absent, none may, where network policies are enforced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub scraper_namespace: Option<String>,
}

/// Whether the operator creates a PodMonitor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PodMonitoring {
    /// If the Kubernetes cluster has that kind.
    #[default]
    WhereKnown,
    /// Never.
    Never,
}

/// The default key in the Secret with the clients' tokens.
pub const TOKENS_KEY: &str = "tokens";

fn key() -> String {
    TOKENS_KEY.to_owned()
}
