use raftduck_model::PartitionId;
use raftduck_model::kv::{Changes, KeyValues, KeyView};

use super::*;

fn record(index: u64) -> KeyRecord {
    KeyRecord { body: BodyDigest(index), rows: 1, index: LogIndex(index) }
}

#[test]
fn the_oldest_keys_go_first_when_there_are_too_many() {
    let mut keys = KeyIndex::new(3);
    for index in 1..=5 {
        keys.insert(KeyScope::Request, KeyDigest(index.into()), record(index), LogTime(1));
    }
    let now = LogTime(1);
    let live: Vec<_> = (1..=5_u64).filter(|key| keys.get(KeyDigest((*key).into()), now).is_some()).collect();
    assert_eq!(live, [3, 4, 5]);
    assert_eq!(keys.trim(now, || None), 2);
    assert_eq!(keys.len(), 3);
    assert_eq!(keys.oldest_index(KeyScope::Request), Some(LogIndex(3)));
}

#[test]
fn a_key_is_forgotten_with_its_age_by_log_time() {
    let age = limits::KEY_AGE.as_micros() as u64;
    let mut keys = KeyIndex::new(10);
    keys.insert(KeyScope::Request, KeyDigest(1), record(1), LogTime(1_000));
    assert!(keys.get(KeyDigest(1), LogTime(1_000 + age)).is_some());
    assert!(keys.get(KeyDigest(1), LogTime(1_001 + age)).is_none());
}

#[test]
fn a_key_written_again_after_it_was_forgotten_is_remembered_from_then() {
    let mut keys = KeyIndex::new(2);
    let now = LogTime(1);
    for (index, key) in [1_u128, 2, 3, 1].into_iter().enumerate() {
        keys.insert(KeyScope::Request, KeyDigest(key), record(index as u64 + 1), now);
    }
    assert_eq!(keys.trim(now, || None), 2);
    assert_eq!(keys.get(KeyDigest(1), now).map(|found| found.index), Some(LogIndex(4)));
    assert_eq!(keys.get(KeyDigest(3), now).map(|found| found.index), Some(LogIndex(3)));
    assert_eq!(keys.get(KeyDigest(2), now), None);
    assert_eq!(keys.oldest_index(KeyScope::Request), Some(LogIndex(3)));
}

#[test]
fn the_keys_of_transactions_displace_none_of_requests() {
    let (mut keys, now) = (KeyIndex::new(2), LogTime(1));
    keys.insert(KeyScope::Request, KeyDigest(1), record(1), now);
    (2..10_u64).for_each(|index| keys.insert(KeyScope::Transaction, KeyDigest(index.into()), record(index), now));
    assert_eq!((keys.trim(now, || None), keys.get(KeyDigest(1), now)), (6, Some(record(1))));
}

#[test]
fn a_steady_load_has_its_intents_read_once_a_minute_and_its_keys_trimmed_at_once() {
    let (values, changes) = (KeyValues::default(), Changes::new());
    let ledger = Ledger { partition: PartitionId(1), keys: KeyView { before: &values, since: &changes } };
    let (mut keys, mut floors) = (KeyIndex::new(1_000), Vec::new());
    for second in 1..=200_u64 {
        let now = LogTime(second * 1_000_000);
        keys.insert(KeyScope::Transaction, KeyDigest(second.into()), record(second), now);
        assert_eq!(keys.trim_by_ledger(now, LogIndex(second), ledger), usize::from(second > 61));
        floors.push(keys.floor.index.0);
    }
    floors.dedup();
    assert_eq!(floors, [0, 63, 125, 187]);
}
