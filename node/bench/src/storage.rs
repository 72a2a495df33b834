//! Measures what a sort key and a retention give: one user's rows, a DELETE of old rows, and the size of the file.

mod clickhouse;
mod large;
mod traces;

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use arrow::compute::concat_batches;
use jiff::Timestamp;
use raftduck_duckdb::plain::PlainDuckDb;
use raftduck_model::limits::INTERNAL_TIME;
use raftduck_terminal::{TextTable, encode_ipc};
use raftduck_wire::client::{Client, ClientConfig, Rows, RowsOptions};
use raftduck_wire::http::{SqlRequest, media};
use tokio::time::interval;

use super::settle::{metric, settle};
use super::{Bench, Target, median, print_goal};

const COLUMNS: &str = "(ts TIMESTAMP, user_id BIGINT, kind VARCHAR, page VARCHAR, amount BIGINT)";
const CHECKSUM: &str = "SELECT count(*), bit_xor(hash(ts, user_id, kind, page, amount)) FROM events";
const ROWS_PER_USER: u64 = 100;
const MONTH_MICROS: u64 = 30 * 86_400_000_000;
const RUNS: u64 = 11;
/// The retention in multiples of `--seconds`, and for how many retentions rows are written.
const RETENTION_FACTOR: u64 = 10;
const PERIODS: u64 = 4;

const FILE_BYTES: &str = "raftduck_storage_bytes{part=\"rows\"}";

struct Storage<'a> {
    bench: &'a Bench<'a>,
    client: Client,
    plain: &'a PlainDuckDb,
}

pub(crate) async fn run(bench: &Bench<'_>, target: &Target, plain: &PlainDuckDb) -> anyhow::Result<()> {
    let client = target.client(ClientConfig { attempt_timeout: INTERNAL_TIME, ..ClientConfig::default() })?;
    let storage = Storage { bench, client, plain };
    storage.large(target).await?;
    // This needs files without free space.
    storage.client.ddl("VACUUM").await?;
    print_line!("");
    storage.retention(target.replicas.min(target.workers)).await?;
    storage.sort_key(target).await
}

impl Storage<'_> {
    async fn retention(&self, replicas: u16) -> anyhow::Result<()> {
        let (age, batch) = (RETENTION_FACTOR * self.bench.time.as_secs(), u64::from(self.bench.options.batch));
        print_line!("storage: {batch} rows a second, with a retention of {age} s");
        let create = format!("CREATE TABLE recent {COLUMNS}");
        self.client.ddl(&format!("{create} PARTITIONED BY (user_id) WITH (retention = '{age} seconds')")).await?;
        let (mut ticks, mut sizes) = (interval(Duration::from_secs(1)), Vec::new());
        for period in 0..PERIODS {
            let mut peak = 0.0_f64;
            for second in period * age..(period + 1) * age {
                ticks.tick().await;
                let micros = format!("{} + i % {batch}", Timestamp::now().as_microsecond());
                self.send("recent", &self.events(second * batch..(second + 1) * batch, &micros)).await?;
                peak = peak.max(metric(&self.client, FILE_BYTES).await? / f64::from(replicas));
            }
            sizes.push(peak);
        }
        let live = self.client.table("recent").await?.rows.unwrap_or_default();
        self.client.ddl("DROP TABLE recent PURGE").await?;

        let events = self.events(0..age * batch, &format!("i // {batch} * 1000000 + i % {batch}"));
        self.plain.execute(&format!("{create}; INSERT INTO recent {events}; CHECKPOINT"))?;
        let size = self.plain.query("SELECT max(used_blocks * block_size) FROM pragma_database_size()")?;
        let size: f64 = TextTable::from_batches(&size)?.rows.concat().concat().parse()?;
        let listed: Vec<_> = sizes.iter().map(|size| format!("{:.1}", size / 1e6)).collect();
        print_line!("  largest file in each {age} s: {} MB, with {live} rows in the end", listed.join(", "));
        print_line!("  the {} rows of one retention in one DuckDB: {:.1} MB", age * batch, size / 1e6);
        print_goal(sizes.iter().all(|file| *file < 2.0 * size), "below twice the live rows")
    }

    async fn sort_key(&self, target: &Target) -> anyhow::Result<()> {
        let (rows, batch) = (self.bench.options.rows, u64::from(self.bench.options.batch));
        print_line!("\nstorage: {rows} events of 30 days, sorted by user");
        let (create, micros) =
            (format!("CREATE TABLE events {COLUMNS}"), format!("i * {}", MONTH_MICROS / rows.max(1)));
        self.client.ddl(&format!("{create} PARTITIONED BY (user_id) WITH (sort_key = 'user_id')")).await?;
        self.plain.execute(&format!("{create}; INSERT INTO events {}; CHECKPOINT", self.events(0..rows, &micros)))?;
        for from in (0..rows).step_by(batch as usize) {
            self.send("events", &self.events(from..rows.min(from + batch), &micros)).await?;
        }
        let loaded = Instant::now();
        settle(target).await?;
        print_line!("  compacted {:.0} s after the load", loaded.elapsed().as_secs_f64());

        let user = |run| format!("user_id = {}", run * self.users() / RUNS);
        let read =
            |filter: String| format!("SELECT count(*), max(ts), max(page), sum(amount) FROM events WHERE {filter}");
        let ratio = self.compare("one user's rows", RUNS, &|run| read(user(run))).await?;
        print_goal(ratio <= 0.1, "a tenth of one DuckDB's time")?;
        let hour = |day| format!("ts BETWEEN '1970-01-{day:02} 10:00:00' AND '1970-01-{day:02} 11:00:00'");
        self.compare("one hour", RUNS, &|run| read(hour(2 * run + 1))).await?;
        let update = |run| format!("UPDATE events SET amount = amount + 1 WHERE {}", user(run));
        print_goal(
            self.compare("UPDATE of one user's rows", RUNS, &update).await? <= 0.2,
            "a fifth of one DuckDB's time",
        )?;
        let delete = |_| "DELETE FROM events WHERE ts < '1970-01-16'".to_owned();
        print_goal(
            self.compare("DELETE of the older half", 1, &delete).await? <= 5.0,
            "within five times one DuckDB's time",
        )?;
        // Half of the rows can be deleted only once, but a day often enough for a median.
        settle(target).await?;
        let delete = |run| format!("DELETE FROM events WHERE ts < '1970-01-{}'", 17 + run);
        self.compare("DELETE of the oldest day", RUNS, &delete).await?;

        let found = TextTable::from_ipc(&self.client.bytes(&SqlRequest::new(CHECKSUM), media::ARROW).await?)?;
        ensure!(
            found.rows == TextTable::from_batches(&self.plain.query(CHECKSUM)?)?.rows,
            "the cluster's rows are not plain DuckDB's"
        );
        Ok(())
    }

    /// Prints the median times of a statement, and returns how many times as long the cluster took.
    async fn compare(&self, name: &str, runs: u64, sql: &dyn Fn(u64) -> String) -> anyhow::Result<f64> {
        let mut single = Vec::new();
        // Followers go on applying after the cluster has answered, which would slow one DuckDB down.
        for run in 0..runs {
            let began = Instant::now();
            self.plain.query(&sql(run))?;
            single.push(began.elapsed());
        }
        let (cluster, single) = (self.median(runs, sql).await?, median(single).as_secs_f64() * 1e3);
        print_line!("  {name:<28} {cluster:>8.1} ms, one DuckDB {single:>8.1} ms, {:.2} times", cluster / single);
        Ok(cluster / single)
    }

    async fn time(&self, sql: String) -> anyhow::Result<Duration> {
        let (request, began) = (
            SqlRequest { timeout_ms: Some(INTERNAL_TIME.as_millis() as u64), ..SqlRequest::new(&sql) },
            Instant::now(),
        );
        self.client.bytes(&request, media::JSON).await.context(sql)?;
        Ok(began.elapsed())
    }

    fn users(&self) -> u64 {
        (self.bench.options.rows / ROWS_PER_USER).max(RUNS)
    }

    /// The query for the events with these numbers. `micros` computes the time of number `i`.
    fn events(&self, Range { start, end }: Range<u64>, micros: &str) -> String {
        format!(
            "SELECT make_timestamp({micros}) AS ts, (hash(i) % {})::BIGINT AS user_id, \
             ['view', 'click', 'cart', 'buy'][1 + (hash(i) >> 62)::INTEGER] AS kind, '/p/' || hash(-i) % 1000 AS page, \
             (hash(3 * i) % 10000)::BIGINT AS amount FROM range({start}, {end}) AS numbers(i)",
            self.users()
        )
    }

    async fn send(&self, table: &str, query: &str) -> anyhow::Result<()> {
        let batches = self.plain.query(query)?;
        let batch = concat_batches(batches.first().context("a result without columns")?.schema_ref(), &batches)?;
        let rows = Rows { body: encode_ipc(&batch)?, content_type: media::ARROW };
        self.client.insert(table, &rows, &RowsOptions::default()).await?;
        Ok(())
    }
}
