//! Receives one group's entries from one leader in order, and answers them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use super::reply::Responder;
use super::requests::stopped;
use crate::applier::Raft;
use crate::codec::{self, Refusal, RefusalCode};
use crate::types::Types;

/// The number of unanswered frames of one stream. The sender keeps to 32.
const MAX_FRAMES: usize = 64;
/// The number of unanswered bytes of all streams of one peer. The sender keeps to 48 MiB.
pub(super) const MAX_BYTES: usize = 96 << 20;
/// How long the group may take to answer the oldest frame: twice as long as the sender waits.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);

/// An open append stream. It ends when this is dropped.
pub(super) struct AppendStream {
    /// Boxed, because a stream stays open while nothing is written, and its channel always allocates space for 32
    /// requests or more.
    requests: mpsc::Sender<Box<AppendEntriesRequest<Types>>>,
    unanswered: Unanswered,
    room: Arc<Semaphore>,
    end: oneshot::Sender<Refusal>,
}

/// For each unanswered request, its share of [`MAX_BYTES`].
type Unanswered = Arc<Mutex<VecDeque<OwnedSemaphorePermit>>>;

/// Starts a stream whose answers go to `reply`. All streams of a peer share `room`, the budget of [`MAX_BYTES`].
pub(super) fn start(raft: Raft, reply: Responder, room: Arc<Semaphore>) -> AppendStream {
    let (requests, queue) = mpsc::channel(MAX_FRAMES);
    let unanswered = Unanswered::default();
    let (end, ended) = oneshot::channel();
    tokio::spawn(answer(raft, queue, reply, unanswered.clone(), ended));
    AppendStream { requests, unanswered, room, end }
}

impl AppendStream {
    /// Queues a request of `bytes`, without waiting.
    pub(super) fn push(&self, request: AppendEntriesRequest<Types>, bytes: usize) -> Result<(), Refusal> {
        let busy = || Refusal::new(RefusalCode::Busy, "too many entries of this peer wait here");
        let share = self.room.clone().try_acquire_many_owned(bytes as u32).map_err(|_| busy())?;
        self.unanswered.lock().push_back(share);
        self.requests.try_send(Box::new(request)).map_err(|refused| match refused {
            mpsc::error::TrySendError::Full(_) => busy(),
            mpsc::error::TrySendError::Closed(_) => Refusal::new(RefusalCode::Stopped, "the stream was over"),
        })
    }

    /// Ends the stream with a refusal, after the answers to everything that was queued. Otherwise the leader would not
    /// learn that those entries arrived, and would send them again.
    pub(super) fn refuse(self, refusal: Refusal) {
        // The stream may already have ended by itself.
        drop(self.end.send(refusal));
    }
}

async fn answer(
    raft: Raft,
    queue: mpsc::Receiver<Box<AppendEntriesRequest<Types>>>,
    reply: Responder,
    unanswered: Unanswered,
    mut ended: oneshot::Receiver<Refusal>,
) {
    let requests = ReceiverStream::new(queue).map(|request| *request);
    let mut answers = std::pin::pin!(raft.stream_append(requests));
    loop {
        let idle = unanswered.lock().is_empty();
        let answer = match tokio::time::timeout(ANSWER_TIMEOUT, answers.next()).await {
            Ok(Some(answer)) => answer,
            Ok(None) => {
                if let Ok(refusal) = ended.try_recv() {
                    reply.refuse(refusal).await;
                }
                return;
            }
            Err(_) if idle => continue,
            Err(_) => {
                reply.refuse(Refusal::new(RefusalCode::Stopped, "the replica did not respond in time")).await;
                return;
            }
        };
        unanswered.lock().pop_front();
        let delivered = match answer {
            Ok(answer) => reply.answer(codec::encode_append_answer(&answer)).await,
            Err(fatal) => {
                reply.refuse(stopped(fatal)).await;
                return;
            }
        };
        if !delivered {
            return;
        }
    }
}
