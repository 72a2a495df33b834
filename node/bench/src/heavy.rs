//! `raftduck bench heavy`: measures queries that need much memory on any running cluster, alone and many at once,
//! beside one DuckDB with most of a pod's memory.

mod crowd;
mod queries;
mod restarts;
mod tables;

use std::cell::Cell;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use arrow::array::RecordBatch;
use clap::{Args, ValueEnum};
use jiff::Timestamp;
use raftduck_duckdb::plain::{Durability, PlainDuckDb};
use raftduck_model::ByteSize;
use raftduck_wire::client::Client;

use self::queries::Query;
use self::tables::{COPY, LARGE, SMALL, SMALL_ROWS, Table};
use crate::compare::{answer, error_code, have_equal_rows, ms};
use crate::dataset::Dataset;
use crate::settle::settle_with;
use crate::{median, print_goal};

/// The percentage of the machine's memory that DuckDB takes by default.
const DUCKDB_SHARE: u64 = 80;
const SMALL_RUNS: u8 = 51;
const SMALL_EXTRA_TIME: Duration = Duration::from_millis(2);

#[derive(Args, Debug)]
pub struct HeavyOptions {
    /// Rows of the large table. A cluster that has it with so many rows is not loaded again.
    #[arg(long, default_value_t = 20_000_000, value_parser = clap::value_parser!(u64).range(1_000..=1 << 40))]
    pub rows: u64,
    /// A worker's memory limit. The plain DuckDB gets 80 % of it.
    #[arg(long, default_value = "4GiB", value_name = "BYTES")]
    pub pod_memory: ByteSize,
    /// Runs only these parts, such as median,join.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PARTS")]
    pub only: Vec<Part>,
    /// How often each statement runs alone; the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=99))]
    pub runs: u8,
    /// Seconds for which a small query is repeated beside heavy ones.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=600))]
    pub seconds: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// A query of 1,000 rows, alone.
    Small,
    /// A median for each user.
    Median,
    /// A self join with a text column.
    Join,
    /// A filter with a lambda.
    Lambda,
    /// A copy of the table by CREATE TABLE AS.
    Create,
    /// A query of 1,000 rows beside 16 heavy ones.
    Beside,
    /// 32 heavy queries at once, beside a load.
    Crowd,
}

/// Measures, and prints the results. `client` has to wait for [`crate::QUERY_TIMEOUT`]. The plain DuckDB has its files
/// in `folder`. Fails at the end if a statement failed or had a wrong result, or if a process ended.
pub async fn run(options: &HeavyOptions, client: Client, folder: &Path, threads: usize) -> anyhow::Result<()> {
    let wanted = |part: &Part| options.only.is_empty() || options.only.contains(part);
    let parts: Vec<Part> = Part::value_variants().iter().copied().filter(wanted).collect();
    let memory = options.pod_memory.0 / 100 * DUCKDB_SHARE;
    let workers = client.cluster().await?.stores.len();
    print_line!("{workers} workers, and one DuckDB with {} MiB on {threads} cores", memory >> 20);

    let plain = PlainDuckDb::open_file(&folder.join("one.duckdb"), Durability::OwnLog, memory, threads)?;
    let spill = folder.join("spill").to_string_lossy().replace('\'', "''");
    plain.execute(&format!("SET temp_directory = '{spill}'"))?;
    let mut dataset = Dataset { plain, tables: Vec::new() };
    Table { name: SMALL, rows: SMALL_ROWS }.prepare(&mut dataset, &client, true).await?;
    if parts != [Part::Small] {
        let is_compared = parts.iter().any(|part| !matches!(part, Part::Small | Part::Beside));
        Table { name: LARGE, rows: options.rows }.prepare(&mut dataset, &client, is_compared).await?;
    }

    let heavy = Heavy { options, client, plain: dataset.plain, serial: Cell::new(Timestamp::now().as_microsecond()) };
    heavy.settle().await?;
    let mut failed = 0;
    for part in &parts {
        failed += usize::from(!heavy.measure(*part).await?);
    }
    ensure!(failed == 0, "{failed} of {} parts failed", parts.len());
    Ok(())
}

struct Heavy<'a> {
    options: &'a HeavyOptions,
    client: Client,
    plain: PlainDuckDb,
    /// Numbers the queries. It begins at the time, so that it differs from those of earlier benchmarks too.
    serial: Cell<i64>,
}

/// The median times of a statement.
struct Times {
    cluster: Duration,
    single: Duration,
}

/// `Err` has the error's code, or says that the result was wrong.
type Outcome<T> = Result<T, String>;

impl Heavy<'_> {
    /// Returns whether all statements had the right result.
    async fn measure(&self, part: Part) -> anyhow::Result<bool> {
        let runs = self.options.runs;
        let (name, times, most) = match part {
            Part::Small => return self.small().await,
            Part::Median => ("a median for each user", self.compare(Query::Median, runs).await?, 1.5),
            Part::Join => ("a self join with a text", self.compare(Query::Join, runs).await?, 1.5),
            Part::Lambda => ("a filter with a lambda", self.compare(Query::Lambda, runs).await?, 2.5),
            Part::Create => ("CREATE TABLE AS", self.create().await?, 3.0),
            Part::Beside => return self.beside().await,
            Part::Crowd => return self.crowd().await,
        };
        print_times(name, &times)?;
        let is_met = times.as_ref().is_ok_and(|times| times.cluster <= times.single.mul_f64(most));
        print_goal(is_met, &format!("within {most} times one DuckDB's time"))?;
        Ok(times.is_ok())
    }

    async fn small(&self) -> anyhow::Result<bool> {
        let times = self.compare(Query::Small, SMALL_RUNS).await?;
        print_times("a query of 1,000 rows", &times)?;
        let is_met = times.as_ref().is_ok_and(|times| times.cluster <= times.single + SMALL_EXTRA_TIME);
        print_goal(is_met, &format!("within {SMALL_EXTRA_TIME:?} of one DuckDB's time"))?;
        Ok(times.is_ok())
    }

    /// Runs a query on both in turns.
    async fn compare(&self, query: Query, runs: u8) -> anyhow::Result<Outcome<Times>> {
        let (mut cluster, mut single) = (Vec::new(), Vec::new());
        for _ in 0..runs {
            let (sql, began) = (self.sql(query), Instant::now());
            let expected = self.plain.query(&sql)?;
            single.push(began.elapsed());
            match time(&self.client, &sql, &expected).await {
                Ok(time) => cluster.push(time),
                Err(why) => return Ok(Err(why)),
            }
        }
        Ok(Ok(Times { cluster: median(cluster), single: median(single) }))
    }

    /// Copies the large table on both in turns, until a query sees all rows.
    async fn create(&self) -> anyhow::Result<Outcome<Times>> {
        let create = format!("CREATE TABLE {COPY} AS SELECT * FROM {LARGE}; SELECT count(*) FROM {COPY}");
        let count = self.plain.query(&format!("SELECT count(*) FROM {LARGE}"))?;
        let checksum = self.plain.query(&tables::checksum(LARGE))?;
        let (mut cluster, mut single) = (Vec::new(), Vec::new());
        tables::remove(&self.client, COPY).await?;
        for _ in 0..self.options.runs {
            let began = Instant::now();
            self.plain.execute(&create)?;
            single.push(began.elapsed());
            self.plain.execute(&format!("DROP TABLE {COPY}; CHECKPOINT"))?;
            let outcome = match time(&self.client, &create, &count).await {
                Ok(took) => time(&self.client, &tables::checksum(COPY), &checksum).await.map(|_| took),
                failure => failure,
            };
            tables::remove(&self.client, COPY).await?;
            self.settle().await?;
            match outcome {
                Ok(time) => cluster.push(time),
                Err(why) => return Ok(Err(why)),
            }
        }
        Ok(Ok(Times { cluster: median(cluster), single: median(single) }))
    }

    /// A text of the query that no cache has seen.
    fn sql(&self, query: Query) -> String {
        query.sql(self.serial.replace(self.serial.get() + 1))
    }

    async fn settle(&self) -> anyhow::Result<()> {
        settle_with(&self.client, &[], 0).await.context("reading the workers' metrics")
    }
}

/// The time that the cluster takes for the expected result, in a single attempt.
async fn time(client: &Client, sql: &str, expected: &[RecordBatch]) -> Outcome<Duration> {
    let (client, began) = (client.with_retries(0), Instant::now());
    let found = answer(&client, sql).await;
    let took = began.elapsed();
    match found.and_then(|found| have_equal_rows(&found, expected)) {
        Ok(true) => Ok(took),
        Ok(false) => Err("DIFFERENT result".to_owned()),
        Err(error) => Err(error_code(&error)),
    }
}

fn print_times(name: &str, times: &Outcome<Times>) -> anyhow::Result<()> {
    match times {
        Ok(Times { cluster, single }) => {
            let ratio = cluster.div_duration_f64(*single);
            print_line!("\n{name:<28} {:>11}, one DuckDB {:>11}, {ratio:.2} times", ms(*cluster), ms(*single));
        }
        Err(why) => print_line!("\n{name:<28} FAILED: {why}"),
    }
    Ok(())
}
