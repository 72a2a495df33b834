//! The cluster's state as this gateway knows it, in the types of the HTTP API.

use raftduck_model::placement::count_groups_on;
use raftduck_model::{GroupId, StoreId};
use raftduck_wire::http::{ChangeStatus, ClusterAnswer, PartitionStatus, ReplicaStatus, StoreStatus};
use raftduck_wire::proto::store::Role;

use super::{ClusterView, Leader};

/// The number of partitions that have a leader which accepts writes.
pub fn partitions_with_leader(view: &ClusterView) -> usize {
    view.meta.all_partitions().filter(|partition| leader(view, partition.id.group()).is_some()).count()
}

/// Whether the meta group and all partitions have such a leader.
pub fn has_all_leaders(view: &ClusterView) -> bool {
    view.meta.groups().all(|group| leader(view, group).is_some())
}

/// The group's leader, if it reports that it accepts writes and a majority of the group's voters is connected.
///
/// Without a majority, [`ClusterView::leader`] may still return a leader: followers keep naming a leader that is down,
/// and a leader that lost its followers still considers itself the leader.
fn leader(view: &ClusterView, group: GroupId) -> Option<Leader> {
    let (voters, _) = view.meta.group(group)?;
    let answers = voters.iter().filter(|voter| {
        let store = view.stores.get(&voter.store).filter(|store| store.connected);
        // A voter that has stopped for good reports itself as a learner.
        store.and_then(|store| store.groups.get(&group)).is_some_and(|said| said.role != Role::Learner)
    });
    let has_quorum = 2 * answers.count() > voters.len();
    view.leader(group).filter(|leader| leader.ready && has_quorum)
}

/// Whether the store reports that its volume is too full for new rows.
pub fn is_nearly_full(view: &ClusterView, store: StoreId) -> bool {
    view.stores.get(&store).is_some_and(|store| store.connected && store.tight)
}

/// The answer to `GET /v1/cluster`.
pub fn cluster(view: &ClusterView) -> ClusterAnswer {
    let leads = |store| {
        let led = view.leaders.iter().filter(|(group, leader)| **group != GroupId::META && leader.store == store);
        led.count() as u32
    };
    let stores = view.meta.stores.iter().map(|(id, info)| StoreStatus {
        id: id.to_string(),
        address: info.address.clone(),
        connected: view.stores.get(id).is_some_and(|store| store.connected),
        leads: leads(*id),
        groups: count_groups_on(&view.meta, *id) as u32,
        draining: view.meta.draining.contains(id),
        level: info.level,
        nearly_full: is_nearly_full(view, *id),
    });
    let lacks_room = |id| view.stores.get(id).is_some_and(|store| store.connected && store.lacks_room_to_split);
    let without_room = view.meta.stores.iter().filter(|(id, _)| lacks_room(*id)).map(|(_, info)| info.address.clone());
    ClusterAnswer {
        archive: None,
        resizing: view.meta.resize_progress(&Vec::from_iter(without_room)),
        file_errors: raftduck_wire::follow::errors(),
        cluster: view.meta.cluster.map(|cluster| cluster.to_string()),
        level: view.meta.level,
        epoch: view.meta.epoch.0,
        catalog_version: view.meta.catalog_version,
        stores: stores.collect(),
        meta: group(view, GroupId::META),
        partitions: view.meta.groups().skip(1).map(|id| group(view, id)).collect(),
    }
}

fn group(view: &ClusterView, id: GroupId) -> PartitionStatus {
    let (voters, change) = view.meta.group(id).unwrap_or_default();
    let replicas = voters.iter().copied().chain(change.and_then(|change| change.add)).map(|replica| {
        let store = view.stores.get(&replica.store).filter(|store| store.connected);
        let said = store.and_then(|store| store.groups.get(&id));
        ReplicaStatus {
            id: replica.id.0,
            store: replica.store.to_string(),
            role: said.map_or("unknown", |said| name(said.role)).to_owned(),
            applied: said.map(|said| said.applied),
            copied_bytes: said.and_then(|said| said.copied_bytes),
        }
    });
    PartitionStatus {
        id: id.0,
        term: view.leader(id).map_or(0, |leader| leader.term),
        leader: leader(view, id).map(|leader| leader.store.to_string()),
        replicas: replicas.collect(),
        change: change.map(|change| ChangeStatus {
            add: change.add.map(|replica| replica.store.to_string()),
            remove: voters.iter().find(|voter| Some(voter.id) == change.remove).map(|voter| voter.store.to_string()),
            cancelled: change.cancelled,
        }),
    }
}

pub fn name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;
    use crate::testkit::seen;

    #[test]
    fn a_partition_without_a_majority_has_no_leader_whatever_its_replicas_report() {
        let (leads, follows, stopped) = (Some(Role::Leader), Some(Role::Follower), Some(Role::Learner));
        for (roles, is_led) in [
            ([leads, follows, follows], true),
            ([leads, follows, None], true),
            ([leads, None, None], false),
            ([leads, stopped, stopped], false),
            ([None, follows, None], false),
            ([None, follows, follows], false),
        ] {
            let view = seen(roles);
            assert_eq!(cluster(&view).partitions[0].leader.is_some(), is_led, "{roles:?}");
            let metrics = Metrics::new().unwrap().text(&view, 0).unwrap();
            let counted = format!("\nraftduck_partitions_without_leader {}\n", u8::from(!is_led));
            assert!(metrics.contains(&counted), "{roles:?}: {metrics}");
        }
    }
}
