mod golden;
mod options;
mod traits;

use raftduck_operator_api::AnalyticsCluster;

use super::*;

const MINIMAL: &str = include_str!("golden/minimal.yaml");
const FULL: &str = include_str!("golden/full.yaml");

/// Parses a resource in YAML, and returns its cluster with everything else needed to build it.
fn read(text: &str) -> (Cluster, BuildContext) {
    let mut resource: AnalyticsCluster = serde_yaml::from_str(text).unwrap();
    resource.metadata.uid = Some("7d5f8f3c-0000-4000-8000-000000000001".into());
    let cluster = Cluster::read(&resource).unwrap();
    let context = BuildContext {
        adopted: false,
        default_resources: false,
        template: template::NEWEST,
        cluster_uuid: "01890a5d-ac96-774b-bcce-b302099a8057".parse().unwrap(),
        owner: resource.controller_owner_ref(&()).unwrap(),
        operator_namespace: Namespace::new("raftduck-system").unwrap(),
        worker_pods: cluster.workers.replicas,
        evictions: Evictions::OneReady,
        lacks_tls: false,
        is_restoring: false,
    };
    (cluster, context)
}

/// All objects, the identity first.
fn values(o: &Objects) -> Vec<Value> {
    let mut all = vec![serde_json::to_value(&o.identity)];
    all.extend(o.accounts.iter().map(serde_json::to_value));
    all.push(serde_json::to_value(&o.workers_service));
    all.push(serde_json::to_value(&o.stateful_set));
    all.push(serde_json::to_value(&o.deployment));
    all.push(serde_json::to_value(&o.client_service));
    all.extend(o.ingress.iter().map(serde_json::to_value));
    all.extend(o.budgets.iter().map(serde_json::to_value));
    all.extend(o.policies.iter().map(serde_json::to_value));
    all.extend(o.pod_monitor.iter().map(serde_json::to_value));
    all.into_iter().map(Result::unwrap).collect()
}
