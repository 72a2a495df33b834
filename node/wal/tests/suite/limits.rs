//! The largest possible entries, appends and numbers of groups.

use std::path::Path;
use std::sync::Arc;

use raftduck_model::GroupId;
use raftduck_wal::testing::MemDisk;
use raftduck_wal::{Fatal, Options, Round, Wal};

use crate::common::*;

#[test]
fn entries_of_the_largest_size_can_be_appended_and_relocated() {
    let (disk, wal, _) = new_log();
    let limit = (SMALL.segment_bytes / 2) as usize;
    for index in 1..=12 {
        append(&wal.group(GroupId(1)), vec![entry(1, index, vec![index as u8; limit])]);
        // A small entry beside each large one, which later keeps the segment from being removed.
        append(&wal.group(GroupId(2)), vec![entry(1, index, vec![index as u8; 10])]);
    }
    let wal = reopen(&wal, &disk);
    wal.group(GroupId(1)).purge(log_id(1, 11));
    for index in 13..100 {
        append(&wal.group(GroupId(3)), vec![entry(1, index, vec![3; limit])]);
        wal.group(GroupId(3)).purge(log_id(1, index));
        // Appends follow one another without a pause, and no large entry fits beside the one being written.
        let stats = wal.stats();
        assert!(stats.disk_bytes <= 3 * stats.live_bytes + 12 * SMALL.segment_bytes, "{stats:?}");
    }
    assert!(wal.stats().relocated > 0, "{:?}", wal.stats());
    let found = read_all(&reopen(&wal, &disk));
    assert_eq!(found[0].2, [entry(1, 12, vec![12; limit])]);
    assert_eq!(found[1].2.len(), 12);
}

#[test]
fn a_few_entries_keep_at_most_two_segments_of_an_idle_log() {
    for written in 1..=6 {
        let disk = Arc::new(MemDisk::new());
        let (wal, mut driver) = Wal::open_driven(disk, Path::new(FOLDER), SMALL, must_not_fail()).unwrap();
        let (kept, purged) = (wal.group(GroupId(1)), wal.group(GroupId(2)));
        kept.append(vec![entry(1, 1, "in the first segment")], done().0);
        (1..=written).for_each(|index| purged.append(vec![entry(1, index, vec![1; 16 << 10])], done().0));
        while driver.round() == Round::Done {}
        purged.purge(log_id(1, written));
        while driver.round() == Round::Done {}
        assert!(wal.stats().segments <= 2, "{written}: {:?}", wal.stats());
        assert_eq!(kept.read(1, 2, 99).unwrap(), [entry(1, 1, "in the first segment")]);
    }
}

#[test]
fn a_vote_does_not_wait_for_the_removal_of_all_old_segments() {
    let disk = Arc::new(MemDisk::new());
    let (wal, mut driver) = Wal::open_driven(disk, Path::new(FOLDER), SMALL, must_not_fail()).unwrap();
    let log = wal.group(GroupId(1));
    (1..=20).for_each(|index| log.append(vec![entry(1, index, vec![1; 16 << 10])], done().0));
    while driver.round() == Round::Done {}
    let before = wal.stats().segments;
    assert!(before >= 20);
    log.purge(log_id(1, 20));
    let (voter, (done, voted)) = (log.clone(), done());
    // The vote is requested while the log thread is about to remove segments.
    log.save_vote("first".into(), Box::new(move || voter.save_vote("second".into(), done)));
    assert_eq!(driver.round(), Round::Done);
    assert!((2..before).contains(&wal.stats().segments));
    assert_eq!(driver.round(), Round::Done);
    voted.try_recv().unwrap();
    assert_eq!(wal.stats().segments, 1);
}

#[test]
fn an_append_larger_than_a_segment_is_fully_durable_when_its_callback_runs() {
    let (disk, wal, log) = new_log();
    let entries: Vec<_> = (1..=50).map(|index| entry(1, index, vec![index as u8; 3000])).collect();
    append(&log, entries.clone());
    assert!(wal.stats().segments > 1);
    let found = open(&disk.crash(|| false)).group(GroupId(1)).read(0, 99, usize::MAX).unwrap();
    assert_eq!(found, entries);
}

#[test]
fn sixty_four_groups_share_segments_and_each_finds_its_own() {
    const GROUPS: u32 = 64;
    let (disk, wal, _) = new_log();
    let payload = |group: u32, index: u64| vec![(u64::from(group) + index) as u8; 40 + (group as usize % 7) * 50];
    for index in 1..=40 {
        let waiting: Vec<_> = (1..=GROUPS)
            .map(|group| {
                let log = wal.group(GroupId(group));
                if group % 5 == 0 && index % 8 == 0 {
                    // The last entries are truncated and replaced by those of a later leader.
                    log.truncate_after(Some(log_id(log.state().last.unwrap().term, index - 3)));
                    let again = (index - 2..index).map(|index| entry(index, index, payload(group, index)));
                    log.append(again.collect(), Box::new(|| {}));
                }
                if group % 3 == 0 && index > 20 {
                    log.purge(log_id(1, index - 20));
                }
                if group == 64 && index == 30 {
                    wal.remove_group(GroupId(64));
                }
                let (done, receiver) = done();
                let term = log.state().last.map_or(1, |last| last.term);
                log.append(vec![entry(term, index, payload(group, index))], done);
                receiver
            })
            .collect();
        waiting.iter().for_each(|receiver| receiver.recv().unwrap());
    }
    save_vote(&wal.group(GroupId(7)), b"of seven");
    let before = read_all(&wal);
    for (group, state, entries) in &before {
        assert!(entries.iter().all(|entry| entry.payload == payload(group.0, entry.id.index)), "{group}");
        assert_eq!(state.last.map(|last| last.index), Some(40));
        let first = entries.first().map(|entry| entry.id.index);
        let expected = if group.0 == 64 { 30 } else { 1 + if group.0 % 3 == 0 { 20 } else { 0 } };
        assert_eq!(first, Some(expected), "{group}");
    }
    assert!(wal.stats().segments > 5);
    wal.close();
    assert_eq!(read_all(&open(&disk)), before);
    assert_eq!(read_all(&open(&disk.crash(|| false))), before);
}

#[test]
fn live_entries_of_an_old_segment_are_found_among_very_many() {
    const MANY: u64 = 70_000;
    let (disk, wal, log) = new_log();
    append(&wal.group(GroupId(2)), vec![entry(1, 1, "in the first segment")]);
    append(&log, (1..=MANY).map(|index| entry(1, index, "")).collect());
    log.purge(log_id(1, 2_000));
    let before = read_all(&wal);
    while wal.stats().relocated == 0 {
        save_vote(&wal.group(GroupId(3)), b"has the log look after its segments");
    }
    wal.remove_group(GroupId(3));
    wal.close();
    assert_eq!(read_all(&open(&disk)), before);
}

#[test]
fn more_groups_than_a_header_can_describe_end_the_log_and_say_so() {
    let disk = MemDisk::new();
    let options = Options { segment_bytes: 16 << 10, ..SMALL };
    let (wal, fatals) = open_reporting(&disk, options);
    let fatal = (1..).find_map(|group| {
        let (done, receiver) = done();
        wal.group(GroupId(group)).save_vote(vec![7; 200].into(), done);
        receiver.recv().is_err().then(|| fatals.recv().unwrap())
    });
    assert!(matches!(fatal, Some(Fatal::TooManyGroups { groups }) if groups > 10), "{fatal:?}");
    let acknowledged = wal.groups().len() - 1;
    drop(wal);
    assert_eq!(try_open(&disk, options).unwrap().groups().len(), acknowledged);
}

#[test]
fn segments_of_another_size_than_configured_are_read() {
    let (disk, wal, log) = new_log();
    append_each(&log, 1..=30, 3000);
    let before = read_all(&wal);
    wal.close();
    for segment_bytes in [64 << 10, 16 << 10] {
        let wal = try_open(&disk, Options { segment_bytes, ..SMALL }).unwrap();
        assert_eq!(read_all(&wal), before);
        append_each(&wal.group(GroupId(2)), 1..=30, 3000);
        wal.remove_group(GroupId(2));
        save_vote(&wal.group(GroupId(3)), b"after it");
        wal.close();
        let reopened = open(&disk);
        reopened.remove_group(GroupId(3));
        reopened.close();
    }
    assert_eq!(read_all(&open(&disk)), before);
}
