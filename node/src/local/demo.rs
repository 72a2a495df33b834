//! `raftduck demo`: shows a whole cluster on this machine.

use std::time::{Duration, Instant};

use anyhow::Context;
use indicatif::{ProgressBar, ProgressStyle};
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_duckdb::resources::{Machine, engine_threads};
use raftduck_terminal::TextTable;
use raftduck_wire::client::{Client, Rows, RowsOptions};
use raftduck_wire::http::{SqlRequest, media};

use crate::cli::DemoOptions;
use crate::local::supervisor::LocalCluster;
use crate::{exit, local, shutdown};

mod data;
mod outage;
mod questions;

/// Rows in each request of the load.
const BATCH_ROWS: usize = 20_000;
/// Memory for the plain DuckDB that checks the answers, in bytes.
const PLAIN_MEMORY: u64 = 512 << 20;

/// Runs the demo, and keeps serving afterwards unless `--once` is given.
pub(crate) async fn run(options: DemoOptions) -> anyhow::Result<()> {
    let stop = shutdown::on_signal()?;
    let folder = tempfile::Builder::new().prefix("raftduck-demo-").tempdir()?;
    let began = Instant::now();
    let plan = local::plan(&options.local, folder.path(), "info", &stop).await?;
    print_line!("Starting {} workers and a gateway in {} …", plan.workers, folder.path().display());
    let mut local = LocalCluster::start(plan, &stop).await?;
    let url = local.plan.url();
    print_line!("A cluster of {} partitions serves on {url} after {:.1?}.", local.partitions(), began.elapsed());
    let mut outcome = shutdown::unless_stopped(&stop, tour(&mut local)).await;
    if outcome.is_ok() && !options.once {
        // The cluster serves even if nobody reads this.
        let _ = print_examples(&local);
        outcome = local::serve(&mut local, &stop).await;
    }
    local.stop().await;
    if outcome.as_ref().is_err_and(|error| !exit::is_broken_pipe(error) && !error.is::<exit::Cancelled>()) {
        // Keep the folder, since its logs say what went wrong.
        eprint_line!("kept {}", folder.keep().display());
    }
    outcome
}

async fn tour(local: &mut LocalCluster) -> anyhow::Result<()> {
    let client = local.plan.client()?;
    let csv = data::csv()?;
    load(&client, &csv).await?;
    let plain = PlainDuckDb::open_in_memory(PLAIN_MEMORY, engine_threads(PLAIN_MEMORY, Machine::current().cpus))?;
    load_plain(&plain, &csv)?;
    let are_correct = check_answers(&client, &plain).await?;
    let whole = outage::run(local, &client).await?;
    anyhow::ensure!(are_correct, "some results differ from plain DuckDB's, see above");
    anyhow::ensure!(whole, "rows are missing or doubled, see above");
    print_line!("\nEvery result equals plain DuckDB's, and every acknowledged row is there once.");
    Ok(())
}

async fn load(client: &Client, csv: &bytes::Bytes) -> anyhow::Result<()> {
    print_line!(
        "\n── Loading all 336,776 flights from New York in 2013, as CSV over HTTP, each batch on a quorum's disks"
    );
    client.ddl(&format!("{} PARTITIONED BY (flight)", questions::CREATE)).await.context("CREATE TABLE")?;
    let batches = data::batches(csv, BATCH_ROWS);
    let rows: usize = batches.iter().map(|(_, rows)| rows).sum();
    let bar = ProgressBar::new(rows as u64);
    bar.set_style(ProgressStyle::with_template("{bar:50} {human_pos}/{human_len} rows, {per_sec}")?);
    let began = Instant::now();
    for (body, rows) in batches {
        let rows_body = Rows { body, content_type: media::CSV };
        let answer = client.insert("flights", &rows_body, &RowsOptions::default()).await.context("loading")?;
        anyhow::ensure!(answer.rows == rows as u64, "sent {rows} rows, {} were taken", answer.rows);
        bar.inc(rows as u64);
    }
    bar.finish_and_clear();
    let seconds = began.elapsed().as_secs_f64();
    print_line!("{rows} rows in {seconds:.2} s, {:.0} rows/s from one client", rows as f64 / seconds);
    Ok(())
}

fn load_plain(plain: &PlainDuckDb, csv: &[u8]) -> anyhow::Result<()> {
    let file = tempfile::Builder::new().suffix(".csv").tempfile()?;
    std::fs::write(file.path(), csv)?;
    plain.execute(questions::CREATE)?;
    let path = file.path().to_string_lossy().replace('\'', "''");
    plain.execute(&format!("INSERT INTO flights FROM read_csv('{path}', header = true)"))?;
    Ok(())
}

/// Runs the queries, and returns whether all answers equal plain DuckDB's.
async fn check_answers(client: &Client, plain: &PlainDuckDb) -> anyhow::Result<bool> {
    let years = jiff::Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC).year() - 2013;
    let mut are_correct = true;
    for (number, (title, sql)) in (1..).zip(questions::QUESTIONS) {
        print_line!("\n── {number}. {title}");
        let sql = sql.replace("{years}", &years.to_string());
        let (mut cluster, mut single, mut took) = run_on_both(client, plain, &sql).await?;
        if cluster != single {
            // Midnight may have passed between the two queries.
            (cluster, single, took) = run_on_both(client, plain, &sql).await?;
        }
        print_line!("{}", cluster.table());
        let [cluster_time, single_time] = took.map(|time| time.as_secs_f64() * 1e3);
        if cluster == single {
            print_line!(
                "{cluster_time:.1} ms over HTTP; plain DuckDB in this process says the same after {single_time:.1} ms"
            );
        } else {
            are_correct = false;
            print_line!("WRONG: plain DuckDB says\n{}", single.table());
        }
    }
    Ok(are_correct)
}

async fn run_on_both(
    client: &Client,
    plain: &PlainDuckDb,
    sql: &str,
) -> anyhow::Result<(TextTable, TextTable, [Duration; 2])> {
    let began = Instant::now();
    let bytes = client.bytes(&SqlRequest::new(sql), media::ARROW).await?;
    let cluster_time = began.elapsed();
    let now = jiff::Timestamp::now().strftime("%Y-%m-%d %H:%M:%S").to_string();
    let began = Instant::now();
    let batches = plain.query(&questions::for_plain(sql, &now))?;
    let single_time = began.elapsed();
    let cluster = TextTable::from_ipc(&bytes)?;
    let mut single = TextTable::from_batches(&batches)?;
    if single.rows.is_empty() {
        // An empty answer has no batches, and so no column names, except in the stream.
        single.head.clone_from(&cluster.head);
    }
    Ok((cluster, single, [cluster_time, single_time]))
}

fn print_examples(local: &LocalCluster) -> anyhow::Result<()> {
    let (url, token) = (local.plan.url(), &local.plan.token);
    print_line!("\n── It keeps serving; Ctrl-C ends it and removes its data. Try:\n");
    print_line!("the console in a browser: {}\n", local::console_url(&url, token));
    if let Some(psql) = local.plan.psql_command() {
        print_line!("{psql}\n");
    }
    print_line!("curl {url}/v1/sql -H 'Authorization: Bearer {token}' \\");
    print_line!("  -d 'SELECT carrier, count(*) FROM flights GROUP BY carrier ORDER BY 2 DESC'\n");
    // The same table as in README.md, whose example would otherwise fail after this one.
    print_line!("curl '{url}/v1/tables/readings/rows?create=true&partition_key=sensor' \\");
    print_line!("  -H 'Authorization: Bearer {token}' -H 'Content-Type: application/json' \\");
    print_line!("  -d '[{{\"sensor\": \"a\", \"ts\": \"2026-11-21T10:00:00Z\", \"celsius\": 21.5}}]'\n");
    print_line!("curl {url}/v1/cluster -H 'Authorization: Bearer {token}'\n");
    Ok(())
}
