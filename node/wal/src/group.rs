//! One group's log in memory: its state and an index of its entries.

use std::collections::VecDeque;

use bytes::Bytes;
use raftduck_model::LogId;

use crate::queue::RequestId;
use crate::segments::Location;
use crate::table::GroupRow;

/// The least that an entry counts for in [`Group::bytes`]. Even an empty entry takes some 100 bytes of memory while it
/// is in the log: 400 MB for a log that may grow to 2 GiB.
const MIN_WEIGHT: u64 = 512;

#[derive(Clone, Debug)]
pub(crate) struct Slot {
    pub id: LogId,
    pub length: u32,
    pub crc: u32,
    pub request_id: RequestId,
    /// None until the entry is durable.
    pub location: Option<Location>,
    /// The payload in memory: always until the entry is durable, then while the cache has room.
    pub payload: Option<Bytes>,
}

impl Slot {
    /// What the entry counts for in [`Group::bytes`].
    pub(crate) fn weight(&self) -> u64 {
        u64::from(self.length).max(MIN_WEIGHT)
    }
}

/// One group's log. `row` includes requests that still wait in the queue.
#[derive(Debug, Default)]
pub(crate) struct Group {
    pub row: GroupRow,
    /// The entries' index, without gaps.
    pub slots: VecDeque<Slot>,
    /// The sum of the entries' weights.
    pub bytes: u64,
    /// The group's newest request, and whether it saves a commit position.
    pub newest: Option<(RequestId, bool)>,
}

impl Group {
    fn position(&self, index: u64) -> Option<usize> {
        let first = self.slots.front()?.id.index;
        usize::try_from(index.checked_sub(first)?).ok().filter(|position| *position < self.slots.len())
    }

    pub(crate) fn slot(&self, index: u64) -> Option<&Slot> {
        self.slots.get(self.position(index)?)
    }

    /// The entry at `index`, if it is still the one that was appended by this request.
    pub(crate) fn slot_mut(&mut self, index: u64, request_id: RequestId) -> Option<&mut Slot> {
        let position = self.position(index)?;
        self.slots.get_mut(position).filter(|slot| slot.request_id == request_id)
    }

    /// Removes and returns the entries up to `index`. Copies the shorter part, unless most of the space is unused: the
    /// longer part may have 400 MB, and everybody else waits meanwhile. While a follower catches up, the log is purged
    /// every second.
    pub(crate) fn remove_until(&mut self, index: u64) -> VecDeque<Slot> {
        let gone = self.slots.partition_point(|slot| slot.id.index <= index);
        if gone < self.slots.len() / 2 && self.slots.capacity() <= 4 * self.slots.len() {
            return self.slots.drain(..gone).collect();
        }
        let kept = self.slots.split_off(gone);
        std::mem::replace(&mut self.slots, kept)
    }

    /// The entry here that cannot be in the same log as `id`, if one is known.
    pub(crate) fn conflicting_entry(&self, id: LogId) -> Option<LogId> {
        let here = match self.slot(id.index) {
            Some(slot) => slot.id,
            None => self.row.purged.filter(|purged| id.index <= purged.index)?,
        };
        // Of purged entries, only the last is known. Terms never decrease along a log.
        let agrees = if id.index == here.index { id == here } else { id < here };
        (!agrees).then_some(here)
    }

    /// The existing entries of `from..to`.
    pub(crate) fn range(&self, from: u64, to: u64) -> impl Iterator<Item = &Slot> {
        let first = self.slots.front().map_or(0, |slot| slot.id.index);
        let clamp =
            |index: u64| usize::try_from(index.saturating_sub(first)).unwrap_or(usize::MAX).min(self.slots.len());
        let (from, to) = (clamp(from), clamp(to));
        self.slots.range(from.min(to)..to)
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::ReplicaId;

    use super::*;

    #[test]
    fn a_purge_copies_only_the_shorter_part() {
        let slot = |index| {
            let id = LogId { term: 1, leader: ReplicaId(1), index };
            Slot { id, length: 1, crc: 0, request_id: RequestId(index), location: None, payload: None }
        };
        let indexes = |slots: VecDeque<Slot>| slots.iter().map(|slot| slot.id.index).collect::<Vec<_>>();
        let mut group = Group { slots: (1..=100).map(slot).collect(), ..Group::default() };
        let last = std::ptr::from_ref(group.slot(100).unwrap());
        assert_eq!(indexes(group.remove_until(3)), [1, 2, 3]);
        assert!(std::ptr::eq(last, group.slot(100).unwrap()), "the remaining entries were copied");
        assert_eq!(group.remove_until(98).len(), 95);
        assert!(group.slots.capacity() < 50, "the memory of removed entries was kept");
        assert_eq!(indexes(group.slots), [99, 100]);
    }
}
