//! `raftduck resize`: sets the number of partitions or replicas, and follows the progress.

use std::time::Duration;

use futures::future::join_all;
use raftduck_model::ByteSize;
use raftduck_model::meta::{Meta, MetaCommand, PartitionTarget};
use raftduck_wire::admin::{AdminClient, Order};
use raftduck_wire::http::ResizeRequest;
use tokio::time::{Instant, sleep};

use crate::cli::admin::ResizeOptions;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the worker may be away, or take to learn of the change.
const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) async fn run(options: ResizeOptions) -> anyhow::Result<()> {
    let (client, worker, replication) = (super::client(&options.admin)?, &options.admin.worker, options.replication);
    let by_size = options.partition_size.map(|size| PartitionTarget::Auto { max_bytes: size.0 });
    let partitions = options.partitions.or(by_size);
    if (partitions, replication) == (None, None) {
        let meta = client.cluster(worker).await?;
        print_line!("{}", [vec![size(&meta)], progress(&client, &meta).await].concat().join("\n"));
        return Ok(());
    }
    client.order(worker, &Order::Resize(ResizeRequest { partitions, replication })).await?;
    if options.no_wait {
        print_line!("accepted: `raftduck status` shows the progress");
        return Ok(());
    }
    let is_wanted = |meta: &Meta| {
        let mut again = meta.clone();
        again.apply(MetaCommand::Resize { partitions, replication }).is_ok() && again.epoch == meta.epoch
    };
    let (mut shown, mut heard) = (Vec::new(), Instant::now());
    loop {
        match client.cluster(worker).await {
            Ok(meta) if is_wanted(&meta) => {
                let progress = progress(&client, &meta).await;
                if progress.is_empty() {
                    print_line!("{}", size(&meta));
                    // The cluster decides on these splits later, and nothing tells when it has found none.
                    if matches!(partitions, Some(PartitionTarget::Auto { .. })) {
                        print_line!("splits that are due follow in the background: `raftduck status` shows them");
                    }
                    return Ok(());
                }
                for line in progress.iter().filter(|line| !shown.contains(*line)) {
                    eprint_line!("{line}");
                }
                (shown, heard) = (progress, Instant::now());
            }
            _ if heard.elapsed() < PATIENCE => {}
            Ok(_) => {
                anyhow::bail!("another size has been set since: on Kubernetes, change the resource's spec instead")
            }
            Err(error) => return Err(anyhow::Error::from(error).context("the cluster goes on: see `raftduck status`")),
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn size(meta: &Meta) -> String {
    let growth = meta.growth.max_bytes.map(|most| format!(", which split by themselves beyond {}", ByteSize(most)));
    format!(
        "replication factor {}, {} partitions{}",
        meta.replication,
        meta.partitions.len(),
        growth.unwrap_or_default()
    )
}

async fn progress(client: &AdminClient, meta: &Meta) -> Vec<String> {
    let ask = meta.stores.values().map(async |store| {
        client.identity(&store.address).await.ok()?.lacks_room_to_split.then(|| store.address.clone())
    });
    meta.resize_progress(&Vec::from_iter(join_all(ask).await.into_iter().flatten()))
}
