use std::future::pending;
use std::sync::Arc;

use futures::FutureExt;
use raftduck_jobs::JobId;
use raftduck_model::{GroupId, LogTime, PartitionId, ReplicaId, Stamp};
use raftduck_wire::http::{JobFailure, JobState, LeaseRequest, NewJob};

use super::*;
use crate::admission::permits;
use crate::leadership::clock::LogClock;
use crate::lookahead::Lookahead;
use crate::member::Member;
use crate::replicas::tests::member;
use crate::testing::NoRows;

const FIRST: JobId = JobId(1 << 64);
const DONE: Decision = Decision::Done { held: true, index: LogIndex(1) };

/// A manager with so many jobs in queue `q`.
async fn manager(member: &Member, jobs: usize) -> QueueManager {
    let group = member.host.open(GroupId(2), ReplicaId(10), Arc::new(NoRows)).await.unwrap();
    let context = member.leader_context(
        group,
        1,
        Arc::new(Lookahead::new(PartitionId(2), Arc::new(NoRows), None, Arc::default())),
        LogClock::start(LogTime(0), 0),
        Stamp::default(),
    );
    let mut manager = QueueManager::new(LeaderContext { wall_clock: || 0, ..context });
    let call = Call::Add { request: FIRST, body: None, jobs: vec![NewJob::default(); jobs] };
    let added = manager.queues.call(Request::new("q".to_owned(), call), Now::default());
    assert!(matches!(added, Reply::Added(_)), "{added:?}");
    manager
}

fn take(manager: &mut QueueManager, call: Call) -> oneshot::Receiver<CallOutcome> {
    let (reply, answer) = oneshot::channel();
    let request = Request::new("q".to_owned(), call);
    manager.handle(QueueCall { request, claim: None, bytes: 0, admission: None, reply });
    answer
}

/// Hundreds of calls for one long job were answered at once, each with a copy.
#[tokio::test]
async fn a_reply_waits_until_those_before_it_have_left_room() {
    let member = member().await;
    let mut manager = manager(&member, 1).await;
    let [mut one, mut other] = [(); 2].map(|()| take(&mut manager, Call::Job(FIRST)));
    let mut pending_replies = std::mem::take(&mut manager.pending_replies);
    for pending in &mut pending_replies {
        let Reply::Jobs(jobs) = &mut pending.reply else { continue };
        let error = "x".repeat(REPLY_BYTES / 2 + 1);
        jobs[0].failures.push(JobFailure { attempt: 1, at: String::new(), error });
    }
    let mut settled = Box::pin(manager.settle(Batch { pending_replies, only_read: false, decision: DONE }));
    assert!(futures::poll!(&mut settled).is_pending());
    let first = one.try_recv().unwrap();
    assert!(other.try_recv().is_err());
    drop(first);
    settled.await;
    assert!(matches!(other.try_recv(), Ok(CallOutcome::Reply(..))));
}

#[tokio::test]
async fn small_jobs_wait_for_no_large_ones() {
    let member = member().await;
    let mut manager = manager(&member, 1).await;
    let _large = member.reply_budget.clone().try_acquire_many_owned(permits(REPLY_BYTES)).unwrap();
    let mut small = take(&mut manager, Call::Job(FIRST));
    let pending_replies = std::mem::take(&mut manager.pending_replies);
    manager.settle(Batch { pending_replies, only_read: false, decision: DONE }).now_or_never().unwrap();
    assert!(matches!(small.try_recv(), Ok(CallOutcome::Reply(..))));
}

#[tokio::test]
async fn few_long_lists_are_made_at_once_but_many_leases() {
    let member = member().await;
    let mut manager = manager(&member, MAX_LISTED_JOBS as usize).await;
    let _leased = take(&mut manager, Call::Lease(LeaseRequest { max: MAX_LISTED_JOBS, ..LeaseRequest::default() }));
    let list = |limit| Call::Jobs { state: JobState::Running, after: None, limit };
    let _short = take(&mut manager, list(1));
    assert!(manager.accepts_more());
    let _long = take(&mut manager, list(MAX_LISTED_JOBS));
    assert!(!manager.accepts_more());
}

#[tokio::test]
async fn without_a_quorum_the_queues_are_not_read_again_and_calls_are_refused() {
    let member = member().await;
    let mut manager = manager(&member, 1).await;
    let ((calls, mut queue), (reply, answer)) = (mpsc::channel(1), oneshot::channel());
    let request = Request::new("q".to_owned(), Call::Look);
    calls.try_send(QueueCall { request, claim: None, bytes: 0, admission: None, reply }).unwrap();
    let is_refused = tokio::select! {
        () = manager.reload_with_quorum(&mut queue) => false,
        answer = answer => matches!(answer, Ok(CallOutcome::Retry)),
    };
    assert!(is_refused && !manager.queues.infos(Now::default()).is_empty(), "the applied state has no queues");
}

/// They held memory that was missing in the partitions that have a quorum.
#[tokio::test]
async fn calls_do_not_wait_for_ever_behind_proposals_without_a_majority() {
    let member = member().await;
    let mut manager = manager(&member, 1).await;
    for _ in 0..MAX_BATCHES {
        manager.batches.push_back(Box::pin(pending::<Batch>()));
    }
    manager.stall = Stall::long();
    let ((calls, queue), (reply, answer)) = (mpsc::channel(1), oneshot::channel());
    let request = Request::new("q".to_owned(), Call::Look);
    calls.try_send(QueueCall { request, claim: None, bytes: 0, admission: None, reply }).unwrap();
    drop(calls);
    manager.run(queue).await;
    assert!(matches!(answer.await, Ok(CallOutcome::Retry)));
}

/// The next leader continues from the last entry's time, so a delay would start again.
#[tokio::test]
async fn log_time_that_something_waits_for_is_written_though_nothing_else_is() {
    let member = member().await;
    let mut manager = manager(&member, 1).await;
    manager.queues.take_changes(Now::default());
    manager.context.clock = LogClock::start(LogTime(1 << 40), 0);
    let is_written = |manager: &mut QueueManager| {
        manager.advance();
        manager.queues.take_changes(Now::default()).is_some()
    };
    assert!(!is_written(&mut manager));
    let job = NewJob { delay_ms: Some(3_600_000), ..NewJob::default() };
    let call = Call::Add { request: JobId(2 << 64), body: None, jobs: vec![job] };
    let now = manager.now();
    manager.queues.call(Request::new("q".to_owned(), call), now);
    manager.queues.take_changes(now);
    assert!(is_written(&mut manager));
}

/// Only one proposal a second forgot jobs, and jobs could finish faster than that.
#[tokio::test]
async fn where_memory_is_short_one_proposal_after_another_forgets_jobs() {
    let member = member().await;
    let mut manager = manager(&member, 1_000).await;
    for place in 0..1_000 {
        let call = Call::Cancel(FIRST.at(place));
        manager.queues.call(Request::new("q".to_owned(), call), Now::default());
    }
    manager.queues.take_changes(Now::default());
    // Limits a proposal so that it has room for only some of them.
    manager.queues.limit_pending(MAX_PENDING_BYTES / 8);
    // Ten minutes later.
    manager.context.clock = LogClock::start(LogTime(600_000_000), 0);
    for _ in 0..10 {
        manager.advance();
        manager.queues.take_changes(Now::default());
    }
    assert!(manager.queues.infos(Now::default()).is_empty());
}
