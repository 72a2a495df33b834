//! Conflicts between the spec and the existing cluster.
//!
//! The API server refuses to change immutable fields, but a user can delete the resource and apply it again with other
//! values. The cluster then keeps its settings, and its status reports the conflict.

use raftduck_model::meta::Meta;

use super::ManualAction;
use crate::validate::Cluster;

/// The cluster with the settings that were fixed at its creation, and a problem to report for each that differs from
/// the spec.
pub(crate) fn keep_fixed_settings(spec: &Cluster, meta: &Meta) -> (Cluster, Vec<ManualAction>) {
    let mut cluster = spec.clone();
    let mut manual_actions = Vec::new();
    let again = |field: &str, found: u32, now: u32| {
        let name = &spec.name;
        let message = format!(
            "spec.{field} is {found}, but the cluster was created with {now}, which cannot be changed: it keeps \
             {now}. Delete the resource without its pods and volumes (kubectl delete --cascade=orphan \
             analyticscluster/{name}), then apply it with {field}: {now}"
        );
        ("SpecConflictsWithCluster", message)
    };
    if let Ok(made) = u16::try_from(meta.partitions.len())
        && made > 0
        && made != spec.partitions
    {
        manual_actions.push(again("partitions", spec.partitions.into(), made.into()));
        cluster.partitions = made;
    }
    // Older clusters did not record the replication factor, so it is 0.
    if let Ok(made) = u8::try_from(meta.replication)
        && made > 0
        && made != spec.replication_factor
    {
        manual_actions.push(again("replicationFactor", spec.replication_factor.into(), made.into()));
        cluster.replication_factor = made;
        // Each copy needs a worker of its own.
        cluster.workers.replicas = cluster.workers.replicas.max(made);
    }
    (cluster, manual_actions)
}
