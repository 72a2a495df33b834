//! A replica that is behind applies many entries at once. It gets the same results as one that applies each alone.

use raftduck_model::TableId;
use raftduck_model::kv::Change;

use super::*;

/// A second table, without a primary key.
fn notes() -> Table {
    Table { id: TableId(2), name: "notes".into(), ..events() }
}

impl Replica {
    async fn with_notes() -> Self {
        let mut replica = Self::new().await;
        replica.add(set_schema(&notes())).await;
        replica
    }

    /// Adds a row with the key. Without `action`, it goes to the second table.
    async fn rewrite(
        &mut self,
        writer: Option<Writer>,
        key: i64,
        gone: RowIds,
        action: Option<OnConflict>,
    ) -> ApplyOutcome {
        let table = if action.is_some() { events().id } else { notes().id };
        let rewrite = Rewrite { table, ..rewrite_of(self.next_index(), &rows(key, 1), gone) };
        let body = match action {
            Some(action) => CommandBody::Upsert(rewrite, action),
            None => CommandBody::Rewrite(rewrite),
        };
        self.add_stamped(LedgerOp::Write { table, parts: vec![PartWrite { writer, bytes: 1, deletes: true }] }, body)
            .await
    }

    async fn note(&mut self, writer: Option<Writer>, key: i64) {
        let op = LedgerOp::Write { table: notes().id, parts: vec![PartWrite { writer, bytes: 1, deletes: false }] };
        self.add_stamped(op, append(&notes(), vec![part(self.next_index().into(), &rows(key, 1))])).await;
    }

    /// The first row with the key, whoever has written it.
    async fn id_of(&self, mut table: Table, key: i64) -> RowIds {
        let sql = format!("SELECT _idx FROM {} WHERE k = {key} ORDER BY 1 LIMIT 1", table.name);
        table.columns.push(column("_idx", ColumnType::UBigInt));
        RowIds::new(text(&self.store, &sql, &[table]).await.iter().map(|index| (index.parse().unwrap(), 0)).collect())
    }

    /// Returns how many transactions the other replica took.
    pub(super) async fn compare_with_one_that_is_behind(&self) -> u64 {
        let folder = tempfile::tempdir().unwrap();
        let behind = open_eager(folder.path());
        assert_eq!(apply_all(&behind, 1, 1, self.log.clone()).await, self.outcomes);
        let transactions = behind.stats().transactions;
        assert_eq!(stored_rows(&behind).await, stored_rows(&self.store).await);
        transactions
    }
}

async fn stored_rows(store: &Store) -> Vec<String> {
    store.checkpoint().await.unwrap();
    let mut all = Vec::new();
    let names = "SELECT table_name FROM duckdb_tables() WHERE table_name SIMILAR TO '[tp][12]' ORDER BY 1";
    for name in text(store, names, &[]).await {
        let sql = format!("SELECT '{name}' || t::VARCHAR FROM store.main.{name} AS t ORDER BY 1");
        all.extend(text(store, &sql, &[]).await);
    }
    all
}

#[tokio::test]
async fn rewrites_share_a_transaction_with_the_entries_between_them() {
    let mut replica = Replica::with_notes().await;
    for number in 1..=20 {
        let (own, key) = (Some(writer(number)), number as i64 % 3);
        replica.rewrite(own, key, RowIds::default(), Some(OnConflict::Replace)).await;
        replica.note(own, key).await;
        replica.rewrite(own, key, replica.id_of(notes(), key).await, None).await;
        replica.commit(writer(number)).await;
        let change = Change { key: "key".into(), value: Some("value".into()) };
        replica.add(command(1, change_keys(1_000 + number, vec![change]))).await;
    }
    assert_eq!(replica.compare_with_one_that_is_behind().await, 3, "one for each table, and one for the rest");
}

#[tokio::test]
async fn an_update_of_a_row_that_an_unsettled_transaction_has_replaced_is_blocked_on_every_replica() {
    let mut replica = Replica::with_notes().await;
    for writer in [None, Some(writer(1))] {
        replica.rewrite(writer, 0, RowIds::default(), Some(OnConflict::Replace)).await;
    }
    let outcome = replica.rewrite(None, 0, replica.id_of(events(), 0).await, Some(OnConflict::Fail)).await;
    assert_eq!(outcome, ApplyOutcome::Blocked { holder: writer(1).txn });
    replica.compare_with_one_that_is_behind().await;
}

#[tokio::test]
async fn a_replacement_is_blocked_only_by_an_unsettled_write_of_one_of_its_keys() {
    let (mut replica, open) = (Replica::with_notes().await, writer(1));
    replica.upsert(None, &rows(0, 6), OnConflict::Replace).await;
    replica.upsert(Some(open), &rows(1, 1), OnConflict::Replace).await;
    let blocked = ApplyOutcome::Blocked { holder: open.txn };
    assert_eq!(replica.upsert(None, &rows(0, 2), OnConflict::Replace).await, blocked);
    replica.delete(Some(open), RowIds::new(vec![(replica.id_of(events(), 3).await.iter().next().unwrap().0, 3)])).await;
    assert_eq!(replica.upsert(None, &rows(2, 2), OnConflict::Replace).await, blocked);
    assert_eq!(replica.upsert(None, &rows(4, 3), OnConflict::Replace).await, written(3));
    replica.undo(open, None).await;
    let keys = replica.select("SELECT string_agg(k::VARCHAR ORDER BY k) FROM events", replica.stamp(), None).await;
    assert_eq!(keys, ["0,1,2,3,4,5,6"]);
    replica.compare_with_one_that_is_behind().await;
}

#[tokio::test]
async fn a_long_row_that_is_deleted_at_once_takes_its_padding_along() {
    let mut replica = Replica::with_notes().await;
    let op = LedgerOp::Write { table: notes().id, parts: vec![PartWrite { writer: None, bytes: 1, deletes: false }] };
    replica.add_stamped(op, append(&notes(), vec![part(0, &batch(0..1, 1, 10_000))])).await;
    assert!(replica.count("t2").await > 1, "it has no padding");
    replica.rewrite(None, 1, replica.id_of(notes(), 0).await, None).await;
    replica.compare_with_one_that_is_behind().await;
}

#[derive(Clone, Debug)]
enum Step {
    Upsert(OnConflict),
    /// Replaces a row by its id: in the first table with an action, or else in the second.
    Update(Option<OnConflict>),
    /// Repeats the last update, whose row may be gone.
    UpdateAgain,
    Note,
    Commit,
    RollBack,
}

fn step() -> impl Strategy<Value = Step> {
    let action = || prop::sample::select(&[OnConflict::Replace, OnConflict::Ignore, OnConflict::Fail]);
    prop_oneof![
        6 => action().prop_map(Step::Upsert),
        6 => prop::option::of(action()).prop_map(Step::Update),
        1 => Just(Step::UpdateAgain),
        3 => Just(Step::Note),
        3 => Just(Step::Commit),
        1 => Just(Step::RollBack),
    ]
}

/// Client 0 has no transactions.
async fn run_steps(steps: Vec<(u64, i64, Step)>) {
    let (mut replica, mut open, mut last) = (Replica::with_notes().await, BTreeMap::new(), (RowIds::default(), None));
    for (client, key, step) in steps {
        let own = (client > 0).then(|| *open.entry(client).or_insert(writer(replica.next_index() << 8 | client)));
        match step {
            Step::Upsert(action) => _ = replica.rewrite(own, key, RowIds::default(), Some(action)).await,
            Step::Update(action) => {
                last = (replica.id_of(if action.is_some() { events() } else { notes() }, key).await, action);
                replica.rewrite(own, key, last.0.clone(), action).await;
            }
            Step::UpdateAgain => _ = replica.rewrite(own, key, last.0.clone(), last.1).await,
            Step::Note => replica.note(own, key).await,
            Step::Commit | Step::RollBack => match open.remove(&client) {
                Some(writer) if matches!(step, Step::Commit) => replica.commit(writer).await,
                Some(writer) => replica.undo(writer, None).await,
                None => {}
            },
        }
    }
    replica.compare_with_one_that_is_behind().await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, rng_seed: RngSeed::Fixed(1), max_shrink_iters: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
    fn results_do_not_depend_on_how_entries_share_transactions(steps in prop::collection::vec((0..3_u64, 0..3_i64, step()), 40..80)) {
        tokio::runtime::Runtime::new().unwrap().block_on(run_steps(steps));
    }
}
