//! A queued statement runs with the rights that its author had when it was added.

use raftduck_cluster::control::Control;
use raftduck_cluster::keys::KeyReader;
use raftduck_jobs::{Author, JobId, Record, parse_job_author};
use raftduck_request::caller::{Bearer, Caller, Role};
use raftduck_request::problem::Problem;
use raftduck_wire::http::{Consistency, JobInfo, STATEMENTS};

/// Quotas and scopes are not recorded: a token that has any cannot add statements.
pub(crate) fn of(bearer: &Bearer) -> Author {
    let token = if let Caller::Token(digest) = bearer.caller { Some(digest) } else { None };
    Author { name: bearer.name().to_owned(), token, is_admin: bearer.role == Role::Admin }
}

/// The rights of a leased job. They are read from its record, since what clients can lease must not identify a token.
pub(super) async fn bearer_of(control: &Control, id: JobId, job: &JobInfo) -> Result<Bearer, Problem> {
    if job.author.is_none() {
        return Ok(bearer(None));
    }
    let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline: control.deadline() };
    let (record, _) = reader.get_beside(STATEMENTS, Record::Job(id).key(STATEMENTS)).await?;
    Ok(bearer(record.and_then(|record| parse_job_author(&record.value))))
}

fn bearer(author: Option<Author>) -> Bearer {
    let (name, caller, role) = match author {
        Some(Author { name, token, is_admin }) => {
            (name, token.map_or(Caller::Anonymous, Caller::Token), if is_admin { Role::Admin } else { Role::Write })
        }
        // An earlier release stored the job. Whoever added it had at least this role.
        None => ("unknown".to_owned(), Caller::Jobs, Role::Write),
    };
    Bearer { name: Some(name.into()), ..Bearer::new(caller, role) }
}
