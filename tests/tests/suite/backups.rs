//! `raftduck backup` and `raftduck restore` with a directory. `cargo xtask backup` tests archives under faults.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig};
use raftduck_tests::content::rows;
use raftduck_tests::launch;
use raftduck_tests::types::AllTypes;
use raftduck_wire::client::{Client, JobAction, KeyIs, Rows, RowsOptions};
use raftduck_wire::http::{CompleteRequest, JobInfo, JobState, NewJob, SqlRequest, media};
use serde_json::{Value, from_str, json};

mod copies;
mod generator;
mod sequences;

const SCRIPT: &str = "
    CREATE SCHEMA shop;
    CREATE TYPE shop.size AS ENUM ('s', 'm');
    CREATE SEQUENCE tickets START 100;
    CREATE TABLE shop.orders (
        gone INTEGER, id SERIAL PRIMARY KEY, price INTEGER CHECK (price >= 0), size shop.size DEFAULT 'm',
        ticket BIGINT DEFAULT nextval('tickets'), twice INTEGER GENERATED ALWAYS AS (price * 2), code VARCHAR);
    INSERT INTO shop.orders (price, code) SELECT range, range FROM range(500);
    ALTER TABLE shop.orders DROP COLUMN gone;
    ALTER TABLE shop.orders ADD UNIQUE (ticket), ADD CONSTRAINT late CHECK (ticket >= 100);
    CREATE INDEX ON shop.orders (ticket DESC);
    ALTER TABLE shop.orders RENAME COLUMN price TO cents;
    ALTER TABLE shop.orders ALTER code TYPE BIGINT USING code::BIGINT + 1;
    ALTER TABLE shop.orders ADD COLUMN note VARCHAR DEFAULT 'old';
    ALTER TABLE shop.orders ALTER note SET DEFAULT 'new';
    DELETE FROM shop.orders WHERE cents % 7 = 0;
    UPDATE shop.orders SET cents = 1 WHERE cents % 5 = 0;
    CREATE TABLE rates (rate INTEGER) WITH (replicated);
    INSERT INTO rates VALUES (3), (3);
    CREATE TABLE empty (at_time TIMESTAMP) WITH (sort_key = 'at_time', retention = '30 days');
    CREATE MACRO taxed(a, b) AS a * b;
    CREATE VIEW shop.total AS SELECT sum(taxed(cents, rate)) FROM shop.orders, rates;
    CREATE TABLE visits (ts TIMESTAMP) WITH (retention = '16 seconds');
    CREATE MATERIALIZED VIEW years WITH (keep_history) AS SELECT year(ts), count(*) FROM visits GROUP BY 1;
    INSERT INTO visits VALUES ('2001-01-01'), ('2001-02-02'), ('2200-01-01');
    CREATE MATERIALIZED VIEW sizes AS SELECT size, sum(cents) FROM shop.orders GROUP BY size;
    CREATE MATERIALIZED VIEW drawn AS SELECT random();
    COMMENT ON VIEW shop.total IS 'it''s all'";

async fn start(partitions: u32) -> Result<(Cluster, Client)> {
    let config =
        ClusterConfig { workers: 1, partitions, control_flags: &["--backup-anywhere"], ..ClusterConfig::default() };
    Cluster::start_with(config).await?.with_client()
}

/// Runs commands in the folder that has the backups.
struct Shell<'a>(&'a Cluster, &'a Path);

impl Shell<'_> {
    fn run(&self, line: &str, succeeds: bool, says: &str) -> Result<()> {
        let environment = self.0.client_environment();
        let output =
            Command::new(launch::binary()?).args(line.split(' ')).envs(environment).current_dir(self.1).output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.success() == succeeds && text.contains(says), "{line}: {}: {text}", output.status);
        Ok(())
    }

    fn succeeds(&self, line: &str, says: &str) -> Result<()> {
        self.run(line, true, says)
    }

    fn fails(&self, line: &str, says: &str) -> Result<()> {
        self.run(line, false, says)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_backup_restores_everything_into_other_partitions_and_nothing_while_a_file_is_damaged() -> Result<()> {
    let ((source, old), (target, new), folder) = (start(12).await?, start(5).await?, tempfile::tempdir()?);
    let (source, target) = (Shell(&source, folder.path()), Shell(&target, folder.path()));
    fill_tables(&old).await?;
    let running = fill_queue(&old).await?;
    source.succeeds("kv set app/lease held --ttl 1h", "")?;
    source.succeeds("kv set app/a bound --lease app/lease", "")?;
    old.put("binary", vec![0xff_u8; 1 << 20], KeyIs::Anything).await?;
    source.succeeds("backup create --to ./b --backup first", "wrote backup first")?;
    source.fails("backup create --to ./b --backup first", "backup_conflict")?;
    source.fails("restore --from ./b", "not empty")?;
    target.fails("restore --from ./b --at 2001-01-01T00:00:00Z", "no_such_backup")?;
    target.succeeds("backup list --from ./b", "first")?;

    let files: Vec<_> = fs::read_dir(folder.path().join("b/first/data"))?.collect::<Result<_, _>>()?;
    let largest = files.iter().filter(|file| file.path().extension().is_some_and(|ending| ending == "parquet"));
    let file = largest.max_by_key(|file| file.metadata().map_or(0, |file| file.len())).context("no files")?;
    let (name, whole) = (file.file_name().to_string_lossy().into_owned(), fs::read(file.path())?);
    fs::remove_file(file.path())?;
    target.fails("restore --from ./b", &format!("{name} is missing"))?;
    target.fails("backup create --to ./b", "has not finished restoring")?;
    target.succeeds(&format!("backup cancel {}", new.operations().await?.operations[0].id), "cancelled")?;
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    fs::write(file.path(), damaged)?;
    target.fails("backup verify --from ./b", &format!("{name} is damaged"))?;
    target.fails("restore --from ./b", &format!("{name} is damaged"))?;
    ensure!(new.tables().await?.tables.iter().all(|table| table.name.starts_with("raftduck_restore_")));
    ensure!(new.keys("", "", 1).await?.keys.is_empty() && new.queues().await?.is_empty());

    fs::write(file.path(), whole)?;
    target.succeeds("backup verify --from ./b", "verified")?;
    target.succeeds("restore --from ./b", "resuming")?;
    assert_eq!(json!(new.schema().await?), json!(old.schema().await?));
    for table in
        ["shop.orders", "shop.total", "rates", "empty", "years", "sizes", "drawn", "plain_types", "nested_types"]
    {
        let sql = format!("SELECT COLUMNS(*)::VARCHAR FROM {table} ORDER BY ALL");
        assert_eq!(rows(&new, &sql).await?, rows(&old, &sql).await?, "{table}");
    }
    check_orders(&new, "shop.orders").await?;
    ensure!(new.value("binary").await?.is_some_and(|(value, _)| value == vec![0xff; 1 << 20]));
    ensure!(
        new.key("app/lease").await?.is_some_and(|lease| lease.ttl_ms.is_some()) && new.key("app/a").await?.is_some()
    );
    new.delete("app/lease", KeyIs::Anything).await?;
    ensure!(new.key("app/a").await?.is_none(), "a key outlives its lease");
    check_queue(&target, &old, &new, &running).await?;

    let orders = rows(&old, "FROM shop.orders ORDER BY id").await?;
    old.insert_sql(&SqlRequest::new("DELETE FROM shop.orders"), None).await?;
    source.fails("restore --from ./b --table shop.orders", "table_exists")?;
    source.fails("restore --from ./b --table nothing", "no_such_table")?;
    source.fails("restore --from ./b --table orders", "with its schema: shop.orders")?;
    source.succeeds("restore --from ./b --table shop.orders --as shop.earlier", "428 rows")?;
    assert_eq!(rows(&old, "FROM shop.earlier ORDER BY id").await?, orders);
    check_orders(&old, "shop.earlier").await?;
    source.succeeds("restore --from ./b --table main.plain_types --as main.again", "rows")?;
    assert_eq!(rows(&old, "SELECT count(*) FROM again").await?, rows(&old, "SELECT count(*) FROM plain_types").await?);
    source.succeeds("backup delete first --from ./b", "deleted")?;
    source.fails("backup verify --from ./b", "no_such_backup")
}

async fn fill_tables(client: &Client) -> Result<()> {
    for sql in SCRIPT.split(';') {
        client.statement::<Value>(&SqlRequest::new(sql), None).await.context(sql)?;
    }
    fill_types(client).await
}

async fn fill_types(client: &Client) -> Result<()> {
    let types = AllTypes::read(client).await?;
    for (table, within) in [("plain_types", "?"), ("nested_types", "{'l': [?, NULL]}")] {
        let body = client.bytes(&SqlRequest::new(types.select("line", within)), media::ARROW).await?;
        let options = RowsOptions { create: true, ..RowsOptions::default() };
        client.insert(table, &Rows { body, content_type: media::ARROW }, &options).await?;
    }
    Ok(())
}

/// Sequences go on, and defaults, generated columns and constraints apply to new rows.
async fn check_orders(client: &Client, table: &str) -> Result<()> {
    let insert =
        async |rest: &str| client.insert_sql(&SqlRequest::new(format!("INSERT INTO {table} {rest}")), None).await;
    insert("(cents) VALUES (1000)").await?;
    let added =
        rows(client, &format!("SELECT id > 500, ticket >= 600, twice, note FROM {table} WHERE cents = 1000")).await?;
    assert_eq!(added, json!([[true, true, 2000, "new"]]));
    ensure!(insert("(cents) VALUES (-1)").await.is_err_and(|error| error.code() == Some("bad_value")));
    let again = insert(&format!("(id) SELECT min(id) FROM {table}")).await;
    ensure!(again.is_err_and(|error| error.code() == Some("duplicate_key")));
    Ok(())
}

async fn lease(client: &Client) -> Result<Option<JobInfo>> {
    Ok(client.lease("mail", &from_str(r#"{"lease_ms": 600000}"#)?).await?.pop())
}

async fn complete(client: &Client, job: &JobInfo) -> Result<()> {
    let done = CompleteRequest { lease: job.lease.context("no lease")?, result: from_str("[42]")? };
    Ok(client.act("mail", &job.id, &JobAction::Complete(done)).await?)
}

/// Leaves a job each that is done, running, blocked and waiting, and a schedule. Returns the id of the running one.
async fn fill_queue(client: &Client) -> Result<String> {
    let add = async |jobs: Value| {
        anyhow::Ok(client.add_jobs("mail", &from_str::<Vec<NewJob>>(&jobs.to_string())?, None).await?)
    };
    add(json!([{"payload": "done"}, {"payload": "running"}, {"payload": "later", "delay_ms": 3_600_000}])).await?;
    complete(client, &lease(client).await?.context("no job")?).await?;
    let running = lease(client).await?.context("no job")?.id;
    add(json!([{"payload": "blocked", "after": [running]}])).await?;
    client.schedule("yearly", "report", &from_str(r#"{"cron": "0 0 1 1 *", "job": {"payload": 1}}"#)?).await?;
    Ok(running)
}

async fn check_queue(shell: &Shell<'_>, old: &Client, new: &Client, running: &str) -> Result<()> {
    assert_eq!(json!(new.queue("mail").await?.jobs), json!({"done": 1, "ready": 1, "blocked": 1, "waiting": 1}));
    let schedule = async |client: &Client| client.schedule_definition("yearly", "report").await;
    assert_eq!(json!(schedule(new).await?), json!(schedule(old).await?));
    let done = old.jobs("mail", JobState::Done, 1).await?.remove(0).id;
    assert_eq!(json!(new.job("mail", &done).await?), json!(old.job("mail", &done).await?));
    ensure!(lease(new).await?.is_none(), "the queue is not paused");
    shell.succeeds("queue resume mail", "")?;
    let job = lease(new).await?.context("the job that was running is not ready")?;
    assert_eq!((job.id.as_str(), job.attempt), (running, 1));
    complete(new, &job).await?;
    assert_eq!(json!(lease(new).await?)["payload"], "blocked");
    Ok(())
}
