//! Distributes the partitions' leaders evenly over the stores.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::ids::{GroupId, ReplicaId, StoreId};
use crate::meta::{Meta, Partition};

/// The largest number of transfers that one call returns. Each stops its group's writes for about 13 ms (measured),
/// which is not noticeable if there are only a few at a time.
pub(crate) const MAX_TRANSFERS: usize = 4;

/// The leader of a group, as reported by its store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupLeader {
    /// The store whose replica leads.
    pub store: StoreId,
    /// Whether the leader has applied the entries of all earlier terms and accepts writes. Leaders that do not yet are
    /// not moved.
    pub ready: bool,
}

/// A transfer of a group's leadership to another replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Transfer {
    pub group: GroupId,
    /// The store that leads the group now.
    pub from: StoreId,
    /// The replica that should lead the group.
    pub to_replica: ReplicaId,
}

/// Returns transfers that distribute the partitions' leaders more evenly over the stores in `alive`: as evenly as the
/// locations of the replicas allow. If every store has all partitions, the numbers of leaders differ by at most one. If
/// the distribution is already even, there are no transfers, even if other replicas are preferred. If a leader has to
/// move, its partition's first replica is preferred.
///
/// Leaders on stores outside `alive`, or without a replica of the partition, count as unknown: their groups are about
/// to elect new ones. The meta group is neither moved nor counted.
///
/// Leaders of groups whose replicas are changing are not moved, except off stores in `leaving`. If the leader itself is
/// to be removed, the code that carries out the change moves it.
///
/// Stores in `leaving`, such as draining ones, should have no leaders. These are moved first, each to the replica whose
/// store has the fewest leaders, if there is one on a store that is alive and not leaving.
///
/// This is the search for cost-reducing paths of Harvey, Ladner, Lovász and Tamir, "Semi-matchings for bipartite graphs
/// and load balancing" (2003). A distribution is as even as possible when no chain of transfers leads from a store to
/// one with at least two leaders fewer. A chain is returned from its end, so that each completed transfer shortens the
/// rest of the chain.
pub fn spread_leaders(
    meta: &Meta,
    leaders: &BTreeMap<GroupId, GroupLeader>,
    alive: &BTreeSet<StoreId>,
    leaving: &BTreeSet<StoreId>,
) -> Vec<Transfer> {
    let stay = alive - leaving;
    let mut spread = LeaderDistribution::new(meta, leaders, &stay);
    let mut transfers = spread.move_off(leaders, &(alive & leaving));
    while transfers.len() < MAX_TRANSFERS {
        let Some(chain) = spread.chain() else { break };
        for step in chain {
            // A group whose leader already moves in this round has to wait for the next one. Its leader is not yet on
            // the store from which the rest of the chain would move it.
            if transfers.len() == MAX_TRANSFERS || transfers.iter().any(|done| done.group == step.group) {
                return transfers;
            }
            spread.apply(&step);
            transfers.push(Transfer { group: step.group, from: step.from, to_replica: step.to_replica });
        }
    }
    transfers
}

/// One transfer of a chain.
#[derive(Clone, Copy)]
struct Step {
    group: GroupId,
    from: StoreId,
    to: StoreId,
    to_replica: ReplicaId,
}

struct LeaderDistribution<'a> {
    meta: &'a Meta,
    /// The leaders of partitions, if they are known, on a replica of the partition, and on a store that stays.
    leaders: BTreeMap<GroupId, GroupLeader>,
    /// The number of leaders on each store that stays and has a replica of a partition.
    loads: BTreeMap<StoreId, usize>,
}

impl<'a> LeaderDistribution<'a> {
    fn new(meta: &'a Meta, leaders: &BTreeMap<GroupId, GroupLeader>, stay: &BTreeSet<StoreId>) -> Self {
        let mut spread = LeaderDistribution { meta, leaders: BTreeMap::new(), loads: BTreeMap::new() };
        for partition in meta.all_partitions() {
            let group = partition.id.group();
            for replica in partition.replicas.iter().filter(|replica| stay.contains(&replica.store)) {
                let load = spread.loads.entry(replica.store).or_default();
                if let Some(leader) = leaders.get(&group).filter(|leader| leader.store == replica.store) {
                    *load += 1;
                    spread.leaders.insert(group, *leader);
                }
            }
        }
        spread
    }

    /// Moves the leaders off these stores. Their new locations count for all further transfers.
    fn move_off(&mut self, leaders: &BTreeMap<GroupId, GroupLeader>, stores: &BTreeSet<StoreId>) -> Vec<Transfer> {
        let mut transfers = Vec::new();
        for partition in self.meta.all_partitions() {
            let group = partition.id.group();
            let from = leaders.get(&group).filter(|leader| leader.ready && stores.contains(&leader.store));
            let Some(from) = from.map(|leader| leader.store) else { continue };
            let leader = partition.replicas.iter().find(|replica| replica.store == from).map(|replica| replica.id);
            let goes = partition.change.and_then(|change| change.remove);
            if transfers.len() == MAX_TRANSFERS || leader.is_none() || leader == goes {
                continue;
            }
            let able = partition.replicas.iter();
            let able = able.filter(|replica| self.loads.contains_key(&replica.store) && Some(replica.id) != goes);
            let best = able.min_by_key(|replica| (self.load(replica.store), rank(partition, from, replica.store)));
            if let Some(to) = best {
                transfers.push(Transfer { group, from, to_replica: to.id });
                *self.loads.entry(to.store).or_default() += 1;
            }
        }
        transfers
    }

    fn load(&self, store: StoreId) -> usize {
        self.loads.get(&store).copied().unwrap_or_default()
    }

    fn apply(&mut self, step: &Step) {
        if let Some(leader) = self.leaders.get_mut(&step.group) {
            leader.store = step.to;
        }
        *self.loads.entry(step.from).or_default() -= 1;
        *self.loads.entry(step.to).or_default() += 1;
    }

    /// Finds a shortest chain of transfers from a store to one with at least two leaders fewer, beginning with the most
    /// loaded stores. Returns its last transfer first.
    fn chain(&self) -> Option<Vec<Step>> {
        let mut starts: Vec<StoreId> = self.loads.keys().copied().collect();
        starts.sort_by_key(|store| std::cmp::Reverse(self.load(*store)));
        let mut reached = BTreeMap::new();
        starts.into_iter().find_map(|start| self.chain_from(start, &mut reached))
    }

    /// Looks only at stores that were not `reached` from an earlier start. That one had at least as many leaders, and
    /// no chain led from them to a store with fewer.
    fn chain_from(&self, start: StoreId, reached: &mut BTreeMap<StoreId, Option<Step>>) -> Option<Vec<Step>> {
        if reached.contains_key(&start) {
            return None;
        }
        reached.insert(start, None);
        let mut queue = VecDeque::from([start]);
        while let Some(store) = queue.pop_front() {
            for step in self.steps_from(store) {
                if reached.contains_key(&step.to) {
                    continue;
                }
                reached.insert(step.to, Some(step));
                if self.load(step.to) + 2 <= self.load(start) {
                    return Some(trace_back(reached, step.to));
                }
                queue.push_back(step.to);
            }
        }
        None
    }

    /// Returns one transfer to each store that could take over a leader from `store`, the least loaded store first. Of
    /// several partitions, the one is chosen that is best led there.
    fn steps_from(&self, store: StoreId) -> Vec<Step> {
        let mut best: BTreeMap<StoreId, (u8, Step)> = BTreeMap::new();
        for partition in self.meta.all_partitions() {
            let group = partition.id.group();
            if partition.change.is_some() || self.leaders.get(&group) != Some(&GroupLeader { store, ready: true }) {
                continue;
            }
            for replica in partition.replicas.iter().filter(|replica| replica.store != store) {
                if !self.loads.contains_key(&replica.store) {
                    continue;
                }
                let rank = rank(partition, store, replica.store);
                let step = Step { group, from: store, to: replica.store, to_replica: replica.id };
                match best.get(&replica.store) {
                    Some((found, _)) if *found <= rank => {}
                    _ => drop(best.insert(replica.store, (rank, step))),
                }
            }
        }
        let mut steps: Vec<(u8, Step)> = best.into_values().collect();
        steps.sort_by_key(|(rank, step)| (self.load(step.to), *rank));
        steps.into_iter().map(|(_, step)| step).collect()
    }
}

/// Rates a move of a partition's leader. The lowest value is best. Moves to the partition's first replica are
/// preferred, and moves away from it are avoided.
fn rank(partition: &Partition, from: StoreId, to: StoreId) -> u8 {
    match partition.replicas.first().map(|replica| replica.store) {
        Some(first) if first == to => 0,
        Some(first) if first == from => 2,
        _ => 1,
    }
}

fn trace_back(reached: &BTreeMap<StoreId, Option<Step>>, end: StoreId) -> Vec<Step> {
    std::iter::successors(reached.get(&end).copied().flatten(), |step| reached.get(&step.from).copied().flatten())
        .collect()
}

#[cfg(test)]
mod tests;
