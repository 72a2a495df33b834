//! Sends commands to the meta group's leader, on any store.

use std::time::Duration;

use futures::future::BoxFuture;
use raftduck_consensus::ProposeError;
use raftduck_model::meta::{MetaCommand, MetaError};
use raftduck_model::{GroupId, StoreId};
use raftduck_wire::proto::store::MetaRequest;
use raftduck_wire::rpc::MetaAnswer;
use tokio::time::{Instant, sleep, timeout_at};

use crate::directory::Directory;
use crate::member::Member;
use crate::meta::machine::{MetaOutcome, encode_command};

const ATTEMPT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

impl Member {
    /// Proposes a command through this store's replica of the meta group.
    pub(crate) async fn meta_here(&self, command: &MetaCommand) -> Result<MetaOutcome, MetaHereError> {
        if let Some(end) = self.end_of_wrong_permit(command) {
            let _ = self.propose_here(&end).await?;
        }
        self.propose_here(&self.by_own_clock(command)).await
    }

    async fn propose_here(&self, command: &MetaCommand) -> Result<MetaOutcome, MetaHereError> {
        let local = self.group(GroupId::META).ok_or(MetaHereError::NotLeader(None))?;
        let bytes = encode_command(command).map_err(|_| MetaHereError::Unknown)?;
        let not_leader = || MetaHereError::NotLeader(local.leader_store());
        if !local.is_ready() {
            return Err(not_leader());
        }
        let reply = match local.group.propose(bytes).applied().await {
            Ok(reply) => reply,
            Err(ProposeError::Unknown) => return Err(MetaHereError::Unknown),
            Err(error @ ProposeError::TooLarge { .. }) => {
                return Ok(Err(MetaError::Invalid { reason: format!("the catalog is not changed: {error}") }));
            }
            Err(_) => return Err(not_leader()),
        };
        serde_json::from_slice(&reply).map_err(|_| MetaHereError::Unknown)
    }

    /// Converts a permit to restart to this leader's clock, which may differ from the sender's by more than the permit
    /// lasts.
    fn by_own_clock(&self, command: &MetaCommand) -> MetaCommand {
        match command {
            MetaCommand::PermitRestart { store, now, until } => {
                let own = (self.config.wall_clock)();
                let until = own.saturating_add(until.saturating_sub(*now));
                MetaCommand::PermitRestart { store: *store, now: own, until }
            }
            other => other.clone(),
        }
    }

    /// Ends the current permit to restart before another is requested, if an earlier leader gave it whose clock was far
    /// ahead. It would last for years. Of several requests at once, still only one gets the next permit.
    fn end_of_wrong_permit(&self, command: &MetaCommand) -> Option<MetaCommand> {
        let MetaCommand::PermitRestart { now, until, .. } = command else { return None };
        let held = self.meta.borrow().restart?;
        let left = held.until.saturating_sub((self.config.wall_clock)());
        let is_wrong = left > until.saturating_sub(*now).saturating_mul(2);
        is_wrong.then_some(MetaCommand::EndRestart { store: held.store })
    }

    /// Sends a command to the meta group's leader, on any store.
    ///
    /// # Errors
    /// If no leader answered before `deadline`.
    pub fn propose_meta<'a>(
        &'a self,
        command: &'a MetaCommand,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<MetaOutcome, NoMetaLeader>> {
        Box::pin(async move {
            // A leader without a quorum waits for one.
            match timeout_at(deadline, self.meta_here(command)).await {
                Ok(Ok(outcome)) => Ok(outcome),
                Ok(Err(_)) => send(&self.directory, command, deadline).await,
                Err(_) => Err(NoMetaLeader),
            }
        })
    }
}

/// Why this store's replica of the meta group returned no outcome for a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MetaHereError {
    /// The command was not proposed. The leader is given if it is known.
    NotLeader(Option<StoreId>),
    /// The command may have been applied, or may still be.
    Unknown,
}

/// Sends `command` to the meta group's leader. Tries every known store in turn, and follows their hints. Every command
/// may be applied twice, so a lost answer does no harm.
///
/// # Errors
/// If no leader answered before `deadline`. The command may have been applied.
pub async fn send(
    directory: &Directory,
    command: &MetaCommand,
    deadline: Instant,
) -> Result<MetaOutcome, NoMetaLeader> {
    let Ok(bytes) = encode_command(command) else { return Err(NoMetaLeader) };
    let mut hint: Option<StoreId> = None;
    while Instant::now() < deadline {
        for store in hint.take().into_iter().chain(directory.stores()) {
            match attempt(directory, store, bytes.clone(), deadline).await {
                MetaAnswer::Judged { outcome, .. } => return Ok(outcome),
                MetaAnswer::NotLeader(Some(leader)) if leader != store => {
                    hint = Some(leader);
                    break;
                }
                MetaAnswer::NotLeader(_) | MetaAnswer::Unknown => {}
            }
        }
        sleep(PAUSE).await;
    }
    Err(NoMetaLeader)
}

/// The meta group did not answer in time.
#[derive(Debug, thiserror::Error)]
#[error("the meta group has no leader that responds: a majority of its stores must be up")]
pub struct NoMetaLeader;

async fn attempt(directory: &Directory, store: StoreId, command: bytes::Bytes, deadline: Instant) -> MetaAnswer {
    let until = deadline.min(Instant::now() + ATTEMPT);
    let Ok(mut client) = directory.client(store) else { return MetaAnswer::Unknown };
    match timeout_at(until, client.meta(MetaRequest { command })).await {
        Ok(Ok(response)) => response.into_inner().into(),
        Ok(Err(_)) | Err(_) => MetaAnswer::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::ReplicaId;
    use raftduck_model::meta::{Meta, Replica, RestartPermit, StoreInfo};
    use uuid::Uuid;

    use super::*;
    use crate::replicas::tests::{map, member};

    #[tokio::test]
    async fn a_permit_by_a_clock_that_was_far_ahead_does_not_last_for_years() {
        let member = member().await;
        let (store, other) = (member.store, StoreId(Uuid::from_u128(6)));
        // This store's clock is at 0.
        let asked = MetaCommand::PermitRestart { store, now: 50, until: 60 };
        for (epoch, until, is_taken) in [(5, 20, true), (6, 1_000_000, false)] {
            let mut meta = Meta {
                stores: [(store, StoreInfo::at("a:1"))].into(),
                restart: Some(RestartPermit { store: other, until }),
                ..map(epoch, Replica { id: ReplicaId(9), store })
            };
            member.learn_meta(&meta);
            if let Some(end) = member.end_of_wrong_permit(&asked) {
                meta.apply(end).unwrap();
            }
            let outcome = meta.apply(member.by_own_clock(&asked));
            assert_eq!(outcome.is_err(), is_taken, "{outcome:?}");
            let expected = if is_taken { (other, until) } else { (store, 10) };
            assert_eq!(meta.restart.map(|held| (held.store, held.until)), Some(expected));
        }
    }
}
