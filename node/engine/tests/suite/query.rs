//! Queries of a store: what they see, what they may not do, and how they end.

use std::time::{Duration, Instant};

use crate::support::types::all_types;
use crate::support::*;
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Int64Type};
use raftduck_duckdb::{QueryError, QueryTable};
use raftduck_engine::{QuerySpec, Store};
use raftduck_model::{ColumnType, CommandBody, LogIndex, PartitionId, Table, TableId};
use raftduck_rows::{arrow_schema, batch};
use tempfile::TempDir;

async fn filled(rows_each: i64) -> (TempDir, Store, Table) {
    let (folder, store) = fresh();
    let table = events();
    for partition in 1..=3_u32 {
        let from = i64::from(partition - 1) * rows_each;
        let kinds = vec![set_schema(&table), insert(&table, u128::from(partition), &rows(from, rows_each))];
        apply_all(&store, partition, 1, kinds).await;
    }
    (folder, store, table)
}

/// A query that would run for minutes, although its functions return no more than their input. No column statistics can
/// show that its result is 0.
const HEAVY: &str = "SELECT count(*) FROM events a, events b, events c WHERE hash(a.k, b.k, c.k) = 0";

#[tokio::test]
async fn a_query_reads_its_partitions_and_returns_their_applied_indexes() {
    let (_folder, store, table) = filled(5_000).await;
    let tables = [table];
    assert_eq!(number(&store, "SELECT count(*) FROM events", &tables).await, 15_000);
    let some = QuerySpec { partitions: Some(vec![PartitionId(2)]), ..spec("SELECT min(k) FROM Events", &tables) };
    let stream = store.query(some.clone()).await.unwrap();
    assert_eq!(stream.info.applied.get(&PartitionId(2)), Some(&LogIndex(2)));
    drop(stream);
    let (_, batches) = run(&store, some).await.unwrap();
    assert_eq!(batches[0].num_rows(), 1);
    let none = QuerySpec { partitions: Some(Vec::new()), ..spec("SELECT k FROM events", &tables) };
    assert!(run(&store, none).await.unwrap().1.is_empty());
}

#[tokio::test]
async fn tables_that_are_sent_with_a_query_exist_only_for_it() {
    let (_folder, store, table) = filled(5_000).await;
    let few = Table { name: "few".into(), ..events() };
    let sql = "SELECT count(*) FROM events JOIN few USING (k)";
    let asked = |rows: Vec<RecordBatch>| {
        let rows = rows.iter().map(|rows| batch::encode(rows).unwrap()).collect();
        QuerySpec {
            query_tables: vec![QueryTable { table: few.clone(), rows }],
            ..spec(sql, std::slice::from_ref(&table))
        }
    };
    // Each query has tables of its own, on a connection that another query used before.
    for (given, expected) in [(vec![rows(0, 10), rows(40, 3_000)], 3_010), (vec![], 0), (vec![rows(14_999, 9)], 1)] {
        let (_, batches) = run(&store, asked(given)).await.unwrap();
        assert_eq!(batches[0].column(0).as_primitive::<Int64Type>().value(0), expected);
    }
    let without = run(&store, spec(sql, std::slice::from_ref(&table))).await;
    assert!(matches!(without, Err(QueryError::Statement(_))), "{without:?}");

    // The same statement over other tables of the same names.
    let mut other = few.clone();
    other.columns.reverse();
    for (column, name) in other.columns.iter_mut().zip(["k", "v"]) {
        column.name = name.into();
    }
    let columns = vec![rows(5, 1).column(1).clone(), rows(5, 1).column(0).clone()];
    let text = RecordBatch::try_new(arrow_schema::of_table(&other), columns).unwrap();
    for (table, rows, kind) in [(few, rows(5, 1), DataType::Int64), (other, text, DataType::Utf8)] {
        let given = vec![QueryTable { table, rows: vec![batch::encode(&rows).unwrap()] }];
        for _ in 0..2 {
            let asked = QuerySpec { query_tables: given.clone(), ..spec("SELECT max(k) FROM few", &[]) };
            let (schema, batches) = run(&store, asked).await.unwrap();
            assert_eq!((schema.field(0).data_type(), batches[0].num_rows()), (&kind, 1));
        }
    }
}

#[tokio::test]
async fn a_query_that_may_take_less_memory_than_others_fails_alone() {
    let (_folder, store, table) = filled(5_000).await;
    let given = QueryTable {
        table: Table { name: "few".into(), ..events() },
        rows: vec![batch::encode(&rows(0, 9_000)).unwrap()],
    };
    let sql = "SELECT count(*) FROM events JOIN few USING (k)";
    let ask = |memory_bytes| {
        let asked = spec(sql, std::slice::from_ref(&table));
        run(&store, QuerySpec { memory_bytes, query_tables: vec![given.clone()], ..asked })
    };
    // Each query uses the connection of the one before.
    for _ in 0..2 {
        let refused = ask(Some(64 << 10)).await;
        assert!(matches!(refused, Err(QueryError::Memory(_))), "{refused:?}");
        let (_, batches) = ask(None).await.unwrap();
        assert_eq!(batches[0].column(0).as_primitive::<Int64Type>().value(0), 9_000);
    }
}

#[tokio::test]
async fn a_result_says_how_much_was_scanned() {
    let (_folder, store, table) = filled(5_000).await;
    for (sql, rows) in [("SELECT sum(k) FROM events", 15_000), ("SELECT a.k FROM events a, events b", 30_000)] {
        let mut answer =
            store.query(QuerySpec { max_rows: Some(10), ..spec(sql, std::slice::from_ref(&table)) }).await.unwrap();
        while answer.next().await.unwrap().is_some() {}
        let scanned = answer.scanned();
        assert!(scanned.rows <= rows && scanned.rows > 0 && scanned.bytes >= 8 * scanned.rows, "{sql}: {scanned:?}");
    }
}

#[tokio::test]
async fn a_result_is_truncated_at_its_greatest_number_of_rows() {
    let (_folder, store, table) = filled(5_000).await;
    for (most, rows, cut) in [(1, 1, true), (14_999, 14_999, true), (15_000, 15_000, false), (20_000, 15_000, false)] {
        let spec = QuerySpec { max_rows: Some(most), ..spec("SELECT * FROM events", std::slice::from_ref(&table)) };
        let stream = store.query(spec).await.unwrap();
        assert_eq!(read_on(stream).await, (rows, cut), "at most {most}");
    }
}

#[tokio::test]
async fn a_table_that_no_log_has_named_is_empty_with_its_columns() {
    let (_folder, store) = fresh();
    let (schema, batches) = run(&store, spec("SELECT * FROM events", &[events()])).await.unwrap();
    assert!(batches.is_empty());
    let names: Vec<_> = schema.fields().iter().map(|field| field.name().as_str()).collect();
    assert_eq!(names, ["k", "v"]);
}

#[tokio::test]
async fn names_of_any_kind_are_quoted() {
    let (_folder, store) = fresh();
    let columns = vec![column("a\"b", ColumnType::BigInt), column("_idx2", ColumnType::BigInt)];
    let table = Table { name: "select \"x\"; --".into(), columns, ..events() };
    apply(&store, 1, 1, set_schema(&table)).await;
    let sql = "SELECT \"a\"\"b\", _idx2 FROM \"select \"\"x\"\"; --\"";
    assert!(run(&store, spec(sql, &[table])).await.unwrap().1.is_empty());
}

#[tokio::test]
async fn hostile_statements_are_refused_or_harmless() {
    let (folder, store, table) = filled(100).await;
    let tables = [table];
    let target = folder.path().join("stolen");
    let path = target.display();
    for sql in [
        format!("COPY events TO '{path}'"),
        format!("ATTACH '{path}' AS x"),
        "ATTACH ':memory:' AS x".into(),
        "PRAGMA database_list".into(),
        "SET memory_limit = '100GB'".into(),
        "SET lock_configuration = false".into(),
        "SELECT 1; DELETE FROM store.main.t1".into(),
        "DELETE FROM store.main.t1; SELECT 1".into(),
        "COMMIT; DELETE FROM store.main.t1".into(),
        "DELETE FROM store.main.t1".into(),
        "WITH m AS (DELETE FROM store.main.t1 RETURNING *) SELECT count(*) FROM m".into(),
        format!("WITH m AS (COPY events TO '{path}') SELECT 1"),
        "CHECKPOINT store".into(),
        "DETACH store".into(),
        "INSTALL httpfs".into(),
        "LOAD httpfs".into(),
        "SELECT * FROM read_csv('/etc/passwd')".into(),
        "SELECT * FROM '/etc/passwd'".into(),
        "SELECT * FROM glob('/etc/*')".into(),
        "SELECT read_text FROM read_text('/etc/hostname')".into(),
        "SELECT getenv('HOME')".into(),
        format!("EXPORT DATABASE '{path}'"),
        "CREATE TABLE store.main.x (a INT)".into(),
        "DROP TABLE store.main.t1".into(),
        "ALTER TABLE store.main.t1 ADD COLUMN z INT".into(),
        String::new(),
        ";".into(),
        "SELECT".into(),
        "SELECT '\0'".into(),
    ] {
        let result = run(&store, spec(&sql, &tables)).await;
        assert!(result.is_err(), "{sql} was answered");
    }
    for sql in [
        "SELECT * FROM query('DELETE FROM store.main.t1')",
        "SELECT * FROM json_execute_serialized_sql(json_serialize_sql('SELECT 1'))",
        "SELECT * FROM duckdb_settings()",
        "SELECT current_setting('temp_directory')",
    ] {
        // A store's caller refuses these functions by name. Here they only have to be harmless.
        let _ = run(&store, spec(sql, &tables)).await;
    }
    assert!(!target.exists());
    assert_eq!(number(&store, "SELECT count(*) FROM events", &tables).await, 300);
    assert_eq!(apply(&store, 1, 3, command(2, append(&tables[0], vec![part(9, &rows(0, 1))]))).await, written(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn heavy_queries_end_at_their_time_while_apply_goes_on() {
    let (_folder, store, table) = filled(20_000).await;
    let heavy: Vec<_> = (0..4)
        .map(|_| {
            let (store, table) = (store.clone(), table.clone());
            tokio::spawn(async move {
                let spec = QuerySpec { timeout: Duration::from_secs(2), ..spec(HEAVY, &[table]) };
                run(&store, spec).await.map(|_| ())
            })
        })
        .collect();
    let mut index = 3;
    while !heavy.iter().all(|query| query.is_finished()) {
        apply(&store, 1, index, command(2, append(&table, vec![part(u128::from(index) << 20, &rows(0, 10))]))).await;
        index += 1;
    }
    for query in heavy {
        assert_eq!(query.await.unwrap(), Err(QueryError::Timeout));
    }
    assert!(index > 10, "only {index} entries were applied");
}

/// Regression: the queries failed with a timeout, so gateways did not ask another store.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_of_a_closing_store_fail_with_that_reason() {
    let (_folder, store, table) = filled(20_000).await;
    let running = tokio::spawn({
        let (store, heavy) = (store.clone(), spec(HEAVY, &[table]));
        async move { run(&store, heavy).await.map(|_| ()) }
    });
    while store.stats().running_queries == 0 {
        tokio::task::yield_now().await;
    }
    let closing = store.clone();
    tokio::task::spawn_blocking(move || closing.close()).await.unwrap();
    assert_eq!(running.await.unwrap(), Err(QueryError::Closing));
    assert_eq!(run(&store, spec("SELECT 1", &[])).await.map(|_| ()), Err(QueryError::Closing));
}

/// Regression: one caller's heavy queries took all slots, and everybody else's small ones waited for minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heavy_queries_of_one_caller_leave_a_slot_to_others() {
    let (_folder, store, table) = filled(20_000).await;
    // A later checkpoint of a small store could end queries.
    store.checkpoint().await.unwrap();
    let of = |caller, sql| QuerySpec { caller, ..spec(sql, std::slice::from_ref(&table)) };
    let heavy = [HEAVY; 10].map(|sql| {
        let (store, heavy) = (store.clone(), of(1, sql));
        tokio::spawn(async move { run(&store, heavy).await.map(|_| ()) })
    });
    while store.stats().running_queries < 4 {
        tokio::task::yield_now().await;
    }
    run(&store, of(2, "SELECT count(*) FROM events")).await.unwrap();
    tokio::task::spawn_blocking(move || store.close()).await.unwrap();
    for query in heavy {
        assert_eq!(query.await.unwrap(), Err(QueryError::Closing));
    }
}

/// Regression: if the caller went away just when the result began, DuckDB computed it to its end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endless_query_ends_whenever_its_caller_goes_away() {
    let (_folder, store, table) = filled(2_000).await;
    let sql = "SELECT count(*) FROM events a, events b, events c, events d WHERE a.k + b.k > c.k + d.k";
    for step in 0..100 {
        let asked = store.query(spec(sql, std::slice::from_ref(&table)));
        let _ = tokio::time::timeout(Duration::from_micros(100 * step), asked).await;
        let began = Instant::now();
        while store.stats().running_queries > 0 {
            assert!(began.elapsed() < Duration::from_secs(60), "it still runs after step {step}");
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_query_releases_its_slot() {
    let (_folder, store, table) = filled(20_000).await;
    for _ in 0..12 {
        // Depending on DuckDB, the query is dropped before or after its columns are known.
        let asked = async { store.query(spec(HEAVY, std::slice::from_ref(&table))).await?.next().await };
        assert!(tokio::time::timeout(Duration::from_millis(30), asked).await.is_err());
    }
    // A query whose reader goes away half-way.
    let all = "SELECT a.k, b.v FROM events a, events b";
    for _ in 0..8 {
        let mut stream = store.query(spec(all, std::slice::from_ref(&table))).await.unwrap();
        assert!(stream.next().await.unwrap().is_some());
    }
    assert_eq!(number(&store, "SELECT count(*) FROM events", &[table]).await, 60_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_whose_reader_stops_ends_at_its_time() {
    let (_folder, store, table) = filled(20_000).await;
    let all = "SELECT a.k, b.v FROM events a, events b";
    // This is enough time for the query to begin on a busy machine.
    let spec = QuerySpec { timeout: Duration::from_secs(3), ..spec(all, &[table]) };
    let mut stream = store.query(spec).await.unwrap();
    let begun = Instant::now();
    while store.stats().running_queries > 0 && begun.elapsed() < Duration::from_secs(30) {
        tokio::task::yield_now().await;
    }
    assert_eq!(store.stats().running_queries, 0);
    while let Ok(Some(_)) = stream.next().await {}
    assert!(!stream.truncated());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_queries_than_may_wait_are_refused() {
    let (_folder, store) = fresh_with(|options| {
        (options.concurrent_queries, options.express_queries, options.waiting_queries) = (1, 0, 1)
    });
    // These are more rows than may wait for a reader, so the query keeps its slot.
    let first = store.query(spec("SELECT * FROM range(100000000)", &[])).await.unwrap();
    let short = |sql| store.query(QuerySpec { timeout: Duration::from_millis(50), ..spec(sql, &[]) });
    let (waited, refused) = tokio::join!(short("SELECT 2"), short("SELECT 3"));
    assert!(matches!(waited.err(), Some(QueryError::Timeout)));
    assert!(matches!(refused.err(), Some(QueryError::Busy)));
    drop(first);
    run(&store, spec("SELECT 4", &[])).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_whose_reader_stops_releases_its_slot_to_others() {
    let (_folder, store) = fresh_with(|options| (options.concurrent_queries, options.express_queries) = (1, 0));
    let mut unread = store.query(spec("SELECT * FROM range(100000000)", &[])).await.unwrap();
    unread.schema().await.unwrap();
    run(&store, spec("SELECT 2", &[])).await.unwrap();
    let error = loop {
        match unread.next().await {
            Ok(rows) => assert!(rows.is_some(), "a part was returned as the whole result"),
            Err(error) => break error,
        }
    };
    assert_eq!(error, QueryError::Unread);
}

/// Regression: the query kept its slot until its rows were read, and lost them if others waited for the slot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_that_fits_into_the_buffer_releases_its_slot_before_it_is_read() {
    const ROWS: usize = 150_000;
    let (_folder, store) = fresh_with(|options| (options.concurrent_queries, options.express_queries) = (1, 0));
    let mut unread = store.query(spec(&format!("SELECT * FROM range({ROWS})"), &[])).await.unwrap();
    unread.schema().await.unwrap();
    run(&store, spec("SELECT 2", &[])).await.unwrap();
    assert_eq!(read_on(unread).await, (ROWS, false));
}

#[tokio::test]
async fn every_column_type_is_returned_as_it_was_written() {
    let (table, batch) = all_types();
    let (folder, store) = fresh();
    apply(&store, 1, 1, set_schema(&table)).await;
    let outcome = apply(&store, 1, 2, insert(&table, 1, &batch)).await;
    assert_eq!(outcome, written(6_000));
    store.checkpoint().await.unwrap();
    let store = reopen(store, folder.path());
    let (_, batches) =
        run(&store, spec("SELECT * FROM \"all types\" ORDER BY n", std::slice::from_ref(&table))).await.unwrap();
    let back = arrow::compute::concat_batches(&batches[0].schema(), &batches).unwrap();
    for (place, column) in table.columns.iter().enumerate() {
        let read = arrow_schema::conform(back.column(place), &column.kind).unwrap();
        let sent = batch.column(place);
        assert_eq!(read.null_count(), sent.null_count(), "{} {}", column.name, column.kind);
        assert_eq!(&read.to_data(), &sent.to_data(), "{} {}", column.name, column.kind);
    }
    let null_fields = "SELECT count(*) FROM \"all types\" WHERE c27 IS NULL AND c27.a IS NOT NULL";
    assert_eq!(number(&store, null_fields, &[table]).await, 0);
}

#[tokio::test]
async fn a_cached_result_is_invalid_once_its_tables_have_changed() {
    let (_folder, store, table) = filled(100).await;
    let other = Table { id: TableId(2), name: "other".into(), ..events() };
    let watched = vec![table.id];
    let asked =
        QuerySpec { watched: watched.clone(), ..spec("SELECT sum(k) FROM events", std::slice::from_ref(&table)) };
    let mut index = 2;
    let mut next = async |body| {
        index += 1;
        apply(&store, 1, index, command(1, body)).await;
        LogIndex(index)
    };

    let changed = store.query(asked.clone()).await.unwrap().info.changed.clone();
    assert_eq!(changed, (1..=3).map(|partition| (PartitionId(partition), LogIndex(2))).collect());
    // Changes of another table do not matter.
    next(CommandBody::SetSchema(other.clone())).await;
    let last = next(append(&other, vec![part(10, &rows(0, 5))])).await;
    let applied = store.unchanged(&watched, &changed).unwrap();
    assert_eq!(applied.get(&PartitionId(1)), Some(&last));

    // Inserting rows, deleting rows and removing a partition do.
    next(append(&table, vec![part(11, &rows(0, 5))])).await;
    assert_eq!(store.unchanged(&watched, &changed), None);
    let changed = store.query(asked.clone()).await.unwrap().info.changed.clone();
    assert!(store.unchanged(&watched, &changed).is_some());
    next(rewrite(part(12, &rows(0, 0)), vec![(2, 0)])).await;
    assert_eq!(store.unchanged(&watched, &changed), None);
    let changed = store.query(asked).await.unwrap().info.changed.clone();
    store.checkpoint().await.unwrap();
    store.remove(PartitionId(2)).await.unwrap();
    assert_eq!(store.unchanged(&watched, &changed), None);
}
