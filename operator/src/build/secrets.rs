//! Secrets with random content, which are created once and never changed.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftduck_operator_api::{ClaimPolicy, TOKENS_KEY};

use super::labels::{ARGO_CD, Component, KEEP};
use super::{BuildContext, Builder, CREDENTIAL};
use crate::validate::Cluster;

/// The roles of the generated tokens, which are also their keys in the Secret.
const ROLES: [&str; 3] = ["admin", "write", "read"];

/// The credential that the cluster's processes share.
pub fn credential(cluster: &Cluster, context: &BuildContext, random: String) -> Secret {
    let builder = Builder { cluster, context };
    Secret {
        metadata: builder.owned_metadata(cluster.name.credential().to_string(), None),
        data: Some(BTreeMap::from([(CREDENTIAL.to_owned(), ByteString(random.into_bytes()))])),
        ..Secret::default()
    }
}

/// One token for each role: all in the file that gateways read, and each under its own key for whoever mounts it.
pub fn tokens(cluster: &Cluster, context: &BuildContext, mut random: impl FnMut() -> String) -> Secret {
    let mut data = BTreeMap::new();
    let mut file = String::new();
    for role in ROLES {
        let token = random();
        file.push_str(&format!("{token} {role}\n"));
        data.insert(role.to_owned(), ByteString(token.into_bytes()));
    }
    data.insert(TOKENS_KEY.to_owned(), ByteString(file.into_bytes()));
    for_clients(cluster, context, cluster.name.tokens().to_string(), data)
}

/// What an application needs to connect as a declared user.
pub fn user(cluster: &Cluster, context: &BuildContext, name: &str, user: &str, password: String) -> Secret {
    let host = format!("{}.{}.svc", cluster.name.client(), cluster.namespace);
    let uri = format!("postgresql://{user}:{password}@{host}:{}/raftduck", super::protocols::POSTGRES.port);
    let all = [
        ("username", user.to_owned()),
        ("password", password),
        ("host", host),
        ("url", super::endpoint(cluster)),
        ("uri", uri),
    ];
    for_clients(
        cluster,
        context,
        name.to_owned(),
        all.map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes()))).into(),
    )
}

fn for_clients(cluster: &Cluster, context: &BuildContext, name: String, data: BTreeMap<String, ByteString>) -> Secret {
    let (builder, part) = (Builder { cluster, context }, Some(Component::Control));
    Secret {
        // It must stay valid when the resource is deleted and applied again.
        metadata: match cluster.workers.storage.when_deleted {
            ClaimPolicy::Retain => ObjectMeta {
                annotations: Some(BTreeMap::from([(ARGO_CD.to_owned(), KEEP.to_owned())])),
                ..builder.unowned_metadata(name, part)
            },
            ClaimPolicy::Delete => builder.owned_metadata(name, part),
        },
        data: Some(data),
        ..Secret::default()
    }
}
