//! Limits the memory of answers that are held as a whole: long values that are read from stores, and complete answers
//! until the client has received them.
//!
//! This memory is separate from that of request bodies, so that slow readers do not block writes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody, to_bytes};
use axum::response::Response;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Frame;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::Caller;
use super::limits::CallerLimits;
use crate::problem::{Code, Problem};

/// Shorter answers are not counted. There are at most as many of them as connections.
pub(crate) const SHORT_BYTES: usize = 64 << 10;
/// How long a request waits for others to finish reading.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The free memory in bytes. Reads from stores have their own part, so they never wait for clients.
pub(crate) struct AnswerMemory {
    reading: Semaphore,
    leaving: LeavingAnswers,
    /// The size of each of the two parts.
    total: u32,
}

/// The memory for answers that clients have not received yet. Clones share it.
#[derive(Clone)]
struct LeavingAnswers {
    free: Arc<Semaphore>,
    /// What each caller's answers use.
    callers: Arc<CallerLimits>,
    total: u32,
}

/// Memory for an answer: a part of its caller's share, and of the whole.
type Reserved = (Option<OwnedSemaphorePermit>, OwnedSemaphorePermit);

impl LeavingAnswers {
    /// Reserves memory for an answer. If there is not enough, this fails at once, because a waiting answer would take
    /// the memory anyway. Several answers for one token may use three quarters of it, so that some is left for others.
    fn reserve(&self, caller: Caller, bytes: usize) -> Result<Reserved, Problem> {
        let (permits, each) = (permits(bytes, self.total), self.total / 4 * 3);
        let busy = || Problem::busy("clients are taking too many long answers");
        let own = match caller {
            Caller::Anonymous => None,
            caller => Some(self.callers.try_take(caller, each as usize, permits.min(each)).ok_or_else(busy)?),
        };
        Ok((own, self.free.clone().try_acquire_many_owned(permits).map_err(|_| busy())?))
    }
}

/// A request for more than the total gets all of it.
fn permits(bytes: usize, total: u32) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX).min(total)
}

impl AnswerMemory {
    /// Each part gets an eighth of the memory for request bodies.
    pub(crate) fn new(bodies_bytes: usize) -> Self {
        let total = u32::try_from(bodies_bytes / 8).unwrap_or(u32::MAX);
        let free = || Semaphore::new(total as usize);
        Self {
            reading: free(),
            leaving: LeavingAnswers { free: Arc::new(free()), callers: Arc::default(), total },
            total,
        }
    }

    /// The memory that reads from stores have in all, in bytes.
    pub(crate) fn most_for_reads(&self) -> usize {
        self.total as usize
    }

    /// Reads up to `bytes` from stores. If memory is short, `ask` is first called with a limit for the answer's size,
    /// and only an answer that exceeds it waits for memory. So requests to a partition that is down take none.
    pub(crate) async fn read<T, F>(&self, bytes: usize, ask: impl Fn(Option<usize>) -> F) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        let _reserved = match self.try_reserve(bytes) {
            Some(reserved) => reserved,
            None => match ask(Some(SHORT_BYTES)).await {
                Err(problem) if problem.code() == Code::TooLarge => self.reserve_for_read(bytes).await?,
                short => return short,
            },
        };
        ask(None).await
    }

    /// Reserves memory for reading from stores, if half of the total stays free. That half is for requests that are
    /// known to need it.
    fn try_reserve(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let permits = permits(bytes, self.total);
        if self.reading.available_permits() < permits as usize + self.total as usize / 2 {
            return None;
        }
        self.reading.try_acquire_many(permits).ok()
    }

    /// Waits for memory to read this much from stores, and reserves it until the permit is dropped.
    pub(crate) async fn reserve_for_read(&self, bytes: usize) -> Result<SemaphorePermit<'_>, Problem> {
        let reserved = timeout(MAX_WAIT, self.reading.acquire_many(permits(bytes, self.total))).await;
        reserved.ok().and_then(Result::ok).ok_or_else(|| Problem::busy("too many long values are being read"))
    }

    /// Reserves memory for an answer until the client has received it or has disconnected.
    ///
    /// # Errors
    /// If there is not enough memory.
    pub(crate) async fn reserve_until_sent(&self, caller: Caller, answer: Response) -> Result<Response, Problem> {
        // Answers of unknown length are streamed, see [`Self::reserve_long_chunks`].
        let length = answer.body().size_hint().exact().and_then(|length| usize::try_from(length).ok());
        let Some(length) = length.filter(|length| *length > SHORT_BYTES) else { return Ok(answer) };
        if answer.extensions().get::<ExemptFromLimit>().is_some() {
            return Ok(answer);
        }
        let reserved = self.leaving.reserve(caller, length)?;
        let (head, body) = answer.into_parts();
        let bytes = to_bytes(body, length).await.map_err(|error| Problem::internal(&error))?;
        // A connection drops the body when it begins to send the bytes, and the bytes when they are sent.
        let bytes = Bytes::from_owner(UnsentBytes { bytes, _reserved: reserved });
        Ok(Response::from_parts(head, bytes.into()))
    }

    /// Reserves memory for each chunk of a streamed answer that is longer than `usual`, until the next one is
    /// requested. If there is not enough for a later chunk, the answer ends with an error.
    ///
    /// # Errors
    /// If there is not enough memory for the first chunk.
    pub(crate) async fn reserve_long_chunks(
        &self,
        caller: Caller,
        usual: usize,
        answer: Response,
    ) -> Result<Response, Problem> {
        if answer.body().size_hint().exact().is_some() {
            return Ok(answer);
        }
        let (head, mut body) = answer.into_parts();
        let first = body.frame().await;
        let mut chunks =
            StreamedAnswer { body, first: None, usual, caller, leaving: self.leaving.clone(), reserved: None };
        if let Some(Ok(frame)) = &first {
            chunks.reserve(frame)?;
        }
        chunks.first = first;
        Ok(Response::from_parts(head, Body::new(chunks)))
    }
}

/// The body of [`AnswerMemory::reserve_long_chunks`].
struct StreamedAnswer {
    body: Body,
    /// The first chunk, until it is sent.
    first: Option<Result<Frame<Bytes>, axum::Error>>,
    usual: usize,
    caller: Caller,
    leaving: LeavingAnswers,
    reserved: Option<Reserved>,
}

impl StreamedAnswer {
    fn reserve(&mut self, frame: &Frame<Bytes>) -> Result<(), Problem> {
        if let Some(data) = frame.data_ref().filter(|data| data.len() > self.usual) {
            self.reserved = Some(self.leaving.reserve(self.caller, data.len())?);
        }
        Ok(())
    }
}

impl HttpBody for StreamedAnswer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let chunks = self.get_mut();
        if let Some(first) = chunks.first.take() {
            return Poll::Ready(Some(first));
        }
        // The chunk before has been sent.
        chunks.reserved = None;
        let next = ready!(Pin::new(&mut chunks.body).poll_frame(context));
        if let Some(Ok(frame)) = &next
            && let Err(problem) = chunks.reserve(frame)
        {
            let error = problem.body().detail.clone();
            tracing::info!(error, "a response failed before its end");
            return Poll::Ready(Some(Err(axum::Error::new(error))));
        }
        Poll::Ready(next)
    }
}

/// Marks an answer that is sent even if memory is short, because it reports what was changed.
#[derive(Clone, Copy)]
pub(crate) struct ExemptFromLimit;

struct UnsentBytes {
    bytes: Bytes,
    _reserved: Reserved,
}

impl AsRef<[u8]> for UnsentBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::Extension;
    use axum::http::{Request, StatusCode};
    use axum::response::IntoResponse;
    use futures::FutureExt;
    use raftduck_wire::http::{Consistency, path};
    use raftduck_wire::proto::store::store_server::Store;
    use raftduck_wire::proto::store::{KeyWithValue, KeysRequest, KeysResponse};
    use tower::ServiceExt;

    use super::*;
    use crate::api::{self, App};
    use crate::keys::KeyReader;
    use crate::testkit;

    /// A store with one key. Its value is long, unless the key `short` is requested. Counts its calls.
    #[derive(Clone, Default)]
    struct Long(Arc<AtomicUsize>);

    #[tonic::async_trait]
    impl Store for Long {
        async fn keys(
            &self,
            request: tonic::Request<KeysRequest>,
        ) -> Result<tonic::Response<KeysResponse>, tonic::Status> {
            self.0.fetch_add(1, Ordering::Relaxed);
            let length = if request.into_inner().prefix == "short" { 1 } else { 2 * SHORT_BYTES };
            let key = KeyWithValue { key: "a".into(), value: vec![b'x'; length].into(), ..KeyWithValue::default() };
            Ok(tonic::Response::new(KeysResponse { keys: vec![key], more: false, staleness: None }))
        }
    }

    #[tokio::test]
    async fn the_memory_of_unread_listings_is_limited() {
        let mut control = testkit::control(Long::default()).await;
        // Enough for two answers.
        control.answers = AnswerMemory::new(8 * 5 * SHORT_BYTES);
        let router = api::router(App::without_tokens(Arc::new(control)), &[]);
        let list = async || {
            let request = Request::get(path::KEYS).body(Body::empty()).unwrap();
            router.clone().oneshot(request).await.unwrap()
        };
        let mut taken = Vec::new();
        for _ in 0..9 {
            let answer = list().await;
            if answer.status() == StatusCode::OK {
                // Like a connection whose client does not read.
                taken.push(to_bytes(answer.into_body(), usize::MAX).await.unwrap());
            } else {
                assert_eq!(answer.status(), Code::Busy.status());
            }
        }
        assert_eq!(taken.len(), 2);
        taken.pop();
        assert_eq!(list().await.status(), StatusCode::OK);
    }

    #[tokio::test]
    async fn reports_of_changes_are_sent_even_if_memory_is_short() {
        let (answers, long) = (AnswerMemory::new(8), vec![b'x'; 2 * SHORT_BYTES]);
        let send = async |answer: Response| answers.reserve_until_sent(Caller::Anonymous, answer).await;
        let _first = send(long.clone().into_response()).await.unwrap();
        assert!(send(long.clone().into_response()).await.is_err());
        assert!(send((Extension(ExemptFromLimit), long).into_response()).await.is_ok());
    }

    #[tokio::test]
    async fn unread_answers_of_one_token_leave_memory_for_others() {
        // Enough for four answers.
        let answers = AnswerMemory::new(8 * 8 * SHORT_BYTES);
        let send = async |token| {
            let long = vec![b'x'; 2 * SHORT_BYTES].into_response();
            answers.reserve_until_sent(Caller::Token(token), long).await.ok()
        };
        let greedy = [send(1).await, send(1).await, send(1).await, send(1).await];
        assert_eq!(greedy.each_ref().map(Option::is_some), [true, true, true, false]);
        assert!(send(2).await.is_some());
    }

    #[tokio::test]
    async fn the_memory_of_unread_long_rows_is_limited() {
        // Enough for one long chunk.
        let answers = AnswerMemory::new(8 * SHORT_BYTES);
        let send = async |lengths: [usize; 3]| {
            let chunks = lengths.map(|length| Ok::<_, Infallible>(Bytes::from(vec![b'x'; length])));
            let answer = Body::from_stream(futures::stream::iter(chunks)).into_response();
            Some(answers.reserve_long_chunks(Caller::Anonymous, 1, answer).await.ok()?.into_body())
        };
        let mut first = send([SHORT_BYTES, 1, SHORT_BYTES]).await.unwrap();
        assert_eq!(first.frame().await.unwrap().unwrap().into_data().unwrap().len(), SHORT_BYTES);
        assert!(send([SHORT_BYTES, 1, 1]).await.is_none());
        let mut other = send([1, 1, 1]).await.unwrap();
        assert!(other.frame().await.unwrap().is_ok(), "short ones are always sent");

        assert!(first.frame().await.unwrap().is_ok());
        let _second = send([SHORT_BYTES, 1, 1]).await.unwrap();
        assert!(first.frame().await.unwrap().is_err());
    }

    #[tokio::test]
    async fn a_long_value_takes_one_call_or_two_if_memory_is_short() {
        let store = Long::default();
        let control = testkit::control(store.clone()).await;
        let reader =
            KeyReader { control: &control, consistency: Consistency::Linearizable, deadline: control.deadline() };
        assert!(reader.get("long").await.is_ok());
        assert_eq!(store.0.load(Ordering::Relaxed), 1);

        let (answers, half) = (&control.answers, control.answers.total as usize / 2);
        let reserved = answers.try_reserve(half).unwrap();
        assert!(answers.try_reserve(1).is_none());
        assert!(reader.get("long").await.is_ok());
        assert_eq!(store.0.load(Ordering::Relaxed), 3);

        let rest = answers.reserve_for_read(half).await.unwrap();
        assert!(answers.reserve_for_read(1).now_or_never().is_none());
        assert!(reader.get("short").await.is_ok());
        drop((reserved, rest));
        answers.reading.close();
        assert_eq!(reader.get("long").await.unwrap_err().code(), Code::Busy);
    }
}
