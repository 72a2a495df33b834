//! Which pods can be evicted, and who can connect to which pods.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::labels::{Component, NAMESPACE_NAME, OPERATOR, matching};
use super::pod::{HTTP_PORT, METRICS_PORT, TCP};
use super::{Builder, Evictions, protocols};
use crate::names::Namespace;
use crate::validate::STORE_PORT;

/// Pods that are not ready can always be evicted. Otherwise, draining a node would wait for them forever.
const EVICT_UNREADY: &str = "AlwaysAllow";
/// If no ready pod may be evicted, this policy also protects the unready ones.
const KEEP_UNREADY: &str = "IfHealthyBudget";

/// Allows the eviction of one worker, or none while copies are missing, and of one gateway.
pub(crate) fn budgets(builder: &Builder) -> [PodDisruptionBudget; 2] {
    let (workers, unready) = match builder.context.evictions {
        Evictions::OneReady => (1, EVICT_UNREADY),
        Evictions::OnlyUnready => (0, EVICT_UNREADY),
        Evictions::Never => (0, KEEP_UNREADY),
    };
    [budget(builder, Component::Worker, workers, unready), budget(builder, Component::Control, 1, EVICT_UNREADY)]
}

fn budget(builder: &Builder, component: Component, pods: i32, unready: &str) -> PodDisruptionBudget {
    PodDisruptionBudget {
        metadata: builder.component_metadata(component),
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: Some(IntOrString::Int(pods)),
            selector: Some(builder.pod_selector(Some(component))),
            unhealthy_pod_eviction_policy: Some(unready.to_owned()),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: None,
    }
}

/// Only the cluster, the operator and scrapers can connect to workers. All clients can connect to gateways. Outgoing
/// connections are not restricted.
pub(crate) fn policies(builder: &Builder) -> [NetworkPolicy; 2] {
    let scrapers = || builder.cluster.monitoring.scraper_namespace.as_deref().map(pods_of);
    let cluster = NetworkPolicyPeer { pod_selector: Some(builder.pod_selector(None)), ..NetworkPolicyPeer::default() };
    let mut allowed_peers = vec![cluster, operator(&builder.context.operator_namespace)];
    allowed_peers.extend(scrapers());
    let mut to_control = vec![allow(HTTP_PORT, None)];
    to_control.extend(protocols::enabled(&builder.cluster.control).map(|protocol| allow(protocol.port, None)));
    to_control.extend(scrapers().map(|scrapers| allow(METRICS_PORT, Some(vec![scrapers]))));
    let to_workers = vec![allow(STORE_PORT, Some(allowed_peers))];
    [policy(builder, Component::Worker, to_workers), policy(builder, Component::Control, to_control)]
}

fn policy(builder: &Builder, component: Component, ingress: Vec<NetworkPolicyIngressRule>) -> NetworkPolicy {
    NetworkPolicy {
        metadata: builder.component_metadata(component),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(builder.pod_selector(Some(component))),
            policy_types: Some(vec!["Ingress".to_owned()]),
            ingress: Some(ingress),
            egress: None,
        }),
    }
}

/// Allows connections from these peers, or from everywhere if `from` is None.
fn allow(port: u16, from: Option<Vec<NetworkPolicyPeer>>) -> NetworkPolicyIngressRule {
    let port = NetworkPolicyPort {
        port: Some(IntOrString::Int(i32::from(port))),
        protocol: Some(TCP.to_owned()),
        ..NetworkPolicyPort::default()
    };
    NetworkPolicyIngressRule { from, ports: Some(vec![port]) }
}

fn operator(namespace: &Namespace) -> NetworkPolicyPeer {
    let labels = BTreeMap::from([("app.kubernetes.io/name".to_owned(), OPERATOR.to_owned())]);
    NetworkPolicyPeer { pod_selector: Some(matching(labels)), ..pods_of(&namespace.to_string()) }
}

fn pods_of(namespace: &str) -> NetworkPolicyPeer {
    let labels = BTreeMap::from([(NAMESPACE_NAME.to_owned(), namespace.to_owned())]);
    NetworkPolicyPeer { namespace_selector: Some(matching(labels)), ..NetworkPolicyPeer::default() }
}
