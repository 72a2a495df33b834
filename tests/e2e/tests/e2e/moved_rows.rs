//! Old rows in a location of the resource.

use anyhow::{Result, ensure};
use raftduck_e2e::operator;
use raftduck_e2e::wait::until;
use raftduck_wire::http::SqlRequest;
use serde_json::json;

use crate::backups::{self, CLAIM};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a Kubernetes: tests/e2e/run"]
async fn rows_move_once_the_workers_have_the_location_on_testcluster() -> Result<()> {
    operator::install().await?;
    // The test cluster's volumes are bound to a node.
    let node = json!({"kubernetes.io/hostname": "node1"});
    let (workers, control) = (json!({"replicas": 1, "nodeSelector": node}), json!({"nodeSelector": node}));
    let small = json!({"workers": workers, "control": control, "replicationFactor": 1, "partitions": 2});
    let database = backups::create("e2e-moved", small, None).await?;
    let client = database.client().await?;
    client.ddl("CREATE TABLE events (n BIGINT, day DATE)").await?;
    let insert = "INSERT INTO events SELECT n, DATE '2020-01-01' + (n % 30)::INTEGER FROM range(5000) r(n)";
    client.insert_sql(&SqlRequest::new(insert), None).await?;
    client.ddl("ALTER TABLE events SET (move_after = '30 days', move_to = 'safe')").await?;
    let error = until("the table says why no row moves", async || {
        database.ask("SELECT max(error) FROM raftduck.moved_rows").await.ok()?.as_str().map(str::to_owned)
    })
    .await?;
    ensure!(error.contains("to all workers"), "{error}");

    database.edit(json!({"locations": [{"name": "safe", "claimName": CLAIM, "movedRows": true}]})).await?;
    until("all rows have moved", async || {
        database.ask("SELECT sum(rows)::INTEGER FROM raftduck.moved_rows").await.ok().filter(|rows| *rows == 5000)
    })
    .await?;
    database.wait_settled().await?;
    ensure!(database.ask("SELECT sum(n)::INTEGER FROM events").await? == 12_497_500, "the rows differ");
    database.delete_namespace().await
}
