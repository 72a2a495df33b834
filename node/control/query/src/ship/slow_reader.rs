//! Ends an answer that its client reads too slowly while others wait for a query process.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::{StreamExt, stream};
use parking_lot::Mutex;
use raftduck_request::answer::{ResultError, ResultItem, ResultStream};
use raftduck_rows::batch::value_bytes;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

/// How long an answer may stay unread while another statement waits, as on stores. If several wait, this is
/// [`TOTAL_WAIT`] divided by their largest number, but at least [`MIN_WAIT`]: each of them may stop reading too, and
/// the last one waits for all of them.
const MAX_WAIT: Duration = Duration::from_secs(5);
const TOTAL_WAIT: Duration = Duration::from_secs(20);
const MIN_WAIT: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A reader gets one millisecond for this many bytes, as on stores. So reading a little now and then is not enough.
const BYTES_PER_MS: usize = 512;
/// The most time that a reader gets for one piece.
const MAX_ALLOWED: Duration = Duration::from_secs(15);

struct WatchedAnswer {
    /// None after the answer was ended.
    pieces: Option<ResultStream>,
    /// The time since which the next piece can be read; none while the reader waits for it.
    unread: Option<Instant>,
    /// By how much earlier pieces have exceeded their time.
    behind: Duration,
    /// The time that the reader gets for the last piece that it has read.
    allowed: Duration,
}

impl WatchedAnswer {
    /// By how much the reader has exceeded its time in total.
    fn behind(&self) -> Duration {
        (self.behind + self.unread.map_or(Duration::ZERO, |since| since.elapsed())).saturating_sub(self.allowed)
    }

    fn reset(&mut self) {
        self.behind = Duration::ZERO;
        self.unread = self.unread.map(|_| Instant::now());
    }
}

/// Passes on the answer, but ends it with an error if it is read too slowly while others wait. This frees its process.
/// `waiting` returns how many wait.
pub(super) fn end_if_unread(pieces: ResultStream, waiting: impl Fn() -> usize + Send + 'static) -> ResultStream {
    let answer = Arc::new(Mutex::new(WatchedAnswer {
        pieces: Some(pieces),
        unread: Some(Instant::now()),
        behind: Duration::ZERO,
        allowed: Duration::ZERO,
    }));
    let watched = answer.clone();
    let watching = AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            sleep(CHECK_INTERVAL).await;
            let mut answer = watched.lock();
            match TOTAL_WAIT.checked_div(u32::try_from(waiting()).unwrap_or(u32::MAX)) {
                // A reader that is waiting for rows would not be woken to see the error.
                Some(patience) if answer.unread.is_some() && answer.behind() >= patience.clamp(MIN_WAIT, MAX_WAIT) => {
                    answer.pieces = None;
                    return;
                }
                Some(_) => {}
                // Nobody waits for the process, so the reader's time starts again.
                None => answer.reset(),
            }
        }
    }));
    let read = stream::poll_fn(move |context| {
        let _watching = &watching;
        let mut answer = answer.lock();
        let Some(pieces) = &mut answer.pieces else {
            let why = "it was read too slowly, and others waited for its place";
            return Poll::Ready(Some(Err(ResultError::Resources(why.to_owned()))));
        };
        let next = pieces.poll_next_unpin(context);
        (answer.behind, answer.allowed) = (answer.behind(), Duration::ZERO);
        answer.unread = next.is_ready().then(Instant::now);
        if let Poll::Ready(Some(Ok(ResultItem::Rows(rows)))) = &next {
            answer.allowed = Duration::from_millis((value_bytes(rows) / BYTES_PER_MS) as u64).min(MAX_ALLOWED);
        }
        next
    });
    read.boxed()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;

    use futures::FutureExt;
    use raftduck_duckdb::{FairQueue, QueuePermit};

    use super::*;

    /// An answer, and another caller who waits for its process.
    async fn in_the_way(piece: ResultItem) -> (ResultStream, impl Future<Output = Option<QueuePermit>>) {
        let turns = FairQueue::new(1, 1);
        let (turn, waiting) = (turns.take(None).await, turns.clone());
        let pieces = stream::repeat_with(move || {
            let _held = &turn;
            Ok(piece.clone())
        });
        (end_if_unread(pieces.boxed(), move || waiting.crowd(None)), async move { turns.take(None).await })
    }

    #[tokio::test]
    async fn an_unread_answer_is_ended_if_others_wait() {
        let (mut answer, turn) = in_the_way(ResultItem::End { truncated: false }).await;
        assert!(answer.next().await.unwrap().is_ok());
        turn.await;
        assert!(answer.next().await.unwrap().is_err());
    }

    /// Such a reader once waited for ever, because what would have woken it was dropped.
    #[tokio::test]
    async fn a_reader_that_waits_for_rows_does_not_count_as_slow() {
        let pieces = stream::iter([Ok(ResultItem::End { truncated: false })]).chain(stream::pending());
        let waiting = Arc::new(AtomicUsize::new(1));
        let others = waiting.clone();
        let mut answer = end_if_unread(pieces.boxed(), move || others.load(Relaxed));
        assert!(answer.next().await.unwrap().is_ok());
        sleep(MIN_WAIT).await;
        assert!(answer.next().now_or_never().is_none());
        waiting.store(100, Relaxed);
        sleep(3 * CHECK_INTERVAL).await;
        assert!(answer.next().now_or_never().is_none(), "the answer was ended");
    }

    /// A client that read some bytes every few seconds once kept all others waiting.
    #[tokio::test]
    async fn a_slowly_read_answer_is_ended_if_others_wait() {
        let (mut answer, turn) = in_the_way(ResultItem::End { truncated: false }).await;
        let read_slowly = async {
            while answer.next().await.unwrap().is_ok() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::join!(read_slowly, turn);
    }
}
