//! Calls the leaders of partitions about their ledgers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use raftduck_model::{PartitionId, StoreId};
use raftduck_txn::{Call, Reply};
use raftduck_wire::multiplex;
use raftduck_wire::proto::store::part_outcome::Outcome;
use raftduck_wire::proto::store::{AppendRequest, AppendResponse, RowsPart};
use raftduck_wire::rope::grpc::append_request;
use tokio::time::{Instant, sleep, timeout_at};

use crate::calls::append::append;
use crate::member::Member;

/// A frozen leader never answers, and its groups soon elect others.
const FIRST_ATTEMPT: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(25);

/// The replies to these calls, in their order. None for those that no leader has answered by `deadline`.
pub(super) async fn ask(member: &Member, calls: Vec<(PartitionId, Call)>, deadline: Instant) -> Vec<Option<Reply>> {
    ask_by_map(member, calls, None, deadline).await
}

/// The same, but a partition that has split since the map with so many `splits` does not answer.
pub(super) async fn ask_by_map(
    member: &Member,
    calls: Vec<(PartitionId, Call)>,
    splits: Option<u32>,
    deadline: Instant,
) -> Vec<Option<Reply>> {
    let (mut replies, mut hints, began) = (vec![None; calls.len()], BTreeMap::new(), Instant::now());
    for attempt in 0.. {
        let mut by_store: BTreeMap<StoreId, Vec<usize>> = BTreeMap::new();
        for (place, (partition, _)) in calls.iter().enumerate().filter(|(place, _)| replies[*place].is_none()) {
            if let Some(store) = hints.remove(&place).or_else(|| leader(member, *partition, attempt)) {
                by_store.entry(store).or_default().push(place);
            }
        }
        let until = deadline.min(Instant::now() + FIRST_ATTEMPT.max(began.elapsed()));
        let answers = by_store.iter().map(|(store, places)| {
            let parts = places
                .iter()
                .map(|place| RowsPart { splits, ..RowsPart::of_ledger(calls[*place].0, &calls[*place].1) })
                .collect();
            timeout_at(until, send(member, *store, parts, until))
        });
        for (places, answer) in by_store.values().zip(join_all(answers).await) {
            for (place, outcome) in places.iter().zip(answer.ok().flatten().unwrap_or_default().outcomes) {
                match outcome.outcome {
                    Some(Outcome::Written(written)) => replies[*place] = serde_json::from_slice(&written.reply).ok(),
                    Some(Outcome::NotLeader(other)) => hints.extend(other.leader_store.parse().map(|it| (*place, it))),
                    _ => {}
                }
            }
        }
        if replies.iter().all(Option::is_some) || Instant::now() + PAUSE >= deadline {
            break;
        }
        if hints.is_empty() || attempt > 0 {
            sleep(PAUSE).await;
        }
    }
    replies
}

/// The store that probably leads the partition, or else one that may know.
fn leader(member: &Member, partition: PartitionId, attempt: usize) -> Option<StoreId> {
    member.group(partition.group()).and_then(|local| local.leader_store()).or_else(|| {
        let meta = member.meta.borrow();
        let (replicas, _) = meta.group(partition.group())?;
        Some(replicas.get(attempt % replicas.len().max(1))?.store)
    })
}

fn send(
    member: &Member,
    store: StoreId,
    parts: Vec<RowsPart>,
    until: Instant,
) -> BoxFuture<'_, Option<AppendResponse>> {
    let timeout_ms = until.saturating_duration_since(Instant::now()).as_millis() as u32;
    let request = AppendRequest { parts, timeout_ms, admit_ms: 0 };
    Box::pin(async move {
        if store == member.store {
            return Some(Box::pin(append(member, request)).await);
        }
        let connection = member.directory.connection(store).ok()?;
        match connection.call(multiplex::Call::Append(request.clone())).await.ok()? {
            Some(multiplex::Answer::Append(response)) => Some(response),
            _ => Some(connection.client().append(append_request(request)).await.ok()?.into_inner()),
        }
    })
}
