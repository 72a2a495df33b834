//! The ConfigMap with the cluster's identity, and the pods' service accounts.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, ServiceAccount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::Builder;
use super::labels::{ADOPTED, ARGO_CD, Component, DEFAULT_RESOURCES, KEEP, RESOURCE_UID, RESTORING};

pub(crate) const UUID_KEY: &str = "cluster-uuid";

/// The ConfigMap is immutable, so that nobody can assign existing volumes to another cluster by mistake.
pub(crate) fn config_map(builder: &Builder) -> ConfigMap {
    let mut annotations = BTreeMap::from([
        (RESOURCE_UID.to_owned(), builder.context.owner.uid.clone()),
        (ADOPTED.to_owned(), builder.context.adopted.to_string()),
        (DEFAULT_RESOURCES.to_owned(), builder.context.default_resources.to_string()),
        (ARGO_CD.to_owned(), KEEP.to_owned()),
    ]);
    annotations.extend(builder.context.is_restoring.then(|| (RESTORING.to_owned(), true.to_string())));
    ConfigMap {
        metadata: ObjectMeta {
            labels: Some(builder.labels_with_uuid(None)),
            annotations: Some(annotations),
            ..builder.unowned_metadata(builder.cluster.name.identity(), None)
        },
        data: Some(BTreeMap::from([(UUID_KEY.to_owned(), builder.context.cluster_uuid.to_string())])),
        immutable: Some(true),
        ..ConfigMap::default()
    }
}

/// The accounts have no token, since no process of a cluster calls the API server.
pub(crate) fn accounts(builder: &Builder) -> [ServiceAccount; 2] {
    [Component::Worker, Component::Control].map(|component| ServiceAccount {
        metadata: ObjectMeta {
            annotations: Some(builder.pod_options(component).account_annotations.clone()).filter(|all| !all.is_empty()),
            ..builder.component_metadata(component)
        },
        automount_service_account_token: Some(false),
        ..ServiceAccount::default()
    })
}
