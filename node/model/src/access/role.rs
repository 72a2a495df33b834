//! Roles. A user is a role that can log in.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::table::is_default;

/// Its members are superusers. It owns all that has no other owner.
pub const ADMIN: &str = "admin";
pub const WRITE: &str = "write";
pub const READ: &str = "read";
/// Sees the cluster's state and metrics.
pub const MONITOR: &str = "monitor";
/// Reads the audit log.
pub const AUDITOR: &str = "auditor";
/// PostgreSQL's role for reading all tables, views and sequences. From level 10 on, like the next.
pub const READ_ALL_DATA: &str = "pg_read_all_data";
/// PostgreSQL's role for changing them, which includes no reading.
pub const WRITE_ALL_DATA: &str = "pg_write_all_data";
/// Stands for all roles.
pub const PUBLIC: &str = "public";

/// The settings of a role that its members inherit, and that it cannot change itself.
pub const QUOTAS: [&str; 3] = ["max_statements", "max_time", "max_memory"];

pub(super) static BUILT_IN: LazyLock<BTreeMap<String, Role>> = LazyLock::new(|| {
    let all: [(_, &[_]); 5] =
        [(ADMIN, &[WRITE, AUDITOR]), (WRITE, &[READ]), (READ, &[MONITOR]), (MONITOR, &[]), (AUDITOR, &[])];
    // The first id is the oid of PostgreSQL's first superuser.
    let own = all.into_iter().zip(10..).map(|((name, roles), id)| (name.to_owned(), Role::new(id, roles)));
    // These have their oids too.
    let of_data = [(READ_ALL_DATA, 6181), (WRITE_ALL_DATA, 6182)];
    own.chain(of_data.map(|(name, id)| (name.to_owned(), Role::new(id, &[])))).collect()
});

pub(crate) fn is_data_role(name: &str) -> bool {
    name == READ_ALL_DATA || name == WRITE_ALL_DATA
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Role {
    /// Random. It tells the role from earlier ones of its name.
    pub id: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub can_login: bool,
    /// Whether its new memberships need SET ROLE.
    #[serde(skip_serializing_if = "is_default")]
    pub no_inherit: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub creates_roles: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub bypasses_policies: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub member_of: BTreeMap<String, Membership>,
    /// A SCRAM verifier.
    #[serde(skip_serializing_if = "is_default")]
    pub password: Option<Secret>,
    /// No credential is accepted from then on. Times are in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "is_default")]
    pub valid_until: Option<i64>,
    #[serde(skip_serializing_if = "is_default")]
    pub tokens: BTreeMap<String, ApiToken>,
    /// Set if it signs in with OIDC.
    #[serde(skip_serializing_if = "is_default")]
    pub identity: Option<Identity>,
    /// The issuer's groups whose members are members of this role.
    #[serde(skip_serializing_if = "is_default")]
    pub groups: BTreeSet<String>,
    /// Its [`QUOTAS`], and the settings with which its sessions begin.
    #[serde(skip_serializing_if = "is_default")]
    pub settings: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub comment: Option<String>,
}

impl Role {
    pub fn new(id: u64, member_of: &[&str]) -> Self {
        let member_of = member_of.iter().map(|role| ((*role).to_owned(), Membership::default())).collect();
        Self { id, member_of, ..Self::default() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Membership {
    /// The member may grant the role to others.
    #[serde(skip_serializing_if = "is_default")]
    pub is_admin: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub no_inherit: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub no_set: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApiToken {
    pub digest: Secret,
    /// For PostgreSQL's protocol, in which the token itself is never sent.
    pub verifier: Secret,
    pub created: i64,
    pub expires: Option<i64>,
}

/// What an OIDC issuer has said about a user.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Identity {
    /// From the first sign-in on. Someone else who gets the name at the issuer does not get the user.
    pub subject: Option<String>,
    /// Those that some role names.
    pub groups: BTreeSet<String>,
    /// When the token with these groups was issued.
    pub issued: i64,
    /// Whether a sign-in has created the user, who then always needs a group.
    pub is_automatic: bool,
}

/// A text that no log shows.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}
