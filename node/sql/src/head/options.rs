//! Parses the options of a table.

use raftduck_model::table_options::{OPTION_NAMES, OptionChanges};

use super::HeadError;
use super::parser::Parser;

impl Parser<'_> {
    /// Parses `SET (name = 'value', …)` or `RESET (name, …)`, if one of them follows.
    pub(super) fn option_changes(&mut self) -> Result<Option<OptionChanges>, HeadError> {
        let (sets, mut changes) = (self.is("SET"), OptionChanges::new());
        if !(self.next_token().is_some_and(|token| token.is_symbol('(')) && (self.take("SET") || self.take("RESET"))) {
            return Ok(None);
        }
        self.option_list(|parser| parser.table_option(sets, &mut changes))?;
        Ok(Some(changes))
    }

    pub(super) fn option_list(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<(), HeadError>,
    ) -> Result<(), HeadError> {
        self.expect_symbol('(', "'('")?;
        item(self)?;
        while self.take_symbol(',') {
            item(self)?;
        }
        self.expect_symbol(')', "',' or ')' after an option")
    }

    pub(super) fn table_option(&mut self, has_value: bool, changes: &mut OptionChanges) -> Result<(), HeadError> {
        let Some(name) = OPTION_NAMES.into_iter().find(|name| self.is(name)) else {
            const ADVICE: &str =
                "there are sort_key, retention, retention_column, evolve and history, and replicated for a new table";
            return Err(self.refuse("this option of a table", ADVICE));
        };
        if changes.contains_key(name) {
            return Err(self.syntax_error("each option only once"));
        }
        self.at += 1;
        changes.insert(name.to_owned(), has_value.then(|| self.option_value()).transpose()?);
        Ok(())
    }

    pub(super) fn option_value(&mut self) -> Result<String, HeadError> {
        self.expect_symbol('=', "'=' and a value")?;
        let text = self.peek().and_then(|token| token.text.strip_prefix('\'')?.strip_suffix('\''));
        let text = text.ok_or(self.syntax_error("a value in single quotes"))?;
        self.at += 1;
        Ok(text.replace("''", "'"))
    }
}
