//! Applies operations to the rights, if their sender may make them. After an error, the caller discards the result.

use super::Access;
use super::acl::Grant;
use super::op::{AccessError, AccessOp, Grants};
use super::policy::Policy;
use super::privileges::Privileges;
use super::rights::Rights;
use super::role::PUBLIC;
use super::securable::Securable;

mod roles;

impl Access {
    pub(crate) fn apply(&mut self, op: AccessOp, actor: &Rights) -> Result<(), AccessError> {
        match op {
            AccessOp::CreateRole { name, id } => self.create_role(actor, name, id)?,
            AccessOp::AlterRole { name, change } => self.alter_role(actor, &name, change)?,
            AccessOp::RenameRole { name, to } => self.replace_role(actor, &name, Some(&to))?,
            AccessOp::DropRole { name } => self.replace_role(actor, &name, None)?,
            AccessOp::GrantRole { role, member, options } => {
                self.set_membership(actor, role, &member, Some(options))?
            }
            AccessOp::RevokeRole { role, member, options } => {
                let is_member = self.require_role(&member)?.member_of.contains_key(&role);
                self.set_membership(actor, role, &member, options.filter(|_| is_member))?;
            }
            AccessOp::Grant(grants) => grants.on.iter().try_for_each(|on| self.grant(actor, on, &grants))?,
            AccessOp::Revoke { grants, cascades } => {
                grants.on.iter().try_for_each(|on| self.revoke(actor, on, &grants, cascades))?;
            }
            AccessOp::RevokeAll { role } => {
                self.check_manager(actor, &role)?;
                self.replace_in_acls(actor, &role, None)?;
            }
            AccessOp::SetOwner { on, owner } => self.set_owner(actor, on, &owner)?,
            AccessOp::Reassign { from, to } => {
                self.stored_role(&from).map(drop).and_then(|()| self.check_set_role(actor, &to))?;
                let owned = self.acls.iter().filter(|(_, acl)| acl.owner() == from).map(|(on, _)| on.clone());
                Vec::from_iter(owned).into_iter().try_for_each(|on| self.set_owner(actor, on, &to))?;
            }
            AccessOp::RowSecurity { on, is_enabled, is_forced } => {
                self.check_owner(actor, &on)?;
                let mut acl = self.acl(&on).clone();
                acl.has_row_security = is_enabled.unwrap_or(acl.has_row_security);
                acl.is_forced = is_forced.unwrap_or(acl.is_forced);
                self.put_acl(on, acl);
            }
            AccessOp::SetPolicy { on, name, exists, policy } => self.set_policy(actor, on, name, exists, policy)?,
            _ if !actor.is_admin() => return Err(AccessError::Denied("to change the cluster's settings".to_owned())),
            AccessOp::Set { name, value: Some(value) } => drop(self.settings.insert(name, value)),
            AccessOp::Set { name, value: None } => drop(self.settings.remove(&name)),
            AccessOp::PutRole { name, role } => drop(self.roles.insert(name, *role)),
            AccessOp::PutAcl { on, acl } => self.put_acl(on, acl),
        }
        Ok(())
    }

    fn grant(&mut self, actor: &Rights, on: &Securable, grants: &Grants) -> Result<(), AccessError> {
        if grants.is_option && grants.grantees.contains(PUBLIC) {
            return Err(AccessError::Invalid("grant options can only be granted to roles".to_owned()));
        }
        let mut acl = self.acl(on).clone();
        for grant in self.as_granted_by(actor, on, grants)? {
            grants.grantees.iter().for_each(|grantee| acl.add(grantee, grant.clone()));
        }
        self.put_acl(on.clone(), acl);
        Ok(())
    }

    fn revoke(&mut self, actor: &Rights, on: &Securable, grants: &Grants, cascades: bool) -> Result<(), AccessError> {
        let mut acl = self.acl(on).clone();
        for revoked in self.as_granted_by(actor, on, grants)? {
            acl.edit_grants(|grantee, grant| {
                let is_covered = revoked.column.is_none() || revoked.column == grant.column;
                if is_covered && grant.grantor == revoked.grantor && grants.grantees.contains(grantee) {
                    grant.grantable = grant.grantable - revoked.privileges;
                    grant.privileges = grant.privileges - (revoked.privileges - revoked.grantable);
                }
            });
        }
        if acl.drop_abandoned() && !cascades {
            let reason = format!("privileges on {on} were passed on to others: add CASCADE to revoke those too");
            return Err(AccessError::InUse(reason));
        }
        self.put_acl(on.clone(), acl);
        Ok(())
    }

    /// Gives each privilege its grantor: the owner, or that role of the actor which has the grant option.
    fn as_granted_by(&self, actor: &Rights, on: &Securable, grants: &Grants) -> Result<Vec<Grant>, AccessError> {
        self.check_grantees(&grants.grantees)?;
        let granted = |(privileges, column): &(Privileges, Option<String>)| {
            let has_option = |role: &&String| self.acl(on).grantable_by(role, column.as_deref()).contains(*privileges);
            let denied = || AccessError::Denied(format!("for {on}: {} may not grant {privileges}", actor.user));
            let holder = || [&actor.user].into_iter().chain(&actor.roles).find(has_option).cloned().ok_or_else(denied);
            let grantor = (!self.owns(actor, on)).then(holder).transpose()?;
            let grantable = if grants.is_option { *privileges } else { Privileges::NONE };
            Ok(Grant { privileges: *privileges, grantable, column: column.clone(), grantor })
        };
        grants.privileges.iter().map(granted).collect()
    }

    fn check_grantees<'r>(&self, roles: impl IntoIterator<Item = &'r String>) -> Result<(), AccessError> {
        roles.into_iter().filter(|role| *role != PUBLIC).try_for_each(|role| self.require_role(role).map(drop))
    }

    /// A view runs with its owner's rights, so nobody can give one to a role that they could not act as.
    fn set_owner(&mut self, actor: &Rights, on: Securable, owner: &str) -> Result<(), AccessError> {
        self.check_owner(actor, &on)?;
        self.check_set_role(actor, owner)?;
        let mut acl = self.acl(&on).clone();
        acl.set_owner(owner);
        self.put_acl(on, acl);
        Ok(())
    }

    fn set_policy(
        &mut self,
        actor: &Rights,
        on: Securable,
        name: String,
        exists: bool,
        policy: Option<Policy>,
    ) -> Result<(), AccessError> {
        self.check_owner(actor, &on)?;
        self.check_grantees(policy.iter().flat_map(|policy| &policy.roles))?;
        let mut acl = self.acl(&on).clone();
        if acl.policies.remove(&name).is_some() != exists {
            let error = if exists { AccessError::Missing } else { AccessError::Exists };
            return Err(error(format!("policy {name:?} for {on}")));
        }
        acl.policies.extend(policy.map(|policy| (name, policy)));
        self.put_acl(on, acl);
        Ok(())
    }
}
