//! Splits each partition of a cluster in two.

use std::time::Duration;

use anyhow::Context;
use raftduck_model::meta::PartitionTarget;
use raftduck_wire::admin::{AdminClient, Order};
use raftduck_wire::client::Client;
use raftduck_wire::http::{ClusterAnswer, ResizeRequest};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the splits have ended, which the caller has to bound. Returns the number of partitions before them.
pub(crate) async fn split(client: &Client, admin: &AdminClient) -> anyhow::Result<usize> {
    let ClusterAnswer { stores, partitions, .. } = client.cluster().await?;
    let (worker, before) = (&stores.first().context("no worker")?.address, partitions.len());
    let partitions = Some(PartitionTarget::Count(u32::try_from(2 * before)?));
    admin.order(worker, &Order::Resize(ResizeRequest { partitions, replication: None })).await?;
    loop {
        let ClusterAnswer { partitions, resizing, .. } = client.cluster().await?;
        if partitions.len() > before && resizing.is_empty() {
            return Ok(before);
        }
        sleep(POLL_INTERVAL).await;
    }
}
