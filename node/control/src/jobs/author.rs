//! A queued statement runs with the rights of its author, and fails once those have ended.

use raftduck_cluster::catalog::confirm_rights;
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::KeyReader;
use raftduck_jobs::{Author, AuthorRole, JobId, Record, parse_job_author};
use raftduck_model::access::Privileges;
use raftduck_request::caller::{Auth, Bearer, Caller, Credential, Login, Role, Target};
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{Consistency, JobInfo, STATEMENTS};

/// Quotas and scopes are not recorded: a token that has any cannot add statements.
pub(crate) fn of(bearer: &Bearer) -> Author {
    let token = if let Caller::Token(digest) = bearer.caller { Some(digest) } else { None };
    let Some(acting) = &bearer.acting else {
        return Author { name: bearer.name().to_owned(), token, is_admin: bearer.role == Role::Admin, role: None };
    };
    let (name, role) = (acting.rights.user.clone(), acting.access.role(&acting.rights.user));
    let (id, is_user) = role.map(|role| (role.id, role.can_login)).unwrap_or_default();
    Author { name, token, is_admin: false, role: Some(AuthorRole { id, is_user }) }
}

/// The rights of a leased job. They are read from its record, since what clients can lease must not identify a token.
pub(super) async fn bearer_of(
    control: &Control,
    tokens: Option<&Auth>,
    id: JobId,
    job: &JobInfo,
) -> Result<Bearer, Problem> {
    if !control.view().meta.access.is_empty() {
        confirm_rights(control).await?;
    }
    if job.author.is_none() {
        // An earlier release stored the job. Whoever added it had at least this role.
        return Ok(Bearer { name: Some("unknown".into()), ..Bearer::new(Caller::Jobs, Role::Write) });
    }
    let reader = KeyReader { control, consistency: Consistency::Linearizable, deadline: control.deadline() };
    let (record, _) = reader.get_beside(STATEMENTS, Record::Job(id).key(STATEMENTS)).await?;
    let author = record.and_then(|record| parse_job_author(&record.value));
    let Author { name, token, is_admin, role } =
        author.ok_or_else(|| Problem::new(Code::Cancelled, "the job was deleted"))?;
    let ended = |cause: &str| {
        Problem::new(Code::Forbidden, format!("the rights of the job's author {name} have ended: {cause}"))
            .hint("add the job or its schedule again as another user")
    };
    if let Some(AuthorRole { id, is_user }) = role {
        let login = Login { role_id: id, credential: Credential::Ownership { is_user } };
        let bearer =
            Bearer::of_login(login, &control.view().meta.access).map_err(|problem| ended(&problem.body().detail))?;
        return bearer.check_for(Target::Queue(STATEMENTS), Some(Privileges::INSERT)).map(|()| bearer);
    }
    let (caller, role) =
        (token.map_or(Caller::Anonymous, Caller::Token), if is_admin { Role::Admin } else { Role::Write });
    // A token is replaced by one of the same name. One without a name is its built-in role, which stays.
    // A gateway without the file cannot tell.
    let role = match tokens.filter(|tokens| tokens.has_file() && name != role.name()) {
        Some(tokens) => {
            let same = tokens.bearers().into_iter().filter(|now| now.caller == caller || now.name() == name);
            let now = same.filter(|now| now.has_all_of(Role::Write)).map(|now| now.role).max();
            now.ok_or_else(|| ended("no token of this name may write"))?.min(role)
        }
        None => role,
    };
    Ok(Bearer { name: Some(name.into()), ..Bearer::new(caller, role) })
}
