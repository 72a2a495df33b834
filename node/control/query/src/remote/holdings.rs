//! The partitions that each store may answer for, while a query looks for stores that do.

use std::collections::BTreeSet;

use raftduck_cluster::view::ClusterView;
use raftduck_model::{PartitionId, StoreId};
use raftduck_sql::StorePartitions;
use raftduck_wire::proto::store::Role;

/// The partitions of the connected stores, in the order in which the stores are to be asked.
pub struct Holdings {
    /// Without the partitions for which a store is, or was, behind others.
    preferred: Vec<StorePartitions>,
    /// All partitions that no store has refused. This only shrinks, so the attempts come to an end.
    all: Vec<StorePartitions>,
}

impl Holdings {
    /// Reads the partitions from the view. `turn` selects the store to begin with.
    pub fn of(view: &ClusterView, turn: usize) -> Self {
        let newborn = view.meta.open_split().map(|split| split.child);
        let mut all: Vec<StorePartitions> = view
            .stores
            .iter()
            .filter(|(_, status)| status.connected)
            .map(|(store, status)| {
                let votes = |partition: PartitionId| {
                    // A store that has not reported its groups yet may have all replicas that the partition map assigns
                    // to it. If not, it refuses.
                    status.groups.is_empty()
                        || newborn == Some(partition)
                        || status.groups.get(&partition.group()).is_some_and(|group| group.role != Role::Learner)
                };
                let partitions = view.meta.all_partitions();
                let held = partitions.filter(|p| p.replicas.iter().any(|r| r.store == *store) && votes(p.id));
                StorePartitions { store: *store, partitions: held.map(|partition| partition.id).collect() }
            })
            .collect();
        let first = turn.checked_rem(all.len()).unwrap_or(0);
        all.rotate_left(first);
        Self { preferred: without_late(&all, view), all }
    }

    pub fn list(&self) -> &[StorePartitions] {
        &self.preferred
    }

    /// Notes that the store was behind others with the partition. It is asked for the partition again only if no other
    /// store can answer.
    pub(crate) fn pass_over(&mut self, store: StoreId, partition: PartitionId) {
        take(&mut self.preferred, store, &[partition]);
    }

    /// Notes that the store cannot answer for these partitions, or for any if none are given.
    pub(crate) fn refuse(&mut self, store: StoreId, partitions: &[PartitionId]) {
        take(&mut self.preferred, store, partitions);
        take(&mut self.all, store, partitions);
        if held(&self.preferred) != held(&self.all) {
            self.preferred.clone_from(&self.all);
        }
    }
}

/// Leaves out replicas for which a read would have to wait: those of slow stores, and those that know no leader. These
/// may really have none, or may still be applying their logs after a start. If this holds for all replicas of a
/// partition, they stay.
fn without_late(all: &[StorePartitions], view: &ClusterView) -> Vec<StorePartitions> {
    let mut preferred = all.to_vec();
    for holding in &mut preferred {
        let Some(status) = view.stores.get(&holding.store) else { continue };
        let is_late = |id: &PartitionId| status.groups.get(&id.group()).is_some_and(|group| group.leader.is_none());
        let is_slow = view.is_slow(holding.store);
        holding.partitions.retain(|partition| !is_slow && !is_late(partition));
    }
    if preferred != all {
        let others = held(&preferred);
        for (holding, whole) in preferred.iter_mut().zip(all) {
            holding.partitions.extend(whole.partitions.difference(&others));
        }
    }
    preferred
}

/// Removes these partitions from the store, or all if it has none of them. So each refusal leaves less to ask.
fn take(from: &mut [StorePartitions], store: StoreId, partitions: &[PartitionId]) {
    for holding in from.iter_mut().filter(|holding| holding.store == store) {
        let before = holding.partitions.len();
        let refused: BTreeSet<PartitionId> = partitions.iter().copied().collect();
        holding.partitions.retain(|partition| !refused.contains(partition));
        if holding.partitions.len() == before {
            holding.partitions.clear();
        }
    }
}

fn held(by: &[StorePartitions]) -> BTreeSet<PartitionId> {
    by.iter().flat_map(|holding| &holding.partitions).copied().collect()
}

#[cfg(test)]
mod tests {
    use raftduck_cluster::testkit::store;
    use raftduck_cluster::view::GroupView;
    use raftduck_model::meta::Meta;
    use raftduck_model::{GroupId, ReplicaId, TableId};
    use raftduck_sql::{Columns, Plan, StatementInfo};

    use super::*;
    use crate::testkit;

    fn plan(holdings: &Holdings, meta: &Meta) -> (Vec<StoreId>, Vec<u32>) {
        let mut facts = StatementInfo::default();
        facts.tables.insert(TableId(1), Columns::All);
        match raftduck_sql::plan(&facts, meta, holdings.list()) {
            Ok(Plan::Local { store, missing, .. }) => (vec![store], missing.iter().map(|p| p.0).collect()),
            _ => (Vec::new(), Vec::new()),
        }
    }

    #[test]
    fn stores_are_asked_in_turn() {
        let view = testkit::view(&[]);
        let firsts: Vec<StoreId> = (0..4).map(|turn| Holdings::of(&view, turn).list()[0].store).collect();
        assert_eq!(firsts, [store(1), store(2), store(3), store(1)]);
        assert!(Holdings::of(&ClusterView::default(), 7).list().is_empty());
    }

    #[test]
    fn a_store_that_refuses_a_partition_is_skipped_until_all_stores_have_refused_it() {
        let view = testkit::view(&[]);
        let mut holdings = Holdings::of(&view, 0);
        assert_eq!(plan(&holdings, &view.meta), (vec![store(1)], vec![]));
        holdings.refuse(store(1), &[PartitionId(2)]);
        assert_eq!(plan(&holdings, &view.meta), (vec![store(2)], vec![]));
        holdings.refuse(store(2), &[PartitionId(2)]);
        holdings.refuse(store(3), &[PartitionId(2)]);
        assert_eq!(plan(&holdings, &view.meta), (vec![store(1)], vec![2]));
    }

    #[test]
    fn stores_that_were_only_behind_are_asked_again_before_a_partition_is_missing() {
        let view = testkit::view(&[]);
        let mut holdings = Holdings::of(&view, 0);
        holdings.pass_over(store(1), PartitionId(2));
        holdings.pass_over(store(2), PartitionId(2));
        assert_eq!(plan(&holdings, &view.meta), (vec![store(3)], vec![]));
        holdings.refuse(store(3), &[]);
        assert_eq!(plan(&holdings, &view.meta), (vec![store(1)], vec![]));
    }

    #[test]
    fn a_disconnected_store_holds_nothing_and_every_refusal_shrinks_the_holdings() {
        let view = testkit::view(&[]);
        let mut holdings = Holdings::of(&view, 0);
        holdings.refuse(store(1), &[]);
        assert!(holdings.list()[0].partitions.is_empty());
        holdings.refuse(store(2), &[PartitionId(99)]);
        assert!(
            holdings.list()[1].partitions.is_empty(),
            "refusing a partition that it does not have removes all of its partitions"
        );
    }

    #[test]
    fn a_replica_without_a_known_leader_is_read_only_if_no_replica_of_its_partition_knows_one() {
        let mut view = testkit::view(&[]);
        let status = GroupView { role: Role::Follower, ..GroupView::default() };
        let mut first = |late: &[u128]| {
            for number in 1..=3 {
                let says = |group| {
                    let leader = (group != 2 || !late.contains(&number)).then_some(ReplicaId(1));
                    (GroupId(group), GroupView { leader, ..status })
                };
                view.stores.get_mut(&store(number)).unwrap().groups = (1..=3).map(says).collect();
            }
            plan(&Holdings::of(&view, 0), &view.meta)
        };
        assert_eq!(first(&[]), (vec![store(1)], vec![]));
        assert_eq!(first(&[1]), (vec![store(2)], vec![]));
        assert_eq!(first(&[1, 2, 3]), (vec![store(1)], vec![]));
    }

    #[test]
    fn a_slow_store_is_asked_only_if_all_are_slow() {
        let mut view = testkit::view(&[]);
        for (slow, asked) in [(&[1][..], 2), (&[1, 2], 3), (&[1, 2, 3], 1)] {
            view.stores.get_mut(&store(3)).unwrap().slow = slow.iter().copied().map(store).collect();
            assert_eq!(plan(&Holdings::of(&view, 0), &view.meta), (vec![store(asked)], vec![]));
        }
    }

    #[test]
    fn a_disconnected_store_is_not_asked() {
        let view = testkit::view(&[1]);
        assert_eq!(plan(&Holdings::of(&view, 0), &view.meta), (vec![store(2)], vec![]));
    }
}
