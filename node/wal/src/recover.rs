//! Recovers the log's state from its segments: replays their frames, and finds out where they end.
//!
//! How a torn frame is told from damage: a frame is written only after the one before it was synced. So if a later
//! frame exists, all earlier ones were acknowledged. A frame that does not read back as written is *torn*, and dropped,
//! only if no later frame exists and bytes of it are missing. (A device writes a sector completely or not at all, and
//! the sector was zero before.) A flipped bit is damage, since no bytes are missing. So is a file that is too short,
//! since a segment gets its full length before its header is written.
//!
//! Two cases cannot be told apart. In the very last frame, a lost sector looks like one that held a single set bit
//! which then flipped. And a torn frame looks like one that the device falsely reported as synced.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::Bytes;
use raftduck_model::{GroupId, LogId};

use crate::disk::DiskFile;
use crate::error::OpenError;
use crate::format::frame::{self, FrameError};
use crate::format::record::{Change, Record};
use crate::format::sectors::{is_zero, length_without_trailing_zeros};
use crate::format::segment::Header;
use crate::group::Slot;
use crate::queue::RequestId;
use crate::segments::Location;
use crate::table::GroupTable;

/// The content of a segment's file.
pub(crate) struct LoadedSegment {
    pub number: u32,
    pub file: Arc<dyn DiskFile>,
    pub bytes: Bytes,
}

impl LoadedSegment {
    pub(crate) fn read(number: u32, file: Arc<dyn DiskFile>) -> io::Result<Self> {
        let mut bytes = vec![0; file.length()? as usize];
        file.read(0, &mut bytes)?;
        Ok(Self { number, file, bytes: bytes.into() })
    }

    pub(crate) fn damaged(&self, offset: u64, why: impl Into<String>) -> OpenError {
        OpenError::Damaged { segment: self.number, offset, why: why.into() }
    }
}

/// The log's state after the records that were replayed so far.
#[derive(Default)]
pub(crate) struct Replay {
    pub table: GroupTable,
    /// The entries' index, already in its final form, since there may be millions. A relocated entry is read after
    /// later ones. Until then, its slot is empty and has no location.
    pub entries: BTreeMap<GroupId, VecDeque<Slot>>,
    pub sequence: u64,
    pub salt: u64,
    pub next_request_id: RequestId,
}

/// Where a segment's frames end.
pub(crate) struct SegmentEnd {
    pub offset: u64,
    /// The byte range of the last frame, or of the header if there is no frame.
    pub last: (u64, u64),
    /// Why the next frame could not be read. None if the segment is full.
    pub why: Option<FrameError>,
}

impl Replay {
    /// Takes in a segment's header. The oldest segment's header gives the initial state; all others have to agree with
    /// what was replayed so far.
    pub(crate) fn apply_header(
        &mut self,
        segment: &LoadedSegment,
        header: &Header,
        oldest: bool,
    ) -> Result<(), OpenError> {
        let (found, made) = (segment.bytes.len() as u64, header.segment_bytes);
        if found != made {
            let why = format!(
                "the file has {found} bytes and was made with {made}: it was cut short, and what it held may have been \
                 acknowledged"
            );
            return Err(segment.damaged(found, why));
        }
        if oldest {
            self.table = header.table.clone();
            self.sequence = header.first_sequence;
            self.salt = header.salt;
        } else if header.salt != self.salt || header.first_sequence != self.sequence || header.table != self.table {
            return Err(segment.damaged(0, "the segment does not continue the one before it"));
        }
        Ok(())
    }

    pub(crate) fn apply_frames(&mut self, segment: &LoadedSegment, header: &Header) -> Result<SegmentEnd, OpenError> {
        let mut end = SegmentEnd { offset: header.frames_at(), last: (0, header.frames_at()), why: None };
        while end.offset + (frame::HEADER_BYTES as u64) < segment.bytes.len() as u64 {
            match frame::decode(&segment.bytes, end.offset as usize, self.sequence, self.salt) {
                Ok(frame) => {
                    for (record, payload) in frame.records {
                        let location = payload.map(|offset| Location { segment: segment.number, offset });
                        self.apply_record(&record, location).map_err(|why| segment.damaged(end.offset, why))?;
                    }
                    end.last = (end.offset, frame.end);
                    end.offset = frame.end;
                    self.sequence += 1;
                }
                Err(why) => {
                    end.why = Some(why);
                    break;
                }
            }
        }
        Ok(end)
    }

    fn apply_record(&mut self, record: &Record, location: Option<Location>) -> Result<(), &'static str> {
        self.table.apply(record)?;
        let slots = self.entries.entry(record.group).or_default();
        match &record.change {
            Change::Entry(stored) | Change::Relocated(stored) => {
                let (id, length, crc) = (stored.id, stored.length, stored.crc);
                let slot = Slot { id, length, crc, request_id: self.next_request_id, location, payload: None };
                insert_slot(slots, slot)?;
                self.next_request_id.0 += 1;
            }
            Change::Truncated(last) => {
                let kept = slots.partition_point(|slot| last.is_some_and(|last| slot.id.index <= last.index));
                slots.truncate(kept);
            }
            Change::Purged(upto) => {
                let purged = slots.partition_point(|slot| slot.id.index <= upto.index);
                drop(slots.drain(..purged));
            }
            Change::Removed => {
                self.entries.remove(&record.group);
            }
            Change::Vote(_) | Change::Committed(_) => {}
        }
        Ok(())
    }

    /// Checks that exactly the entries exist that the groups' states require.
    pub(crate) fn check_complete(&self) -> Result<(), OpenError> {
        let none = VecDeque::new();
        for (group, row) in &self.table.rows {
            let slots = self.entries.get(group).unwrap_or(&none);
            let found = slots.iter().filter(|slot| slot.location.is_some()).count() as u64;
            let is_complete = match row.span() {
                None => slots.is_empty(),
                Some((first, last)) => {
                    found == last - first + 1
                        && slots.front().map(|slot| slot.id.index) == Some(first)
                        && slots.back().map(|slot| slot.id) == row.last
                }
            };
            if !is_complete {
                let (first, last) = row.span().unwrap_or_default();
                return Err(OpenError::EntriesMissing { group: *group, first, last, found });
            }
        }
        Ok(())
    }
}

/// Inserts an entry into the index, and empty slots for missing entries between it and the others.
fn insert_slot(slots: &mut VecDeque<Slot>, slot: Slot) -> Result<(), &'static str> {
    let id = slot.id;
    let empty = |index| {
        let id = LogId { index, ..id };
        Slot { id, length: 0, crc: 0, request_id: RequestId::default(), location: None, payload: None }
    };
    let mut first = slots.front().map_or(id.index, |slot| slot.id.index);
    while first > id.index {
        first -= 1;
        slots.push_front(empty(first));
    }
    let position = id.index - first;
    while slots.len() as u64 <= position {
        let next = first + slots.len() as u64;
        slots.push_back(empty(next));
    }
    let Some(before) = slots.get_mut(position as usize) else { return Err("an entry has no place") };
    if before.location.is_some() && (before.id, before.length, before.crc) != (id, slot.length, slot.crc) {
        return Err("an entry was moved and changed with it");
    }
    *before = slot;
    Ok(())
}

/// Checks that the newest segment's frames end in a way that a crash can explain.
pub(crate) fn check_end(segment: &LoadedSegment, end: &SegmentEnd, replay: &Replay) -> Result<(), OpenError> {
    match end.why {
        None => Ok(()),
        Some(FrameError::Damaged(why)) => Err(segment.damaged(end.offset, why)),
        Some(FrameError::Missing(why)) => {
            let from = end.offset as usize + frame::ALIGN;
            match frame::find_later(&segment.bytes, from, replay.sequence, replay.salt) {
                None => Ok(()),
                Some(later) => {
                    let why =
                        format!("{why}, and the later frame at byte {later} proves that it was once acknowledged");
                    Err(segment.damaged(end.offset, why))
                }
            }
        }
    }
}

/// Fills a segment with zeros from `from` on. Returns whether anything else was there. A crash in the middle leaves
/// more zeros than before, so a torn frame stays torn.
pub(crate) fn wipe(segment: &LoadedSegment, from: u64) -> io::Result<bool> {
    const STEP: usize = 1 << 16;
    let end = length_without_trailing_zeros(&segment.bytes);
    let torn = segment.bytes.get(from as usize..end).unwrap_or_default();
    let zeros = [0; STEP];
    let mut wiped = false;
    for (step, part) in torn.chunks(STEP).enumerate() {
        if !is_zero(part) {
            let zeros = zeros.get(..part.len()).unwrap_or_default();
            segment.file.write(from + (step * STEP) as u64, &[IoSlice::new(zeros)])?;
            wiped = true;
        }
    }
    if wiped {
        segment.file.sync()?;
    }
    Ok(wiped)
}

/// Writes the log's last frame again and syncs it. The previous process may have ended between writing and syncing, or
/// because of a failed sync. Then the kernel shows bytes that are on no disk, and treats them as clean. All earlier
/// frames are known to be durable.
pub(crate) fn rewrite_last_frame(segment: &LoadedSegment, last: (u64, u64)) -> io::Result<()> {
    let bytes = segment.bytes.get(last.0 as usize..last.1 as usize).unwrap_or_default();
    segment.file.write(last.0, &[IoSlice::new(bytes)])?;
    segment.file.sync()
}
