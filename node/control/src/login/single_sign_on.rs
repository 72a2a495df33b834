//! Makes the holder of an issuer's token a user of the catalog, so that they can own objects and get grants.

use std::collections::BTreeSet;

use raftduck_auth::oidc::{Claims, Issuer};
use raftduck_cluster::audit::AuditEntry;
use raftduck_cluster::catalog::{self, ChangeError, confirm_rights};
use raftduck_model::access::{Access, AccessError, AccessOp, Attribute, Identity, RoleChange};
use raftduck_model::meta::MetaError;
use raftduck_request::caller::{Credential, Login};
use raftduck_request::problem::Problem;

use super::{Attempt, new_role_id, unauthorized};
use crate::gateway::Gateway;

impl Gateway {
    pub fn trust(&self, issuer: Issuer) {
        self.logins.issuer.get_or_init(|| issuer);
    }

    pub fn issuer(&self) -> Option<&Issuer> {
        self.logins.issuer.get()
    }

    pub(super) async fn single_sign_on(
        &self,
        issuer: &Issuer,
        token: &str,
        attempt: &mut Attempt,
    ) -> Result<Login, Problem> {
        let (control, claims) = (&self.control, issuer.verify(token).await?);
        attempt.user = Some(claims.user.clone());
        confirm_rights(control).await?;
        let mut meta = control.view().meta.clone();
        let ops = changes(&meta.access, &claims)?;
        if !ops.is_empty() {
            let action = if ops.len() > 1 { "CREATE ROLE" } else { "ALTER ROLE" };
            match catalog::change(
                control,
                None,
                meta.command(ops.into_iter().map(Into::into).collect())?,
                control.deadline(),
            )
            .await
            {
                // Another request of the same person was first.
                Err(ChangeError::Refused(MetaError::Access { cause: AccessError::Exists(_) })) => {}
                Err(error) => return Err(error.into()),
                Ok(_) => control.audit.push(AuditEntry {
                    user_name: attempt.user.clone(),
                    statement: Some(format!(
                        "-- the issuer names the groups {:?}",
                        mapped_groups(&meta.access, &claims)
                    )),
                    objects: [claims.user.clone()].into(),
                    outcome: "ok".to_owned(),
                    ..AuditEntry::from_peer(&attempt.peer, &control.name, attempt.protocol, action)
                }),
            }
            meta = self.catalog().await?;
            changes(&meta.access, &claims)?;
        }
        Ok(Login { role_id: meta.access.require_role(&claims.user)?.id, credential: Credential::Oidc })
    }
}

/// What the catalog has to learn from a token. Fails if the token's name is not for its holder to take.
fn changes(access: &Access, claims: &Claims) -> Result<Vec<AccessOp>, Problem> {
    let (name, groups) = (&claims.user, mapped_groups(access, claims));
    let alter = |change| AccessOp::AlterRole { name: name.clone(), change };
    let new = Identity { subject: Some(claims.subject.clone()), groups, issued: claims.issued, is_automatic: true };
    match access.role(name).map(|role| &role.identity) {
        None if new.groups.is_empty() => {
            Err(unauthorized(format!("{name:.255} is no user, and in no group that has a role"))
                .hint("an admin runs CREATE USER … OIDC, or ALTER ROLE … OIDC GROUP"))
        }
        None => Ok(vec![
            AccessOp::CreateRole { name: name.clone(), id: new_role_id() },
            alter(RoleChange::Attribute(Attribute::Login, true)),
            alter(RoleChange::Identity(Some(new))),
        ]),
        // An older token does not bring back a group.
        Some(Some(old)) if old.subject == new.subject && (old.groups == new.groups || old.issued > new.issued) => {
            Ok(Vec::new())
        }
        Some(Some(old)) if old.subject == new.subject || old.subject.is_none() => {
            Ok(vec![alter(RoleChange::Identity(Some(Identity { is_automatic: old.is_automatic, ..new })))])
        }
        Some(_) => Err(unauthorized(format!("the role {name} is not that of this account at the issuer"))
            .hint("if it should be, an admin runs ALTER USER … OIDC")),
    }
}

fn mapped_groups(access: &Access, claims: &Claims) -> BTreeSet<String> {
    access.roles.values().flat_map(|role| role.groups.intersection(&claims.groups)).cloned().collect()
}
