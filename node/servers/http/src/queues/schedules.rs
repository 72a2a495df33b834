//! `/v1/queues/{queue}/schedules/{schedule}`: the schedules that add a queue's jobs.

use axum::extract::{Request, State};
use raftduck_control::Code;
use raftduck_control::caller::Role;
use raftduck_jobs::Call;
use raftduck_wire::http::Schedule;

use super::super::openapi::Operation;
use super::super::uri::Names;
use super::super::{Answered, App, json, session, writer};
use super::{done, of_queue, sent};

pub(crate) async fn put(
    State(app): State<App>,
    Names((queue, name)): Names<(String, String)>,
    mut request: Request,
) -> Answered {
    let (schedule, session, _reservation) = sent::<Schedule>(&app, &mut request).await?;
    done(&session.call_queue(queue, Call::Schedule(name, Box::new(schedule))).await?)
}

pub(crate) async fn get(Names((queue, name)): Names<(String, String)>, request: Request) -> Answered {
    let session = session(&request)?;
    Ok(json(&session.schedule(&queue, name).await?))
}

pub(crate) async fn delete(Names((queue, name)): Names<(String, String)>, request: Request) -> Answered {
    let session = writer(&request)?;
    done(&session.call_queue(queue, Call::Unschedule(name)).await?)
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
