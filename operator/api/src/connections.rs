//! Servers that sources read.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// A PostgreSQL database or a Kafka cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.url) || has(self.secretName)").message("a connection needs url or secretName"))]
pub struct Connection {
    /// The name by which CREATE SOURCE refers to it.
    #[schemars(length(max = 40), regex(pattern = "^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// `postgres://user@host/database` or `kafka://user@host:9092`, with options, and without a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4096), regex(pattern = r"^(postgres|postgresql|kafka)://([^:@\s]+@)?[^@\s]+$"))]
    pub url: Option<String>,
    /// A Secret with the key `password`, or, if there is no url, with the whole URL in the key `uri`. Gateways read it again
    /// whenever they connect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// A Secret whose ca.crt has the authority of the server's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_secret_name: Option<String>,
    /// A Secret whose tls.crt and tls.key identify the gateways to the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_secret_name: Option<String>,
}
