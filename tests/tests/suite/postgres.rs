//! PostgreSQL's protocol, through a driver and message by message.

mod activity;
mod cancel;
mod ddl;
mod explain;
mod idle;
mod isolation;
mod locks;
mod messages;
mod sessions;
mod splits;
mod transactions;

use std::pin::pin;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use bytes::Bytes;
use futures::{SinkExt, TryStreamExt};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::launch::{self, TOKEN};
use raftduck_tests::network::loopback;
use raftduck_tests::process::Process;
use raftduck_tests::{port, wait};
use tokio_postgres::error::{DbError, ErrorPosition};
use tokio_postgres::{Client, Error, NoTls, SimpleQueryMessage};

/// More rows than any machine produces before a test ends.
const ENDLESS: &str = "range(1000000000000000) r(n)";

async fn start() -> Result<Cluster> {
    Cluster::start_with(ClusterConfig { workers: 1, partitions: 2, ..ClusterConfig::default() }).await
}

async fn connect(cluster: &Cluster) -> Result<Client, Error> {
    log_in(&cluster.postgres_address(0), TOKEN).await
}

async fn log_in(address: &str, password: &str) -> Result<Client, Error> {
    let url = format!("postgres://anyone:{password}@{address}/raftduck");
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// The rows of a simple query, with `|` between values.
async fn lines(client: &Client, sql: &str) -> Result<Vec<String>> {
    let rows = client.simple_query(sql).await?.into_iter().filter_map(|message| {
        let SimpleQueryMessage::Row(row) = message else { return None };
        Some((0..row.len()).map(|column| row.get(column).unwrap_or("NULL")).collect::<Vec<_>>().join("|"))
    });
    Ok(rows.collect())
}

fn refusal<T>(outcome: Result<T, Error>) -> Result<DbError> {
    let error = outcome.err().context("the server has accepted it")?;
    error.as_db_error().cloned().context(error)
}

fn sqlstate<T>(outcome: Result<T, Error>) -> Result<String> {
    Ok(refusal(outcome)?.code().code().to_owned())
}

async fn copy_in(client: &Client, sql: &str, data: impl Into<Bytes>) -> Result<u64, Error> {
    let mut sink = pin!(client.copy_in::<_, Bytes>(sql).await?);
    sink.send(data.into()).await?;
    sink.finish().await
}

async fn copy_out(client: &Client, sql: &str) -> Result<Vec<u8>> {
    Ok(client.copy_out(sql).await?.try_collect::<Vec<_>>().await?.concat())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_token_is_the_password_until_it_is_removed() -> Result<()> {
    let cluster = start().await?;
    let tokens = cluster.folder().join("tokens");
    std::fs::write(&tokens, "reader read\nwriter write\nlimited write tables=own read=t\n")?;
    let base = port::free_block(2)?;
    let (http, address) = (loopback(base), loopback(base + 1));
    let mut line = launch::control(Role::Control(1), &http, cluster.worker_addresses(), "512MiB", cluster.folder())?;
    line.environment.retain(|(name, _)| name != "RAFTDUCK_TOKEN");
    line.arguments
        .extend(["--token-file", &tokens.to_string_lossy(), "--postgres-listen", &address].map(str::to_owned));
    let _gateway = Process::start(line, cluster.folder())?;

    let refused = wait::until("the gateway knows the users", TIMEOUT, async || {
        sqlstate(log_in(&address, "wrong").await).ok().filter(|code| code != "57P03")
    });
    assert_eq!(refused.await?, "28P01");
    connect(&cluster).await?.batch_execute("CREATE TABLE t (n INTEGER)").await?;
    let (reader, writer) = (log_in(&address, "reader").await?, log_in(&address, "writer").await?);
    assert_eq!(sqlstate(reader.batch_execute("INSERT INTO t VALUES (1)").await)?, "42501");
    assert_eq!(sqlstate(reader.batch_execute("COPY t FROM STDIN").await)?, "42501");
    assert_eq!(copy_in(&writer, "COPY t FROM STDIN", "2\n").await?, 1);
    assert_eq!(lines(&reader, "FROM t").await?, ["2"]);

    connect(&cluster).await?.batch_execute("CREATE TABLE own (a INTEGER); CREATE TABLE secret (b INTEGER)").await?;
    let limited = log_in(&address, "limited").await?;
    let listed = "SELECT relname, has_table_privilege(oid, 'insert') FROM pg_class WHERE relkind = 'r' ORDER BY 1";
    assert_eq!(lines(&limited, listed).await?, ["own|t", "t|f"]);
    let sized = "SELECT relname FROM pg_stat_user_tables WHERE pg_table_size(relid) >= 0 ORDER BY 1";
    assert_eq!(lines(&limited, sized).await?, ["own", "t"]);
    assert_eq!(sqlstate(limited.batch_execute("SELECT 'secret'::regclass").await)?, "42P01");

    std::fs::write(&tokens, "writer write\n")?;
    wait::until("the reader is disconnected", TIMEOUT, async || reader.is_closed().then_some(())).await?;
    assert_eq!(sqlstate(log_in(&address, "reader").await)?, "28P01");
    assert_eq!(lines(&writer, "FROM t").await?, ["2"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn parameters_and_results_have_their_types() -> Result<()> {
    let cluster = start().await?;
    let client = connect(&cluster).await?;
    client.batch_execute("CREATE TABLE t (n BIGINT, x DOUBLE, b BLOB, ts TIMESTAMP, tags VARCHAR[])").await?;
    let time = SystemTime::UNIX_EPOCH + Duration::from_micros(1_500_000);
    let sent = (i64::MIN, 0.1_f64, &b"\0\\'"[..], time, vec![Some("a \"b\\"), Some("NULL"), None]);
    let insert = "INSERT INTO t VALUES ($1, $2, $3, $4, $5)";
    assert_eq!(client.execute(insert, &[&sent.0, &sent.1, &sent.2, &sent.3, &sent.4]).await?, 1);

    let select = client.prepare("SELECT * FROM t WHERE ts = $1").await?;
    let row = client.query_one(&select, &[&time]).await?;
    assert_eq!(sent, (row.get(0), row.get(1), row.get(2), row.get(3), row.get(4)));
    let text = r#"-9223372036854775808|0.1|\x005c27|1970-01-01 00:00:01.5|{"a \"b\\","NULL",NULL}"#;
    assert_eq!(lines(&client, "FROM t").await?, [text]);
    let zoned = "SET TIME ZONE 'Asia/Kolkata'; SELECT TIMESTAMPTZ '2026-01-01 00:00:00+00', {'a': [1]}";
    assert_eq!(lines(&client, zoned).await?, [r#"2026-01-01 05:30:00+05:30|{"a":[1]}"#]);

    client.batch_execute("ALTER TABLE t ADD COLUMN more INTEGER").await?;
    assert_eq!(refusal(client.query(&select, &[&time]).await)?.message(), "cached plan must not change result type");
    client.batch_execute("ALTER TABLE t ADD COLUMN last INTEGER").await?;
    let all = client.prepare("SELECT * FROM t").await?;
    let update = client.prepare("UPDATE t SET x = 2 RETURNING *").await?;
    client.batch_execute("ALTER TABLE t DROP more; ALTER TABLE t ADD more INTEGER").await?;
    assert_eq!(sqlstate(client.query(&all, &[]).await)?, "0A000", "the same types in other columns");
    assert_eq!(sqlstate(client.query(&update, &[]).await)?, "0A000");
    assert_eq!(lines(&client, "SELECT x FROM t").await?, ["0.1"], "drivers run it again after that error");
    client.batch_execute("CREATE SCHEMA s; CREATE VIEW s.v AS SELECT 1 AS a").await?;
    client.batch_execute(r#"CREATE VIEW v AS SELECT 2 AS "NULLABLE""#).await?;
    let view = client.prepare("SELECT * FROM v WHERE $1::boolean").await?;
    client.batch_execute("SET search_path = s").await?;
    assert_eq!(sqlstate(client.query(&view, &[&true]).await)?, "0A000", "other columns in the same catalog");
    client.batch_execute("RESET search_path").await?;
    let pivot = client.query_one("PIVOT (SELECT 1 AS k, 2 AS n) ON k IN ($1) USING max(n)", &[&"1"]).await?;
    assert_eq!(pivot.get::<_, i32>(0), 2, "a parameter may name a column");
    let error = refusal(client.batch_execute("SELECT 'é'; SELECT nope FROM t").await)?;
    assert_eq!((error.code().code(), error.position()), ("42703", Some(&ErrorPosition::Original(20))));

    assert_eq!(lines(&client, "PREPARE p (int) AS SELECT $1 * 2; EXECUTE p (1 + 2)").await?, ["6"]);
    assert_eq!(lines(&client, "PREPARE q AS SELECT ? - ?; EXECUTE q (5, 3)").await?, ["2"]);
    client.batch_execute("DISCARD ALL").await?;
    assert_eq!(sqlstate(client.batch_execute("EXECUTE p (1)").await)?, "26000");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn copy_keeps_every_value_in_every_format() -> Result<()> {
    let cluster = start().await?;
    let client = connect(&cluster).await?;
    let columns = "(n INTEGER, ok BOOLEAN, x REAL, d DECIMAL(9,3), s VARCHAR, b BLOB, day DATE, t TIME, ts TIMESTAMP, \
                   span INTERVAL, id UUID, list BLOB[], nested STRUCT(a VARCHAR[]))";
    let values = r#"1|t|1.5e-07|-0.050|a,"b"\n\\|\\x00ff|0044-03-15 BC|23:59:59.5|infinity|-1 mons +2 days -00:00:01|"#;
    let more = r#"00000000-0000-0000-0000-000000000001|{"\\\\x61",NULL}|{"a":["é"]}"#;
    let rows = format!("{values}{more}\n2{}\n", r"|\N".repeat(12)).replace('|', "\t");
    client.batch_execute(&format!("CREATE TABLE source {columns}")).await?;
    assert_eq!(copy_in(&client, "COPY source FROM STDIN", rows.clone()).await?, 2);
    for format in ["text", "csv", "binary"] {
        client.batch_execute(&format!("CREATE TABLE by_{format} {columns}")).await?;
        let data = copy_out(&client, &format!("COPY source TO STDOUT (FORMAT {format})")).await?;
        copy_in(&client, &format!("COPY by_{format} FROM STDIN (FORMAT {format})"), data).await?;
        let copied = copy_out(&client, &format!("COPY (FROM by_{format} ORDER BY n) TO STDOUT")).await?;
        assert_eq!(String::from_utf8(copied)?, rows, "{format}");
    }

    client.batch_execute("CREATE TABLE t (n INTEGER, s VARCHAR, one INTEGER DEFAULT 1)").await?;
    for bad in ["1\nx\n", "1\n3000000000\n", "1\n2\t3\n"] {
        let error = refusal(copy_in(&client, "COPY t (n) FROM STDIN", bad).await)?;
        assert!(error.where_().is_some_and(|place| place.contains("line 2")), "{error:?}");
    }
    let several_batches: String = (0..10_000).map(|n| format!("{n:01000},{n}\n")).collect();
    assert_eq!(copy_in(&client, "COPY t (s, n) FROM STDIN CSV", several_batches).await?, 10_000);
    assert_eq!(lines(&client, "SELECT sum(one), sum(n), bool_and(s::INT = n) FROM t").await?, ["10000|49995000|t"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn endless_queries_are_read_in_parts_and_cancelled() -> Result<()> {
    let cluster = start().await?;
    let mut client = connect(&cluster).await?;
    let transaction = client.transaction().await?;
    let portal = transaction.bind(&format!("FROM {ENDLESS}"), &[]).await?;
    for first in [0_i64, 3_000] {
        let rows = transaction.query_portal(&portal, 3_000).await?;
        assert!(rows.iter().map(|row| row.get::<_, i64>(0)).eq(first..first + 3_000));
    }
    transaction.commit().await?;

    let script = format!("BEGIN; DECLARE c CURSOR FOR FROM {ENDLESS}; FETCH 2 c; MOVE 5000 IN c; SELECT 'x'; FETCH c");
    assert_eq!(lines(&client, &script).await?, ["0", "1", "x", "5002"]);
    assert_eq!(sqlstate(client.batch_execute("FETCH PRIOR c").await)?, "55000");
    assert_eq!(sqlstate(client.batch_execute("FETCH c").await)?, "25P02");
    assert_eq!(sqlstate(client.batch_execute("ROLLBACK; FETCH c").await)?, "34000");

    // More cursors than queries may run at once.
    for number in 0..40 {
        client.batch_execute(&format!("DECLARE c{number} CURSOR WITH HOLD FOR FROM range(2)")).await?;
    }
    assert_eq!(lines(&client, "FETCH ALL c0; CLOSE ALL").await?, ["0", "1"]);

    let rows = client.simple_query_raw(&format!("FROM {ENDLESS}")).await?;
    let mut rows = pin!(rows);
    rows.try_next().await?;
    client.cancel_token().cancel_query(NoTls).await?;
    let error = refusal(rows.try_for_each(async |_| Ok(())).await)?;
    assert_eq!((error.code().code(), error.message()), ("57014", "canceling statement due to user request"));
    assert_eq!(lines(&client, "SELECT 1").await?, ["1"]);
    Ok(())
}
