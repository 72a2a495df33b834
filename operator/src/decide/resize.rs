//! Brings the number of partitions and the replication factor to those of the spec, as far as that is possible.

use raftduck_model::Feature;
use raftduck_model::meta::{Meta, PartitionTarget};
use raftduck_wire::http::ResizeRequest;

use super::{Decision, ManualAction, Step};
use crate::observe::Observed;
use crate::validate::Cluster;

/// The cluster with those of its settings that cannot become the spec's, and a problem to report for each.
pub(crate) fn keep_fixed_settings(spec: &Cluster, meta: &Meta) -> (Cluster, Vec<ManualAction>) {
    let (mut cluster, mut manual_actions, can_resize) = (spec.clone(), Vec::new(), meta.has(Feature::Resize));
    let mut report = |field: &str, wanted: u16, kept: u16| {
        let why = if can_resize {
            "partitions do not merge".to_owned()
        } else {
            format!("a change needs spec.level {}", Feature::Resize.level())
        };
        let message =
            format!("spec.{field} is {wanted}, but the cluster keeps {kept}, since {why}: set {field}: {kept}");
        manual_actions.push(("SpecConflictsWithCluster", message));
    };
    if let Ok(kept @ 1..) = u16::try_from(meta.partitions.len() + usize::from(meta.growth.is_cutting))
        && (spec.partitions < kept && !spec.auto_split || spec.partitions > kept && !can_resize)
    {
        report("partitions", spec.partitions, kept);
        cluster.partitions = kept;
    }
    // Older clusters did not record the replication factor, so it is 0.
    if let Ok(kept @ 1..) = u8::try_from(meta.replication)
        && kept != spec.replication_factor
        && !can_resize
    {
        report("replicationFactor", spec.replication_factor.into(), kept.into());
        cluster.replication_factor = kept;
        // Each copy needs a worker of its own.
        cluster.workers.replicas = cluster.workers.replicas.max(kept);
    }
    (cluster, manual_actions)
}

pub(super) fn decide(cluster: &Cluster, observed: &Observed, decision: &mut Decision) {
    let Some(meta) = observed.stores.meta.as_ref().filter(|meta| meta.has(Feature::Resize)) else { return };
    let is_automatic = meta.growth.max_bytes.is_some();
    let (count, wanted) = (u32::from(cluster.partitions), meta.wanted_partitions());
    let partitions = if cluster.auto_split && count <= wanted {
        (!is_automatic).then_some(PartitionTarget::AUTO)
    } else {
        (is_automatic || count != wanted).then_some(PartitionTarget::Count(count))
    };
    let copies = u32::from(cluster.replication_factor);
    let lacks_workers = copies > meta.replication && copies as usize > meta.staying_stores();
    if lacks_workers {
        decision.waits.push(format!("the replication factor becomes {copies} once as many workers have joined"));
    }
    let request =
        ResizeRequest { partitions, replication: (copies != meta.replication && !lacks_workers).then_some(copies) };
    if request != ResizeRequest::default() {
        // A drain may be possible only with fewer copies.
        decision.before.insert(0, Step::Resize(request));
    }
    let without_room = observed.stores.identities.iter().filter(|(_, identity)| identity.lacks_room_to_split);
    let without_room = without_room.map(|(ordinal, _)| cluster.name.worker(*ordinal).to_string());
    decision.waits.extend(meta.resize_progress(&Vec::from_iter(without_room)));
}
