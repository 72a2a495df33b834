//! The log thread: it writes all waiting requests as one frame, syncs once and runs their callbacks. A simulation has
//! no such thread: its [`Driver`] does the same rounds when told to.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use raftduck_model::LogThrottle;

use crate::batch::Batch;
use crate::disk::{Disk, DiskFile};
use crate::fatal::{Fatal, FatalHook};
use crate::format::frame;
use crate::queue::{EntryRef, Request, RequestId};
use crate::state::{Phase, SegmentScan, Shared};
use crate::table::GroupTable;

pub(crate) struct CurrentSegment {
    pub number: u32,
    pub file: Arc<dyn DiskFile>,
    /// Where the next frame starts.
    pub offset: u64,
    pub bytes: u64,
}

impl CurrentSegment {
    /// How many bytes of records and payloads fit into one more frame.
    pub(crate) fn room(&self) -> u64 {
        let overhead = (frame::HEADER_BYTES + frame::TRAILER_BYTES + frame::ALIGN) as u64;
        (self.bytes - self.offset).saturating_sub(overhead)
    }
}

/// The state that only the log thread uses.
pub(crate) struct Writer {
    pub(crate) shared: Arc<Shared>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) folder: PathBuf,
    pub(crate) options: crate::Options,
    pub(crate) current: CurrentSegment,
    /// The groups' states as written. Those that callers see also include waiting requests.
    pub(crate) table: GroupTable,
    pub(crate) sequence: u64,
    pub(crate) salt: u64,
    /// All requests up to this one are durable.
    pub(crate) durable: RequestId,
    pub(crate) maintenance: Maintenance,
    pub(crate) fatal: Option<FatalHook>,
    /// The batch being written. It is kept here so that, if writing fails, its callbacks are not dropped before the
    /// fatal hook runs: the process ends, and the outcome stays unknown.
    pub(crate) batch: Batch,
    pub(crate) buffer: Vec<u8>,
    pub(crate) _lock: Box<dyn Send>,
}

/// What [`Writer::maintain`] remembers between frames.
#[derive(Default)]
pub(crate) struct Maintenance {
    /// The next segment, allocated and zero-filled.
    pub spare: Option<Arc<dyn DiskFile>>,
    /// The file that becomes the spare segment once enough zeros were written.
    pub unfinished: Option<Arc<dyn DiskFile>>,
    /// Live entries of an old segment. They are written again, so that its file can be removed.
    pub relocations: VecDeque<EntryRef>,
    /// The search for more such entries, if it is unfinished.
    pub scan: Option<SegmentScan>,
    pub last_failed_read: Option<Instant>,
    pub last_failed_allocation: Option<Instant>,
    pub last_failed_removal: Option<Instant>,
    /// Limits how often failing removals are logged.
    pub removal_notice: LogThrottle,
}

impl Maintenance {
    /// Whether there is work even if nobody writes.
    fn has_work(&self) -> bool {
        !self.relocations.is_empty() || self.scan.is_some()
    }
}

impl Writer {
    /// Runs until the log is closed or fails.
    pub(crate) fn run(self) {
        let mut guard = WriterGuard(self);
        while guard.round(WhenIdle::Wait) != Round::Ended {}
    }

    /// Does one round: writes what waits, relocates old entries, and maintains the segments.
    fn round(&mut self, when_idle: WhenIdle) -> Result<Round, Fatal> {
        let Some((requests, closing)) = self.next_requests(when_idle)? else { return Ok(Round::Idle) };
        if requests.is_empty() && closing {
            return Ok(Round::Ended);
        }
        let taken: u64 = requests.iter().map(Request::bytes).sum();
        let relocated = self.next_relocations(self.current.room().saturating_sub(taken));
        let fits = !relocated.is_empty();
        self.write(Batch { requests, relocated })?;
        // Entries that did not fit get a frame of their own. Otherwise they would wait for as long as others write.
        if !fits && self.prepare_relocations()? {
            let relocated = self.next_relocations(self.current.room());
            self.write(Batch { requests: Vec::new(), relocated })?;
        }
        self.maintain()?;
        Ok(Round::Done)
    }

    /// Takes the waiting requests if one of them needs a sync, and says whether the log is closing. Without work, waits
    /// or returns None, as `when_idle` says.
    fn next_requests(&mut self, when_idle: WhenIdle) -> Result<Option<(Vec<Request>, bool)>, Fatal> {
        let shared = self.shared.clone();
        let mut state = shared.state.lock();
        loop {
            if let Some(fatal) = state.queue.fatal.take() {
                return Err(fatal);
            }
            let closing = state.phase != Phase::Open;
            if state.queue.has_urgent() || closing && !state.queue.is_empty() {
                let requests = state.queue.take(self.options.frame_bytes(), self.current.room());
                if !requests.is_empty() {
                    return Ok(Some((requests, closing)));
                }
                drop(state);
                self.begin_segment()?;
                state = shared.state.lock();
            } else if closing {
                return Ok(Some((Vec::new(), true)));
            } else if self.maintenance.has_work() || std::mem::take(&mut state.space_check_requested) {
                return Ok(Some((Vec::new(), false)));
            } else if when_idle == WhenIdle::Return {
                return Ok(None);
            } else {
                shared.wake.wait(&mut state);
            }
        }
    }

    /// Writes and syncs the batch as one frame, and runs its callbacks. Does nothing if the batch is empty.
    fn write(&mut self, batch: Batch) -> Result<(), Fatal> {
        if batch.requests.is_empty() && batch.relocated.is_empty() {
            return Ok(());
        }
        self.batch = batch;
        let CurrentSegment { number: segment, ref file, offset, .. } = self.current;
        let encoded = self.batch.encode(offset, self.sequence, self.salt, &mut self.buffer);
        file.write(offset, &encoded.slices()).map_err(|source| Fatal::Write { segment, source })?;
        let total = encoded.bytes;
        let started = Instant::now();
        file.sync().map_err(|source| Fatal::Sync { segment, source })?;
        let took = started.elapsed();
        let written = self.batch.locations(offset, segment);
        self.current.offset += total;
        self.sequence += 1;
        for request in &self.batch.requests {
            if let Some(record) = &request.record {
                let group = record.group;
                self.table.apply(record).map_err(|why| Fatal::Misused { group, why })?;
            }
            self.durable = request.id;
        }
        let batch = std::mem::take(&mut self.batch);
        let mut state = self.shared.state.lock();
        for (entry, length, location) in written {
            state.set_location(entry, length, location);
        }
        let bytes = batch.requests.iter().map(Request::bytes).sum::<u64>();
        state.queue.bytes -= bytes;
        state.stats.written_bytes += bytes;
        state.stats.syncs += 1;
        state.stats.sync_micros += took.as_micros() as u64;
        state.stats.relocated += batch.relocated.len() as u64;
        state.stats.reserve_bytes = (self.current.bytes - self.current.offset) + state.spare_bytes;
        state.trim_cache();
        drop(state);
        batch.requests.into_iter().filter_map(|request| request.done).for_each(|done| done());
        Ok(())
    }

    fn shut_down(&mut self, fatal: Option<Fatal>) {
        self.shared.state.lock().phase = Phase::Ended;
        if let (Some(fatal), Some(hook)) = (fatal, self.fatal.take()) {
            hook(fatal);
        }
        // The remaining callbacks are never called. Dropping them tells their callers that the log has ended.
        let in_flight = std::mem::take(&mut self.batch).requests;
        let queued = self.shared.state.lock().queue.clear();
        drop((in_flight, queued));
    }
}

/// What a round does if there is no work.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenIdle {
    Wait,
    Return,
}

/// The result of a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Round {
    /// Something was written and synced, or segments were maintained.
    Done,
    Idle,
    /// The log has ended: it was closed, or has failed.
    Ended,
}

/// Does the log thread's work when told to. For simulations, in which nothing may depend on the operating system's
/// scheduling of threads. Created by [`crate::Wal::open_driven`].
pub struct Driver {
    /// None once the log has ended.
    writer: Option<WriterGuard>,
}

impl Driver {
    pub(crate) fn new(writer: Writer) -> Self {
        Self { writer: Some(WriterGuard(writer)) }
    }

    /// Writes and syncs as many waiting requests as fit one frame, and runs their callbacks.
    pub fn round(&mut self) -> Round {
        let round = self.writer.as_mut().map_or(Round::Ended, |writer| writer.round(WhenIdle::Return));
        if round == Round::Ended {
            self.writer = None;
        }
        round
    }
}

/// Ends the log after the last round, and also if the log thread panics: otherwise, callers would wait forever.
struct WriterGuard(Writer);

impl WriterGuard {
    fn round(&mut self, when_idle: WhenIdle) -> Round {
        let fatal = match self.0.round(when_idle) {
            Ok(Round::Ended) => None,
            Ok(round) => return round,
            Err(fatal) => Some(fatal),
        };
        self.0.shut_down(fatal);
        Round::Ended
    }
}

impl Drop for WriterGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.shut_down(Some(Fatal::Panicked));
        }
    }
}
