//! Measures whether small jobs stay small in a large table: each at a tenth of the rows, and at all.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::{StreamExt, TryStreamExt, stream};
use raftduck_wire::http::{SqlRequest, media};
use tokio::time::{interval, sleep};

use super::traces::{ROWS_PER_DAY, accounts, documents, older_half, traces, uuid};
use super::{RUNS, Storage, clickhouse};
use crate::settle::{metric, settle};
use crate::{Target, median, print_goal, usage};

const TRACES: &str = "(ts TIMESTAMP, tenant INTEGER, trace_id UUID, kind VARCHAR, amount BIGINT)";
/// The table with a primary key has the so manyth part of the rows.
const KEYED_PART: u64 = 5;
/// So has the one with JSON.
const JSON_PART: u64 = 10;
const KEYS: u64 = 100;
/// Two checkpoints fall into so many seconds.
const TRICKLE_SECONDS: u64 = 65;
const SHRINK_TIME: Duration = Duration::from_secs(180);

/// In milliseconds, and in bytes.
struct Figures {
    lookup: f64,
    new_keys: f64,
    replaced_keys: f64,
    trickle: f64,
}

impl Storage<'_> {
    pub(super) async fn large(&self, target: &Target) -> anyhow::Result<()> {
        let rows = self.bench.options.rows;
        let (small, large) = (self.at_size(target, rows / 10).await?, self.at_size(target, rows).await?);
        print_line!("\nstorage: at ten times the rows");
        let growths = [
            ("a row by an index", large.lookup / small.lookup, 2.5),
            ("new keys", large.new_keys / small.new_keys, 2.5),
            ("replaced keys", large.replaced_keys / small.replaced_keys, 2.0),
            ("a trickle's bytes", large.trickle / small.trickle, 2.0),
        ];
        for (name, growth, most) in growths {
            print_line!("  {name:<28} {growth:>8.2} times");
            print_goal(growth <= most, &format!("within {most} times"))?;
        }
        Ok(())
    }

    async fn at_size(&self, target: &Target, rows: u64) -> anyhow::Result<Figures> {
        print_line!("\nstorage: {rows} traces, {ROWS_PER_DAY} a day, sorted by tenant");
        self.plain
            .execute(&format!("CREATE TABLE traces {TRACES}; INSERT INTO traces {}; CHECKPOINT", traces(0..rows)))?;
        self.client
            .ddl(&format!("CREATE TABLE traces {TRACES} PARTITIONED BY (tenant) WITH (sort_key = 'tenant')"))
            .await?;
        let unindexed = self.load("traces", 0..rows, traces).await?;
        settle(target).await?;
        let groups = |run| format!("SELECT kind, sum(amount + {run}) FROM traces GROUP BY kind");
        self.compare("a scan", RUNS, &groups).await?;
        self.compare("one tenant's rows", RUNS, &|run| format!("FROM traces WHERE tenant = {}", 7 * run)).await?;
        let by_id = |run| format!("FROM traces WHERE trace_id = '{}'", uuid(run * (rows / RUNS)));
        self.compare("a row without an index", RUNS, &by_id).await?;
        self.client.ddl("CREATE INDEX ON traces (trace_id)").await?;
        let began = Instant::now();
        settle(target).await?;
        print_line!("  indexed in {:.0} s", began.elapsed().as_secs_f64());
        let lookup = self.median(RUNS, &|run| format!("{} LIMIT 9", by_id(run))).await?;
        print_line!("  {:<28} {lookup:>8.1} ms", "a row by the index");
        let trickle = self.trickle(target).await?;

        let delete = |_| format!("DELETE FROM traces WHERE ts < make_timestamp({})", older_half(rows));
        print_goal(
            self.compare("DELETE of the older half", 1, &delete).await? <= 3.0,
            "within 3 times one DuckDB's time",
        )?;
        self.compare("a scan beside hidden rows", RUNS, &groups).await?;
        let indexed = self.load("traces", rows..rows + rows / 2, traces).await?;
        print_line!(
            "  loads: {unindexed:.0} rows/s, and {indexed:.0} with the index, {:.2} times",
            indexed / unindexed
        );
        self.plain.execute(&format!("INSERT INTO traces {}; CHECKPOINT", traces(rows..rows + rows / 2)))?;
        settle(target).await?;
        let truncate = |_| "TRUNCATE traces".to_owned();
        print_goal(self.compare("TRUNCATE", 1, &truncate).await? <= 3.0, "within 3 times one DuckDB's time")?;
        self.plain.execute("DROP TABLE traces; CHECKPOINT")?;
        self.shrink().await?;
        self.client.ddl("DROP TABLE traces PURGE").await?;
        let (new_keys, replaced_keys) = self.keys(target, rows / KEYED_PART).await?;
        self.json(target, rows / JSON_PART).await?;
        if let Some(url) = &self.bench.options.clickhouse {
            clickhouse::measure(url, rows).await?;
        }
        Ok(Figures { lookup, new_keys, replaced_keys, trickle })
    }

    /// Returns the rows per second.
    async fn load(&self, table: &str, rows: Range<u64>, query: fn(Range<u64>) -> String) -> anyhow::Result<f64> {
        let (batch, began) = (u64::from(self.bench.options.batch), Instant::now());
        let batches = rows.clone().step_by(batch as usize).map(|from| query(from..rows.end.min(from + batch)));
        let sent = stream::iter(batches).map(async |query| self.send(table, &query).await);
        sent.buffered(self.bench.options.clients.into()).try_collect::<()>().await?;
        Ok((rows.end - rows.start) as f64 / began.elapsed().as_secs_f64())
    }

    async fn trickle(&self, target: &Target) -> anyhow::Result<f64> {
        let (before, mut ticks) = (usage::written_bytes(target.pids()), interval(Duration::from_secs(1)));
        for _ in 0..TRICKLE_SECONDS {
            ticks.tick().await;
            self.send(
                "traces",
                "SELECT now()::TIMESTAMP AS ts, (random() * 99)::INTEGER AS tenant, uuid() AS trace_id",
            )
            .await?;
        }
        let bytes = usage::written_bytes(target.pids()) - before;
        print_line!(
            "  written for {TRICKLE_SECONDS} single rows in {TRICKLE_SECONDS} s: {:.1} MiB",
            bytes / f64::from(1 << 20)
        );
        Ok(bytes)
    }

    /// Ends the history, and waits for the volumes to shrink to a tenth.
    async fn shrink(&self) -> anyhow::Result<()> {
        let used = async || {
            let log = metric(&self.client, "raftduck_storage_bytes{part=\"log\"}").await?;
            anyhow::Ok((metric(&self.client, super::FILE_BYTES).await?, log))
        };
        let (before, began) = (used().await?, Instant::now());
        self.client.ddl("ALTER TABLE traces SET (history = '1 second')").await?;
        let mut after = before;
        // A log keeps two segments, however little it has.
        while began.elapsed() < SHRINK_TIME && after.0 > before.0 / 50.0 {
            sleep(Duration::from_secs(2)).await;
            after = used().await?;
        }
        let [files, logs, files_after, logs_after] =
            [before.0, before.1, after.0, after.1].map(|it| it / f64::from(1 << 20));
        let seconds = began.elapsed().as_secs_f64();
        print_line!(
            "  {seconds:.0} s after their history: files {files_after:.0} of {files:.0} MiB, logs {logs_after:.0} of {logs:.0}"
        );
        print_goal(3.0 * (files_after + logs_after) <= files + logs, "a third of the volumes")
    }

    /// The times to insert and to replace a few random keys among so many.
    async fn keys(&self, target: &Target, rows: u64) -> anyhow::Result<(f64, f64)> {
        self.client.ddl("CREATE TABLE accounts (id UUID PRIMARY KEY, balance BIGINT) PARTITIONED BY (id)").await?;
        self.load("accounts", 0..rows, accounts).await?;
        settle(target).await?;
        let values = |numbers: &mut dyn Iterator<Item = u64>| {
            Vec::from_iter(numbers.map(|number| format!("('{}', 1)", uuid(number)))).join(", ")
        };
        let new =
            |run| format!("INSERT INTO accounts VALUES {}", values(&mut (0..KEYS).map(|key| rows + run * KEYS + key)));
        let old = |run| {
            format!(
                "INSERT OR REPLACE INTO accounts VALUES {}",
                values(&mut (0..KEYS).map(|key| key * (rows / KEYS) + run))
            )
        };
        let (new, replaced) = (self.median(RUNS, &new).await?, self.median(RUNS, &old).await?);
        print_line!(
            "  among {rows} random keys, {KEYS} new ones take {new:.1} ms, and {KEYS} replaced ones {replaced:.1} ms"
        );
        let count = self.client.bytes(&SqlRequest::new("SELECT count(*) FROM accounts"), media::CSV).await?;
        let expected = (rows + RUNS * KEYS).to_string();
        ensure!(String::from_utf8_lossy(&count).lines().last() == Some(&expected), "a key is there twice");
        self.client.ddl("DROP TABLE accounts PURGE").await?;
        Ok((new, replaced))
    }

    /// Groups by one field of seven, without and with an index on it.
    async fn json(&self, target: &Target, rows: u64) -> anyhow::Result<()> {
        self.client.ddl("CREATE TABLE documents (id BIGINT, props JSON) PARTITIONED BY (id)").await?;
        self.load("documents", 0..rows, documents).await?;
        settle(target).await?;
        let groups = |run| format!("SELECT props->>'plan', sum(id + {run}) FROM documents GROUP BY 1");
        let parsed = self.median(RUNS, &groups).await?;
        self.client.ddl("CREATE INDEX ON documents ((props->>'plan'))").await?;
        let began = Instant::now();
        settle(target).await?;
        let seconds = began.elapsed().as_secs_f64();
        // The earlier results are still cached.
        let stored = self.median(RUNS, &|run| groups(RUNS + run)).await?;
        print_line!(
            "  grouping {rows} documents by a field takes {parsed:.1} ms, and {stored:.1} with an index, built in {seconds:.0} s"
        );
        self.client.ddl("DROP TABLE documents PURGE").await?;
        print_goal(parsed >= 5.0 * stored, "five times as fast")
    }

    pub(super) async fn median(&self, runs: u64, sql: &dyn Fn(u64) -> String) -> anyhow::Result<f64> {
        let mut times = Vec::new();
        for run in 0..runs {
            times.push(self.time(sql(run)).await?);
        }
        Ok(median(times).as_secs_f64() * 1e3)
    }
}
