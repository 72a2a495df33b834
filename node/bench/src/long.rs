//! `raftduck bench long`: runs one statement for many minutes, and shows that it keeps its snapshot and holds up
//! neither writes, schema changes, splits nor checkpoints.

mod report;
mod statement;

use std::cell::RefCell;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use raftduck_wire::client::{Client, ClientConfig};
use raftduck_wire::http::SqlRequest;
use tokio::time::{sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use self::report::Report;
use self::statement::{SCANNED, Statement};
use crate::compare::{QUERY_TIMEOUT, ms};
use crate::measurement::Measurement;
use crate::settle::{metric, settle};
use crate::split::split;
use crate::writer::write_steadily;
use crate::{Target, data, print_goal, small};

/// The table that the statement does not read.
const OTHER: &str = "other";
const LOAD_BATCH: u32 = 100_000;
const INSERT_PERIOD: Duration = Duration::from_millis(100);
const UPDATE_PERIOD: Duration = Duration::from_secs(1);
/// The benchmark gives up after so many times the planned time, and [`QUERY_TIMEOUT`] more.
const PATIENCE: u32 = 5;
const MAX_MINUTES: f64 = 1_440.0;

#[derive(Args, Debug)]
pub struct LongOptions {
    /// The least time that the statement should take.
    #[arg(long = "minutes", default_value = "20", value_parser = minutes, value_name = "MINUTES")]
    pub time: Duration,
    /// Rows of the table that it scans.
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    pub rows: u32,
    /// Rows in each insert. Each of two tables gets ten inserts a second.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub batch: u32,
    /// Leaves out these things that happen beside the statement, such as alter,split.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PARTS")]
    pub without: Vec<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// Inserts into both tables, and updates of the scanned one.
    Writes,
    /// The other table gets a column, after a tenth of the time.
    Alter,
    /// Each partition splits in two, after three tenths.
    Split,
}

fn minutes(text: &str) -> Result<Duration, String> {
    let minutes = text.parse::<f64>().ok().filter(|minutes| (0.01..=MAX_MINUTES).contains(minutes));
    let time = minutes.map(|minutes| Duration::from_secs_f64(60.0 * minutes));
    time.ok_or_else(|| format!("write a number from 0.01 to {MAX_MINUTES}"))
}

/// Measures, and prints the results. Fails if the statement fails, or if its result is not that of its snapshot.
pub async fn run(options: &LongOptions, target: &Target) -> anyhow::Result<()> {
    print_line!("{} workers and a gateway on the same {} cores", target.workers, target.threads);
    let limit = PATIENCE * options.time + QUERY_TIMEOUT;
    let client = target.client(ClientConfig { attempt_timeout: limit, ..ClientConfig::default() })?;
    for table in [SCANNED, OTHER] {
        let create = data::CREATE.replacen("readings", table, 1);
        client.ddl(&format!("{create} PARTITIONED BY (device)")).await.context("CREATE TABLE")?;
    }
    for from in (0..options.rows).step_by(LOAD_BATCH as usize) {
        small::insert(&client, SCANNED, from.into(), LOAD_BATCH.min(options.rows - from)).await?;
    }
    settle(target).await?;
    let statement = Statement::calibrate(&client, target, options.time).await?;
    print_line!(
        "one statement of at least {:.0?}: {} passes over {} rows\n",
        options.time,
        statement.passes,
        options.rows
    );

    let writes = RefCell::new(Measurement::new("writes")?);
    let long = Long { options, target, client, writes, began: Instant::now(), ended: CancellationToken::new() };
    timeout(limit, Box::pin(long.measure(&statement))).await.with_context(|| format!("no end after {limit:.0?}"))?
}

struct Long<'a> {
    options: &'a LongOptions,
    target: &'a Target,
    client: Client,
    /// The writes since the last line of the report.
    writes: RefCell<Measurement>,
    began: Instant,
    /// Cancelled when the statement has ended.
    ended: CancellationToken,
}

impl Long<'_> {
    async fn measure(&self, statement: &Statement) -> anyhow::Result<()> {
        let mut report = Report::begin(&self.client, self.target).await?;
        let running = async {
            let outcome = statement.run(&self.client).await;
            self.ended.cancel();
            anyhow::Ok((outcome, self.began.elapsed()))
        };
        let reporting = async {
            let mut tenths = 1;
            while self.wait_for(tenths).await {
                report.print_line(self.began.elapsed(), &self.take_writes()?).await?;
                tenths += 1;
            }
            anyhow::Ok(())
        };
        let alter = async {
            self.client.ddl(&format!("ALTER TABLE {OTHER} ADD COLUMN note VARCHAR")).await?;
            anyhow::Ok("ALTER TABLE of the other table".to_owned())
        };
        let resize =
            async { anyhow::Ok(format!("the split of {} partitions", split(&self.client, &self.target.admin).await?)) };
        let (altering, splitting) = (self.change(Part::Alter, 1, alter), self.change(Part::Split, 3, resize));
        let ((outcome, took), (), (), is_altered, is_split) =
            tokio::try_join!(running, reporting, self.write(), altering, splitting)?;
        report.print_line(self.began.elapsed(), &self.take_writes()?).await?;

        let is_right = outcome.with_context(|| format!("the statement failed after {took:.0?}"))?;
        let verdict = if is_right { "is" } else { "is NOT" };
        print_line!("\nthe statement took {took:.0?}, and its result {verdict} that of its snapshot");
        print_goal(took >= self.options.time, &format!("it lasts {:.0?}", self.options.time))?;
        print_goal(is_altered && is_split, "the changes end before it")?;
        report.print_goals()?;
        ensure!(is_right, "the statement's result is not that of its snapshot");
        Ok(())
    }

    /// Waits until so many tenths of the planned time have passed. False if the statement ends before.
    async fn wait_for(&self, tenths: u32) -> bool {
        let time = self.began + self.options.time * tenths / 10;
        self.ended.run_until_cancelled(sleep_until(time.into())).await.is_some()
    }

    fn take_writes(&self) -> anyhow::Result<Measurement> {
        Ok(self.writes.replace(Measurement::new("writes")?))
    }

    /// Inserts into both tables, and updates rows that the statement may have yet to read.
    async fn write(&self) -> anyhow::Result<()> {
        if self.options.without.contains(&Part::Writes) {
            return Ok(());
        }
        // A worker that runs the statement has taken its snapshot.
        while !self.ended.is_cancelled() && metric(&self.client, "raftduck_queries_running").await? == 0.0 {
            sleep(INSERT_PERIOD).await;
        }
        let (rows, batch) = (u64::from(self.options.rows), self.options.batch);
        let from = |number: u64| rows + number * u64::from(batch);
        let scanned = async |number: u64| small::insert(&self.client, SCANNED, from(number), batch).await;
        let other = async |number: u64| small::insert(&self.client, OTHER, from(number), batch).await;
        let update = async |number: u64| {
            let id = data::pseudo_random(number) % rows;
            let sql = format!("UPDATE {SCANNED} SET celsius = celsius + 1 WHERE id = {id}");
            self.client.insert_sql(&SqlRequest::new(sql), None).await?;
            anyhow::Ok(())
        };
        tokio::join!(
            write_steadily(INSERT_PERIOD, &self.ended, &self.writes, scanned),
            write_steadily(INSERT_PERIOD, &self.ended, &self.writes, other),
            write_steadily(UPDATE_PERIOD, &self.ended, &self.writes, update),
        );
        Ok(())
    }

    /// Runs `change`, which returns what it did, after so many tenths. False if the statement ends before it has.
    async fn change(
        &self,
        part: Part,
        tenths: u32,
        change: impl Future<Output = anyhow::Result<String>>,
    ) -> anyhow::Result<bool> {
        if self.options.without.contains(&part) {
            return Ok(true);
        }
        if !self.wait_for(tenths).await {
            return Ok(false);
        }
        let began = Instant::now();
        match change.await {
            Ok(done) => print_line!("  {done} took {}", ms(began.elapsed())),
            // The rest of the run is still worth its time.
            Err(error) => {
                print_line!("  {part:?} FAILED after {}: {error:#}", ms(began.elapsed()));
                return Ok(false);
            }
        }
        Ok(!self.ended.is_cancelled())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minutes_may_be_a_fraction() {
        assert_eq!(minutes("0.5"), Ok(Duration::from_secs(30)));
        for text in ["0", "-1", "NaN", "inf", "1e9", "20min"] {
            assert!(minutes(text).is_err(), "{text}");
        }
    }
}
