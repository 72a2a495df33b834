//! Cancel requests that a load balancer sends to another gateway than their session.

use anyhow::Result;
use raftduck_tests::cluster::{Cluster, ClusterConfig, TIMEOUT};
use raftduck_tests::wait;
use raftduck_wire::client::Client;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_postgres::NoTls;

use super::{ENDLESS, connect, lines, sqlstate};

async fn until_running(gateway: &Client, count: usize) -> Result<()> {
    let has_them = async || (gateway.queries().await.ok()?.queries.len() == count).then_some(());
    wait::until("the number of running queries", TIMEOUT, has_them).await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn a_cancel_request_at_any_gateway_ends_the_query() -> Result<()> {
    let config = ClusterConfig { workers: 2, partitions: 2, controls: 2, ..ClusterConfig::default() };
    let cluster = Cluster::start_with(config).await?;
    let (client, http) = (connect(&cluster).await?, cluster.client_of(0, TIMEOUT)?);
    let sql = format!("SELECT sum(n) FROM {ENDLESS}");
    for gateway in [1, 0, 1] {
        until_running(&http, 0).await?;
        let cancel = async {
            until_running(&http, 1).await?;
            let stream = TcpStream::connect(cluster.postgres_address(gateway)).await?;
            anyhow::Ok(client.cancel_token().cancel_query_raw(stream, NoTls).await?)
        };
        let (outcome, cancelled) = tokio::join!(timeout(TIMEOUT, client.batch_execute(&sql)), cancel);
        cancelled?;
        assert_eq!(sqlstate(outcome?)?, "57014");
        assert_eq!(lines(&client, "SELECT 1").await?, ["1"]);
    }
    Ok(())
}
