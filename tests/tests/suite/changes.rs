//! Statements that update, delete and copy rows: their results, and their effects while workers are killed.

mod retention;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::wait;
use raftduck_wire::client::{Client, ClientError};
use raftduck_wire::http::{RowsAnswer, SqlRequest};
use serde_json::{Value, json};
use tokio::task::{JoinHandle, JoinSet};

async fn change(client: &Client, sql: &str, key: Option<&str>) -> Result<RowsAnswer, ClientError> {
    client.statement(&SqlRequest::new(sql), key).await
}

/// A statement, the number of rows it changes, a query, and the query's result.
const STEPS: &[(&str, u64, &str, &str)] = &[
    ("INSERT INTO t SELECT i, i % 3, 'v' || i FROM range(9) r(i)", 9, "SELECT count(*), sum(n) FROM t", r#"[[9,"9"]]"#),
    (
        "UPDATE t SET n = n + 10, v = upper(v) WHERE k < 2",
        2,
        "SELECT n, v FROM t WHERE k < 3 ORDER BY k",
        r#"[[10,"V0"],[11,"V1"],[2,"v2"]]"#,
    ),
    ("UPDATE t SET n = DEFAULT WHERE k = 0", 1, "SELECT n FROM t WHERE k = 0", "[[null]]"),
    ("DELETE FROM t WHERE n IS NULL OR v = 'v8'", 2, "SELECT count(*) FROM t", "[[7]]"),
    // Other tables are joined. A row counts once, however many of their rows match it.
    (
        "CREATE TABLE u PARTITIONED BY (k) AS SELECT k, k * 2 AS twice FROM t, range(2) WHERE k < 5",
        8,
        "SELECT count(*) FROM u",
        "[[8]]",
    ),
    (
        "UPDATE t AS x SET n = u.twice FROM u WHERE u.k = x.k AND u.k > 2",
        2,
        "SELECT k, n FROM t WHERE k BETWEEN 2 AND 5 ORDER BY k",
        "[[2,2],[3,6],[4,8],[5,2]]",
    ),
    (
        "DELETE FROM t USING u WHERE t.k = u.k AND u.twice > 6",
        1,
        "SELECT list(k ORDER BY k) FROM t",
        "[[[1,2,3,5,6,7]]]",
    ),
    (
        "UPDATE t SET n = (SELECT max(n) FROM t) WHERE k IN (SELECT k FROM u)",
        3,
        "SELECT DISTINCT n FROM t WHERE k < 4",
        "[[11]]",
    ),
    ("DELETE FROM t WHERE k = 99", 0, "SELECT count(*) FROM t", "[[6]]"),
    // Similar statements for two tables.
    ("DELETE FROM t AS x WHERE x.k = 99", 0, "SELECT count(*) FROM t", "[[6]]"),
    ("DELETE FROM u AS x WHERE x.k = 99", 0, "SELECT count(*) FROM u", "[[8]]"),
    ("INSERT INTO t (v, k) SELECT 'new', max(k) + 1 FROM t", 1, "SELECT n, v FROM t WHERE k = 8", r#"[[null,"new"]]"#),
    // A column may have its table's name.
    ("CREATE TABLE s AS SELECT i AS s, i % 2 AS n FROM range(4) r(i)", 4, "SELECT count(*) FROM s", "[[4]]"),
    ("UPDATE s SET n = 7 WHERE s = 1", 1, "SELECT n FROM s WHERE s = 1", "[[7]]"),
    ("DELETE FROM s WHERE s = 2", 1, "SELECT count(*) FROM s", "[[3]]"),
    ("TRUNCATE t", 7, "SELECT count(*) FROM t", "[[0]]"),
    ("WITH z AS (SELECT 1 AS a) INSERT INTO t (k) SELECT a FROM z", 1, "SELECT k, n FROM t", "[[1,null]]"),
    ("INSERT INTO t BY NAME SELECT 5 AS n, 2 AS k", 1, "SELECT k, n FROM t ORDER BY k", "[[1,null],[2,5]]"),
    (
        "WITH z AS (SELECT 1 AS k) UPDATE t SET (n, v) = (7, 'w') FROM z WHERE z.k = t.k",
        1,
        "SELECT n, v FROM t WHERE k = 1",
        r#"[[7,"w"]]"#,
    ),
    (
        "WITH z AS (SELECT unnest([1, 2]) AS k) DELETE FROM t WHERE k IN (SELECT k FROM z)",
        2,
        "SELECT count(*) FROM t",
        "[[0]]",
    ),
];

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn rows_are_changed_deleted_and_copied_on_any_number_of_workers() -> Result<()> {
    for (workers, partitioned) in [(3, ""), (5, "PARTITIONED BY (k)")] {
        let (_cluster, client) =
            Cluster::start_with(ClusterConfig { workers, ..ClusterConfig::default() }).await?.with_client()?;
        client
            .ddl(&format!("CREATE TABLE t (k BIGINT, n INTEGER, v VARCHAR NOT NULL DEFAULT 'x') {partitioned}"))
            .await?;
        for (sql, changed, question, expected) in STEPS {
            let answer = change(&client, sql, None).await.with_context(|| (*sql).to_owned())?;
            let found = rows(&client, question).await?;
            ensure!(answer.rows == *changed, "{workers} workers, {sql}: {answer:?}");
            ensure!(found == serde_json::from_str::<Value>(expected)?, "{workers} workers, {sql}: {found}");
        }
        for (sql, code) in [
            ("UPDATE t SET v = NULL", "ok"),
            ("UPDATE t SET w = 1", "no_such_column"),
            ("UPDATE nobody SET w = 1", "no_such_table"),
            ("DELETE FROM t WHERE w = 1", "bad_statement"),
            // The other table does not have this column.
            ("DELETE FROM t USING (SELECT k FROM u WHERE n > 0) x WHERE x.k = t.k", "bad_statement"),
            ("UPDATE t SET n = unnest([1, 2])", "bad_statement"),
            ("UPDATE t SET v = COLUMNS(u.*) FROM u WHERE u.k = t.k", "bad_statement"),
            ("INSERT INTO t SELECT 1", "bad_statement"),
            ("CREATE TABLE t AS SELECT 1 AS a", "table_exists"),
            ("CREATE TABLE w AS SELECT union_value(a := 1) AS m", "bad_statement"),
            ("CREATE TABLE w AS SELECT list_transform(range(110000), lambda i: md5(i::VARCHAR)) AS v", "too_large"),
        ] {
            let said = match change(&client, sql, None).await {
                Ok(_) => "ok".to_owned(),
                Err(ClientError::Problem(problem)) => problem.code,
                Err(error) => format!("{error:?}"),
            };
            ensure!(said == code, "{sql}: {said}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_statement_under_a_key_is_done_once_though_it_would_find_other_rows() -> Result<()> {
    let (_cluster, client) = Cluster::start().await?.with_client()?;
    client.ddl("CREATE TABLE t (k BIGINT, n BIGINT)").await?;
    change(&client, "INSERT INTO t SELECT i, 0 FROM range(100) r(i)", None).await?;
    client.ddl("CREATE TABLE log (total BIGINT)").await?;
    for (key, sql, done) in [
        ("a", "UPDATE t SET n = n + 1", 100),
        ("b", "INSERT INTO log SELECT sum(n) FROM t", 1),
        ("c", "DELETE FROM t WHERE n = 1 AND k < 50", 49),
        ("d", "CREATE TABLE copied AS FROM t", 50),
    ] {
        for again in [false, true, true] {
            let answer = change(&client, sql, Some(key)).await.with_context(|| sql.to_owned())?;
            ensure!((answer.rows, answer.duplicate) == (done, again), "{sql}: {answer:?}");
            change(&client, "INSERT INTO t VALUES (1, 1)", None).await?;
        }
        let other = change(&client, &format!("{sql} "), Some(key)).await;
        ensure!(other.is_err(), "the key stood for another statement too: {other:?}");
        change(&client, "DELETE FROM t WHERE k = 1", None).await?;
    }
    ensure!(rows(&client, "SELECT total, (SELECT count(*) FROM copied) FROM log").await? == json!([[99, 50]]));

    // The tables that a statement names may have been dropped since.
    change(&client, "CREATE TABLE staged AS SELECT range AS k FROM range(9)", None).await?;
    change(&client, "CREATE TABLE kept AS FROM staged", None).await?;
    for again in [false, true] {
        for (key, sql, done) in
            [("e", "INSERT INTO kept FROM staged", 9), ("f", "DELETE FROM kept USING staged s WHERE s.k = kept.k", 18)]
        {
            let answer = change(&client, sql, Some(key)).await.with_context(|| sql.to_owned())?;
            ensure!((answer.rows, answer.duplicate) == (done, again), "{sql}: {answer:?}");
        }
        client.ddl("DROP TABLE IF EXISTS staged").await?;
    }
    Ok(())
}

/// Waits until a statement's transaction is listed, or has ended.
async fn wait_for_transaction<T>(client: &Client, statement: &JoinHandle<T>) -> Result<()> {
    wait::until("the statement writes", TIMEOUT, async || {
        let open = rows(client, "SELECT count(*) FROM raftduck.transactions").await.ok()?;
        (open != json!([[0]]) || statement.is_finished()).then_some(())
    })
    .await
}

/// More rows than a DELETE searches for at once.
const MANY: u64 = 2_500_000;
/// More rows of one partition than one log entry deletes.
const FEW: u64 = 300_000;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_delete_counts_the_rows_of_its_earlier_steps() -> Result<()> {
    let (cluster, client) =
        Cluster::start_with(ClusterConfig { controls: 2, ..ClusterConfig::default() }).await?.with_client()?;
    // The table gets another column before all rows are deleted.
    change(&client, &format!("CREATE TABLE many AS SELECT range AS v FROM range({MANY})"), None).await?;
    let other = client.clone();
    let deleting = tokio::spawn(async move { change(&other, "DELETE FROM many", None).await });
    wait_for_transaction(&client, &deleting).await?;
    client.ddl("ALTER TABLE many ADD COLUMN w INTEGER").await?;
    let deleted = deleting.await??;
    ensure!(deleted.rows == MANY, "{deleted:?}");

    // Another gateway keeps changing one of the last rows before it can be deleted.
    let make = format!("CREATE TABLE few PARTITIONED BY (g) AS SELECT 1 AS g, range AS v FROM range({FEW})");
    change(&client, &make, None).await?;
    let faster = cluster.client_of(1, TIMEOUT)?;
    let changing = tokio::spawn(async move {
        loop {
            let _ = change(&faster, &format!("UPDATE few SET v = v + 1 WHERE v >= {FEW} - 1"), None).await;
        }
    });
    let slow = format!("DELETE FROM few WHERE {}v::VARCHAR{} <> ''", "md5(".repeat(10), ")".repeat(10));
    let slow = SqlRequest { timeout_ms: Some(5_000), ..SqlRequest::new(slow) };
    let deleted = cluster.client(TIMEOUT)?.statement::<RowsAnswer>(&slow, None).await;
    changing.abort();
    let is_right = match &deleted {
        Ok(answer) => answer.rows == FEW,
        Err(error) if error.code() == Some("outcome_unknown") => true,
        Err(_) => rows(&client, "SELECT count(*) FROM few").await? == json!([[FEW]]),
    };
    ensure!(is_right, "{deleted:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_statement_that_wrote_nothing_may_be_done_later_under_its_key() -> Result<()> {
    let (_cluster, client) = Cluster::start().await?.with_client()?;
    change(&client, "CREATE TABLE sizes AS SELECT range AS id, 1 AS size FROM range(50000)", None).await?;
    client.ddl("CREATE TABLE texts (id BIGINT, text VARCHAR) PARTITIONED BY (id)").await?;
    // Whether each row fits into a log entry is only checked after the statement has used the key.
    let text = "array_to_string(list_transform(range(size), lambda i: md5((i + id)::VARCHAR)), '')";
    let copy = format!("INSERT INTO texts SELECT id, {text} FROM sizes");
    for size in [100_000, 110_000] {
        change(&client, &format!("UPDATE sizes SET size = {size} WHERE id = 7"), None).await?;
        let refused = change(&client, &copy, Some("copy")).await;
        ensure!(refused.as_ref().err().and_then(ClientError::code) == Some("too_large"), "{refused:?}");
    }
    change(&client, "UPDATE sizes SET size = 1 WHERE id = 7", None).await?;
    for again in [false, true] {
        let answer = change(&client, &copy, Some("copy")).await?;
        ensure!((answer.rows, answer.duplicate) == (50_000, again), "{answer:?}");
    }
    ensure!(rows(&client, "SELECT count(*), max(length(text)) FROM texts").await? == json!([[50_000, 32]]));
    Ok(())
}

/// Statements that are only correct for the rows that they read, however many there are and whoever changes them
/// meanwhile.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_change_that_depends_on_all_rows_sees_one_state_of_them() -> Result<()> {
    let (cluster, client) = Cluster::start().await?.with_client()?;
    let run = |sql: &'static str| {
        let client = &client;
        async move { change(client, sql, None).await.with_context(|| sql) }
    };
    run("CREATE TABLE p PARTITIONED BY (g) AS SELECT 1 AS g, range AS v FROM range(600000)").await?;
    run("DELETE FROM p WHERE v IN (SELECT v FROM p ORDER BY v LIMIT 300000)").await?;
    ensure!(rows(&client, "SELECT count(*), min(v) FROM p").await? == json!([[300_000, 300_000]]));

    // `*` and whole rows contain only the user's columns.
    run("CREATE TABLE d AS FROM (VALUES (1, 'x'), (1, 'x'), (2, 'y'), (2, 'z'), (3, 'w')) v(a, b)").await?;
    run("DELETE FROM d WHERE a IN (SELECT a FROM (SELECT DISTINCT * FROM d) GROUP BY a HAVING count(*) > 1)").await?;
    ensure!(rows(&client, "SELECT list(a ORDER BY a) FROM d").await? == json!([[[1, 1, 3]]]));
    run("CREATE TABLE o AS SELECT 1 AS a").await?;
    run("UPDATE o SET a = a + 10 WHERE a IN (FROM o)").await?;
    run("UPDATE d SET b = to_json(d) WHERE a = 3").await?;
    ensure!(rows(&client, "SELECT b FROM d WHERE a = 3").await? == json!([[r#"{"a":3,"b":"w"}"#]]));
    for odd in ["DELETE FROM o WHERE _ord = 0", "UPDATE o SET a = 1 WHERE set0 = 1"] {
        ensure!(change(&client, odd, None).await.is_err(), "{odd}");
    }
    ensure!(rows(&client, "FROM o").await? == json!([[11]]));

    // Exactly ten rows are deleted, even if others change rows and the same request arrives several times at once.
    run("CREATE TABLE w PARTITIONED BY (a) AS SELECT range AS a, 0 AS n FROM range(3000)").await?;
    for round in 0..6 {
        let (key, mut sent) = (format!("take-{round}"), JoinSet::new());
        for who in 0..4 {
            let (client, key) = (cluster.retrying_client()?, key.clone());
            sent.spawn(async move {
                change(&client, &format!("UPDATE w SET n = n + 1 WHERE a % 7 = {who}"), None).await?;
                let take = "DELETE FROM w WHERE a IN (SELECT a FROM w ORDER BY a LIMIT 10)";
                change(&client, take, Some(&key)).await
            });
        }
        while let Some(answer) = sent.join_next().await {
            ensure!(answer??.rows == 10);
        }
        let left = rows(&client, "SELECT count(*), min(a) FROM w").await?;
        ensure!(left == json!([[3_000 - 10 * (round + 1), 10 * (round + 1)]]), "round {round}: {left}");
    }
    Ok(())
}

/// They all want the same rows, which are in several partitions, and begin again after a conflict.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn statements_that_take_the_first_rows_of_a_table_all_get_their_turn() -> Result<()> {
    let (_cluster, client) = Cluster::start().await?.with_client()?;
    change(&client, "CREATE TABLE w PARTITIONED BY (a) AS SELECT range AS a FROM range(300)", None).await?;
    let mut takers = JoinSet::new();
    for _ in 0..4 {
        let (client, take) = (client.with_retries(0), "DELETE FROM w WHERE a IN (SELECT a FROM w ORDER BY a LIMIT 10)");
        takers.spawn(async move { change(&client, take, None).await });
    }
    while let Some(answer) = takers.join_next().await {
        ensure!(answer??.rows == 10);
    }
    ensure!(rows(&client, "SELECT count(*), min(a) FROM w").await? == json!([[260, 40]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn an_interrupted_statement_is_completed_by_a_retry_or_fails() -> Result<()> {
    let cluster = Cluster::start().await?;
    let client = cluster.retrying_client()?.with_retries(0);
    change(&client, "CREATE TABLE src AS SELECT range AS id, md5(range::VARCHAR) AS m FROM range(100000)", None)
        .await?;
    // A key stands for one request of any kind.
    client.ddl("CREATE TABLE z (a BIGINT)").await?;
    change(&client, "INSERT INTO z VALUES (1)", Some("a")).await?;
    for other in ["DELETE FROM z", "UPDATE z SET a = 2", "INSERT INTO z SELECT 3"] {
        let refused = change(&client, other, Some("a")).await;
        let code = refused.as_ref().err().and_then(ClientError::code).map(str::to_owned);
        ensure!(code.as_deref() == Some("idempotency_key_reused"), "{other}: {refused:?}");
    }
    for attempt in 0..5 {
        let timeout_ms = Some(60 << attempt);
        let key = format!("cut-{attempt}");
        let cut = |sql: &str| SqlRequest { timeout_ms, ..SqlRequest::new(sql) };
        client.ddl("CREATE TABLE dst (id BIGINT, m VARCHAR)").await?;
        let first = client.statement::<RowsAnswer>(&cut("INSERT INTO dst SELECT * FROM src"), Some(&key)).await;
        change(&client, "INSERT INTO src VALUES (-1, 'late')", None).await?;
        let second = change(&client, "INSERT INTO dst SELECT * FROM src", Some(&key)).await;
        let found = rows(&client, "SELECT count(*) - count(DISTINCT id), count(*) FROM dst").await?;
        let whole = second.as_ref().is_ok_and(|answer| found == json!([[0, answer.rows]]));
        ensure!(whole || second.is_err(), "{first:?}, then {second:?}: {found}");
        change(&client, "DELETE FROM src WHERE id = -1", None).await?;
        client.ddl("DROP TABLE dst").await?;

        // A table that could not be filled does not remain, and one that was dropped can be created again.
        let make = "CREATE TABLE made PARTITIONED BY (id) AS FROM src";
        if client.statement::<RowsAnswer>(&cut(make), Some(&key)).await.is_err() {
            ensure!(rows(&client, "SELECT count(*) FROM made").await.is_err(), "a table was left behind");
        }
        for _ in 0..2 {
            ensure!(change(&client, make, Some(&key)).await?.rows == 100_000);
        }
        client.ddl("DROP TABLE made").await?;
    }
    Ok(())
}

const ACCOUNTS: u64 = 6;
const CLIENTS: u64 = 6;
const STEPS_EACH: u64 = 40;

/// All clients change the same rows, so that nearly every statement conflicts with another.
async fn count(client: Client, who: u64) -> Result<()> {
    for step in 0..STEPS_EACH {
        let key = format!("{who}-{step}");
        let account = (who + step) % ACCOUNTS;
        let sql =
            format!("UPDATE accounts SET n = n + 1, last = '{key}' WHERE id IN ({account}, {})", account + ACCOUNTS);
        let changed = change(&client, &sql, Some(&key)).await.with_context(|| key.clone())?;
        ensure!(changed.rows <= 2, "{changed:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_updates_of_the_same_rows_are_all_in_while_workers_are_killed() -> Result<()> {
    let (mut cluster, client) = Cluster::start().await?.with_client()?;
    client.ddl("CREATE TABLE accounts (id BIGINT, n BIGINT, last VARCHAR) PARTITIONED BY (id)").await?;
    change(&client, &format!("INSERT INTO accounts SELECT i, 0, '' FROM range({}) r(i)", 2 * ACCOUNTS), None).await?;
    let mut counting = JoinSet::new();
    for who in 0..CLIENTS {
        // Like real clients, these send a request without a response again under its key.
        counting.spawn(count(cluster.client(Duration::from_secs(10))?.with_retries(5), who));
    }
    for worker in 0..3 {
        let before = rows(&client, "SELECT sum(n) FROM accounts").await?;
        wait::until("some updates are done", TIMEOUT, async || {
            let now = rows(&client, "SELECT sum(n) FROM accounts").await.ok()?;
            (now != before || counting.is_empty()).then_some(())
        })
        .await?;
        cluster.process(Role::Worker(worker))?.kill()?;
        cluster.restart().await?;
    }
    while let Some(counted) = counting.join_next().await {
        counted??;
    }
    let found = rows(&client, "SELECT count(*), sum(n) FROM accounts").await?;
    ensure!(found == json!([[2 * ACCOUNTS, (2 * CLIENTS * STEPS_EACH).to_string()]]), "{found}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn create_table_as_takes_its_name_last_and_drops_only_its_own_table() -> Result<()> {
    let (_cluster, client) = Cluster::start().await?.with_client()?;
    let mut failed = 0;
    for round in 0..3 {
        let maker = client.clone();
        let copy = "CREATE TABLE t PARTITIONED BY (i) AS SELECT i, md5(i::VARCHAR) AS s FROM range(500000) r(i)";
        let making = tokio::spawn(async move { change(&maker, copy, None).await });
        wait_for_transaction(&client, &making).await?;
        let tables = rows(&client, "SHOW TABLES").await?;
        ensure!(!tables.to_string().contains("being filled"), "round {round}: {tables}");
        // Another client creates a table of the same name, and succeeds unless the copy was faster.
        if client.ddl("CREATE TABLE t (mark BIGINT)").await.is_ok() {
            change(&client, "INSERT INTO t VALUES (7)", None).await?;
            let outcome = making.await?;
            let code = outcome.as_ref().err().and_then(ClientError::code);
            ensure!(code == Some("table_exists"), "round {round}: {outcome:?}");
            ensure!(rows(&client, "SELECT mark FROM t").await? == json!([[7]]), "round {round}");
            failed += 1;
        } else {
            making.await??;
        }
        client.ddl("DROP TABLE t").await?;
        ensure!(rows(&client, "SHOW TABLES").await? == json!([]), "round {round}: a table was left behind");
    }
    ensure!(failed > 0, "the copy was always faster");
    Ok(())
}
