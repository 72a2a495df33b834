//! Access to one cluster's objects in Kubernetes, and the errors that need no report.

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::Api;
use kube::{Client, Resource};
use raftduck_operator_api::AnalyticsCluster;

use crate::validate::Cluster;

pub(crate) const FIELD_MANAGER: &str = "raftduck-operator";

/// Access to one cluster's objects in Kubernetes.
pub(crate) struct Kubernetes<'a> {
    pub client: &'a Client,
    pub cluster: &'a Cluster,
    /// The reference to the resource that the cluster's objects have as their owner.
    pub owner: &'a OwnerReference,
}

impl Kubernetes<'_> {
    pub(crate) fn api<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.cluster.namespace.to_string())
    }

    /// Whether the resource still exists and is not being deleted. This is checked before any object gets it as an
    /// owner, since Kubernetes deletes objects whose owner is gone. A user may have deleted the resource during this
    /// reconcile, and kept the objects it owned.
    pub(crate) async fn may_own(&self) -> kube::Result<bool> {
        let found = self.api::<AnalyticsCluster>().get_metadata_opt(self.cluster.name.as_str()).await?;
        Ok(found.is_some_and(|resource| {
            resource.metadata.uid.as_ref() == Some(&self.owner.uid) && resource.metadata.deletion_timestamp.is_none()
        }))
    }
}

/// Whether the object was deleted or changed meanwhile. The next reconcile reads it again.
pub(crate) fn is_gone_or_changed(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if matches!(status.code, 404 | 409))
}

/// Treats a change as done if its object was deleted or changed meanwhile.
pub(crate) fn ignore_gone_or_changed<T>(answer: kube::Result<T>) -> kube::Result<()> {
    match answer {
        Err(error) if !is_gone_or_changed(&error) => Err(error),
        _ => Ok(()),
    }
}

/// Whether the error says that the namespace is being deleted, so that nothing can be created there.
pub(crate) fn is_namespace_terminating(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    status.details.iter().flat_map(|details| &details.causes).any(|cause| cause.reason == "NamespaceTerminating")
}
