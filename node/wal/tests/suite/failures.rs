//! Disks that fail or are full.

use std::thread;
use std::time::{Duration, Instant};

use raftduck_model::GroupId;
use raftduck_wal::testing::MemDisk;
use raftduck_wal::{Fatal, GroupLog, Room, Wal};

use crate::common::*;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the log reports this room.
fn wait_for_room(wal: &Wal, room: Room) {
    let began = Instant::now();
    while wal.room() != room {
        assert!(began.elapsed() < TIMEOUT, "{:?}: {:?}", wal.room(), wal.stats());
        thread::yield_now();
    }
}

/// Appends 3,000 bytes at `index`. Returns whether they became durable.
fn try_append(log: &GroupLog, index: u64) -> bool {
    let (done, receiver) = done();
    log.append(vec![entry(1, index, vec![index as u8; 3000])], done);
    receiver.recv().is_ok()
}

/// A log on a disk with space for this many segments, filled until it reports that it is full. Also returns its last
/// index.
fn full_log(segments: u64) -> (MemDisk, Wal, u64) {
    let disk = MemDisk::new();
    disk.set_capacity(segments * SMALL.segment_bytes);
    let wal = open(&disk);
    let mut index = 0;
    while wal.room() != Room::Full {
        index += 1;
        append(&wal.group(GroupId(1)), vec![entry(1, index, vec![index as u8; 3000])]);
    }
    (disk, wal, index)
}

#[test]
fn after_a_failed_sync_nothing_is_written_synced_or_acknowledged_again() {
    type Break = fn(&MemDisk);
    let breaks: [(Break, bool); 2] = [(|disk| disk.fail_sync(0), true), (|disk| disk.fail_write(0), false)];
    for (break_it, is_sync) in breaks {
        let disk = MemDisk::new();
        let (wal, fatals) = open_reporting(&disk, SMALL);
        let log = wal.group(GroupId(1));
        assert!(try_append(&log, 1));
        break_it(&disk);
        assert!(!try_append(&log, 2), "the entry was acknowledged after the disk failed");
        let fatal = fatals.recv().unwrap();
        assert!(matches!(fatal, Fatal::Sync { segment: 1, .. }) == is_sync, "{fatal:?}");
        let (writes, syncs) = (disk.writes(), disk.syncs());
        assert!(!try_append(&log, 3));
        let (vote, saved) = done();
        log.save_vote(b"late".as_slice().into(), vote);
        assert!(saved.recv().is_err());
        wal.close();
        assert_eq!((disk.writes(), disk.syncs()), (writes, syncs));
        assert!(fatals.try_recv().is_err(), "the fatal hook was called twice");
        // The second entry may or may not be there. The first one must be.
        for keep in [false, true] {
            let read = read_all(&open(&disk.crash(|| keep)))[0].2.clone();
            assert_eq!(read.first(), Some(&entry(1, 1, vec![1; 3000])));
            assert!(read.len() <= 2);
        }
    }
}

#[test]
fn bytes_left_by_a_failed_sync_are_synced_before_they_are_used() {
    let disk = MemDisk::new();
    let (wal, fatals) = open_reporting(&disk, SMALL);
    let log = wal.group(GroupId(1));
    disk.fail_sync(0);
    assert!(!try_append(&log, 1));
    fatals.recv().unwrap();
    wal.close();
    // The next process sees bytes that the kernel treats as clean, and appends to them.
    let wal = open(&disk);
    assert_eq!(wal.group(GroupId(1)).state().last, Some(log_id(1, 1)));
    append(&wal.group(GroupId(1)), vec![entry(1, 2, "on top")]);
    let before = read_all(&wal);
    assert_eq!(read_all(&open(&disk.crash(|| false))), before);
}

#[test]
fn a_full_disk_is_reported_while_votes_and_purges_still_fit() {
    let (disk, wal, last) = full_log(5);
    let log = wal.group(GroupId(1));
    assert!(wal.stats().reserve_bytes > SMALL.segment_bytes / 2, "{:?}", wal.stats());
    // Requests that were already under way when the disk became full still succeed.
    assert!(try_append(&log, last + 1));
    save_vote(&log, b"a vote");
    assert_eq!(wal.room(), Room::Full);
    // Opening a log takes no space either.
    let wal = reopen(&wal, &disk);
    assert_eq!(wal.room(), Room::Full);
    let log = wal.group(GroupId(1));
    log.purge(log_id(1, last));
    save_vote(&log, b"another");
    wait_for_room(&wal, Room::Ok);
    append_each(&log, last + 2..=last + 9, 3000);
    reopen(&wal, &disk);
}

#[test]
fn an_unreadable_entry_is_reported_and_retried() {
    let (disk, wal, log) = new_log();
    append(&log, vec![entry(1, 1, "keeps the first segment")]);
    // Before it is reopened, the log still has the entry in memory.
    let wal = reopen(&wal, &disk);
    let (kept, busy) = (wal.group(GroupId(1)), wal.group(GroupId(2)));
    let mut index = 0;
    let mut write_until = |condition: &dyn Fn() -> bool| {
        let began = Instant::now();
        while !condition() {
            assert!(began.elapsed() < TIMEOUT, "{:?}", wal.stats());
            index += 1;
            append(&busy, vec![entry(1, index, vec![2; 3000])]);
            busy.purge(log_id(1, index));
            thread::sleep(Duration::from_millis(5));
        }
    };
    disk.fail_reads(true);
    write_until(&|| kept.unreadable_entry().is_some());
    assert_eq!((kept.unreadable_entry(), busy.unreadable_entry()), (Some(1), None));
    assert!(wal.stats().segments > 2);
    disk.fail_reads(false);
    write_until(&|| wal.stats().segments == 1);
    assert_eq!(kept.unreadable_entry(), None);
    assert_eq!(kept.read(1, 2, 99).unwrap(), [entry(1, 1, "keeps the first segment")]);
}

#[test]
fn freed_space_is_noticed_without_writes() {
    let (disk, wal, _) = full_log(3);
    let writes = disk.writes();
    disk.set_capacity(u64::MAX);
    wait_for_room(&wal, Room::Ok);
    assert_eq!(disk.writes(), writes);
}

#[test]
fn a_log_without_any_space_ends_and_keeps_acknowledged_entries() {
    let disk = MemDisk::new();
    disk.set_capacity(4 * SMALL.segment_bytes);
    let (wal, fatals) = open_reporting(&disk, SMALL);
    let log = wal.group(GroupId(1));
    let last = (1..).find(|index| !try_append(&log, *index)).unwrap() - 1;
    assert!(matches!(fatals.recv().unwrap(), Fatal::NoRoom { .. }));
    drop((wal, log));
    for keep in [false, true] {
        let disk = disk.crash(|| keep);
        let wal = open(&disk);
        let log = wal.group(GroupId(1));
        assert_eq!(log.state().last, Some(log_id(1, last)), "an entry that did not fit was written");
        assert_eq!(log.read(1, u64::MAX, usize::MAX).unwrap().len() as u64, last);
        assert_eq!(wal.room(), Room::Full);
        disk.set_capacity(u64::MAX);
        wait_for_room(&wal, Room::Ok);
        append(&log, vec![entry(1, last + 1, "there is space again")]);
    }
}
