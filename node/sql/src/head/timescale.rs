//! Parses TimescaleDB's options and procedures.

use super::parser::Parser;
use super::{CatalogStatement, HeadError, ParsedStatement};
use crate::expression::{leading_name, significant};

/// The options of a continuous aggregate that change nothing: an incremental view is current, compressed and has no chunks.
const WITHOUT_EFFECT: &str = "materialized_only create_group_indexes finalized chunk_interval invalidate_using \
    compress compress_segmentby compress_orderby compress_chunk_time_interval enable_columnstore columnstore segmentby \
    orderby";
const PROCEDURES: &[(&str, &str)] = &[(
    "add_columnstore_policy remove_columnstore_policy convert_to_columnstore convert_to_rowstore",
    "leave it out, since all rows are compressed",
)];

impl Parser<'_> {
    pub(super) fn is_timescale_option(&self) -> bool {
        (self.is("timescaledb") || self.is("tsdb")) && self.next_token().is_some_and(|token| token.is_symbol('.'))
    }

    /// Parses such an option of a materialized view. Returns whether it makes the view a continuous aggregate.
    pub(super) fn timescale_option(&mut self) -> Result<bool, HeadError> {
        self.at += 2;
        if self.take("continuous") {
            return Ok(!self.take_symbol('=') || self.switch_value()?);
        }
        if !WITHOUT_EFFECT.split(' ').any(|name| self.take(name)) {
            return Err(self.refuse("this option of TimescaleDB", "leave it out"));
        }
        if self.take_symbol('=') {
            self.skip("a value")?;
        }
        Ok(false)
    }

    /// Parses `SET (timescaledb.…)` in ALTER MATERIALIZED VIEW, if it follows.
    pub(super) fn alter_continuous_aggregate(&mut self) -> Result<Option<ParsedStatement>, HeadError> {
        if !self.is("SET") || !(Self { at: self.at + 2, ..*self }).is_timescale_option() {
            return Ok(None);
        }
        self.at += 1;
        self.option_list(|parser| match parser.is_timescale_option() && !parser.timescale_option()? {
            true => Ok(()),
            false => Err(parser.refuse("this change of a view", "use CREATE OR REPLACE MATERIALIZED VIEW")),
        })?;
        let notice = "TimescaleDB's options have no effect: an incremental view is always current, and compressed";
        self.end(CatalogStatement::Ignored { tag: "ALTER MATERIALIZED VIEW", notice }.into()).map(Some)
    }

    /// Parses the rest of a CALL, if it names a procedure of TimescaleDB.
    pub(super) fn timescale_call(&mut self) -> Result<Option<ParsedStatement>, HeadError> {
        if self.is("public") && self.next_token().is_some_and(|token| token.is_symbol('.')) {
            self.at += 2;
        }
        if let Some((name, advice)) = self.refused(PROCEDURES) {
            return Err(self.refuse(&format!("TimescaleDB's {}", name.to_ascii_lowercase()), advice));
        }
        if !self.take("refresh_continuous_aggregate") {
            return Ok(None);
        }
        let brackets = self.at;
        self.expect_symbol('(', "'('")?;
        let is_text = |text: &str| text.starts_with('\'');
        // Its name may be in a cast, or follow that of the parameter.
        let mut arguments = self.tokens.iter().skip(self.at).take_while(|token| !token.is_symbol(','));
        let text =
            arguments.find(|token| is_text(token.text)).and_then(|token| token.name_or_text()).unwrap_or_default();
        let (name, _) = leading_name(&significant(&text)).ok_or(self.syntax_error("a view's name in single quotes"))?;
        // The window is only a means to save work, and a refresh reads only the new rows anyway.
        self.at = brackets;
        self.skip_brackets()?;
        self.end(ParsedStatement::Refresh { name }).map(Some)
    }
}
