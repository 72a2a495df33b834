//! The log thread's work between frames: it starts new segments, keeps a spare one, and removes old segments without
//! live entries. If an old segment has only a few, it relocates them: it writes them again at the log's end.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftduck_model::GroupId;

use crate::batch::Relocation;
use crate::disk::{DiskFile, extend};
use crate::fatal::Fatal;
use crate::format::segment::Header;
use crate::segments::{entry_bytes, segment_path};
use crate::state::{SegmentScan, State};
use crate::writer::{CurrentSegment, Writer};

/// How many bytes are relocated with one frame. That is little compared to a sync, so callers do not wait noticeably
/// longer.
const RELOCATED_BYTES_PER_FRAME: u64 = 256 << 10;
/// If the file system cannot allocate blocks, the spare segment is written in steps of this size, between frames.
/// Callers would notice the time that all of it takes.
const ZEROS_PER_STEP: u64 = 1 << 20;
/// The time between two attempts to create or remove a file.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The time between two attempts to read an entry. A volume that disconnects and comes back is away for a shorter time.
const READ_RETRY_AFTER: Duration = Duration::from_secs(5);
/// How many old segments are removed in one round while callers wait. A round starts fewer new ones than that, so the
/// log shrinks.
const REMOVALS_PER_ROUND: usize = 4;

impl Writer {
    pub(crate) fn begin_segment(&mut self) -> Result<(), Fatal> {
        let number = self.current.number + 1;
        let file = match self.maintenance.spare.take() {
            Some(file) => file,
            None => self.next_segment(self.options.segment_bytes).map_err(|source| Fatal::NoRoom { source })?,
        };
        let failed = |source| Fatal::Write { segment: number, source };
        let bytes = file.length().map_err(failed)?;
        let table = self.table.clone();
        let header = Header { number, first_sequence: self.sequence, salt: self.salt, segment_bytes: bytes, table };
        let offset = header.frames_at();
        if offset > self.options.header_bytes() {
            return Err(Fatal::TooManyGroups { groups: self.table.rows.len() });
        }
        file.write(0, &[IoSlice::new(&header.encode())]).map_err(failed)?;
        file.sync().map_err(|source| Fatal::Sync { segment: number, source })?;
        self.shared.state.lock().segments.push(number, file.clone(), bytes);
        self.current = CurrentSegment { number, file, offset, bytes };
        self.maintenance.last_failed_allocation = None;
        self.publish_reserve();
        Ok(())
    }

    fn create_segment(&self, number: u32) -> io::Result<Arc<dyn DiskFile>> {
        let path = segment_path(&self.folder, number);
        let file = self.disk.create(&path, self.options.segment_bytes)?;
        if let Err(error) = self.disk.sync_folder(&self.folder) {
            // Otherwise, the next attempt would find the file there.
            let _ = self.disk.remove(&path);
            return Err(error);
        }
        Ok(file)
    }

    /// Creates the segment after the current one, or continues that, until its file has at least this length.
    fn next_segment(&mut self, length: u64) -> io::Result<Arc<dyn DiskFile>> {
        let number = self.current.number + 1;
        let file = match self.maintenance.unfinished.take() {
            Some(file) => file,
            None => self.create_segment(number)?,
        };
        if let Err(error) = extend(&*file, length) {
            let _ = self.disk.remove(&segment_path(&self.folder, number));
            return Err(error);
        }
        Ok(file)
    }

    /// Creates the segment after the current one, if an eighth of its size stays free on the volume. The log can only
    /// be purged after its entries are in the state machine's files, which must be able to grow.
    ///
    /// If zeros have to be written, each call writes a few. They are complete when the current segment is half full.
    fn create_spare(&mut self) -> io::Result<()> {
        let bytes = self.options.segment_bytes;
        if self.maintenance.unfinished.is_none() && self.disk.free_bytes(&self.folder)? < bytes + bytes / 8 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = self.next_segment((2 * self.current.offset).next_multiple_of(ZEROS_PER_STEP).min(bytes))?;
        let is_complete = file.length().is_ok_and(|length| length >= bytes);
        let place = if is_complete { &mut self.maintenance.spare } else { &mut self.maintenance.unfinished };
        *place = Some(file);
        Ok(())
    }

    /// Creates the spare segment if there is none, unless an attempt has failed recently.
    pub(crate) fn ensure_spare(&mut self) {
        let recently = self.maintenance.last_failed_allocation.is_some_and(|last| last.elapsed() < RETRY_AFTER);
        if self.maintenance.spare.is_none() && !recently {
            match self.create_spare() {
                Ok(()) => self.maintenance.last_failed_allocation = None,
                Err(error) => {
                    if self.maintenance.last_failed_allocation.is_none() {
                        tracing::warn!(%error, "no space for the log's next segment, entries are refused");
                    }
                    self.maintenance.last_failed_allocation = Some(Instant::now());
                }
            }
        }
        self.publish_reserve();
    }

    fn publish_reserve(&self) {
        let mut state = self.shared.state.lock();
        state.spare_bytes = if self.maintenance.spare.is_some() { self.options.segment_bytes } else { 0 };
        state.stats.reserve_bytes = (self.current.bytes - self.current.offset) + state.spare_bytes;
        state.full = self.maintenance.spare.is_none() && self.maintenance.last_failed_allocation.is_some();
    }

    /// Maintains the segments after a frame, or when a caller asks for free space.
    pub(crate) fn maintain(&mut self) -> Result<(), Fatal> {
        self.remove_old_segments()?;
        if self.maintenance.spare.is_none() {
            self.ensure_spare();
        }
        if self.maintenance.relocations.is_empty() {
            self.find_relocations();
        }
        Ok(())
    }

    /// Finds the live entries of the oldest segment, if relocating them is worthwhile. Each call scans only a part of
    /// the log, so that nobody waits long for the lock.
    fn find_relocations(&mut self) {
        let is_paused = self.maintenance.last_failed_read.is_some_and(|last| last.elapsed() < READ_RETRY_AFTER);
        let room = self.current.bytes - self.current.offset;
        let state = self.shared.state.lock();
        let begin = || {
            let segment = segment_to_empty(&state, room).filter(|_| !is_paused)?;
            Some(SegmentScan { segment, group: GroupId::META, index: 0 })
        };
        if let Some(from) = self.maintenance.scan.take().or_else(begin) {
            self.maintenance.scan = state.scan(from, &mut self.maintenance.relocations);
        }
    }

    /// Removes old segments one by one. Each removal is synced before the next, because a gap in the numbers means that
    /// a segment was lost. So if callers wait, the next round removes the rest.
    fn remove_old_segments(&mut self) -> Result<(), Fatal> {
        if self.maintenance.last_failed_removal.is_some_and(|last| last.elapsed() < RETRY_AFTER) {
            return Ok(());
        }
        self.maintenance.last_failed_removal = None;
        let mut removed = 0;
        loop {
            let state = self.shared.state.lock();
            let removable = state.segments.removable(self.durable).map(|segment| segment.number);
            let is_enough = removed >= REMOVALS_PER_ROUND && state.queue.has_urgent();
            drop(state);
            let Some(number) = removable.filter(|_| !is_enough) else { return Ok(()) };
            if let Err(error) = self.disk.remove(&segment_path(&self.folder, number)) {
                let now = Instant::now();
                if self.maintenance.removal_notice.is_due(&error.to_string(), now) {
                    tracing::warn!(%error, segment = number, "an old segment of the log cannot be removed");
                }
                self.maintenance.last_failed_removal = Some(now);
                return Ok(());
            }
            let synced = self.disk.sync_folder(&self.folder);
            synced.map_err(|source| Fatal::Sync { segment: number, source })?;
            self.shared.state.lock().segments.remove_oldest();
            self.maintenance.last_failed_allocation = None;
            removed += 1;
        }
    }

    /// Starts the spare segment for entries that do not fit into the current one, and returns whether there are any.
    /// Without a spare segment, nothing is relocated.
    pub(crate) fn prepare_relocations(&mut self) -> Result<bool, Fatal> {
        if self.maintenance.spare.is_none() {
            self.maintenance.relocations.clear();
        }
        let has_relocations = !self.maintenance.relocations.is_empty();
        if has_relocations {
            self.begin_segment()?;
        }
        Ok(has_relocations)
    }

    /// The next entries to relocate that fit into `room` bytes.
    pub(crate) fn next_relocations(&mut self, room: u64) -> Vec<Relocation> {
        let (mut relocations, mut bytes) = (Vec::new(), 0);
        while bytes < RELOCATED_BYTES_PER_FRAME
            && let Some(entry_ref) = self.maintenance.relocations.pop_front()
        {
            let Some(source) = self.shared.state.lock().source_of(entry_ref) else { continue };
            let (crc, taken) = (source.crc, entry_bytes(source.length));
            match source.load() {
                Ok(entry) if bytes + taken <= room => {
                    bytes += taken;
                    relocations.push((entry_ref, entry, crc));
                }
                Ok(_) => {
                    self.maintenance.relocations.push_front(entry_ref);
                    break;
                }
                Err(error) => {
                    let group = entry_ref.group;
                    let retried = self.shared.state.lock().note_unreadable(entry_ref);
                    tracing::error!(%error, %group, retried, "an entry of the log cannot be read back");
                    self.maintenance.relocations.clear();
                    self.maintenance.scan = None;
                    self.maintenance.last_failed_read = Some(Instant::now());
                }
            }
        }
        relocations
    }
}

/// The oldest segment, if it is worth relocating its live entries: they are few, or the folder is three times as large
/// as all live entries. (A segment's header, and the entry that did not fit at its end, take less than five eighths of
/// it. So relocating always frees space.)
fn segment_to_empty(state: &State, room: u64) -> Option<u32> {
    // A segment without live entries is about to be removed anyway.
    let oldest = state.segments.oldest().filter(|segment| segment.live_entries > 0)?;
    let (bytes, live) =
        state.segments.iter().fold((0, 0), |(bytes, live), segment| (bytes + segment.bytes, live + segment.live_bytes));
    // The entries of the segment before the current one are likely to be purged soon.
    let is_little = oldest.live_bytes <= oldest.bytes / 8 && state.segments.count() > 2;
    let is_wasted = bytes > 3 * live + 4 * oldest.bytes;
    let worth_it = if state.full {
        // The remaining space is mainly for votes and purges.
        oldest.live_bytes <= room / 4
    } else {
        is_wasted || is_little
    };
    worth_it.then_some(oldest.number)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use raftduck_model::{LogId, ReplicaId};

    use super::*;
    use crate::testing::MemDisk;
    use crate::{Entry, Options, Wal};

    #[test]
    fn where_blocks_cannot_be_allocated_no_frame_waits_for_a_whole_segment() {
        let (disk, folder) = (MemDisk::new(), Path::new("/log"));
        disk.refuse_allocation();
        let options = Options { segment_bytes: 8 << 20, ..Options::default() };
        let open = |disk: MemDisk| Wal::open_driven(Arc::new(disk), folder, options, Box::new(|_| {})).unwrap();
        let (wal, mut driver) = open(disk.clone());
        let spare_bytes = || disk.contents(&segment_path(folder, 2)).len() as u64;
        assert_eq!(spare_bytes(), ZEROS_PER_STEP);
        for index in 1..=40 {
            let before = spare_bytes();
            let id = LogId { term: 1, leader: ReplicaId(1), index };
            wal.group(GroupId(1)).append(vec![Entry { id, payload: vec![1; 256 << 10].into() }], Box::new(|| {}));
            driver.round();
            assert!(spare_bytes() <= before + ZEROS_PER_STEP, "{index}");
        }
        assert_eq!((spare_bytes(), wal.stats().segments), (options.segment_bytes, 2));
        // The third segment is unfinished, and is made again.
        let (wal, _driver) = open(disk.copy());
        assert_eq!(wal.group(GroupId(1)).state().last.map(|last| last.index), Some(40));
    }
}
