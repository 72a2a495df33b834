//! Tests of calls to queues that are repeated, and of answers that need memory.

use futures::StreamExt;
use futures::future::join_all;
use raftduck_cluster::testkit::{control, control_of, partition};
use raftduck_jobs::JobId;
use raftduck_request::caller::answer_memory::{AnswerMemory, SHORT_BYTES};
use raftduck_wire::proto::store::store_server::Store;
use raftduck_wire::proto::store::{MultiplexRequest, MultiplexResponse, NotLeader, QueueResponse};
use serde::Serialize;
use serde_json::json;
use tokio::sync::watch;
use tonic::Streaming;
use tonic::codegen::BoxStream;

use super::*;

/// What a store answers, by the number of calls before.
type Answer = fn(usize) -> Option<Outcome>;

/// A store whose answers depend on how often it was called before. Without an answer, the call does not end.
struct Fake {
    calls: watch::Sender<usize>,
    answer: Answer,
}

#[tonic::async_trait]
impl Store for Fake {
    async fn queue(&self, _: tonic::Request<QueueRequest>) -> Result<tonic::Response<QueueResponse>, Status> {
        let before = *self.calls.borrow();
        self.calls.send_replace(before + 1);
        match (self.answer)(before) {
            Some(outcome) => Ok(tonic::Response::new(QueueResponse { outcome: Some(outcome) })),
            None => std::future::pending().await,
        }
    }
}

fn says(reply: &impl Serialize) -> Option<Outcome> {
    Some(Outcome::Reply(serde_json::to_vec(reply).unwrap().into()))
}

/// A store without jobs, where no lease may wait.
fn idle() -> Fake {
    Fake { calls: watch::Sender::new(0), answer: |_| says(&Reply::Jobs(Vec::new())) }
}

fn to_emails(call: Call) -> Request {
    Request::new("emails".to_owned(), call)
}

/// Reads from a store while others use all memory for answers, until its first call. Returns what was read, and the
/// number of calls.
async fn read_while_memory_is_short<T>(
    answer: fn(usize) -> Option<Outcome>,
    read: impl AsyncFnOnce(&Control) -> Result<T, Problem>,
) -> (T, usize) {
    let calls = watch::Sender::new(0);
    let control = control(Fake { calls: calls.clone(), answer }).await;
    let others = control.answers.reserve_for_read(usize::MAX).await.unwrap();
    let called = async {
        calls.subscribe().wait_for(|calls| *calls > 0).await.unwrap();
        drop(others);
    };
    let (read, ()) = tokio::join!(read(&control), called);
    (read.unwrap(), *calls.borrow())
}

#[tokio::test]
async fn a_long_payload_waits_until_there_is_memory_for_it() {
    let answer = |_| {
        let job = json!({"id": JobId(1), "state": "ready", "payload": "x".repeat(SHORT_BYTES), "priority": 0,
            "attempt": 0, "attempts": 20, "added_at": ""});
        says(&json!({"jobs": [job]}))
    };
    let read = async |control: &Control| call(control, to_emails(Call::Job(JobId(1))), control.deadline()).await;
    let (reply, calls) = read_while_memory_is_short(answer, read).await;
    assert!(matches!(reply, Reply::Jobs(jobs) if jobs.len() == 1));
    // The first answer was too large and was not read to its end.
    assert_eq!(calls, 2);
}

fn long_list_of_queues() -> serde_json::Value {
    json!({"queues": [{"queue": "x".repeat(listing::LISTED_BYTES), "jobs": {}, "settings": {}}]})
}

#[tokio::test]
async fn a_long_list_of_queues_waits_until_there_is_memory_for_it() {
    let answer = |_| says(&long_list_of_queues());
    let read = async |control: &Control| queues(control, control.deadline()).await;
    let (listed, calls) = read_while_memory_is_short(answer, read).await;
    assert_eq!(listed.len(), 1);
    // Neither the memory for short answers nor that for usual ones was enough.
    assert_eq!(calls, 3);
}

#[tokio::test]
async fn a_list_of_queues_that_never_fits_into_memory_is_refused() {
    let answer = |_| says(&long_list_of_queues());
    let mut control = control(Fake { calls: watch::Sender::new(0), answer }).await;
    control.shared_mut().answers = AnswerMemory::new(8 * COPIES * listing::LISTED_BYTES);
    let problem = queues(&control, control.deadline()).await.err().unwrap();
    assert_eq!(problem.code(), Code::TooLarge);
    assert!(problem.body().hint.as_ref().unwrap().contains("GET /v1/queues/"), "{problem:?}");
}

/// A store that leads many partitions. The first one has a queue that takes as much as one with hundreds of schedules.
struct Scheduled;

#[tonic::async_trait]
impl Store for Scheduled {
    async fn queue(&self, request: tonic::Request<QueueRequest>) -> Result<tonic::Response<QueueResponse>, Status> {
        let length = if request.get_ref().partition == 1 { listing::LISTED_BYTES / 32 } else { 1 };
        let queue = json!({"queue": "x".repeat(length), "jobs": {}, "settings": {}});
        Ok(tonic::Response::new(QueueResponse { outcome: says(&json!({"queues": [queue]})) }))
    }
}

#[tokio::test]
async fn one_partition_may_have_most_of_a_list_of_queues() {
    let mut control = control_of((1..=64).map(partition).collect(), Scheduled).await;
    control.shared_mut().answers = AnswerMemory::new(8 * COPIES * listing::LISTED_BYTES);
    assert_eq!(queues(&control, control.deadline()).await.unwrap().len(), 64);
}

/// A store that answers `Done` on the stream, and without jobs if a call comes alone.
struct Multiplexed;

#[tonic::async_trait]
impl Store for Multiplexed {
    async fn queue(&self, request: tonic::Request<QueueRequest>) -> Result<tonic::Response<QueueResponse>, Status> {
        idle().queue(request).await
    }

    async fn multiplex(
        &self,
        request: tonic::Request<Streaming<MultiplexRequest>>,
    ) -> Result<Response<BoxStream<MultiplexResponse>>, Status> {
        let done = async |_| Some(multiplex::Answer::Queue(QueueResponse { outcome: says(&Reply::Done) }));
        Ok(Response::new(multiplex::serve(request.into_inner(), done).map(Ok).boxed()))
    }
}

#[tokio::test]
async fn calls_whose_answers_can_be_long_are_sent_alone() {
    let control = control(Multiplexed).await;
    while !matches!(call(&control, to_emails(Call::Cancel(JobId(1))), control.deadline()).await, Ok(Reply::Done)) {}
    let looks = [Call::Job(JobId(1)), Call::Look, Call::Queues];
    let answers = join_all(looks.map(|look| call(&control, to_emails(look), control.deadline()))).await;
    assert!(answers.iter().all(|answer| matches!(answer, Ok(Reply::Jobs(_)))));
}

#[tokio::test]
async fn only_what_changes_something_has_an_unknown_outcome() {
    let control = control(Fake { calls: watch::Sender::new(0), answer: |_| None }).await;
    for (wanted, code, hint) in [
        (Call::Look, Code::NoLeader, "this attempt did nothing"),
        (Call::Cancel(JobId(1)), Code::OutcomeUnknown, "retry it"),
        (Call::Add { request: JobId(1), body: None, jobs: Vec::new() }, Code::OutcomeUnknown, "check whether"),
    ] {
        let problem = call(&control, to_emails(wanted), Instant::now()).await.err().unwrap();
        assert!(problem.code() == code && problem.body().to_string().contains(hint), "{problem:?}");
    }
}

#[tokio::test]
async fn a_busy_store_is_asked_less_and_less_often_and_the_answer_says_that_it_is_busy() {
    let answer = |_| Some(Outcome::Refused(Refused { code: StoreCode::Busy.into(), ..Refused::default() }));
    let calls = watch::Sender::new(0);
    let control = control(Fake { calls: calls.clone(), answer }).await;
    let until = Instant::now() + Duration::from_millis(500);
    let refused = call(&control, to_emails(Call::Cancel(JobId(1))), until).await;
    assert_eq!(refused.err().map(|problem| problem.code()), Some(Code::Busy));
    let calls = *calls.borrow();
    assert!(calls < 10, "{calls} calls");
}

/// It refuses at once, and thousands of clients may wait for jobs.
#[tokio::test]
async fn a_leader_without_a_quorum_is_asked_less_and_less_often() {
    let calls = watch::Sender::new(0);
    let answer = |_| Some(Outcome::NotLeader(NotLeader::default()));
    let control = control(Fake { calls: calls.clone(), answer }).await;
    let until = Instant::now() + Duration::from_secs(1);
    let refused = call(&control, to_emails(Call::Cancel(JobId(1))), until).await;
    assert_eq!(refused.err().map(|problem| problem.code()), Some(Code::NoLeader));
    let calls = *calls.borrow();
    assert!(calls < 12, "{calls} calls");
}

#[tokio::test]
async fn a_lease_does_not_wait_at_a_gateway_that_is_shutting_down() {
    let (control, stop) = (control(idle()).await, CancellationToken::new());
    stop.cancel();
    let wanted = LeaseRequest { wait_ms: 60_000, ..LeaseRequest::default() };
    let leased = timeout(Duration::from_secs(20), lease(&control, "emails".to_owned(), wanted, &stop)).await;
    assert!(matches!(leased.unwrap().unwrap(), Reply::Jobs(jobs) if jobs.is_empty()));
}

#[tokio::test]
async fn a_lease_that_may_not_wait_at_the_store_is_retried_with_pauses() {
    let store = idle();
    let calls = store.calls.subscribe();
    let control = control(store).await;
    let wanted = LeaseRequest { wait_ms: 500, ..LeaseRequest::default() };
    let leased = lease(&control, "emails".to_owned(), wanted, &CancellationToken::new()).await;
    assert!(matches!(leased, Ok(Reply::Jobs(jobs)) if jobs.is_empty()));
    // One call per pause, and some that took half of the remaining time.
    let calls = *calls.borrow();
    assert!(calls < 50, "{calls} calls");
}

/// The answers of a store that reports a deletion only when it is asked again.
fn lost_deletion(before: usize, gone: QueueRefusal) -> Option<Outcome> {
    match before {
        0 => Some(Outcome::Refused(Refused { code: StoreCode::UnknownOutcome.into(), ..Refused::default() })),
        _ => says(&Reply::Refused(gone)),
    }
}

#[tokio::test]
async fn a_schedule_or_a_job_is_deleted_also_where_the_first_answer_was_lost() {
    let cases: [(Answer, Call, Code); 2] = [
        (
            |before| lost_deletion(before, QueueRefusal::NoSuchSchedule("nightly".to_owned())),
            Call::Unschedule("nightly".to_owned()),
            Code::NoSuchSchedule,
        ),
        (|before| lost_deletion(before, QueueRefusal::NoSuchJob(JobId(1))), Call::Delete(JobId(1)), Code::NoSuchJob),
    ];
    for (answer, wanted, code) in cases {
        let control = control(Fake { calls: watch::Sender::new(0), answer }).await;
        let delete = async || call(&control, to_emails(wanted.clone()), Instant::now() + Duration::from_secs(20)).await;
        assert!(matches!(delete().await, Ok(Reply::Done)));
        // This attempt is the first, and there is nothing to delete.
        assert_eq!(delete().await.err().map(|problem| problem.code()), Some(code));
    }
}

/// A store of the previous release, which refuses fields that it does not know.
struct Older;

#[tonic::async_trait]
impl Store for Older {
    async fn queue(&self, request: tonic::Request<QueueRequest>) -> Result<tonic::Response<QueueResponse>, Status> {
        let outcome = if String::from_utf8_lossy(&request.get_ref().request).contains("holder") {
            Some(Outcome::Refused(Refused { code: StoreCode::Invalid.into(), ..Refused::default() }))
        } else {
            says(&Reply::Jobs(Vec::new()))
        };
        Ok(tonic::Response::new(QueueResponse { outcome }))
    }
}

#[tokio::test]
async fn older_stores_are_not_told_who_leases_a_job() {
    let control = control(Older).await;
    let wanted = LeaseRequest { holder: Some("worker-7".to_owned()), ..LeaseRequest::default() };
    let leased = lease(&control, "emails".to_owned(), wanted, &CancellationToken::new()).await;
    assert!(matches!(leased, Ok(Reply::Jobs(_))), "{leased:?}");
}

/// A store that notes how much time it gets for a call.
struct Timed(watch::Sender<u32>);

#[tonic::async_trait]
impl Store for Timed {
    async fn queue(&self, request: tonic::Request<QueueRequest>) -> Result<tonic::Response<QueueResponse>, Status> {
        self.0.send_replace(request.get_ref().timeout_ms);
        Ok(tonic::Response::new(QueueResponse { outcome: says(&Reply::Done) }))
    }
}

#[tokio::test]
async fn a_store_can_refuse_a_call_before_the_gateway_gives_it_up() {
    let told = watch::Sender::new(0);
    let control = control(Timed(told.clone())).await;
    let until = Instant::now() + Duration::from_secs(1);
    assert!(matches!(call(&control, to_emails(Call::Cancel(JobId(1))), until).await, Ok(Reply::Done)));
    let told = *told.borrow();
    assert!((1..=900).contains(&told), "{told} ms");
}
