//! Requests that change many jobs of a queue at once.

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::IntoResponse;
use futures::stream::{self, StreamExt};
use raftduck_control::Code;
use raftduck_control::caller::Role;
use raftduck_control::jobs;
use raftduck_control::jobs::admission::check_bounds;
use raftduck_control::jobs::statements::done_already;
use raftduck_jobs::{Call, Reply, Request as QueueRequest, check_name};
use raftduck_wire::http::{
    CancelJobsAnswer, CancelJobsRequest, CompleteRequest, CompletedJob, CompletedJobs, JobState, JobToComplete,
    RequeueAnswer, RequeueRequest, STATEMENTS,
};

use super::super::openapi::Operation;
use super::super::uri::Names;
use super::super::{Answered, App, bad, bearer, json};
use super::{MAX_LEASED, call, of_queue, sent, unexpected};
use crate::unsent::ExemptFromLimit;

/// How many jobs of a request are completed at the same time. They share batches and proposals.
const COMPLETED_AT_ONCE: usize = 128;
const INCOMPLETE: &str = "some of the jobs may be completed: retry the request, which completes none twice";

/// Completes leased jobs, each by a call of its own. So stores of the release before can answer, and if there is no
/// room for all results, only some are dropped.
pub(crate) async fn complete(State(app): State<App>, Names(queue): Names<String>, mut request: Request) -> Answered {
    let (wanted, _reservation) = sent::<Vec<JobToComplete>>(&app, &mut request).await?;
    check_name(&queue).map_err(bad)?;
    if wanted.is_empty() || wanted.len() > MAX_LEASED as usize {
        return Err(bad(format!("a request completes 1 to {MAX_LEASED} jobs")).into());
    }
    let (mut ids, mut calls) = (Vec::new(), Vec::new());
    for JobToComplete { id, lease, result } in wanted {
        calls.push(Call::Complete(id.parse().map_err(bad)?, CompleteRequest { lease, result }));
        ids.push(id);
    }
    let deadline = app.control.deadline();
    let to_queue = |call| QueueRequest { queue: queue.clone(), call };
    let replies = calls.into_iter().map(|call| jobs::call(&app.control, to_queue(call), deadline));
    let replies: Vec<_> = stream::iter(replies).buffered(COMPLETED_AT_ONCE).collect().await;
    let mut completed = Vec::new();
    for (id, reply) in ids.into_iter().zip(replies) {
        let problem = match reply {
            Ok(_) => None,
            Err(problem) if matches!(problem.code(), Code::BadRequest | Code::LeaseOver | Code::NoSuchJob) => {
                Some(problem.body().clone())
            }
            Err(problem) => return Err(problem.hint(INCOMPLETE).into()),
        };
        completed.push(CompletedJob { id, problem });
    }
    Ok((Extension(ExemptFromLimit), json(&CompletedJobs { jobs: completed })).into_response())
}

pub(crate) async fn requeue(State(app): State<App>, Names(queue): Names<String>, mut request: Request) -> Answered {
    let bearer = bearer(&request);
    let (wanted, _reservation) = sent::<RequeueRequest>(&app, &mut request).await?;
    check_bounds(&bearer, &queue)?;
    if queue == STATEMENTS && wanted.state == JobState::Done {
        return Err(done_already().into());
    }
    match call(&app, queue, Call::RequeueAll(wanted.state)).await? {
        Reply::Requeued(answer) => Ok(json(&answer)),
        reply => Err(unexpected(&reply).into()),
    }
}

pub(crate) async fn cancel(State(app): State<App>, Names(queue): Names<String>, mut request: Request) -> Answered {
    let (wanted, _reservation) = sent::<CancelJobsRequest>(&app, &mut request).await?;
    match call(&app, queue, Call::CancelAll(wanted.state)).await? {
        Reply::Cancelled(answer) => Ok(json(&answer)),
        reply => Err(unexpected(&reply).into()),
    }
}

pub(crate) fn about_complete() -> Operation {
    of_queue(Operation::of(Role::Write, "Completes up to 1000 leased jobs"))
        .takes::<Vec<JobToComplete>>()
        .answers::<CompletedJobs>("The outcome for each job")
        .changes_values()
}

pub(crate) fn about_requeue() -> Operation {
    of_queue(Operation::of(Role::Write, "Requeues jobs in one state, up to 1000 of them, the oldest first"))
        .takes::<RequeueRequest>()
        .answers::<RequeueAnswer>("The number of requeued jobs, and whether there are more")
        .changes_values()
}

pub(crate) fn about_cancel() -> Operation {
    of_queue(Operation::of(Role::Write, "Cancels jobs in one state, up to 1000 of them"))
        .takes::<CancelJobsRequest>()
        .answers::<CancelJobsAnswer>("The number of cancelled jobs, and whether there are more")
        .changes_values()
}
