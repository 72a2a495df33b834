//! The link for one class of frames to one peer: a queue, the calls that wait for answers, and a connection. It
//! connects when a frame is queued, and reconnects after a failure.

mod connection;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raftduck_model::codec::DecodeError;
use raftduck_model::{ClusterId, LogThrottle, StoreId};
use raftduck_wire::credential::Credential;
use raftduck_wire::proto::peer::Frame;
use raftduck_wire::rope::grpc::RopeFrame;
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use self::connection::{KEEPALIVE, KEEPALIVE_ANSWER};
use crate::codec::{self, Refusal};
use crate::config::{AddressBook, HostConfig};
use crate::frame::{BUNDLE_BYTES, FrameKind, StreamClass, cost};
use crate::timing::Timing;

/// The limit of entries that were sent to one peer and not yet answered, of all groups together, in KiB.
const LOG_BUDGET_KIB: usize = 48 << 10;
/// The limit of unread answers of one call. It is higher than the number of frames that a call may have in flight.
const UNREAD_ANSWERS: usize = 64;

/// The answer to one frame.
pub(super) type Answer = Result<Bytes, Refusal>;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error("the last connection to the peer failed a moment ago")]
    BackingOff,
    #[error("the connection broke")]
    Broken,
    #[error("too many bytes wait for the peer")]
    Full,
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("the peer lacks entries that are about to be purged: it needs a snapshot")]
    Purged,
    #[error("refused: {0}")]
    Refused(#[from] Refusal),
    #[error("the response cannot be decoded")]
    Malformed(#[source] DecodeError),
}

/// All of a store's links. Each is created when it is first used.
pub(crate) struct Links {
    pub(super) cluster: ClusterId,
    pub(super) store: StoreId,
    pub(super) credential: Credential,
    pub(super) book: Arc<dyn AddressBook>,
    pub(super) stop: watch::Receiver<bool>,
    /// A store sends one snapshot at a time.
    pub(super) snapshots: Semaphore,
    /// The number of messages sent, without answers.
    pub(crate) sent: AtomicU64,
    pub(super) timing: Timing,
    /// Set for every second round of heartbeats. All idle groups skip the same ones, which then take no message at all.
    pub(crate) is_optional_round: AtomicBool,
    links: Mutex<HashMap<(StoreId, StreamClass), Arc<Link>>>,
    /// Peers that log entries do not reach, and until when they get no heartbeats either.
    unreachable: Mutex<HashMap<StoreId, Instant>>,
}

impl Links {
    pub(crate) fn new(config: &HostConfig, book: Arc<dyn AddressBook>, stop: watch::Receiver<bool>) -> Arc<Self> {
        Arc::new(Self {
            cluster: config.cluster,
            store: config.store,
            credential: config.credential.clone(),
            book,
            stop,
            snapshots: Semaphore::new(1),
            sent: AtomicU64::new(0),
            timing: config.timing.clone(),
            is_optional_round: AtomicBool::new(false),
            links: Mutex::default(),
            unreachable: Mutex::default(),
        })
    }

    /// Whether heartbeats are sent to a peer. If the network loses large packets but not small ones, heartbeats would
    /// keep a follower with a leader that cannot commit anything. Without them, the followers elect a new leader. An
    /// answer on a new connection does not end this silence, since it may belong to a small frame.
    pub(super) fn may_send_heartbeat(&self, peer: StoreId) -> bool {
        self.unreachable.lock().get(&peer).is_none_or(|until| *until <= Instant::now())
    }

    pub(crate) fn get(self: &Arc<Self>, peer: StoreId, class: StreamClass) -> Arc<Link> {
        match self.links.lock().entry((peer, class)) {
            Entry::Occupied(link) => link.get().clone(),
            Entry::Vacant(slot) => slot.insert(Arc::new(Link::new(self.clone(), peer, class))).clone(),
        }
    }
}

pub(crate) struct Link {
    pub(super) links: Arc<Links>,
    pub(super) peer: StoreId,
    pub(super) class: StreamClass,
    /// Enforces [`LOG_BUDGET_KIB`].
    pub(super) budget: Arc<Semaphore>,
    /// How many attempts to connect have ended in the name lookup since the last one that did not.
    late_lookups: AtomicU32,
    next_call: AtomicU64,
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Default)]
struct State {
    queue: VecDeque<RopeFrame>,
    queued_bytes: usize,
    /// When the queue has to be sent. None while it is empty.
    due: Option<Instant>,
    /// Whether the peer can read messages of several frames.
    reads_bundles: bool,
    waiting: HashMap<u64, mpsc::Sender<Answer>>,
    /// Since when a frame has waited for the peer's answer, as far as that is known.
    unanswered_since: Option<Instant>,
    /// Whether this connection has carried a frame that needs an answer.
    awaits_answer: bool,
    connected: bool,
    /// The number of the current connection. A frame that was queued for an earlier one is never sent on a later one.
    connection: u64,
    backoff_until: Option<Instant>,
    /// Limits how often a failure is logged.
    failure_notice: LogThrottle,
}

impl State {
    /// Queues a frame. Returns whether the queue now has to be sent earlier.
    fn push(&mut self, (frame, body): RopeFrame, due: Instant) -> bool {
        self.queued_bytes += cost(body.len());
        self.queue.push_back((frame, body));
        let is_sooner = self.due.is_none_or(|known| due < known);
        if is_sooner {
            self.due = Some(due);
        }
        is_sooner
    }

    /// The frames of the next message: several small ones, if the peer can read that.
    fn message(&mut self) -> Option<Vec<RopeFrame>> {
        let (mut message, mut bytes) = (Vec::new(), 0);
        let mut is_asking = false;
        while let Some((frame, body)) = self.queue.pop_front_if(|(_, body)| {
            message.is_empty() || self.reads_bundles && bytes + cost(body.len()) <= BUNDLE_BYTES
        }) {
            self.queued_bytes = self.queued_bytes.saturating_sub(cost(body.len()));
            // Skip frames whose caller no longer waits. A peer that was frozen should not have to process old requests.
            if frame.kind != FrameKind::End as u32 && !self.waiting.contains_key(&frame.call) {
                continue;
            }
            bytes += cost(body.len());
            is_asking |= frame.kind != FrameKind::End as u32;
            message.push((frame, body));
        }
        if self.queue.is_empty() {
            self.due = None;
        }
        if is_asking {
            self.awaits_answer = true;
            self.unanswered_since.get_or_insert_with(Instant::now);
        }
        (!message.is_empty()).then_some(message)
    }
}

impl Link {
    fn new(links: Arc<Links>, peer: StoreId, class: StreamClass) -> Self {
        Self {
            links,
            peer,
            class,
            budget: Arc::new(Semaphore::new(LOG_BUDGET_KIB)),
            late_lookups: AtomicU32::new(0),
            next_call: AtomicU64::new(1),
            state: Mutex::default(),
            wake: Notify::new(),
        }
    }

    /// Returns a new call's id, and the channel on which its answers arrive.
    pub(super) fn open_call(&self) -> (u64, mpsc::Receiver<Answer>) {
        let id = self.next_call.fetch_add(1, Ordering::Relaxed);
        let (sender, answers) = mpsc::channel(UNREAD_ANSWERS);
        self.state.lock().waiting.insert(id, sender);
        (id, answers)
    }

    /// Queues a frame of an open call, and connects if there is no connection. The frame may wait for up to `wait`, to
    /// be sent together with others.
    pub(super) fn queue(self: &Arc<Self>, (frame, body): RopeFrame, wait: Duration) -> Result<(), CallError> {
        let mut state = self.state.lock();
        if !state.waiting.contains_key(&frame.call) {
            return Err(CallError::Broken);
        }
        let now = Instant::now();
        if state.backoff_until.is_some_and(|until| now < until) {
            return Err(CallError::BackingOff);
        }
        if state.queued_bytes + cost(body.len()) > self.class.queue_bytes() {
            return Err(CallError::Full);
        }
        let wait = if state.reads_bundles { wait } else { Duration::ZERO };
        let is_sooner = state.push((frame, body), now + wait);
        if !state.connected {
            state.connected = true;
            state.connection += 1;
            tokio::spawn(connection::run(self.clone(), state.connection));
        }
        drop(state);
        if is_sooner {
            self.wake.notify_waiters();
        }
        Ok(())
    }

    pub(super) fn close_call(&self, id: u64, end: Option<RopeFrame>) {
        let mut state = self.state.lock();
        let was_open = state.waiting.remove(&id).is_some();
        if let (true, true, Some(end)) = (was_open, state.connected, end) {
            let is_sooner = state.push(end, Instant::now());
            drop(state);
            if is_sooner {
                self.wake.notify_waiters();
            }
        }
    }

    /// Waits for the next message to send. Returns none once `connection` has ended.
    async fn next(&self, connection: u64) -> Option<Vec<RopeFrame>> {
        loop {
            let wake = self.wake.notified();
            tokio::pin!(wake);
            wake.as_mut().enable();
            let due = {
                let mut state = self.state.lock();
                if state.connection != connection || !state.connected {
                    return None;
                }
                if state.due.is_some_and(|due| due <= Instant::now())
                    && let Some(message) = state.message()
                {
                    self.links.sent.fetch_add(1, Ordering::Relaxed);
                    return Some(message);
                }
                state.due
            };
            match due {
                Some(due) => _ = timeout_at(due, wake).await,
                None => wake.await,
            }
            // Lets other groups add their frames. The runtime would run this task right after the one that woke it.
            yield_now().await;
        }
    }

    /// Passes an answer to its call.
    pub(super) fn answered(&self, frame: Frame) {
        let answer = match FrameKind::from_number(frame.kind) {
            Some(FrameKind::Answer) => Ok(frame.body),
            Some(FrameKind::Refusal) => match codec::decode_refusal(frame.body) {
                Ok(refusal) => Err(refusal),
                Err(_) => return,
            },
            _ => return,
        };
        let mut state = self.state.lock();
        state.unanswered_since = None;
        if let Some(waiting) = state.waiting.get(&frame.call)
            && waiting.try_send(answer).is_err()
        {
            // There are more answers than frames. The peer is faulty, so the call fails.
            state.waiting.remove(&frame.call);
        }
    }

    fn established(&self, reads_bundles: bool) {
        let mut state = self.state.lock();
        state.reads_bundles = reads_bundles;
        state.unanswered_since = state.awaits_answer.then(Instant::now);
        if state.failure_notice.end() {
            tracing::info!(peer = %self.peer, class = self.class.name(), "a peer is back");
        }
    }

    /// Fails all open calls, and allows the next connection after `backoff`. `is_away`: the peer did not accept the
    /// connection.
    fn failed(&self, connection: u64, backoff: Duration, is_away: bool, why: String) {
        let mut state = self.state.lock();
        if state.connection != connection {
            return;
        }
        state.connected = false;
        // A process that dies resets its connections immediately, and a slow disk does not delay the answers to
        // keepalive probes. So a frame that was sent this long ago was lost on the way. The next frame may be lost too,
        // since it is sent with the first packet of the new connection. So its answer counts as missing until that
        // connection is established.
        state.unanswered_since = state.unanswered_since.filter(|since| !is_away && since.elapsed() >= KEEPALIVE_ANSWER);
        if state.unanswered_since.is_some() && self.class == StreamClass::Log {
            // The links to different stores detect this at different times, but a majority has to be without heartbeats
            // at the same time to elect a new leader.
            let timing = &self.links.timing;
            let silence = timing.quorum_loss_probe.max(KEEPALIVE + 2 * timing.election_max);
            self.links.unreachable.lock().insert(self.peer, Instant::now() + silence);
        }
        state.queue.clear();
        (state.queued_bytes, state.due, state.reads_bundles, state.awaits_answer) = (0, None, false, false);
        state.waiting.clear();
        state.backoff_until = Some(Instant::now() + backoff);
        if state.failure_notice.is_due(&why, Instant::now().into_std()) {
            tracing::warn!(peer = %self.peer, class = self.class.name(), %why, "a peer cannot be reached");
        }
        drop(state);
        self.wake.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The calls in each message, if frames with bodies of these sizes are queued. Nobody waits for call 2.
    fn messages(reads_bundles: bool, sizes: &[usize]) -> Vec<Vec<u64>> {
        let mut state = State { reads_bundles, ..State::default() };
        for (call, size) in (0..).zip(sizes) {
            state.waiting.insert(call, mpsc::channel(1).0);
            state.push((Frame { call, ..Frame::default() }, Bytes::from(vec![0; *size]).into()), Instant::now());
        }
        state.waiting.remove(&2);
        let calls = |message: Vec<RopeFrame>| message.iter().map(|(frame, _)| frame.call).collect();
        let messages = std::iter::from_fn(|| state.message()).map(calls).collect();
        assert_eq!((state.queued_bytes, state.due), (0, None));
        messages
    }

    #[test]
    fn small_frames_share_a_message_in_their_order_if_the_peer_can_read_that() {
        let sizes = [10, 10, 10, 10, BUNDLE_BYTES, 10, 10];
        assert_eq!(messages(true, &sizes), [vec![0, 1, 3], vec![4], vec![5, 6]]);
        assert_eq!(messages(false, &sizes), [[0], [1], [3], [4], [5], [6]]);
    }
}
