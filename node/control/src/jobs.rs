//! Job queues: sends each call to the leader of the queue's partition, and retries until it has answered. The queue's
//! name determines the partition.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::require;
use raftduck_cluster::route::store_time;
use raftduck_cluster::view::never_connected;
use raftduck_jobs::{Call, MAX_LISTED_JOBS, QueueRefusal, Reply, Request, check_name};
use raftduck_model::{Feature, PartitionId, Partitioning, StoreId};
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::LeaseRequest;
use raftduck_wire::multiplex::{self, Answer};
use raftduck_wire::proto::store::queue_response::Outcome;
use raftduck_wire::proto::store::refused::Code as StoreCode;
use raftduck_wire::proto::store::{QueueRequest, Refused};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status};

pub(crate) mod admission;
pub(crate) mod author;
mod listing;
mod payload;
pub(crate) mod statements;

pub(crate) use listing::queues;

/// The timeout of one attempt, without the time that a lease waits there, and the pause before the next attempt.
const ATTEMPT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(25);
/// The pause doubles up to this while the store is busy, or while its leader refuses because it has no quorum.
const BUSY_PAUSE: Duration = Duration::from_secs(1);
const NO_QUORUM_PAUSE: Duration = Duration::from_millis(200);
/// If less time than this is left, there is no other attempt. An answer that came too late would make the outcome
/// unknown, even if no store has taken the call.
const LAST_ATTEMPT: Duration = Duration::from_millis(200);
/// The longest time that a lease waits at one leader, which may have lost its leadership without reporting it.
const WAIT: Duration = Duration::from_secs(5);
/// The largest size of a job with its payload and result, and the usual size of one in a list.
const JOB_BYTES: usize = 2 << 20;
const LISTED_JOB_BYTES: usize = 8 << 10;
/// An answer is in memory three times: as it was received, as it was parsed, and as it is sent on.
const COPIES: usize = 3;

/// Executes a call to a queue, and returns its result. All calls may be repeated.
pub(crate) async fn call(control: &Control, request: Request, deadline: Instant) -> Result<Reply, Problem> {
    check_name(&request.queue).map_err(|detail| Problem::new(Code::BadRequest, detail))?;
    require(control, "queues", Feature::KeyValues.level())?;
    let ask = |most| ask(control, |map| Some(map.of_name(&request.queue)), &request, most, deadline);
    let reply = match &request.call {
        Call::Job(_) => control.answers.read(COPIES * JOB_BYTES, ask).await?,
        Call::Jobs { limit, .. } => {
            let bytes = LISTED_JOB_BYTES * (*limit).min(MAX_LISTED_JOBS) as usize;
            control.answers.read(COPIES * bytes, ask).await?
        }
        _ => ask(None).await?,
    };
    match reply {
        Reply::Refused(refusal) => Err(refused(&refusal)),
        reply => Ok(reply),
    }
}

/// Leases jobs. If there are none, waits for the first as long as the call says, but hardly longer than until `stop`.
pub(crate) async fn lease(
    control: &Control,
    queue: String,
    lease: LeaseRequest,
    stop: &CancellationToken,
) -> Result<Reply, Problem> {
    let until = Instant::now() + Duration::from_millis(lease.wait_ms.into());
    let holder = lease.holder.filter(|_| control.view().meta.has(Feature::JobHolders));
    let mut request = Request::new(queue, Call::Lease(LeaseRequest { holder, ..lease }));
    loop {
        let asked = Instant::now();
        let wait = until.saturating_duration_since(asked).min(WAIT);
        if let Call::Lease(lease) = &mut request.call {
            lease.wait_ms = wait.as_millis() as u32;
        }
        match call(control, request.clone(), control.deadline() + wait).await? {
            Reply::Jobs(jobs) if jobs.is_empty() && Instant::now() < until && !stop.is_cancelled() => {
                // The store answered at once, because too many leases wait there already.
                if asked.elapsed() < wait / 2 {
                    sleep(PAUSE).await;
                }
            }
            reply => return Ok(reply),
        }
    }
}

/// Why the last attempt returned no reply.
enum AttemptFailure {
    /// Another store may be the leader, or there is none yet.
    NotLeader(Option<StoreId>),
    Refused(Refused),
    Status(Status),
    Late,
}

impl AttemptFailure {
    /// Whether the call may have been executed nevertheless.
    fn may_be_done(&self) -> bool {
        match self {
            Self::NotLeader(_) => false,
            Self::Refused(refused) => matches!(refused.code(), StoreCode::UnknownOutcome | StoreCode::Unspecified),
            Self::Status(status) => !status.source().is_some_and(never_connected),
            Self::Late => true,
        }
    }
}

/// Asks the leader of the partition that `route` finds in the newest map, until it has answered. An answer of more than
/// `most` bytes is an error, if `most` is set.
async fn ask(
    control: &Control,
    route: impl Fn(Partitioning) -> Option<PartitionId>,
    request: &Request,
    most: Option<usize>,
    deadline: Instant,
) -> Result<Reply, Problem> {
    let text: Bytes = serde_json::to_vec(request).map_err(|error| Problem::internal(&error))?.into();
    // How long the call itself may wait at the leader.
    let waits = match &request.call {
        Call::Lease(lease) => Duration::from_millis(lease.wait_ms.into()),
        _ => Duration::ZERO,
    };
    // A lease is sent alone, because its jobs are returned if the client disconnects, which the store learns from the
    // end of the call. Reads are sent alone, because their answers can be long.
    let mut may_share = !request.call.is_read() && !matches!(request.call, Call::Lease(_));
    let deletes = matches!(request.call, Call::Unschedule(_) | Call::Delete(_));
    let (mut hint, mut may_be_done, mut pause) = (None, false, PAUSE);
    loop {
        let map = control.router.map();
        let partition = route(map).ok_or_else(|| Problem::busy("a partition is being split"))?;
        let leader = hint.or_else(|| control.view().leader(partition.group()).map(|leader| leader.store));
        let allowed = deadline.saturating_duration_since(Instant::now()).min(ATTEMPT + waits);
        let timeout_ms = store_time(allowed).as_millis() as u32;
        let call = QueueRequest { partition: partition.0, request: text.clone(), timeout_ms, splits: map.splits };
        let answer = match leader {
            Some(leader) => attempt(control, leader, call, may_share, most, allowed).await,
            None => Err(AttemptFailure::NotLeader(None)),
        };
        let failure = match answer {
            // It was deleted by an earlier attempt whose answer was lost.
            Ok(Reply::Refused(QueueRefusal::NoSuchSchedule(_) | QueueRefusal::NoSuchJob(_)))
                if deletes && may_be_done =>
            {
                return Ok(Reply::Done);
            }
            Ok(reply) => return Ok(reply),
            Err(failure) => failure,
        };
        // The call may have broken the stream that it was in.
        may_share = false;
        may_be_done |= !request.call.is_read() && failure.may_be_done();
        let left = deadline.saturating_duration_since(Instant::now());
        let permanent_error = permanent_error(&failure);
        pause = pause.min(match &failure {
            AttemptFailure::Refused(refused) if refused.code() == StoreCode::Busy => BUSY_PAUSE,
            AttemptFailure::NotLeader(None) if leader.is_some() => NO_QUORUM_PAUSE,
            _ => PAUSE,
        });
        if permanent_error.is_some() || left < pause + LAST_ATTEMPT {
            return Err(permanent_error
                .filter(|_| !may_be_done)
                .unwrap_or_else(|| deadline_error(partition, &request.call, &failure, may_be_done)));
        }
        hint = if let AttemptFailure::NotLeader(leader) = failure { leader } else { None };
        sleep(pause).await;
        pause *= 2;
    }
}

async fn attempt(
    control: &Control,
    leader: StoreId,
    call: QueueRequest,
    may_share: bool,
    most: Option<usize>,
    allowed: Duration,
) -> Result<Reply, AttemptFailure> {
    let Some(connection) = control.stores.connection(leader) else { return Err(AttemptFailure::NotLeader(None)) };
    let answer = async {
        if may_share && let Some(Answer::Queue(answer)) = connection.call(multiplex::Call::Queue(call.clone())).await? {
            return Ok(answer);
        }
        let mut store = connection.client();
        if let Some(most) = most {
            store = store.max_decoding_message_size(most);
        }
        Box::pin(store.queue(call)).await.map(Response::into_inner)
    };
    let answer = timeout(allowed, answer).await.map_err(|_| AttemptFailure::Late)?.map_err(AttemptFailure::Status)?;
    match answer.outcome {
        Some(Outcome::Reply(reply)) => {
            serde_json::from_slice(&reply).map_err(|error| AttemptFailure::Status(Status::internal(error.to_string())))
        }
        Some(Outcome::NotLeader(other)) => {
            Err(AttemptFailure::NotLeader(other.leader_store.parse().ok().filter(|other| *other != leader)))
        }
        Some(Outcome::Refused(refused)) => Err(AttemptFailure::Refused(refused)),
        None => Err(AttemptFailure::Late),
    }
}

/// The error, if another attempt would fail in the same way; `None` if it may succeed.
fn permanent_error(failure: &AttemptFailure) -> Option<Problem> {
    let refused = match failure {
        AttemptFailure::Refused(refused) => refused,
        // The length comes first, and the rest of the answer is not read.
        AttemptFailure::Status(status) if status.code() == tonic::Code::OutOfRange => {
            return Some(Problem::new(Code::TooLarge, status.message()));
        }
        _ => return None,
    };
    let problem = match refused.code() {
        StoreCode::DiskFull => Problem::new(Code::DiskFull, refused.detail.clone()),
        StoreCode::MemoryFull => Problem::new(Code::MemoryFull, refused.detail.clone()),
        StoreCode::Invalid => Problem::new(Code::NotReady, refused.detail.clone())
            .hint("when every store runs this gateway's release, `raftduck finalise` ends the upgrade"),
        _ => return None,
    };
    Some(problem)
}

fn deadline_error(partition: PartitionId, call: &Call, failure: &AttemptFailure, may_be_done: bool) -> Problem {
    let why = match failure {
        AttemptFailure::Refused(refused) => refused.detail.clone(),
        AttemptFailure::Late => format!("partition {partition} did not respond in time"),
        AttemptFailure::NotLeader(_) => format!("partition {partition} has no leader"),
        AttemptFailure::Status(status) => format!("partition {partition} cannot be asked: {}", status.message()),
    };
    if may_be_done {
        let may_add_twice = matches!(call, Call::Add { body: None, .. });
        let careful = "check whether the jobs exist before you add them again: the request had no Idempotency-Key";
        return Problem::new(Code::OutcomeUnknown, why).hint(if may_add_twice { careful } else { "retry it" });
    }
    match failure {
        AttemptFailure::Refused(refused) if refused.code() != StoreCode::UnknownOutcome => Problem::busy(why),
        _ => Problem::no_leader(why),
    }
}

pub(crate) fn refused(refusal: &QueueRefusal) -> Problem {
    let problem = |code| Problem::new(code, refusal.to_string());
    match refusal {
        QueueRefusal::Bad(_) => problem(Code::BadRequest),
        QueueRefusal::NoSuchJob(_) => problem(Code::NoSuchJob).hint("jobs are forgotten a while after they are over"),
        QueueRefusal::NoSuchSchedule(_) => problem(Code::NoSuchSchedule),
        QueueRefusal::LeaseOver { .. } => {
            problem(Code::LeaseOver).hint("it expired, or the job was cancelled: another client may be processing it")
        }
        QueueRefusal::Draining => problem(Code::QueueDraining).hint(
            "`raftduck queue resume QUEUE` lets it take jobs again; PUT /v1/queues/{queue} replaces all of its \
             settings",
        ),
        QueueRefusal::KeyReused => problem(Code::KeyReused).hint("use a new key for other jobs"),
    }
}

#[cfg(test)]
mod tests;
