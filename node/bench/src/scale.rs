//! `raftduck bench scale`: how much faster queries get with more workers.
//!
//! Workers that share this machine's cores cannot show that in wall time, but in CPU time. On machines of their own, a
//! query lasts at least as long as its busiest worker plus the gateway. The speed-up is one DuckDB's CPU time over that
//! sum. Wall time confirms it, while each process is limited to the same small part of a core.
//!
//! Each DuckDB has its default threads, and a row is written before each query.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use raftduck_duckdb::plain::{Durability, PlainDuckDb};
use raftduck_model::ident::quote;
use raftduck_terminal::new_table;
use raftduck_wire::client::{Client, ClientConfig};

use crate::compare::{QUERY_TIMEOUT, answer, have_equal_rows};
use crate::dataset::{Dataset, queries_in};
use crate::quota::Quota;
use crate::settle::settle;
use crate::usage::{self, Family};
use crate::{Target, median};

/// The part of the machine that all quotas of the largest cluster add up to.
const QUOTAS_FRACTION: f64 = 0.9;

const EVENTS: &str = "CREATE TABLE events AS SELECT TIMESTAMP '2026-01-01' + to_milliseconds(i * 25) AS ts,
    (hash(i) % 1000000)::BIGINT AS user_id, ['view', 'click', 'cart', 'buy'][(hash(i, 1) % 4 + 1)::BIGINT] AS kind,
    (hash(i, 2) % 500009)::BIGINT AS page, (hash(i, 3) % 100003) / 4 AS amount";
const QUERIES: [(&str, &str); 4] = [
    ("few groups", "SELECT kind, count(*), avg(amount), max(ts) FROM events GROUP BY kind"),
    ("many groups", "SELECT page, sum(amount) AS total FROM events GROUP BY page ORDER BY total DESC, page LIMIT 10"),
    ("distinct users", "SELECT count(DISTINCT user_id) FROM events"),
    ("sort", "SELECT amount, ts, user_id FROM events WHERE page < 25000 ORDER BY amount, ts"),
];

#[derive(Args, Debug)]
pub struct ScaleOptions {
    /// Tables and queries as for `compare`, such as TPC-H's [default: generated events].
    #[arg(value_name = "DIR")]
    pub folder: Option<PathBuf>,
    /// The numbers of workers to measure.
    #[arg(long, value_delimiter = ',', default_value = "1,3,6,12", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub workers: Vec<u16>,
    /// Runs only these queries, such as q01,q05 or "few groups".
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub queries: Vec<String>,
    /// Events to generate.
    #[arg(long, default_value_t = 100_000_000, conflicts_with = "folder")]
    pub rows: u64,
    /// Rows in one request. All rows are loaded and measured once for each number.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "100000,1000",
        value_parser = clap::value_parser!(u32).range(1..=1_000_000)
    )]
    pub batches: Vec<u32>,
    /// How often each query runs; the median counts.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=99))]
    pub runs: u8,
    /// Leaves out the run in wall time, with a CPU quota for each process.
    #[arg(long)]
    pub no_quota: bool,
}

/// The CPU seconds of a query in one DuckDB, and on a cluster.
#[derive(Clone, Copy, Default)]
struct Cost {
    duckdb: f64,
    busiest_worker: f64,
    gateway: f64,
    all: f64,
}

impl Cost {
    fn critical_path(self) -> f64 {
        self.busiest_worker + self.gateway
    }

    fn plus(self, other: Self) -> Self {
        Self {
            duckdb: self.duckdb + other.duckdb,
            busiest_worker: self.busiest_worker + other.busiest_worker,
            gateway: self.gateway + other.gateway,
            all: self.all + other.all,
        }
    }

    fn row(self, name: &str) -> Vec<String> {
        let Self { duckdb, busiest_worker, gateway, all } = self;
        let times = [duckdb, busiest_worker, gateway, all].map(|time| format!("{:.0} ms", time * 1e3));
        [name.to_owned(), format!("{:.2}", duckdb / self.critical_path())].into_iter().chain(times).collect()
    }
}

/// The benchmark, which measures one cluster after the other.
pub struct Scale<'a> {
    options: &'a ScaleOptions,
    dataset: Dataset,
    /// The name and text of each query.
    queries: Vec<(String, String)>,
    /// The cores that each process gets in the run in wall time.
    quota: f64,
}

impl<'a> Scale<'a> {
    /// Loads one DuckDB, whose file is in `folder`.
    pub fn prepare(options: &'a ScaleOptions, folder: &Path, memory: u64, threads: usize) -> anyhow::Result<Self> {
        let plain = PlainDuckDb::open_file(&folder.join("one.duckdb"), Durability::OwnLog, memory, threads)?;
        let (mut queries, dataset) = match &options.folder {
            Some(folder) => (queries_in(folder, &[])?, Dataset::read(plain, folder)?),
            None => {
                plain.execute(&format!("{EVENTS} FROM range({}) r(i); CHECKPOINT", options.rows))?;
                let tables = vec![("events".to_owned(), Some("user_id".to_owned()))];
                (QUERIES.map(|(name, sql)| (name.to_owned(), sql.to_owned())).to_vec(), Dataset { plain, tables })
            }
        };
        let names: Vec<&str> = queries.iter().map(|(name, _)| name.as_str()).collect();
        for wanted in &options.queries {
            ensure!(names.contains(&wanted.as_str()), "there is no query {wanted:?}, only {}", names.join(", "));
        }
        queries.retain(|(name, _)| options.queries.is_empty() || options.queries.contains(name));
        let processes = f64::from(options.workers.iter().max().map_or(1, |workers| workers + 1));
        print_line!("CPU times. Speed-up: one DuckDB's, over the busiest worker's plus the gateway's.");
        Ok(Self { options, dataset, queries, quota: (QUOTAS_FRACTION * threads as f64 / processes).min(1.0) })
    }

    /// Loads an empty cluster in each way, and prints what the queries cost.
    pub async fn measure(&self, target: &Target) -> anyhow::Result<()> {
        let client = target.client(ClientConfig { attempt_timeout: QUERY_TIMEOUT, ..ClientConfig::default() })?;
        for batch in &self.options.batches {
            let began = Instant::now();
            let rows = self.dataset.load(&client, (*batch).into(), &[]).await?;
            let (workers, seconds) = (target.workers, began.elapsed().as_secs_f64());
            print_line!("\n{workers} workers, {rows} rows loaded by {batch} in {seconds:.0} s");
            settle(target).await?;
            self.measure_queries(&client, target).await?;
            for (name, _) in &self.dataset.tables {
                client.ddl(&format!("DROP TABLE {}", quote(name))).await?;
            }
        }
        Ok(())
    }

    async fn measure_queries(&self, client: &Client, target: &Target) -> anyhow::Result<()> {
        let mut table = new_table(["query", "speed-up", "one DuckDB", "busiest worker", "gateway", "all processes"]);
        let mut total = Cost::default();
        for (name, sql) in &self.queries {
            let cost = self.cost(client, target, sql).await.with_context(|| format!("asking {name}"))?;
            table.add_row(cost.row(name));
            total = total.plus(cost);
        }
        table.add_row(total.row("all"));
        print_line!("{table}");
        if !self.options.no_quota {
            let (quota, wall) = (self.quota, self.wall_seconds(client, target).await?);
            let speed_up = total.duckdb / quota / wall;
            print_line!("wall time with {quota:.2} cores for each process: {wall:.1} s, speed-up {speed_up:.2}");
        }
        Ok(())
    }

    /// The sum of the queries' median times, while each process has its quota.
    async fn wall_seconds(&self, client: &Client, target: &Target) -> anyhow::Result<f64> {
        let (_enforced, mut sum) = (Quota::enforce(target.pids(), self.quota), Duration::ZERO);
        for (name, sql) in &self.queries {
            let mut times = Vec::new();
            for _ in 0..self.options.runs {
                self.dataset.write_row(client).await?;
                let began = Instant::now();
                answer(client, sql).await.with_context(|| format!("asking {name} under a quota"))?;
                times.push(began.elapsed());
            }
            sum += median(times);
        }
        Ok(sum.as_secs_f64())
    }

    /// Runs a query on one DuckDB and on the cluster in turns, since a machine's speed drifts within minutes.
    async fn cost(&self, client: &Client, target: &Target, sql: &str) -> anyhow::Result<Cost> {
        let (mut costs, mut single) = (Vec::new(), Vec::new());
        for _ in 0..self.options.runs {
            self.dataset.write_row(client).await?;
            let before = usage::own_seconds();
            let expected = self.dataset.plain.query(sql).context("in one DuckDB")?;
            single.push(Duration::from_secs_f64(usage::own_seconds() - before));
            let before = cpu_seconds(target);
            let rows = answer(client, sql).await?;
            let used = cpu_seconds(target).into_iter().zip(before).map(|(after, before)| after - before);
            let mut cost = Cost::default();
            for ((name, _), seconds) in target.processes.iter().zip(used) {
                let most = if name.starts_with("worker") { &mut cost.busiest_worker } else { &mut cost.gateway };
                *most = most.max(seconds);
                cost.all += seconds;
            }
            ensure!(have_equal_rows(&rows, &expected)?, "the result is not DuckDB's");
            ensure!(cost.all > 0.0, "this system does not report the CPU time of other processes");
            costs.push(cost);
        }
        costs.sort_by(|one, other| one.critical_path().total_cmp(&other.critical_path()));
        Ok(Cost { duckdb: median(single).as_secs_f64(), ..*costs.get(costs.len() / 2).context("no run")? })
    }
}

/// The CPU seconds of each of the cluster's processes so far, with its children.
fn cpu_seconds(target: &Target) -> Vec<f64> {
    Family::list(target.pids()).iter().map(Family::cpu_seconds).collect()
}
