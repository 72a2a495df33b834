//! Changes of the number of partitions and of the replication factor.
//!
//! Splits happen in the order of [`Partitioning`]. Stores prepare those that are wanted by themselves. A cut begins here, which
//! freezes the parent's voters, is made in the parent's log, and ends here with the child on the same stores.

use serde::{Deserialize, Serialize};

use super::{Meta, MetaError, MetaReply, Partition, PartitionState, Replica};
use crate::feature::Feature;
use crate::ids::{GroupId, LogIndex, PartitionId, ReplicaId};
use crate::limits;
use crate::partitioning::{Partitioning, Split};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Growth {
    /// How many splits there should be, including those that are done.
    pub wanted: u32,
    /// Set if partitions split by themselves: beyond this size, or if there are too few for the stores.
    pub max_bytes: Option<u64>,
    /// Whether the next split's parent has to log its cut.
    pub is_cutting: bool,
    pub done: Vec<SplitRecord>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SplitRecord {
    /// The cut's entry in the parent's log.
    pub cut: LogIndex,
    /// The child's first voters. Each gets its state from the parent's replica on its store.
    pub heirs: Vec<Replica>,
}

impl SplitRecord {
    /// Whether a replica of any group was added after the cut.
    pub fn precedes(&self, replica: ReplicaId) -> bool {
        self.heirs.iter().all(|heir| heir.id < replica)
    }
}

/// How many partitions a cluster should have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartitionTarget {
    Count(u32),
    /// See [`Growth::max_bytes`].
    Auto {
        max_bytes: u64,
    },
}

impl PartitionTarget {
    pub const AUTO: Self = Self::Auto { max_bytes: 16 << 30 };
    /// Each table takes some blocks however few rows it has, so smaller partitions might split without end.
    pub const MIN_BYTES: u64 = 16 << 20;
}

impl Meta {
    /// None before the bootstrap.
    pub fn partitioning(&self) -> Option<Partitioning> {
        Some(Partitioning { buckets: self.bucket_count()?, splits: self.splits() })
    }

    /// See [`Partitioning::splits`].
    pub fn splits(&self) -> u32 {
        self.growth.done.len() as u32
    }

    /// See [`Partitioning::generation`].
    pub fn generation(&self, partition: PartitionId) -> u32 {
        self.partitioning().map_or(0, |map| map.generation(partition))
    }

    /// The number of partitions once all wanted splits are done.
    pub fn wanted_partitions(&self) -> u32 {
        self.partitioning().map_or(0, |map| map.at(self.growth.wanted).count())
    }

    /// The splits that are wanted and not done, in order.
    pub fn pending_splits(&self) -> impl Iterator<Item = Split> {
        self.partitioning().into_iter().flat_map(|map| map.at(self.growth.wanted).splits_since(map.splits))
    }

    pub fn split_record(&self, split: Split) -> Option<&SplitRecord> {
        self.growth.done.get((split.number as usize).checked_sub(1)?)
    }

    /// The record of the split that has created a partition.
    pub fn birth(&self, partition: PartitionId) -> Option<&SplitRecord> {
        self.split_record(self.partitioning()?.origin(partition)?)
    }

    /// The split whose cut has begun, and whose child has had no leader yet.
    pub fn open_split(&self) -> Option<Split> {
        let map = self.partitioning()?;
        let newborn = self.partitions.last().filter(|last| last.state == PartitionState::Creating);
        if self.growth.is_cutting { Some(map.next_split()) } else { map.origin(newborn?.id) }
    }

    /// Whether the group's voters have to stay, since a new partition depends on their stores.
    pub fn is_frozen(&self, group: GroupId) -> bool {
        self.open_split().is_some_and(|split| split.parent.group() == group)
    }

    /// What is left to do, in words. `without_room` names the stores that cannot prepare their next split.
    pub fn resize_progress(&self, without_room: &[String]) -> Vec<String> {
        let differs =
            |partition: &&Partition| self.replication > 0 && partition.replicas.len() != self.replication as usize;
        let (count, wanted, left) =
            (self.partitions.len(), self.wanted_partitions(), self.partitions.iter().filter(differs).count());
        let mut progress = Vec::new();
        if count < wanted as usize || self.open_split().is_some() {
            progress.push(format!("splitting: {count} of {wanted} partitions"));
            progress
                .extend(without_room.iter().map(|store| format!("a split waits for room on the volume of {store}")));
        }
        if left > 0 {
            progress.push(format!(
                "{} of {count} partitions have the replication factor {}",
                count - left,
                self.replication
            ));
        }
        progress
    }

    /// The stores that are not being drained.
    pub fn staying_stores(&self) -> usize {
        self.stores.keys().filter(|store| !self.draining.contains(store)).count()
    }

    pub(super) fn resize(
        &mut self,
        partitions: Option<PartitionTarget>,
        replication: Option<u32>,
    ) -> Result<MetaReply, MetaError> {
        let map = self.partitioning().ok_or(MetaError::NotBootstrapped)?;
        self.require(Feature::Resize)?;
        let (least, most) = (map.count() + u32::from(self.growth.is_cutting), limits::PARTITIONS);
        let (wanted, max_bytes) = match partitions {
            None => (self.growth.wanted, self.growth.max_bytes),
            Some(PartitionTarget::Count(count)) if count < least => {
                return Err(MetaError::invalid(format!(
                    "the cluster has {least} partitions, and partitions do not merge"
                )));
            }
            Some(PartitionTarget::Count(count)) if count > most => {
                return Err(MetaError::invalid(format!("a cluster has at most {most} partitions")));
            }
            Some(PartitionTarget::Count(count)) => (count - map.buckets.get(), None),
            Some(PartitionTarget::Auto { max_bytes: ..PartitionTarget::MIN_BYTES }) => {
                let least = PartitionTarget::MIN_BYTES >> 20;
                return Err(MetaError::invalid(format!("the size at which partitions split is at least {least} MiB")));
            }
            Some(PartitionTarget::Auto { max_bytes }) => (self.growth.wanted, Some(max_bytes)),
        };
        let replication = match (replication, self.staying_stores()) {
            (Some(0), _) => return Err(MetaError::invalid("a partition needs at least one replica")),
            (Some(copies), stores) if copies > self.replication && copies as usize > stores => {
                let reason =
                    format!("{copies} replicas of each partition need as many workers, and there are {stores}");
                return Err(MetaError::invalid(reason));
            }
            (copies, _) => copies.unwrap_or(self.replication),
        };
        if (self.growth.wanted, self.growth.max_bytes, self.replication) != (wanted, max_bytes, replication) {
            (self.growth.wanted, self.growth.max_bytes, self.replication) = (wanted, max_bytes, replication);
            self.epoch.0 += 1;
        }
        Ok(MetaReply::Done)
    }

    pub(super) fn want_splits(&mut self, splits: u32) -> MetaReply {
        if self.growth.max_bytes.is_some() && splits > self.growth.wanted {
            self.growth.wanted = splits;
            self.epoch.0 += 1;
        }
        MetaReply::Done
    }

    /// The next split and its parent, if its cut may begin.
    pub fn due_split(&self) -> Option<(Split, &Partition)> {
        let split = self.pending_splits().next().filter(|_| self.open_split().is_none())?;
        let parent = self.partition(split.parent)?;
        (parent.change.is_none() && parent.state == PartitionState::Created).then_some((split, parent))
    }

    pub(super) fn begin_cut(&mut self, number: u32) -> MetaReply {
        if self.due_split().is_some_and(|(split, _)| split.number == number) {
            self.growth.is_cutting = true;
            self.epoch.0 += 1;
        }
        MetaReply::Done
    }

    pub(super) fn end_cut(&mut self, number: u32, cut: LogIndex) -> MetaReply {
        if let Some(split) = self.open_split().filter(|split| self.growth.is_cutting && split.number == number) {
            let voters = self.partition(split.parent).map(|parent| parent.replicas.clone()).unwrap_or_default();
            let heirs: Vec<_> = voters.iter().map(|voter| self.new_replica(voter.store)).collect();
            let state = PartitionState::Creating;
            self.partitions.push(Partition { id: split.child, replicas: heirs.clone(), state, change: None });
            self.growth.done.push(SplitRecord { cut, heirs });
            self.growth.is_cutting = false;
            self.epoch.0 += 1;
            // Plans of statements depend on the map as they do on tables.
            self.catalog_version += 1;
        }
        MetaReply::Done
    }
}
