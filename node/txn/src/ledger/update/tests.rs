use std::time::Duration;

use raftduck_model::kv::KeyValues;
use raftduck_model::ledger::{KeyedRequest, Owner, PartWrite, TxnId, Writer};
use raftduck_model::{BodyDigest, KeyDigest, PartitionId, Slot};

use super::*;
use crate::{ABANDONED_AFTER, Call, Coordinator, Status, Visibility};

const HOME: PartitionId = PartitionId(1);
const TABLE: TableId = TableId(7);
static NO_CHANGES: Changes = Changes::new();

/// A partition whose entry `n` has the stamp `at(n)`.
#[derive(Default)]
struct Partition {
    keys: KeyValues,
    index: u64,
    time: LogTime,
    is_key_used: bool,
}

fn at(index: u64) -> Stamp {
    Stamp::FIRST.plus(index)
}

fn begin(number: u64) -> Coordinator {
    Coordinator::new(TxnId { home: HOME, number })
}

fn commit(txn: &Coordinator) -> Call {
    txn.commit(vec![KeyedRequest { key: KeyDigest(1), body: BodyDigest(1), rows: 1 }], Stamp::default())
}

fn renewal(txn: &Coordinator) -> Call {
    txn.renewal(None, Owner::default()).unwrap()
}

impl Partition {
    fn ledger(&self) -> Ledger<'_> {
        Ledger { partition: HOME, keys: KeyView { before: &self.keys, since: &NO_CHANGES } }
    }

    fn apply(&mut self, op: LedgerOp) -> (Effect, Verdict) {
        self.index += 1;
        let (command, index) = (LedgerCommand { stamp: at(self.index), op }, LogIndex(self.index));
        let Update { changes, effect, verdict } = self.ledger().apply(&command, index, self.time, self.is_key_used);
        self.keys.change(&changes.into_iter().map(|change| (change.key, (index, change.value))).collect());
        (effect, verdict)
    }

    fn call(&mut self, call: &Call) -> (Effect, Verdict) {
        let Call::Propose { op, .. } = call else { panic!("{call:?} is no command") };
        self.apply(op.clone())
    }

    /// The `_idx` of a write that deletes rows, unless it is refused.
    fn write_as(&mut self, writer: Writer, bytes: u64) -> Option<u64> {
        let parts = vec![PartWrite { writer: Some(writer), bytes, deletes: true }];
        let (Effect::Write(indexes), _) = self.apply(LedgerOp::Write { table: TABLE, parts }) else { panic!() };
        indexes[0]
    }

    fn write(&mut self, txn: &mut Coordinator, bytes: u64) -> u64 {
        let row_index = self.write_as(txn.send_to(HOME).0, bytes).unwrap();
        let intent = self.ledger().intent(txn.id()).unwrap();
        txn.observe(intent.first, intent.last);
        row_index
    }

    fn abandon(&mut self, txn: &Coordinator, begun: Stamp, forced: bool) -> Verdict {
        self.apply(LedgerOp::Abandon { txn: txn.id(), begun, forced }).1
    }

    fn wait(&mut self, time: Duration) {
        self.time.0 += time.as_micros() as u64;
    }
}

/// The entries whose writes are undone.
fn undone((effect, _): &(Effect, Verdict)) -> Vec<u64> {
    let Effect::Undo(spans) = effect else { return Vec::new() };
    spans.iter().flat_map(|span| span.first.0..=span.last.0).map(|stamp| stamp - Stamp::FIRST.0).collect()
}

#[test]
fn a_repeated_commit_gets_the_first_answer_until_it_is_forgotten() {
    let (mut home, mut txn) = (Partition::default(), begin(1));
    home.write(&mut txn, 1);
    assert_eq!(home.call(&commit(&txn)).1, Verdict::Committed(at(2)));
    home.is_key_used = true;
    assert_eq!(home.call(&commit(&txn)).1, Verdict::Committed(at(2)));
    assert_eq!(home.abandon(&txn, at(1), true), Verdict::Committed(at(2)));
    assert_eq!((home.ledger().intents(), home.ledger().newest_commit()), (vec![], at(2)));
    home.apply(LedgerOp::Forget { txns: vec![txn.id()] });
    assert_eq!(home.ledger().status(txn.id(), at(1)), Status::Gone);
    assert_eq!(home.call(&commit(&txn)).1, Verdict::Duplicate);
    home.is_key_used = false;
    assert_eq!(home.call(&commit(&txn)).1, Verdict::Aborted);
}

#[test]
fn the_floor_refuses_all_that_began_below_it_and_have_no_record() {
    let (mut home, mut txns) = (Partition::default(), [1, 2, 3, 4].map(begin));
    txns.iter_mut().for_each(|txn| _ = home.write(txn, 1));
    assert_eq!(home.call(&renewal(&txns[0])).1, Verdict::Done);
    assert_eq!(home.abandon(&txns[2], at(3), false), Verdict::Aborted);
    assert_eq!(home.call(&renewal(&txns[2])).1, Verdict::Aborted);
    assert_eq!(txns.map(|txn| home.call(&commit(&txn)).1 == Verdict::Aborted), [false, true, true, false]);
}

#[test]
fn a_renewed_transaction_is_given_up_only_after_a_silence_or_by_force() {
    for (silence, forced, expected) in [
        (ABANDONED_AFTER / 2, false, Verdict::Done),
        (ABANDONED_AFTER, false, Verdict::Aborted),
        (Duration::ZERO, true, Verdict::Aborted),
    ] {
        let (mut home, mut txn) = (Partition::default(), begin(1));
        home.write(&mut txn, 1);
        home.call(&renewal(&txn));
        home.wait(silence);
        assert_eq!(home.abandon(&txn, at(1), forced), expected);
        assert_eq!(home.call(&commit(&txn)).1 == Verdict::Aborted, expected == Verdict::Aborted);
    }
}

#[test]
fn a_transaction_whose_first_write_is_not_answered_yet_can_be_kept_alive_and_ended() {
    for is_ended in [false, true] {
        let (mut home, mut txn) = (Partition::default(), begin(1));
        let written = Stamp::of_row(home.write_as(txn.send_to(HOME).0, 1).unwrap()).0;
        home.apply(LedgerOp::Tick);
        txn.observe(at(2), at(2));
        home.wait(ABANDONED_AFTER);
        home.call(&renewal(&txn));
        assert_eq!(home.abandon(&txn, written, false), Verdict::Done);
        if is_ended {
            home.abandon(&txn, at(2), true);
        }
        txn.observe(written, written);
        assert_eq!(home.call(&commit(&txn)).1 == Verdict::Aborted, is_ended);
    }
}

#[test]
fn late_calls_from_before_a_rollback_to_a_savepoint_change_nothing() {
    let (mut partition, mut txn) = (Partition::default(), begin(1));
    partition.write(&mut txn, 1);
    let (savepoint, (late, _)) = (txn.savepoint(), txn.send_to(HOME));
    partition.write(&mut txn, 1);
    let (_, undo) = txn.roll_back_to(savepoint).remove(0);
    assert_eq!(undone(&partition.call(&undo)), [2]);
    assert_eq!(partition.write_as(late, 1), None);
    partition.write(&mut txn, 1);
    assert_eq!(partition.call(&undo).0, Effect::None);
    assert_eq!(partition.ledger().intent(txn.id()).unwrap().last, at(5));
}

#[test]
fn a_late_abort_leaves_a_later_intent_alone() {
    let (mut partition, mut txn) = (Partition::default(), begin(1));
    let (writer, _) = txn.send_to(HOME);
    partition.write_as(writer, 1);
    let abort = LedgerOp::Undo { writer, after: None, begun: at(1) };
    assert_eq!(undone(&partition.apply(abort.clone())), [1]);
    partition.write(&mut txn, 1);
    assert_eq!(partition.apply(abort).0, Effect::None);
}

#[test]
fn large_writes_are_undone_in_steps_and_take_no_further_ones() {
    let (mut partition, mut txn) = (Partition::default(), begin(1));
    (0..5).for_each(|_| _ = partition.write(&mut txn, 8 << 20));
    let (_, undo) = txn.roll_back().remove(0);
    for (entries, verdict) in
        [(&[5][..], Verdict::Unfinished), (&[3, 4], Verdict::Unfinished), (&[1, 2], Verdict::Done)]
    {
        let step = partition.call(&undo);
        assert_eq!((&undone(&step)[..], step.1), (entries, verdict));
        assert!(verdict == Verdict::Done || partition.write_as(txn.send_to(HOME).0, 1).is_none());
    }
    assert_eq!(partition.ledger().intents(), []);
}

#[test]
fn a_write_that_arrives_after_the_commit_is_no_part_of_it() {
    let (mut home, mut txn) = (Partition::default(), begin(1));
    home.write(&mut txn, 1);
    home.call(&commit(&txn));
    home.write(&mut txn, 1);
    home.apply(LedgerOp::Settle { commits: vec![(txn.id(), at(2))] });
    assert_eq!(home.ledger().status(txn.id(), home.ledger().intents()[0].first), Status::Gone);
}

#[test]
fn a_snapshot_has_the_writes_of_earlier_commits_only() {
    let (mut home, [mut early, mut late]) = (Partition::default(), [1, 2].map(begin));
    let rows = [home.write(&mut late, 1), home.write(&mut early, 1), home.write(&mut late, 1)];
    let stale = Visibility { is_stale: true, ..Visibility::ALL };
    home.call(&commit(&early));
    let stale = stale.as_applied(TABLE, home.ledger().intents().into_iter().map(|intent| (HOME, intent)));
    assert_eq!(rows.map(|row| stale.sees(TABLE, HOME, row)), [false, true, false]);
    home.call(&commit(&late));
    for (index, expected) in [(3, [false; 3]), (4, [false, true, false]), (5, [true; 3])] {
        let snapshot =
            Visibility { hidden: home.ledger().committed_later(TABLE, at(index)), ..Visibility::at(at(index)) };
        assert_eq!(rows.map(|row| snapshot.sees(TABLE, HOME, row)), expected, "{index}");
    }
}

#[test]
fn history_expires_without_what_an_open_transaction_or_the_newest_snapshot_needs() {
    let (mut home, mut txn, length) = (Partition::default(), begin(1), Duration::from_secs(60));
    home.write(&mut txn, 1);
    assert_eq!(home.ledger().history(TABLE).due(home.time, length), None);
    home.wait(length);
    let horizon = home.ledger().history(TABLE).due(home.time, length).unwrap();
    assert_eq!(home.apply(LedgerOp::Expire { table: TABLE, horizon }).0, Effect::Purge(TABLE, at(0)));
    assert!(home.ledger().history(TABLE).committed >= horizon && home.ledger().newest_commit() >= horizon);
    home.call(&commit(&txn));
    home.wait(length);
    let horizon = home.ledger().history(TABLE).due(home.time, length).unwrap();
    assert_eq!(home.apply(LedgerOp::Expire { table: TABLE, horizon }).0, Effect::Purge(TABLE, at(3)));
    assert_eq!(home.ledger().committed_later(TABLE, at(1)), []);
}

#[test]
fn a_transaction_is_refused_while_all_slots_are_taken() {
    let mut partition = Partition::default();
    let mut write = |number| partition.write_as(begin(number).send_to(HOME).0, 1).map(|row| Stamp::of_row(row).1);
    assert!((1..=Slot::MAX.0).all(|slot| write(slot.into()) == Some(Slot(slot))));
    assert_eq!((write(0), write(7)), (None, Some(Slot(7))));
    let commits = [9, 5, 6, 2047].map(|number| (begin(number).id(), Stamp::MAX)).to_vec();
    partition.apply(LedgerOp::Settle { commits });
    let write = |number| partition.write_as(begin(number).send_to(HOME).0, 1).map(|row| Stamp::of_row(row).1.0);
    assert_eq!(Vec::from_iter((5000..5005).map(write)), [Some(5), Some(6), Some(9), Some(2047), None]);
}

#[test]
fn an_aborted_transaction_never_commits_and_an_older_one_still_does() {
    let (mut home, mut older, mut ended) = (Partition::default(), begin(1), begin(2));
    older.observe(at(0), at(0));
    ended.observe(at(1), at(1));
    home.call(&renewal(&ended));
    assert_eq!(home.apply(LedgerOp::Abort { txn: ended.id() }).1, Verdict::Aborted);
    let abandon = LedgerOp::Abandon { txn: ended.id(), begun: at(1), forced: false };
    assert_eq!(home.apply(abandon.clone()).1, Verdict::Aborted);
    home.apply(LedgerOp::Forget { txns: vec![ended.id()] });
    assert_eq!([home.call(&renewal(&ended)).1, home.call(&commit(&ended)).1], [Verdict::Aborted; 2]);
    assert!(matches!(home.call(&commit(&older)).1, Verdict::Committed(_)));

    home.time.0 += ABANDONED_AFTER.as_micros() as u64;
    home.apply(abandon);
    assert_eq!((home.ledger().home_records().len(), home.call(&commit(&ended)).1), (1, Verdict::Aborted));
}

#[test]
fn a_late_release_leaves_later_writes_in_their_intent() {
    let (mut home, mut txn) = (Partition::default(), begin(1));
    let start = txn.savepoint();
    home.write_as(txn.send_to(HOME).0, 1);
    home.call(&txn.roll_back_to(start)[0].1);
    let (_, release) = txn.release(start, vec![TABLE]).remove(0);
    home.call(&release);
    assert_eq!(home.ledger().intents()[0].tables, []);
    home.write_as(txn.send_to(HOME).0, 1);
    home.call(&release);
    assert_eq!(home.ledger().intents()[0].tables, [TABLE]);
}
