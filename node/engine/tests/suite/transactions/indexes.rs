//! Indexes skip rows, and hide none. Hidden spans stay hidden in both halves of a split.

use raftduck_model::Split;

use super::*;

/// Waits until the index has all rows, and returns how many it leaves to read for a key.
async fn rows_to_read(replica: &Replica, key: i64, all: u64) -> u64 {
    loop {
        let sql = format!("SELECT k AS \"keys:{key}\" FROM events WHERE k = {key}");
        let mut stream = replica.store.query(QuerySpec { is_profiled: true, ..spec(&sql, &[events()]) }).await.unwrap();
        let mut found = 0;
        while let Some(batch) = stream.next().await.unwrap() {
            found += batch.num_rows();
        }
        assert_eq!(found, 1, "{key}");
        let operators = stream.profile().operators();
        if let Some(index) =
            operators.iter().find(|it| it.details.get("Skipped").is_some_and(|it| it.ends_with(&format!("of {all}"))))
            && index.rows < all
        {
            return index.rows;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn an_index_skips_segments_and_is_built_again_if_its_file_is_damaged() {
    let mut replica = Replica::new().await;
    for entry in 0..6 {
        let keys = Arc::new(Int64Array::from_iter_values((0..50_000).map(|key| 6 * key + entry)));
        let rows =
            RecordBatch::try_new(arrow_schema::of_table(&events()), vec![keys, rows(0, 50_000).column(1).clone()]);
        replica.insert(None, &rows.unwrap()).await;
    }
    replica.store.checkpoint().await.unwrap();
    assert!(rows_to_read(&replica, 6_000, 300_000).await <= 200_000);
    for file in std::fs::read_dir(replica.folder.path().join("rows/indexes")).unwrap().flatten() {
        std::fs::write(file.path(), vec![0; file.metadata().unwrap().len() as usize]).unwrap();
    }
    let taken = ApplyOutcome::KeysChecked { duplicate: Some(0) };
    assert_eq!(replica.upsert(None, &rows(6_000, 1), OnConflict::Fail).await, taken);
    assert!(rows_to_read(&replica, 6_000, 300_000).await <= 200_000);
}

#[tokio::test]
async fn a_replay_finds_keys_that_were_gone_when_the_index_was_built() {
    let mut replica = Replica::new().await;
    replica.store.set_indexes(indexes(Vec::new()));
    replica.add(insert(&events(), 0, &rows(0, 3))).await;
    replica.store.checkpoint().await.unwrap();
    replica.store.expect_cut(Duration::from_secs(600)).await;
    replica.upsert(None, &rows(1, 1), OnConflict::Ignore).await;
    replica.upsert(None, &batch(1..3, 7, 1), OnConflict::Fail).await;
    replica.delete(None, RowIds::new(vec![(2, 1), (2, 2)])).await;
    replica.expire(replica.stamp()).await;
    replica.store.set_indexes(indexes(vec![vec![ColumnId(0)]]));
    while std::fs::read_dir(replica.folder.path().join("rows/indexes")).unwrap().next().is_none() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    replica.crash().await;
    assert_eq!(replica.select("SELECT k FROM events", replica.stamp(), None).await, ["0"]);
}

#[tokio::test]
async fn a_few_short_spans_are_hidden_only_beside_the_oldest_rows() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(&folder.path().join("rows"), options(folder.path())).unwrap();
    let mut replica = Replica::of(store, folder, events());
    replica.add(set_schema(&events())).await;
    for entry in 0..12 {
        replica.insert(None, &rows(10 * entry, 10)).await;
    }
    let indexes = replica.select("SELECT DISTINCT _idx FROM events ORDER BY 1", replica.stamp(), None).await;
    for (entry, moved) in [(2, 10), (0, 10), (4, 10), (6, 10), (8, 10), (10, 20)] {
        let last = indexes[entry].parse().unwrap();
        let span = EntrySpan { first: if entry == 0 { 0 } else { last }, last, rows: 10 };
        assert_eq!(replica.delete(None, RowIds::of_spans(vec![span])).await, written(0));
        assert_eq!(replica.count("p1").await, moved, "{entry}");
    }
    assert_eq!(replica.select("SELECT count(*) FROM events", replica.stamp(), None).await, ["60"]);
}

#[tokio::test]
async fn both_halves_of_a_split_hide_a_span_and_drop_it() {
    let (mut replica, split) = (Replica::new().await, Split { number: 1, parent: ONE, child: PartitionId(4), bit: 0 });
    replica.add(insert(&events(), 0, &rows(0, 100))).await;
    replica.insert(None, &rows(100, 10)).await;
    let before = replica.stamp();
    replica.store.prepare_split(split).await.unwrap();
    replica.delete(None, RowIds::of_spans(vec![EntrySpan { first: 0, last: 2, rows: 100 }])).await;
    let count = "SELECT count(*) FROM events";
    replica.add(command(1, CommandBody::Cut(split))).await;
    assert_eq!(replica.select(count, replica.stamp(), None).await, ["10"]);
    assert_eq!(replica.select(count, before, None).await, ["110"]);
    replica.expire(replica.stamp()).await;
    apply(&replica.store, 4, replica.next_index() - 1, replica.log.last().unwrap().clone()).await;
    replica.stored().await;
    assert_eq!(replica.count("t1").await, 10);
}
