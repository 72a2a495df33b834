//! COPY from and to files.

use raftduck_model::catalog::ObjectName;
use raftduck_model::ident::quote;

use super::parser::Parser;
use super::{HeadError, ParsedStatement};
use crate::token::Kind;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Files {
    pub path: String,
    /// Names in lower case, with their values. An option without one is `true`, and a list repeats its option.
    pub options: Vec<(String, String)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CopyStatement {
    From { table: ObjectName, files: Files },
    To { query: String, files: Files },
}

impl Parser<'_> {
    pub(super) fn copy(&mut self) -> Result<ParsedStatement, HeadError> {
        let start = self.offset();
        let query = if self.peek().is_some_and(|token| token.is_symbol('(')) {
            if !self.is_query() {
                return Err(self.syntax_error("a query"));
            }
            let end = self.skip_brackets()?;
            self.text.get(start + 1..end - 1).unwrap_or_default().to_owned()
        } else {
            let table = self.object_name()?;
            let name = self.text.get(start..self.previous_end()).unwrap_or_default();
            if self.take("FROM") {
                let files = self.files()?;
                return self.end(ParsedStatement::Copy(CopyStatement::From { table, files }));
            }
            let columns = match self.take_symbol('(') {
                true => self.names()?.iter().map(|name| quote(name)).collect::<Vec<_>>().join(", "),
                false => "*".to_owned(),
            };
            if self.is("FROM") {
                let advice = "columns are matched by name; for CSV without a header, set (HEADER 'a,b')";
                return Err(self.refuse("COPY FROM with a list of columns", advice));
            }
            format!("SELECT {columns} FROM {name}")
        };
        self.expect_word("TO")?;
        let files = self.files()?;
        self.end(ParsedStatement::Copy(CopyStatement::To { query, files }))
    }

    fn files(&mut self) -> Result<Files, HeadError> {
        if self.is("STDIN") || self.is("STDOUT") {
            let advice = "use the PostgreSQL protocol, `raftduck ingest` or `raftduck export`";
            return Err(self.refuse("COPY with STDIN or STDOUT", advice));
        }
        let path = self.quoted_text().ok_or_else(|| self.syntax_error("a path in single quotes"))?;
        let mut options = Vec::new();
        self.take("WITH");
        let mut has_more = self.take_symbol('(');
        while has_more {
            let name = self.name("an option's name")?.to_ascii_lowercase();
            if self.take_symbol('(') {
                options.extend(self.names()?.into_iter().map(|value| (name.clone(), value)));
            } else {
                options.push((name, self.copy_option_value()?));
            }
            has_more = self.take_symbol(',');
            if !has_more {
                self.expect_symbol(')', "',' or ')'")?;
            }
        }
        Ok(Files { path, options })
    }

    fn copy_option_value(&mut self) -> Result<String, HeadError> {
        match self.peek() {
            Some(token) if token.is_symbol(',') || token.is_symbol(')') => Ok(true.to_string()),
            Some(token) if token.kind == Kind::Number => {
                self.at += 1;
                Ok(token.text.to_owned())
            }
            _ => self.quoted_text().map_or_else(|| self.name("a word, a number or text in single quotes"), Ok),
        }
    }

    fn quoted_text(&mut self) -> Option<String> {
        let text = self.peek()?.text.strip_prefix('\'')?.strip_suffix('\'')?.replace("''", "'");
        self.at += 1;
        Some(text)
    }
}
