//! Decides when a checkpoint is due, and holds the journal, whose lock keeps transactions out while a checkpoint
//! begins.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, MappedMutexGuard, Mutex, MutexGuard};
use raftduck_duckdb::Fault;
use rustix::fs::statvfs;
use tokio::sync::watch;

use crate::apply::journal::Journal;
use crate::error::CheckpointError;
use crate::store::options::StoreOptions;

/// How often a transaction checks whether a checkpoint has begun. A checkpoint needs a sync to begin.
const BEGIN_POLL_INTERVAL: Duration = Duration::from_micros(200);

/// No checkpoint begins if the volume has less free space than this. DuckDB invalidates a database whose checkpoint
/// finds no space, and then it could not be read either. A checkpoint of little data needs less than half of this. The
/// limit is not higher because the log's next segment may take nearly all free space, and segments are only removed
/// after a checkpoint.
const MIN_FREE_BYTES: u64 = 4 << 20;
/// With this much free space, or a fifth of the volume, a worker is not about to refuse rows.
const SPARE_BYTES: u64 = 20 << 30;
/// A checkpoint is due once new rows would take the so manyth part of the free space. They take it in the log too, and more
/// arrive while it is written.
const FREE_SPACE_DIVISOR: u64 = 8;
/// How often a checkpoint that waits for free space checks for it.
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The changes that no checkpoint contains yet, and the requests for checkpoints.
pub(crate) struct Checkpoints {
    due: Mutex<PendingWork>,
    changed: Condvar,
    /// Locked by each transaction while it is written, and by a checkpoint while it writes the journal.
    gate: Mutex<Gate>,
    /// A file that DuckDB creates beside the store's file when a checkpoint begins, and removes when it ends.
    marker: PathBuf,
    /// See [`StoreOptions::applies_during_checkpoints`].
    applies_during: bool,
    /// The bytes of applied rows that no finished checkpoint contains.
    unwritten: AtomicU64,
    /// The number of completed requests.
    pub completed: watch::Sender<u64>,
}

#[derive(Default)]
struct Gate {
    /// A checkpoint is being written. It contains what was in the journal.
    is_checkpointing: bool,
    /// Transactions may be written during that checkpoint, once it has begun.
    applies_during: bool,
    journal: Journal,
}

/// Lets transactions continue when it is dropped, even if the checkpoint panics. Otherwise, closing the store would
/// wait for the apply thread for ever.
struct CheckpointGuard<'a>(&'a Mutex<Gate>);

impl Drop for CheckpointGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().is_checkpointing = false;
    }
}

#[derive(Default)]
struct PendingWork {
    bytes: u64,
    rows: u64,
    /// The bytes of new rows, and whether they are many for the volume's free space.
    new_bytes: u64,
    is_cramped: bool,
    since: Option<Instant>,
    /// See [`Checkpoints::begin_after`].
    deadline: Option<Instant>,
    requests: u64,
    stop: bool,
    /// See [`Checkpoints::hold`].
    held_until: Option<Instant>,
    is_running: bool,
}

impl PendingWork {
    /// Adds the size of a commit. Returns whether to wake the checkpoint thread: for the first change, since it has to
    /// wait for [`StoreOptions::checkpoint_age`] from then on, and if a checkpoint is due.
    fn add(&mut self, options: &StoreOptions, bytes: u64, rows: u64) -> bool {
        let is_first = self.since.is_none();
        self.since.get_or_insert_with(Instant::now);
        self.bytes += bytes;
        self.rows += rows;
        is_first || self.is_large(options)
    }

    fn hold(&self) -> Option<Instant> {
        self.held_until.filter(|end| !self.stop && Instant::now() < *end)
    }

    fn is_large(&self, options: &StoreOptions) -> bool {
        self.bytes >= options.checkpoint_bytes || self.rows >= options.checkpoint_rows || self.is_cramped
    }
}

impl Checkpoints {
    /// `marker` is the path of the write-ahead log that DuckDB would create for the store's file.
    pub(crate) fn new(marker: PathBuf, applies_during: bool) -> Self {
        Self {
            due: Mutex::default(),
            changed: Condvar::new(),
            gate: Mutex::default(),
            marker,
            applies_during,
            unwritten: AtomicU64::new(0),
            completed: watch::Sender::new(0),
        }
    }

    /// Locks the journal for a transaction, which notes there what it has applied. Waits while a checkpoint begins. No
    /// checkpoint begins until the guard is dropped.
    ///
    /// DuckDB first chooses which commits a checkpoint contains, and then marks it as active
    /// (`ActiveCheckpointWrapper::GetCheckpointTransaction` in its `checkpoint_manager.cpp`). After a commit between
    /// the two, the file could have its rows without its applied index, or the reverse. DuckDB's write-ahead log has a
    /// lock against that, but a store's transactions do not write one. The marker file appears after both steps.
    pub(crate) fn journal(&self) -> MappedMutexGuard<'_, Journal> {
        loop {
            let gate = self.gate.lock();
            if !gate.is_checkpointing || gate.applies_during && self.marker.exists() {
                return MutexGuard::map(gate, |gate| &mut gate.journal);
            }
            drop(gate);
            std::thread::sleep(BEGIN_POLL_INTERVAL);
        }
    }

    /// Writes a checkpoint: `flush` writes the journal to the file, and `work` does the rest. From the start of
    /// `flush`, no transaction is written until the checkpoint has begun, or until `work` has ended if `alone` is set.
    /// If `flush` fails, there is no checkpoint.
    pub(crate) fn write<T>(
        &self,
        alone: bool,
        flush: impl FnOnce(&mut Journal) -> Result<(), Fault>,
        work: impl FnOnce() -> T,
    ) -> Result<T, Fault> {
        let mut gate = self.gate.lock();
        flush(&mut gate.journal)?;
        // This checkpoint also has what was written since it became due.
        let mut due = self.due.lock();
        (due.bytes, due.rows, due.new_bytes, due.is_cramped) = (0, 0, 0, false);
        drop(due);
        (gate.is_checkpointing, gate.applies_during) = (true, self.applies_during && !alone);
        drop(gate);
        let _checkpointing = CheckpointGuard(&self.gate);
        Ok(work())
    }

    /// Records the size of a commit of the apply thread.
    pub(crate) fn note(&self, options: &StoreOptions, bytes: u64, rows: u64) {
        if self.due.lock().add(options, bytes, rows) {
            self.changed.notify_one();
        }
    }

    /// The same for rows that come from no log. The limit of rows only bounds what a restart has to replay.
    pub(crate) fn note_unlogged(&self, options: &StoreOptions, bytes: u64) {
        self.note_new_rows(bytes);
        self.note(options, bytes, 1);
    }

    /// Records the size of rows for which the file will need room. Call it before [`Self::note`].
    pub(crate) fn note_new_rows(&self, bytes: u64) {
        self.unwritten.fetch_add(bytes, Relaxed);
        let mut due = self.due.lock();
        due.new_bytes += bytes;
        if bytes > 0 && due.new_bytes > MIN_FREE_BYTES {
            let most = MutexGuard::unlocked(&mut due, || self.volume().map(|(_, free)| free / FREE_SPACE_DIVISOR));
            due.is_cramped = most.is_some_and(|most| due.new_bytes > most);
        }
    }

    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.unwritten.load(Relaxed)
    }

    /// Takes what [`Self::unwritten_bytes`] was when a checkpoint began, which has now finished.
    pub(crate) fn note_written(&self, bytes: u64) {
        self.unwritten.fetch_sub(bytes, Relaxed);
    }

    /// Makes a checkpoint due after this time, unless that is set anew before.
    pub(crate) fn begin_after(&self, pause: Duration) {
        let deadline = Instant::now() + pause;
        if self.due.lock().deadline.replace(deadline).is_none_or(|before| deadline < before) {
            self.changed.notify_one();
        }
    }

    /// Sets the time of [`Self::begin_after`] anew, if there is one.
    pub(crate) fn postpone(&self, pause: Duration) {
        if let Some(deadline) = &mut self.due.lock().deadline {
            *deadline = Instant::now() + pause;
        }
    }

    /// Requests a checkpoint without waiting for it. It is complete once `completed` has reached the returned number.
    pub(crate) fn request(&self) -> u64 {
        let mut due = self.due.lock();
        due.requests += 1;
        self.changed.notify_one();
        due.requests
    }

    /// Keeps checkpoints from beginning for a time. Only the first call after a checkpoint counts, so they cannot
    /// starve.
    pub(crate) fn hold(&self, time: Duration) {
        self.due.lock().held_until.get_or_insert(Instant::now() + time);
    }

    pub(crate) fn is_held(&self) -> bool {
        self.due.lock().hold().is_some()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.due.lock().is_running
    }

    /// Like [`Self::request`], and ends a hold.
    pub(crate) fn request_now(&self) -> u64 {
        self.due.lock().held_until = Some(Instant::now());
        self.request()
    }

    /// The number of requests so far.
    #[cfg(test)]
    pub(crate) fn requests(&self) -> u64 {
        self.due.lock().requests
    }

    /// Whether to continue waiting for a request that was made at `asked`: until `patience` has passed, and after that
    /// as long as a checkpoint is being written. Readers may prevent a checkpoint from beginning. But once it has
    /// begun, it completes by itself, however much it has to write.
    pub(crate) fn should_wait(&self, request: u64, asked: Instant, patience: Duration) -> bool {
        let is_completed = *self.completed.borrow() >= request;
        !is_completed && (asked.elapsed() < patience || self.is_writing())
    }

    fn is_writing(&self) -> bool {
        let is_checkpointing = self.gate.lock().is_checkpointing;
        is_checkpointing && self.marker.exists()
    }

    /// Requests a checkpoint that begins after this call, and waits until it is complete.
    pub(crate) async fn request_and_wait(&self) -> Result<(), CheckpointError> {
        if self.due.lock().stop {
            return Err(CheckpointError);
        }
        self.wait_for_request(self.request()).await
    }

    /// Waits until the checkpoint that [`Self::request`] requested is complete.
    pub(crate) async fn wait_for_request(&self, request: u64) -> Result<(), CheckpointError> {
        match self.completed.subscribe().wait_for(|completed| *completed >= request).await {
            Ok(completed) if *completed != u64::MAX => Ok(()),
            _ => Err(CheckpointError),
        }
    }

    /// Stops the checkpoint thread. If there are changes to write, it first writes a last checkpoint, except after a
    /// halt.
    pub(crate) fn stop(&self) {
        self.due.lock().stop = true;
        self.changed.notify_one();
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.due.lock().stop
    }

    /// Waits until the volume has space for a checkpoint. Returns false if the thread should end instead. That loses
    /// nothing, since the Raft logs have everything that the file lacks.
    pub(crate) fn wait_for_room(&self) -> bool {
        let mut is_reported = false;
        while self.lacks_room() {
            if !std::mem::replace(&mut is_reported, true) {
                tracing::error!("the volume is full: nothing is written to the file until there is room");
            }
            let mut due = self.due.lock();
            if due.stop {
                return false;
            }
            self.changed.wait_for(&mut due, SPACE_POLL_INTERVAL);
        }
        true
    }

    /// Whether the volume is too full for a checkpoint. If the file system does not report its free space, a checkpoint
    /// has to try.
    pub(crate) fn lacks_room(&self) -> bool {
        self.volume().is_some_and(|(_, free)| free < MIN_FREE_BYTES)
    }

    /// Its total and its free bytes, if the file system reports them.
    pub(crate) fn volume(&self) -> Option<(u64, u64)> {
        let volume =
            statvfs(self.marker.parent().unwrap_or(Path::new("."))).ok().filter(|volume| volume.f_blocks > 0)?;
        Some([volume.f_blocks, volume.f_bavail].map(|blocks| blocks.saturating_mul(volume.f_frsize)).into())
    }

    /// Whether the volume has room for work that can wait.
    pub(crate) fn has_spare_room(&self) -> bool {
        self.spare_bytes() > 0
    }

    /// How much such work may write.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.volume().map_or(u64::MAX, |(total, free)| free.saturating_sub((total / 5).min(SPARE_BYTES)))
    }

    /// Waits until a checkpoint is due, and returns the number of requests that it completes. None if the thread should
    /// end.
    pub(crate) fn wait(&self, options: &StoreOptions) -> Option<u64> {
        let mut due = self.due.lock();
        due.is_running = false;
        loop {
            if let Some(end) = due.hold() {
                self.changed.wait_until(&mut due, end);
                continue;
            }
            let deadline = due.since.map(|since| since + options.checkpoint_age).into_iter().chain(due.deadline).min();
            let is_due = due.is_large(options)
                || deadline.is_some_and(|deadline| deadline <= Instant::now())
                || due.requests > *self.completed.borrow()
                || (due.stop && due.since.is_some());
            if is_due {
                *due =
                    PendingWork { requests: due.requests, stop: due.stop, is_running: true, ..PendingWork::default() };
                return Some(due.requests);
            }
            if due.stop {
                return None;
            }
            match deadline {
                Some(deadline) => _ = self.changed.wait_until(&mut due, deadline),
                None => self.changed.wait(&mut due),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::{Arc, mpsc};

    use super::*;

    #[test]
    fn only_the_first_change_and_a_due_checkpoint_wake_the_thread() {
        let options = StoreOptions::new(256 << 20, 1, PathBuf::new(), Arc::new(|_| {}));
        for (bytes, rows) in [(options.checkpoint_bytes, 0), (0, options.checkpoint_rows)] {
            let mut due = PendingWork::default();
            let wakes = [(1, 1), (1, 1), (bytes, rows)].map(|(bytes, rows)| due.add(&options, bytes, rows));
            assert_eq!(wakes, [true, false, true]);
        }
    }

    #[test]
    fn no_transaction_is_written_until_a_checkpoint_has_begun() {
        let folder = tempfile::tempdir().unwrap();
        let marker = folder.path().join("store.duckdb.wal");
        let checkpoints = Checkpoints::new(marker.clone(), true);
        drop(checkpoints.journal());
        let (sender, written) = mpsc::channel();
        std::thread::scope(|scope| {
            let work = || {
                scope.spawn(|| {
                    let _journal = checkpoints.journal();
                    sender.send(marker.exists()).unwrap();
                });
                // Nothing may be written before the marker exists, however long that takes.
                std::thread::yield_now();
                assert!(written.try_recv().is_err());
                std::fs::write(&marker, "").unwrap();
                assert!(written.recv().unwrap());
            };
            checkpoints.write(false, |_| Ok(()), work).unwrap();
        });
    }

    /// Adding a column to a large table takes longer than any `patience`. Previously, queries were ended meanwhile, and
    /// finally the store halted.
    #[test]
    fn a_checkpoint_that_has_begun_is_waited_for_however_long_it_takes() {
        let folder = tempfile::tempdir().unwrap();
        let marker = folder.path().join("store.duckdb.wal");
        let checkpoints = Checkpoints::new(marker.clone(), true);
        let (request, asked) = (checkpoints.request(), Instant::now());
        let should_wait = |patience| checkpoints.should_wait(request, asked, patience);
        assert!(should_wait(Duration::MAX) && !should_wait(Duration::ZERO));
        let work = || {
            assert!(!should_wait(Duration::ZERO), "it has not begun");
            std::fs::write(&marker, "").unwrap();
            assert!(should_wait(Duration::ZERO));
        };
        checkpoints.write(false, |_| Ok(()), work).unwrap();
        assert!(!should_wait(Duration::ZERO));
        checkpoints.completed.send_replace(request);
        assert!(!should_wait(Duration::MAX));
    }

    #[test]
    fn a_checkpoint_that_ends_by_a_panic_holds_no_transaction_up() {
        let checkpoints = Checkpoints::new(PathBuf::new(), false);
        let write = || checkpoints.write::<()>(false, |_| Ok(()), || panic!("on purpose"));
        assert!(catch_unwind(AssertUnwindSafe(write)).is_err());
        assert!(!checkpoints.gate.lock().is_checkpointing);
    }
}
