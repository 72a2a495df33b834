//! Places the replicas of a new cluster.

use serde::{Deserialize, Serialize};

/// Which store gets each partition's first replica. The stores that follow it get the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InitialPlacement {
    /// The stores take turns.
    #[default]
    RoundRobin,
    /// Each store gets consecutive partitions. Its share of a query is then one range, which DuckDB plans and scans
    /// faster than several.
    Consecutive,
}

impl InitialPlacement {
    /// The place of that store among all. `index` counts the partitions from 0.
    pub(crate) fn first_store(self, index: usize, partitions: usize, stores: usize) -> usize {
        match self {
            Self::RoundRobin => index % stores,
            Self::Consecutive => index * stores / partitions,
        }
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_partitions_leave_the_stores_even() {
        for (partitions, stores) in [(12, 3), (12, 5), (24, 6), (3, 7), (1, 3), (512, 100)] {
            let mut replicas = vec![0; stores];
            let firsts =
                (0..partitions).map(|index| InitialPlacement::Consecutive.first_store(index, partitions, stores));
            assert!(firsts.clone().is_sorted());
            firsts.for_each(|first| (first..first + 3).for_each(|store| replicas[store % stores] += 1));
            let (least, most) = (replicas.iter().min().unwrap(), replicas.iter().max().unwrap());
            assert!(most - least <= 1, "{partitions} on {stores}: {replicas:?}");
        }
    }
}
