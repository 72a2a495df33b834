//! Parses CREATE and REFRESH of materialized views.

use raftduck_model::catalog::ObjectName;
use raftduck_model::table_options::parse_duration;

use super::create_object::Modifiers;
use super::parser::Parser;
use super::{Existing, HeadError, ParsedStatement};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateMaterializedView {
    pub name: ObjectName,
    pub aliases: Vec<String>,
    pub sql: String,
    pub existing: Existing,
    /// None for incremental where the query allows it, and manual otherwise.
    pub refresh: Option<RefreshOption>,
    pub keeps_history: bool,
    /// Whether it keeps a history if its query allows that, as a continuous aggregate of TimescaleDB does.
    pub prefers_history: bool,
    /// The table of a join whose new rows cost only themselves. None if the planner chooses it.
    pub large_table: Option<String>,
    /// False after WITH NO DATA.
    pub with_data: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RefreshOption {
    Incremental,
    Manual,
    Every(String),
}

impl Parser<'_> {
    /// Parses the rest of a CREATE MATERIALIZED VIEW after these words.
    pub(super) fn create_materialized_view(&mut self, modifiers: Modifiers) -> Result<ParsedStatement, HeadError> {
        let ((name, existing), aliases) = (self.new_name(modifiers)?, self.column_aliases()?);
        let (mut refresh, mut history, mut is_continuous) = (None, None, false);
        let mut large_table = None;
        if self.take("WITH") {
            self.option_list(|parser| {
                if parser.take("REFRESH") {
                    refresh = Some(parser.refresh_option()?);
                } else if parser.take("LARGE_TABLE") {
                    large_table = Some(parser.option_value()?);
                } else if parser.take("KEEP_HISTORY") {
                    history = Some(parser.switch()?);
                } else if parser.is_timescale_option() {
                    is_continuous |= parser.timescale_option()?;
                } else {
                    return Err(parser.refuse(
                        "this option of a materialized view",
                        "there are refresh, keep_history and large_table",
                    ));
                }
                Ok(())
            })?;
        }
        if is_continuous && *refresh.get_or_insert(RefreshOption::Incremental) != RefreshOption::Incremental {
            return Err(self.refuse("a continuous aggregate that is not incremental", "leave one of the options out"));
        }
        let (keeps_history, prefers_history) = (history == Some(true), is_continuous && history.is_none());
        self.expect_word("AS")?;
        if !self.is_query() {
            return Err(self.syntax_error("a query"));
        }
        let is_end = |parser: &mut Self| parser.data_clause().is_some() && parser.peek().is_none();
        let (sql, with_data) = (self.text_until("a query", is_end)?, self.data_clause().unwrap_or(true));
        let view = CreateMaterializedView {
            name,
            aliases,
            sql,
            existing,
            refresh,
            keeps_history,
            prefers_history,
            large_table,
            with_data,
        };
        self.end(ParsedStatement::CreateMaterializedView(view))
    }

    /// Parses the rest of a REFRESH after its first word. No refresh blocks readers, so CONCURRENTLY changes nothing.
    pub(super) fn refresh(&mut self) -> Result<ParsedStatement, HeadError> {
        self.expect_word("MATERIALIZED")?;
        self.expect_word("VIEW")?;
        self.take("CONCURRENTLY");
        let name = self.object_name()?;
        self.take_words(&["WITH", "DATA"]);
        self.end(ParsedStatement::Refresh { name })
    }

    fn data_clause(&mut self) -> Option<bool> {
        let with_data = self.take_words(&["WITH", "DATA"]);
        (with_data || self.take_words(&["WITH", "NO", "DATA"])).then_some(with_data)
    }

    fn refresh_option(&mut self) -> Result<RefreshOption, HeadError> {
        let value = self.option_value()?.trim().to_ascii_lowercase();
        match value.as_str() {
            "incremental" => Ok(RefreshOption::Incremental),
            "manual" => Ok(RefreshOption::Manual),
            _ if parse_duration(&value).is_some() => Ok(RefreshOption::Every(value)),
            _ => {
                self.at -= 1;
                Err(self.syntax_error("'incremental', 'manual' or a time such as '10 minutes'"))
            }
        }
    }

    /// Parses the value of an option that is on if it has none.
    fn switch(&mut self) -> Result<bool, HeadError> {
        if !self.take_symbol('=') {
            return Ok(true);
        }
        let value = self.peek().and_then(|token| token.text.trim_matches('\'').to_ascii_lowercase().parse().ok());
        let value = value.ok_or(self.syntax_error("true or false"))?;
        self.at += 1;
        Ok(value)
    }
}
