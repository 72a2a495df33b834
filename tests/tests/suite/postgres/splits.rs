//! What sessions, tables and keys are like after their partitions have split.

use anyhow::Result;
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::{check, wait};
use raftduck_wire::client::KeyIs;
use raftduck_wire::http::{KeyWatchRequest, SqlRequest};

use super::connect;
use super::transactions::outcome;

async fn start(workers: u16) -> Result<Cluster> {
    Cluster::start_with(ClusterConfig { workers, partitions: 1, ..ClusterConfig::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn open_transactions_history_and_views_pass_through_splits() -> Result<()> {
    let mut cluster = start(3).await?;
    let (other, writer, reader) = (connect(&cluster).await?, connect(&cluster).await?, connect(&cluster).await?);
    for sql in [
        "CREATE TABLE t (id INTEGER PRIMARY KEY, n INTEGER)",
        "INSERT INTO t SELECT range, 1 FROM range(1000)",
        "CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n_rows, sum(n) AS n FROM t",
    ] {
        other.batch_execute(sql).await?;
    }
    let (sum, then) = ("SELECT concat(count(*), '/', sum(n)) FROM t", outcome(&other, "SELECT now()").await);
    reader.batch_execute(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {sum}")).await?;
    writer.batch_execute("BEGIN; UPDATE t SET n = 2 WHERE id < 100; SAVEPOINT s; DELETE FROM t WHERE id < 500").await?;

    assert!(cluster.resize(&["--partitions=4"]).await?.contains("replication factor 3, 4 partitions"));

    assert_eq!([outcome(&other, sum).await, outcome(&writer, sum).await], ["1000/1000", "500/500"]);
    writer.batch_execute("ROLLBACK TO s; INSERT INTO t SELECT range, 1 FROM range(1000, 1050); COMMIT").await?;
    assert_eq!([outcome(&other, sum).await, outcome(&reader, sum).await], ["1050/1150", "1000/1000"]);
    reader.batch_execute("UPDATE t SET n = 0 WHERE id >= 990; COMMIT").await?;
    assert_eq!(outcome(&other, &format!("{sum} AT (TIMESTAMP => '{then}')")).await, "1000/1000");
    for id in 0..8 {
        assert_eq!(outcome(&other, &format!("INSERT INTO t VALUES ({id}, 0)")).await, "23505");
    }
    other
        .batch_execute("INSERT INTO t SELECT range, 1 FROM range(1040, 1060) ON CONFLICT (id) DO UPDATE SET n = 3")
        .await?;
    for _ in 0..2 {
        assert_eq!(outcome(&other, "SELECT concat(n_rows, '/', n) FROM total").await, "1060/1170");
        other.batch_execute("REFRESH MATERIALIZED VIEW total").await?;
    }
    cluster.kill_all()?;
    cluster.restart_ended()?;
    cluster.wait_ready().await?;
    assert_eq!(outcome(&connect(&cluster).await?, sum).await, "1060/1170");
    check::replicas_are_equal(&cluster, "t").await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn stores_and_gateways_hash_every_type_of_key_alike() -> Result<()> {
    let cluster = start(1).await?;
    let session = connect(&cluster).await?;
    let time = "TIMESTAMP '2026-01-01' + INTERVAL (range) DAY";
    let keys = [
        ("TINYINT", "range - 20"),
        ("UBIGINT", "range"),
        ("HUGEINT", "range - 20"),
        ("BOOLEAN", "range % 2"),
        ("VARCHAR", "'a/' || range"),
        ("UUID", "md5(range::VARCHAR)"),
        ("DATE", time),
        ("TIMESTAMP", time),
        ("TIMESTAMPTZ", time),
        ("TIMESTAMP_NS", time),
    ];
    let insert = |(kind, value): (&str, &str)| {
        // The long values get padding rows.
        format!(
            "INSERT INTO of_{kind} SELECT DISTINCT ({value})::{kind}, repeat('x', 40000) FROM range(40) ON CONFLICT DO NOTHING"
        )
    };
    let mut counts = Vec::new();
    for key @ (kind, _) in keys {
        session.batch_execute(&format!("CREATE TABLE of_{kind} (k {kind} PRIMARY KEY, v VARCHAR)")).await?;
        counts.push(session.execute(&insert(key), &[]).await?);
    }
    cluster.resize(&["--partitions=2"]).await?;
    for ((kind, _), count) in keys.into_iter().zip(counts) {
        for offset in 0..count.min(8) {
            // A row that is not where the gateway looks for it would be inserted a second time.
            let row = format!("FROM of_{kind} ORDER BY k LIMIT 1 OFFSET {offset}");
            session
                .batch_execute(&format!("INSERT INTO of_{kind} {row} ON CONFLICT (k) DO UPDATE SET v = excluded.v"))
                .await?;
        }
        assert_eq!(
            session.execute(&format!("DELETE FROM of_{kind} WHERE length(v) = 40000"), &[]).await?,
            count,
            "{kind}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn keys_watches_and_retries_pass_through_splits() -> Result<()> {
    let (cluster, client) = start(1).await?.with_client()?;
    client.ddl("CREATE TABLE t (n INTEGER)").await?;
    let (insert, mut watches) = (SqlRequest::new("INSERT INTO t VALUES (1)"), Vec::new());
    for name in (0..12).map(|number| format!("k{number}/")) {
        client.insert_sql(&insert, Some(&name)).await?;
        client.put(&name, "old", KeyIs::Anything).await?;
        let mut watch = client.watch(KeyWatchRequest { prefix: Some(name.clone()), key: None, after: Some(0) });
        while watch.next().await?.changes.is_empty() {}
        watches.push((name, watch));
    }
    let before = client.keys("", "", 100).await?.keys;
    cluster.resize(&["--partitions=4"]).await?;
    assert_eq!(client.keys("", "", 100).await?.keys, before);
    for (name, mut watch) in watches {
        assert!(client.insert_sql(&insert, Some(&name)).await?.duplicate);
        client.put(&name, "new", KeyIs::Anything).await?;
        let changes =
            wait::until(&name, TIMEOUT, async || Some(watch.next().await.ok()?.changes).filter(|it| !it.is_empty()))
                .await?;
        assert_eq!(Vec::from_iter(changes.iter().map(|change| change.value.as_deref())), [Some("new")]);
    }
    let counts = "SELECT count(*) FROM t UNION ALL SELECT count(*) FROM raftduck.kv";
    assert_eq!(outcome(&connect(&cluster).await?, counts).await, "12 12");
    assert!(format!("{:?}", cluster.resize(&["--partitions=3"]).await).contains("do not merge"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn one_worker_becomes_three_and_the_copies_follow() -> Result<()> {
    let mut cluster = start(1).await?;
    let session = connect(&cluster).await?;
    for table in ["a", "b"] {
        session
            .batch_execute(&format!(
                "CREATE TABLE {table} (id INTEGER PRIMARY KEY); INSERT INTO {table} FROM range(500)"
            ))
            .await?;
    }
    assert!(format!("{:?}", cluster.resize(&["--replication=3"]).await).contains("there are 1"));
    assert!(cluster.resize(&["--partitions=auto"]).await?.contains("follow in the background"));
    (0..2).try_for_each(|_| cluster.add_worker().map(drop))?;
    let has_grown = async || (cluster.status().await.ok()?.partitions.len() == 8).then_some(());
    wait::until("each worker has two partitions or more", 3 * TIMEOUT, has_grown).await?;
    session
        .batch_execute("CREATE TABLE small (id INTEGER) WITH (replicated); INSERT INTO small FROM range(400)")
        .await?;
    for copies in [3, 1] {
        assert!(
            cluster
                .resize(&[&format!("--replication={copies}")])
                .await?
                .contains(&format!("factor {copies}, 8 partitions"))
        );
        assert_eq!(outcome(&session, "SELECT count(*) FROM a JOIN b USING (id) JOIN small USING (id)").await, "400");
    }
    Ok(())
}
