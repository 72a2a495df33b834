//! Parses MERGE.

use std::ops::Range;

use super::parser::Parser;
use super::{Assignment, Change, HeadError, ParsedStatement};

/// The most WHEN clauses. The statement's query repeats their conditions for each column.
const MAX_CLAUSES: usize = 32;

/// The parts that only a MERGE has. Its source is [`Change::others`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Merge {
    /// The name by which the statement refers to its source.
    pub source_alias: String,
    /// `ON condition` or `USING (columns)`.
    pub join: Range<usize>,
    pub clauses: Vec<MergeClause>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MergeClause {
    pub when: Match,
    pub condition: Option<Range<usize>>,
    pub action: MergeAction,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Match {
    Both,
    SourceOnly,
    TargetOnly,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MergeAction {
    Update(MergeValues),
    Insert(MergeValues),
    Delete,
    Nothing,
    /// Fails the statement, with this message.
    Error(Option<Range<usize>>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MergeValues {
    Named(Vec<Assignment>),
    /// One value for each of the table's columns.
    Listed(Vec<Range<usize>>),
    SourceByPosition,
    SourceByName,
}

impl Parser<'_> {
    /// Parses the rest of a MERGE after its first word.
    pub(super) fn merge(&mut self, with: Option<Range<usize>>) -> Result<ParsedStatement, HeadError> {
        self.expect_word("INTO")?;
        let change = self.parse_target(with, &["USING"])?;
        self.expect_word("USING")?;
        let (from, mut source_alias) = (self.offset(), "unnamed_subquery".to_owned());
        while let Some(token) = self.peek().filter(|_| !self.is("ON") && !self.is("USING")) {
            if token.is_word("JOIN") || token.is_symbol(',') {
                return Err(self.refuse("a join as the source of MERGE", "write USING (SELECT … FROM a JOIN b …) AS s"));
            }
            source_alias = token.name().unwrap_or(source_alias);
            self.skip("an opening bracket before")?;
        }
        let (others, join) = (Some(from..self.previous_end()), self.offset());
        if !self.take("USING") {
            self.expect_word("ON")?;
        }
        let join = join..self.read_until(&["WHEN"])?.end;
        let mut clauses = vec![self.merge_clause(&change.alias)?];
        while self.is("WHEN") {
            if clauses.len() == MAX_CLAUSES {
                return Err(self.refuse("MERGE with more than 32 clauses", "use CASE in their values"));
            }
            let (at, clause) = (self.at, self.merge_clause(&change.alias)?);
            if clauses.iter().any(|earlier| earlier.when == clause.when && earlier.condition.is_none()) {
                self.at = at;
                return Err(self.syntax_error("a clause for rows that no earlier one takes without a condition"));
            }
            clauses.push(clause);
        }
        let (merge, returning) = (Some(Box::new(Merge { source_alias, join, clauses })), self.returning()?);
        self.end(ParsedStatement::Change(Change { others, merge, returning, ..change }))
    }

    fn merge_clause(&mut self, alias: &str) -> Result<MergeClause, HeadError> {
        self.expect_word("WHEN")?;
        let is_matched = !self.take("NOT");
        self.expect_word("MATCHED")?;
        let when = if is_matched {
            Match::Both
        } else if self.take_words(&["BY", "SOURCE"]) {
            Match::TargetOnly
        } else {
            self.take_words(&["BY", "TARGET"]);
            Match::SourceOnly
        };
        let condition = self.take("AND").then(|| self.read_until(&["THEN"])).transpose()?;
        self.expect_word("THEN")?;
        let action = if self.take_words(&["DO", "NOTHING"]) {
            MergeAction::Nothing
        } else if self.take("ERROR") {
            let has_message = self.peek().is_some() && !self.is("WHEN") && !self.is("RETURNING");
            MergeAction::Error(has_message.then(|| self.read_until(&["WHEN", "RETURNING"])).transpose()?)
        } else if when == Match::SourceOnly {
            self.expect_word("INSERT")?;
            MergeAction::Insert(self.inserted_values()?)
        } else if self.take("DELETE") {
            MergeAction::Delete
        } else {
            self.expect_word("UPDATE")?;
            if self.is("SET") && !self.next_token().is_some_and(|token| token.is_symbol('*')) {
                MergeAction::Update(MergeValues::Named(self.assignments(alias)?))
            } else {
                self.take("SET");
                MergeAction::Update(self.source_values())
            }
        };
        Ok(MergeClause { when, condition, action })
    }

    fn source_values(&mut self) -> MergeValues {
        let by_name = !self.take_words(&["BY", "POSITION"]) && self.take_words(&["BY", "NAME"]);
        self.take_symbol('*');
        if by_name { MergeValues::SourceByName } else { MergeValues::SourceByPosition }
    }

    fn inserted_values(&mut self) -> Result<MergeValues, HeadError> {
        if self.take_words(&["DEFAULT", "VALUES"]) {
            return Ok(MergeValues::Named(Vec::new()));
        }
        let names = self.take_symbol('(').then(|| self.names()).transpose()?;
        if names.is_none() && !self.is("VALUES") {
            return Ok(self.source_values());
        }
        self.expect_word("VALUES")?;
        self.expect_symbol('(', "a row in brackets")?;
        let values = self.expressions(&[",", ")"])?;
        if names.as_ref().is_some_and(|names| names.len() != values.len()) {
            return Err(self.syntax_error("one value for each column"));
        }
        self.expect_symbol(')', "',' or ')'")?;
        Ok(match names {
            Some(names) => MergeValues::Named(names.into_iter().zip(values).collect()),
            None => MergeValues::Listed(values),
        })
    }
}
