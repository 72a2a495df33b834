//! The log's segments, and how many live entries each has.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::DiskFile;
use crate::format::record::ENTRY_RECORD_BYTES;
use crate::queue::RequestId;

pub(crate) fn segment_path(folder: &Path, number: u32) -> PathBuf {
    folder.join(format!("{number:08}.wal"))
}

/// Where an entry's payload is in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Location {
    pub segment: u32,
    pub offset: u64,
}

#[derive(Debug)]
pub(crate) struct Segment {
    pub number: u32,
    pub file: Arc<dyn DiskFile>,
    pub bytes: u64,
    pub live_entries: u64,
    /// The size of the live entries' payloads and records.
    pub live_bytes: u64,
    /// The newest request that removed an entry from this segment. The file must not be removed before that request is
    /// durable: after a crash, the entry would be missing.
    released_by: RequestId,
}

/// All segments in use, the oldest first. Their numbers have no gaps.
#[derive(Debug, Default)]
pub(crate) struct Segments(VecDeque<Segment>);

impl Segments {
    pub(crate) fn push(&mut self, number: u32, file: Arc<dyn DiskFile>, bytes: u64) {
        let segment =
            Segment { number, file, bytes, live_entries: 0, live_bytes: 0, released_by: RequestId::default() };
        self.0.push_back(segment);
    }

    fn get_mut(&mut self, number: u32) -> Option<&mut Segment> {
        let first = self.0.front()?.number;
        self.0.get_mut(number.checked_sub(first)? as usize)
    }

    pub(crate) fn file(&self, number: u32) -> Option<Arc<dyn DiskFile>> {
        let first = self.0.front()?.number;
        self.0.get(number.checked_sub(first)? as usize).map(|segment| segment.file.clone())
    }

    /// An entry of `length` was written to the segment.
    pub(crate) fn add_entry(&mut self, number: u32, length: u32) {
        if let Some(segment) = self.get_mut(number) {
            segment.live_entries += 1;
            segment.live_bytes += entry_bytes(length);
        }
    }

    /// An entry of `length` in the segment is no longer needed once `by` is durable.
    pub(crate) fn release_entry(&mut self, number: u32, length: u32, by: RequestId) {
        if let Some(segment) = self.get_mut(number) {
            segment.live_entries = segment.live_entries.saturating_sub(1);
            segment.live_bytes = segment.live_bytes.saturating_sub(entry_bytes(length));
            segment.released_by = segment.released_by.max(by);
        }
    }

    /// The segment got an entry that was removed while it was being written, by the request `by` or an earlier one.
    pub(crate) fn note_release(&mut self, number: u32, by: RequestId) {
        if let Some(segment) = self.get_mut(number) {
            segment.released_by = segment.released_by.max(by);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Segment> {
        self.0.iter()
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// The oldest segment, unless it is the current one.
    pub(crate) fn oldest(&self) -> Option<&Segment> {
        (self.0.len() > 1).then(|| self.0.front()).flatten()
    }

    /// The oldest segment, if it can be removed. `durable` is the newest durable request.
    pub(crate) fn removable(&self, durable: RequestId) -> Option<&Segment> {
        self.oldest().filter(|segment| segment.live_entries == 0 && segment.released_by <= durable)
    }

    pub(crate) fn remove_oldest(&mut self) {
        self.0.pop_front();
    }
}

/// How many bytes an entry takes on the volume.
pub(crate) fn entry_bytes(length: u32) -> u64 {
    ENTRY_RECORD_BYTES as u64 + u64::from(length)
}
