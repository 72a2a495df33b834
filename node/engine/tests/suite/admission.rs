//! When queries run, and when they run again: express lanes, memory, and long queries beside checkpoints.

use std::time::Duration;

use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use raftduck_duckdb::QueryError;
use raftduck_engine::{QuerySpec, QueryStream, QueryWait, Readiness, Store};
use raftduck_model::{Table, TableId, limits};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::support::*;

const PATIENCE: Duration = Duration::from_secs(120);
const ENDLESS: &str = "SELECT sum(hash(range)) FROM range(1000000000000000)";
/// Takes about 150 MiB, none of which can spill.
const LARGE: &str = "SELECT len(list(range)) FROM range(9000000)";

async fn only_value(mut stream: QueryStream) -> Result<i64, QueryError> {
    let value = stream.next().await?.unwrap().column(0).as_primitive::<Int64Type>().value(0);
    assert!(stream.next().await?.is_none());
    Ok(value)
}

fn spawn(all: &mut JoinSet<Result<i64, QueryError>>, store: &Store, sql: &str) {
    let (store, spec) = (store.clone(), QuerySpec { timeout: 5 * PATIENCE, ..spec(sql, &[]) });
    all.spawn(async move { only_value(store.query(spec).await?).await });
}

async fn until(is_so: impl Fn() -> bool) {
    let polling = async {
        while !is_so() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, polling).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_short_query_passes_endless_ones_of_its_own_caller() {
    let (_folder, store) = fresh_with(|options| options.concurrent_queries = 1);
    let mut endless = JoinSet::new();
    (0..3).for_each(|_| spawn(&mut endless, &store, ENDLESS));
    until(|| store.queries().len() == 3 && store.queries().iter().any(|it| it.wait == Some(QueryWait::Slot))).await;
    assert_eq!(number(&store, "SELECT count(*) FROM range(1000)", &[]).await, 1_000);
    assert!(endless.try_join_next().is_none(), "a query that lost its lane waits on");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_that_is_too_long_for_an_express_lane_comes_once_and_whole() {
    let (_folder, store) = fresh_with(|options| options.concurrent_queries = 1);
    let first = store.query(spec(ENDLESS, &[])).await.unwrap();
    let mut long = store.query(spec("FROM range(5000000)", &[])).await.unwrap();
    assert_eq!(long.ready().await, Readiness::BegunAgain);
    drop(first);
    assert_eq!(read_on(long).await, (5_000_000, false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_that_fit_only_one_at_a_time_all_have_their_result() {
    let (_folder, store) =
        fresh_with(|options| (options.memory_bytes, options.max_memory_bytes) = (256 << 20, 256 << 20));
    let mut all = JoinSet::new();
    (0..6).for_each(|_| spawn(&mut all, &store, LARGE));
    assert_eq!(all.join_all().await, vec![Ok(9_000_000); 6]);
    let beyond = store.query(spec("SELECT len(list(range)) FROM range(90000000)", &[])).await.unwrap();
    assert!(matches!(only_value(beyond).await, Err(QueryError::Memory(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_query_borrows_free_memory() {
    // It takes its memory in one piece, so no measurement sees it coming.
    let sudden = "SELECT strlen(max(repeat('x', range))) FROM range(120000000, 120000001)";
    for (max_mib, sql, fits) in [(96, LARGE, false), (1_024, LARGE, true), (96, sudden, false), (1_024, sudden, true)] {
        let (_folder, store) = fresh_with(|options| {
            (options.memory_bytes, options.max_memory_bytes) = (96 << 20, max_mib << 20);
            options.available_memory = || None;
        });
        assert_eq!(only_value(store.query(spec(sql, &[])).await.unwrap()).await.is_ok(), fits, "{max_mib}: {sql}");
    }
}

/// A store, and an endless query that holds half of its memory.
async fn half_taken() -> (TempDir, Store, JoinSet<Result<i64, QueryError>>) {
    let (folder, store) = fresh_with(|options| {
        (options.memory_bytes, options.max_memory_bytes) = (512 << 20, 512 << 20);
        (options.express_queries, options.memory_patience) = (0, Duration::from_secs(2));
    });
    let sql = "SELECT count(*) FROM range(1000000000000000) a
               JOIN range(6000000) b ON (hash(a.range) % 6000000)::BIGINT = b.range";
    let mut endless = JoinSet::new();
    spawn(&mut endless, &store, sql);
    until(|| store.queries().iter().any(|it| it.memory_bytes > 224 << 20)).await;
    (folder, store, endless)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_large_query_does_not_wait_for_the_end_of_an_endless_one() {
    let (_folder, store, mut endless) = half_taken().await;
    let sql = "SELECT count(*) FROM (SELECT DISTINCT hash(range) FROM range(12000000))";
    assert_eq!(timeout(PATIENCE, number(&store, sql, &[])).await, Ok(12_000_000));
    assert!(endless.try_join_next().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endless_query_that_runs_alone_lets_others_in() {
    let (_folder, store, first) = half_taken().await;
    let (mut second, waits) = (JoinSet::new(), || Vec::from_iter(store.queries().iter().map(|it| it.wait)));
    // It takes pieces of 128 MiB. If it filled the memory bit by bit, the first query could be the one to fail.
    let sql = "SELECT sum(hash(range, n)) FROM range(1000000000000000),
               (SELECT strlen(max(repeat('x', range))) AS n FROM range(70000000, 70000001))";
    spawn(&mut second, &store, sql);
    until(|| waits().contains(&Some(QueryWait::Memory))).await;
    drop(first);
    until(|| waits() == [None]).await;
    assert_eq!(timeout(PATIENCE, number(&store, "SELECT count(*) FROM range(1000)", &[])).await, Ok(1_000));
    assert!(second.try_join_next().is_none());
}

/// A store with 5,000 rows whose checkpoints have little patience.
async fn impatient() -> (TempDir, Store, Table) {
    let (folder, store) = fresh_with(|options| {
        options.checkpoint_patience = Duration::from_millis(200);
        options.named_columns = |_| Some(["k".to_owned()].into());
    });
    apply_all(&store, 1, 1, vec![set_schema(&events()), insert(&events(), 1, &rows(0, 5_000))]).await;
    store.checkpoint().await.unwrap();
    (folder, store, events())
}

/// DuckDB then refuses checkpoints for as long as an older transaction is open.
async fn create_table(store: &Store, index: u64) {
    let other = Table { id: TableId(index as u32), name: format!("t{index}"), ..events() };
    apply(store, 1, index, set_schema(&other)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_query_goes_on_with_a_copy_while_tables_change_and_checkpoints_are_written() {
    let (folder, store, table) = impatient().await;
    // Its rows come after a count that fails unless the copy has all rows.
    let sql = "SELECT sum(hash(range, n)) FROM range(1000000000000000),
               (SELECT if(sum(k) = 12497500, 1, error('wrong rows')) AS n FROM events)";
    let mut long = store.query(QuerySpec { timeout: limits::STATEMENT_TIME, ..spec(sql, &[table]) }).await.unwrap();
    create_table(&store, 3).await;
    let (readiness, written) =
        timeout(PATIENCE, async { tokio::join!(long.ready(), store.checkpoint()) }).await.unwrap();
    assert_eq!((readiness, written), (Readiness::BegunAgain, Ok(())));

    create_table(&store, 4).await;
    tokio::select! {
        ended = long.next() => panic!("{ended:?}"),
        written = timeout(PATIENCE, store.checkpoint()) => written.unwrap().unwrap(),
    }
    let spilled = || std::fs::read_dir(folder.path().join("spill")).unwrap().count();
    assert_eq!(spilled(), 1);
    drop(long);
    until(|| spilled() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_that_is_read_slowly_is_kept_on_the_volume_for_a_checkpoint() {
    let (_folder, store, table) = impatient().await;
    let mut slow = store.query(spec("SELECT k FROM events, range(1000)", &[table])).await.unwrap();
    let mut sum = 0;
    let mut add = |rows: arrow::array::RecordBatch| {
        sum += rows.column(0).as_primitive::<Int64Type>().values().iter().sum::<i64>()
    };
    add(slow.next().await.unwrap().unwrap());
    create_table(&store, 3).await;
    timeout(PATIENCE, store.checkpoint()).await.unwrap().unwrap();
    while let Some(rows) = slow.next().await.unwrap() {
        add(rows);
    }
    assert_eq!(sum, 12_497_500_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_query_shows_its_progress() {
    let (_folder, store) = fresh();
    apply_all(&store, 1, 1, vec![set_schema(&events()), insert(&events(), 1, &rows(0, 5_000))]).await;
    let sql = "SELECT sum(hash(range, n)) FROM range(1000000000000000), (SELECT sum(k) AS n FROM events)";
    let _long = store.query(QuerySpec { statement: 7, ..spec(sql, &[events()]) }).await.unwrap();
    until(|| store.queries().iter().any(|it| it.statement == 7 && it.progress.is_some_and(|done| done > 0.0))).await;
}
