//! Measures single rows and small queries while workers exchange the rows of a large table.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::FutureExt;
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use tokio::time::sleep;

use super::load::{LoadLevel, run_level};
use super::{Bench, data, median, small, with_comment};

/// The rows of the large table, which is too large to be sent to a gateway, and how many one statement inserts.
const ROWS: u64 = 8_000_000;
const ROWS_AT_ONCE: u64 = 500_000;
/// The rows of a group are on all workers, and a median cannot be merged from parts.
const LARGE: &str = "SELECT max(m) FROM (SELECT median(value) AS m FROM exchanged GROUP BY sensor)";
/// The small table, and its rows at the beginning.
const TABLE: &str = "beside_exchange";
const SMALL_ROWS: u32 = 15_000;
const CONNECTIONS: u16 = 2;
/// The planner knows a table's size after its first checkpoint.
const SIZE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Needs more workers than replicas. Otherwise, each has all rows.
pub(crate) async fn run(bench: &Bench<'_>) -> anyhow::Result<()> {
    print_line!("\nbeside an exchange of {ROWS} rows, {CONNECTIONS} connections each, {:?} for each line", bench.time);
    create_tables(&bench.client).await?;
    let alone = small_work(bench, 1).await?;
    let is_measured = AtomicBool::new(false);
    let measuring = small_work(bench, 2).inspect(|_| is_measured.store(true, Ordering::Relaxed));
    let exchanging = async {
        let mut times = Vec::new();
        while !is_measured.load(Ordering::Relaxed) {
            let (sql, began) = (with_comment(LARGE, times.len()), Instant::now());
            bench.client.query(&SqlRequest::new(sql)).await.context("the large query")?;
            times.push(began.elapsed());
        }
        Ok(median(times))
    };
    let (beside, time) = tokio::try_join!(measuring, exchanging)?;
    for (name, (alone, beside)) in ["one row", "count and mean"].into_iter().zip(alone.iter().zip(&beside)) {
        print_line!("  {name:<28} alone {}   beside it {}", alone.figures(), beside.figures());
    }
    print_line!("  the large query took {:.1} s", time.as_secs_f64());
    Ok(())
}

async fn create_tables(client: &Client) -> anyhow::Result<()> {
    client.ddl(&data::CREATE.replacen("readings", TABLE, 1)).await?;
    small::insert(client, TABLE, 0, SMALL_ROWS).await?;
    client.ddl("CREATE TABLE exchanged (id BIGINT, sensor BIGINT, value DOUBLE) PARTITIONED BY (id)").await?;
    for from in (0..ROWS).step_by(ROWS_AT_ONCE as usize) {
        let rows = format!("SELECT i, hash(i) % 100000, random() FROM range({from}, {}) r(i)", from + ROWS_AT_ONCE);
        client.insert_sql(&SqlRequest::new(format!("INSERT INTO exchanged {rows}")), None).await?;
    }
    let began = Instant::now();
    loop {
        let plan = client.query(&SqlRequest::new(format!("EXPLAIN {LARGE}"))).await?;
        let plan = serde_json::to_string(&plan.rows)?;
        if plan.contains("exchanges ") {
            return Ok(());
        }
        ensure!(began.elapsed() < SIZE_TIMEOUT, "the workers would exchange no rows: {plan}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Inserts single rows and queries them at the same time. Each round has its own rows.
async fn small_work(bench: &Bench<'_>, round: u64) -> anyhow::Result<[LoadLevel; 2]> {
    let (writer, reader) = (bench.client.clone(), bench.client.clone());
    let insert = move |connection: u64, request: u64| {
        let client = writer.clone();
        async move { small::insert(&client, TABLE, (round << 44) + (connection << 34) + request, 1).await }
    };
    let query = move |connection: u64, request: u64| {
        let client = reader.clone();
        let sql = with_comment(&small::aggregate_query(TABLE), format!("{round} {connection} {request}"));
        async move { Ok(client.query(&SqlRequest::new(sql)).await.map(drop)?) }
    };
    let (time, pids) = (bench.time, &bench.pids);
    let both = tokio::try_join!(run_level(CONNECTIONS, time, pids, insert), run_level(CONNECTIONS, time, pids, query));
    Ok(both?.into())
}
