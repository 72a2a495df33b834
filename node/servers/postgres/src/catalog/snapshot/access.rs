//! Roles, owners, grants and policies.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::access::{
    ADMIN, Acl, Class, PUBLIC, Privileges, READ, READ_ALL_DATA, Role, Securable, WRITE, WRITE_ALL_DATA,
};
use serde_json::{Value, json};

use super::Snapshot;
use crate::dialect::untranslate;

const DATABASE_OID: u32 = 5;
const FIRST_POLICY_OID: u32 = 1_380_000_000;
const FIRST_DEFAULT_ACL_OID: u32 = 1_390_000_000;
const FIRST_ROLE_OID: u32 = 1_400_000_000;
const ROLE_OIDS: u64 = 400_000_000;
/// Stands for the session's own role in [`Snapshot::holders`].
const OWN: &str = "own";

impl Snapshot<'_> {
    /// A token of the file sees itself as a role, since clients look `current_user` up.
    pub(super) fn role_oids(&self) -> &BTreeMap<String, u32> {
        self.role_oids.get_or_init(|| {
            let mut oids = BTreeMap::from([(self.rights.user.clone(), FIRST_ROLE_OID - 1), (PUBLIC.to_owned(), 0)]);
            let mut taken = BTreeSet::new();
            for (name, role) in self.catalog.access.all_roles() {
                let wanted = u32::try_from(role.id).unwrap_or(FIRST_ROLE_OID + (role.id % ROLE_OIDS) as u32);
                oids.extend((wanted..=u32::MAX).find(|oid| taken.insert(*oid)).map(|oid| (name.clone(), oid)));
            }
            oids
        })
    }

    fn role_oid(&self, name: &str) -> u32 {
        self.role_oids().get(name).copied().unwrap_or(FIRST_ROLE_OID - 1)
    }

    pub(super) fn owner_oid(&self, on: &Securable) -> u32 {
        self.role_oid(self.catalog.access.acl(on).owner())
    }

    pub(super) fn roles(&self) -> impl Iterator<Item = Value> {
        let (access, token) = (&self.catalog.access, Role { can_login: true, ..Role::default() });
        self.role_oids().iter().map(move |(name, id)| {
            let (role, is_own) = (access.role(name).unwrap_or(&token), *name == self.rights.user);
            let rights = if is_own { self.rights.clone() } else { access.rights(name) };
            // A token may have the name of a role that it does not have.
            let itself = (access.role(name).is_none() || rights.roles.contains(name)).then_some(*id);
            let oids =
                |names: &BTreeSet<String>| Vec::from_iter(names.iter().map(|name| self.role_oid(name)).chain(itself));
            let holder =
                oids(&rights.roles).into_iter().map(|oid| oid.to_string()).chain(is_own.then(|| OWN.to_owned()));
            let settings = Vec::from_iter(role.settings.iter().map(|(name, value)| format!("{name}={value}")));
            let granted = &access.reachable(name, |_| true) | &rights.roles;
            json!({
                "id": id, "name": name, "is_admin": rights.is_admin(), "inherits": !role.no_inherit,
                "creates_roles": role.creates_roles, "can_login": role.can_login, "valid_until": role.valid_until,
                "bypasses": role.bypasses_policies, "settings": (!settings.is_empty()).then_some(settings),
                "comment": role.comment, "inherited": oids(&rights.roles), "granted": oids(&granted),
                "holder": Vec::from_iter(holder).join("|"),
            })
        })
    }

    pub(super) fn members(&self) -> impl Iterator<Item = Value> {
        self.catalog.access.all_roles().flat_map(move |(member, _)| {
            self.catalog.access.memberships(member).into_iter().map(move |(role, it)| {
                json!({
                    "role_id": self.role_oid(role), "member_id": self.role_oid(member), "is_admin": it.is_admin,
                    "inherits": !it.no_inherit, "sets": !it.no_set,
                })
            })
        })
    }

    /// Adds an object's owner and grants to its row.
    pub(super) fn with_acl(&self, on: &Securable, mut row: Value) -> Value {
        let acl = self.catalog.access.acl(on);
        (row["owner"], row["owner_name"]) = (json!(self.owner_oid(on)), json!(acl.owner()));
        (row["has_row_security"], row["is_forced"]) = (json!(acl.has_row_security), json!(acl.is_forced));
        let mut items = acl_items(acl, None);
        if items != acl_items(Acl::initial(on), None) {
            items.insert(0, owner_item(acl.owner(), on));
            row["acl"] = json!(items);
        }
        row
    }

    /// For `has_table_privilege` and its kin: who has what on an object or column, as ` role:PRIVILEGE ` by oids.
    pub(super) fn holders(&self) -> impl Iterator<Item = Value> {
        let (access, mut all) = (&self.catalog.access, BTreeMap::<String, String>::new());
        let others = self.schemas().map(|(id, name)| (id, Securable::schema(name), None));
        let objects = self.relations().map(|relation| (relation.oid, relation.securable.clone(), Some(relation)));
        let built_in = [READ, WRITE, READ_ALL_DATA, WRITE_ALL_DATA].map(|name| access.rights(name));
        for (id, on, relation) in objects.chain(others).chain([(DATABASE_OID, Securable::Database, None)]) {
            let mut add =
                |column: &str, holder: &dyn std::fmt::Display, privileges: Privileges, grantable: Privileges| {
                    let words = privileges
                        .each()
                        .map(|it| format!(" {holder}:{it}{} ", if grantable.contains(it) { "*" } else { "" }));
                    all.entry(format!("{id} {column}")).or_default().extend(words);
                };
            add("", &OWN, access.privileges(self.rights, &on, None), Privileges::NONE);
            for owner in BTreeSet::from([self.owner_oid(&on), self.role_oid(ADMIN)]) {
                add("", &owner, on.privileges(), Privileges::ALL);
            }
            for rights in &built_in {
                add("", &self.role_oid(&rights.user), access.privileges(rights, &on, None), Privileges::NONE);
            }
            if id < super::FIRST_USER_OID && ![DATABASE_OID, super::MAIN_OID].contains(&id) {
                add("", &0, Privileges::SELECT | Privileges::USAGE, Privileges::NONE);
            }
            for (grantee, grant) in access.acl(&on).all_grants() {
                let columns = match grant.column.as_ref().zip(relation.as_ref()) {
                    Some((name, relation)) => {
                        vec![name.clone(), relation.column_number(name).to_string(), "*".to_owned()]
                    }
                    None => vec![String::new()],
                };
                columns
                    .iter()
                    .for_each(|column| add(column, &self.role_oid(grantee), grant.privileges, grant.grantable));
            }
        }
        all.into_iter().map(|(target, holders)| json!({"target": target, "holders": holders}))
    }

    /// Those on tables and views, with what the owner and the session have without a grant.
    pub(super) fn grants(&self) -> Vec<Value> {
        let (access, mut rows) = (&self.catalog.access, Vec::new());
        for relation in self.relations().filter(|relation| matches!(relation.kind, 'r' | 'v')) {
            let (on, name) = (&relation.securable, &relation.name);
            let (acl, user) = (access.acl(on), self.rights.user.as_str());
            let granted = acl
                .all_grants()
                .map(|(to, it)| (to.as_str(), it.grantor.as_deref(), it.column.as_ref(), it.privileges, it.grantable));
            let own = (user != acl.owner() && !access.roles.contains_key(user))
                .then(|| (user, None, None, access.privileges(self.rights, on, None), Privileges::NONE));
            let all = granted.chain(own).chain([(acl.owner(), None, None, on.privileges(), Privileges::ALL)]);
            for (grantee, grantor, column, privileges, grantable) in all {
                rows.extend((privileges - Privileges::MAINTAIN).each().map(|it| {
                    json!({
                        "schema_name": self.shown(&name.schema), "name": name.name, "column_name": column,
                        "grantor": grantor.unwrap_or(acl.owner()), "grantee": grantee, "privilege": it.to_string(),
                        "is_grantable": grantable.contains(it),
                    })
                }));
            }
        }
        rows
    }

    pub(super) fn policies(&self) -> Vec<Value> {
        let mut rows = Vec::new();
        let shown =
            |sql: &Option<String>| sql.as_ref().map(|sql| format!("({})", untranslate(&self.with_shown_schemas(sql))));
        for table in self.relations().filter(|relation| relation.kind == 'r') {
            for (name, policy) in &self.catalog.access.acl(&table.securable).policies {
                let one = (policy.commands != Privileges::ROWS).then_some(policy.commands);
                rows.push(json!({
                    "id": FIRST_POLICY_OID + rows.len() as u32, "name": name, "relation": table.oid,
                    "schema_name": self.shown(&table.name.schema), "table_name": table.name.name, "letter": one,
                    "command": one.map(|it| it.to_string()), "is_restrictive": policy.is_restrictive,
                    "roles": policy.roles, "role_ids": Vec::from_iter(policy.roles.iter().map(|it| self.role_oid(it))),
                    "old_rows": shown(&policy.using), "new_rows": shown(&policy.check),
                }));
            }
        }
        rows
    }

    pub(super) fn default_acls(&self) -> impl Iterator<Item = Value> {
        self.catalog.access.acls.iter().zip(FIRST_DEFAULT_ACL_OID..).filter_map(|((on, acl), id)| {
            let Securable::Defaults { creator, schema, class } = on else { return None };
            let schema_id =
                schema.as_ref().map_or(Some(0), |name| Some(self.schema_oid(name)).filter(|oid| *oid > 0))?;
            let kind = match class {
                Class::Schema => 'n',
                Class::Sequence => 'S',
                _ => 'r',
            };
            let granted = acl.all_grants().map(|(to, it)| acl_item(to, it.privileges, it.grantable, creator));
            let items = Vec::from_iter(schema.is_none().then(|| owner_item(creator, on)).into_iter().chain(granted));
            Some(json!({"id": id, "owner": self.role_oid(creator), "schema_id": schema_id, "kind": kind, "acl": items}))
        })
    }
}

/// The grants on a column, or on the whole object.
pub(super) fn acl_items(acl: &Acl, column: Option<&str>) -> Vec<String> {
    let own = acl.all_grants().filter(|(_, grant)| grant.column == column.map(str::to_ascii_lowercase));
    own.map(|(to, it)| acl_item(to, it.privileges, it.grantable, it.grantor.as_deref().unwrap_or(acl.owner())))
        .collect()
}

fn owner_item(owner: &str, on: &Securable) -> String {
    acl_item(owner, on.privileges(), Privileges::NONE, owner)
}

/// The text of an `aclitem`. The version of PostgreSQL that clients are told has no MAINTAIN.
fn acl_item(grantee: &str, privileges: Privileges, grantable: Privileges, grantor: &str) -> String {
    let quote = |name: &str| match name {
        PUBLIC => String::new(),
        _ if name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') => name.to_owned(),
        _ => format!("\"{}\"", name.replace('"', "\"\"")),
    };
    let letters = (privileges - Privileges::MAINTAIN)
        .each()
        .map(|it| String::from(it) + if grantable.contains(it) { "*" } else { "" });
    format!("{}={}/{}", quote(grantee), String::from_iter(letters), quote(grantor))
}
