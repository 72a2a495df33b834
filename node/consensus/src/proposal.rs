//! The outcome of a proposed command.

use std::sync::Arc;

use bytes::Bytes;
use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use raftduck_model::LogId;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::counters::GroupCounters;
use crate::types::{Types, from_raft};

/// Why a proposed command failed.
///
/// All errors except [`ProposeError::Unknown`] are definite: the command is in no log and never will be, so it is safe
/// to propose it again, here or elsewhere. After `Unknown`, and after a timeout of the caller, the command may already
/// be committed, or be committed later. Then it may be sent again only if the state machine detects duplicates by a
/// key.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// Another replica leads, or no replica does. The command was not proposed.
    #[error("this replica does not lead its group")]
    NotLeader,
    #[error("a command of {bytes} bytes is over the limit of {limit}")]
    TooLarge { bytes: usize, limit: usize },
    /// Too many proposals are waiting. The command was not proposed.
    #[error("too many proposals wait for this replica")]
    Busy,
    /// The replica had stopped already. The command was not proposed.
    #[error("the replica does not run any more")]
    Stopped,
    /// The replica lost its leadership, or stopped, before the outcome was known. The command may be committed, now or
    /// later.
    #[error("whether the command is committed is not known")]
    Unknown,
}

/// A proposed command. Dropping this does not withdraw the command.
pub struct Proposal(State);

enum State {
    Refused(ProposeError),
    UnderWay {
        totals: Arc<Mutex<GroupCounters>>,
        since: Instant,
        committed: oneshot::Receiver<LogId>,
        completed: oneshot::Receiver<ClientWriteResult<Types>>,
    },
    Committed {
        id: LogId,
        completed: oneshot::Receiver<ClientWriteResult<Types>>,
    },
    Applied {
        id: LogId,
        reply: Bytes,
    },
}

impl Proposal {
    pub(crate) fn new(
        totals: Arc<Mutex<GroupCounters>>,
        committed: oneshot::Receiver<LogId>,
        completed: oneshot::Receiver<ClientWriteResult<Types>>,
    ) -> Self {
        Self(State::UnderWay { totals, since: Instant::now(), committed, completed })
    }

    /// For a command that was not proposed.
    pub fn refused(error: ProposeError) -> Self {
        Self(State::Refused(error))
    }

    /// Waits until a quorum has the command on disk. The caller has to set a timeout: without a quorum, this waits
    /// until there is one again. It may be cancelled and called again.
    pub async fn committed(&mut self) -> Result<LogId, ProposeError> {
        let State::UnderWay { totals, since, committed, completed } = &mut self.0 else {
            return match &self.0 {
                State::Committed { id, .. } | State::Applied { id, .. } => Ok(*id),
                State::Refused(error) => Err(error.clone()),
                State::UnderWay { .. } => Err(ProposeError::Unknown),
            };
        };
        // The channel is terminated if an earlier call was cancelled between the two waits.
        let told = if committed.is_terminated() { None } else { committed.await.ok() };
        let result = match told {
            Some(id) => {
                let mut totals = totals.lock();
                totals.committed += 1;
                totals.commit_micros += since.elapsed().as_micros() as u64;
                drop(totals);
                let completed = std::mem::replace(completed, oneshot::channel().1);
                self.0 = State::Committed { id, completed };
                return Ok(id);
            }
            None => completed.await,
        };
        let error = match result {
            // Only a committed entry completes successfully. The commit was reported at the same moment.
            Ok(Ok(response)) => {
                let id = from_raft(response.log_id);
                self.0 = State::Applied { id, reply: response.data };
                return Ok(id);
            }
            // Openraft returns this error before it appends the entry. If a later leader overwrites the entry, or a
            // snapshot replaces it, the error is `LogEntryDiscarded`.
            Ok(Err(ClientWriteError::ForwardToLeader(_))) => ProposeError::NotLeader,
            Ok(Err(_)) | Err(_) => ProposeError::Unknown,
        };
        totals.lock().failed += 1;
        self.0 = State::Refused(error.clone());
        Err(error)
    }

    /// Waits until the command is applied on this replica, and returns the state machine's reply. It may be cancelled
    /// and called again.
    ///
    /// # Errors
    /// See [`ProposeError`]. [`ProposeError::Unknown`] is also returned if the command was committed, but its reply was
    /// lost because the replica installed a snapshot or stopped.
    pub async fn applied(&mut self) -> Result<Bytes, ProposeError> {
        self.committed().await?;
        let State::Committed { id, completed } = &mut self.0 else {
            return match &self.0 {
                State::Applied { reply, .. } => Ok(reply.clone()),
                _ => Err(ProposeError::Unknown),
            };
        };
        if completed.is_terminated() {
            return Err(ProposeError::Unknown);
        }
        let Ok(Ok(response)) = completed.await else { return Err(ProposeError::Unknown) };
        self.0 = State::Applied { id: *id, reply: response.data.clone() };
        Ok(response.data)
    }
}
