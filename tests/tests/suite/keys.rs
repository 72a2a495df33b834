//! An idempotency key stands for one request, whatever happens between its attempts.

mod loads;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::Cluster;
use raftduck_tests::content::{self, mix};
use raftduck_wire::client::{ClientError, Rows, RowsOptions};
use raftduck_wire::http::{RowsAnswer, SqlRequest, media};
use serde_json::json;

fn rows(body: impl Into<String>) -> Rows {
    Rows { body: body.into().into(), content_type: media::NDJSON }
}

fn under(key: &str) -> RowsOptions {
    RowsOptions { key: Some(key.to_owned()), ..RowsOptions::default() }
}

/// Attempts that the client aborts later and later, so that each leaves the request in another state. A column is added
/// after each, so that rows get larger and are split differently into log entries.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_request_that_comes_again_is_there_once_though_columns_were_added_and_everything_was_killed() -> Result<()> {
    const ROWS: u64 = 40_000;
    let (mut cluster, client) = Cluster::start().await?.with_client()?;
    client.ddl("CREATE TABLE t (k BIGINT, n BIGINT, text VARCHAR) PARTITIONED BY (k)").await?;
    let text = "x".repeat(80);
    let body: String = (0..ROWS).map(|n| json!({"k": n % 3, "n": n, "text": text}).to_string() + "\n").collect();
    let body = rows(body);

    let mut given_up = 0;
    for attempt in 0..7 {
        let impatient = cluster.client(Duration::from_millis(20 << attempt))?;
        match impatient.insert("t", &body, &under("load-1")).await {
            Err(ClientError::Transport { .. }) => given_up += 1,
            answer => ensure!(answer?.rows == ROWS, "the answer counts other rows"),
        }
        client.ddl(&format!("ALTER TABLE t ADD COLUMN c{attempt} VARCHAR DEFAULT '{text}'")).await?;
    }
    ensure!(given_up > 0, "every attempt was answered: nothing was tried");
    let answer = client.insert("t", &body, &under("load-1")).await?;
    ensure!(answer.rows == ROWS, "{answer:?}");

    cluster.kill_all()?;
    cluster.restart().await?;
    let again = client.insert("t", &body, &under("load-1")).await?;
    ensure!(again.duplicate && again.rows == ROWS, "{again:?}");
    let found = content::rows(&client, "SELECT count(*), count(DISTINCT n) FROM t").await?;
    ensure!(found == json!([[ROWS, ROWS]]), "{found}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn another_body_under_a_key_is_refused_and_none_of_it_is_written() -> Result<()> {
    let (_cluster, client) = Cluster::start().await?.with_client()?;
    client.ddl("CREATE TABLE t (id BIGINT) PARTITIONED BY (id)").await?;
    client.insert("t", &rows(r#"{"id":1}"#), &under("k1")).await?;
    let others: String = (1..=100).map(|id| format!("{{\"id\":{id}}}\n")).collect();
    let refusal = client.insert("t", &rows(others), &under("k1")).await.err().context("it was taken")?;
    ensure!(refusal.code() == Some("idempotency_key_reused"), "{refusal}");
    let insert = SqlRequest::new("INSERT INTO t VALUES (2), (3), (4), (5)");
    let refusal = client.insert_sql(&insert, Some("k1")).await.err().context("the statement was taken")?;
    ensure!(refusal.code() == Some("idempotency_key_reused"), "{refusal}");
    let count = "SELECT count(*) FROM t";
    ensure!(content::rows(&client, count).await? == json!([[1]]), "some of the refused rows are in");

    // An INSERT under a key is one request too. It remains the same request after columns were added.
    let first: RowsAnswer = client.insert_sql(&insert, Some("k2")).await?;
    client.ddl("ALTER TABLE t ADD COLUMN more BIGINT").await?;
    let again = client.insert_sql(&insert, Some("k2")).await?;
    ensure!(!first.duplicate && again.duplicate && again.rows == 4, "{again:?}");
    ensure!(content::rows(&client, count).await? == json!([[5]]), "the repetition was written");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_first_load_leaves_no_table_and_the_corrected_one_creates_it() -> Result<()> {
    let (_cluster, client) = Cluster::start().await?.with_client()?;
    let create = RowsOptions { create: true, ..RowsOptions::default() };
    // Valid JSON that is too large for a log entry, since it does not compress.
    let text: String = (0..1 << 17).map(|word| format!("{:016x}", mix(word))).collect();
    let long = format!("{{\"id\":1,\"text\":\"{text}\"}}\n");
    for refused in ["{\"id\":1}\n{\"id\":", &long] {
        let refusal = client.insert("t", &rows(refused), &create).await.err().context("it was taken")?;
        ensure!(matches!(&refusal, ClientError::Problem(problem) if problem.status < 500), "{refusal}");
        let there = client.tables().await?.tables;
        ensure!(there.is_empty(), "{refusal} left {there:?}");
    }
    client.insert("t", &rows("{\"id\":\"one\"}\n"), &create).await?;
    let found = content::rows(&client, "SELECT id FROM t").await?;
    ensure!(found == json!([["one"]]), "the columns are of the refused rows: {found}");
    Ok(())
}
