//! Lets reads that begin at the same time share one round of read indexes: see [`super::round`].
//!
//! A read may only use a round that began after the read itself. So reads that arrive during a round wait until another
//! store has answered it, and then share the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::pin::pin;

use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use raftduck_model::GroupId;
use tokio::sync::oneshot;

use super::request::ReadIndex;

type ReadIndexes = BTreeMap<GroupId, ReadIndex>;

/// The waiting reads, and the lock for running a round.
#[derive(Default)]
pub(crate) struct SharedRounds {
    turn: tokio::sync::Mutex<()>,
    waiting: Mutex<Vec<WaitingRead>>,
}

struct WaitingRead {
    groups: Vec<GroupId>,
    answer: oneshot::Sender<ReadIndexes>,
}

impl SharedRounds {
    /// Returns what a round for these groups finds that began after this call. One call runs the round for all that
    /// wait: `run` gets the groups of all of them, and streams its results. Groups without a result are left out.
    ///
    /// Other calls wait for the round, so the caller has to poll this future until it returns, or drop it.
    pub(crate) async fn share<L: Stream<Item = ReadIndexes>>(
        &self,
        groups: Vec<GroupId>,
        run: impl FnOnce(BTreeSet<GroupId>) -> L,
    ) -> ReadIndexes {
        let (answer, answered) = oneshot::channel();
        self.waiting.lock().push(WaitingRead { groups: groups.clone(), answer });
        let turn = tokio::select! {
            biased;
            Ok(found) = answered => return found,
            turn = self.turn.lock() => turn,
        };
        // Lets the other calls that have arrived by now join.
        tokio::task::yield_now().await;
        let mut round = Round { reads: take(&mut *self.waiting.lock()), rounds: self };
        // This read runs the round itself, and some callers may be gone.
        round.reads.retain(|read| !read.answer.is_closed());
        let others = round.reads.iter().flat_map(|read| &read.groups);
        let mut results = pin!(run(others.chain(&groups).copied().collect()));
        let (mut found, mut turn) = (ReadIndexes::new(), Some(turn));
        while let Some(more) = results.next().await {
            found.extend(more);
            round.answer_found(&found);
            // The other groups may wait for an election. Reads can begin the next round meanwhile.
            turn = None;
            if has_all(&groups, &found) {
                return select(&groups, &found);
            }
        }
        round.reads.drain(..).for_each(|read| read.answer_with(&found));
        drop(turn);
        select(&groups, &found)
    }
}

impl WaitingRead {
    fn answer_with(self, found: &ReadIndexes) {
        // The caller may be gone.
        let _ = self.answer.send(select(&self.groups, found));
    }
}

fn has_all(groups: &[GroupId], found: &ReadIndexes) -> bool {
    groups.iter().all(|group| found.contains_key(group))
}

fn select(groups: &[GroupId], found: &ReadIndexes) -> ReadIndexes {
    groups.iter().filter_map(|group| Some((*group, *found.get(group)?))).collect()
}

/// The reads in a round. If it is dropped, or ends early with what its own read needs, the others wait for the next
/// one.
struct Round<'a> {
    reads: Vec<WaitingRead>,
    rounds: &'a SharedRounds,
}

impl Round<'_> {
    fn answer_found(&mut self, found: &ReadIndexes) {
        self.reads.extract_if(.., |read| has_all(&read.groups, found)).for_each(|read| read.answer_with(found));
    }
}

impl Drop for Round<'_> {
    fn drop(&mut self) {
        self.rounds.waiting.lock().append(&mut self.reads);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use futures::{poll, stream};
    use raftduck_model::{LogIndex, StoreId};
    use tokio::sync::mpsc;

    use super::*;

    /// Results with the read index `index` for each of these groups.
    fn told(groups: impl IntoIterator<Item = u32>, index: u64) -> ReadIndexes {
        let store = StoreId(uuid::Uuid::from_u128(1));
        let told = ReadIndex { index: LogIndex(index), catalog_version: None, store };
        groups.into_iter().map(|group| (GroupId(group), told)).collect()
    }

    /// A round that finds what is sent, until the sender is dropped.
    fn results_of(mut learned: mpsc::UnboundedReceiver<ReadIndexes>) -> impl Stream<Item = ReadIndexes> {
        stream::poll_fn(move |context| learned.poll_recv(context))
    }

    /// Polls a read until it waits for others. It takes two polls, since the read first lets others of its batch join.
    macro_rules! waits {
        ($read:expr) => {
            for _ in 0..2 {
                assert!(poll!(&mut $read).is_pending());
            }
        };
    }

    #[tokio::test]
    async fn reads_that_arrive_during_a_round_share_the_next_one() {
        let rounds = SharedRounds::default();
        let (learn, learned) = mpsc::unbounded_channel();
        let mut first = Box::pin(rounds.share(vec![GroupId(1)], |_| results_of(learned)));
        waits!(first);
        let later = [vec![1], vec![2], vec![1, 3]].map(|groups| {
            let groups = groups.into_iter().map(GroupId).collect();
            let all = |groups: BTreeSet<GroupId>| told(groups.iter().map(|group| group.0), groups.len() as u64);
            rounds.share(groups, move |groups| stream::iter([all(groups)]))
        });
        let mut later = Box::pin(join_all(later));
        assert!(poll!(&mut later).is_pending());
        learn.send(told([1], 9)).unwrap();
        assert_eq!(first.await, told([1], 9));
        assert_eq!(later.await, [told([1], 3), told([2], 3), told([1, 3], 3)]);
    }

    #[tokio::test]
    async fn reads_do_not_wait_for_an_election_in_another_group() {
        let rounds = SharedRounds::default();
        let (learn, learned) = mpsc::unbounded_channel();
        // The first call still runs its round when the other two arrive. The second then runs one for both of them.
        let (free, begun) = mpsc::unbounded_channel();
        let mut first = Box::pin(rounds.share(vec![GroupId(1)], |_| results_of(begun)));
        waits!(first);
        let mut electing = Box::pin(rounds.share(vec![GroupId(2)], |_| results_of(learned)));
        waits!(electing);
        let mut led = Box::pin(rounds.share(vec![GroupId(3)], |_| stream::iter([told([3], 0)])));
        assert!(poll!(&mut led).is_pending());
        free.send(told([1], 1)).unwrap();
        first.await;
        waits!(electing);
        learn.send(told([3], 7)).unwrap();
        waits!(electing);
        assert_eq!(led.await, told([3], 7));
        assert_eq!(rounds.share(vec![GroupId(4)], |_| stream::iter([told([4], 8)])).await, told([4], 8));
        drop(learn);
        assert_eq!(electing.await, told([], 0));
    }

    #[tokio::test]
    async fn a_dropped_round_blocks_no_other_read() {
        let rounds = SharedRounds::default();
        let mut first = Box::pin(rounds.share(vec![GroupId(1)], |_| stream::pending()));
        waits!(first);
        let mut second = Box::pin(rounds.share(vec![GroupId(1)], |_| stream::pending()));
        waits!(second);
        let others = [3, 4].map(|index| rounds.share(vec![GroupId(1)], move |_| stream::iter([told([1], index)])));
        let mut others = join_all(others);
        assert!(poll!(&mut others).is_pending());
        drop(first);
        // Now the second call runs a round for the others too.
        waits!(second);
        drop(second);
        assert_eq!(others.await, [told([1], 3), told([1], 3)]);
    }
}
