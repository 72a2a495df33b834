//! A session's rights, which follow the catalog and SET ROLE.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use raftduck_cluster::audit::is_change;
use raftduck_cluster::catalog::freshness::LEASE;
use raftduck_cluster::control::Control;
use raftduck_model::access::{Access, PUBLIC, Privileges, Rights, Securable, WRITE_ALL_DATA};
use raftduck_query::Statement;
use raftduck_request::caller::{Bearer, Role};
use raftduck_request::problem::Problem;
use raftduck_sql::ParsedStatement;
use raftduck_wire::http::UserAnswer;
use tokio::time::sleep;

use super::Session;

/// A bearer, and the setting `role` that it was made for.
pub(super) type Renewed = (Arc<Bearer>, Option<String>);

impl Session {
    /// Who the client is now. One who has lost their login or their role has no rights.
    pub fn bearer(&self) -> Arc<Bearer> {
        let login = &self.0.bearer;
        self.current_bearer().unwrap_or_else(|_| Arc::new(login.acting_as(Rights::none(login.name()), &self.access())))
    }

    pub(super) fn current_bearer(&self) -> Result<Arc<Bearer>, Problem> {
        let settings = self.0.state.lock().settings();
        self.bearer_as(settings.role())
    }

    pub(super) fn bearer_as(&self, role: Option<&str>) -> Result<Arc<Bearer>, Problem> {
        if self.0.bearer.login.is_none() && role.is_none() {
            return Ok(self.0.bearer.clone());
        }
        let (access, mut last) = (self.access(), self.0.renewed.lock());
        if last.1.as_deref() != role
            || last.0.acting.as_ref().is_none_or(|acting| !Arc::ptr_eq(&acting.access, &access))
        {
            *last = (Arc::new(self.0.bearer.renewed(&access, role)?), role.map(str::to_owned));
        }
        Ok(last.0.clone())
    }

    fn access(&self) -> Arc<Access> {
        self.gateway()
            .control
            .within(self.in_transaction(|open| open.started.clone()).flatten())
            .view()
            .meta
            .access
            .clone()
    }

    /// The gateway outside of any transaction, which changes the catalog as the session's role.
    pub(crate) fn acting(&self) -> Control {
        let mut control = self.listed_control();
        control.actor = self.bearer().acting.as_ref().map(|acting| acting.rights.clone());
        control
    }

    pub(super) async fn confirm_rights(&self) -> Result<(), Problem> {
        self.gateway().confirm_rights_of(&self.bearer()).await
    }

    /// Applies what ALTER ROLE … SET has stored. Quotas are no settings of a session.
    pub(super) fn take_role_settings(&self) {
        let role = self.0.bearer.acting.as_ref().and_then(|acting| acting.access.role(self.0.bearer.name()));
        role.into_iter().flat_map(|role| &role.settings).for_each(|(name, value)| _ = self.set(name, value));
        // As in PostgreSQL, a role that the user cannot take must not lock them out.
        if role.is_some() && self.current_bearer().is_err() {
            let _ = self.set("role", "none");
        }
    }

    pub(super) fn note_change(&self, statement: &Statement) {
        if is_change(statement.tag()) {
            let is_access = statement.head().is_some_and(|head| matches!(**head, ParsedStatement::Access(_)));
            // Its owner may use it.
            let is_own_schema = statement.tag() == "CREATE SCHEMA" && self.0.bearer.login.is_some();
            self.0.has_changes.store(true, Ordering::Relaxed);
            self.0.changes_rights.fetch_or(is_access || is_own_schema, Ordering::Relaxed);
        }
    }

    /// Once their transaction has ended, waits until changes are in the audit log, and hold on all gateways.
    pub(super) async fn settle_changes(&self) {
        if self.0.has_changes.load(Ordering::Relaxed) && self.in_transaction(|_| ()).is_none() {
            self.0.has_changes.store(false, Ordering::Relaxed);
            let lease = self.0.changes_rights.swap(false, Ordering::Relaxed).then(|| sleep(LEASE));
            tokio::join!(self.gateway().control.audit.flush(), futures::future::OptionFuture::from(lease));
        }
    }

    pub fn user(&self) -> UserAnswer {
        let (bearer, access) = (self.bearer(), self.access());
        let (rights, is_user) = (bearer.rights(), bearer.acting.is_some());
        let takes_rows = |on: &Securable| {
            matches!(on, Securable::Schema(_) | Securable::Object { .. })
                && access.privileges(&rights, on, None).intersects(Privileges::INSERT | Privileges::CREATE)
        };
        UserAnswer {
            name: bearer.name().to_owned(),
            credential: bearer.credential(),
            storage_key: bearer
                .login
                .as_ref()
                .map(|login| self.gateway().control.stores.credential.derive(&format!("console {}", login.role_id))),
            roles: rights.roles.iter().filter(|role| *role != PUBLIC).cloned().collect(),
            creates_roles: rights.is_admin() || is_user && access.creates_roles(&rights),
            loads: if is_user {
                bearer.has_all_of(Role::Write) || rights.has_role(WRITE_ALL_DATA) || access.acls.keys().any(takes_rows)
            } else {
                bearer.role > Role::Read
            },
        }
    }
}
