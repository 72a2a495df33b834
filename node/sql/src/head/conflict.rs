//! Parses ON CONFLICT.

use std::ops::Range;

use super::parser::Parser;
use super::{Assignment, HeadError};

/// What an INSERT does with a row whose key is taken.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Conflict {
    /// The columns that the statement expects the key to have. Empty if it names none.
    pub key: Vec<String>,
    /// ON CONSTRAINT.
    pub constraint: Option<String>,
    pub action: ConflictAction,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConflictAction {
    /// OR IGNORE, and DO NOTHING.
    Nothing,
    /// OR REPLACE: sets the columns that the statement inserts.
    Replace,
    Update {
        set: Vec<Assignment>,
        filter: Option<Range<usize>>,
    },
}

impl Parser<'_> {
    /// Parses OR REPLACE or OR IGNORE, if that comes next.
    pub(super) fn or_action(&mut self) -> Result<Option<Conflict>, HeadError> {
        let action = if !self.take("OR") {
            return Ok(None);
        } else if self.take("REPLACE") {
            ConflictAction::Replace
        } else if self.take("IGNORE") {
            ConflictAction::Nothing
        } else {
            return Err(self.syntax_error("REPLACE or IGNORE"));
        };
        Ok(Some(Conflict { key: Vec::new(), constraint: None, action }))
    }

    /// Whether the clause begins here, and not a join on a column named `conflict`.
    pub(super) fn is_on_conflict(&self) -> bool {
        let Some([on, conflict, then]) = self.tokens.get(self.at..self.at + 3) else { return false };
        on.is_word("ON")
            && conflict.is_word("CONFLICT")
            && (then.is_word("DO") || then.is_word("ON") || then.is_symbol('('))
    }

    /// Parses the clause, if it comes next.
    pub(super) fn on_conflict(&mut self, alias: &str) -> Result<Option<Conflict>, HeadError> {
        if !self.take_words(&["ON", "CONFLICT"]) {
            return Ok(None);
        }
        let constraint = self.take_phrase("ON CONSTRAINT").then(|| self.name("a constraint's name")).transpose()?;
        let key = if self.take_symbol('(') { self.names()? } else { Vec::new() };
        if self.is("WHERE") {
            return Err(self.refuse("WHERE before DO", "write DO UPDATE SET … WHERE"));
        }
        self.expect_word("DO")?;
        if self.take("NOTHING") {
            return Ok(Some(Conflict { key, constraint, action: ConflictAction::Nothing }));
        }
        self.expect_word("UPDATE")?;
        let set = self.assignments(alias)?;
        let filter = self.take("WHERE").then(|| self.read_until(&["RETURNING"])).transpose()?;
        Ok(Some(Conflict { key, constraint, action: ConflictAction::Update { set, filter } }))
    }
}
