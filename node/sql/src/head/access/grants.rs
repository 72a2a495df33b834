//! Parses GRANT, REVOKE and ALTER DEFAULT PRIVILEGES.

use std::collections::BTreeSet;

use raftduck_model::access::{AccessOp, Class, Grants, MembershipOptions, Privileges, Securable};
use raftduck_model::catalog::{DatabaseName, ObjectKind};

use super::{AccessStep, CURRENT_USER, Objects};
use crate::head::HeadError;
use crate::head::parser::Parser;

/// The most memberships that one statement grants or revokes.
const MOST_MEMBERSHIPS: usize = 4_096;

/// The creators and schemas of ALTER DEFAULT PRIVILEGES.
type Future = Option<(BTreeSet<String>, Vec<String>)>;

impl Parser<'_> {
    pub(super) fn default_privileges(&mut self) -> Result<Vec<AccessStep>, HeadError> {
        let (mut creators, mut schemas) = (BTreeSet::from([CURRENT_USER.to_owned()]), Vec::new());
        loop {
            if self.take_phrase("FOR ROLE") || self.take_phrase("FOR USER") {
                creators = self.roles()?;
            } else if self.take_phrase("IN SCHEMA") {
                schemas = self.comma_separated(Self::schema_name)?;
            } else if self.take("REVOKE") {
                return self.revoke(Some((creators, schemas)));
            } else {
                return self.expect_word("GRANT").and_then(|()| self.grant(Some((creators, schemas))));
            }
        }
    }

    pub(super) fn grant(&mut self, future: Future) -> Result<Vec<AccessStep>, HeadError> {
        if future.is_some() || self.names_objects() {
            let (on, grants) = self.privileges_on(future, "TO")?;
            let is_option = self.take_phrase("WITH GRANT OPTION");
            return Ok(vec![AccessStep::Grant { on, grants: Grants { is_option, ..grants } }]);
        }
        let (pairs, mut options) = (self.memberships("TO")?, MembershipOptions::default());
        while self.take("WITH") || self.take_symbol(',') {
            let option = self.membership_option(&mut options)?;
            let value = ["FALSE", "TRUE", "OPTION"].iter().position(|word| self.take(word));
            *option = Some(value.ok_or(self.syntax_error("OPTION, TRUE or FALSE"))? > 0);
        }
        // pg_dumpall writes it. Memberships have no grantors here.
        self.take_phrase("GRANTED BY").then(|| self.role()).transpose()?;
        Ok(pairs
            .into_iter()
            .map(|(role, member)| AccessStep::Op(AccessOp::GrantRole { role, member, options }))
            .collect())
    }

    pub(super) fn revoke(&mut self, future: Future) -> Result<Vec<AccessStep>, HeadError> {
        if future.is_some() || self.names_objects() {
            let is_option = self.take_phrase("GRANT OPTION FOR");
            let (on, grants) = self.privileges_on(future, "FROM")?;
            return Ok(vec![AccessStep::Revoke {
                on,
                grants: Grants { is_option, ..grants },
                cascades: self.cascades(),
            }]);
        }
        let mut options = None;
        if self.next_token().is_some_and(|token| token.is_word("OPTION")) {
            *self.membership_option(options.insert(MembershipOptions::default()))? = Some(false);
            self.expect_word("OPTION").and_then(|()| self.expect_word("FOR"))?;
        }
        let pairs = self.memberships("FROM")?;
        self.cascades();
        Ok(pairs
            .into_iter()
            .map(|(role, member)| AccessStep::Op(AccessOp::RevokeRole { role, member, options }))
            .collect())
    }

    fn names_objects(&self) -> bool {
        self.tokens.iter().any(|token| token.is_word("ON"))
    }

    /// Each role with each member.
    fn memberships(&mut self, preposition: &'static str) -> Result<Vec<(String, String)>, HeadError> {
        let (roles, members) = (self.roles()?, self.expect_word(preposition).and_then(|()| self.roles())?);
        if roles.len() * members.len() > MOST_MEMBERSHIPS {
            return Err(self.refuse("a statement about more than 4,096 memberships", "split it"));
        }
        Ok(roles.iter().flat_map(|role| members.iter().map(|member| (role.clone(), member.clone()))).collect())
    }

    fn membership_option<'o>(&mut self, all: &'o mut MembershipOptions) -> Result<&'o mut Option<bool>, HeadError> {
        let named = [("ADMIN", &mut all.admin), ("INHERIT", &mut all.inherit), ("SET", &mut all.set)];
        let found = named.into_iter().find(|(word, _)| self.take(word));
        found.map(|(_, option)| option).ok_or(self.syntax_error("ADMIN, INHERIT or SET"))
    }

    fn privileges_on(&mut self, future: Future, preposition: &'static str) -> Result<(Objects, Grants), HeadError> {
        let privileges = self.comma_separated(Self::privilege)?.concat();
        self.expect_word("ON")?;
        let on = match future {
            Some((creators, schemas)) => Objects::Future { class: self.class()?, creators, schemas },
            None => self.objects()?,
        };
        self.expect_word(preposition)?;
        Ok((on, Grants { privileges, grantees: self.roles()?, ..Grants::default() }))
    }

    fn privilege(&mut self) -> Result<Vec<(Privileges, Option<String>)>, HeadError> {
        if self.is("EXECUTE") {
            return Err(
                self.refuse("EXECUTE", "USAGE on a schema includes its macros, which run with the caller's rights")
            );
        }
        let named =
            self.peek().and_then(|token| Privileges::named(token.text)).or(self.is("ALL").then_some(Privileges::ALL));
        let privilege = named.ok_or(self.syntax_error("a privilege such as SELECT, INSERT, USAGE or ALL"))?;
        self.at += 1;
        self.take("PRIVILEGES");
        if !self.take_symbol('(') {
            return Ok(vec![(privilege, None)]);
        }
        let columns = self.comma_separated(|it| Ok((privilege, Some(it.lower_name("a column's name")?))))?;
        self.expect_symbol(')', "a closing bracket").map(|()| columns)
    }

    fn class(&mut self) -> Result<Class, HeadError> {
        let classes = [
            ("TABLES", Class::Relation),
            ("SEQUENCES", Class::Sequence),
            ("SCHEMAS", Class::Schema),
            ("FUNCTIONS", Class::Macro),
            ("TYPES", Class::Type),
        ];
        let found = classes.into_iter().find(|(word, _)| self.take(word));
        found.map(|(_, class)| class).ok_or(self.syntax_error("TABLES, SEQUENCES or SCHEMAS"))
    }

    pub(in crate::head) fn objects(&mut self) -> Result<Objects, HeadError> {
        // A table may have the name of a kind.
        let ends_name = |it: crate::token::Token<'_>| {
            ["TO", "FROM", "FOR", ",", "."].iter().any(|end| it.text.eq_ignore_ascii_case(end))
        };
        let kinds = ["ALL", "SCHEMA", "DATABASE", "SOURCE", "KEY PREFIX", "QUEUE"];
        let has_kind = !self.next_token().is_none_or(ends_name);
        let other: fn(&mut Self) -> Result<Securable, HeadError> = match kinds
            .into_iter()
            .find(|it| has_kind && self.take_phrase(it))
        {
            Some("ALL") => {
                let class = self.class()?;
                self.expect_word("IN").and_then(|()| self.expect_word("SCHEMA"))?;
                return Ok(Objects::AllIn(class, self.comma_separated(Self::schema_name)?));
            }
            Some("SCHEMA") => return self.comma_separated(Self::schema_name).map(Objects::Schemas),
            Some("DATABASE") => |it| match DatabaseName::is_known(&it.name("raftduck")?) {
                true => Ok(Securable::Database),
                false => Err(it.refuse("another database", "the only one is raftduck")),
            },
            Some("SOURCE") => |it| it.lower_name("a source's name").map(Securable::Source),
            Some("KEY PREFIX") => |it| it.text_constant().map(Securable::Keys),
            Some(_) => |it| {
                it.text_constant().or_else(|_| Ok(it.dotted_name("a queue's name")?.join("."))).map(Securable::Queue)
            },
            None => {
                let kind = has_kind.then(|| self.object_kind()).flatten().unwrap_or(ObjectKind::Table);
                return Ok(Objects::Named(kind, self.comma_separated(Self::object_name)?));
            }
        };
        self.comma_separated(other).map(Objects::Other)
    }
}
