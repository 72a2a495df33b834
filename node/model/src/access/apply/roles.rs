//! Creates, changes and drops roles and their memberships.

use crate::access::{
    ADMIN, AUDIT, Access, AccessError, ApiToken, Attribute, Membership, MembershipOptions, PUBLIC, QUOTAS, Rights,
    Role, RoleChange, Securable,
};
use crate::limits;

/// Statements and logins give these names other meanings.
const RESERVED: [&str; 6] = [PUBLIC, "none", "oidc", "current_user", "current_role", "session_user"];

impl Access {
    pub(super) fn create_role(&mut self, actor: &Rights, name: String, id: u64) -> Result<(), AccessError> {
        AccessError::unless(self.creates_roles(actor), || "to create role: that needs CREATEROLE".to_owned())?;
        self.check_new_name(&name)?;
        if !actor.is_admin() {
            let manages = Membership { is_admin: true, no_inherit: true, no_set: true };
            self.stored_role(&actor.user)?.member_of.insert(name.clone(), manages);
        }
        self.roles.insert(name, Role::new(id, &[]));
        self.settings.entry(AUDIT.to_owned()).or_insert_with(|| "on".to_owned());
        Ok(())
    }

    fn check_new_name(&self, name: &str) -> Result<(), AccessError> {
        let reason = if self.role(name).is_some() {
            let kind = if self.roles.contains_key(name) { "role" } else { "the built-in role" };
            return Err(AccessError::Exists(format!("{kind} {name:?}")));
        } else if RESERVED.contains(&name) || name.starts_with("pg_") {
            format!("the role name {name:?} is reserved")
        } else if name.is_empty() || name.len() > limits::NAME_BYTES || name.contains(char::is_control) {
            format!("a role's name has 1 to {} bytes, and no control characters", limits::NAME_BYTES)
        } else {
            return Ok(());
        };
        Err(AccessError::Invalid(reason))
    }

    pub(super) fn alter_role(&mut self, actor: &Rights, name: &str, change: RoleChange) -> Result<(), AccessError> {
        use RoleChange::{Comment, Groups, Identity, Password, Setting, Token, ValidUntil};
        match &change {
            Password(_) | Token(..) if name == actor.user => {}
            Setting(setting, _) if name == actor.user && !QUOTAS.contains(&setting.as_str()) => {}
            RoleChange::Attribute(Attribute::Superuser | Attribute::BypassRls, true) | Identity(_) | Groups(_) => {
                AccessError::unless(actor.is_admin(), || "to set SUPERUSER, BYPASSRLS or OIDC".to_owned())?;
            }
            _ => self.check_manager(actor, name)?,
        }
        let role = self.stored_role(name)?;
        match change {
            RoleChange::Attribute(attribute, is_on) => match attribute {
                Attribute::Superuser if is_on => drop(role.member_of.insert(ADMIN.to_owned(), Membership::default())),
                Attribute::Superuser => drop(role.member_of.remove(ADMIN)),
                Attribute::Login => role.can_login = is_on,
                Attribute::Inherit => role.no_inherit = !is_on,
                Attribute::CreateRole => role.creates_roles = is_on,
                Attribute::BypassRls => role.bypasses_policies = is_on,
            },
            Password(password) => role.password = password,
            ValidUntil(time) => role.valid_until = time,
            Token(token_name, token) => set_token(role, token_name, token)?,
            Identity(identity) => role.identity = identity,
            Groups(groups) => role.groups = groups,
            Setting(setting, Some(value)) => drop(role.settings.insert(setting, value)),
            Setting(setting, None) => drop(role.settings.remove(&setting)),
            Comment(comment) => role.comment = comment,
        }
        Ok(())
    }

    /// Renames a role, or without a new name drops it.
    pub(super) fn replace_role(&mut self, actor: &Rights, old: &str, new: Option<&str>) -> Result<(), AccessError> {
        self.check_manager(actor, old)?;
        new.map_or(Ok(()), |new| self.check_new_name(new))?;
        self.replace_in_acls(actor, old, new)?;
        if old == actor.user {
            return Err(AccessError::InUse("the current user cannot be dropped or renamed".to_owned()));
        }
        let role = self.roles.remove(old);
        self.roles.extend(new.map(str::to_owned).zip(role));
        for member in self.roles.values_mut() {
            let membership = member.member_of.remove(old);
            member.member_of.extend(new.map(str::to_owned).zip(membership));
        }
        Ok(())
    }

    pub(super) fn replace_in_acls(&mut self, actor: &Rights, old: &str, new: Option<&str>) -> Result<(), AccessError> {
        self.stored_role(old)?;
        for (mut on, mut acl) in std::mem::take(&mut self.acls) {
            if new.is_none() && acl.owner() == old && !matches!(on, Securable::Dropped(_)) {
                return Err(AccessError::InUse(format!("role {old:?} owns {on}: drop that, or use REASSIGN OWNED")));
            }
            // Its members would see more rows.
            let restricts = acl.policies.values().any(|policy| policy.is_restrictive && policy.roles.contains(old));
            if new.is_none() && restricts && !actor.has_role(acl.owner()) {
                return Err(AccessError::InUse(format!("a restrictive policy for {on} names role {old:?}")));
            }
            if let Securable::Defaults { creator, .. } = &mut on
                && creator == old
            {
                let Some(new) = new else { continue };
                new.clone_into(creator);
            }
            acl.replace_role(old, new);
            self.put_acl(on, acl);
        }
        Ok(())
    }

    /// Without options, it ends.
    pub(super) fn set_membership(
        &mut self,
        actor: &Rights,
        role: String,
        member: &str,
        options: Option<MembershipOptions>,
    ) -> Result<(), AccessError> {
        self.require_role(&role)?;
        AccessError::unless(self.administers(actor, &role), || {
            format!("for role {role:?}: that needs its ADMIN OPTION")
        })?;
        let Some(MembershipOptions { admin, inherit, set }) = options else {
            self.stored_role(member)?.member_of.remove(&role);
            return Ok(());
        };
        if self.reachable(&role, |_| true).contains(member) {
            return Err(AccessError::Invalid(format!("role {role:?} is a member of role {member:?}")));
        }
        let Role { member_of, no_inherit, .. } = self.stored_role(member)?;
        let old = member_of.entry(role).or_insert(Membership { no_inherit: *no_inherit, ..Membership::default() });
        old.is_admin = admin.unwrap_or(old.is_admin);
        old.no_inherit = !inherit.unwrap_or(!old.no_inherit);
        old.no_set = !set.unwrap_or(!old.no_set);
        Ok(())
    }

    pub fn creates_roles(&self, actor: &Rights) -> bool {
        actor.is_admin() || self.role(&actor.user).is_some_and(|role| role.creates_roles)
    }

    /// Whoever administers a role can become it, so only admins do so for admins.
    fn administers(&self, actor: &Rights, role: &str) -> bool {
        let has_option =
            |own: &String| self.role(own).and_then(|own| own.member_of.get(role)).is_some_and(|it| it.is_admin);
        actor.is_admin() || actor.roles.iter().any(has_option) && !self.reachable(role, |_| true).contains(ADMIN)
    }

    pub fn check_manager(&self, actor: &Rights, role: &str) -> Result<(), AccessError> {
        self.require_role(role)?;
        let manages = self.creates_roles(actor) && self.administers(actor, role);
        AccessError::unless(manages, || format!("for role {role:?}: that needs CREATEROLE and its ADMIN OPTION"))
    }

    pub(super) fn stored_role(&mut self, name: &str) -> Result<&mut Role, AccessError> {
        self.require_role(name)?;
        self.roles
            .get_mut(name)
            .ok_or_else(|| AccessError::Invalid(format!("role {name:?} is built in, and cannot be changed")))
    }
}

fn set_token(role: &mut Role, name: String, token: Option<ApiToken>) -> Result<(), AccessError> {
    let what = format!("token {name:?}");
    let Some(token) = token else { return role.tokens.remove(&name).map(drop).ok_or(AccessError::Missing(what)) };
    role.tokens.retain(|_, old| old.expires.is_none_or(|expires| expires > token.created));
    if role.tokens.len() >= limits::TOKENS_PER_ROLE || name.len() > limits::NAME_BYTES {
        let (most, bytes) = (limits::TOKENS_PER_ROLE, limits::NAME_BYTES);
        return Err(AccessError::Invalid(format!(
            "a user has at most {most} tokens, with names of up to {bytes} bytes"
        )));
    }
    role.tokens.insert(name, token).map_or(Ok(()), |_| Err(AccessError::Exists(what)))
}
