//! `/v1/queues`: adds, processes and manages jobs.

use std::ops::RangeInclusive;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use raftduck_control::caller::{Reservation, Role};
use raftduck_control::{Code, Problem, Session};
use raftduck_jobs::{Call, JobId, MAX_ADDED_JOBS, MAX_LISTED_JOBS, Reply};
use raftduck_model::TableId;
use raftduck_model::hash::{body_digest, key_digest};
use raftduck_wire::http::{
    AddedJobs, CompleteRequest, ExtendRequest, FailRequest, JobInfo, JobState, JobsAnswer, LeaseRequest, NewJob,
    QueueInfo, QueueSettings, QueuesAnswer, SnoozeRequest,
};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use uuid::Uuid;

use super::openapi::Operation;
use super::uri::{Names, query};
use super::{Answered, App, bad, body, check_number, json, session, writer};
use crate::unsent::ExemptFromLimit;

pub(super) mod bulk;
pub(super) mod schedules;

/// The default number of jobs in a list.
const DEFAULT_LIMIT: u32 = 100;
/// How long a lease may be. If it could end on the way to its holder, the job would run out of attempts and be dead,
/// maybe without ever having reached anybody. Some people mean seconds.
const LEASE_MS: RangeInclusive<u64> = 1_000..=24 * 60 * 60 * 1_000;
/// The longest wait for a lease, and the most jobs that are leased at once.
const WAIT_MS: u32 = 60_000;
const MAX_LEASED: u32 = 1_000;
/// The longest name of a client that leases jobs, since it is stored with each of them.
const HOLDER_BYTES: usize = 100;

/// The largest body: a payload and the job's other fields. Together with what is stored of a thousand jobs, it fits
/// into one proposal.
const BODY_BYTES: usize = 5 << 18;

fn parsed<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    let body = body::without_mark(body);
    let body = if body.trim_ascii().is_empty() { b"{}" } else { body };
    serde_json::from_slice(body)
        .map_err(|error| Problem::new(Code::BadBody, format!("the body cannot be read: {error}")))
}

/// Parses the body of a request that writes. Also returns its session, and the memory that is reserved for it.
async fn sent<T: DeserializeOwned>(app: &App, request: &mut Request) -> Result<(T, Session, Reservation), Problem> {
    let session = writer(request)?;
    let (body, reservation) = body::read(app, request, BODY_BYTES).await?;
    Ok((parsed(&body)?, session, reservation))
}

/// A reply of the wrong kind is an internal error.
fn unexpected(reply: &Reply) -> Problem {
    tracing::error!(?reply, "a queue sent a reply of the wrong kind");
    Problem::new(Code::Internal, "the server failed; its log says why")
}

pub(super) async fn add(State(app): State<App>, Names(queue): Names<String>, mut request: Request) -> Answered {
    let session = writer(&request)?;
    let key = body::idempotency_key(request.headers())?;
    let (body, _reservation) = body::read(&app, &mut request, BODY_BYTES).await?;
    let jobs: Vec<NewJob> = match body::without_mark(&body).trim_ascii_start().first() {
        // The jobs are counted before they are parsed, because parsed jobs take far more memory than the body.
        Some(b'[') if parsed::<Vec<IgnoredAny>>(&body)?.len() > MAX_ADDED_JOBS => {
            return Err(bad(format!("a request adds 1 to {MAX_ADDED_JOBS} jobs")).into());
        }
        Some(b'[') => parsed(&body)?,
        Some(_) => vec![parsed(&body)?],
        // Usually, a variable in a script was not set.
        None => return Err(Problem::new(Code::BadBody, "the body is empty: a job without a payload is {}").into()),
    };
    let (request, body) = match key {
        Some(key) => (key_digest(TableId::OF_JOBS, &format!("{queue}/{key}")).0, Some(body_digest(&body).0)),
        None => (Uuid::new_v4().as_u128(), None),
    };
    match session.call_queue(queue, Call::Add { request: JobId(request), body, jobs }).await? {
        Reply::Added(jobs) => Ok(json(&AddedJobs { jobs })),
        reply => Err(unexpected(&reply).into()),
    }
}

fn check_lease(ms: u64) -> Result<(), Problem> {
    if LEASE_MS.contains(&ms) {
        return Ok(());
    }
    Err(bad(format!("lease_ms is {} to {}", LEASE_MS.start(), LEASE_MS.end())))
}

pub(super) async fn lease(State(app): State<App>, Names(queue): Names<String>, mut request: Request) -> Answered {
    let (lease, session, _reservation) = sent::<LeaseRequest>(&app, &mut request).await?;
    check_number("max", lease.max, MAX_LEASED)?;
    if lease.wait_ms > WAIT_MS {
        return Err(bad(format!("wait_ms is up to {WAIT_MS}")).into());
    }
    check_lease(lease.lease_ms)?;
    if lease.holder.as_ref().is_some_and(|holder| holder.len() > HOLDER_BYTES) {
        return Err(bad(format!("holder has up to {HOLDER_BYTES} bytes")).into());
    }
    match session.call_queue(queue, Call::Lease(lease)).await? {
        Reply::Jobs(jobs) => Ok((Extension(ExemptFromLimit), json(&JobsAnswer { jobs })).into_response()),
        reply => Err(unexpected(&reply).into()),
    }
}

/// Executes an action on one job.
pub(super) async fn act(
    State(app): State<App>,
    Names((queue, job, action)): Names<(String, String, String)>,
    mut request: Request,
) -> Answered {
    let session = writer(&request)?;
    let (body, _reservation) = body::read(&app, &mut request, BODY_BYTES).await?;
    let id: JobId = job.parse().map_err(bad)?;
    let wanted =
        match action.as_str() {
            "extend" => {
                let extend: ExtendRequest = parsed(&body)?;
                check_lease(extend.lease_ms)?;
                Call::Extend(id, extend)
            }
            "complete" => Call::Complete(id, parsed::<CompleteRequest>(&body)?),
            "fail" => Call::Fail(id, parsed::<FailRequest>(&body)?),
            "snooze" => Call::Snooze(id, parsed::<SnoozeRequest>(&body)?),
            "cancel" => Call::Cancel(id),
            "requeue" => Call::Requeue(id),
            _ => {
                return Err(Problem::new(Code::NotFound, format!("there is no action {action:.40} for a job")).hint(
                "a job is extended, completed, failed and snoozed by its holder, and cancelled or requeued by all",
            ).into());
            }
        };
    done(&session.call_queue(queue, wanted).await?)
}

fn done(reply: &Reply) -> Answered {
    match reply {
        Reply::Done => Ok(StatusCode::NO_CONTENT.into_response()),
        reply => Err(unexpected(reply).into()),
    }
}

pub(super) async fn delete(Names((queue, job)): Names<(String, String)>, request: Request) -> Answered {
    let session = writer(&request)?;
    done(&session.call_queue(queue, Call::Delete(job.parse().map_err(bad)?)).await?)
}

pub(super) async fn job(Names((queue, job)): Names<(String, String)>, request: Request) -> Answered {
    let session = session(&request)?;
    match session.call_queue(queue, Call::Job(job.parse().map_err(bad)?)).await? {
        Reply::Jobs(jobs) if jobs.len() == 1 => Ok(json(&jobs.first())),
        reply => Err(unexpected(&reply).into()),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListOptions {
    state: Option<JobState>,
    after: Option<String>,
    limit: Option<u32>,
}

pub(super) async fn list(Names(queue): Names<String>, request: Request) -> Answered {
    let ListOptions { state, after, limit } = query(&request)?;
    let after = after.map(|after| after.parse().map_err(bad)).transpose()?;
    let (state, limit) = (state.unwrap_or(JobState::Ready), limit.unwrap_or(DEFAULT_LIMIT));
    check_number("limit", limit, MAX_LISTED_JOBS)?;
    let session = session(&request)?;
    match session.call_queue(queue, Call::Jobs { state, after, limit }).await? {
        Reply::Jobs(jobs) => Ok(json(&JobsAnswer { jobs })),
        reply => Err(unexpected(&reply).into()),
    }
}

pub(super) async fn all(request: Request) -> Answered {
    let queues = session(&request)?.queues().await?;
    Ok(json(&QueuesAnswer { queues }))
}

pub(super) async fn one(Names(queue): Names<String>, request: Request) -> Answered {
    let session = session(&request)?;
    match session.call_queue(queue, Call::Look).await? {
        Reply::Queues(queues) if queues.len() == 1 => Ok(json(&queues.first())),
        reply => Err(unexpected(&reply).into()),
    }
}

pub(super) async fn set(State(app): State<App>, Names(queue): Names<String>, mut request: Request) -> Answered {
    let (settings, session, _reservation) = sent::<QueueSettings>(&app, &mut request).await?;
    done(&session.call_queue(queue, Call::Set(settings)).await?)
}

fn of_queue(operation: Operation) -> Operation {
    operation.name("queue", "emails", "The queue's name; a queue is created with its first job")
}

fn of_job(operation: Operation) -> Operation {
    of_queue(operation).name("job", "00000000000000000000000000000001", "The job's id").fails(&[Code::NoSuchJob])
}

/// One job, or an array of them.
#[derive(JsonSchema)]
#[serde(untagged)]
#[allow(dead_code)] // Only its schema is of use.
enum NewJobs {
    One(NewJob),
    Several(Vec<NewJob>),
}

pub(super) fn about_add() -> Operation {
    of_queue(Operation::of(Role::Write, "Adds a job, or an array of up to 1000"))
        .takes::<NewJobs>()
        .repeatable()
        .answers::<AddedJobs>("They are on a quorum of volumes")
        .changes_values()
        .fails(&[Code::KeyReused, Code::QueueDraining, Code::NoSuchJob])
}

pub(super) fn about_lease() -> Operation {
    of_queue(Operation::of(Role::Write, "Leases the next jobs, and waits if there are none"))
        .takes::<LeaseRequest>()
        .or_nothing()
        .answers::<JobsAnswer>("The jobs, or none")
        .changes_values()
}

/// The parameters of the action. `cancel` and `requeue` have none.
#[derive(JsonSchema)]
#[serde(untagged)]
#[allow(dead_code)] // Only its schema is of use.
enum ActRequest {
    Extend(ExtendRequest),
    Complete(CompleteRequest),
    Fail(FailRequest),
    Snooze(SnoozeRequest),
}

pub(super) fn about_act() -> Operation {
    of_job(Operation::of(Role::Write, "Extends, completes, fails, snoozes, cancels or requeues a job"))
        .name("action", "complete", "`extend`, `complete`, `fail`, `snooze`, `cancel` or `requeue`")
        .takes::<ActRequest>()
        .or_nothing()
        .answers_nothing(204, "The job was changed")
        .changes_values()
        .fails(&[Code::LeaseOver, Code::NotFound])
}

pub(super) fn about_delete() -> Operation {
    of_job(Operation::of(Role::Write, "Deletes a job that is not running, with its payload and its result"))
        .answers_nothing(204, "It is deleted")
        .changes_values()
}

pub(super) fn about_job() -> Operation {
    of_job(Operation::of(Role::Read, "A job with its payload, its result and its failures"))
        .answers::<JobInfo>("The job")
        .fails(&[Code::NotReady, Code::NoLeader])
}

pub(super) fn about_list() -> Operation {
    of_queue(Operation::of(Role::Read, "Jobs in one state"))
        .query("state", "string", "Their state; `ready` by default")
        .query("after", "string", "Only jobs after this one")
        .query("limit", "integer", "The most jobs to return, up to 1000; 100 by default")
        .answers::<JobsAnswer>("The jobs, without payloads")
        .fails(&[Code::NotReady, Code::NoLeader, Code::NoSuchJob])
}

pub(super) fn about_all() -> Operation {
    Operation::of(Role::Read, "All queues").answers::<QueuesAnswer>("By name").fails(&[
        Code::NotReady,
        Code::NoLeader,
        Code::TooLarge,
    ])
}

pub(super) fn about_one() -> Operation {
    of_queue(Operation::of(Role::Read, "The state of a queue"))
        .answers::<QueueInfo>("The queue")
        .fails(&[Code::NotReady, Code::NoLeader])
}

pub(super) fn about_set() -> Operation {
    of_queue(Operation::of(Role::Write, "Changes a queue's settings"))
        .takes::<QueueSettings>()
        .answers_nothing(204, "The settings were changed")
        .changes_values()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use raftduck_control::{DatabaseName, testkit};

    use super::*;

    #[tokio::test]
    async fn a_limit_beyond_the_longest_list_is_refused() {
        for limit in [0, MAX_LISTED_JOBS + 1] {
            let request = axum::http::Request::get(format!("/?limit={limit}")).body(Body::empty()).unwrap();
            let refused = list(Names("mail".to_owned()), request).await;
            assert_eq!(refused.err().map(|problem| problem.0.code()), Some(Code::BadRequest), "{limit}");
        }
    }

    #[test]
    fn jobs_may_begin_with_a_byte_order_mark() {
        assert_eq!(parsed::<Vec<NewJob>>("\u{feff}[{}]".as_bytes()).unwrap().len(), 1);
    }

    /// Its job was dead after 20 leases that had ended before their holders could complete it.
    #[tokio::test]
    async fn a_lease_that_would_end_on_its_way_is_refused() {
        let app = App::behind(testkit::table(Vec::new())).await;
        let session = app.session(app.auth.bearer(None).unwrap(), "http", DatabaseName::Memory).unwrap();
        let request = |body: &'static str| {
            let mut request = Request::new(Body::from(body));
            request.extensions_mut().insert(session.clone());
            request
        };
        let leased = lease(State(app.clone()), Names("mail".to_owned()), request(r#"{"lease_ms": 30}"#)).await;
        let job = Names(("mail".to_owned(), JobId(1).to_string(), "extend".to_owned()));
        let extended = act(State(app), job, request(r#"{"lease": 1, "lease_ms": 999}"#)).await;
        for refused in [leased, extended] {
            assert_eq!(refused.err().map(|problem| problem.0.code()), Some(Code::BadRequest));
        }
    }
}
