//! Takes a statement with writes within WITH apart. They run one after the other, in one transaction.

use std::ops::Range;

use super::parser::Parser;
use super::{HeadError, ParsedStatement};
use crate::expression::replace;

/// Each part may have the text of all before it.
const MOST_WRITES: usize = 32;

/// A statement whose WITH clause has writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WithWrites {
    writes: Vec<InnerWrite>,
    /// For each write, a query that has its columns and no rows.
    pub shapes: Vec<String>,
    /// The statement with these in place of the writes.
    pub main: Box<ParsedStatement>,
}

/// Ranges are byte offsets in the whole statement.
#[derive(Clone, PartialEq, Eq, Debug)]
struct InnerWrite {
    /// Where the entries of WITH before its own end. 0 without any.
    earlier_end: usize,
    body: Range<usize>,
}

impl WithWrites {
    /// The next statement to run, given a query for the result of each write that has run. The last is the main one.
    pub fn next(&self, sql: &str, results: &[String]) -> String {
        let edits = self.writes.iter().map(|write| write.body.clone()).zip(results.iter().cloned());
        let Some(InnerWrite { earlier_end, body }) = self.writes.get(results.len()) else { return replace(sql, edits) };
        let earlier = replace(sql.get(..*earlier_end).unwrap_or_default(), edits);
        format!("{earlier} {}", sql.get(body.clone()).unwrap_or_default())
    }
}

impl Parser<'_> {
    /// Parses the whole statement if its WITH clause has writes.
    pub(super) fn with_writes(&self) -> Result<Option<ParsedStatement>, HeadError> {
        let mut parser = Self { ..*self };
        let entries = if parser.take("WITH") { parser.skip_entries().unwrap_or_default() } else { Vec::new() };
        let (mut writes, mut edits, mut earlier_end) = (Vec::new(), Vec::new(), 0);
        for entry in entries {
            let Some([_, inner @ .., close]) = self.tokens.get(entry.clone()) else { continue };
            let text = self.text.get(..close.offset).unwrap_or_default();
            let write = Parser { text, tokens: inner, at: 0 };
            if write.is_write() {
                if writes.len() == MOST_WRITES {
                    return Err(write.refuse("a WITH with so many writes", "run them in a transaction"));
                }
                let body = write.offset()..close.offset;
                edits.push((body.clone(), write.shape()?));
                writes.push(InnerWrite { earlier_end, body });
            }
            earlier_end = close.offset + 1;
        }
        if writes.is_empty() {
            return Ok(None);
        }
        if self.tokens.iter().any(|token| token.text == "?") {
            return Err(self.refuse("? beside a write within WITH", "number the parameters: $1, $2"));
        }
        let shapes = edits.iter().map(|(_, shape)| shape.clone()).collect();
        let main = Box::new(super::classify(&replace(self.text, edits))?);
        Ok(Some(ParsedStatement::WithWrites(WithWrites { writes, shapes, main })))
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
        Ok(format!("SELECT {items} FROM {} AS {} WHERE false", table.sql(), raftduck_model::ident::quote(&alias)))
    }
}
