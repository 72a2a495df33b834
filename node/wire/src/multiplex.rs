//! Small calls to a store, which share one stream that stays open.
//!
//! A gRPC call of its own costs more than a small call's content: headers and trailers, tasks on both sides, and a
//! packet each way. Here, calls that are made at the same time share a message, and so do their answers. No call waits
//! for another: each is answered as soon as it is done.
//!
//! The stream only saves time. Whatever it does not carry is sent alone, as a gRPC call of its own.

use std::collections::BTreeMap;
use std::future::ready;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

pub use crate::proto::store::numbered_answer::Answer;
pub use crate::proto::store::numbered_call::Call;
use crate::proto::store::{MultiplexRequest, MultiplexResponse, NumberedAnswer, NumberedCall};
use crate::rpc;

/// Longer calls and answers are sent alone, since all others would wait behind them.
pub const SMALL_BYTES: usize = 16 << 10;
/// The most calls of a stream that have no answer yet: 32 MiB at most. A gateway has fewer connections than that.
const MAX_OPEN_CALLS: usize = 2_048;
/// The most calls or answers in one message.
const MAX_PER_MESSAGE: usize = 64;
/// How long calls are sent alone after a stream has ended, or could not be opened.
const REOPEN_DELAY: Duration = Duration::from_secs(1);

/// The connection to one store. Dropping it closes the stream.
pub struct Multiplexer {
    client: rpc::Store,
    calls: Arc<Mutex<OpenCalls>>,
    /// Opens the stream, reads its answers, and ends [`REOPEN_DELAY`] after it.
    task: Mutex<Option<AbortOnDropHandle<()>>>,
}

#[derive(Default)]
struct OpenCalls {
    /// The calls that have not left yet. None while no stream takes calls.
    outgoing: Option<mpsc::UnboundedSender<NumberedCall>>,
    last_number: u64,
    /// Who waits for each call. A caller that has gone counts until its call is answered, since the store is still
    /// working on it.
    callers: BTreeMap<u64, oneshot::Sender<Option<Answer>>>,
}

impl OpenCalls {
    /// Whether a call's caller still waits. If not, the call is forgotten.
    fn is_wanted(&mut self, number: u64) -> bool {
        let is_wanted = self.callers.get(&number).is_some_and(|caller| !caller.is_closed());
        if !is_wanted {
            self.callers.remove(&number);
        }
        is_wanted
    }

    /// Passes answers to their callers, who may be gone.
    fn pass_on(&mut self, MultiplexResponse { answers, last_taken }: MultiplexResponse) {
        for NumberedAnswer { number, answer } in answers {
            if let Some(caller) = self.callers.remove(&number) {
                let _ = caller.send(answer);
            }
        }
        if let Some(last_taken) = last_taken {
            self.outgoing = None;
            for caller in self.callers.split_off(&last_taken.saturating_add(1)).into_values() {
                let _ = caller.send(None);
            }
        }
    }
}

impl Multiplexer {
    /// Opens no stream before the first call.
    pub fn new(client: rpc::Store) -> Self {
        Self { client, calls: Arc::default(), task: Mutex::default() }
    }

    /// A client for calls that are sent alone. It uses the same connection.
    pub fn client(&self) -> rpc::Store {
        self.client.clone()
    }

    /// Sends a call on the stream. The caller has to set a timeout.
    ///
    /// Returns `None` if the call has had no effect, and has to be sent alone: the call or its answer is long, too many
    /// calls are open, or there is no stream now, as with a store of an older release.
    ///
    /// # Errors
    /// If the stream has ended meanwhile. The store may have executed the call.
    pub async fn call(&self, call: Call) -> Result<Option<Answer>, Status> {
        let Some(answer) = self.send(call) else { return Ok(None) };
        answer.await.map_err(|_| Status::unavailable("the connection to the store broke"))
    }

    fn send(&self, call: Call) -> Option<oneshot::Receiver<Option<Answer>>> {
        if call.encoded_len() > SMALL_BYTES {
            return None;
        }
        let mut calls = self.calls.lock();
        let Some(outgoing) = &calls.outgoing else {
            drop(calls);
            self.open();
            return None;
        };
        if calls.callers.len() >= MAX_OPEN_CALLS {
            return None;
        }
        let (number, (caller, answer)) = (calls.last_number + 1, oneshot::channel());
        outgoing.send(NumberedCall { number, call: Some(call) }).ok()?;
        calls.last_number = number;
        calls.callers.insert(number, caller);
        Some(answer)
    }

    /// Begins to open a stream, unless that has begun or the last one has just ended.
    fn open(&self) {
        let mut task = self.task.lock();
        if task.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let (mut client, calls) = (self.client(), self.calls.clone());
        let run = async move {
            let (sender, outgoing) = mpsc::unbounded_channel();
            // Calls are taken only once the store has accepted the stream. So none has an unknown outcome because the
            // store is down.
            if let Ok(responses) = client.multiplex(requests(outgoing, Arc::downgrade(&calls))).await {
                calls.lock().outgoing = Some(sender);
                let mut responses = responses.into_inner();
                while let Ok(Some(response)) = responses.message().await {
                    calls.lock().pass_on(response);
                }
                let mut calls = calls.lock();
                calls.outgoing = None;
                // Tells those who still wait.
                calls.callers.clear();
            }
            sleep(REOPEN_DELAY).await;
        };
        *task = Some(AbortOnDropHandle::new(tokio::spawn(run)));
    }
}

/// The messages for the store, without the calls whose callers have gone by then.
fn requests(
    mut outgoing: mpsc::UnboundedReceiver<NumberedCall>,
    open: Weak<Mutex<OpenCalls>>,
) -> impl Stream<Item = MultiplexRequest> + Send + 'static {
    together(stream::poll_fn(move |context| outgoing.poll_recv(context))).filter_map(move |mut calls| {
        ready(open.upgrade().map(|open| {
            let mut open = open.lock();
            calls.retain(|call| open.is_wanted(call.number));
            MultiplexRequest { calls }
        }))
    })
}

/// The store's side: runs each call in a task of its own, and streams the answers. Once `requests` has ended, the
/// caller is told at once which calls were taken, and the stream ends when these are answered. `answer` returns `None`
/// to have a call without any effect sent alone.
pub fn serve<F>(
    requests: impl Stream<Item = Result<MultiplexRequest, Status>> + Send + 'static,
    answer: impl Fn(Option<Call>) -> F + Send + 'static,
) -> impl Stream<Item = MultiplexResponse> + Send + 'static
where
    F: Future<Output = Option<Answer>> + Send + 'static,
{
    let (sender, mut answers) = mpsc::channel(MAX_OPEN_CALLS);
    // Calls go on while the connection is blocked, and the stream is not polled: one that stopped in the middle of a
    // round of read indexes would block every read of this store.
    let taking = tokio::spawn(async move {
        let (mut requests, mut last_taken) = (pin!(requests), 0);
        while let Some(Ok(MultiplexRequest { calls })) = requests.next().await {
            for NumberedCall { number, call } in calls {
                let Ok(place) = sender.clone().reserve_owned().await else { return last_taken };
                let answer = answer(call);
                tokio::spawn(async move { drop(place.send(NumberedAnswer { number, answer: answer.await })) });
                last_taken = number;
            }
        }
        last_taken
    });
    let answers = together(stream::poll_fn(move |context| answers.poll_recv(context)));
    stream::select(
        answers.map(|answers| MultiplexResponse { answers, last_taken: None }),
        stream::once(taking).map(|taken| MultiplexResponse { answers: Vec::new(), last_taken: taken.ok() }),
    )
}

/// Groups the items that tasks produce at the same time, without waiting for any.
fn together<T: Send>(items: impl Stream<Item = T> + Send + Unpin) -> impl Stream<Item = Vec<T>> + Send {
    stream::unfold(items, |mut items| async move {
        let mut group = vec![items.next().await?];
        // The runtime would run this task right after the one that woke it, before others that are ready.
        yield_now().await;
        while group.len() < MAX_PER_MESSAGE
            && let Some(Some(item)) = items.next().now_or_never()
        {
            group.push(item);
        }
        Some((group, items))
    })
}

#[cfg(test)]
mod tests;
