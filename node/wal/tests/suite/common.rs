//! Helpers for the log's tests.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;

use bytes::Bytes;
use raftduck_model::{GroupId, LogId, ReplicaId};
use raftduck_wal::testing::MemDisk;
use raftduck_wal::{DurableCallback, Entry, Fatal, FatalHook, GroupLog, GroupState, OpenError, Options, Wal};

pub(crate) const FOLDER: &str = "/log";

/// Small sizes, so that tests use many segments.
pub(crate) const SMALL: Options =
    Options { segment_bytes: 32 << 10, batch_bytes: 8 << 10, cache_bytes: 4 << 10, queue_bytes: 64 << 10 };

/// A fatal hook for tests in which nothing may fail.
pub(crate) fn must_not_fail() -> FatalHook {
    Box::new(|fatal| panic!("the log cannot continue: {fatal:?}"))
}

pub(crate) fn open(disk: &MemDisk) -> Wal {
    try_open(disk, SMALL).unwrap()
}

pub(crate) fn try_open(disk: &MemDisk, options: Options) -> Result<Wal, OpenError> {
    Wal::open(Arc::new(disk.clone()), Path::new(FOLDER), options, must_not_fail())
}

/// A log, and the failures that it reports.
pub(crate) fn open_reporting(disk: &MemDisk, options: Options) -> (Wal, mpsc::Receiver<Fatal>) {
    let (sender, fatals) = mpsc::channel();
    let hook: FatalHook = Box::new(move |fatal| sender.send(fatal).unwrap());
    (Wal::open(Arc::new(disk.clone()), Path::new(FOLDER), options, hook).unwrap(), fatals)
}

/// An empty disk, a log on it, and the log of group 1.
pub(crate) fn new_log() -> (MemDisk, Wal, GroupLog) {
    let disk = MemDisk::new();
    let wal = open(&disk);
    let log = wal.group(GroupId(1));
    (disk, wal, log)
}

/// Closes the log, opens it again, and checks that its content is the same.
pub(crate) fn reopen(wal: &Wal, disk: &MemDisk) -> Wal {
    let before = read_all(wal);
    wal.close();
    let again = open(disk);
    assert_eq!(read_all(&again), before);
    again
}

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId { term, leader: ReplicaId(7), index }
}

pub(crate) fn entry(term: u64, index: u64, payload: impl Into<Bytes>) -> Entry {
    Entry { id: log_id(term, index), payload: payload.into() }
}

/// A callback, and a channel on which to wait for it.
pub(crate) fn done() -> (DurableCallback, mpsc::Receiver<()>) {
    let (sender, receiver) = mpsc::channel();
    (Box::new(move || sender.send(()).unwrap_or_default()), receiver)
}

/// Appends entries and waits until they are durable.
pub(crate) fn append(log: &GroupLog, entries: Vec<Entry>) {
    let (done, receiver) = done();
    log.append(entries, done);
    receiver.recv().expect("the log thread ended");
}

/// Appends an entry of this size at each index, one after the other.
pub(crate) fn append_each(log: &GroupLog, indexes: RangeInclusive<u64>, bytes: usize) {
    for index in indexes {
        append(log, vec![entry(1, index, vec![index as u8; bytes])]);
    }
}

pub(crate) fn save_vote(log: &GroupLog, vote: &'static [u8]) {
    let (done, receiver) = done();
    log.save_vote(Bytes::from_static(vote), done);
    receiver.recv().expect("the log thread ended");
}

/// The whole content of the log, for each group.
pub(crate) fn read_all(wal: &Wal) -> Vec<(GroupId, GroupState, Vec<Entry>)> {
    let all = |group| {
        let log = wal.group(group);
        (group, log.state(), log.read(0, u64::MAX, usize::MAX).unwrap())
    };
    wal.groups().into_iter().map(all).collect()
}
