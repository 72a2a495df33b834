use proptest::collection::vec;
use proptest::prelude::*;
use raftduck_model::kv::{Change, Changes, Compare, Expected, KeyValues, Transaction, with_lease};
use raftduck_model::ledger::{LedgerCommand, LedgerOp, PartWrite};
use raftduck_model::{Append, BodyDigest, CommandBody, Part, Rewrite, RowIds};

use super::*;
use crate::rows::Decision;

const VERSION: SchemaVersion = SchemaVersion(1);

fn part(key: u128, rows: u32) -> Part {
    Part { key: KeyDigest(key), body: BodyDigest(0), rows, data: Bytes::new() }
}

fn append(table: u32, key: u128) -> CommandBody {
    CommandBody::Append(Append { table: TableId(table), version: VERSION, parts: vec![part(key, 1)] })
}

fn rewrite(table: u32, key: u128) -> CommandBody {
    let gone = RowIds::default();
    CommandBody::Rewrite(Rewrite { table: TableId(table), version: VERSION, part: part(key, 1), gone })
}

fn put(request: u128) -> CommandBody {
    let then = vec![Change { key: "a".into(), value: Some("1".into()) }];
    CommandBody::Transaction(Transaction { request: KeyDigest(request), then, ..Transaction::default() })
}

/// The applied state remembers the idempotency key 99.
fn preview(pending: &mut Pending, index: u64, body: CommandBody, stored: &KeyValues) -> Preview {
    pending.preview(LogIndex(index), Some(Command::new(LogTime(index), body)), stored, |key| key.0 == 99)
}

/// The entries from 11 on, after 10 that are applied.
fn pending(bodies: impl IntoIterator<Item = CommandBody>) -> Pending {
    let mut pending = Pending::after(PartitionId(1), Some(LogIndex(10)));
    for (index, body) in (11..).zip(bodies) {
        assert!(!matches!(preview(&mut pending, index, body, &KeyValues::default()), Preview::Unknown));
    }
    pending
}

/// What has to be applied for a query of the table, and which entries it reads from the log.
fn needs(pending: &Pending, table: u32, upto: u64, can_read: bool) -> (u64, Vec<u64>) {
    let changes = pending.table_changes(&[TableId(table)], LogIndex(upto), |_, _| can_read, |_, _| true);
    (changes.applied.0, changes.appends.iter().map(|append| append.index.0).collect())
}

#[test]
fn a_query_needs_only_the_entries_of_its_tables() {
    let mut pending = pending([append(1, 1), append(2, 2), rewrite(1, 3), put(4), append(1, 5), append(2, 6)]);
    assert_eq!(needs(&pending, 3, 16, true), (10, vec![]));
    assert_eq!(needs(&pending, 3, 7, true), (7, vec![]));
    assert_eq!(needs(&pending, 2, 16, true), (10, vec![12, 16]));
    assert_eq!(needs(&pending, 2, 15, true), (10, vec![12]));
    assert_eq!(needs(&pending, 2, 16, false), (16, vec![]));
    assert_eq!(needs(&pending, 1, 16, true), (13, vec![15]));
    pending.forget(LogIndex(14));
    assert_eq!(needs(&pending, 2, 16, true), (14, vec![16]));
}

#[test]
fn a_query_does_not_wait_for_a_rewrite_that_its_snapshot_lacks() {
    let mut pending = pending([]);
    for index in 11..=12 {
        let op =
            LedgerOp::Write { table: TableId(1), parts: vec![PartWrite { writer: None, bytes: 0, deletes: true }] };
        let ledger = Some(LedgerCommand { stamp: Stamp::FIRST.plus(index), op });
        let command = Command { time: LogTime(index), ledger, body: rewrite(1, index.into()) };
        pending.preview(LogIndex(index), Some(command), &KeyValues::default(), |_| false);
    }
    for index in 10..=12 {
        let sees = |_, row_index| row_index <= Stamp::FIRST.plus(index).last_row_index();
        assert_eq!(pending.table_changes(&[TableId(1)], LogIndex(12), |_, _| true, sees).applied, LogIndex(index));
    }
}

#[test]
fn rows_under_a_used_idempotency_key_are_not_read_before_they_are_applied() {
    for key in [1, 99] {
        assert_eq!(needs(&pending([rewrite(2, 1), append(1, key)]), 1, 12, true), (12, vec![]), "{key}");
    }
}

#[test]
fn a_transaction_under_a_used_idempotency_key_is_left_to_the_applied_state() {
    for first in [put(1), append(1, 1), rewrite(1, 1)] {
        let mut pending = pending([first]);
        for key in [1, 99] {
            assert!(matches!(preview(&mut pending, 12, put(key), &KeyValues::default()), Preview::Unknown));
        }
        assert_eq!(pending.last(), Some(LogIndex(11)));
    }
}

fn transaction() -> impl Strategy<Value = Transaction> {
    let key = || "[abc]".prop_map(Bytes::from);
    let value = || "[xy]{1,3}".prop_map(Bytes::from);
    let expected = prop_oneof![Just(Expected::Absent), Just(Expected::Present), value().prop_map(Expected::Value)];
    let compare = (key(), expected).prop_map(|(key, expected)| Compare { key, expected });
    let changes = || {
        let plain = (key(), prop::option::of(value())).prop_map(|(key, value)| Change { key, value });
        vec(prop_oneof![4 => plain, 1 => (key(), key()).prop_map(|(key, lease)| with_lease(&key, &lease))], 0..4)
    };
    (vec(compare, 0..2), changes(), changes()).prop_map(|(compare, then, otherwise)| Transaction {
        compare,
        then,
        otherwise,
        ..Transaction::default()
    })
}

proptest! {
    /// The applied state lags by any number of entries, and the preview learns of its progress later still.
    #[test]
    fn previewed_transactions_have_the_results_of_applied_ones(steps in vec((transaction(), 0..3_usize, 0..3_usize), 1..40)) {
        let (mut states, mut pending) = (vec![KeyValues::default()], Pending::after(PartitionId(1), Some(LogIndex(0))));
        let (mut applied, mut forgotten, mut growth) = (0, 0, 0);
        for (index, (transaction, applies, forgets)) in (1..).zip(steps) {
            let mut now = states.last().unwrap().clone();
            let (held, changes) = transaction.decide(KeyView { before: &now, since: &Changes::new() });
            now.change(&changes.iter().map(|it| (it.key.clone(), (LogIndex(index), it.value.clone()))).collect());

            let body = CommandBody::Maintenance(transaction.clone());
            let Preview::Decided { decision, growth: more } = preview(&mut pending, index, body, &states[applied]) else {
                return Err(TestCaseError::fail("it was not decided"));
            };
            prop_assert_eq!(decision, Decision::Done { held, index: LogIndex(index) });
            states.push(now.clone());
            applied = (applied + applies).min(states.len() - 1);
            forgotten = (forgotten + forgets).min(applied);
            growth += more - pending.forget(LogIndex(forgotten as u64));

            let view = KeyView { before: &states[applied], since: pending.values() };
            prop_assert_eq!(view.range(b"", b"").collect::<Vec<_>>(), now.scan(b"", b"").collect::<Vec<_>>());
            prop_assert_eq!(states[forgotten].bytes().checked_add_signed(growth), Some(now.bytes()));
        }
        pending.forget(LogIndex(u64::MAX));
        prop_assert!(pending.values().is_empty() && pending.events_after(LogIndex(0)).next().is_none());
    }
}
