//! Measures rows, keys, jobs and queries at the same time, and rows beside heavy queries, to show how much they slow
//! each other down.

use std::time::Instant;

use anyhow::Context;
use futures::future::{BoxFuture, try_join_all};
use raftduck_wire::http::SqlRequest;
use tokio::task::JoinSet;

use super::load::{LoadLevel, run_level};
use super::{Bench, data, print_goal, small, with_comment};

/// Connections for each kind of request.
const CONNECTIONS: u16 = 16;
/// Rows in each request.
const ROWS: u32 = 100;
/// The table to which rows are written, and which is queried.
const TABLE: &str = "mixed";

/// Queries that run beside single rows. Each keeps a store's threads busy for seconds.
const HEAVY_QUERIES: u32 = 8;
const HEAVY: &str = "SELECT count(*) FROM mixed a JOIN mixed b ON a.state = b.state WHERE a.id < b.id";

const KINDS: [(&str, Kind); 4] = [
    ("100 rows", Kind::Rows),
    ("put a key", Kind::Keys),
    ("add a job, do one", Kind::Jobs),
    ("count and mean of all rows", Kind::Queries),
];

#[derive(Clone, Copy)]
enum Kind {
    Rows,
    Keys,
    Jobs,
    Queries,
}

/// Measures each kind of request alone, then all together, and then single rows beside heavy queries.
pub(crate) async fn run(bench: &Bench<'_>) -> anyhow::Result<()> {
    print_line!("\nrows, keys, jobs and queries, {CONNECTIONS} connections each, {:?} for each line", bench.time);
    let create = data::CREATE.replacen("readings", TABLE, 1);
    bench.client.ddl(&create).await.context("CREATE TABLE")?;
    let mut alone = Vec::new();
    for (round, (_, kind)) in (0..).zip(KINDS) {
        alone.push(run_level(CONNECTIONS, bench.time, &bench.pids, send(bench, kind, round)).await?);
    }
    let round = KINDS.len() as u64;
    let together = KINDS.map(|(_, kind)| run_level(CONNECTIONS, bench.time, &bench.pids, send(bench, kind, round)));
    let together = try_join_all(together).await?;
    for ((name, _), (alone, together)) in KINDS.iter().zip(alone.iter().zip(&together)) {
        print_line!("  {name:<28} alone {}   beside the others {}", alone.figures(), together.figures());
    }
    query_beside_busy_programs(bench, round + 2).await?;
    let row = write_beside_heavy_queries(bench, round + 1).await?;
    print_line!("  one row beside {HEAVY_QUERIES} heavy queries {}, longest {:.1} ms", row.figures(), row.ms(1.0));
    print_goal(row.ms(1.0) <= 100.0, "no row takes longer than 100 ms")
}

/// Measures one client's short queries, alone and while this process keeps every CPU busy.
async fn query_beside_busy_programs(bench: &Bench<'_>, round: u64) -> anyhow::Result<()> {
    let measure = |round| run_level(1, bench.time, &bench.pids, send(bench, Kind::Queries, round));
    let alone = measure(round).await?;
    let end = Instant::now() + bench.time;
    for _ in 0..bench.threads {
        std::thread::Builder::new().spawn(move || while Instant::now() < end {})?;
    }
    let beside = measure(round + 1).await?;
    print_line!(
        "  {:<28} alone {}   on busy CPUs      {}",
        "one client's short queries",
        alone.figures(),
        beside.figures()
    );
    print_goal(alone.rate <= 3.0 * beside.rate, "at most 3 times as long on busy CPUs")
}

/// Measures one client that writes a row at a time.
async fn write_beside_heavy_queries(bench: &Bench<'_>, round: u64) -> anyhow::Result<LoadLevel> {
    // Dropping the set cancels the queries.
    let mut queries = JoinSet::new();
    for number in 0..HEAVY_QUERIES {
        let client = bench.client.clone();
        queries.spawn(async move {
            for time in 0_u32.. {
                let sql = with_comment(HEAVY, format!("{number} {time}"));
                // It may well run out of time.
                let _ = client.query(&SqlRequest::new(sql)).await;
            }
        });
    }
    let client = bench.client.clone();
    let send = move |_: u64, request: u64| {
        let client = client.clone();
        async move { small::insert(&client, TABLE, (round << 44) + request, 1).await }
    };
    run_level(1, bench.time, &bench.pids, send).await
}

/// Returns a function that sends one request of this kind. Each round has its own rows.
fn send(
    bench: &Bench<'_>,
    kind: Kind,
    round: u64,
) -> impl Fn(u64, u64) -> BoxFuture<'static, anyhow::Result<()>> + Clone + Send + use<> {
    let (client, bytes) = (bench.client.clone(), bench.options.value_bytes as usize);
    move |connection, request| {
        let client = client.clone();
        Box::pin(async move {
            match kind {
                Kind::Rows => {
                    let from = (round << 44) + (connection << 34) + request * u64::from(ROWS);
                    small::insert(&client, TABLE, from, ROWS).await
                }
                Kind::Keys => small::put(&client, connection, request, bytes).await,
                Kind::Jobs => {
                    small::add_job(&client, connection, bytes).await?;
                    small::do_jobs(&client, connection).await
                }
                Kind::Queries => {
                    let sql = with_comment(&small::aggregate_query(TABLE), format!("{round} {connection} {request}"));
                    client.query(&SqlRequest::new(sql)).await?;
                    Ok(())
                }
            }
        })
    }
}
