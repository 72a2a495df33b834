//! The rights of a bearer. Those of a token come from its line, and those of a user from the catalog.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use jiff::Timestamp;
use raftduck_model::access::{self, Access, AccessError, MONITOR, Privileges, QUOTAS, READ, Rights, Secret, Securable};
use raftduck_model::catalog::NamePattern;
use raftduck_wire::http::path;

use super::{Bearer, Role, Target, TokenLimits};
use crate::caller::Caller;
use crate::problem::{Code, Problem};

/// How a role of the catalog was authenticated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Login {
    pub role_id: u64,
    pub credential: Credential,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Credential {
    Password,
    ApiToken {
        name: String,
        digest: Secret,
    },
    Oidc,
    /// It owns a job. If it could log in when it made that, it has to still.
    Ownership {
        is_user: bool,
    },
}

/// Where a request comes from.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Peer {
    pub address: Option<IpAddr>,
    pub port: Option<u16>,
    /// The header `X-Forwarded-For`, which anybody can send.
    pub forwarded_for: Option<Arc<str>>,
    /// The beginning of the header `User-Agent`.
    pub agent: Option<Arc<str>>,
}

impl Peer {
    pub fn new(address: Option<SocketAddr>, forwarded_for: Option<&[u8]>) -> Self {
        // Proxies append, so the end is what can be trusted most.
        let end = |list: &[u8]| String::from_utf8_lossy(&list[list.len().saturating_sub(200)..]).into();
        Self {
            address: address.map(|address| address.ip().to_canonical()),
            port: address.map(|address| address.port()),
            forwarded_for: forwarded_for.map(end),
            agent: None,
        }
    }

    pub fn with_agent(self, agent: Option<&[u8]>) -> Self {
        Self { agent: agent.map(|text| String::from_utf8_lossy(&text[..text.len().min(200)]).into()), ..self }
    }
}

/// The role of the catalog that a bearer acts as.
#[derive(PartialEq, Eq, Debug)]
pub struct Acting {
    pub rights: Arc<Rights>,
    pub(super) visible: Option<Arc<[NamePattern]>>,
    /// What these were derived from.
    pub access: Arc<Access>,
}

impl Acting {
    fn new(rights: Rights, access: &Arc<Access>) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            visible: access.visible_names(&rights),
            rights: Arc::new(rights),
            access: access.clone(),
        }))
    }

    /// Without `needed`, any privilege is enough.
    pub(super) fn check(&self, target: Target<'_>, needed: Option<Privileges>) -> Result<(), AccessError> {
        let require = |role: &str, what: &str| {
            AccessError::unless(self.rights.has_role(role), || format!("for {what:.200}: that needs the role {role}"))
        };
        let on = match target {
            Target::Path(name @ (path::CLUSTER | path::STORES | path::METRICS)) => return require(MONITOR, name),
            Target::Path(name) if name == path::BACKUPS || name.starts_with(path::OPERATIONS) => {
                return require(access::ADMIN, name);
            }
            Target::Path(name) => return require(READ, name),
            Target::Key(_) | Target::Prefix(_) if target.is_for_tables() => {
                let role = if needed == Some(Privileges::UPDATE) { Role::Write } else { Role::Read };
                return require(role.name(), "the gateways' own keys");
            }
            Target::Key(name) | Target::Prefix(name) => Securable::Keys(name.to_owned()),
            Target::Queue(name) => Securable::Queue(name.to_owned()),
        };
        let any = || self.access.privileges(&self.rights, &on, None).each().next();
        self.access.check(&self.rights, &on, needed.or_else(any).unwrap_or(Privileges::SELECT))
    }
}

impl Login {
    /// The role with its name, and when the login expires. Fails if it is valid no longer.
    pub fn role<'a>(&self, access: &'a Access) -> Result<(&'a String, &'a access::Role, Option<i64>), Problem> {
        let (name, role) = access.role_by_id(self.role_id).ok_or_else(|| refusal("the user was dropped"))?;
        let own_end = match &self.credential {
            Credential::Ownership { is_user: false } => return Ok((name, role, None)),
            _ if !role.can_login => return Err(refusal(format!("role {name:?} is not permitted to log in"))),
            Credential::ApiToken { name, digest } => {
                let token = role.tokens.get(name).filter(|token| token.digest == *digest);
                token.ok_or_else(|| refusal("the token was dropped"))?.expires
            }
            Credential::Oidc if role.identity.as_ref().is_none_or(|it| it.is_automatic && it.groups.is_empty()) => {
                return Err(refusal(format!("user {name:?} is in no group that has a role")));
            }
            Credential::Password | Credential::Oidc | Credential::Ownership { .. } => None,
        };
        let end = own_end.into_iter().chain(role.valid_until).min();
        if end.is_some_and(|end| end <= Timestamp::now().as_second()) {
            return Err(refusal(format!("the {} has expired", if end == own_end { "token" } else { "user" })));
        }
        Ok((name, role, end))
    }
}

impl Bearer {
    pub fn of_login(login: Login, access: &Arc<Access>) -> Result<Self, Problem> {
        let (name, role, _) = login.role(access)?;
        let rights = access.rights(name);
        if !matches!(login.credential, Credential::Ownership { .. }) {
            access.check(&rights, &Securable::Database, Privileges::CONNECT)?;
        }
        let inherited = rights.roles.iter().filter_map(|name| access.role(name)).map(quotas).reduce(TokenLimits::least);
        Ok(Self {
            name: Some(name.as_str().into()),
            bounds: quotas(role).or(inherited.unwrap_or_default()),
            login: Some(login),
            acting: Acting::new(rights, access),
            ..Self::new(Caller::Token(role.id), Role::Admin)
        })
    }

    /// What a bearer who has just logged in has become by now, after SET ROLE if there is a `role`.
    pub fn renewed(&self, access: &Arc<Access>, role: Option<&str>) -> Result<Self, Problem> {
        let own = self.login.clone().map(|login| Self::of_login(login, access)).transpose()?;
        let own = Self { peer: self.peer.clone(), ..own.unwrap_or_else(|| self.clone()) };
        // Flyway sets the role that `current_user` has returned.
        let Some(role) = role.filter(|role| !role.eq_ignore_ascii_case(own.name())) else { return Ok(own) };
        // A token's name says nothing of a role of that name.
        if own.login.is_none() {
            own.check_unlimited(Role::Admin, "use SET ROLE")?;
        }
        access.check_set_role(&own.rights(), role)?;
        let rights = Rights { session_user: own.name().to_owned(), ..access.rights(role) };
        Ok(own.acting_as(rights, access))
    }

    pub fn acting_as(&self, rights: Rights, access: &Arc<Access>) -> Self {
        Self { acting: Acting::new(rights, access), ..self.clone() }
    }

    pub fn rights(&self) -> Arc<Rights> {
        let named = || Rights::none(self.name());
        Arc::new(match (&self.acting, &self.scope) {
            (Some(acting), _) => return acting.rights.clone(),
            _ if self.caller == Caller::Views => Rights::default(),
            (None, Some(scope)) => Rights { patterns: scope.grants(self.role), ..named() },
            (None, None) => {
                let Rights { roles, bypasses_policies, .. } = Access::default().rights(self.role.name());
                Rights { roles, bypasses_policies, ..named() }
            }
        })
    }

    /// Whether it has all that a token of this role without a scope has.
    pub fn has_all_of(&self, role: Role) -> bool {
        let of_token = self.scope.is_none() && self.role >= role;
        self.acting.as_ref().map_or(of_token, |acting| acting.rights.has_role(role.name()))
    }

    /// See [`raftduck_wire::http::UserAnswer::credential`].
    pub fn credential(&self) -> String {
        match self.login.as_ref().map(|login| &login.credential) {
            Some(Credential::ApiToken { name, .. }) => return format!("token {name}"),
            Some(Credential::Password) => "password",
            Some(Credential::Oidc) => "oidc",
            None if matches!(self.caller, Caller::Token(_)) => "tokens file",
            Some(Credential::Ownership { .. }) | None => "none",
        }
        .to_owned()
    }
}

fn quotas(role: &access::Role) -> TokenLimits {
    let own = QUOTAS.into_iter().filter_map(|name| TokenLimits::of_setting(name, role.settings.get(name)?));
    own.fold(TokenLimits::default(), TokenLimits::or)
}

fn refusal(detail: impl Into<String>) -> Problem {
    Problem::new(Code::Unauthorized, detail).with_sqlstate("28000")
}
