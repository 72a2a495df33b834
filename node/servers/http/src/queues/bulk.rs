//! Requests that change many jobs of a queue at once.

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::IntoResponse;
use raftduck_control::Code;
use raftduck_control::caller::Role;
use raftduck_jobs::{Call, Reply, check_name};
use raftduck_wire::http::{
    CancelJobsAnswer, CancelJobsRequest, CompleteRequest, CompletedJob, CompletedJobs, JobToComplete, RequeueAnswer,
    RequeueRequest,
};

use super::super::openapi::Operation;
use super::super::uri::Names;
use super::super::{Answered, App, bad, json};
use super::{MAX_LEASED, of_queue, sent, unexpected};
use crate::unsent::ExemptFromLimit;

const INCOMPLETE: &str = "some of the jobs may be completed: retry the request, which completes none twice";

pub(crate) async fn complete(State(app): State<App>, Names(queue): Names<String>, mut request: Request) -> Answered {
    let (wanted, session, _reservation) = sent::<Vec<JobToComplete>>(&app, &mut request).await?;
    check_name(&queue).map_err(bad)?;
    if wanted.is_empty() || wanted.len() > MAX_LEASED as usize {
        return Err(bad(format!("a request completes 1 to {MAX_LEASED} jobs")).into());
    }
    let (mut ids, mut leased) = (Vec::new(), Vec::new());
    for JobToComplete { id, lease, result } in wanted {
        leased.push((id.parse().map_err(bad)?, CompleteRequest { lease, result }));
        ids.push(id);
    }
    let replies = session.complete_jobs(&queue, leased).await?;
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
    let (wanted, session, _reservation) = sent::<RequeueRequest>(&app, &mut request).await?;
    match session.call_queue(queue, Call::RequeueAll(wanted.state)).await? {
        Reply::Requeued(answer) => Ok(json(&answer)),
        reply => Err(unexpected(&reply).into()),
    }
}

pub(crate) async fn cancel(State(app): State<App>, Names(queue): Names<String>, mut request: Request) -> Answered {
    let (wanted, session, _reservation) = sent::<CancelJobsRequest>(&app, &mut request).await?;
    match session.call_queue(queue, Call::CancelAll(wanted.state)).await? {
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
