//! The access control list of one object.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::policy::Policy;
use super::privileges::Privileges;
use super::role::{ADMIN, PUBLIC};
use super::securable::Securable;
use crate::table::is_default;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Acl {
    #[serde(skip_serializing_if = "is_default")]
    owner: Option<String>,
    /// By their grantees.
    #[serde(skip_serializing_if = "is_default")]
    pub grants: BTreeMap<String, Vec<Grant>>,
    /// Whether its policies apply.
    #[serde(skip_serializing_if = "is_default")]
    pub has_row_security: bool,
    /// Whether they apply to its owner too.
    #[serde(skip_serializing_if = "is_default")]
    pub is_forced: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub policies: BTreeMap<String, Policy>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Grant {
    pub privileges: Privileges,
    /// Those of them that the grantee may pass on.
    #[serde(skip_serializing_if = "is_default")]
    pub grantable: Privileges,
    /// None for the whole object.
    #[serde(skip_serializing_if = "is_default")]
    pub column: Option<String>,
    /// None for the owner.
    #[serde(skip_serializing_if = "is_default")]
    pub grantor: Option<String>,
}

impl Acl {
    /// That of an object for which none is stored.
    pub fn initial(on: &Securable) -> &'static Self {
        static EMPTY: LazyLock<Acl> = LazyLock::new(Acl::default);
        static MAIN: LazyLock<Acl> = LazyLock::new(|| Acl::public(Privileges::USAGE));
        static DATABASE: LazyLock<Acl> = LazyLock::new(|| Acl::public(Privileges::CONNECT | Privileges::TEMPORARY));
        match on {
            Securable::Database => &DATABASE,
            Securable::Schema(name) if name == "main" => &MAIN,
            _ => &EMPTY,
        }
    }

    fn public(privileges: Privileges) -> Self {
        Self { grants: [(PUBLIC.to_owned(), vec![Grant { privileges, ..Grant::default() }])].into(), ..Self::default() }
    }

    pub fn owner(&self) -> &str {
        self.owner.as_deref().unwrap_or(ADMIN)
    }

    /// What the role has granted counts as the owner's from then on, and it needs no grants of its own.
    pub fn set_owner(&mut self, role: &str) {
        self.owner = (role != ADMIN).then(|| role.to_owned());
        for (grantee, grants) in std::mem::take(&mut self.grants) {
            for grant in grants {
                self.add(&grantee, Grant { grantor: grant.grantor.filter(|grantor| grantor != role), ..grant });
            }
        }
    }

    /// Each with its grantee.
    pub fn all_grants(&self) -> impl Iterator<Item = (&String, &Grant)> {
        self.grants.iter().flat_map(|(grantee, grants)| grants.iter().map(move |grant| (grantee, grant)))
    }

    /// A role's own grants that cover this column, or the whole object.
    pub(super) fn grants_to<'a>(
        &'a self,
        role: &str,
        column: Option<&'a str>,
    ) -> impl Iterator<Item = &'a Grant> + use<'a> {
        let covers = move |own: &String| column.is_some_and(|column| own.eq_ignore_ascii_case(column));
        self.grants.get(role).into_iter().flatten().filter(move |grant| grant.column.as_ref().is_none_or(covers))
    }

    pub(super) fn grantable_by(&self, role: &str, column: Option<&str>) -> Privileges {
        self.grants_to(role, column).map(|grant| grant.grantable).collect()
    }

    pub(crate) fn add(&mut self, grantee: &str, new: Grant) {
        if new.privileges.is_empty() || grantee == self.owner() {
            return;
        }
        let grants = self.grants.entry(grantee.to_owned()).or_default();
        match grants.iter_mut().find(|old| (&old.column, &old.grantor) == (&new.column, &new.grantor)) {
            Some(old) => {
                (old.privileges, old.grantable) = (old.privileges | new.privileges, old.grantable | new.grantable)
            }
            None => grants.push(new),
        }
    }

    /// Removes the grants that have no privileges afterwards.
    pub(crate) fn edit_grants(&mut self, mut edit: impl FnMut(&str, &mut Grant)) {
        self.grants.retain(|grantee, grants| {
            grants.iter_mut().for_each(|grant| edit(grantee, grant));
            grants.retain(|grant| !grant.privileges.is_empty());
            !grants.is_empty()
        });
    }

    /// Removes what no chain of grant options leads to from the owner. Returns whether there was any.
    pub(super) fn drop_abandoned(&mut self) -> bool {
        let allowed = |founded: &Self, grant: &Grant| {
            grant.grantor.as_ref().map_or(Privileges::ALL, |role| founded.grantable_by(role, grant.column.as_deref()))
        };
        let mut founded = Self::default();
        loop {
            let mut next = Self { grants: self.grants.clone(), ..Self::default() };
            next.edit_grants(|_, grant| {
                let allowed = allowed(&founded, grant);
                (grant.privileges, grant.grantable) = (grant.privileges & allowed, grant.grantable & allowed);
            });
            if next == founded {
                return std::mem::replace(&mut self.grants, founded.grants) != self.grants;
            }
            founded = next;
        }
    }

    /// The roles that it names.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.owner.iter().chain(self.grants.keys()).chain(self.policies.values().flat_map(|policy| &policy.roles))
    }

    /// Renames a role, or without a new name forgets it.
    pub fn replace_role(&mut self, old: &str, new: Option<&str>) {
        let new = || new.map(str::to_owned);
        if self.owner() == old {
            self.owner = new();
        }
        if let Some(grants) = self.grants.remove(old) {
            self.grants.extend(new().map(|new| (new, grants)));
            for grantor in self.grants.values_mut().flatten().flat_map(|grant| &mut grant.grantor) {
                *grantor = new().filter(|_| grantor == old).unwrap_or_else(|| grantor.clone());
            }
            self.drop_abandoned();
        }
        self.policies.retain(|_, policy| {
            if policy.roles.remove(old) {
                policy.roles.extend(new());
            }
            !policy.roles.is_empty()
        });
    }
}
