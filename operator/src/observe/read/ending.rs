//! Pods that should have ended, and still exist.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use crate::observe::DOWN_AFTER;

/// Whether the pod should have ended a while ago. Kubernetes sets the time of deletion to when the grace period ends.
pub(crate) fn is_overdue(pod: &Pod) -> bool {
    let due = pod.metadata.deletion_timestamp.as_ref();
    let late = due.and_then(|due| Duration::try_from(Timestamp::now().duration_since(due.0)).ok());
    late.is_some_and(|late| late >= DOWN_AFTER)
}

/// Why a pod that should have ended still exists. Until it is gone, Kubernetes does not start a worker in its place.
pub(crate) fn held_back(pod: &Pod) -> Option<String> {
    if !is_overdue(pod) {
        return None;
    }
    if !pod.finalizers().is_empty() {
        let finalizers = pod.finalizers().join(", ");
        return Some(format!("its pod was deleted, and stays until its finalizers are removed: {finalizers}"));
    }
    let node = pod.spec.as_ref()?.node_name.as_deref()?;
    Some(format!(
        "its pod was deleted, and node {node} does not confirm that it has ended: bring that node back; if it is \
         switched off, `kubectl taint node {node} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute` lets the \
         worker start elsewhere"
    ))
}
