//! Runs statements from a job queue: now, later, or on a schedule.
//!
//! So old rows can be deleted, hours be aggregated and tables be exported every night without an external scheduler.
//! Each statement is a job in the queue [`STATEMENTS`]. Any free gateway leases it, and it is tried again if it fails.
//! It writes its rows only once, because the job's id is the idempotency key.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use raftduck_cluster::control::Control;
use raftduck_cluster::query_log::Logged;
use raftduck_cluster::running::SessionStatus;
use raftduck_cluster::view::ClusterView;
use raftduck_cluster::write_error::WriteError;
use raftduck_jobs::{Call, JobId, Reply, Request};
use raftduck_query::{
    Options, Params, RequestContext, Statement, StatementError, StatementOutcome, StatementRequest, Statements,
};
use raftduck_request::caller::{Bodies, Caller};
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::classify;
use raftduck_sql::token::tokens;
use raftduck_wire::http::{
    CompleteRequest, ExtendRequest, FailRequest, JobInfo, JobState, LeaseRequest, Period, STATEMENTS,
};
use raftduck_wire::process;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::author;
use super::payload::Payload;
use crate::{jobs, statement};

mod export;
mod failure;

pub(crate) use export::export_format;

/// The most statements that a gateway runs at once. Their rows may take all of its memory for rows.
const MAX_RUNNING: usize = 2;
/// How long a gateway waits for a job at the queue, before it checks again whether it reaches every leader.
const WAIT_MS: u32 = 5_000;
const LEASE: Duration = Duration::from_secs(30);
/// The pause if the queue cannot be asked, as in a cluster that is not ready.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause while this gateway does not reach every leader. A lease of a gateway that was killed expires sooner.
const CUT_OFF_PAUSE: Duration = LEASE.saturating_mul(2);
/// The delay after [`StatementError::StoreEnded`], in milliseconds. By then, stores may run the statement again.
const STORE_ENDED_DELAY_MS: u64 = 60_000;
/// How long the query of a new schedule may take to be planned. If it takes longer, it is accepted.
const PLAN_TIMEOUT: Duration = Duration::from_secs(10);
/// The `statement_timeout` of a job that sets none.
const DEFAULT_TIMEOUT: &str = "10min";

/// The parts of the gateway that queued statements share with those of requests.
pub(crate) struct Runner {
    pub control: Arc<Control>,
    pub statements: Arc<Statements>,
    pub bodies: Bodies,
    /// The folder for exports, if this gateway has one.
    pub exports: Option<PathBuf>,
}

/// Runs statements until `stop`. Then it gives those that still run some time to end, because some of them can only be
/// repeated as a whole.
pub(crate) async fn run(runner: Arc<Runner>, stop: CancellationToken) {
    let places = Arc::new(Semaphore::new(MAX_RUNNING));
    let mut running = JoinSet::new();
    let work = async {
        let mut pause = CUT_OFF_PAUSE;
        while let Ok(place) = places.clone().acquire_owned().await {
            let (holder, wait_ms) = (Some(process::name()), next_wait_ms(runner.control.watch(), pause).await);
            pause = CUT_OFF_PAUSE;
            let wanted = LeaseRequest { max: 1, wait_ms, lease_ms: LEASE.as_millis() as u64, holder };
            match jobs::lease(&runner.control, STATEMENTS.to_owned(), wanted, &stop).await {
                Ok(Reply::Jobs(leased)) => {
                    if let Some(job) = leased.into_iter().next() {
                        if wait_ms == 0 {
                            // No other gateway has taken it, so the next one may wait in vain too.
                            pause = Duration::ZERO;
                        }
                        let runner = runner.clone();
                        running.spawn(async move {
                            run_job(&runner, job).await;
                            drop(place);
                        });
                    }
                }
                Ok(_) | Err(_) => sleep(PAUSE).await,
            }
            while running.try_join_next().is_some() {}
        }
    };
    stop.run_until_cancelled(work).await;
    let _ = timeout(runner.control.limits.drain_time, async { while running.join_next().await.is_some() {} }).await;
}

/// Returns when to ask the queue for a job, with how long to wait there.
///
/// A gateway that is cut off from a leader would hold a job until the statement's time is over, while another gateway
/// could run it at once. So it does not wait at the queue, and only takes, after `pause`, what no other has taken.
async fn next_wait_ms(mut view: watch::Receiver<Arc<ClusterView>>, pause: Duration) -> u32 {
    match timeout(pause, view.wait_for(|view| view.reaches_all_leaders())).await {
        Ok(_) => WAIT_MS,
        Err(_) => 0,
    }
}

/// Runs a job's statement, and reports the outcome to the queue.
async fn run_job(runner: &Runner, job: JobInfo) {
    let (Ok(id), lease) = (job.id.parse::<JobId>(), job.lease.unwrap_or_default()) else { return };
    let cancelled = CancellationToken::new();
    let mut running = pin!(run_logged(runner, id, &job, cancelled.clone()));
    let call = tokio::select! {
        outcome = &mut running => match outcome {
            Ok(result) => Call::Complete(id, CompleteRequest { lease, result: to_raw_value(&result).ok() }),
            Err(problem) => {
                let error = failure::text(&problem, &job);
                tracing::warn!(job = job.id, attempt = job.attempt, error, "a statement that runs as a job failed");
                let dead = is_final(&problem) || failure::ends_stores(&problem, &job);
                let delay_ms = (problem.code() == Code::StoreEnded).then_some(STORE_ENDED_DELAY_MS);
                Call::Fail(id, FailRequest { lease, error, dead, delay_ms })
            }
        },
        () = extend_lease(&runner.control, id, lease) => {
            // Writing must not be interrupted, only reading. The gateway that has the job now can only learn that it is
            // done after this one ends.
            if writes(&job) {
                cancelled.cancel();
                let _ = running.await;
            }
            return;
        }
    };
    // If no leader receives the outcome, the job is leased again after its lease has expired. It writes nothing twice.
    let request = Request::new(STATEMENTS.to_owned(), call);
    let _ = jobs::call(&runner.control, request, Instant::now() + LEASE).await;
}

/// Extends the lease until this gateway has lost it, or the job does not exist any more.
async fn extend_lease(control: &Control, id: JobId, lease: u64) {
    loop {
        sleep(LEASE / 3).await;
        let call = Call::Extend(id, ExtendRequest { lease, lease_ms: LEASE.as_millis() as u64 });
        let extended = jobs::call(control, Request::new(STATEMENTS.to_owned(), call), Instant::now() + LEASE);
        if extended.await.is_err_and(|problem| matches!(problem.code(), Code::LeaseOver | Code::NoSuchJob)) {
            return;
        }
    }
}

/// Whether the same statement would always fail.
fn is_final(problem: &Problem) -> bool {
    matches!(
        problem.code(),
        Code::BadBody | Code::BadStatement | Code::NotSupported | Code::Forbidden | Code::BadRequest
    )
}

fn payload_of(job: &JobInfo) -> Result<Payload, Problem> {
    Payload::parse(job.payload.as_deref().unwrap_or(RawValue::NULL))
}

fn writes(job: &JobInfo) -> bool {
    payload_of(job).is_ok_and(|payload| payload.writes)
}

/// Refuses to run a completed statement again. It would write under the same job id, and so write nothing.
pub(crate) async fn check_requeue(control: &Control, id: JobId) -> Result<(), Problem> {
    let request = Request::new(STATEMENTS.to_owned(), Call::Job(id));
    let Reply::Jobs(jobs) = jobs::call(control, request, control.deadline()).await? else { return Ok(()) };
    let is_done = |job: &JobInfo| job.state == JobState::Done && writes(job);
    if jobs.iter().any(is_done) { Err(done_already()) } else { Ok(()) }
}

pub(crate) fn done_already() -> Problem {
    Problem::new(Code::BadRequest, "the statement is done, and a job's statement writes its rows once")
        .hint("add it as a new job")
}

/// Plans the query of a new schedule for some period, and refuses what its author has to correct. Other errors, such as
/// a missing quorum, may be gone when the query is due.
pub(crate) async fn check_query(
    control: &Control,
    statements: &Statements,
    query: &str,
    context: RequestContext,
) -> Result<(), Problem> {
    let sql = format!("EXPLAIN {query}");
    // Some statements have no plan, such as SUMMARIZE. The columns of a PIVOT come from rows that may not exist yet.
    if classify(&sql).is_err() || sql.to_ascii_uppercase().contains("PIVOT") {
        return Ok(());
    }
    let period = Period { since: "2026-01-01T00:00:00.000Z".to_owned(), until: "2026-01-01T01:00:00.000Z".to_owned() };
    let params = Params::from_value(&params(&sql, Some(&period)))?;
    let options = Options { timeout: Some(PLAN_TIMEOUT), allows_partial: true, ..Options::default() };
    let asked = StatementRequest::new(&Statement::parse(&sql)?, params, &options, context)?;
    let Err(mut error) = statement::run(control, statements, &asked).await else { return Ok(()) };
    match &mut error {
        // The offset is not one in the user's statement.
        StatementError::Statement { offset, .. }
        | StatementError::Refused { offset, .. }
        | StatementError::NoSuchTable { offset, .. } => *offset = None,
        _ => return Ok(()),
    }
    Err(error.into())
}

async fn run_logged(runner: &Runner, id: JobId, job: &JobInfo, cancelled: CancellationToken) -> Result<Value, Problem> {
    let payload = payload_of(job)?;
    let author = author::bearer_of(&runner.control, runner.statements.tokens.as_ref(), id, job).await?;
    payload.check_export(&author)?;
    let session = runner.control.running.open(&author, "job", SessionStatus::default);
    let mut context = payload.context(author);
    let logged = Logged::begin(&runner.control, &context.bearer, "job", payload.statement.tag(), &payload.sql);
    let mut logged = logged.of_request(&job.id, &context.meter);
    let listed = logged.list_in(&session);
    context.cancelled = listed.cancelled.clone();
    context.objects = logged.objects.clone();
    let control = runner.control.for_session(&session);
    let mut work = pin!(run_statement(runner, &control, job, &payload, context));
    let outcome = tokio::select! {
        outcome = &mut work => outcome,
        () = cancelled.cancelled() => {
            session.cancel();
            work.await
        }
        // A query ends only when it is dropped.
        () = listed.cancelled.cancelled(), if !payload.writes => Err(StatementError::Cancelled.into()),
    };
    logged.end(outcome.as_ref().map(|result| result.get("rows").and_then(Value::as_u64)));
    outcome
}

async fn run_statement(
    runner: &Runner,
    control: &Control,
    job: &JobInfo,
    payload: &Payload,
    mut context: RequestContext,
) -> Result<Value, Problem> {
    if failure::was_requeued_after_cut(job) {
        let refusal = Problem::new(Code::BadRequest, WriteError::Unfinished.to_string());
        return Err(refusal.cut_short().hint("check what was done, and add a job for the rest"));
    }
    let export =
        payload.export.as_ref().map(|name| export::File::new(runner.exports.as_deref(), name, job)).transpose()?;
    let params = Params::from_value(&params(payload.statement.sql(), job.period.as_ref()))?;
    if context.settings.statement_timeout().is_none() {
        Arc::make_mut(&mut context.settings).set("statement_timeout", DEFAULT_TIMEOUT)?;
    }
    let call = RequestContext {
        key: Some(format!("job-{}", job.id)),
        cut_short: failure::is_partly_done(job),
        room: runner.bodies.growing(Caller::Jobs, 0)?,
        ..context
    };
    let asked = StatementRequest::new(&payload.statement, params, &Options::default(), call)?;
    let answer = match (statement::run(control, &runner.statements, &asked).await?, export) {
        (StatementOutcome::Answer(answer), Some(file)) => return file.write(answer).await,
        // A payload has no query without a file.
        (StatementOutcome::Answer(_), None) => Ok(Value::Null),
        (StatementOutcome::Written(answer), _) => serde_json::to_value(answer),
        (StatementOutcome::Done(answer), _) => serde_json::to_value(answer),
    };
    answer.map_err(|error| Problem::internal(&error))
}

/// The values of `$since` and `$until`, if the statement uses them.
fn params(sql: &str, period: Option<&Period>) -> Value {
    let Some(period) = period else { return Value::Null };
    let named = |name: &str| tokens(sql).iter().any(|token| token.text.eq_ignore_ascii_case(&format!("${name}")));
    let all = [("since", &period.since), ("until", &period.until)];
    let named: Map<_, _> =
        all.into_iter().filter(|(name, _)| named(name)).map(|(name, at)| (name.to_owned(), json!(at))).collect();
    if named.is_empty() { Value::Null } else { named.into() }
}

#[cfg(test)]
mod tests {
    use raftduck_cluster::testkit::seen;
    use raftduck_wire::proto::store::Role::{Follower, Leader};

    use super::*;

    #[tokio::test]
    async fn a_gateway_that_is_cut_off_from_a_leader_leaves_jobs_to_the_others() {
        let (view, seen_by_gateway) = watch::channel(Arc::new(seen([None, Some(Follower), Some(Follower)])));
        assert_eq!(next_wait_ms(seen_by_gateway.clone(), Duration::ZERO).await, 0);
        let mut next = pin!(next_wait_ms(seen_by_gateway, CUT_OFF_PAUSE));
        assert!(futures::poll!(&mut next).is_pending());
        view.send_replace(Arc::new(seen([Some(Leader), None, Some(Follower)])));
        assert_eq!(next.await, WAIT_MS);
    }
}
