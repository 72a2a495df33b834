//! Measures upserts into a table with a primary key, and an UPDATE of all its rows, with the cluster and one DuckDB.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use arrow::compute::concat_batches;
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_model::limits::INTERNAL_TIME;
use raftduck_terminal::{TextTable, encode_ipc};
use raftduck_wire::client::{ClientConfig, Rows, RowsOptions};
use raftduck_wire::http::{SqlRequest, media};

use super::{Bench, Target, print_goal, usage};

const CREATE: &str = "CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT, score DOUBLE, state VARCHAR)";
const UPDATE: &str = "UPDATE accounts SET balance = balance + 1";
const CHECKSUM: &str = "SELECT count(*) AS n, bit_xor(hash(id, balance, score, state)) AS rows FROM accounts";
const BATCH_ROWS: u64 = 10_000;
/// Enough for both sides to write checkpoints.
const BATCHES: u64 = 100;

pub(crate) async fn run(bench: &Bench<'_>, target: &Target, plain: &PlainDuckDb) -> anyhow::Result<()> {
    let (rows, batch) = (bench.options.rows, u64::from(bench.options.batch));
    print_line!("changes: {rows} rows with a primary key");
    bench.client.ddl(CREATE).await.context("CREATE TABLE")?;
    plain.execute(CREATE)?;
    for from in (0..rows).step_by(batch as usize) {
        let accounts = accounts(&format!("range({from}, {})", rows.min(from + batch)), 0);
        upsert(bench, plain, &accounts).await?;
        plain.execute(&format!("INSERT INTO accounts {accounts}"))?;
    }
    plain.execute("CHECKPOINT")?;

    // The keys are spread over the whole table, and one in eleven is new.
    let batches = (1..=BATCHES).map(|round| {
        accounts(
            &format!(
                "(SELECT DISTINCT hash(range + {round} * {BATCH_ROWS}) % {} FROM range({BATCH_ROWS}))",
                rows + rows / 10 + 1
            ),
            round,
        )
    });
    let (mut cluster, mut single) = (Duration::ZERO, Duration::ZERO);
    for batch in batches.clone() {
        cluster += upsert(bench, plain, &batch).await?;
    }
    for batch in batches {
        plain.execute(&format!("CREATE OR REPLACE TEMP TABLE batch AS {batch}"))?;
        single += timed(plain, "INSERT OR REPLACE INTO accounts FROM batch")?;
    }
    let ratio = print_times(&format!("{BATCHES} upserts of {BATCH_ROWS} rows"), cluster, single)?;
    print_goal(ratio <= 2.0, "half of one DuckDB's rate")?;
    print_memory(target)?;

    let client = target.client(ClientConfig { attempt_timeout: INTERNAL_TIME, ..ClientConfig::default() })?;
    let request = SqlRequest { timeout_ms: Some(INTERNAL_TIME.as_millis() as u64), ..SqlRequest::new(UPDATE) };
    let began = Instant::now();
    client.insert_sql(&request, None).await.context(UPDATE)?;
    let ratio = print_times("UPDATE of all rows", began.elapsed(), timed(plain, UPDATE)?)?;
    print_goal(ratio <= 5.0, "within five times one DuckDB's time")?;
    print_memory(target)?;

    let found = TextTable::from_ipc(&client.bytes(&SqlRequest::new(CHECKSUM), media::ARROW).await?)?;
    ensure!(
        found.rows == TextTable::from_batches(&plain.query(CHECKSUM)?)?.rows,
        "the cluster's rows are not plain DuckDB's"
    );
    Ok(())
}

/// The query for the rows with these ids, whose values differ in each round.
fn accounts(ids: &str, round: u64) -> String {
    format!(
        "SELECT i::BIGINT AS id, (hash(i, {round}) % 100000)::BIGINT AS balance, i % 200 / 4 AS score, \
         ['new', 'open', 'closed'][1 + (hash(i) % 3)::INTEGER] AS state FROM {ids} AS ids(i)"
    )
}

/// Sends a query's rows to the cluster. Returns the time of the request alone.
async fn upsert(bench: &Bench<'_>, plain: &PlainDuckDb, query: &str) -> anyhow::Result<Duration> {
    let batches = plain.query(query)?;
    let batch = concat_batches(batches.first().context("a result without columns")?.schema_ref(), &batches)?;
    let rows = Rows { body: encode_ipc(&batch)?, content_type: media::ARROW };
    let options = RowsOptions { on_conflict: Some("replace".to_owned()), ..RowsOptions::default() };
    let began = Instant::now();
    bench.client.insert("accounts", &rows, &options).await?;
    Ok(began.elapsed())
}

fn timed(plain: &PlainDuckDb, sql: &str) -> anyhow::Result<Duration> {
    let began = Instant::now();
    plain.execute(sql)?;
    Ok(began.elapsed())
}

/// Returns how many times as long the cluster took.
fn print_times(name: &str, cluster: Duration, single: Duration) -> anyhow::Result<f64> {
    let (cluster, single) = (cluster.as_secs_f64(), single.as_secs_f64());
    print_line!("  {name:<28} {cluster:>7.2} s, one DuckDB {single:>7.2} s, {:.2} times", cluster / single);
    Ok(cluster / single)
}

fn print_memory(target: &Target) -> anyhow::Result<()> {
    let peak = |(name, pid): &(String, u32)| Some(format!("{name} {} MiB", usage::peak_bytes(*pid)? >> 20));
    print_line!("  peak memory so far: {}", target.processes.iter().filter_map(peak).collect::<Vec<_>>().join(", "));
    Ok(())
}
