//! Statements about roles, grants and policies.

use std::collections::BTreeSet;

use raftduck_model::access::{AccessOp, Class, Grants, Policy, Privileges, Securable};
use raftduck_model::catalog::{ObjectKind, ObjectName};

use super::parser::Parser;
use super::{HeadError, ParsedStatement};
use crate::token::Kind;

mod grants;
mod roles;

/// Stands for the session's role wherever a statement names one.
pub const CURRENT_USER: &str = "current_user";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AccessStatement {
    pub tag: &'static str,
    /// IF EXISTS or IF NOT EXISTS.
    pub is_conditional: bool,
    pub steps: Vec<AccessStep>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AccessStep {
    /// It names no object of the catalog. A password in it is as it was written.
    Op(AccessOp),
    CreateRole(String),
    ValidUntil {
        role: String,
        time: String,
    },
    /// `validity` is a time, or a length of time.
    CreateToken {
        role: String,
        name: String,
        validity: Option<String>,
    },
    CreateSchema {
        name: String,
        owner: String,
    },
    /// Here and in the next, `grants` has no objects yet.
    Grant {
        on: Objects,
        grants: Grants,
    },
    Revoke {
        on: Objects,
        grants: Grants,
        cascades: bool,
    },
    SetOwner {
        on: Objects,
        owner: String,
    },
    RowSecurity {
        table: ObjectName,
        is_enabled: Option<bool>,
        is_forced: Option<bool>,
    },
    Policy {
        table: ObjectName,
        name: String,
        change: PolicyChange,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Objects {
    Named(ObjectKind, Vec<ObjectName>),
    Schemas(Vec<String>),
    AllIn(Class, Vec<String>),
    Future {
        class: Class,
        creators: BTreeSet<String>,
        schemas: Vec<String>,
    },
    /// Their names need no catalog.
    Other(Vec<Securable>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PolicyChange {
    Create(Policy),
    /// It has only the roles and conditions that change.
    Alter(Policy),
    Rename(String),
    Drop,
}

impl AccessStatement {
    pub fn returns_rows(&self) -> bool {
        matches!(self.steps[..], [AccessStep::CreateToken { .. }])
    }
}

type Parse = fn(&mut Parser<'_>) -> Result<Vec<AccessStep>, HeadError>;

/// The first words of each statement, its tag, and what parses the rest.
const STATEMENTS: &[(&str, &str, Parse)] = &[
    ("GRANT", "GRANT", |it| it.grant(None)),
    ("REVOKE", "REVOKE", |it| it.revoke(None)),
    ("ALTER DEFAULT PRIVILEGES", "ALTER DEFAULT PRIVILEGES", |it| it.default_privileges()),
    ("CREATE USER", "CREATE ROLE", |it| it.create_role(true)),
    ("CREATE ROLE", "CREATE ROLE", |it| it.create_role(false)),
    ("CREATE GROUP", "CREATE ROLE", |it| it.create_role(false)),
    ("ALTER USER", "ALTER ROLE", |it| it.alter_role()),
    ("ALTER ROLE", "ALTER ROLE", |it| it.alter_role()),
    ("DROP USER", "DROP ROLE", |it| it.for_each_role(|name| AccessOp::DropRole { name })),
    ("DROP ROLE", "DROP ROLE", |it| it.for_each_role(|name| AccessOp::DropRole { name })),
    ("DROP GROUP", "DROP ROLE", |it| it.for_each_role(|name| AccessOp::DropRole { name })),
    ("DROP OWNED BY", "DROP OWNED", |it| it.for_each_role(|role| AccessOp::RevokeAll { role })),
    ("REASSIGN OWNED BY", "REASSIGN OWNED", |it| it.reassign()),
    ("COMMENT ON ROLE", "COMMENT", |it| it.comment_on_role()),
    ("CREATE TOKEN", "CREATE TOKEN", |it| it.create_token()),
    ("DROP TOKEN", "DROP TOKEN", |it| it.drop_token()),
    ("CREATE POLICY", "CREATE POLICY", |it| it.policy(Parser::new_policy)),
    ("ALTER POLICY", "ALTER POLICY", |it| it.policy(Parser::altered_policy)),
    ("DROP POLICY", "DROP POLICY", |it| it.policy(|_| Ok(PolicyChange::Drop))),
    ("ALTER SYSTEM", "ALTER SYSTEM", |it| {
        it.assignment().map(|(name, value)| vec![AccessStep::Op(AccessOp::Set { name, value })])
    }),
];

impl Parser<'_> {
    /// Parses a whole statement if it is of this kind. Otherwise, reads nothing.
    pub(super) fn access(&mut self) -> Result<Option<ParsedStatement>, HeadError> {
        if !["ALTER", "COMMENT", "CREATE", "DROP", "GRANT", "REASSIGN", "REVOKE"].iter().any(|word| self.is(word)) {
            return Ok(None);
        }
        let statement = match STATEMENTS.iter().find(|(words, ..)| self.take_phrase(words)) {
            Some((_, tag, parse)) => {
                let is_conditional =
                    self.take_phrase(if *tag == "CREATE ROLE" { "IF NOT EXISTS" } else { "IF EXISTS" });
                Some(AccessStatement { tag, is_conditional, steps: parse(self)? })
            }
            None if self.take("ALTER") => self.alter_access(),
            None => self.take_phrase("CREATE SCHEMA").then(|| self.authorization()).flatten(),
        };
        let Some(statement) = statement else {
            self.at = 0;
            return Ok(None);
        };
        if statement.tag.starts_with("DROP") {
            self.cascades();
        }
        self.end(ParsedStatement::Access(statement)).map(Some)
    }

    /// OWNER TO, and the switches of row security.
    fn alter_access(&mut self) -> Option<AccessStatement> {
        let kind = if self.take("SCHEMA") { None } else { Some(self.object_kind()?) };
        let (is_conditional, name) = (self.take_phrase("IF EXISTS"), self.table_name().ok()?);
        let step = |it: &mut Self| {
            if it.take_phrase("OWNER TO") {
                let schema = || Objects::Schemas(vec![name.name.clone()]);
                let on = kind.map_or_else(schema, |kind| Objects::Named(kind, vec![name.clone()]));
                return Ok(AccessStep::SetOwner { on, owner: it.role()? });
            }
            let mut switch = |words: [&str; 2]| {
                words.iter().position(|word| it.take_phrase(&format!("{word} ROW LEVEL SECURITY"))).map(|at| at == 0)
            };
            let (is_enabled, is_forced) = (switch(["ENABLE", "DISABLE"]), switch(["FORCE", "NO FORCE"]));
            is_enabled.or(is_forced).ok_or(HeadError::Empty)?;
            Ok(AccessStep::RowSecurity { table: name.clone(), is_enabled, is_forced })
        };
        Some(AccessStatement { tag: "ALTER", is_conditional, steps: self.comma_separated(step).ok()? })
    }

    fn authorization(&mut self) -> Option<AccessStatement> {
        let is_conditional = self.take_phrase("IF NOT EXISTS");
        let name = if self.is("AUTHORIZATION") { None } else { self.schema_name().ok() };
        let owner = self.expect_word("AUTHORIZATION").and_then(|()| self.role()).ok()?;
        let steps = vec![AccessStep::CreateSchema { name: name.unwrap_or_else(|| owner.clone()), owner }];
        Some(AccessStatement { tag: "CREATE SCHEMA", is_conditional, steps })
    }

    fn policy(
        &mut self,
        change: fn(&mut Self) -> Result<PolicyChange, HeadError>,
    ) -> Result<Vec<AccessStep>, HeadError> {
        let name = self.lower_name("a policy's name")?;
        self.expect_word("ON")?;
        Ok(vec![AccessStep::Policy { name, table: self.object_name()?, change: change(self)? }])
    }

    fn new_policy(&mut self) -> Result<PolicyChange, HeadError> {
        let is_restrictive = !self.take_phrase("AS PERMISSIVE") && self.take_phrase("AS RESTRICTIVE");
        let commands = if self.take("FOR") && !self.take("ALL") {
            let found = Privileges::ROWS.each().find(|command| self.take(&command.to_string()));
            found.ok_or(self.syntax_error("ALL, SELECT, INSERT, UPDATE or DELETE"))?
        } else {
            Privileges::ROWS
        };
        Ok(PolicyChange::Create(Policy { commands, is_restrictive, ..self.policy_clauses()? }))
    }

    fn altered_policy(&mut self) -> Result<PolicyChange, HeadError> {
        if self.take_phrase("RENAME TO") {
            return self.lower_name("the new name").map(PolicyChange::Rename);
        }
        self.policy_clauses().map(PolicyChange::Alter)
    }

    fn policy_clauses(&mut self) -> Result<Policy, HeadError> {
        let roles = if self.take("TO") { self.roles()? } else { BTreeSet::new() };
        let mut clause = |words| self.take_phrase(words).then(|| self.bracketed_condition()).transpose();
        Ok(Policy { roles, using: clause("USING")?, check: clause("WITH CHECK")?, ..Policy::default() })
    }

    fn bracketed_condition(&mut self) -> Result<String, HeadError> {
        let open =
            self.peek().filter(|token| token.is_symbol('(')).ok_or(self.syntax_error("a condition in brackets"))?;
        let end = self.skip_brackets()?;
        Ok(self.text.get(open.offset + 1..end - 1).unwrap_or_default().trim_matches(' ').to_owned())
    }

    fn lower_name(&mut self, expected: &'static str) -> Result<String, HeadError> {
        self.name(expected).map(|name| name.to_ascii_lowercase())
    }

    pub(super) fn role(&mut self) -> Result<String, HeadError> {
        self.take("GROUP");
        if self.take("CURRENT_ROLE") { Ok(CURRENT_USER.to_owned()) } else { self.lower_name("a role's name") }
    }

    fn roles(&mut self) -> Result<BTreeSet<String>, HeadError> {
        self.comma_separated(Self::role).map(BTreeSet::from_iter)
    }

    /// Client libraries write `E'…'` for a text with backslashes, which they double.
    fn text_constant(&mut self) -> Result<String, HeadError> {
        let escaped = self.peek().filter(|token| token.kind == Kind::Text && token.text.starts_with(['E', 'e']));
        let Some(text) = escaped.and_then(|token| token.name_or_text()) else {
            return self.comment_text().map_err(|_| self.syntax_error("a text in single quotes"));
        };
        let parts = Vec::from_iter(text.split(r"\\"));
        if parts.iter().any(|part| part.contains('\\')) {
            return Err(self.refuse("this escape", "leave the E before the text out"));
        }
        self.at += 1;
        Ok(parts.join("\\"))
    }

    fn cascades(&mut self) -> bool {
        !self.take("RESTRICT") && self.take("CASCADE")
    }
}
