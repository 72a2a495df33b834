//! The operations that change rights. Their JSON is in the meta group's log.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::acl::Acl;
use super::policy::Policy;
use super::privileges::Privileges;
use super::role::{ApiToken, Identity, Role, Secret, is_data_role};
use super::securable::Securable;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessOp {
    CreateRole {
        name: String,
        id: u64,
    },
    AlterRole {
        name: String,
        change: RoleChange,
    },
    RenameRole {
        name: String,
        to: String,
    },
    DropRole {
        name: String,
    },
    GrantRole {
        role: String,
        member: String,
        options: MembershipOptions,
    },
    /// With options, the membership stays, and only loses these.
    RevokeRole {
        role: String,
        member: String,
        options: Option<MembershipOptions>,
    },
    Grant(Grants),
    /// Without `cascades`, it fails if a grantee has passed the privileges on.
    Revoke {
        grants: Grants,
        cascades: bool,
    },
    /// Takes all grants and policies from a role that owns nothing.
    RevokeAll {
        role: String,
    },
    SetOwner {
        on: Securable,
        owner: String,
    },
    Reassign {
        from: String,
        to: String,
    },
    RowSecurity {
        on: Securable,
        is_enabled: Option<bool>,
        is_forced: Option<bool>,
    },
    /// Creates, replaces or drops a policy, if it `exists` or not as expected.
    SetPolicy {
        on: Securable,
        name: String,
        exists: bool,
        policy: Option<Policy>,
    },
    /// ALTER SYSTEM.
    Set {
        name: String,
        value: Option<String>,
    },
    /// For a restore, like the next.
    PutRole {
        name: String,
        role: Box<Role>,
    },
    PutAcl {
        on: Securable,
        acl: Acl,
    },
}

impl AccessOp {
    /// The existing roles that it names, other than grantees.
    pub fn roles_mut(&mut self) -> Vec<&mut String> {
        match self {
            Self::AlterRole { name, .. } | Self::RenameRole { name, .. } | Self::DropRole { name } => vec![name],
            Self::GrantRole { role, member, .. } | Self::RevokeRole { role, member, .. } => vec![role, member],
            Self::RevokeAll { role } | Self::SetOwner { owner: role, .. } => vec![role],
            Self::Reassign { from, to } => vec![from, to],
            _ => Vec::new(),
        }
    }

    /// Whether it succeeds only because one of the roles of [`crate::Feature::DataRoles`] exists.
    pub(crate) fn names_data_role(&self) -> bool {
        let is_creator = |on: &Securable| matches!(on, Securable::Defaults { creator, .. } if is_data_role(creator));
        let is_named = match self {
            Self::GrantRole { role, .. }
            | Self::RevokeRole { role, .. }
            | Self::SetOwner { owner: role, .. }
            | Self::Reassign { to: role, .. } => is_data_role(role),
            Self::Grant(grants) | Self::Revoke { grants, .. } => {
                !grants.on.is_empty() && grants.grantees.iter().any(|role| is_data_role(role))
            }
            Self::SetPolicy { policy: Some(policy), .. } => policy.roles.iter().any(|role| is_data_role(role)),
            _ => false,
        };
        is_named || self.objects().iter().any(is_creator)
    }

    pub fn objects(&self) -> &[Securable] {
        match self {
            Self::Grant(grants) | Self::Revoke { grants, .. } => &grants.on,
            Self::SetOwner { on, .. } | Self::RowSecurity { on, .. } | Self::SetPolicy { on, .. } => {
                std::slice::from_ref(on)
            }
            _ => &[],
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Grants {
    pub on: Vec<Securable>,
    /// Each for a column, or for the whole object.
    pub privileges: Vec<(Privileges, Option<String>)>,
    pub grantees: BTreeSet<String>,
    /// The grant option is granted too, or it alone is revoked.
    pub is_option: bool,
}

/// What is not given stays, or has its default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MembershipOptions {
    pub admin: Option<bool>,
    pub inherit: Option<bool>,
    pub set: Option<bool>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RoleChange {
    Attribute(Attribute, bool),
    Password(Option<Secret>),
    ValidUntil(Option<i64>),
    Token(String, Option<ApiToken>),
    Identity(Option<Identity>),
    Groups(BTreeSet<String>),
    Setting(String, Option<String>),
    Comment(Option<String>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Attribute {
    /// Membership in [`super::ADMIN`].
    Superuser,
    Login,
    Inherit,
    CreateRole,
    BypassRls,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessError {
    #[error("permission denied {0}")]
    Denied(String),
    #[error("{0} does not exist")]
    Missing(String),
    #[error("{0} already exists")]
    Exists(String),
    #[error("{0}")]
    InUse(String),
    #[error("{0}")]
    Invalid(String),
}

impl AccessError {
    /// `what` begins with "to" or "for".
    pub fn unless(is_allowed: bool, what: impl FnOnce() -> String) -> Result<(), Self> {
        if is_allowed { Ok(()) } else { Err(Self::Denied(what())) }
    }
}
