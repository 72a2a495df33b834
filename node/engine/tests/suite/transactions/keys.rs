//! How long the idempotency keys of a transaction's writes are kept.

use raftduck_model::{KeyDigest, Split};

use super::*;

impl Replica {
    async fn wait_an_hour(&mut self) {
        self.time.0 += 3_600_000_000;
        self.add_stamped(LedgerOp::Tick, CommandBody::Empty).await;
    }

    async fn is_written(&mut self, writer: Option<Writer>, key: u8) -> bool {
        self.write(writer, append(&events(), vec![part(key.into(), &rows(key.into(), 1))])).await == written(1)
    }
}

#[tokio::test]
async fn a_key_lasts_as_long_as_its_transaction() {
    let (mut replica, open) = (Replica::new().await, Some(writer(1)));
    assert!(replica.is_written(None, 1).await && replica.is_written(open, 2).await);
    replica.wait_an_hour().await;
    replica.store.checkpoint().await.unwrap();
    replica.crash().await;
    replica.copy(true).await;
    assert!(!replica.is_written(open, 2).await);

    assert!(replica.is_written(Some(writer(2)), 3).await);
    replica.commit(writer(1)).await;
    replica.wait_an_hour().await;
    let is_known = |key| replica.store.partition(ONE).key(KeyDigest(key)).is_some();
    assert_eq!([1, 2, 3].map(is_known), [true, false, true]);

    assert!(replica.is_written(open, 2).await, "a late copy begins another intent");
    replica.undo(writer(1), None).await;
    assert_eq!(replica.select("SELECT k FROM events ORDER BY k", replica.stamp(), None).await, ["1", "2"]);
    replica.compare_with_one_that_is_behind().await;
}

#[tokio::test]
async fn both_halves_of_a_split_keep_the_keys_of_an_open_transaction() {
    let (mut replica, open) = (Replica::new().await, Some(writer(1)));
    let split = Split { number: 1, parent: ONE, child: PartitionId(4), bit: 0 };
    assert!(replica.is_written(open, 2).await);
    replica.add(command(1, CommandBody::Cut(split))).await;
    let after_cut = replica.log.len();
    replica.wait_an_hour().await;
    assert!(!replica.is_written(open, 2).await);
    let duplicate = ApplyOutcome::Parts(vec![PartOutcome::Duplicate { index: LogIndex(2), rows: 1 }]);
    assert_eq!(replica.outcomes.last(), Some(&duplicate));

    // One by one, so that the child trims its keys before the retry.
    for (index, payload) in (1..).zip(&replica.log).skip(after_cut) {
        let outcome = apply(&replica.store, 4, index, payload.clone()).await;
        assert_eq!(outcome, replica.outcomes[index as usize - 1]);
    }
    assert_eq!(number(&replica.store, "SELECT count(*) FROM events", &[events()]).await, 1);
}

#[tokio::test]
async fn the_keys_of_ended_transactions_leave_the_file() {
    let mut replica = Replica::new().await;
    assert!(replica.is_written(None, 0).await);
    for number in 1..=100 {
        let parts = vec![PartWrite { writer: Some(writer(number)), bytes: 0, deletes: false }; 100];
        let keys = (0..100).map(|key| part((100 * number + key).into(), &rows(0, 0)));
        replica.add_stamped(LedgerOp::Write { table: events().id, parts }, append(&events(), keys.collect())).await;
        replica.commit(writer(number)).await;
    }
    replica.store.checkpoint().await.unwrap();
    assert_eq!(replica.count("keys").await, 10_001);
    replica.wait_an_hour().await;
    // The file is pruned between two entries.
    replica.wait_an_hour().await;
    assert_eq!((replica.store.partition(ONE).keys(), replica.count("keys").await), (1, 1));
}
