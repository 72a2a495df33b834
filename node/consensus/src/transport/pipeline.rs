//! Sends one group's entries to one follower, with several frames in flight. The answers come in order.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use raftduck_model::codec::DecodeError;
use raftduck_wire::rope::Rope;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::call::Call;
use super::link::{CallError, Link};
use super::purges::Purges;
use crate::codec;
use crate::frame::{FrameAddress, FrameKind};
use crate::types::{RaftLogId, Types};

/// The number of frames of one group in flight to one follower. Measured: 32 are as fast as more.
pub(crate) const MAX_FRAMES: usize = 32;
/// The limit of their bytes: more would only increase the latency. The frame that exceeds the limit is still sent.
const MAX_BYTES: usize = 4 << 20;
/// How long a follower may take to answer before its stream is closed.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The log positions of a request, to validate its answer.
#[derive(Clone, Copy)]
pub(super) struct RequestRange {
    prev: Option<RaftLogId>,
    last: Option<RaftLogId>,
}

impl RequestRange {
    pub(super) fn of(request: &AppendEntriesRequest<Types>) -> Self {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        Self { prev: request.prev_log_id, last }
    }

    /// Returns the answer if it is possible for this request. Openraft assumes that it is.
    pub(super) fn check(self, answer: AppendResult<Types>) -> Result<AppendResult<Types>, CallError> {
        let sound = match &answer {
            Ok(matched) => *matched >= self.prev && *matched <= self.last,
            Err(AppendError::Conflict { log_id, .. }) => Some(*log_id) == self.prev,
            Err(AppendError::HigherVote(_)) => true,
        };
        if sound {
            Ok(answer)
        } else {
            Err(CallError::Malformed(DecodeError::Invalid("the response is to another request")))
        }
    }
}

struct SentRequest {
    range: RequestRange,
    bytes: usize,
    _room: OwnedSemaphorePermit,
}

type Admission = Pin<Box<dyn Future<Output = Option<OwnedSemaphorePermit>> + Send>>;

struct Pipeline<S> {
    call: Call,
    link: Arc<Link>,
    purges: Arc<Purges>,
    /// The requests to send. None once they have ended.
    input: Option<S>,
    /// An encoded request that waits for its share of the link's budget.
    held: Option<(RequestRange, Rope, Admission)>,
    sent: VecDeque<SentRequest>,
    sent_bytes: usize,
    /// When the oldest frame in flight, or else the waiting one, times out.
    deadline: Instant,
    over: bool,
}

enum Event {
    Request(Option<AppendEntriesRequest<Types>>),
    Admitted(Option<OwnedSemaphorePermit>),
    Answer(Result<Bytes, CallError>),
    TimedOut,
}

type Outcome = Result<AppendResult<Types>, CallError>;

/// Sends the requests of `input` and yields the answers. The stream ends after the first answer that is not a match, or
/// after the last answer once `input` has ended. It fails if the follower delays one of the `purges` for too long.
pub(super) fn run<S>(
    link: Arc<Link>,
    address: FrameAddress,
    purges: Arc<Purges>,
    input: S,
) -> impl Stream<Item = Outcome> + Send
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    let pipeline = Pipeline {
        call: Call::open(link.clone(), address),
        link,
        purges,
        input: Some(input),
        held: None,
        sent: VecDeque::new(),
        sent_bytes: 0,
        deadline: Instant::now() + ANSWER_TIMEOUT,
        over: false,
    };
    futures::stream::unfold(pipeline, |mut pipeline| async move {
        let outcome = pipeline.next().await?;
        pipeline.over = !matches!(outcome, Ok(Ok(_)));
        Some((outcome, pipeline))
    })
}

impl<S> Pipeline<S>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    async fn next(&mut self) -> Option<Outcome> {
        loop {
            if self.over || (self.input.is_none() && self.held.is_none() && self.sent.is_empty()) {
                return None;
            }
            // Openraft does not purge entries that a stream has yet to send, so one slow follower would keep the whole
            // log.
            if self.first_missing().is_some_and(|first_missing| self.purges.is_overdue(first_missing)) {
                return Some(Err(CallError::Purged));
            }
            let outcome = match self.event().await {
                Event::Request(None) => {
                    self.input = None;
                    continue;
                }
                Event::Request(Some(request)) => {
                    self.hold(&request);
                    continue;
                }
                Event::Admitted(None) => Err(CallError::Broken),
                Event::Admitted(Some(room)) => match self.send(room) {
                    Ok(()) => continue,
                    Err(error) => Err(error),
                },
                Event::Answer(body) => body.and_then(|body| self.take_answer(body)),
                Event::TimedOut => Err(CallError::Timeout(ANSWER_TIMEOUT)),
            };
            return Some(outcome);
        }
    }

    fn oldest(&self) -> Option<RequestRange> {
        let held = self.held.as_ref().map(|(range, ..)| *range);
        self.sent.front().map(|sent| sent.range).or(held)
    }

    /// The first entry in flight that the follower is not known to have.
    fn first_missing(&self) -> Option<u64> {
        let oldest = self.oldest()?;
        (oldest.last > oldest.prev).then(|| oldest.prev.map_or(0, |prev| prev.index.saturating_add(1)))
    }

    async fn event(&mut self) -> Event {
        let room = self.held.is_none() && self.sent.len() < MAX_FRAMES && self.sent_bytes < MAX_BYTES;
        let waits = self.held.is_some() || !self.sent.is_empty();
        let Self { call, input, held, deadline, .. } = self;
        tokio::select! {
            biased;
            // Also if nothing is in flight, to detect a broken connection immediately.
            answer = call.answer() => Event::Answer(answer),
            room = async { match held { Some((_, _, admission)) => admission.await, None => None } }, if held.is_some() => {
                Event::Admitted(room)
            }
            request = async { match input { Some(input) => input.next().await, None => None } }, if room && input.is_some() => {
                Event::Request(request)
            }
            () = tokio::time::sleep_until(*deadline), if waits => Event::TimedOut,
        }
    }

    fn hold(&mut self, request: &AppendEntriesRequest<Types>) {
        let body = codec::append_rope(request);
        let kib = body.len().div_ceil(1024).max(1) as u32;
        let admission = self.link.budget.clone().acquire_many_owned(kib);
        if self.sent.is_empty() {
            self.deadline = Instant::now() + ANSWER_TIMEOUT;
        }
        self.held = Some((RequestRange::of(request), body, Box::pin(async move { admission.await.ok() })));
    }

    fn send(&mut self, room: OwnedSemaphorePermit) -> Result<(), CallError> {
        let Some((range, body, _)) = self.held.take() else { return Ok(()) };
        let bytes = body.len();
        self.call.send(FrameKind::Append, body)?;
        if self.sent.is_empty() {
            self.deadline = Instant::now() + ANSWER_TIMEOUT;
        }
        self.sent_bytes += bytes;
        self.sent.push_back(SentRequest { range, bytes, _room: room });
        Ok(())
    }

    fn take_answer(&mut self, body: Bytes) -> Outcome {
        let Some(sent) = self.sent.pop_front() else {
            return Err(CallError::Malformed(DecodeError::Invalid("a response without a request")));
        };
        self.sent_bytes = self.sent_bytes.saturating_sub(sent.bytes);
        self.deadline = Instant::now() + ANSWER_TIMEOUT;
        let answer = codec::decode_append_answer(body).map_err(CallError::Malformed)?;
        sent.range.check(answer)
    }
}
