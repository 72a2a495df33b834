//! Opens a log: recovers its state from the files in a folder, or creates the first one.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use crate::batch::Batch;
use crate::disk::{Disk, DiskFile, extend};
use crate::error::OpenError;
use crate::fatal::FatalHook;
use crate::format::frame;
use crate::format::sectors::is_zero;
use crate::format::segment::{self, FRAMES_ALIGN, Header, HeaderError};
use crate::group::{Group, Slot};
use crate::options::Options;
use crate::queue::{Queue, RequestId};
use crate::recover::{self, LoadedSegment, Replay};
use crate::segments::{Segments, segment_path};
use crate::state::{Shared, State};
use crate::table::GroupTable;
use crate::writer::{CurrentSegment, Maintenance, Writer};

/// Adds to a disk's error what was being done.
fn io<T>(what: &'static str, result: io::Result<T>) -> Result<T, OpenError> {
    result.map_err(|source| OpenError::Io { what, source })
}

fn segment_number(name: &str) -> Option<u32> {
    let digits = name.strip_suffix(".wal").filter(|digits| digits.len() == 8)?;
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok()).flatten()
}

/// A log that was recovered or created, before its thread starts.
struct OpenedLog {
    replay: Replay,
    segments: Segments,
    current: CurrentSegment,
    spare: Option<Arc<dyn DiskFile>>,
}

/// Opens the log. The caller starts the log thread.
pub(crate) fn open(
    disk: Arc<dyn Disk>,
    folder: &Path,
    options: Options,
    fatal: FatalHook,
) -> Result<(Arc<Shared>, Writer), OpenError> {
    options.check().map_err(OpenError::Options)?;
    io("making the log's directory", disk.create_folder(folder))?;
    let lock = disk.lock(folder).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => OpenError::InUse(folder.to_owned()),
        _ => OpenError::Io { what: "locking the log's directory", source },
    })?;
    // Files that an earlier process created may be visible, but not durable yet.
    io("syncing the log's directory", disk.sync_folder(folder))?;
    let names = io("listing the log's directory", disk.list(folder))?;
    let mut numbers: Vec<u32> = names.iter().filter_map(|name| segment_number(name)).collect();
    numbers.sort_unstable();
    if let Some(missing) = numbers.windows(2).find_map(|pair| match pair {
        [a, b] if a + 1 != *b => Some(a + 1),
        _ => None,
    }) {
        return Err(OpenError::SegmentMissing(missing));
    }
    let mut found = match used_segments(&*disk, folder, &numbers)? {
        Some(used) => recover_log(&*disk, folder, used)?,
        None => create_log(&*disk, folder, &options, &numbers)?,
    };
    let state = initial_state(&mut found, options);
    let OpenedLog { replay, current, spare, .. } = found;
    let shared = Arc::new(Shared { state: Mutex::new(state), wake: Condvar::new() });
    let mut writer = Writer {
        shared: shared.clone(),
        disk,
        folder: folder.to_owned(),
        options,
        current,
        table: replay.table,
        sequence: replay.sequence,
        salt: replay.salt,
        durable: RequestId(replay.next_request_id.0.saturating_sub(1)),
        maintenance: Maintenance { spare, ..Maintenance::default() },
        fatal: Some(fatal),
        batch: Batch::default(),
        buffer: Vec::new(),
        _lock: lock,
    };
    writer.ensure_spare();
    Ok((shared, writer))
}

/// The older segments' numbers, the newest segment's content, and the spare segment if there is one.
type UsedSegments = (Vec<u32>, LoadedSegment, Option<LoadedSegment>);

/// Separates the segments in use from the spare one at the end. None if no segment was ever used.
fn used_segments(disk: &dyn Disk, folder: &Path, numbers: &[u32]) -> Result<Option<UsedSegments>, OpenError> {
    let Some((last, before)) = numbers.split_last() else { return Ok(None) };
    let newest = load_segment(disk, folder, *last)?;
    match segment::decode(&newest.bytes) {
        Ok(_) => Ok(Some((before.to_vec(), newest, None))),
        Err(HeaderError::Damaged(why)) => Err(newest.damaged(0, why)),
        Err(HeaderError::Missing) => match before.split_last() {
            None => {
                let frames = newest.bytes.get(FRAMES_ALIGN as usize..).unwrap_or_default();
                if *last == 1 && is_zero(frames) {
                    Ok(None)
                } else {
                    Err(newest.damaged(0, "the oldest segment has lost its header"))
                }
            }
            Some((current, older)) => {
                let spare = newest;
                let current = load_segment(disk, folder, *current)?;
                let salt = segment::decode(&current.bytes).map_err(|why| current.damaged(0, why.to_string()))?.salt;
                if let Some(later) = frame::find_later(&spare.bytes, 0, 0, salt) {
                    return Err(spare.damaged(0, format!("its header is gone and there is a frame at byte {later}")));
                }
                Ok(Some((older.to_vec(), current, Some(spare))))
            }
        },
    }
}

fn load_segment(disk: &dyn Disk, folder: &Path, number: u32) -> Result<LoadedSegment, OpenError> {
    let file = io("opening a segment", disk.open(&segment_path(folder, number)))?;
    io("reading a segment", LoadedSegment::read(number, file))
}

fn recover_log(disk: &dyn Disk, folder: &Path, used: UsedSegments) -> Result<OpenedLog, OpenError> {
    let (older, newest, spare) = used;
    let mut replay = Replay { next_request_id: RequestId(1), ..Replay::default() };
    let mut segments = Segments::default();
    let mut why_before = None;
    for number in &older {
        let segment = load_segment(disk, folder, *number)?;
        replay_segment(&mut replay, &segment, &mut segments, &mut why_before)?;
    }
    let end = replay_segment(&mut replay, &newest, &mut segments, &mut why_before)?;
    recover::check_end(&newest, &end, &replay)?;
    replay.check_complete()?;
    if io("wiping a torn frame", recover::wipe(&newest, end.offset))? {
        tracing::info!(segment = newest.number, offset = end.offset, "dropped a frame that was never acknowledged");
    }
    io("syncing the log's end", recover::rewrite_last_frame(&newest, end.last))?;
    let length = newest.bytes.len() as u64;
    let spare = match spare {
        Some(spare) if spare.bytes.len() as u64 == length => {
            io("wiping the spare segment", recover::wipe(&spare, 0))?;
            io("syncing the spare segment", spare.file.sync())?;
            Some(spare.file)
        }
        Some(spare) => {
            io("removing a spare segment of another size", disk.remove(&segment_path(folder, spare.number)))?;
            io("syncing the log's directory", disk.sync_folder(folder))?;
            None
        }
        None => None,
    };
    let current = CurrentSegment { number: newest.number, file: newest.file, offset: end.offset, bytes: length };
    Ok(OpenedLog { replay, segments, current, spare })
}

/// Replays one segment. `why_before` is why the previous segment's frames ended early; it is returned as the error if
/// this segment proves that frames are missing there.
fn replay_segment(
    replay: &mut Replay,
    segment: &LoadedSegment,
    segments: &mut Segments,
    why_before: &mut Option<OpenError>,
) -> Result<recover::SegmentEnd, OpenError> {
    let header = segment::decode(&segment.bytes).map_err(|why| segment.damaged(0, why.to_string()))?;
    if header.number != segment.number {
        return Err(segment.damaged(0, "the segment's header has another number than its name"));
    }
    let oldest = segments.count() == 0;
    if !oldest
        && header.first_sequence > replay.sequence
        && let Some(why) = why_before.take()
    {
        return Err(why);
    }
    replay.apply_header(segment, &header, oldest)?;
    let end = replay.apply_frames(segment, &header)?;
    segments.push(segment.number, segment.file.clone(), segment.bytes.len() as u64);
    *why_before = end.why.map(|why| segment.damaged(end.offset, why.to_string()));
    Ok(end)
}

fn create_log(disk: &dyn Disk, folder: &Path, options: &Options, numbers: &[u32]) -> Result<OpenedLog, OpenError> {
    let (path, segment_bytes) = (segment_path(folder, 1), options.segment_bytes);
    if !numbers.is_empty() {
        // An earlier process ended while it created the log.
        io("removing a segment that was never begun", disk.remove(&path))?;
        io("syncing the log's directory", disk.sync_folder(folder))?;
    }
    let file = io("making the log's first segment", disk.create(&path, segment_bytes))?;
    io("filling the log's first segment", extend(&*file, segment_bytes))?;
    let salt = RandomState::new().build_hasher().finish();
    let header = Header { number: 1, first_sequence: 1, salt, segment_bytes, table: GroupTable::default() };
    io("writing the log's first segment", file.write(0, &[IoSlice::new(&header.encode())]))?;
    io("syncing the log's first segment", file.sync())?;
    io("syncing the log's directory", disk.sync_folder(folder))?;
    let mut segments = Segments::default();
    segments.push(1, file.clone(), segment_bytes);
    let replay = Replay { sequence: 1, salt, next_request_id: RequestId(1), ..Replay::default() };
    let current = CurrentSegment { number: 1, file, offset: header.frames_at(), bytes: segment_bytes };
    Ok(OpenedLog { replay, segments, current, spare: None })
}

/// The initial state that callers see.
fn initial_state(found: &mut OpenedLog, options: Options) -> State {
    let mut entries = std::mem::take(&mut found.replay.entries);
    let mut segments = std::mem::take(&mut found.segments);
    let mut groups = BTreeMap::new();
    for (id, row) in &found.replay.table.rows {
        let mut slots = entries.remove(id).unwrap_or_default();
        // The log may have had many more entries during the replay.
        slots.shrink_to_fit();
        for slot in &slots {
            if let Some(location) = slot.location {
                segments.add_entry(location.segment, slot.length);
            }
        }
        let bytes = slots.iter().map(Slot::weight).sum();
        groups.insert(*id, Group { row: row.clone(), slots, bytes, newest: None });
    }
    State { options, groups, queue: Queue::starting_at(found.replay.next_request_id), segments, ..State::default() }
}
