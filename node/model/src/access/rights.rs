//! Decides what a user may do.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Access;
use super::op::AccessError;
use super::policy::RowTest;
use super::privileges::Privileges;
use super::role::{ADMIN, MONITOR, Membership, PUBLIC, READ, READ_ALL_DATA, WRITE, WRITE_ALL_DATA};
use super::securable::{Class, Securable};
use crate::name::{DATABASE, NamePattern, QualifiedName, SchemaName};

const CATALOG_SCHEMAS: [&str; 3] = ["information_schema", "pg_catalog", "system"];
/// The tables of the schema `raftduck` whose rows depend on who asks.
#[rustfmt::skip]
const FILTERED_TABLES: [&str; 18] = [
    "audit_log", "dropped_tables", "grants", "locks", "macros", "materialized_views", "moved_rows", "policies",
    "queries", "query_log", "roles", "sessions", "sources", "statements", "table_sizes", "tokens", "transactions", "types",
];
const MONITORING_TABLES: [&str; 2] = ["partitions", "stores"];

/// A user with all roles whose privileges they inherit. Grants are not part of it: they are looked up in the same catalog
/// as the names that they are for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rights {
    pub user: String,
    /// Who has logged in, before any SET ROLE.
    pub session_user: String,
    pub roles: BTreeSet<String>,
    pub bypasses_policies: bool,
    /// What a line of the tokens file grants. [`Privileges::ALL`] stands for ownership.
    pub patterns: Vec<(NamePattern, Privileges)>,
}

/// The cluster's own.
impl Default for Rights {
    fn default() -> Self {
        Access::default().rights(ADMIN)
    }
}

impl Rights {
    pub fn none(user: &str) -> Self {
        let (roles, patterns) = Default::default();
        Self { user: user.to_owned(), session_user: user.to_owned(), roles, bypasses_policies: false, patterns }
    }

    pub fn has_role(&self, role: &str) -> bool {
        self.is_admin() || self.roles.contains(role)
    }

    pub fn is_admin(&self) -> bool {
        self.roles.contains(ADMIN)
    }

    /// Whether [`READ_ALL_DATA`] or [`WRITE_ALL_DATA`] opens the schema, which [`Access::visible_names`] cannot list.
    pub(crate) fn uses_as_data(&self, schema: &SchemaName) -> bool {
        (self.roles.contains(READ_ALL_DATA) || self.roles.contains(WRITE_ALL_DATA))
            && schema.is_permanent()
            && !schema.is_system()
    }

    /// What those two roles give it. Unlike `read` and `write`, they have no keys, queues, sources or system tables.
    fn of_data_roles(&self, on: &Securable) -> Privileges {
        use Privileges as P;
        let (reading, writing) = match on {
            Securable::Schema(_) => (P::USAGE, P::USAGE),
            Securable::Object { class: Class::Relation, .. } => (P::SELECT, P::ROWS - P::SELECT),
            Securable::Object { class: Class::Sequence, .. } => (P::SELECT, P::UPDATE),
            _ => return P::NONE,
        };
        let all = [(READ_ALL_DATA, reading), (WRITE_ALL_DATA, writing)];
        all.into_iter().filter(|(role, _)| self.roles.contains(*role)).map(|(_, privileges)| privileges).collect()
    }

    /// What it has without any grant.
    fn implied(&self, on: &Securable) -> Privileges {
        let name = on.qualified_name();
        if self.is_admin() || name.as_ref().is_some_and(|name| name.schema.is_temporary()) {
            return Privileges::ALL;
        }
        if name.as_ref().is_some_and(|name| name.schema.is_storage()) {
            return Privileges::NONE;
        }
        let reading = if let Securable::Schema(_) = on { Privileges::USAGE } else { Privileges::SELECT };
        let writing = if let Securable::Source(_) = on { Privileges::NONE } else { Privileges::WRITE };
        let of_roles = [(WRITE, writing), (READ, reading)].into_iter().filter(|(role, _)| self.has_role(role));
        let matching = self.patterns.iter().filter(|(pattern, _)| name.as_ref().is_some_and(|it| pattern.matches(it)));
        let of_roles = of_roles.map(|(_, privileges)| privileges).chain([self.of_data_roles(on)]);
        of_roles.chain(matching.map(|(_, privileges)| *privileges)).collect()
    }
}

impl Access {
    /// A role that does not exist has none.
    pub fn rights(&self, name: &str) -> Rights {
        let Some(role) = self.role(name) else { return Rights::none(name) };
        let mut roles = self.reachable(name, |membership| !membership.no_inherit);
        roles.insert(PUBLIC.to_owned());
        Rights { bypasses_policies: role.bypasses_policies || roles.contains(ADMIN), roles, ..Rights::none(name) }
    }

    /// Those that were granted to a role, and those that its OIDC groups give it.
    pub fn memberships(&self, name: &str) -> Vec<(&String, Membership)> {
        let Some(role) = self.role(name) else { return Vec::new() };
        let of_groups = role.identity.iter().flat_map(|identity| {
            let mapped = self.roles.iter().filter(|(_, other)| !other.groups.is_disjoint(&identity.groups));
            mapped.map(|(name, _)| (name, Membership::default()))
        });
        role.member_of.iter().map(|(name, membership)| (name, *membership)).chain(of_groups).collect()
    }

    /// The role, and all to which a chain of such memberships leads.
    pub fn reachable(&self, name: &str, follows: impl Fn(Membership) -> bool) -> BTreeSet<String> {
        let (mut found, mut left) = (BTreeSet::new(), vec![name]);
        while let Some(name) = left.pop() {
            if found.insert(name.to_owned()) {
                left.extend(self.memberships(name).into_iter().filter(|it| follows(it.1)).map(|it| it.0.as_str()));
            }
        }
        found
    }

    pub fn check_set_role(&self, rights: &Rights, role: &str) -> Result<(), AccessError> {
        self.require_role(role)?;
        let is_member = || self.reachable(&rights.user, |it| !it.no_set).contains(role);
        AccessError::unless(rights.is_admin() || is_member(), || format!("to set role {role:?}"))
    }

    pub fn owns(&self, rights: &Rights, on: &Securable) -> bool {
        let owner = if let Securable::Defaults { creator, .. } = on { creator } else { self.acl(on).owner() };
        rights.has_role(owner) || rights.implied(on) == Privileges::ALL
    }

    pub fn check_owner(&self, rights: &Rights, on: &Securable) -> Result<(), AccessError> {
        AccessError::unless(self.owns(rights, on), || format!("for {on}: only its owner may do this"))
    }

    /// The owner of a schema may drop all that is in it.
    pub fn check_drop(&self, rights: &Rights, on: &Securable) -> Result<(), AccessError> {
        let owns_schema =
            matches!(on, Securable::Object { schema, .. } if self.owns(rights, &Securable::schema(schema)));
        if owns_schema { Ok(()) } else { self.check_owner(rights, on) }
    }

    /// Those on a column, or on the whole object.
    pub fn privileges(&self, rights: &Rights, on: &Securable, column: Option<&str>) -> Privileges {
        let acls = match on {
            _ if rights.has_role(self.acl(on).owner()) => return on.privileges(),
            Securable::Keys(key) => {
                let covers = |other: &Securable| matches!(other, Securable::Keys(prefix) if key.starts_with(prefix));
                let before = self.acls.range(&Securable::Keys(String::new())..=on);
                before.filter(|(other, _)| covers(other)).map(|(_, acl)| acl).collect()
            }
            _ => vec![self.acl(on)],
        };
        let grants =
            acls.into_iter().flat_map(|acl| rights.roles.iter().flat_map(move |role| acl.grants_to(role, column)));
        (rights.implied(on) | grants.map(|grant| grant.privileges).collect()) & on.privileges()
    }

    /// Those on the object or on any of its columns.
    pub fn any_privileges(&self, rights: &Rights, on: &Securable) -> Privileges {
        let grants = rights.roles.iter().filter_map(|role| self.acl(on).grants.get(role)).flatten();
        self.privileges(rights, on, None) | grants.map(|grant| grant.privileges).collect()
    }

    pub fn check(&self, rights: &Rights, on: &Securable, needed: Privileges) -> Result<(), AccessError> {
        let missing = needed - self.privileges(rights, on, None);
        AccessError::unless(missing.is_empty(), || format!("for {on}: {} lacks {missing}", rights.user))
    }

    /// Checks for any privilege to write there.
    pub fn check_writer(&self, rights: &Rights, on: &Securable) -> Result<(), AccessError> {
        let writes = self.any_privileges(rights, on).intersects(Privileges::WRITE - Privileges::SELECT);
        AccessError::unless(writes, || format!("for {on}: {} may not write to it", rights.user))
    }

    /// Without columns, the privilege on any one is enough.
    pub fn check_columns<'c>(
        &self,
        rights: &Rights,
        on: &Securable,
        needed: Privileges,
        columns: impl IntoIterator<Item = &'c String>,
    ) -> Result<(), AccessError> {
        let whole = self.check(rights, on, needed);
        if whole.is_ok() || !self.any_privileges(rights, on).contains(needed) {
            return whole;
        }
        columns.into_iter().try_for_each(|column| {
            let has_it = self.privileges(rights, on, Some(column)).contains(needed);
            AccessError::unless(has_it, || format!("for {on}: {} lacks {needed} on column {column}", rights.user))
        })
    }

    /// The SQL of what policies ask of a table's rows. None if all pass.
    pub fn condition(&self, rights: &Rights, table: &Securable, tests: &[RowTest]) -> Option<String> {
        let acl = self.acl(table);
        if !acl.has_row_security || rights.bypasses_policies || !acl.is_forced && self.owns(rights, table) {
            return None;
        }
        let own = acl.policies.values().filter(|it| it.roles.contains(PUBLIC) || !it.roles.is_disjoint(&rights.roles));
        let conditions = BTreeSet::from_iter(tests.iter().filter_map(|test| test.condition(own.clone())));
        (!conditions.is_empty()).then(|| Vec::from_iter(conditions).join(" AND "))
    }

    /// See [`crate::catalog::SearchPath::visible`].
    pub fn visible_names(&self, rights: &Rights) -> Option<Arc<[NamePattern]>> {
        if rights.has_role(READ) {
            return None;
        }
        let main = Securable::schema("main");
        let schemas = self.acls.keys().take_while(|on| matches!(on, Securable::Database | Securable::Schema(_)));
        let usable = schemas.chain([&main]).filter(|on| self.privileges(rights, on, None).contains(Privileges::USAGE));
        let whole = usable.map(Securable::name).chain(CATALOG_SCHEMAS.map(str::to_owned));
        let own = FILTERED_TABLES.into_iter().chain(MONITORING_TABLES.into_iter().filter(|_| rights.has_role(MONITOR)));
        let names =
            whole.map(|it| QualifiedName::new(it.as_str(), "")).chain(own.map(|it| QualifiedName::new(DATABASE, it)));
        Some(names.map(|name| NamePattern { is_prefix: name.name.is_empty(), name }).collect())
    }
}
