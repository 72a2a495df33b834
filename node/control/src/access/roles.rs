//! Checks the values that statements give to roles, and hashes their secrets.

use jiff::Timestamp;
use jiff::civil::DateTime;
use raftduck_auth::api_token;
use raftduck_auth::scram::{Salt, Verifier};
use raftduck_model::access::{AUDIT, AUDIT_RETENTION, AccessError, AccessOp, AuditLevel, QUOTAS, RoleChange, Secret};
use raftduck_model::table_options::parse_duration;
use raftduck_query::StatementError;
use raftduck_query::error::internal;
use raftduck_request::caller::{Caller, Credential, TokenLimits};
use raftduck_request::settings::Settings;
use tokio::task::spawn_blocking;

use super::{Planner, invalid};
use crate::audit::MIN_RETENTION;
use crate::login::{PASSWORD_BYTES, new_role_id};

impl Planner<'_> {
    pub(super) fn create_role(&self, name: String) -> AccessOp {
        if self.work.asked.call.bearer.caller == Caller::Anonymous {
            self.work.asked.call.notices.warn("this gateway has no tokens, so it takes every client for an admin");
        }
        AccessOp::CreateRole { name, id: new_role_id() }
    }

    /// None if IF EXISTS leaves nothing to do.
    pub(super) async fn role_op(&self, mut op: AccessOp) -> Result<Option<AccessOp>, StatementError> {
        op.roles_mut().into_iter().for_each(|role| *role = self.role(role));
        let find = |name: &str| self.meta.access.role(name);
        let is_missing = match &mut op {
            AccessOp::DropRole { name } => find(name).is_none(),
            AccessOp::AlterRole { name, change: RoleChange::Token(token, _) } => {
                find(name).is_none_or(|it| !it.tokens.contains_key(token))
            }
            AccessOp::AlterRole { name, change } => self.prepare(name, change).await.map(|()| false)?,
            AccessOp::Set { name, value } => check_system_setting(name, value).map(|()| false)?,
            _ => false,
        };
        Ok(Some(op).filter(|_| !(is_missing && self.is_conditional)))
    }

    async fn prepare(&self, role: &str, change: &mut RoleChange) -> Result<(), StatementError> {
        match change {
            RoleChange::Password(password) => {
                self.check_own_credential(role)?;
                if let Some(password) = password {
                    *password = self.verifier(role, password.clone()).await?;
                }
            }
            RoleChange::Setting(name, Some(value)) if QUOTAS.contains(&name.as_str()) => {
                let examples =
                    "quotas are like max_statements = 4, max_time = '30s' and max_memory = '512MiB', from 64MiB on";
                TokenLimits::of_setting(name, value).ok_or_else(|| invalid(examples))?;
            }
            RoleChange::Setting(name, Some(value)) => {
                Settings::default().set(name, value).map_err(StatementError::Final)?
            }
            _ => {}
        }
        Ok(())
    }

    async fn verifier(&self, name: &str, password: Secret) -> Result<Secret, StatementError> {
        let role = self.meta.access.role(name).filter(|role| !role.tokens.is_empty());
        let salt = role.and_then(Salt::of);
        if Verifier::is_meant(&password) {
            let given = Verifier::parse(&password)
                .ok_or_else(|| invalid("the SCRAM verifier is malformed, or has too many iterations"))?;
            if salt.is_some_and(|salt| salt != given.salt) {
                let warning = "the password has a new salt, so PostgreSQL's clients need new tokens of this user";
                self.work.asked.call.notices.warn(warning);
            }
            return Ok(password);
        }
        let is_md5 = password
            .0
            .strip_prefix("md5")
            .is_some_and(|it| it.len() == 32 && it.bytes().all(|byte| byte.is_ascii_hexdigit()));
        if is_md5 || password.0.len() > PASSWORD_BYTES {
            return Err(invalid(format!("a password has at most {PASSWORD_BYTES} bytes, and cannot be an MD5 hash")));
        }
        spawn_blocking(move || Verifier::new(&password.0, &salt.unwrap_or_else(Salt::random)).stored())
            .await
            .map_err(internal)
    }

    /// A credential that expires, or that an issuer can withdraw, must not lead to one that lasts. Nor may a membership.
    fn check_own_credential(&self, role: &str) -> Result<(), AccessError> {
        let (rights, login) = (&self.path.rights, self.work.asked.call.bearer.login.as_ref());
        let has_password =
            login.is_some_and(|login| login.credential == Credential::Password) && rights.session_user == role;
        let reason = || {
            "to make your own password or token: use your password in psql or with \"This page only\" in the console, or ask an admin".to_owned()
        };
        AccessError::unless(rights.is_admin() || rights.user != role || has_password, reason)
    }

    pub(super) async fn create_token(
        &mut self,
        role: &str,
        name: String,
        validity: Option<String>,
    ) -> Result<AccessOp, StatementError> {
        let (user, now) = (self.role(role), Timestamp::now().as_second());
        self.check_own_credential(&user)?;
        let role = self.meta.access.require_role(&user)?.clone();
        let expires = validity.map(|time| self.time(&time)).transpose()?.flatten();
        if !role.can_login || expires.is_some_and(|expires| expires <= now) {
            return Err(invalid(
                "write CREATE TOKEN name FOR user, with a user who can log in, and a time in the future",
            ));
        }
        let (token, stored) =
            spawn_blocking(move || api_token::generate(&role, now, expires)).await.map_err(internal)?;
        self.token = Some(token);
        Ok(AccessOp::AlterRole { name: user, change: RoleChange::Token(name, Some(stored)) })
    }

    pub(super) fn valid_until(&self, role: &str, time: &str) -> Result<AccessOp, StatementError> {
        Ok(AccessOp::AlterRole { name: self.role(role), change: RoleChange::ValidUntil(self.time(time)?) })
    }

    /// Reads a time, or a length of time from now on. None is never.
    fn time(&self, text: &str) -> Result<Option<i64>, StatementError> {
        let local =
            || Some(text.parse::<DateTime>().ok()?.in_tz(self.work.asked.call.settings.time_zone()).ok()?.timestamp());
        match text.parse().ok().or_else(local).or_else(|| Timestamp::now().checked_add(parse_duration(text)?).ok()) {
            None if !text.eq_ignore_ascii_case("infinity") => {
                Err(invalid("write a time as '2030-01-31', '2030-01-31 12:00', '90 days' or 'infinity'"))
            }
            time => Ok(time.map(Timestamp::as_second)),
        }
    }
}

fn check_system_setting(name: &str, value: &mut Option<String>) -> Result<(), StatementError> {
    let is_valid = match name {
        AUDIT => AuditLevel::named(value.get_or_insert_with(|| "on".to_owned())).is_some(),
        AUDIT_RETENTION => {
            value.as_deref().is_none_or(|value| parse_duration(value).is_some_and(|time| time >= MIN_RETENTION))
        }
        _ => false,
    };
    let known = "ALTER SYSTEM sets audit to on, all or off, and audit_retention to '1 day' or longer";
    if is_valid { Ok(()) } else { Err(invalid(known)) }
}
