//! The rows of the system tables about rights. None has a secret.

use jiff::Timestamp;
use raftduck_model::access::{Access, Privileges, READ, Rights, Role, Securable};
use raftduck_request::caller::{self, Bearer};
use serde_json::{Value, json};

use super::definitions::AccessListing;
use crate::Execution;

const OWNER: &str = "OWNER";

pub(super) fn rows(work: Execution<'_>, listing: AccessListing) -> Vec<Value> {
    let (meta, bearer) = (work.asked.call.visible_catalog(&work.control.view().meta), &work.asked.call.bearer);
    let (access, rights, listed) = (&*meta.access, bearer.rights(), meta.securables());
    let tokens = work.statements.tokens.iter().flat_map(|tokens| tokens.bearers());
    let tokens = tokens.filter(|token| rights.is_admin() || token.caller == bearer.caller);
    match listing {
        AccessListing::Roles => {
            let named = tokens.filter(|token| token.name.is_some()).map(|token| token_row(&token));
            access.all_roles().map(|(name, role)| role_row(access, name, role)).chain(named).collect()
        }
        AccessListing::Grants => {
            let mut rows = Vec::from_iter(tokens.flat_map(|token| token_grants(&token)).chain(memberships(access)));
            for on in listed.keys().chain([&Securable::Database]) {
                rows.push(grant_row(access.acl(on).owner(), on.kind(), &on.name(), OWNER, true));
                rows.extend(grants(access, on, |_| true));
            }
            let is_unlisted = |on: &&Securable| {
                matches!(
                    on,
                    Securable::Source(_) | Securable::Keys(_) | Securable::Queue(_) | Securable::Defaults { .. }
                )
            };
            for on in access.acls.keys().filter(is_unlisted) {
                rows.extend(grants(access, on, |to| {
                    rights.has_role(READ) || rights.has_role(to) || access.owns(&rights, on)
                }));
            }
            rows
        }
        AccessListing::Policies => listed.keys().flat_map(|on| policies(access, on)).collect(),
        AccessListing::Tokens if bearer.acting.is_some() || rights.is_admin() => api_tokens(access, &rights),
        AccessListing::Tokens => Vec::new(),
    }
}

fn role_row(access: &Access, name: &str, role: &Role) -> Value {
    let kind = match (access.roles.contains_key(name), &role.identity, role.can_login) {
        (false, ..) => "built-in",
        (_, Some(_), _) => "oidc",
        (.., true) => "user",
        (.., false) => "role",
    };
    let rights = access.rights(name);
    json!({
        "name": name, "kind": kind, "can_login": role.can_login, "is_superuser": rights.is_admin(),
        "creates_roles": access.creates_roles(&rights), "bypasses_policies": rights.bypasses_policies,
        "has_password": role.password.is_some(), "valid_until": time(role.valid_until), "inherits": rights.roles,
        "member_of": Vec::from_iter(access.memberships(name).into_iter().map(|(role, _)| role)),
        "settings": Vec::from_iter(role.settings.iter().map(|(name, value)| format!("{name}={value}"))),
        "oidc_groups": role.groups, "comment": role.comment,
    })
}

fn token_row(token: &Bearer) -> Value {
    let rights = token.rights();
    json!({
        "name": token.name(), "kind": "tokens file", "can_login": true, "is_superuser": rights.is_admin(),
        "creates_roles": rights.is_admin(), "bypasses_policies": rights.bypasses_policies, "has_password": false,
        "member_of": Vec::from_iter(token.scope.is_none().then_some(token.role.name())), "inherits": rights.roles,
    })
}

fn token_grants(token: &Bearer) -> Vec<Value> {
    let (name, mut rows) = (token.name(), Vec::new());
    let Some(scope) = &token.scope else {
        return token.name.iter().map(|_| grant_row(name, "role", token.role.name(), "MEMBER", false)).collect();
    };
    let mut add = |on: Securable, suffix, privileges: Privileges| {
        let names = (privileges & on.privileges()).each().map(|privilege| privilege.to_string());
        let names = if privileges == Privileges::ALL { vec![OWNER.to_owned()] } else { names.collect() };
        rows.extend(names.iter().map(|privilege| grant_row(name, on.kind(), &(on.name() + suffix), privilege, false)));
    };
    for (pattern, privileges) in &token.rights().patterns {
        add(Securable::relation(&pattern.name), if pattern.is_prefix { "*" } else { "" }, *privileges);
    }
    let most = if token.role == caller::Role::Read { Privileges::SELECT } else { Privileges::WRITE };
    scope.other_grants().for_each(|on| add(on, "", most));
    rows
}

fn memberships(access: &Access) -> impl Iterator<Item = Value> {
    let rows = move |member| {
        access
            .memberships(member)
            .into_iter()
            .map(move |(role, it)| grant_row(member, "role", role, "MEMBER", it.is_admin))
    };
    access.roles.keys().map(String::as_str).flat_map(rows)
}

fn grants(access: &Access, on: &Securable, is_shown: impl Fn(&str) -> bool) -> Vec<Value> {
    let (acl, mut rows) = (access.acl(on), Vec::new());
    for (grantee, grant) in acl.all_grants().filter(|(grantee, _)| is_shown(grantee)) {
        for privilege in grant.privileges.each() {
            let mut row =
                grant_row(grantee, on.kind(), &on.name(), &privilege.to_string(), grant.grantable.contains(privilege));
            (row["column_name"], row["grantor"]) =
                (json!(grant.column), json!(grant.grantor.as_deref().unwrap_or(acl.owner())));
            rows.push(row);
        }
    }
    rows
}

fn grant_row(grantee: &str, kind: &str, object: &str, privilege: &str, is_grantable: bool) -> Value {
    json!({"grantee": grantee, "kind": kind, "object": object, "privilege": privilege, "is_grantable": is_grantable})
}

fn policies<'a>(access: &'a Access, on: &'a Securable) -> impl Iterator<Item = Value> + 'a {
    access.acl(on).policies.iter().map(move |(name, policy)| {
        json!({
            "table_name": on.name(), "name": name, "is_enabled": access.acl(on).has_row_security,
            "is_restrictive": policy.is_restrictive, "commands": policy.commands.to_string(), "roles": policy.roles,
            "condition": policy.using, "with_check": policy.check,
        })
    })
}

fn api_tokens(access: &Access, rights: &Rights) -> Vec<Value> {
    let users =
        access.roles.iter().filter(|(name, _)| **name == rights.user || access.check_manager(rights, name).is_ok());
    let rows = users.flat_map(|(user, role)| {
        role.tokens.iter().map(move |(name, it)| {
            json!({"user_name": user, "name": name, "created_at": time(Some(it.created)), "expires_at": time(it.expires)})
        })
    });
    rows.collect()
}

fn time(seconds: Option<i64>) -> Option<String> {
    Some(Timestamp::from_second(seconds?).ok()?.to_string())
}
