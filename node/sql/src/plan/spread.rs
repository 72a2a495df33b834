//! Divides the partitions of a large query among all stores that have replicas of them.

use std::collections::{BTreeSet, VecDeque};

use raftduck_model::{PartitionId, StoreId};

use super::StorePartitions;

/// Assigns each partition to one store, so that the busiest store has as few as possible. None if no store has one of
/// them. If the partition `everywhere` is among them, every chosen store reads it.
///
/// Earlier stores of `holdings` get the lower partitions.
pub fn spread(
    partitions: &BTreeSet<PartitionId>,
    everywhere: Option<PartitionId>,
    holdings: &[StorePartitions],
) -> Option<Vec<(StoreId, Vec<PartitionId>)>> {
    let everywhere = everywhere.filter(|partition| partitions.contains(partition));
    let stores = holdings.iter().filter(|store| everywhere.is_none_or(|it| store.partitions.contains(&it)));
    let mut shares: Vec<Share<'_>> = stores.map(|held| Share { held, assigned: BTreeSet::new() }).collect();
    let divided: Vec<PartitionId> = partitions.iter().copied().filter(|it| Some(*it) != everywhere).collect();
    let mut most = divided.len().div_ceil(shares.len().max(1));
    for partition in divided {
        if assign(&mut shares, partition, most).is_none() {
            most += 1;
            assign(&mut shares, partition, most)?;
        }
    }
    shares.retain(|share| !share.assigned.is_empty());
    let read = |share: Share<'_>| (share.held.store, share.assigned.into_iter().chain(everywhere).collect());
    (!shares.is_empty()).then(|| shares.into_iter().map(read).collect())
}

struct Share<'a> {
    held: &'a StorePartitions,
    assigned: BTreeSet<PartitionId>,
}

/// Assigns a partition without giving any store more than `most`. Full stores pass others of theirs on, along the
/// shortest augmenting path of a bipartite matching.
fn assign(shares: &mut [Share<'_>], partition: PartitionId, most: usize) -> Option<()> {
    // For each store that was reached: the partition that it would take, and from which store.
    let mut takes: Vec<Option<(PartitionId, Option<usize>)>> = vec![None; shares.len()];
    let mut offers = VecDeque::from([(partition, None)]);
    let mut taker = 'search: loop {
        let offer @ (offered, _) = offers.pop_front()?;
        for (place, (share, taken)) in shares.iter().zip(&mut takes).enumerate() {
            if taken.is_none() && share.held.partitions.contains(&offered) {
                *taken = Some(offer);
                if share.assigned.len() < most {
                    break 'search place;
                }
                offers.extend(share.assigned.iter().map(|own| (*own, Some(place))));
            }
        }
    };
    loop {
        let (taken, giver) = (*takes.get(taker)?)?;
        shares.get_mut(taker)?.assigned.insert(taken);
        let Some(giver) = giver else { return Some(()) };
        shares.get_mut(giver)?.assigned.remove(&taken);
        taker = giver;
    }
}
