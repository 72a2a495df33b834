//! Parses the options of a table or view.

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
        if self.is_timescale_option() {
            const ADVICE: &str =
                "leave it out, since every table is partitioned and compressed; sort_key orders its rows";
            return Err(self.refuse("TimescaleDB's option of a table", ADVICE));
        }
        let Some(name) = OPTION_NAMES.into_iter().find(|name| self.is(name)) else {
            const ADVICE: &str = "there are sort_key, retention, retention_column, move_after, move_to, move_column, \
                                  evolve and history, and replicated for a new table";
            return Err(self.refuse("this option of a table", ADVICE));
        };
        if changes.contains_key(name) {
            return Err(self.syntax_error("each option only once"));
        }
        self.at += 1;
        changes.insert(name.to_owned(), has_value.then(|| self.option_value()).transpose()?);
        Ok(())
    }

    /// Returns `security_invoker`, if the list has it. Every view is a `security_barrier` where that matters.
    pub(super) fn view_options(&mut self, sets: bool) -> Result<Option<bool>, HeadError> {
        let mut is_invoker = None;
        self.option_list(|it| {
            if it.is("security_invoker") && is_invoker.is_some() {
                return Err(it.syntax_error("each option only once"));
            }
            let is_meant = it.take("security_invoker");
            if !is_meant && !it.take("security_barrier") {
                return Err(it.refuse("a view with options", "leave out all but security_invoker"));
            }
            let is_on = sets && (!it.take_symbol('=') || it.switch_value()?);
            is_invoker = is_meant.then_some(is_on).or(is_invoker);
            Ok(())
        })?;
        Ok(is_invoker)
    }

    pub(super) fn switch_value(&mut self) -> Result<bool, HeadError> {
        let value = self.peek().map(|token| token.name_or_text().unwrap_or_else(|| token.text.to_owned()));
        let is_on = match value.unwrap_or_default().to_ascii_lowercase().as_str() {
            "true" | "on" | "yes" | "1" => true,
            "false" | "off" | "no" | "0" => false,
            _ => return Err(self.syntax_error("true or false")),
        };
        self.at += 1;
        Ok(is_on)
    }

    pub(super) fn option_value(&mut self) -> Result<String, HeadError> {
        self.expect_symbol('=', "'=' and a value")?;
        let text = self.peek().and_then(|token| token.text.strip_prefix('\'')?.strip_suffix('\''));
        let text = text.ok_or(self.syntax_error("a value in single quotes"))?;
        self.at += 1;
        Ok(text.replace("''", "'"))
    }
}
