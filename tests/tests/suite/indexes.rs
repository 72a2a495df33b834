//! Indexes with the default settings. The model of sessions tests them on small tables, where they are forced.

use anyhow::{Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::content::rows;
use raftduck_tests::wait;
use raftduck_wire::http::{SqlRequest, media};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn an_index_serves_a_table_whose_partitions_have_one_filter_each() -> Result<()> {
    let config = ClusterConfig { partitions: 6, ..ClusterConfig::default() };
    let (_cluster, client) = Cluster::start_with(config).await?.with_client()?;
    client.ddl("CREATE TABLE t (id BIGINT, k BIGINT) PARTITIONED BY (id)").await?;
    let insert = SqlRequest::new("INSERT INTO t SELECT i, i * 7919 % 1000003 FROM range(300000) AS r(i)");
    client.bytes(&insert, media::JSON).await?;
    client.ddl("CREATE INDEX ON t (k)").await?;
    let lookup = "SELECT id::INTEGER FROM t WHERE k = 7919";
    let is_used = |plan: &String| plan.contains("index on t (k): skipped");
    let explain = format!("EXPLAIN ANALYZE {lookup}");
    let plan = async || rows(&client, &explain).await.ok().map(|plan| plan.to_string()).filter(is_used);
    wait::until("the index", TIMEOUT, plan).await?;
    let found = rows(&client, lookup).await?;
    ensure!(found == json!([[1]]), "{found}");
    Ok(())
}
