//! Parses the options of a sequence, and the columns that have a sequence of their own.

use std::ops::Range;

use raftduck_model::catalog::{ObjectName, Sequence};

use super::HeadError;
use super::parser::Parser;
use crate::expression::{replace, significant};

/// The names of SERIAL's types, with the integers that they stand for.
const SERIALS: &[(&str, &str)] =
    &[("SMALLSERIAL SERIAL2", "SMALLINT"), ("SERIAL SERIAL4", "INTEGER"), ("BIGSERIAL SERIAL8", "BIGINT")];

/// A column that is SERIAL or `GENERATED … AS IDENTITY`.
#[derive(Debug)]
pub struct IdentityColumn {
    pub name: String,
    pub sequence: Sequence,
    /// The option `SEQUENCE NAME`.
    pub sequence_name: Option<ObjectName>,
    /// `GENERATED ALWAYS`.
    pub is_always: bool,
}

/// Takes what DuckDB does not know out of the definitions of columns, which are in the first brackets of `sql`: SERIAL,
/// IDENTITY, and STORED, which all generated columns are.
pub fn extract_identities(sql: &str) -> Result<(String, Vec<IdentityColumn>), HeadError> {
    let tokens = significant(sql);
    let at = tokens.iter().position(|token| token.is_symbol('(')).map_or(tokens.len(), |open| open + 1);
    let mut parser = Parser { text: sql, tokens: &tokens, at };
    let (mut edits, mut identities) = (Vec::new(), Vec::new());
    loop {
        identities.extend(parser.identity_column(&mut edits)?);
        if !parser.take_symbol(',') {
            return Ok((replace(sql, edits), identities));
        }
    }
}

impl Parser<'_> {
    /// Reads to the end of a column's definition, or of a table's constraint.
    fn identity_column(
        &mut self,
        edits: &mut Vec<(Range<usize>, String)>,
    ) -> Result<Option<IdentityColumn>, HeadError> {
        let name = self.peek().and_then(|token| token.name()).filter(|_| !self.is("CONSTRAINT"));
        let (type_at, mut found, mut sequence_name) = (self.at + 1, None, None);
        while self.peek().is_some_and(|token| !token.is_symbol(',') && !token.closes()) {
            let start = self.offset();
            let is_always = self.take_words(&["GENERATED", "ALWAYS", "AS", "IDENTITY"]);
            let instead = if is_always || self.take_words(&["GENERATED", "BY", "DEFAULT", "AS", "IDENTITY"]) {
                let mut sequence = Sequence::default();
                if self.take_symbol('(') {
                    sequence = self.options(Some(&mut sequence_name))?;
                    self.expect_symbol(')', "an option of a sequence, or ')'")?;
                }
                found = Some((sequence, is_always));
                " "
            } else if let Some((_, integer)) = self.refused(SERIALS).filter(|_| self.at == type_at && name.is_some()) {
                self.at += 1;
                found = Some((Sequence::default(), false));
                integer
            } else if self.previous_token().is_some_and(|token| token.is_symbol(')')) && self.take("STORED") {
                " "
            } else {
                self.skip("a column's definition")?;
                continue;
            };
            edits.push((start..self.previous_end(), instead.to_owned()));
        }
        Ok(name.zip(found).map(|(name, (sequence, is_always))| IdentityColumn {
            name,
            sequence,
            sequence_name,
            is_always,
        }))
    }

    /// Parses as many options as follow.
    pub(super) fn sequence_options(&mut self) -> Result<Sequence, HeadError> {
        self.options(None)
    }

    /// With `name`, one of the options may be `SEQUENCE NAME`.
    fn options(&mut self, mut name: Option<&mut Option<ObjectName>>) -> Result<Sequence, HeadError> {
        let (mut start, mut increment, mut min, mut max, mut cycle) = (None, 1, None, None, false);
        let mut largest = i64::MAX;
        loop {
            if self.take("START") {
                self.take("WITH");
                start = Some(self.integer()?);
            } else if self.take("INCREMENT") {
                self.take("BY");
                increment = self.integer()?;
            } else if self.take("MINVALUE") {
                min = Some(self.integer()?);
            } else if self.take("MAXVALUE") {
                max = Some(self.integer()?);
            } else if self.take("CYCLE") {
                cycle = true;
            } else if let Some(name) = name.as_deref_mut().filter(|_| self.take_words(&["SEQUENCE", "NAME"])) {
                *name = Some(self.object_name()?);
            } else if self.take("CACHE") {
                // Gateways decide that by how fast values are used.
                self.integer()?;
            } else if self.take("AS") {
                let types = [
                    ("SMALLINT", i16::MAX.into()),
                    ("INT", i32::MAX.into()),
                    ("INTEGER", i32::MAX.into()),
                    ("BIGINT", i64::MAX),
                ];
                let found = types.into_iter().find(|(name, _)| self.take(name));
                largest = found.ok_or(self.syntax_error("SMALLINT, INTEGER or BIGINT"))?.1;
            } else if !["MINVALUE", "MAXVALUE", "CYCLE"].into_iter().any(|option| self.take_words(&["NO", option])) {
                break;
            }
        }
        let (least, most) = if increment < 0 { (-largest - 1, -1) } else { (1, largest) };
        let (min, max) = (min.unwrap_or(least), max.unwrap_or(most));
        let start = start.unwrap_or(if increment < 0 { max } else { min });
        if increment == 0 {
            Err(self.syntax_error("an INCREMENT other than 0"))
        } else if min >= max {
            Err(self.syntax_error("a MINVALUE below the MAXVALUE"))
        } else if !(min..=max).contains(&start) {
            Err(self.syntax_error("a START from MINVALUE to MAXVALUE"))
        } else {
            Ok(Sequence { start, increment, min, max, cycle, next: Some(start), is_owned: false })
        }
    }

    fn integer(&mut self) -> Result<i64, HeadError> {
        let sign = ['-', '+'].into_iter().find(|sign| self.take_symbol(*sign)).unwrap_or('+');
        let number = self.peek().and_then(|token| format!("{sign}{}", token.text).parse().ok());
        let number = number.ok_or(self.syntax_error("an integer of 64 bits"))?;
        self.at += 1;
        Ok(number)
    }
}
