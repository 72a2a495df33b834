//! Asks the partitions' leaders what they have in files.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use raftduck_cluster::control::Control;
use raftduck_model::{GroupId, PartitionId};
use raftduck_wire::proto::store::{TiersRequest, TiersResponse};
use tokio::time::{Instant, sleep, timeout_at};

const CONCURRENCY: usize = 8;
/// The time after which a partition is asked again, perhaps under another leader.
const PAUSE: Duration = Duration::from_millis(100);

/// The answers of all partitions to this request. Together they cover each hash exactly once.
pub async fn of_all(control: &Control, request: TiersRequest, deadline: Instant) -> Result<Vec<TiersResponse>, String> {
    let mut failure = "no leader has responded".to_owned();
    let attempts = async {
        loop {
            match attempt(control, request).await {
                Ok(answers) => return answers,
                Err(error) => failure = error,
            }
            sleep(PAUSE).await;
        }
    };
    let answers = timeout_at(deadline, attempts).await;
    answers.map_err(|_| failure)
}

async fn attempt(control: &Control, request: TiersRequest) -> Result<Vec<TiersResponse>, String> {
    let view = &control.view();
    let map = view.meta.partitioning().ok_or("there is no cluster yet")?;
    let ask = async |partition: PartitionId| {
        let leader = view.leader(GroupId(partition.0)).and_then(|leader| control.stores.client(leader.store));
        let mut leader = leader.ok_or_else(|| format!("partition {partition} has no leader"))?;
        let answer = leader.tiers(TiersRequest { partition: partition.0, ..request }).await;
        let answer = answer.map_err(|status| format!("partition {partition}: {}", status.message()))?.into_inner();
        // Its child would have slices that it no longer has.
        if answer.generation != map.generation(partition) {
            return Err(format!("partition {partition} is being split"));
        }
        Ok(answer)
    };
    let calls = view.meta.partitions.iter().chain(&view.meta.everywhere).map(|partition| ask(partition.id));
    stream::iter(Vec::from_iter(calls)).buffer_unordered(CONCURRENCY).try_collect().await
}
