//! Runs statements from a job queue: now, later, or on a schedule.
//!
//! So old rows can be deleted, hours be aggregated and tables be exported every night without an external scheduler.
//! Each statement is a job in the queue [`STATEMENTS`]. Any free gateway leases it, and it is tried again if it fails.
//! It writes its rows only once, because the job's id is the idempotency key.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use raftduck_jobs::{Call, JobId, LEASE_EXPIRED, Reply, Request, TIMED_OUT};
use raftduck_model::limits;
use raftduck_sql::classify;
use raftduck_sql::token::tokens;
use raftduck_wire::http::{
    CompleteRequest, ExtendRequest, FailRequest, JobFailure, JobInfo, JobState, LeaseRequest, Period, STATEMENTS,
    StatementJob, WriteState,
};
use raftduck_wire::process;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::caller::{Bearer, Bodies, Caller, Role};
use crate::control::Control;
use crate::jobs;
use crate::meter::Meter;
use crate::problem::{Code, Problem};
use crate::statement::{
    self, Options, Params, RequestContext, Statement, StatementError, StatementOutcome, StatementRequest, Statements,
    required_role,
};
use crate::view::ClusterView;
use crate::write::WriteError;

mod export;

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
/// How long after an attempt the partitions still remember it, unless each takes 170 other keys per second.
const REMEMBERED: SignedDuration = SignedDuration::from_mins(10);
/// How the error [`StatementError::StoreEnded`] begins, and the delay after it, in milliseconds. By then, the gateway
/// lets stores run the statement again.
const STORE_ENDED: &str = "a store ended while it ran this statement";
const STORE_ENDED_DELAY_MS: u64 = 60_000;
/// How long the query of a new schedule may take to be planned. If it takes longer, it is accepted.
const PLAN_TIMEOUT: Duration = Duration::from_secs(10);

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
    let mut running = pin!(run_statement(runner, &job, cancelled.clone()));
    let call = tokio::select! {
        outcome = &mut running => match outcome {
            Ok(result) => Call::Complete(id, CompleteRequest { lease, result: to_raw_value(&result).ok() }),
            Err(problem) => {
                let body = problem.body();
                let hint = body.hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
                let partly = if has_rows(&problem) { PARTLY_DONE } else { "" };
                let error = format!("{partly}{}{hint}", body.detail);
                tracing::warn!(job = job.id, attempt = job.attempt, error, "a statement that runs as a job failed");
                let dead = is_final(&problem) || ends_stores(&problem, &job);
                let delay_ms = (problem.code() == Code::StoreEnded).then_some(STORE_ENDED_DELAY_MS);
                Call::Fail(id, FailRequest { lease, error, dead, delay_ms })
            }
        },
        () = extend_lease(&runner.control, id, lease) => {
            // Writing must not be interrupted, only reading. The gateway that has the job now can only learn that it is
            // done after this one ends.
            if writes(job.payload.as_deref().unwrap_or(RawValue::NULL)) {
                cancelled.cancel();
                let _ = running.await;
            }
            return;
        }
    };
    // If no leader receives the outcome, the job is leased again after its lease has expired. It writes nothing twice.
    let request = Request { queue: STATEMENTS.to_owned(), call };
    let _ = jobs::call(&runner.control, request, Instant::now() + LEASE).await;
}

/// Extends the lease until this gateway has lost it, or the job does not exist any more.
async fn extend_lease(control: &Control, id: JobId, lease: u64) {
    loop {
        sleep(LEASE / 3).await;
        let call = Call::Extend(id, ExtendRequest { lease, lease_ms: LEASE.as_millis() as u64 });
        let extended = jobs::call(control, Request { queue: STATEMENTS.to_owned(), call }, Instant::now() + LEASE);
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

/// Whether stores have ended in two attempts, which is hardly a coincidence. Each further one could end another store,
/// since only the gateway that ran the statement knows of it.
fn ends_stores(problem: &Problem, job: &JobInfo) -> bool {
    problem.code() == Code::StoreEnded && job.failures.iter().any(|failure| failure.error.starts_with(STORE_ENDED))
}

/// The beginning of the error of an attempt that has written some of its rows.
const PARTLY_DONE: &str = "a part of it is done: ";

/// Whether the error says that some rows were written. If no leader answered, most likely nothing was written, and the
/// job continues by itself once there is a quorum.
fn has_rows(problem: &Problem) -> bool {
    let are_in = |state| matches!(state, WriteState::Written | WriteState::PartlyWritten);
    problem.body().outcomes.iter().any(|outcome| are_in(outcome.outcome))
}

/// Whether any attempt from number `since` on found that an earlier attempt had been cut short. Then no attempt may
/// begin again, since it could write all rows a second time.
fn was_cut_short(job: &JobInfo, since: u32) -> bool {
    let cut_short = WriteError::Unfinished.to_string();
    job.failures.iter().any(|failure| failure.attempt >= since && failure.error.starts_with(&cut_short))
}

/// Whether an attempt has written something, or may have. The partitions may not know it any more: they forget the
/// job's key after a day, or once they have too many others.
fn is_partly_done(job: &JobInfo) -> bool {
    let is_partly = |failure: &JobFailure| failure.error.starts_with(PARTLY_DONE) || may_be_forgotten(failure);
    was_cut_short(job, 0) || job.failures.iter().any(is_partly)
}

/// Whether the attempt ended without a report, as when its gateway was killed, and the partitions may have forgotten
/// it. Until then they know whether it had begun to write. If it had not, the statement can run again.
fn may_be_forgotten(failure: &JobFailure) -> bool {
    // A time in the future comes from a wrong clock, and says nothing about the failure's age.
    let is_recent = |at: Timestamp| Timestamp::now().duration_since(at).abs() < REMEMBERED;
    let is_unreported = [LEASE_EXPIRED, TIMED_OUT].contains(&failure.error.as_str());
    is_unreported && !failure.at.parse::<Timestamp>().is_ok_and(is_recent)
}

/// Parses the statement in a job's payload, and refuses it if gateways would not run it: the role `write` suffices to
/// add jobs.
pub(crate) fn statement_of(payload: &RawValue) -> Result<StatementJob, Problem> {
    let job: StatementJob = serde_json::from_str(payload.get()).map_err(|error| {
        Problem::new(
            Code::BadBody,
            format!("the payload is not a statement such as {{\"sql\": \"DELETE FROM t\"}}: {error}"),
        )
    })?;
    let role = required_role(&classify(&job.sql).map_err(StatementError::from)?);
    if role > Role::Write {
        let detail = "statements of a queue only read and write rows, whatever the role of the token";
        return Err(Problem::new(Code::Forbidden, detail).hint("send the statement to /v1/sql"));
    }
    if role == Role::Read && job.export.is_none() {
        return Err(Problem::new(Code::BadRequest, "the query's rows would be lost")
            .hint("name a file with \"export\", or INSERT them into a table"));
    }
    Ok(job)
}

/// Whether the job's statement changes rows, even if it also names a file for an export.
fn writes(payload: &RawValue) -> bool {
    let statement = statement_of(payload).ok().and_then(|job| classify(&job.sql).ok());
    statement.is_some_and(|head| required_role(&head) != Role::Read)
}

/// Refuses to run a completed statement again. It would write under the same job id, and so write nothing.
pub(crate) async fn check_requeue(control: &Control, id: JobId) -> Result<(), Problem> {
    let request = Request { queue: STATEMENTS.to_owned(), call: Call::Job(id) };
    let Reply::Jobs(jobs) = jobs::call(control, request, control.deadline()).await? else { return Ok(()) };
    let is_done = |job: &JobInfo| job.state == JobState::Done && job.payload.as_deref().is_some_and(writes);
    if jobs.iter().any(is_done) { Err(done_already()) } else { Ok(()) }
}

pub(crate) fn done_already() -> Problem {
    Problem::new(Code::BadRequest, "the statement is done, and a job's statement writes its rows once")
        .hint("add it as a new job")
}

/// Plans the query of a new schedule for some period, and refuses what its author has to correct. Other errors, such as
/// a missing quorum, may be gone when the query is due.
pub(crate) async fn check_query(control: &Control, statements: &Statements, query: &str) -> Result<(), Problem> {
    let sql = format!("EXPLAIN {query}");
    // Some statements have no plan, such as SUMMARIZE. The columns of a PIVOT come from rows that may not exist yet.
    if classify(&sql).is_err() || sql.to_ascii_uppercase().contains("PIVOT") {
        return Ok(());
    }
    let period = Period { since: "2026-01-01T00:00:00.000Z".to_owned(), until: "2026-01-01T01:00:00.000Z".to_owned() };
    let params = Params::from_value(&params(&sql, Some(&period)))?;
    let options = Options { timeout: Some(PLAN_TIMEOUT), allows_partial: true, ..Options::default() };
    let asked = StatementRequest::new(&Statement::parse(&sql)?, params, &options, context())?;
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

async fn run_statement(runner: &Runner, job: &JobInfo, cancelled: CancellationToken) -> Result<Value, Problem> {
    let wanted = statement_of(job.payload.as_deref().unwrap_or(RawValue::NULL))?;
    // The job was put back into the queue by a user, which resets the number of its attempts.
    if was_cut_short(job, job.attempt) {
        return Err(Problem::new(Code::BadRequest, WriteError::Unfinished.to_string())
            .hint("check what was done, and add a job for the rest"));
    }
    let export =
        wanted.export.as_ref().map(|name| export::File::new(runner.exports.as_deref(), name, job)).transpose()?;
    let params = Params::from_value(&params(&wanted.sql, job.period.as_ref()))?;
    let options = Options { timeout: Some(limits::STATEMENT_TIME), ..Options::default() };
    let call = RequestContext {
        key: Some(format!("job-{}", job.id)),
        cut_short: is_partly_done(job),
        cancelled,
        room: runner.bodies.growing(Caller::Jobs, 0)?,
        ..context()
    };
    let asked = StatementRequest::new(&Statement::parse(&wanted.sql)?, params, &options, call)?;
    let answer = match (statement::run(&runner.control, &runner.statements, &asked).await?, export) {
        (StatementOutcome::Answer(answer), Some(file)) => return file.write(answer).await,
        // `statement_of` accepts no query without a file.
        (StatementOutcome::Answer(_), None) => Ok(Value::Null),
        (StatementOutcome::Written(answer), _) => serde_json::to_value(answer),
        (StatementOutcome::Done(answer), _) => serde_json::to_value(answer),
    };
    answer.map_err(|error| Problem::internal(&error))
}

/// The context of a statement that the gateway runs as a job. No token's limits apply to it.
fn context() -> RequestContext {
    let bearer = Bearer::new(Caller::Jobs, Role::Write);
    RequestContext::of(bearer, Meter::default())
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
    use raftduck_wire::proto::store::Role::{Follower, Leader};

    use super::*;
    use crate::testkit::seen;

    #[tokio::test]
    async fn a_gateway_that_is_cut_off_from_a_leader_leaves_jobs_to_the_others() {
        let (view, seen_by_gateway) = watch::channel(Arc::new(seen([None, Some(Follower), Some(Follower)])));
        assert_eq!(next_wait_ms(seen_by_gateway.clone(), Duration::ZERO).await, 0);
        let mut next = pin!(next_wait_ms(seen_by_gateway, CUT_OFF_PAUSE));
        assert!(futures::poll!(&mut next).is_pending());
        view.send_replace(Arc::new(seen([Some(Leader), None, Some(Follower)])));
        assert_eq!(next.await, WAIT_MS);
    }

    #[test]
    fn whether_a_job_writes_depends_on_its_statement_and_not_on_its_file() {
        for (sql, expected) in [("INSERT INTO t SELECT 1", true), ("DELETE FROM t", true), ("SELECT 1", false)] {
            let payload = to_raw_value(&json!({"sql": sql, "export": "a.csv"})).unwrap();
            assert_eq!(writes(&payload), expected, "{sql}");
        }
    }

    /// A job whose third attempt failed.
    fn job(attempt: u32, error: &str) -> JobInfo {
        let failures = json!([{"attempt": 3, "at": "", "error": error}]);
        let job = json!({"id": "1", "state": "running", "priority": 0, "attempt": attempt, "attempts": 20,
            "added_at": "", "failures": failures});
        serde_json::from_value(job).unwrap()
    }

    #[test]
    fn a_statement_under_which_two_stores_ended_is_not_run_again() {
        let problem = Problem::from(StatementError::StoreEnded { why: "it was killed".to_owned(), again: PAUSE });
        assert!(!ends_stores(&problem, &job(4, "no room")));
        assert!(ends_stores(&problem, &job(4, &problem.body().detail)));
    }

    #[test]
    fn an_interrupted_statement_does_not_begin_again_when_dead_jobs_are_requeued() {
        let error = format!("{}; check what was done", WriteError::Unfinished);
        assert!(was_cut_short(&job(1, &error), 1));
        // The job was retried automatically, so the earlier attempt may still succeed.
        assert!(!was_cut_short(&job(4, &error), 4));
        let partly = format!("{PARTLY_DONE}partition 3: no room");
        assert!(is_partly_done(&job(4, &error)) && is_partly_done(&job(4, &partly)));
        assert!(!was_cut_short(&job(1, &partly), 1) && !is_partly_done(&job(1, "no room")));
    }

    #[test]
    fn a_statement_whose_gateway_was_killed_runs_again_only_while_its_key_is_remembered() {
        let may_have_rows = |at: Timestamp, error: &str| {
            may_be_forgotten(&JobFailure { attempt: 1, at: at.to_string(), error: error.to_owned() })
        };
        let (now, day) = (Timestamp::now(), SignedDuration::from_hours(24));
        for error in [LEASE_EXPIRED, TIMED_OUT] {
            assert!(may_have_rows(now - day, error) && may_have_rows(now + day, error) && !may_have_rows(now, error));
        }
        assert!(!may_have_rows(now - day, "no room"));
    }
}
