//! `raftduck finalise`: raises the cluster's level once all stores support the next one.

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
    let meta = wait_until_registered(&client, &options.worker).await?;
    anyhow::ensure!(meta.cluster.is_some(), "no cluster yet: run raftduck bootstrap");
    if meta.stores.values().all(|store| store.level <= meta.level) {
        print_line!("nothing to do: the cluster is at level {}, the newest that its stores know", meta.level);
        return Ok(());
    }
    let level = meta.level + 1;
    client.order(&options.worker, &Order::Finalise(level)).await?;
    let more = if level < LEVEL { format!(". Repeat this up to level {LEVEL}") } else { String::new() };
    print_line!("the cluster is at level {level}: older releases are refused from now on{more}");
    Ok(())
}

/// Waits until every store has registered a higher level than the cluster's, or until the time is up. Returns the
/// cluster's state.
async fn wait_until_registered(client: &AdminClient, worker: &str) -> anyhow::Result<Meta> {
    let deadline = Instant::now() + REGISTRATION_TIMEOUT;
    loop {
        let meta = client.cluster(worker).await?;
        if meta.stores.values().all(|store| store.level > meta.level) || Instant::now() >= deadline {
            return Ok(meta);
        }
        sleep(POLL_INTERVAL).await;
    }
}
