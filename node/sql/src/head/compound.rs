//! Takes a statement with writes within WITH apart. They run one after the other, in one transaction.

use std::ops::Range;

use raftduck_model::ident::quote;

use super::parser::Parser;
use super::{HeadError, ParsedStatement};
use crate::expression::replace;
use crate::token::Token;

/// Each part may have the text of all before it.
const MOST_ENTRIES: usize = 64;

/// A statement whose WITH clause has writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WithWrites {
    steps: Vec<Step>,
    /// For each step, a query that has its columns.
    pub shapes: Vec<String>,
    /// The statement with these in place of the writes.
    pub main: Box<ParsedStatement>,
}

/// An entry of WITH that runs by itself: a write, or a query whose readers all have to see the same rows.
/// Ranges are byte offsets in the whole statement.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Step {
    /// Where the entries of WITH that it needs end. 0 without any.
    needed_end: usize,
    /// What follows those.
    statement: String,
    body: Range<usize>,
}

impl WithWrites {
    /// The next statement to run, given a query for the result of each step that has run. The last is the main one.
    pub fn next(&self, sql: &str, results: &[String]) -> String {
        let edits = self.steps.iter().map(|step| step.body.clone()).zip(results.iter().cloned());
        let Some(step) = self.steps.get(results.len()) else { return replace(sql, edits) };
        format!("{} {}", replace(sql.get(..step.needed_end).unwrap_or_default(), edits), step.statement)
    }
}

impl Parser<'_> {
    /// Parses the whole statement if its WITH clause has writes.
    pub(super) fn with_writes(&self) -> Result<Option<ParsedStatement>, HeadError> {
        let mut parser = Self { ..*self };
        let entries = if parser.take("WITH") { parser.skip_entries().unwrap_or_default() } else { Vec::new() };
        if !entries.iter().any(|entry| Self { at: entry.start + 1, ..*self }.is_write()) {
            return Ok(None);
        }
        if entries.len() > MOST_ENTRIES {
            return Err(self.refuse("so long a WITH with writes", "use several statements in a transaction"));
        }
        let parts: Vec<_> = entries
            .iter()
            .cloned()
            .chain(std::iter::once(parser.at..self.tokens.len()))
            .filter_map(|part| self.tokens.get(part))
            .collect();
        let (mut steps, mut edits, mut earlier_end) = (Vec::new(), Vec::new(), 0);
        let mut name_at = self.at + 1 + usize::from(self.next_token().is_some_and(|word| word.is_word("RECURSIVE")));
        for (place, entry) in entries.into_iter().enumerate() {
            let Some([_, inner @ .., close]) = self.tokens.get(entry.clone()) else { continue };
            let own = Parser { text: self.text.get(..close.offset).unwrap_or_default(), tokens: inner, at: 0 };
            let (body, end) = (own.offset()..close.offset, close.offset + 1);
            let (text, name) = (
                self.text.get(body.clone()).unwrap_or_default().to_owned(),
                self.tokens.get(name_at).and_then(Token::name).unwrap_or_default(),
            );
            let is_name = |token: &Token<'_>| token.name().is_some_and(|other| other.eq_ignore_ascii_case(&name));
            if own.is_write() {
                edits.push((body.clone(), own.shape()?));
                steps.push(Step { needed_end: earlier_end, statement: text, body });
            } else if parts.iter().skip(place + 1).filter(|part| part.iter().any(is_name)).count() > 1 {
                edits.push((body.clone(), text));
                steps.push(Step { needed_end: end, statement: format!("SELECT * FROM {}", quote(&name)), body });
            }
            (earlier_end, name_at) = (end, entry.end + 1);
        }
        if self.tokens.iter().any(|token| token.text == "?") {
            return Err(self.refuse("? beside a write within WITH", "number the parameters: $1, $2"));
        }
        let shapes = edits.iter().map(|(_, shape)| shape.clone()).collect();
        let main = Box::new(super::classify(&replace(self.text, edits))?);
        Ok(Some(ParsedStatement::WithWrites(WithWrites { steps, shapes, main })))
    }

    /// A query with the columns that this write returns.
    fn shape(self) -> Result<String, HeadError> {
        let (text, unexpected) = (self.text, self.syntax_error("INSERT, UPDATE, DELETE or MERGE"));
        let (table, alias, returning) = match self.statement()? {
            ParsedStatement::InsertValues(it) | ParsedStatement::InsertSelect(it) => (it.table, it.alias, it.returning),
            ParsedStatement::Change(it) => (it.table, it.alias, it.returning),
            _ => return Err(unexpected),
        };
        let items: Vec<_> = returning.into_iter().filter_map(|item| text.get(item)).collect();
        let items = if items.is_empty() { "NULL".to_owned() } else { items.join(", ") };
        Ok(format!("SELECT {items} FROM {} AS {} WHERE false", table.sql(), quote(&alias)))
    }
}
