//! Sends the writes and calls of transactions: again if their answers are lost, and sometimes once more much later.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raftduck_model::{PartitionId, Stamp};
use raftduck_txn::{ABANDONED_AFTER, Call, Reply};
use raftduck_wire::proto::store::part_outcome::Outcome;
use raftduck_wire::proto::store::refused::Code;
use raftduck_wire::proto::store::{Refused, RowsPart, Written};
use tokio::time::{Instant, sleep};

use super::{Clients, PAUSE};
use crate::gateway::{Gateway, leader};

/// How long a part is sent again.
const RETRY_TIME: Duration = Duration::from_secs(2);
const LOST_ANSWER_PERCENT: u32 = 5;
const LATE_COPY_PERCENT: u32 = 15;
/// The longest delays of copies: into the next statement, past the commit, and until the home has forgotten that.
const DELAYS: [Duration; 3] =
    [Duration::from_millis(200), Duration::from_secs(1), ABANDONED_AFTER.saturating_add(Duration::from_secs(4))];

/// The parts that are sent once more, each with its time.
#[derive(Default)]
pub struct LateCopies(Mutex<Vec<(Instant, RowsPart)>>);

impl Clients {
    /// A leader's final answer. None if the outcome is unknown.
    pub(super) async fn deliver(&self, gateway: &Gateway, part: RowsPart) -> Option<Result<Written, Refused>> {
        if self.random.percent(LATE_COPY_PERCENT) {
            let delay = self.random.up_to(DELAYS[self.random.below(DELAYS.len())]);
            self.late_copies.0.lock().push((Instant::now() + delay, part.clone()));
        }
        let answer = self.send_to_leader(gateway, part.clone()).await?;
        tracing::debug!(target: "simulation", ?part, ?answer);
        answer.iter().for_each(|written| gateway.observe(Stamp(written.stamp)));
        Some(answer)
    }

    pub(super) async fn call(&self, gateway: &Gateway, to: PartitionId, call: &Call) -> Option<(Reply, Written)> {
        self.call_by(gateway, None, to, call).await
    }

    /// None also if the partition has split since the map with so many `splits`.
    pub(super) async fn call_by(
        &self,
        gateway: &Gateway,
        splits: Option<u32>,
        to: PartitionId,
        call: &Call,
    ) -> Option<(Reply, Written)> {
        let written = self.deliver(gateway, RowsPart { splits, ..RowsPart::of_ledger(to, call) }).await?.ok()?;
        Some((serde_json::from_slice(&written.reply).ok()?, written))
    }

    pub(super) async fn send_late_copies(self: Arc<Self>) {
        while !self.is_finishing() {
            for (_, part) in self.late_copies.0.lock().extract_if(.., |(due, _)| *due <= Instant::now()) {
                let clients = self.clone();
                tokio::spawn(async move {
                    let _running = clients.begin_transaction();
                    clients.send_to_leader(clients.gateway(), part).await;
                });
            }
            sleep(self.random.up_to(PAUSE / 4)).await;
        }
    }

    async fn send_to_leader(&self, gateway: &Gateway, part: RowsPart) -> Option<Result<Written, Refused>> {
        let (partition, deadline) = (PartitionId(part.partition), Instant::now() + RETRY_TIME);
        while Instant::now() < deadline {
            let to = gateway.leader_of(partition);
            match gateway.append(to, part.clone()).await {
                Some(Outcome::NotLeader(hint)) => gateway.set_leader(partition, leader(&hint, to)),
                None => gateway.set_leader(partition, None),
                Some(_) if self.random.percent(LOST_ANSWER_PERCENT) => {}
                Some(Outcome::Written(written)) => return Some(Ok(written)),
                Some(Outcome::Refused(refused)) => match refused.code() {
                    Code::Blocked | Code::Overtaken | Code::Moved | Code::TxnEnded | Code::Location => {
                        return Some(Err(refused));
                    }
                    Code::Busy | Code::DiskFull | Code::SchemaBehind | Code::UnknownOutcome => {}
                    _ => self.check.fail(format!("a part of a transaction is refused: {}", refused.detail)),
                },
            }
            sleep(self.random.up_to(PAUSE)).await;
        }
        None
    }
}
