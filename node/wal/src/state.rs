//! The state that callers and the log thread share, behind one lock. Nothing here does I/O.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use raftduck_model::{GroupId, LogId};

use crate::cache::Cache;
use crate::entry::{Entry, Source, SourceAt};
use crate::fatal::Fatal;
use crate::format::record::{Change, EntryMetadata, Record, VOTE_BYTES};
use crate::group::{Group, Slot};
use crate::options::Options;
use crate::queue::{DurableCallback, EntryRef, Queue, RequestId};
use crate::segments::{Location, Segments};
use crate::stats::Stats;

/// How many entries one step of a [`SegmentScan`] visits. That takes a millisecond, during which everybody else waits
/// for the lock.
const SCANNED_ENTRIES: usize = 1 << 16;

/// Whether the log is open.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Phase {
    #[default]
    Open,
    /// Waiting requests are still written; new ones are ignored.
    Closing,
    /// The log thread has ended.
    Ended,
}

pub(crate) struct Shared {
    pub state: Mutex<State>,
    pub wake: Condvar,
}

#[derive(Default)]
pub(crate) struct State {
    pub options: Options,
    pub groups: BTreeMap<GroupId, Group>,
    pub queue: Queue,
    pub segments: Segments,
    pub cache: Cache,
    pub phase: Phase,
    /// The volume had no space for the next segment.
    pub full: bool,
    /// A caller found the log full, and asks the log thread to check for free space.
    pub space_check_requested: bool,
    /// When a caller last asked for that.
    pub last_space_check: Option<Instant>,
    /// An entry of an old segment that could not be read.
    pub failed_read: Option<FailedRead>,
    /// The size of the spare segment, or 0.
    pub spare_bytes: u64,
    pub stats: Stats,
}

/// A search for the live entries of `segment`, and the entry at which it continues.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentScan {
    pub segment: u32,
    pub group: GroupId,
    pub index: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct FailedRead {
    entry: EntryRef,
    /// A second attempt has failed too.
    retried: bool,
}

/// The entry, if it still exists.
fn slot_mut(groups: &mut BTreeMap<GroupId, Group>, entry: EntryRef) -> Option<&mut Slot> {
    groups.get_mut(&entry.group)?.slot_mut(entry.index, entry.request_id)
}

impl State {
    fn push(&mut self, group: GroupId, change: Change, payload: Bytes, done: Option<DurableCallback>) -> RequestId {
        let is_committed = matches!(change, Change::Committed(_));
        let request_id = self.queue.push(Some(Record { group, change }), payload, done);
        if let Some(group) = self.groups.get_mut(&group) {
            group.newest = Some((request_id, is_committed));
        }
        request_id
    }

    fn misused(&mut self, group: GroupId, why: &'static str) {
        self.queue.fatal.get_or_insert(Fatal::Misused { group, why });
    }

    pub(crate) fn append(
        &mut self,
        id: GroupId,
        entries: Vec<Entry>,
        crcs: Vec<u32>,
        mut done: Option<DurableCallback>,
    ) {
        let Some(first) = entries.first().map(|entry| entry.id.index) else {
            self.queue.push(None, Bytes::new(), done);
            return;
        };
        if let Err(why) = self.check_append(id, &entries) {
            return self.misused(id, why);
        }
        let end = self.groups.entry(id).or_default().row.last;
        if end.is_some_and(|end| first <= end.index) {
            self.truncate_from(id, first);
        }
        let count = entries.len();
        for (position, (entry, crc)) in entries.into_iter().zip(crcs).enumerate() {
            let length = entry.payload.len() as u32;
            let done = if position + 1 == count { done.take() } else { None };
            let change = Change::Entry(EntryMetadata { id: entry.id, length, crc });
            let request_id = self.push(id, change, entry.payload.clone(), done);
            let slot = Slot { id: entry.id, length, crc, request_id, location: None, payload: Some(entry.payload) };
            let group = self.groups.entry(id).or_default();
            group.row.append(entry.id);
            group.bytes += slot.weight();
            group.slots.push_back(slot);
            self.cache.add(EntryRef { group: id, index: entry.id.index, request_id }, length);
        }
        self.trim_cache();
    }

    /// Checks that the entries continue the log without a gap, or replace its end.
    fn check_append(&self, group: GroupId, entries: &[Entry]) -> Result<(), &'static str> {
        let limit = self.options.entry_bytes();
        if entries.iter().any(|entry| entry.payload.len() as u64 > limit) {
            return Err("an entry is larger than half a segment");
        }
        if !entries.windows(2).all(|pair| matches!(pair, [a, b] if a.id.index.checked_add(1) == Some(b.id.index))) {
            return Err("the entries of one append have gaps between them");
        }
        let (Some(first), Some(group)) = (entries.first(), self.groups.get(&group)) else { return Ok(()) };
        if group.row.last.is_some_and(|last| first.id.index > last.index.saturating_add(1)) {
            return Err("entries were appended behind a gap");
        }
        if group.row.purged.is_some_and(|purged| first.id.index <= purged.index) {
            return Err("entries were appended where the log is purged");
        }
        Ok(())
    }

    pub(crate) fn truncate_after(&mut self, id: GroupId, last: Option<LogId>) {
        let end = self.groups.get(&id).and_then(|group| group.row.last);
        if end.is_some_and(|end| last.is_none_or(|last| end.index > last.index)) {
            self.truncate_from(id, last.map_or(0, |last| last.index + 1));
        }
    }

    /// Removes the entries from `index` on.
    fn truncate_from(&mut self, id: GroupId, index: u64) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let keep = group.slots.partition_point(|slot| slot.id.index < index);
        let removed = group.slots.split_off(keep);
        let last = group.slots.back().map(|slot| slot.id).or(group.row.purged);
        group.row.truncate(last);
        let request_id = self.push(id, Change::Truncated(last), Bytes::new(), None);
        self.release(id, removed, request_id);
    }

    pub(crate) fn purge(&mut self, id: GroupId, upto: LogId) {
        let group = self.groups.entry(id).or_default();
        if group.row.purged.is_some_and(|purged| upto.index <= purged.index) {
            return;
        }
        group.row.purge(upto);
        let removed = group.remove_until(upto.index);
        let request_id = self.push(id, Change::Purged(upto), Bytes::new(), None);
        self.release(id, removed, request_id);
    }

    pub(crate) fn save_vote(&mut self, id: GroupId, vote: Bytes, done: Option<DurableCallback>) {
        if vote.len() > VOTE_BYTES {
            return self.misused(id, "a vote is longer than 256 bytes");
        }
        self.groups.entry(id).or_default().row.vote = Some(vote.clone());
        self.push(id, Change::Vote(vote), Bytes::new(), done);
    }

    /// Saves the commit position without a sync: it is written with the next frame. It must not become durable before
    /// the entries that it covers. So a waiting position is only replaced if the group has requested nothing else
    /// since.
    pub(crate) fn save_committed(&mut self, id: GroupId, committed: LogId) {
        let group = self.groups.entry(id).or_default();
        // A replica that was just started may first learn of a lower commit index.
        if group.row.committed >= Some(committed) {
            return;
        }
        group.row.committed = Some(committed);
        if let Some((request_id, true)) = group.newest
            && let Some(request) = self.queue.waiting(request_id)
        {
            request.record = Some(Record { group: id, change: Change::Committed(committed) });
            return;
        }
        self.push(id, Change::Committed(committed), Bytes::new(), None);
    }

    pub(crate) fn remove_group(&mut self, id: GroupId) {
        let Some(group) = self.groups.remove(&id) else { return };
        let request_id = self.push(id, Change::Removed, Bytes::new(), None);
        self.release(id, group.slots, request_id);
    }

    fn release(&mut self, id: GroupId, slots: impl IntoIterator<Item = Slot>, by: RequestId) {
        let mut bytes = 0;
        for slot in slots {
            bytes += slot.weight();
            if let Some(location) = slot.location {
                self.segments.release_entry(location.segment, slot.length, by);
            }
            if slot.payload.is_some() {
                self.cache.remove(slot.length);
            }
        }
        if let Some(group) = self.groups.get_mut(&id) {
            group.bytes = group.bytes.saturating_sub(bytes);
        }
        self.trim_cache();
    }

    /// Records that an entry is durable at `location`. If it was relocated, its old segment no longer needs it.
    pub(crate) fn set_location(&mut self, entry: EntryRef, length: u32, location: Location) {
        let newest = self.queue.newest();
        match slot_mut(&mut self.groups, entry) {
            Some(slot) => {
                let before = slot.location.replace(location);
                self.segments.add_entry(location.segment, length);
                if let Some(before) = before {
                    self.segments.release_entry(before.segment, length, RequestId::default());
                    self.failed_read = self.failed_read.filter(|failed| failed.entry.request_id != entry.request_id);
                }
            }
            None => self.segments.note_release(location.segment, newest),
        }
    }

    /// Drops the oldest durable payloads from memory until the cache is within its limit.
    pub(crate) fn trim_cache(&mut self) {
        let groups = &mut self.groups;
        while let Some(front) = self.cache.order.front().copied() {
            if let Some(slot) = slot_mut(groups, front) {
                if slot.location.is_none() || self.cache.bytes <= self.options.cache_bytes as u64 {
                    break;
                }
                slot.payload = None;
                self.cache.remove(slot.length);
            }
            self.cache.order.pop_front();
        }
        if self.cache.is_mostly_stale() {
            self.cache.order.retain(|entry| slot_mut(groups, *entry).is_some());
        }
    }

    /// Where to read the entries of `from..to`, up to `max_bytes` bytes but at least one entry.
    pub(crate) fn sources(&self, id: GroupId, from: u64, to: u64, max_bytes: usize) -> Vec<Source> {
        let Some(group) = self.groups.get(&id) else { return Vec::new() };
        let mut bytes = 0;
        let mut sources: Vec<Source> = Vec::new();
        for slot in group.range(from, to) {
            bytes += slot.length as usize;
            if bytes > max_bytes && !sources.is_empty() {
                break;
            }
            let Some(source) = self.source(slot) else { break };
            sources.push(source);
        }
        sources
    }

    fn source(&self, slot: &Slot) -> Option<Source> {
        let at = match (&slot.payload, slot.location) {
            (Some(payload), _) => SourceAt::Memory(payload.clone()),
            (None, Some(location)) => SourceAt::Disk(self.segments.file(location.segment)?, location),
            (None, None) => return None,
        };
        Some(Source { id: slot.id, length: slot.length, crc: slot.crc, at })
    }

    /// Visits the next [`SCANNED_ENTRIES`] entries, and adds those in the segment to `found`. Returns where to continue
    /// if there are more entries.
    pub(crate) fn scan(&self, from: SegmentScan, found: &mut VecDeque<EntryRef>) -> Option<SegmentScan> {
        let slots = self.groups.range(from.group..).flat_map(|(id, group)| {
            let index = if *id == from.group { from.index } else { 0 };
            group.range(index, u64::MAX).map(move |slot| (*id, slot))
        });
        for (scanned, (group, slot)) in slots.enumerate() {
            let index = slot.id.index;
            if scanned == SCANNED_ENTRIES {
                return Some(SegmentScan { group, index, ..from });
            }
            if slot.location.is_some_and(|location| location.segment == from.segment) {
                found.push_back(EntryRef { group, index, request_id: slot.request_id });
            }
        }
        None
    }

    fn slot(&self, entry: EntryRef) -> Option<&Slot> {
        self.groups.get(&entry.group)?.slot(entry.index).filter(|slot| slot.request_id == entry.request_id)
    }

    /// Where to read an entry, unless it was truncated or purged since.
    pub(crate) fn source_of(&self, entry: EntryRef) -> Option<Source> {
        self.source(self.slot(entry)?)
    }

    /// Records that an entry could not be read. Returns whether this was the second attempt.
    pub(crate) fn note_unreadable(&mut self, entry: EntryRef) -> bool {
        let retried = self.failed_read.is_some_and(|failed| failed.entry.request_id == entry.request_id);
        self.failed_read = Some(FailedRead { entry, retried });
        retried
    }

    /// The index of the group's entry that could not be read in two attempts, if it still exists.
    pub(crate) fn unreadable(&self, id: GroupId) -> Option<u64> {
        let failed_read = self.failed_read.filter(|failed| failed.retried && failed.entry.group == id)?;
        self.slot(failed_read.entry).map(|slot| slot.id.index)
    }
}
