//! `raftduck bench sources`: how fast tables follow a Kafka and a PostgreSQL that the user runs.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::{ArgGroup, Args};
use futures::{StreamExt, TryStreamExt, stream};
use raftduck_sources::Connections;
use raftduck_sources::feed::{Database, Topic};
use raftduck_terminal::TextTable;
use raftduck_wire::client::{Client, ClientConfig, Rows, RowsOptions};
use raftduck_wire::http::media;
use tokio::time::sleep;
use uuid::Uuid;

use crate::compare::answer;
use crate::{Target, median, print_goal};

/// As many clients send by HTTP, and as many tasks read.
const PARTITIONS: i32 = 4;
const REQUEST_EVENTS: usize = 50_000;
const PRODUCED_EVENTS: usize = 5_000;
const CHANGES: u64 = 500_000;
const SINGLE_CHANGES: u64 = 100;
const POLL: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(3_600);

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("upstream").required(true).multiple(true)))]
pub struct SourcesOptions {
    /// A Kafka with one broker, as in `--connection`. A topic is created there, and deleted at the end.
    #[arg(long, group = "upstream", value_name = "URL")]
    kafka: Option<String>,
    /// A PostgreSQL with `wal_level = logical`. A table and a publication are created there, and dropped at the end.
    #[arg(long, group = "upstream", value_name = "URL")]
    postgres: Option<String>,
    /// Events in the topic.
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1..=20_000_000))]
    events: u64,
    /// Rows of PostgreSQL's table.
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(SINGLE_CHANGES..=1 << 30))]
    rows: u64,
}

impl SourcesOptions {
    /// The gateway's connections, as `NAME=URL`.
    pub fn connections(&self) -> Vec<String> {
        let named = [("bus", &self.kafka), ("shop", &self.postgres)];
        named.iter().filter_map(|(name, url)| Some(format!("{name}={}", url.as_ref()?))).collect()
    }
}

pub async fn run(options: &SourcesOptions, target: &Target) -> Result<()> {
    let connections = Connections::new(options.connections().iter().map(String::as_str))?;
    let name = format!("raftduck_bench_{:08x}", Uuid::new_v4().as_fields().0);
    let bench = Bench { client: target.client(ClientConfig::default())?, name: &name };
    if options.kafka.is_some() {
        let mut topic = Topic::create(&connections, "bus", &name, PARTITIONS).await?;
        let measured = bench.kafka(&mut topic, options.events).await;
        measured.and(bench.execute("DROP SOURCE IF EXISTS bench").await).and(topic.delete().await)?;
    }
    if options.postgres.is_some() {
        let mut database = Database::connect(&connections, "shop").await?;
        database.execute("SET search_path = public").await?;
        let measured = bench.postgres(&mut database, options.rows).await;
        let clean_up = format!("DROP PUBLICATION IF EXISTS {name}; DROP TABLE IF EXISTS {name}");
        measured.and(bench.execute("DROP SOURCE IF EXISTS bench").await).and(database.execute(&clean_up).await)?;
    }
    Ok(())
}

struct Bench<'a> {
    client: Client,
    /// That of the topic, and of the upstream table and its publication.
    name: &'a str,
}

impl Bench<'_> {
    async fn kafka(&self, topic: &mut Topic, count: u64) -> Result<()> {
        self.execute("CREATE TABLE clicks (id BIGINT, page TEXT, seconds DOUBLE, time TIMESTAMP)").await?;
        let events = Vec::from_iter((0..count).map(event));
        self.execute(&format!("CREATE SOURCE bench FROM KAFKA bus (TOPIC '{}') INTO clicks", self.name)).await?;
        self.execute("ALTER SOURCE bench PAUSE").await?;
        for (partition, batch) in (0..PARTITIONS).cycle().zip(events.chunks(PRODUCED_EVENTS)) {
            topic.produce(partition, batch).await?;
        }
        let request = |lines: &[Bytes]| Rows { body: lines.join(&b'\n').into(), content_type: media::NDJSON };
        let (requests, options) = (Vec::from_iter(events.chunks(REQUEST_EVENTS).map(request)), RowsOptions::default());
        let sent = stream::iter(&requests).map(|rows| self.client.insert("clicks", rows, &options));
        let began = Instant::now();
        sent.buffer_unordered(PARTITIONS as usize).try_collect::<Vec<_>>().await?;
        let acknowledged = began.elapsed();
        self.expect("SELECT count(*) FROM clicks", count).await?;
        let (http, began) = (began.elapsed(), Instant::now());
        let committed = self.until_committed("ALTER SOURCE bench RESUME", count).await?;
        self.expect("SELECT count(*) FROM clicks", 2 * count).await?;
        let kafka = began.elapsed();
        print_line!("Kafka: {count} JSON events");
        for (until, kafka, http) in [("all are committed", committed, acknowledged), ("a query sees all", kafka, http)]
        {
            let [kafka, http] = [kafka, http].map(|time| rate(count, time));
            print_line!("  until {until}: {kafka:.0} rows/s, by HTTP {http:.0}, ratio {:.2}", kafka / http);
        }
        print_goal(acknowledged.div_duration_f64(committed) >= 0.7, "0.7 of the rate by HTTP")
    }

    async fn postgres(&self, upstream: &mut Database, rows: u64) -> Result<()> {
        let name = self.name;
        print_line!("PostgreSQL: {rows} rows");
        let create = format!(
            "CREATE TABLE {name} AS SELECT generate_series(1, {rows}) AS id, 0 AS balance, 'open' AS state;
             ALTER TABLE {name} ADD PRIMARY KEY (id); CREATE PUBLICATION {name} FOR TABLE {name}"
        );
        upstream.execute(&create).await?;
        let create = format!("CREATE SOURCE bench FROM POSTGRES shop (PUBLICATION '{name}') INTO SCHEMA app");
        print_line!("  first copy: {:.0} rows/s", rate(rows, self.until_committed(&create, rows).await?));

        self.execute("ALTER SOURCE bench PAUSE").await?;
        let updates = format!(
            "DO $$ BEGIN FOR n IN 1..{CHANGES} LOOP
                 UPDATE {name} SET balance = balance + 1 WHERE id = (SELECT 1 + floor(random() * {rows})::int);
                 IF n % 100 = 0 THEN COMMIT; END IF;
             END LOOP; END $$"
        );
        upstream.execute(&updates).await?;
        let changes = rate(CHANGES, self.until_committed("ALTER SOURCE bench RESUME", rows + CHANGES).await?);
        self.expect(&format!("SELECT sum(balance)::BIGINT FROM app.{name}"), CHANGES).await?;
        print_line!("  {CHANGES} updates of random keys: {changes:.0} a second");
        print_goal(changes >= 20_000.0, "20,000 a second")?;

        let mut delays = Vec::new();
        for id in (1..=SINGLE_CHANGES).map(|number| number * (rows / SINGLE_CHANGES)) {
            let began = Instant::now();
            upstream.execute(&format!("UPDATE {name} SET state = 'closed' WHERE id = {id}")).await?;
            self.until(&format!("SELECT count(*) FROM app.{name} WHERE id = {id} AND state = 'closed'"), 1).await?;
            delays.push(began.elapsed());
        }
        let slowest = delays.iter().max().copied().unwrap_or_default();
        print_line!(
            "  an update is visible after {:.0?}, the slowest of {SINGLE_CHANGES} after {slowest:.0?}",
            median(delays)
        );
        print_goal(slowest <= Duration::from_secs(2), "within 2 s")
    }

    /// The time from a statement until the source has committed so many records.
    async fn until_committed(&self, statement: &str, records: u64) -> Result<Duration> {
        let began = Instant::now();
        self.execute(statement).await?;
        // `raftduck.sources` is up to a second behind.
        let sql = "SELECT coalesce(max(error), sum(records)::VARCHAR) FROM raftduck_sources.tasks";
        self.until(sql, records).await.map(|()| began.elapsed())
    }

    async fn until(&self, sql: &str, least: u64) -> Result<()> {
        let began = Instant::now();
        while self.number(sql).await? < least {
            ensure!(began.elapsed() < PATIENCE, "the source has not caught up: see the gateway's log");
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn expect(&self, sql: &str, expected: u64) -> Result<()> {
        let found = self.number(sql).await?;
        ensure!(found == expected, "{sql} gives {found}, not {expected}");
        Ok(())
    }

    /// A result that is no number is an error's text.
    async fn number(&self, sql: &str) -> Result<u64> {
        let text = TextTable::from_batches(&answer(&self.client, sql).await?)?.rows.concat().concat();
        text.parse().ok().context(text)
    }

    async fn execute(&self, sql: &str) -> Result<()> {
        self.client.ddl(sql).await.map(drop).with_context(|| sql.to_owned())
    }
}

fn event(id: u64) -> Bytes {
    let (page, seconds) = (id % 997, id as f64 / 8.0);
    format!(r#"{{"id": {id}, "page": "/page/{page}", "seconds": {seconds:?}, "time": "2026-01-02T03:04:05Z"}}"#).into()
}

fn rate(count: u64, time: Duration) -> f64 {
    count as f64 / time.as_secs_f64()
}
