//! EXPLAIN of writes, in transactions and as prepared statements.

use anyhow::{Context, Result, ensure};

use super::{connect, lines, sqlstate, start};

const CREATE: &str = "CREATE TABLE t (k BIGINT PRIMARY KEY, v BIGINT); INSERT INTO t VALUES (1, 1), (2, 2)";

#[tokio::test(flavor = "multi_thread")]
async fn explain_neither_waits_for_a_lock_nor_takes_one() -> Result<()> {
    let cluster = start().await?;
    let (explainer, other) = (connect(&cluster).await?, connect(&cluster).await?);
    other.batch_execute(CREATE).await?;
    other.batch_execute("BEGIN; LOCK TABLE t").await?;
    explainer.batch_execute("SET lock_timeout = '1ms'; BEGIN").await?;
    for (write, expected) in [
        ("INSERT INTO t SELECT k + 2, v FROM t FOR UPDATE", "Insert: the query's rows into t"),
        ("UPDATE t SET v = 0", "Update: the rows of t that the query finds"),
        ("TRUNCATE t", "Truncate: all rows of t"),
    ] {
        let plan = lines(&explainer, &format!("EXPLAIN {write}")).await?;
        ensure!(plan.first().is_some_and(|first| first == expected), "{plan:?}");
        ensure!(plan.iter().any(|line| line.starts_with("  Local: ")), "{plan:?}");
    }
    other.batch_execute("COMMIT").await?;
    other.batch_execute("BEGIN; LOCK TABLE t NOWAIT; COMMIT").await?;
    explainer.batch_execute("COMMIT").await?;
    ensure!(lines(&other, "SELECT * FROM t ORDER BY k").await? == ["1|1", "2|2"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_works_in_a_read_only_transaction_and_names_the_table() -> Result<()> {
    let cluster = start().await?;
    let client = connect(&cluster).await?;
    client.batch_execute(CREATE).await?;
    client.batch_execute("BEGIN READ ONLY").await?;
    let plan = lines(&client, "EXPLAIN UPDATE t SET v = 0").await?;
    ensure!(plan.iter().any(|line| line.ends_with("runs it whole over t")), "{plan:?}");
    ensure!(!plan.concat().contains("rows to change"), "{plan:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_analyze_writes_once_and_within_the_transaction() -> Result<()> {
    let cluster = start().await?;
    let client = connect(&cluster).await?;
    client.batch_execute(CREATE).await?;
    // Its description must not run it.
    let update = client.prepare("EXPLAIN ANALYZE UPDATE t SET v = v + $1 RETURNING k, v, k, v, k, v").await?;
    let columns: Vec<_> = update.columns().iter().map(|column| column.name()).collect();
    ensure!(columns == ["start_ms", "ms", "rows", "bytes", "rows_read", "plan"], "{columns:?}");
    let steps = client.query(&update, &[&10_i64]).await?;
    ensure!(steps.last().context("there are no steps")?.get::<_, Option<i64>>("rows") == Some(2));
    ensure!(steps.iter().any(|step| step.get::<_, &str>("plan").contains("by store")));

    client.batch_execute("BEGIN; INSERT INTO t VALUES (3, 3); EXPLAIN ANALYZE DELETE FROM t").await?;
    ensure!(lines(&client, "SELECT * FROM t").await?.is_empty());
    client.batch_execute("ROLLBACK").await?;
    ensure!(lines(&client, "SELECT * FROM t ORDER BY k").await? == ["1|11", "2|12"]);

    ensure!(sqlstate(client.batch_execute("EXPLAIN ANALYZE INSERT INTO t VALUES (1, 0)").await)? == "23505");
    ensure!(sqlstate(client.batch_execute("BEGIN READ ONLY; EXPLAIN ANALYZE DELETE FROM t").await)? == "25006");
    Ok(())
}
