//! A session's entries in the query log. It logs all that it runs. Servers add what they refuse before it gets there.

use std::sync::atomic::Ordering;

use raftduck_cluster::audit::AuditEntry;
use raftduck_cluster::query_log::{Logged, is_for_table};
use raftduck_model::access::AuditLevel;
use raftduck_request::caller::Bearer;
use raftduck_request::problem::Problem;

use super::Session;
use crate::gateway::Gateway;

/// What was refused.
#[derive(Clone, Copy)]
pub enum Refused<'a> {
    /// A statement or a script.
    Sql(&'a str),
    /// Rows for the table of this name.
    Upload(&'a str),
    /// Anything else, by its method and path.
    Request(&'a str),
}

impl<'a> Refused<'a> {
    fn kind_and_text(self) -> (&'static str, &'a str) {
        match self {
            Self::Sql(sql) => ("SQL", sql),
            Self::Upload(table) => ("UPLOAD", table),
            Self::Request(line) => ("REQUEST", line),
        }
    }
}

impl Gateway {
    /// For a request that was refused before it had a session.
    pub fn log_refusal(&self, bearer: &Bearer, protocol: &str, refused: Refused<'_>, problem: &Problem) {
        let (kind, text) = refused.kind_and_text();
        Logged::begin(&self.control, bearer, protocol, kind, text).end(Err(problem));
    }
}

impl Session {
    /// Begins an entry. What runs is listed until it is logged.
    pub(crate) fn log(&self, kind: &str, text: &str) -> Logged {
        let mut logged = self.entry(kind, text);
        if logged.runs() {
            logged.list_in(&self.0.listed);
        }
        logged
    }

    pub(super) fn entry(&self, kind: &str, text: &str) -> Logged {
        // The audit log has to tell whether the changes before took effect.
        let ends_changes = matches!(kind, "COMMIT" | "ROLLBACK") && self.0.has_changes.load(Ordering::Relaxed);
        let logged = Logged::begin(&self.gateway().control, &self.bearer(), self.0.protocol, kind, text);
        if is_for_table(kind) {
            logged.objects.add(&format!("{text:.520}"));
        }
        logged.counted_in(&self.0.failures).in_session(self.0.id, ends_changes)
    }

    /// Puts a change that is no statement into the audit log, and waits until it is there.
    pub(crate) async fn audit(&self, action: &str, object: &str, text: String, error: Option<&Problem>) {
        let control = &self.gateway().control;
        if control.view().meta.access.audit_level() > AuditLevel::Off {
            control.audit.push(AuditEntry {
                session: Some(format!("{:016x}", self.0.id)),
                objects: Some(format!("{object:.520}")).into_iter().filter(|name| !name.is_empty()).collect(),
                statement: Some(format!("{text:.1000}")),
                outcome: error.map_or("ok", |problem| problem.code().as_str()).to_owned(),
                error: error.map(|problem| problem.body().detail.clone()),
                ..AuditEntry::of(&self.bearer(), &control.name, self.0.protocol, action)
            });
            control.audit.flush().await;
        }
    }

    pub fn log_refusal(&self, refused: Refused<'_>, problem: &Problem) {
        let (kind, text) = refused.kind_and_text();
        self.log(kind, text).end(Err(problem));
    }

    /// How many failures the session has logged. If some work fails and this has not changed, the log lacks it.
    pub fn logged_failures(&self) -> u64 {
        self.0.failures.load(Ordering::Relaxed)
    }
}
