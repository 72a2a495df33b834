//! `raftduck finalise`: raises the cluster's level to the newest that all stores support.

use std::time::Duration;

use raftduck_model::meta::{LEVEL, Meta};
use raftduck_wire::admin::{AdminClient, Order};
use tokio::time::{Instant, sleep};

use crate::cli::admin::AdminOptions;

/// How long stores may take to register their next level after the cluster's level was raised.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two checks of the registered levels.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) async fn run(options: AdminOptions) -> anyhow::Result<()> {
    let client = super::client(&options)?;
    let mut meta = wait_until_registered(&client, &options.worker, 0).await?;
    anyhow::ensure!(meta.cluster.is_some(), "no cluster yet: run raftduck bootstrap");
    if meta.stores.values().all(|store| store.level <= meta.level) {
        print_line!("nothing to do: the cluster is at level {}, the newest that its stores know", meta.level);
        return Ok(());
    }
    // A store registers only the level after the cluster's, so the levels are passed one by one.
    let mut level = meta.level;
    while meta.stores.values().any(|store| store.level > level) {
        level += 1;
        client.order(&options.worker, &Order::Finalise(level)).await?;
        if level >= LEVEL {
            break;
        }
        meta = wait_until_registered(&client, &options.worker, level).await?;
    }
    print_line!("the cluster is at level {level}: older releases are refused from now on");
    Ok(())
}

/// Waits until every store has registered a higher level than the cluster's, or until the time is up. Returns the
/// cluster's state. The cluster is at least at the level `reached`, which this worker may not know yet.
async fn wait_until_registered(client: &AdminClient, worker: &str, reached: u32) -> anyhow::Result<Meta> {
    let deadline = Instant::now() + REGISTRATION_TIMEOUT;
    loop {
        let meta = client.cluster(worker).await?;
        if meta.stores.values().all(|store| store.level > meta.level.max(reached)) || Instant::now() >= deadline {
            return Ok(meta);
        }
        sleep(POLL_INTERVAL).await;
    }
}
