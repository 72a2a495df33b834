//! The log's behaviour without failures.

use std::sync::{Arc, mpsc};

use raftduck_model::{GroupId, LogId};
use raftduck_wal::testing::{MemDisk, open_folder};
use raftduck_wal::{Fatal, GroupLog, OpenError, Options, RealDisk, Room, Wal};

use crate::common::*;

#[test]
fn what_was_appended_is_read_before_it_is_durable_and_after_reopening() {
    let (disk, wal, log) = new_log();
    let entries = vec![entry(1, 1, "one"), entry(1, 2, ""), entry(2, 3, vec![0; 5000])];
    let (done, receiver) = done();
    log.append(entries.clone(), done);
    assert_eq!(log.read(0, 9, usize::MAX).unwrap(), entries);
    receiver.recv().unwrap();
    save_vote(&log, b"a vote");
    log.save_committed(log_id(1, 2));
    let found = read_all(&reopen(&wal, &disk));
    assert_eq!(found[0].1.committed, Some(log_id(1, 2)));
    assert_eq!(found[0].2, entries);
}

#[test]
fn reading_gives_at_least_one_entry_and_stops_at_the_byte_limit() {
    let (.., log) = new_log();
    append(&log, (1..=4).map(|index| entry(1, index, vec![1; 100])).collect());
    let indexes = |from, to, most| log.read(from, to, most).unwrap().iter().map(|e| e.id.index).collect::<Vec<_>>();
    assert_eq!(indexes(1, 5, 0), [1]);
    assert_eq!(indexes(2, 5, 250), [2, 3]);
    assert_eq!(indexes(0, u64::MAX, usize::MAX), [1, 2, 3, 4]);
    assert_eq!(indexes(3, 3, usize::MAX), [0_u64; 0]);
    assert_eq!(indexes(5, 9, usize::MAX), [0_u64; 0]);
    assert_eq!(indexes(9, 2, usize::MAX), [0_u64; 0]);
}

#[test]
fn a_truncated_end_is_replaced_and_stays_replaced() {
    let (disk, wal, log) = new_log();
    append(&log, (1..=5).map(|index| entry(1, index, "old")).collect());
    log.truncate_after(Some(log_id(1, 2)));
    assert_eq!(log.state().last, Some(log_id(1, 2)));
    append(&log, vec![entry(2, 3, "new")]);
    // An append also replaces entries without a truncation before it.
    append(&log, vec![entry(3, 3, "newer"), entry(3, 4, "newer")]);
    assert_eq!(log.state().last, Some(log_id(3, 4)));
    assert_eq!(log.read(3, 4, 99).unwrap(), [entry(3, 3, "newer")]);
    let wal = reopen(&wal, &disk);
    let log = wal.group(GroupId(1));
    log.truncate_after(None);
    assert_eq!(log.state().last, None);
    append(&log, vec![entry(4, 8, "a log may start anywhere")]);
    wal.close();
    assert_eq!(open(&disk).group(GroupId(1)).read(0, 99, 99).unwrap().len(), 1);
}

#[test]
fn a_purge_beyond_the_end_moves_the_end() {
    let (disk, wal, log) = new_log();
    append(&log, (0..=5).map(|index| entry(1, index, "x")).collect());
    log.purge(log_id(1, 2));
    assert_eq!(log.read(0, 99, usize::MAX).unwrap().len(), 3);
    log.purge(log_id(4, 90));
    log.purge(log_id(4, 80));
    let state = log.state();
    assert_eq!((state.purged, state.last, state.bytes), (Some(log_id(4, 90)), Some(log_id(4, 90)), 0));
    append(&log, vec![entry(4, 91, "after the snapshot")]);
    reopen(&wal, &disk);
}

#[test]
fn small_entries_count_for_the_memory_that_they_take() {
    let (disk, wal, log) = new_log();
    append(&log, (1..=10).map(|index| entry(1, index, "x")).chain([entry(1, 11, vec![0; 5000])]).collect());
    assert_eq!(log.state().bytes, 10 * 512 + 5000);
    wal.close();
    let log = open(&disk).group(GroupId(1));
    assert_eq!(log.state().bytes, 10 * 512 + 5000);
    log.purge(log_id(1, 9));
    assert_eq!(log.state().bytes, 512 + 5000);
}

#[test]
fn conflicts_with_committed_entries_are_reported() {
    let (.., log) = new_log();
    let look = |applied, positions: &[LogId]| log.has_committed(applied, positions.iter().copied());
    append(&log, (1..=9).map(|index| entry(2, index, "x")).collect());
    assert_eq!(look(None, &[log_id(3, 1)]), Ok(false), "nothing is committed");
    log.purge(log_id(2, 3));
    log.save_committed(log_id(2, 6));
    assert_eq!(look(None, &[log_id(2, 5), log_id(2, 6)]), Ok(true));
    assert_eq!(look(None, &[log_id(2, 5), log_id(2, 6), log_id(3, 7)]), Ok(false));
    assert_eq!(look(None, &[log_id(2, 5), log_id(3, 6)]), Err((log_id(3, 6), log_id(2, 6))));
    assert_eq!(look(Some(log_id(2, 7)), &[log_id(3, 7)]), Err((log_id(3, 7), log_id(2, 7))));
    assert_eq!(look(Some(log_id(3, 8)), &[log_id(3, 7)]), Ok(false), "these entries are being replaced by a snapshot");
    // Of the purged entries, only the last is known. None of them can have a later term.
    assert_eq!(look(None, &[log_id(1, 2), log_id(2, 3)]), Ok(true));
    assert_eq!(look(None, &[log_id(1, 3)]), Err((log_id(1, 3), log_id(2, 3))));
    assert_eq!(look(None, &[log_id(3, 2)]), Err((log_id(3, 2), log_id(2, 3))));
}

#[test]
fn a_removed_group_leaves_nothing_and_may_come_back() {
    let (disk, wal, log) = new_log();
    append(&log, vec![entry(1, 1, "x")]);
    save_vote(&log, b"vote");
    wal.remove_group(GroupId(1));
    assert!(log.state().is_empty());
    assert_eq!(wal.groups(), []);
    wal.close();
    let wal = open(&disk);
    assert_eq!(wal.groups(), []);
    append(&wal.group(GroupId(1)), vec![entry(9, 1, "again")]);
    wal.close();
    assert_eq!(open(&disk).group(GroupId(1)).read(0, 9, 9).unwrap(), [entry(9, 1, "again")]);
}

#[test]
fn callbacks_run_in_the_order_of_the_requests() {
    let wal = open(&MemDisk::new());
    let (sender, receiver) = mpsc::channel();
    for number in 1..=500_u64 {
        let sender = sender.clone();
        let done = Box::new(move || sender.send(number).unwrap());
        match number % 3 {
            0 => wal.group(GroupId(2)).save_vote(vec![1; 200].into(), done),
            1 => wal.group(GroupId(1)).append(Vec::new(), done),
            _ => wal.group(GroupId(number as u32)).append(vec![entry(1, 1, vec![7; 300])], done),
        }
    }
    drop(sender);
    assert_eq!(receiver.iter().collect::<Vec<_>>(), (1..=500).collect::<Vec<_>>());
}

#[test]
fn closing_writes_what_waits_and_ignores_what_comes_later() {
    let (disk, wal, log) = new_log();
    let (first, first_done) = done();
    log.append(vec![entry(1, 1, "in time")], first);
    log.save_committed(log_id(1, 1));
    wal.close();
    first_done.recv().unwrap();
    let (late, late_done) = done();
    log.append(vec![entry(1, 2, "late")], late);
    assert!(late_done.recv().is_err(), "the callback was called after the log was closed");
    wal.close();
    let state = open(&disk).group(GroupId(1)).state();
    assert_eq!((state.last, state.committed), (Some(log_id(1, 1)), Some(log_id(1, 1))));
}

#[test]
fn saving_the_committed_position_syncs_nothing() {
    let (disk, wal, log) = new_log();
    append(&log, vec![entry(1, 1, "x")]);
    let (syncs, writes) = (disk.syncs(), disk.writes());
    (1..1000).for_each(|index| log.save_committed(log_id(1, index)));
    append(&log, vec![entry(1, 2, "y")]);
    assert_eq!((disk.syncs(), disk.writes()), (syncs + 1, writes + 1));
    let queued = wal.stats().queue_bytes;
    (1000..2000).for_each(|index| log.save_committed(log_id(1, index)));
    assert!(wal.stats().queue_bytes < queued + 100, "commit positions are not merged in the queue");
    assert_eq!(log.state().committed, Some(log_id(1, 1999)));
    log.save_committed(log_id(1, 7));
    assert_eq!(log.state().committed, Some(log_id(1, 1999)), "the commit position moved back");
}

#[test]
fn only_recent_payloads_stay_in_memory_and_older_ones_are_read_back() {
    let (_, wal, log) = new_log();
    append_each(&log, 1..=100, 1000);
    // The cache is trimmed before the last append's callback runs.
    assert!(wal.stats().cache_bytes <= SMALL.cache_bytes as u64);
    for found in log.read(1, 101, usize::MAX).unwrap() {
        assert_eq!(found, entry(1, found.id.index, vec![found.id.index as u8; 1000]));
    }
}

#[test]
fn an_invalid_request_ends_the_log() {
    let misuses: [fn(&GroupLog); 5] = [
        |log| log.append(vec![entry(1, 4, "behind a gap")], done().0),
        |log| log.append(vec![entry(1, 3, "a"), entry(1, 5, "with a gap")], done().0),
        |log| log.append(vec![entry(1, 1, "where it is purged")], done().0),
        |log| log.append(vec![entry(1, 3, vec![1; 17 << 10])], done().0),
        |log| log.save_vote(vec![1; 257].into(), done().0),
    ];
    for misuse in misuses {
        let disk = MemDisk::new();
        let (wal, fatals) = open_reporting(&disk, SMALL);
        let log = wal.group(GroupId(1));
        append(&log, vec![entry(1, 1, "x"), entry(1, 2, "y")]);
        log.purge(log_id(1, 1));
        misuse(&log);
        assert!(matches!(fatals.recv().unwrap(), Fatal::Misused { group: GroupId(1), .. }));
        drop((wal, log));
        assert_eq!(open(&disk).group(GroupId(1)).state().last, Some(log_id(1, 2)));
    }
}

#[test]
fn a_queue_above_its_bound_is_busy_until_it_is_written() {
    let (_, wal, log) = new_log();
    // The log thread stays in this callback until the queue was checked.
    let (hold, held) = mpsc::channel::<()>();
    log.append(vec![entry(1, 1, "x")], Box::new(move || held.recv().unwrap()));
    assert_eq!(wal.room(), Room::Ok);
    let (done, receiver) = done();
    log.append((2..=20).map(|index| entry(1, index, vec![1; 4096])).collect(), done);
    assert_eq!(wal.room(), Room::Busy);
    hold.send(()).unwrap();
    receiver.recv().unwrap();
    assert_eq!(wal.room(), Room::Ok);
    assert_eq!(wal.stats().queue_bytes, 0);
}

#[test]
fn a_folder_is_opened_once_at_a_time() {
    let folder = tempfile::tempdir().unwrap();
    let open = || Wal::open(Arc::new(RealDisk), folder.path(), Options::default(), must_not_fail());
    let first = open().unwrap();
    assert!(matches!(open(), Err(OpenError::InUse(_))));
    append(&first.group(GroupId(1)), vec![entry(1, 1, "x")]);
    first.close();
    let again = open_folder(folder.path(), Options::default()).unwrap();
    assert_eq!(again.group(GroupId(1)).state().last, Some(log_id(1, 1)));
}

#[test]
fn options_that_contradict_themselves_are_refused() {
    for segment_bytes in [0, 4096, 20_000, 2 << 30] {
        let result = try_open(&MemDisk::new(), Options { segment_bytes, ..SMALL });
        assert!(matches!(result, Err(OpenError::Options(_))));
    }
}

#[test]
fn many_threads_append_to_many_groups() {
    const EACH: u64 = 300;
    let (disk, wal, _) = new_log();
    std::thread::scope(|scope| {
        for group in 0..16 {
            let log = wal.group(GroupId(group % 8));
            let half = u64::from(group / 8);
            if half == 0 {
                scope.spawn(move || {
                    let mut waiting = Vec::new();
                    for index in 1..=EACH {
                        let (done, receiver) = done();
                        log.append(vec![entry(1, index, format!("{group} {index}"))], done);
                        waiting.push(receiver);
                    }
                    waiting.iter().for_each(|receiver| receiver.recv().unwrap());
                });
            } else {
                // Concurrent readers never see a gap in the log.
                scope.spawn(move || {
                    while log.state().last.is_none_or(|last| last.index < EACH) {
                        let read = log.read(0, u64::MAX, usize::MAX).unwrap();
                        assert!(read.iter().enumerate().all(|(at, entry)| entry.id.index == at as u64 + 1));
                    }
                });
            }
        }
    });
    let found = read_all(&reopen(&wal, &disk));
    assert!(found.iter().all(|(.., entries)| entries.len() == EACH as usize));
}
