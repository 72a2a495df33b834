//! `/v1/queues/{queue}/schedules/{schedule}`: the schedules that add a queue's jobs.

use axum::extract::{Request, State};
use raftduck_control::Code;
use raftduck_control::caller::Role;
use raftduck_control::jobs;
use raftduck_control::jobs::admission::{check, check_schedule};
use raftduck_control::keys::KeyReader;
use raftduck_jobs::{Call, QueueRefusal, Record, check_name, parse_schedule};
use raftduck_wire::http::{Consistency, Schedule};

use super::super::openapi::Operation;
use super::super::uri::Names;
use super::super::{Answered, App, bad, bearer, json};
use super::{call, done, of_queue, sent};

pub(crate) async fn put(
    State(app): State<App>,
    Names((queue, name)): Names<(String, String)>,
    mut request: Request,
) -> Answered {
    let bearer = bearer(&request);
    let (schedule, _reservation) = sent::<Schedule>(&app, &mut request).await?;
    check(&bearer, &queue, &schedule.job)?;
    check_schedule(&app, &queue, &schedule.job).await?;
    done(&call(&app, queue, Call::Schedule(name, Box::new(schedule))).await?)
}

/// Returns a schedule as it is stored, which any replica can read, also one of the release before.
pub(crate) async fn get(State(app): State<App>, Names((queue, name)): Names<(String, String)>) -> Answered {
    check_name(&queue).map_err(bad)?;
    let deadline = app.control.deadline();
    let reader = KeyReader { control: &app.control, consistency: Consistency::Linearizable, deadline };
    let (found, _) = reader.get_beside(&queue, Record::Schedule(name.clone()).key(&queue)).await?;
    match found.and_then(|found| parse_schedule(&found.key, &found.value)) {
        Some((_, _, schedule)) => Ok(json(&schedule)),
        None => Err(jobs::refused(&QueueRefusal::NoSuchSchedule(name)).into()),
    }
}

pub(crate) async fn delete(
    State(app): State<App>,
    Names((queue, name)): Names<(String, String)>,
    request: Request,
) -> Answered {
    bearer(&request).role.require(Role::Write)?;
    done(&call(&app, queue, Call::Unschedule(name)).await?)
}

fn of_schedule(operation: Operation) -> Operation {
    of_queue(operation).name("schedule", "nightly", "The schedule's name")
}

pub(crate) fn about_put() -> Operation {
    of_schedule(Operation::of(Role::Write, "Adds a schedule, or changes it"))
        .takes::<Schedule>()
        .answers_nothing(204, "The schedule adds its job once at each of its times")
        .changes_values()
        .fails(&[Code::NoSuchTable])
}

pub(crate) fn about_get() -> Operation {
    of_schedule(Operation::of(Role::Read, "A schedule with the job that it adds"))
        .answers::<Schedule>("The schedule, as it was put")
        .fails(&[Code::NoSuchSchedule, Code::NotReady, Code::NoLeader])
}

pub(crate) fn about_delete() -> Operation {
    of_schedule(Operation::of(Role::Write, "Deletes a schedule"))
        .answers_nothing(204, "It is deleted")
        .changes_values()
        .fails(&[Code::BadBody, Code::TooLarge, Code::NoSuchSchedule])
}
