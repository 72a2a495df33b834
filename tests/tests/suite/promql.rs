//! PromQL as a statement: its rights, its snapshot, its limits and its log. `tests/drivers` compares its values with
//! Prometheus', and `tests/scripts` has the table function.

use anyhow::{Context, Result};
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::launch::TOKEN;
use raftduck_tests::wait;
use raftduck_wire::client::{Client, direct};
use raftduck_wire::http::SqlRequest;
use serde_json::{Value, json};
use tokio_postgres::NoTls;
use tokio_postgres::types::Type;

const SAMPLES: &str =
    "CREATE TABLE metric_samples (name VARCHAR, labels VARCHAR, ts TIMESTAMP, value DOUBLE) PARTITIONED BY (labels)";
const TIME: &str = "2026-01-01T00:00:00Z";

async fn start(workers: u16) -> Result<(Cluster, Client)> {
    Cluster::start_with(ClusterConfig { workers, partitions: 8, ..ClusterConfig::default() }).await?.with_client()
}

async fn rows(client: &Client, sql: &str) -> Result<Value> {
    Ok(client.statement::<Value>(&SqlRequest::new(sql), None).await?["rows"].clone())
}

/// Creates a user without rights, and returns their token.
async fn user(admin: &Client, name: &str) -> Result<String> {
    rows(admin, &format!("CREATE USER {name}")).await?;
    let created = rows(admin, &format!("CREATE TOKEN dashboards FOR {name}")).await?;
    created[0][0].as_str().map(str::to_owned).context("there is no token")
}

/// The body of a response of Prometheus' API.
async fn get(cluster: &Cluster, token: &str, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
    let request = direct().build()?.get(format!("{}/api/v1/{path}", cluster.url()));
    Ok(request.bearer_auth(token).query(parameters).send().await?.json().await?)
}

/// The value of a query's first series, or the type of its error.
async fn value(cluster: &Cluster, token: &str, query: &str) -> Result<Value> {
    let body = get(cluster, token, "query", &[("query", query), ("time", TIME)]).await?;
    Ok(body.get("errorType").unwrap_or(&body["data"]["result"][0]["value"][1]).clone())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn grants_and_policies_hold_in_queries_and_in_views() -> Result<()> {
    let (cluster, admin) = start(1).await?;
    let token = user(&admin, "ann").await?;
    let (ann, call) = (admin.with_token(Some(token.clone())), format!("SELECT value FROM promql('sum(up)', '{TIME}')"));
    for sql in [
        SAMPLES,
        r#"INSERT INTO metric_samples VALUES ('up', '{"team":"ann"}', '2026-01-01', 1), ('up', '{"team":"bob"}', '2026-01-01', 2)"#,
        &format!("CREATE VIEW owners AS {call}"),
        &format!("CREATE VIEW invokers WITH (security_invoker = true) AS {call}"),
        &format!("CREATE MATERIALIZED VIEW stored AS {call}"),
        "GRANT SELECT ON owners, invokers, stored TO ann",
        // It must not take the place of DuckDB's function in the queries for samples.
        "CREATE MACRO list(x) AS [NULL]",
    ] {
        rows(&admin, sql).await?;
    }
    assert_eq!(value(&cluster, &token, "sum(up)").await?, "forbidden");
    assert_eq!(get(&cluster, &token, "labels", &[]).await?["errorType"], "forbidden");
    for sql in [call.as_str(), "FROM invokers"] {
        let refusal = rows(&ann, sql).await.err().context("a user without a grant has read samples")?;
        assert!(refusal.to_string().contains("permission denied"), "{refusal}");
    }
    assert_eq!(rows(&ann, "FROM owners, stored").await?[0], json!([3.0, 3.0]));

    for sql in [
        "GRANT SELECT ON metric_samples TO ann",
        "ALTER TABLE metric_samples ENABLE ROW LEVEL SECURITY",
        "CREATE POLICY team ON metric_samples USING ((labels->>'team') = current_user)",
    ] {
        rows(&admin, sql).await?;
    }
    assert_eq!(value(&cluster, &token, "sum(up)").await?, "1");
    assert_eq!(value(&cluster, TOKEN, "sum(up)").await?, "3");
    assert_eq!(get(&cluster, &token, "label/team/values", &[]).await?["data"], json!(["ann"]));
    for (sql, expected) in [(call.as_str(), 1.0), ("FROM invokers", 1.0), ("FROM stored", 1.0), ("FROM owners", 3.0)] {
        assert_eq!(rows(&ann, sql).await?, json!([[expected]]), "{sql}");
    }

    let log =
        "SELECT kind, sql, outcome FROM raftduck.query_log WHERE token = 'ann' AND kind = 'PROMQL' ORDER BY began";
    let expected = json!([
        ["PROMQL", "sum(up)", "forbidden"],
        ["PROMQL", "label_names()", "forbidden"],
        ["PROMQL", "sum(up)", "ok"],
        ["PROMQL", "label_values(team)", "ok"],
    ]);
    assert_eq!(rows(&admin, log).await?, expected);
    let generated = "SELECT count(*) FROM raftduck.query_log WHERE token = 'ann' AND contains(sql, 'metric_samples')";
    assert_eq!(rows(&admin, generated).await?, json!([[0]]));
    Ok(())
}

/// Of five workers, none has all partitions.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn all_selectors_and_tables_are_read_in_one_snapshot() -> Result<()> {
    let (cluster, admin) = start(5).await?;
    rows(&admin, SAMPLES).await?;
    let add = |round: u32| {
        format!(
            r#"INSERT INTO metric_samples SELECT name, '{{"n":"{round}-' || n || '"}}', '2026-01-01', 1
               FROM (VALUES ('a'), ('b')) names(name), range(8) numbers(n)"#
        )
    };
    rows(&admin, &add(0)).await?;
    let write = async {
        for round in 1..30 {
            rows(&admin, &add(round)).await?;
        }
        anyhow::Ok(())
    };
    let read = async {
        let joined =
            format!("SELECT 2 * value = (SELECT count(*) FROM metric_samples) FROM promql('sum(a)', '{TIME}')");
        for _ in 0..15 {
            assert_eq!(value(&cluster, TOKEN, "sum(a) - sum(b)").await?, "0");
            assert_eq!(rows(&admin, &joined).await?, json!([[true]]));
        }
        anyhow::Ok(())
    };
    tokio::try_join!(write, read)?;

    let url = format!("postgres://anyone:{TOKEN}@{}/raftduck", cluster.postgres_address(0));
    let (postgres, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    let ranged = postgres.prepare("SELECT value FROM promql($1, $2, $3, $4)").await?;
    assert_eq!(ranged.params()[1..], [Type::TIMESTAMPTZ, Type::TIMESTAMPTZ, Type::INTERVAL]);
    let prepared = postgres.prepare(&format!("SELECT value FROM promql($1, '{TIME}') WHERE value > $2")).await?;
    let sum = async || anyhow::Ok(postgres.query_one(&prepared, &[&"sum(a)", &0_f64]).await?.try_get::<_, f64>(0)?);
    postgres.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
    assert_eq!(sum().await?, 240.0);
    rows(&admin, &add(30)).await?;
    assert_eq!(sum().await?, 240.0);
    postgres.batch_execute("INSERT INTO metric_samples VALUES ('a', '{}', '2026-01-01', 1)").await?;
    assert_eq!(sum().await?, 241.0);
    postgres.batch_execute("ROLLBACK").await?;
    assert_eq!(sum().await?, 248.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_query_ends_when_it_is_cancelled_dropped_or_late() -> Result<()> {
    let (cluster, admin) = start(1).await?;
    let endless = "CREATE VIEW metric_samples AS SELECT 'up' AS name, '{}' AS labels, TIMESTAMP '2026-01-01' AS ts, \
                   n::DOUBLE AS value FROM range(1000000000000000) r(n)";
    rows(&admin, endless).await?;
    let listed = async || {
        let find = async || admin.queries().await.ok()?.queries.into_iter().find(|query| query.sql == "sum(up)");
        wait::until("the query is listed", TIMEOUT, find).await
    };
    let ended = async || {
        let is_idle = async || admin.queries().await.ok()?.queries.is_empty().then_some(());
        wait::until("the query has ended", TIMEOUT, is_idle).await
    };
    let cancel = async { anyhow::Ok(admin.cancel(&listed().await?.id).await?) };
    assert_eq!(tokio::try_join!(value(&cluster, TOKEN, "sum(up)"), cancel)?.0, "canceled");
    ended().await?;

    let patient = [("query", "sum(up)"), ("time", TIME), ("timeout", "1h")];
    tokio::select! {
        answered = get(&cluster, TOKEN, "query", &patient) => anyhow::bail!("an endless query has ended: {answered:?}"),
        found = listed() => drop(found?),
    }
    ended().await?;

    let late = get(&cluster, TOKEN, "query", &[("query", "sum(up)"), ("time", TIME), ("timeout", "200ms")]).await?;
    assert_eq!(late["errorType"], "timeout");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn samples_that_exceed_a_quota_are_read_in_slices() -> Result<()> {
    let (cluster, admin) = start(1).await?;
    let token = user(&admin, "ann").await?;
    for sql in [SAMPLES, "GRANT SELECT ON metric_samples TO ann", "ALTER ROLE ann SET max_memory = '64MiB'"] {
        rows(&admin, sql).await?;
    }
    // On a busy machine, one statement for all rows would time out.
    for first in [0, 1000, 2000] {
        let fill = format!(
            r#"INSERT INTO metric_samples SELECT 'x', '{{"n":"' || n || '"}}', TIMESTAMP '2026-01-01' - to_seconds(age), 1
               FROM range(1000) numbers(n), range({first}, {first} + 1000) ages(age)"#
        );
        rows(&admin, &fill).await?;
    }
    assert_eq!(value(&cluster, &token, "sum(sum_over_time(x[1h]))").await?, "3000000");
    let parameters =
        [("query", "last_over_time(x[1d])"), ("start", "1767225600"), ("end", "1767235600"), ("step", "1")];
    let refused = get(&cluster, &token, "query_range", &parameters).await?;
    assert_eq!(refused["errorType"], "execution");
    Ok(())
}
