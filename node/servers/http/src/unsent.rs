//! Counts responses against the memory for answers, until their clients have received them.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody, to_bytes};
use axum::response::Response;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Frame;
use raftduck_control::Problem;
use raftduck_control::caller::answer_memory::{LeavingAnswers, Reserved, SHORT_BYTES};
use raftduck_control::caller::{AnswerMemory, Caller};

/// Reserves memory for an answer until the client has received it or has disconnected.
///
/// # Errors
/// If there is not enough memory.
pub(crate) async fn reserve_until_sent(
    memory: &AnswerMemory,
    caller: Caller,
    answer: Response,
) -> Result<Response, Problem> {
    // Answers of unknown length are streamed, see [`reserve_long_chunks`].
    let length = answer.body().size_hint().exact().and_then(|length| usize::try_from(length).ok());
    let Some(length) = length.filter(|length| *length > SHORT_BYTES) else { return Ok(answer) };
    if answer.extensions().get::<ExemptFromLimit>().is_some() {
        return Ok(answer);
    }
    let reserved = memory.leaving.reserve(caller, length)?;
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
    memory: &AnswerMemory,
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
        StreamedAnswer { body, first: None, usual, caller, leaving: memory.leaving.clone(), reserved: None };
    if let Some(Ok(frame)) = &first {
        chunks.reserve(frame)?;
    }
    chunks.first = first;
    Ok(Response::from_parts(head, Body::new(chunks)))
}

/// The body of [`reserve_long_chunks`].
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
    use std::sync::Arc;

    use axum::Extension;
    use axum::http::{Request, StatusCode};
    use axum::response::IntoResponse;
    use raftduck_control::Code;
    use raftduck_control::testkit::{self, Long};
    use raftduck_wire::http::path;
    use tower::ServiceExt;

    use super::*;
    use crate::{App, router};

    #[tokio::test]
    async fn the_memory_of_unread_listings_is_limited() {
        let mut control = testkit::control(Long::default()).await;
        // Enough for two answers.
        control.shared_mut().answers = AnswerMemory::new(8 * 5 * SHORT_BYTES);
        let router = router(App::without_tokens(Arc::new(control)), &[]);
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
        let send = async |answer: Response| reserve_until_sent(&answers, Caller::Anonymous, answer).await;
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
            reserve_until_sent(&answers, Caller::Token(token), long).await.ok()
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
            Some(reserve_long_chunks(&answers, Caller::Anonymous, 1, answer).await.ok()?.into_body())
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
}
