//! The PodMonitor for Prometheus Operator.

use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use raftduck_operator_api::PodMonitoring;
use serde_json::json;

use super::Builder;
use super::labels::selector;
use super::pod::{METRICS, STORE};

/// The kind PodMonitor, which many Kubernetes clusters do not have.
pub fn kind() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("monitoring.coreos.com", "v1", "PodMonitor"))
}

/// Scrapes workers and gateways, each on the port that it has.
pub(crate) fn pod_monitor(builder: &Builder) -> Option<DynamicObject> {
    if builder.cluster.monitoring.pod_monitor == PodMonitoring::Never {
        return None;
    }
    let mut metadata = builder.owned_metadata(builder.cluster.name.pod_monitor(), None);
    // Our own labels come last, since the operator needs them to recognise the object.
    let mut labels = builder.cluster.monitoring.labels.clone();
    labels.extend(builder.labels(None));
    metadata.labels = Some(labels);
    let spec = json!({"spec": {
        "selector": {"matchLabels": selector(&builder.cluster.name, None)},
        "podMetricsEndpoints": [{"port": STORE}, {"port": METRICS}],
        "podTargetLabels": ["app.kubernetes.io/name", "app.kubernetes.io/instance", "app.kubernetes.io/component"],
    }});
    Some(DynamicObject { metadata, ..DynamicObject::new("", &kind()).data(spec) })
}
