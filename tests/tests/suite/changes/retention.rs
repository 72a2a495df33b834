//! Old rows leave a table that is being compacted: by a DELETE of many, and by its retention.

use anyhow::{Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::{check, wait};
use raftduck_wire::http::SqlRequest;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn old_rows_are_deleted_once_and_alike_on_all_replicas() -> Result<()> {
    let config = ClusterConfig { partitions: 1, worker_flags: &["--compaction=eager"], ..ClusterConfig::default() };
    let (mut cluster, client) = Cluster::start_with(config).await?.with_client()?;
    client.ddl("CREATE TABLE t (k BIGINT, n BIGINT) WITH (sort_key = 'n')").await?;
    for from in (0..200_000).step_by(20_000) {
        let insert = format!("INSERT INTO t SELECT range, range % 100 FROM range({from}, {from} + 20000)");
        client.insert_sql(&SqlRequest::new(insert), None).await?;
    }
    // Whole entries match, on both sides of one in which the condition is NULL for a row.
    let delete = SqlRequest::new("DELETE FROM t WHERE nullif(k, 70007) < 190000");
    for is_retry in [false, true] {
        let answer = client.insert_sql(&delete, Some("old")).await?;
        ensure!((answer.rows, answer.duplicate) == (189_999, is_retry), "{answer:?}");
    }
    cluster.kill_all()?;
    cluster.restart().await?;
    ensure!(rows(&client, "SELECT count(*)::INTEGER, min(k)::INTEGER FROM t").await? == json!([[10_001, 70_007]]));
    check::replicas_are_equal(&cluster, "t").await?;

    // The same for a NULL in the column itself.
    client.ddl("CREATE TABLE u (k BIGINT)").await?;
    for from in (0..100_000).step_by(20_000) {
        let insert = format!("INSERT INTO u SELECT nullif(range, 50005) FROM range({from}, {from} + 20000)");
        client.insert_sql(&SqlRequest::new(insert), None).await?;
    }
    ensure!(client.insert_sql(&SqlRequest::new("DELETE FROM u WHERE k < 99999"), None).await?.rows == 99_998);
    ensure!(rows(&client, "SELECT k::INTEGER FROM u ORDER BY k").await? == json!([[99_999], [null]]));

    for kind in ["DATE", "TIMESTAMP", "TIMESTAMPTZ", "TIMESTAMP_NS"] {
        client.ddl(&format!("CREATE OR REPLACE TABLE aged (days INTEGER, \"seen at\" {kind})")).await?;
        let insert =
            "INSERT INTO aged SELECT d, now()::TIMESTAMP - to_days(d) FROM unnest([9, 5, -9, NULL]) AS ages(d)";
        client.insert_sql(&SqlRequest::new(insert), None).await?;
        client.ddl("ALTER TABLE aged SET (retention = '1 week')").await?;
        let kept = async || rows(&client, "SELECT days FROM aged ORDER BY 1").await.ok();
        wait::until(kind, TIMEOUT, async || kept().await.filter(|kept| *kept == json!([[-9], [5], [null]]))).await?;
    }
    Ok(())
}
