//! `raftduck.table_sizes`, and the column `estimated_size`.

use anyhow::{Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::wait;
use raftduck_wire::http::{SqlRequest, media};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn sizes_follow_writes_at_once_and_show_only_what_the_caller_may_read() -> Result<()> {
    let config = ClusterConfig { partitions: 2, ..ClusterConfig::default() };
    let (mut cluster, admin) = Cluster::start_with(config).await?.with_client()?;
    for sql in [
        "CREATE TABLE loaded (id BIGINT, kind BIGINT) PARTITIONED BY (id)",
        "CREATE TABLE unused (id BIGINT)",
        "CREATE TABLE write_only (id BIGINT)",
        "INSERT INTO loaded SELECT i, i % 5 FROM range(1000) AS r(i)",
        "DELETE FROM loaded WHERE id < 100",
        "CREATE MATERIALIZED VIEW kinds WITH (refresh = 'manual') AS SELECT DISTINCT kind FROM loaded",
        "CREATE USER ann",
        "GRANT SELECT ON loaded TO ann",
        "GRANT INSERT ON write_only TO ann",
    ] {
        admin.bytes(&SqlRequest::new(sql), media::JSON).await?;
    }
    let sizes = "SELECT table_name, rows, table_bytes > 0, history_bytes > 0 FROM raftduck.table_sizes ORDER BY 1";
    let expected = json!([
        ["kinds", 5, true, false],
        ["loaded", 900, true, true],
        ["unused", 0, false, false],
        ["write_only", 0, false, false],
    ]);
    let found = rows(&admin, sizes).await?;
    ensure!(found == expected, "{found}");
    let sums =
        "SELECT total_bytes = table_bytes + history_bytes + index_bytes, round(all_replicas_bytes / total_bytes) = 3
                FROM raftduck.table_sizes WHERE table_name = 'loaded'";
    let found = rows(&admin, sums).await?;
    ensure!(found == json!([[true, true]]), "{found}");

    let token = rows(&admin, "CREATE TOKEN laptop FOR ann").await?;
    let ann = admin.with_token(token[0][0].as_str().map(str::to_owned));
    let counts = "SELECT table_name, estimated_size FROM duckdb_tables() ORDER BY 1";
    for sql in [counts, "SELECT table_name, rows FROM raftduck.table_sizes ORDER BY 1"] {
        let found = rows(&ann, sql).await?;
        ensure!(found == json!([["loaded", 900], ["write_only", null]]), "{sql}: {found}");
    }

    cluster.process(Role::Worker(2))?.kill()?;
    let is_known = async || rows(&admin, sizes).await.ok().filter(|found| *found == expected);
    wait::until("the sizes from two workers", TIMEOUT, is_known).await?;
    Ok(())
}
