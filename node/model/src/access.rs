//! Who may do what: roles, owners, grants and row policies, after PostgreSQL's model.
//!
//! This is a part of the catalog, so it takes part in transactions and backups. All names in it are in lower case.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

mod acl;
mod apply;
mod audit;
mod op;
mod policy;
mod privileges;
mod rights;
mod role;
mod securable;
#[cfg(test)]
mod tests;

pub use acl::{Acl, Grant};
pub use audit::{AUDIT, AUDIT_RETENTION, AUDIT_TABLE, AuditLevel, is_audit_table};
pub use op::{AccessError, AccessOp, Attribute, Grants, MembershipOptions, RoleChange};
pub use policy::{Policy, RowTest};
pub use privileges::Privileges;
pub use rights::Rights;
pub(crate) use role::is_data_role;
pub use role::{
    ADMIN, AUDITOR, ApiToken, Identity, MONITOR, Membership, PUBLIC, QUOTAS, READ, READ_ALL_DATA, Role, Secret, WRITE,
    WRITE_ALL_DATA,
};
pub use securable::{Class, Securable};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Access {
    /// All but the built-in ones.
    pub roles: BTreeMap<String, Role>,
    /// Those that differ from [`Acl::initial`].
    #[serde(serialize_with = "to_pairs", deserialize_with = "from_pairs")]
    pub acls: BTreeMap<Securable, Acl>,
    /// What ALTER SYSTEM has set.
    pub settings: BTreeMap<String, String>,
}

impl Access {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name).or_else(|| role::BUILT_IN.get(name))
    }

    pub fn all_roles(&self) -> impl Iterator<Item = (&String, &Role)> {
        role::BUILT_IN.iter().chain(&self.roles)
    }

    pub fn role_by_id(&self, id: u64) -> Option<(&String, &Role)> {
        self.all_roles().find(|(_, role)| role.id == id)
    }

    pub fn require_role(&self, name: &str) -> Result<&Role, AccessError> {
        self.role(name).ok_or_else(|| AccessError::Missing(format!("role {name:?}")))
    }

    pub fn acl(&self, on: &Securable) -> &Acl {
        self.acls.get(on).unwrap_or_else(|| Acl::initial(on))
    }

    pub fn has_policies(&self) -> bool {
        self.acls.values().any(|acl| acl.has_row_security || !acl.policies.is_empty())
    }

    /// Each with its table and its name.
    pub fn policies(&self) -> impl Iterator<Item = (&Securable, &String, &Policy)> {
        self.acls.iter().flat_map(|(on, acl)| acl.policies.iter().map(move |(name, policy)| (on, name, policy)))
    }

    pub(crate) fn put_acl(&mut self, on: Securable, acl: Acl) {
        if acl == *Acl::initial(&on) {
            self.acls.remove(&on);
        } else {
            self.acls.insert(on, acl);
        }
    }
}

/// The keys of JSON's objects are texts.
fn to_pairs<S: Serializer>(acls: &BTreeMap<Securable, Acl>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(acls)
}

fn from_pairs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<Securable, Acl>, D::Error> {
    Vec::deserialize(deserializer).map(BTreeMap::from_iter)
}
