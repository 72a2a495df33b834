//! Parses the statements about roles and their tokens.

use std::collections::BTreeSet;

use raftduck_model::access::{AccessOp, Attribute, Identity, MembershipOptions, RoleChange, Secret};

use super::{AccessStep, CURRENT_USER};
use crate::head::HeadError;
use crate::head::parser::Parser;
use crate::session::SessionStatement;

const ATTRIBUTES: [(&str, Attribute); 5] = [
    ("SUPERUSER", Attribute::Superuser),
    ("LOGIN", Attribute::Login),
    ("INHERIT", Attribute::Inherit),
    ("CREATEROLE", Attribute::CreateRole),
    ("BYPASSRLS", Attribute::BypassRls),
];

fn alter(role: &str, change: RoleChange) -> AccessStep {
    AccessStep::Op(AccessOp::AlterRole { name: role.to_owned(), change })
}

impl Parser<'_> {
    pub(super) fn create_role(&mut self, can_login: bool) -> Result<Vec<AccessStep>, HeadError> {
        let name = self.role()?;
        let login = alter(&name, RoleChange::Attribute(Attribute::Login, can_login));
        Ok([vec![AccessStep::CreateRole(name.clone()), login], self.role_options(&name)?].concat())
    }

    pub(super) fn alter_role(&mut self) -> Result<Vec<AccessStep>, HeadError> {
        let name = self.role()?;
        if self.take_phrase("RENAME TO") {
            return Ok(vec![AccessStep::Op(AccessOp::RenameRole { name, to: self.role()? })]);
        }
        if self.take_phrase("IN DATABASE raftduck") || self.is("SET") || self.is("RESET") {
            let (setting, value) = self.assignment()?;
            return Ok(vec![alter(&name, RoleChange::Setting(setting, value))]);
        }
        self.role_options(&name)
    }

    /// `SET name = value` or `RESET name`, up to the statement's end.
    pub(super) fn assignment(&mut self) -> Result<(String, Option<String>), HeadError> {
        let Ok(Some(SessionStatement::Set { name, value, .. })) = SessionStatement::parse(&self.rest()) else {
            return Err(self.syntax_error("SET name = 'value' or RESET name"));
        };
        self.at = self.tokens.len();
        Ok((name, value))
    }

    fn role_options(&mut self, name: &str) -> Result<Vec<AccessStep>, HeadError> {
        let (mut steps, mut memberships) = (Vec::new(), Vec::new());
        self.take("WITH");
        while self.peek().is_some() {
            let join = |role, member, admin| {
                let options = MembershipOptions { admin, ..MembershipOptions::default() };
                AccessStep::Op(AccessOp::GrantRole { role, member, options })
            };
            if self.take_phrase("IN ROLE") || self.take_phrase("IN GROUP") {
                memberships.extend(self.roles()?.into_iter().map(|role| join(role, name.to_owned(), None)));
            } else if let Some(word) = ["ROLE", "USER", "ADMIN"].into_iter().find(|word| self.take(word)) {
                let admin = Some(word == "ADMIN");
                memberships.extend(self.roles()?.into_iter().map(|member| join(name.to_owned(), member, admin)));
            } else {
                steps.extend(self.role_option(name)?);
            }
        }
        // They depend on INHERIT.
        Ok([steps, memberships].concat())
    }

    /// None for one that asks for what always holds.
    fn role_option(&mut self, name: &str) -> Result<Option<AccessStep>, HeadError> {
        let mut switch =
            |word: &str| [word, &format!("NO{word}")].iter().position(|it| self.take(it)).map(|at| at == 0);
        let attribute = ATTRIBUTES.into_iter().find_map(|(word, it)| Some(RoleChange::Attribute(it, switch(word)?)));
        let change = if let Some(change) = attribute {
            change
        } else if self.take("PASSWORD") || self.take_phrase("ENCRYPTED PASSWORD") {
            let password = if self.take("NULL") { String::new() } else { self.text_constant()? };
            RoleChange::Password(Some(password).filter(|password| !password.is_empty()).map(Secret))
        } else if self.take_phrase("VALID UNTIL") {
            return Ok(Some(AccessStep::ValidUntil { role: name.to_owned(), time: self.text_constant()? }));
        } else if self.take_phrase("OIDC GROUP NONE") {
            RoleChange::Groups(BTreeSet::new())
        } else if self.take_phrase("OIDC GROUP") {
            RoleChange::Groups(self.comma_separated(Self::text_constant)?.into_iter().collect())
        } else if self.take("OIDC") {
            RoleChange::Identity(Some(Identity::default()))
        } else if self.take("NOOIDC") {
            RoleChange::Identity(None)
        } else if self.take("NOCREATEDB") || self.take("NOREPLICATION") {
            return Ok(None);
        } else if self.take_phrase("CONNECTION LIMIT") {
            let is_none = self.take_symbol('-') && self.skip("1").is_ok();
            return if is_none {
                Ok(None)
            } else {
                Err(self.refuse("CONNECTION LIMIT", "use ALTER ROLE … SET max_statements"))
            };
        } else {
            const OTHERS: [(&str, &str); 2] = [
                ("CREATEDB", "GRANT CREATE ON DATABASE raftduck lets a role create schemas"),
                ("REPLICATION", "SELECT on a table includes its changes"),
            ];
            let unknown = self.syntax_error("an option such as PASSWORD '…', LOGIN, SUPERUSER or IN ROLE");
            return Err(self.refused(&OTHERS).map_or(unknown, |(word, advice)| self.refuse(&word, advice)));
        };
        Ok(Some(alter(name, change)))
    }

    pub(super) fn for_each_role(&mut self, op: fn(String) -> AccessOp) -> Result<Vec<AccessStep>, HeadError> {
        Ok(self.roles()?.into_iter().map(op).map(AccessStep::Op).collect())
    }

    pub(super) fn reassign(&mut self) -> Result<Vec<AccessStep>, HeadError> {
        let (owners, to) = (self.roles()?, self.expect_word("TO").and_then(|()| self.role())?);
        Ok(owners.into_iter().map(|from| AccessStep::Op(AccessOp::Reassign { from, to: to.clone() })).collect())
    }

    pub(super) fn comment_on_role(&mut self) -> Result<Vec<AccessStep>, HeadError> {
        let name = self.role()?;
        self.expect_word("IS")?;
        Ok(vec![alter(&name, RoleChange::Comment((!self.take("NULL")).then(|| self.text_constant()).transpose()?))])
    }

    pub(super) fn create_token(&mut self) -> Result<Vec<AccessStep>, HeadError> {
        let (name, role) = self.token_and_role()?;
        let expires = self.take_phrase("VALID UNTIL") || self.take_phrase("VALID FOR");
        Ok(vec![AccessStep::CreateToken { role, name, validity: expires.then(|| self.text_constant()).transpose()? }])
    }

    pub(super) fn drop_token(&mut self) -> Result<Vec<AccessStep>, HeadError> {
        self.token_and_role().map(|(name, role)| vec![alter(&role, RoleChange::Token(name, None))])
    }

    fn token_and_role(&mut self) -> Result<(String, String), HeadError> {
        Ok((self.lower_name("a token's name")?, if self.take("FOR") { self.role()? } else { CURRENT_USER.to_owned() }))
    }
}
