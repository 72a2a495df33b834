//! Tells followers the commit index less often than openraft would, unless somebody wants to read.
//!
//! After each commit, openraft makes a request without entries for that. With a single client that writes, half of all
//! requests would be of this kind. So they wait, and are left out if entries follow. Small requests with entries raise
//! the index only now and then, since a follower takes much less time for many committed entries than for each alone.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::Fuse;
use futures::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use raftduck_model::GroupId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::reads::PendingReads;
use crate::types::{RaftLogId, Types};

type Request = AppendEntriesRequest<Types>;

/// How long a commit may take to become a request, after a reader has asked for the commit index.
const COMMIT_DELAY: Duration = Duration::from_millis(5);
/// The index is raised after this many bytes of commands at the latest. Flow control waits for followers to apply them.
const UNTOLD_BYTES: usize = 64 << 10;

#[derive(Clone, Copy)]
pub(super) struct Pace {
    /// How long a request without entries may wait.
    wait: Duration,
    /// How often requests with entries raise the index.
    interval: Duration,
}

impl Pace {
    pub(super) fn of(group: GroupId) -> Self {
        if group == GroupId::META {
            // Every store waits for changes of the catalog.
            Self { wait: COMMIT_DELAY, interval: Duration::ZERO }
        } else {
            // Heartbeats carry the commit index too.
            Self { wait: Duration::from_secs(1), interval: Duration::from_millis(50) }
        }
    }
}

struct Pacer<S> {
    /// Fused, because openraft's stream panics if it is polled again after its end.
    input: Fuse<S>,
    pace: Pace,
    reads: Arc<PendingReads>,
    asked: watch::Receiver<Option<Instant>>,
    /// The index that was told last, and when.
    told: Option<(Option<RaftLogId>, Instant)>,
    /// The size of the commands that were sent since.
    untold_bytes: usize,
    /// A request without entries, for the index that the last request has left out.
    owed: Option<Request>,
}

/// Nothing waits while other stores want to read, which they can do only once their replicas know the commit index.
pub(super) fn paced<S>(input: S, reads: Arc<PendingReads>, pace: Pace) -> impl Stream<Item = Request> + Send
where
    S: Stream<Item = Request> + Send + Unpin + 'static,
{
    let asked = reads.last_request();
    let pacer = Pacer { input: input.fuse(), pace, reads, asked, told: None, untold_bytes: 0, owed: None };
    futures::stream::unfold(pacer, |mut pacer| async move {
        let request = pacer.next().await?;
        Some((pacer.hold_back_index(request), pacer))
    })
}

impl<S: Stream<Item = Request> + Unpin> Pacer<S> {
    fn has_readers(&mut self) -> bool {
        let asked = self.asked.borrow_and_update();
        asked.has_changed() || asked.is_some_and(|at| at.elapsed() < COMMIT_DELAY) || self.reads.any_waiting()
    }

    /// Drops a request without entries if another follows soon.
    async fn next(&mut self) -> Option<Request> {
        let mut request = match self.owed.take() {
            Some(owed) => owed,
            None => self.input.next().await?,
        };
        let until = Instant::now() + self.pace.wait;
        while request.entries.is_empty() && !self.has_readers() {
            tokio::select! {
                biased;
                next = self.input.next() => match next {
                    Some(next) => request = next,
                    None => break,
                },
                _ = self.asked.changed() => break,
                () = sleep_until(until) => break,
            }
        }
        Some(request)
    }

    fn hold_back_index(&mut self, request: Request) -> Request {
        let bytes = request.entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(command) => command.payload().len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => UNTOLD_BYTES,
        });
        self.untold_bytes += bytes.sum::<usize>();
        let is_urgent = self.has_readers() || self.untold_bytes >= UNTOLD_BYTES;
        match self.told.zip(request.entries.last()) {
            Some(((told, at), last)) if !is_urgent && at.elapsed() < self.pace.interval => {
                self.owed = Some(Request { prev_log_id: Some(last.log_id), entries: Vec::new(), ..request });
                Request { leader_commit: told, ..request }
            }
            _ => {
                (self.told, self.untold_bytes) = (Some((request.leader_commit, Instant::now())), 0);
                request
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::channel::mpsc;

    use super::*;
    use crate::transport::tests::{at, vote};
    use crate::types::{Command, Entry, to_raft};

    const HOUR: Duration = Duration::from_secs(3_600);

    fn request(entries: &[u64], committed: u64) -> Request {
        let entry =
            |index: &u64| Entry { log_id: to_raft(at(*index)), payload: EntryPayload::Normal(Command::new(b"x")) };
        AppendEntriesRequest {
            vote: vote(),
            prev_log_id: None,
            entries: entries.iter().map(entry).collect(),
            leader_commit: Some(to_raft(at(committed))),
        }
    }

    #[tokio::test]
    async fn what_is_committed_is_told_with_the_next_entries_or_soon_or_at_once_if_somebody_reads() {
        let of = |wait: Duration| {
            let (reads, (input, requests)) = (Arc::<PendingReads>::default(), mpsc::unbounded());
            let told = Box::pin(paced(requests, reads.clone(), Pace { wait, interval: Duration::ZERO }));
            (input, reads, told.map(|request| request.leader_commit.unwrap().index))
        };
        let (input, _, mut told) = of(Duration::from_millis(1));
        input.unbounded_send(request(&[], 1)).unwrap();
        assert_eq!(told.next().await, Some(1));

        let (input, reads, mut told) = of(HOUR);
        for sent in [request(&[], 1), request(&[], 2), request(&[4], 3)] {
            input.unbounded_send(sent).unwrap();
        }
        assert_eq!(told.next().now_or_never(), Some(Some(3)));
        input.unbounded_send(request(&[], 4)).unwrap();
        assert_eq!(told.next().now_or_never(), None);
        reads.request_commit_index();
        assert_eq!(told.next().now_or_never(), Some(Some(4)));

        let (input, reads, mut told) = of(Duration::ZERO);
        let _read = reads.begin();
        for sent in [request(&[], 5), request(&[6], 5)] {
            input.unbounded_send(sent).unwrap();
        }
        let each = [told.next().now_or_never(), told.next().now_or_never()];
        assert_eq!(each, [Some(Some(5)); 2], "while a read waits, every request is sent");
    }

    #[tokio::test]
    async fn small_requests_keep_the_index_until_somebody_reads_or_much_is_sent() {
        let (reads, (input, requests)) = (Arc::<PendingReads>::default(), mpsc::unbounded());
        let told = Box::pin(paced(requests, reads.clone(), Pace { wait: HOUR, interval: HOUR }));
        let mut told = told.map(|request| (request.entries.len(), request.leader_commit.unwrap().index));
        let mut send = |request| {
            input.unbounded_send(request).unwrap();
            told.next().now_or_never().flatten()
        };
        assert_eq!(send(request(&[2], 1)), Some((1, 1)));
        assert_eq!(send(request(&[3], 2)), Some((1, 1)));
        let mut large = request(&[4], 3);
        large.entries[0].payload = EntryPayload::Normal(Command::new(&[0; UNTOLD_BYTES]));
        assert_eq!(send(large), Some((1, 3)));
        assert_eq!(send(request(&[5], 4)), Some((1, 3)));
        assert_eq!(told.next().now_or_never(), None);
        reads.request_commit_index();
        assert_eq!(told.next().now_or_never(), Some(Some((0, 4))));
    }

    #[tokio::test]
    async fn the_last_request_waits_for_no_other() {
        // Like openraft's stream, this one must not be polled after its end.
        let input = Box::pin(futures::stream::unfold(Some(request(&[], 1)), |last| async move { Some((last?, None)) }));
        let told = paced(input, Arc::default(), Pace { wait: HOUR, interval: HOUR });
        assert_eq!(told.count().now_or_never(), Some(1));
    }
}
