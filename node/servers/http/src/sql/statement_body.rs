//! The body of a request for a statement.

use std::time::Duration;

use raftduck_control::{Options, Params, Problem, Session};
use raftduck_formats::render::ResultFormat;
use raftduck_wire::http::{Consistency, Numbers, Partial};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::bad;

/// The body of `POST /v1/sql`: [`raftduck_wire::http::SqlRequest`], but with the numbers in its parameters as written.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct StatementBody {
    pub sql: Option<String>,
    /// The id of a prepared statement, instead of its text.
    pub statement: Option<String>,
    pub params: Option<Box<RawValue>>,
    pub consistency: Consistency,
    pub partial: Option<Partial>,
    pub max_rows: Option<u64>,
    pub timeout_ms: Option<u64>,
    pub numbers: Numbers,
    pub spreadsheet: bool,
    pub read_only: bool,
}

impl StatementBody {
    pub(super) fn from_json(body: &[u8]) -> Result<Self, Problem> {
        serde_json::from_slice(body)
            .map_err(|error| bad(format!("the body is not a request such as {{\"sql\": \"SELECT 1\"}}: {error}")))
    }

    pub(super) fn from_text(body: &[u8]) -> Result<Self, Problem> {
        let sql = str::from_utf8(body)
            .map_err(|error| bad(format!("the statement is not valid UTF-8 from byte {} on", error.valid_up_to())))?;
        Ok(Self { sql: Some(sql.to_owned()), ..Self::default() })
    }

    /// The SQL that was sent, or that of the prepared statement.
    pub(super) async fn text(&self, session: &Session) -> Result<String, Problem> {
        match (&self.sql, &self.statement) {
            (Some(sql), None) => Ok(sql.clone()),
            (None, Some(id)) => session.stored_statement(id).await,
            (Some(_), Some(_)) => Err(bad("a request has one of sql and statement, not both")),
            (None, None) => Err(bad("the body has neither sql nor statement")),
        }
    }

    pub(super) fn params(&self) -> Result<Params, Problem> {
        self.params.as_deref().map_or_else(|| Ok(Params::default()), Params::from_json)
    }

    pub(super) fn options(&self, format: ResultFormat) -> Options {
        Options {
            consistency: self.consistency,
            // Formats that cannot say in the body that partitions are missing do not leave any out, unless the client
            // asks for it.
            allows_partial: self.partial.map_or(format == ResultFormat::Json, |partial| partial == Partial::Allow),
            max_rows: self.max_rows,
            timeout: self.timeout_ms.map(Duration::from_millis),
            ..Options::default()
        }
    }

    /// Whether the request has parameters, or options that differ from the defaults.
    pub(super) fn has_options(&self) -> bool {
        self.params.is_some()
            || self.consistency != Consistency::default()
            || self.partial == Some(Partial::Deny)
            || self.max_rows.is_some()
            || self.timeout_ms.is_some_and(|millis| Duration::from_millis(millis) != Options::USUAL_TIMEOUT)
            || self.numbers != Numbers::default()
            || self.read_only
    }
}

#[cfg(test)]
mod tests {
    use raftduck_wire::http::SqlRequest;

    use super::*;

    #[test]
    fn options_that_would_not_be_stored_are_detected() {
        let has = |body: &[u8]| StatementBody::from_json(body).unwrap().has_options();
        assert!(!has(&serde_json::to_vec(&SqlRequest::new("SELECT 1")).unwrap()));
        for option in [
            r#""params": [1]"#,
            r#""consistency": "stale""#,
            r#""partial": "deny""#,
            r#""max_rows": 10"#,
            r#""timeout_ms": 1000"#,
            r#""numbers": "string""#,
            r#""read_only": true"#,
        ] {
            assert!(has(format!(r#"{{"sql": "SELECT 1", {option}}}"#).as_bytes()), "{option}");
        }
    }
}
