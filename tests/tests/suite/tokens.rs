//! Tokens that are limited to some tables, and revocation.

mod query_log;

use anyhow::{Context, Result};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::network::loopback;
use raftduck_tests::process::Process;
use raftduck_tests::{launch, port, wait};
use raftduck_wire::client::{Client, ClientConfig, Rows, RowsOptions};
use raftduck_wire::http::{SqlRequest, media};
use serde_json::{Value, json};

/// Starts another gateway, whose only token has these rights.
async fn gateway(cluster: &Cluster, rights: &str) -> Result<(Process, Client)> {
    let (tokens, address) = (cluster.folder().join("tokens"), loopback(port::free_block(1)?));
    std::fs::write(&tokens, format!("limited {rights}\n"))?;
    let mut line = launch::control(Role::Control(1), &address, cluster.worker_addresses(), "512MiB", cluster.folder())?;
    line.environment.retain(|(name, _)| name != "RAFTDUCK_TOKEN");
    line.arguments.extend(["--token-file", &tokens.to_string_lossy()].map(str::to_owned));
    let process = Process::start(line, cluster.folder())?;
    let config = ClientConfig { token: Some("limited".to_owned()), ..ClientConfig::default() };
    let client = Client::new(&format!("http://{address}"), config)?;
    wait::until("the gateway is ready", TIMEOUT, async || client.ready().await.then_some(())).await?;
    Ok((process, client))
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_token_is_revoked_although_another_line_has_a_typo() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 1, partitions: 2, ..ClusterConfig::default() }).await?;
    let (_gateway, leaver) = gateway(&cluster, "write\nann read").await?;
    let ann = leaver.with_token(Some("ann".to_owned()));
    assert_eq!(run(&leaver, "SELECT 1").await, Ok(json!([[1]])));
    std::fs::write(cluster.folder().join("tokens"), "ann read\nbob wrte\n")?;
    let error = wait::until("the typo is reported", TIMEOUT, async || {
        ann.cluster().await.ok()?.file_errors.into_values().find(|error| error.starts_with("line"))
    });
    assert_eq!(error.await?, "line 2: write `token role`, the role being read, write or admin");
    assert!(run(&leaver, "SELECT 1").await.is_err_and(|error| error.starts_with("unauthorized")));
    Ok(())
}

/// The rows of a statement, or its error.
async fn run(client: &Client, sql: &str) -> Result<Value, String> {
    let answer = client.statement::<Value>(&SqlRequest::new(sql), None).await;
    answer
        .map(|answer| answer["rows"].clone())
        .map_err(|error| format!("{}: {error}", error.code().unwrap_or_default()))
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_limited_token_sees_and_changes_only_its_own() -> Result<()> {
    let config = ClusterConfig { workers: 1, partitions: 2, ..ClusterConfig::default() };
    let (cluster, admin) = Cluster::start_with(config).await?.with_client()?;
    let (_gateway, shop) = gateway(&cluster, "admin name=shop tables=orders,mine.* read=prices,eu,eu_counts").await?;
    admin.ddl("CREATE SCHEMA mine; CREATE TABLE orders (a INTEGER); CREATE TABLE prices (a INTEGER)").await?;

    let probe = async || {
        let mut outcomes = Vec::new();
        for sql in [
            "FROM secret",
            "FROM other.secret",
            "FROM secret AT (TIMESTAMP => now())",
            "FROM changes('secret')",
            "SELECT nothing FROM secret",
            "DESCRIBE secret",
            "SHOW TABLES",
            "SHOW TABLES FROM other",
            "WITH secret AS (SELECT 1) FROM secret",
            "WITH secret AS (FROM secret) FROM secret",
            "INSERT INTO orders VALUES ((SELECT count(*) FROM secret))",
            "INSERT INTO secret VALUES ('eu', '2')",
            "DELETE FROM orders USING secret",
            "ALTER TABLE secret ADD COLUMN b INTEGER",
            "ALTER TABLE orders RENAME TO secret",
            "CREATE TABLE secret (a INTEGER)",
            "CREATE TEMP VIEW v AS FROM secret; FROM v",
            "DROP TABLE secret",
            "SELECT count(*) FROM information_schema.columns",
            "SELECT count(*) FROM duckdb_schemas()",
        ] {
            outcomes.push((sql, run(&shop, sql).await));
        }
        outcomes
    };
    let without = probe().await;
    admin
        .ddl("CREATE TABLE secret AS FROM (VALUES ('eu', '1'), ('us', 'hidden')) t(region, v); CREATE SCHEMA other")
        .await?;
    assert_eq!(probe().await, without);

    admin.ddl("CREATE VIEW eu AS SELECT v FROM secret WHERE md5(region) = md5('eu')").await?;
    assert_eq!(run(&shop, "FROM eu WHERE v::INTEGER > 0").await, Ok(json!([["1"]])));
    let counts = "SELECT v, count(*) FROM secret WHERE md5(region) = md5('eu') GROUP BY v";
    admin.ddl(&format!("CREATE MATERIALIZED VIEW eu_counts AS {counts}")).await?;
    assert_eq!(run(&shop, "FROM eu_counts WHERE v::INTEGER > 0").await, Ok(json!([["1", 1]])));
    let secret = admin.table("secret").await?.id;
    assert!(run(&admin, &format!("FROM raftduck_storage.\"rows of {secret}\"")).await.is_ok());
    assert!(run(&shop, &format!("FROM raftduck_storage.\"rows of {secret}\"")).await.is_err());
    let script =
        "CREATE TABLE mine.t AS SELECT 1 AS a; INSERT INTO orders FROM mine.t; UPDATE orders SET a = 2; FROM orders";
    assert_eq!(run(&shop, script).await, Ok(json!([[2]])));
    assert_eq!(run(&shop, "DELETE FROM orders RETURNING a").await, Ok(json!([[2]])));
    let changes = "SELECT count(*) FROM changes('orders', since => now() - INTERVAL 10 MINUTE)";
    assert_eq!(run(&shop, changes).await, Ok(json!([[4]])));
    for (table, code) in [("orders", None), ("secret", Some("no_such_table"))] {
        let first = shop.changes(table, Default::default())?.next().await;
        assert_eq!(first.as_ref().err().and_then(|error| error.code()), code);
    }
    assert!(run(&shop, "SELECT stats(v) FROM eu").await.is_err());
    assert!(run(&shop, "FROM raftduck.kv").await.is_err());
    for sql in [
        "INSERT INTO prices VALUES (1)",
        "DELETE FROM prices",
        "ALTER TABLE prices ADD COLUMN b INTEGER",
        "DROP VIEW eu",
        "REFRESH MATERIALIZED VIEW eu_counts",
        "CREATE MATERIALIZED VIEW mine.v AS SELECT 1",
        "CREATE VIEW mine.v AS SELECT 1",
        "EXPLAIN FROM eu",
    ] {
        assert!(run(&shop, sql).await.is_err_and(|error| error.starts_with("forbidden")), "{sql}");
    }
    let (rows, options) = (Rows { body: r#"[{"a": 1}]"#.into(), content_type: media::JSON }, RowsOptions::default());
    shop.insert("orders", &rows, &options).await?;
    assert_eq!(shop.insert("prices", &rows, &options).await.err().context("it was written")?.code(), Some("forbidden"));
    let names: Vec<_> = shop.tables().await?.tables.into_iter().map(|table| table.name).collect();
    assert_eq!(names, ["mine.t", "orders", "prices"]);

    // Reading the log sends a gateway's own entries first.
    assert_eq!(run(&shop, "SELECT DISTINCT token FROM raftduck.query_log").await, Ok(json!([["shop"]])));
    let uploads = "SELECT token, sql, outcome, row_count FROM raftduck.query_log WHERE kind = 'UPLOAD' ORDER BY sql";
    assert_eq!(
        run(&admin, uploads).await,
        Ok(json!([["shop", "orders", "ok", 1], ["shop", "prices", "forbidden", null]]))
    );
    Ok(())
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_limited_token_cannot_change_what_the_names_in_a_view_mean() -> Result<()> {
    let config = ClusterConfig { workers: 1, partitions: 2, ..ClusterConfig::default() };
    let (cluster, admin) = Cluster::start_with(config).await?.with_client()?;
    let (_gateway, team) = gateway(&cluster, "admin tables=team.*").await?;
    let script = "CREATE SCHEMA team; CREATE SCHEMA hr;
        CREATE TABLE hr.people AS FROM (VALUES ('eu', 'Ann'), ('us', 'Bob')) t(region, name);
        CREATE TABLE allowed AS SELECT 'eu' AS region;
        CREATE MACRO regions() AS TABLE FROM allowed;
        CREATE VIEW team.mine AS FROM hr.people SEMI JOIN allowed USING (region);
        CREATE VIEW team.called AS FROM hr.people SEMI JOIN regions() USING (region);
        CREATE VIEW team.eu AS SELECT name FROM hr.people WHERE region = 'eu';
        CREATE MATERIALIZED VIEW team.stored AS FROM hr.people SEMI JOIN allowed USING (region)";
    admin.ddl(script).await?;

    run(&team, "CREATE TABLE team.allowed AS SELECT 'us' AS region").await.map_err(anyhow::Error::msg)?;
    run(&team, "REFRESH MATERIALIZED VIEW team.stored").await.map_err(anyhow::Error::msg)?;
    for view in ["mine", "called", "stored"] {
        assert_eq!(run(&team, &format!("FROM team.{view}")).await, Ok(json!([["eu", "Ann"]])), "{view}");
    }
    assert!(run(&team, "FROM regions()").await.is_err());

    let forged = "SELECT name FROM (SELECT 'eu' AS region), team.eu";
    assert_eq!(run(&team, forged).await, Ok(json!([["Ann"]])));
    admin.ddl("ALTER TABLE hr.people RENAME COLUMN region TO area; DROP TABLE allowed").await?;
    assert!(run(&team, forged).await.is_err_and(|error| error.contains(r#""region" not found"#)));
    for sql in [forged, "FROM team.eu"] {
        assert!(run(&team, sql).await.is_err_and(|error| !error.contains("area")), "{sql} names a hidden column");
    }
    assert!(run(&team, "FROM team.mine").await.is_err_and(|error| error.starts_with("no_such_table")));
    Ok(())
}
