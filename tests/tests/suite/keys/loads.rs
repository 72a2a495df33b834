//! An idempotency key that a loader derives from a file lasts only as long as its rows.

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use raftduck_tests::cluster::Cluster;
use raftduck_tests::content;
use raftduck_wire::client::{Client, Rows, RowsOptions};
use raftduck_wire::http::{EarlierRows, SqlRequest, media};
use serde_json::json;
use uuid::Uuid;

/// A chunk of a file, with the ids from `first` on.
#[derive(Clone, Copy)]
struct Chunk<'a> {
    client: &'a Client,
    table: &'a str,
    first: u64,
    count: u64,
    on_conflict: Option<&'a str>,
}

impl<'a> Chunk<'a> {
    fn of(client: &'a Client, table: &'a str) -> Self {
        Self { client, table, first: 0, count: 10, on_conflict: None }
    }

    /// Returns the rows that an earlier run has written, and how many of them are missing.
    async fn send_in(self, run: &str) -> Result<(u64, u64)> {
        let body: String =
            (self.first..self.first + self.count).map(|id| format!("{{\"id\":{id},\"v\":1}}\n")).collect();
        let options = RowsOptions {
            key: Some(format!("chunk-{}", self.first)),
            load_id: Some(run.to_owned()),
            on_conflict: self.on_conflict.map(str::to_owned),
            ..RowsOptions::default()
        };
        let rows = Rows { body: body.into(), content_type: media::NDJSON };
        let answer = self.client.insert(self.table, &rows, &options).await?;
        let EarlierRows { rows, missing } = answer.earlier.context("the load was not recognised")?;
        ensure!(answer.duplicate == (rows > 0), "{answer:?}");
        Ok((rows, missing))
    }

    async fn send(self) -> Result<(u64, u64)> {
        self.send_in(&Uuid::new_v4().to_string()).await
    }

    async fn run(self, sql: &str) -> Result<()> {
        self.client.insert_sql(&SqlRequest::new(sql), None).await?;
        Ok(())
    }

    async fn expect_rows(self, count: u64) -> Result<()> {
        let found =
            content::rows(self.client, &format!("SELECT count(*), count(DISTINCT id) FROM {}", self.table)).await?;
        ensure!(found == json!([[count, count]]), "{} has {found}, not {count} rows", self.table);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_load_is_written_again_only_if_its_rows_are_certainly_deleted() -> Result<()> {
    let (_cluster, client) = Cluster::start().await?.with_client()?;
    for (table, distribution) in [("together", ""), ("hashed", "PARTITIONED BY (id)"), ("copied", "WITH (replicated)")]
    {
        client.ddl(&format!("CREATE TABLE {table} (id BIGINT, v BIGINT) {distribution}")).await?;
        follow_deletions(Chunk::of(&client, table)).await.context(table)?;
    }
    count_concurrent_chunks(&client).await?;
    repeat_upserts(&client).await
}

async fn follow_deletions(one: Chunk<'_>) -> Result<()> {
    let (table, other) = (one.table, Chunk { first: 100, ..one });
    // A run's own retry is no earlier load.
    assert_eq!([one.send_in("run").await?, one.send_in("run").await?, other.send().await?], [(0, 0); 3]);
    assert_eq!(one.send().await?, (10, 0));

    for emptying in [format!("DELETE FROM {table} WHERE v = 1"), format!("TRUNCATE {table}")] {
        one.run(&emptying).await?;
        // The load is interrupted after its first chunk, and resumed.
        assert_eq!([one.send().await?, one.send().await?, other.send().await?], [(0, 0), (10, 0), (0, 0)]);
        one.expect_rows(20).await?;
    }

    one.run(&format!("DELETE FROM {table} WHERE id < 3")).await?;
    one.run(&format!("UPDATE {table} SET v = 2 WHERE id >= 100")).await?;
    assert_eq!([one.send().await?, other.send().await?], [(10, 3), (10, 10)]);
    one.expect_rows(17).await?;

    // A file may change once its rows are gone, and not before.
    let longer = Chunk { count: 12, ..one };
    let refusal = longer.send().await.err().context("another body was taken")?;
    ensure!(refusal.to_string().contains("another body"), "{refusal}");
    one.run(&format!("TRUNCATE {table}")).await?;
    one.run(&format!("INSERT INTO {table} VALUES (999, 0)")).await?;
    assert_eq!([longer.send().await?, longer.send().await?], [(0, 0), (12, 0)]);
    one.expect_rows(13).await
}

/// In a shared log entry, the rows of one chunk would be counted for another.
async fn count_concurrent_chunks(client: &Client) -> Result<()> {
    client.ddl("CREATE TABLE busy (id BIGINT, v BIGINT) PARTITIONED BY (id)").await?;
    let chunk = |number: u64| Chunk { first: number * 10, ..Chunk::of(client, "busy") };
    try_join_all((0..8).map(|number| chunk(number).send())).await?;
    chunk(0).run("DELETE FROM busy WHERE id % 10 = 0").await?;
    assert_eq!(try_join_all((0..8).map(|number| chunk(number).send())).await?, [(10, 1); 8]);
    Ok(())
}

/// With a primary key, no row can be doubled, so missing ones are written.
async fn repeat_upserts(client: &Client) -> Result<()> {
    for (table, action, sum) in [("replaced", "replace", 10), ("ignored", "ignore", 14)] {
        client.ddl(&format!("CREATE TABLE {table} (id BIGINT PRIMARY KEY, v BIGINT)")).await?;
        let chunk = Chunk { on_conflict: Some(action), ..Chunk::of(client, table) };
        assert_eq!([chunk.send().await?, chunk.send().await?], [(0, 0), (10, 0)]);
        chunk.run(&format!("DELETE FROM {table} WHERE id < 3")).await?;
        chunk.run(&format!("UPDATE {table} SET v = 5 WHERE id = 9")).await?;
        assert_eq!(chunk.send().await?, (0, 0));
        let found = content::rows(client, &format!("SELECT count(*), sum(v)::BIGINT FROM {table}")).await?;
        assert_eq!(found, json!([[10, sum]]), "{table}");

        // The first run had no `on_conflict`, and the file has grown since.
        let later = Chunk { first: 100, ..chunk };
        Chunk { on_conflict: None, ..later }.send().await?;
        assert_eq!([later.send().await?, Chunk { count: 12, ..later }.send().await?], [(0, 0); 2]);
        chunk.expect_rows(22).await?;
    }
    Ok(())
}
