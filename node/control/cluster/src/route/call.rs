//! Calls to stores that append parts.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use raftduck_model::ledger::Writer;
use raftduck_model::{GroupId, Stamp, StoreId, Table};
use raftduck_wire::multiplex::{Answer, Call};
use raftduck_wire::proto::store::part_outcome::Outcome;
use raftduck_wire::proto::store::{AppendRequest, RowsPart};
use raftduck_wire::rope::grpc::append_request;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::Response;

use super::Router;
use super::split::Part;
use crate::view::{ClusterView, never_connected};

/// How long a deposed leader may still take to answer. A frozen one never resets its connection.
const DEPOSED_GRACE: Duration = Duration::from_millis(100);
/// How much earlier than the call's timeout a store has to answer. If its answer came too late, the outcome would be
/// unknown even if nothing was written.
const ANSWER_TIME: Duration = Duration::from_millis(100);

/// The least time that a store gets to admit rows. Rows that it holds back for a larger transaction may be in the way.
const MIN_ADMIT_TIME: Duration = Duration::from_millis(20);

/// How long a call may take.
#[derive(Clone, Copy)]
pub(super) struct CallTimes {
    /// From when on the store refuses rows for which it has no room. With `None`, they wait for as long as they can.
    pub admit_by: Option<Instant>,
    pub deadline: Instant,
}

/// Why a call returned no outcomes.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum NoAnswer {
    /// The request was never sent, so nothing can have been written.
    Unsent,
    Broken,
    TimedOut,
}

/// The outcome of each part, in order.
pub(super) type Outcomes = Result<Vec<Option<Outcome>>, NoAnswer>;

impl Router {
    pub(super) fn on_wire(&self, part: &Part, table: Option<&Table>) -> RowsPart {
        let mut sent = RowsPart { after: self.stamp().0, ..self.mode.apply_to(part.on_wire(table)) };
        if let Some((waiter, table)) = self.mode.waiter.zip(table) {
            (sent.waiter, sent.claimed) = (waiter, part.claimed_rows(table).into_iter().flatten().collect());
        }
        if self.is_for_ledger {
            return RowsPart { ledger: true, transaction: false, ..sent };
        }
        let Some(coordinator) = &self.coordinator else { return sent };
        let (map, mut coordinator) = (self.map(), coordinator.lock());
        coordinator.follow(map);
        let (Writer { txn, epoch }, after) = coordinator.send_to(part.partition);
        RowsPart { txn: Some(txn.into()), epoch, after: sent.after.max(after.0), ..sent }
    }

    /// Takes the stamps from an answer at once, since a transaction is renewed while its other parts are on their way.
    pub(super) fn learn(&self, outcome: &Outcome) {
        let (begun, stamp) = match outcome {
            Outcome::Written(written) => (written.begun, written.stamp),
            Outcome::Refused(refused) => (refused.begun, refused.begun),
            Outcome::NotLeader(_) => return,
        };
        self.observe(Stamp(stamp));
        if let Some(coordinator) = self.coordinator.as_ref().filter(|_| begun > 0) {
            coordinator.lock().observe(Stamp(begun), Stamp(stamp));
        }
    }

    /// Sends parts in one call. The store was chosen by the view `known`. Small parts that `may_share` use the
    /// stream that they share with those of other requests.
    pub(super) async fn send(
        &self,
        known: Arc<ClusterView>,
        store: StoreId,
        parts: Vec<RowsPart>,
        times: CallTimes,
        may_share: bool,
    ) -> Outcomes {
        let began = Instant::now();
        let sent = parts.len();
        let groups = parts.iter().map(|part| GroupId(part.partition)).collect();
        let deposed = deposed(self.view.clone(), known, store, groups);
        let allowed = times.deadline.saturating_duration_since(began);
        let admit_time = times.admit_by.map(|by| by.saturating_duration_since(began).max(MIN_ADMIT_TIME));
        let [timeout_ms, admit_ms] =
            [store_time(allowed), admit_time.unwrap_or_default()].map(|time| time.as_millis() as u32);
        let request = AppendRequest { parts, timeout_ms, admit_ms };
        let outcomes = match self.stores.connection(store) {
            None => Err(NoAnswer::Unsent),
            Some(connection) => {
                let answer = async {
                    if may_share
                        && let Some(Answer::Append(answer)) = connection.call(Call::Append(request.clone())).await?
                    {
                        return Ok(answer);
                    }
                    Box::pin(connection.client().append(append_request(request))).await.map(Response::into_inner)
                };
                tokio::select! {
                    answer = timeout(allowed, answer) => match answer {
                        Ok(Ok(response)) => Ok(response.outcomes),
                        Ok(Err(status)) if status.source().is_some_and(never_connected) => Err(NoAnswer::Unsent),
                        Ok(Err(_)) => Err(NoAnswer::Broken),
                        Err(_) => Err(NoAnswer::TimedOut),
                    },
                    () = deposed => Err(NoAnswer::TimedOut),
                }
            }
        };
        let word = match &outcomes {
            Ok(_) => "ok",
            Err(NoAnswer::TimedOut) => "timeout",
            Err(NoAnswer::Broken | NoAnswer::Unsent) => "broken",
        };
        self.metrics.store_call("append", word, began.elapsed());
        // An answer with another number of outcomes says nothing about any part.
        let outcomes = outcomes?;
        let fits = outcomes.len() == sent;
        fits.then(|| outcomes.into_iter().map(|outcome| outcome.outcome).collect()).ok_or(NoAnswer::Broken)
    }
}

/// The time limit that a store gets for a call with the timeout `allowed`.
pub fn store_time(allowed: Duration) -> Duration {
    allowed.saturating_sub(ANSWER_TIME).max(allowed / 2)
}

/// Returns [`DEPOSED_GRACE`] after other stores have become the leaders of all groups. If the store still leads one of
/// them, the call continues: the store answers for all groups at once, and giving up would send the rows of all of them
/// again.
async fn deposed(
    mut view: watch::Receiver<Arc<ClusterView>>,
    known: Arc<ClusterView>,
    store: StoreId,
    groups: Vec<GroupId>,
) {
    // Only a later term counts. The view may be outdated already: another store may have named this one as the leader.
    let has_successor = |view: &Arc<ClusterView>| {
        groups.iter().all(|group| {
            let term = known.leader(*group).map_or(0, |leader| leader.term);
            view.leader(*group).is_some_and(|leader| leader.ready && leader.term > term && leader.store != store)
        })
    };
    if view.wait_for(has_successor).await.is_err() {
        // The gateway is shutting down, and its calls have their own timeouts.
        std::future::pending::<()>().await;
    }
    sleep(DEPOSED_GRACE).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_has_to_answer_before_its_call_is_given_up() {
        for (allowed, expected) in [(2_000, 1_900), (150, 75), (0, 0)] {
            assert_eq!(store_time(Duration::from_millis(allowed)), Duration::from_millis(expected));
        }
    }
}
