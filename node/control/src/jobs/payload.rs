//! The payload of a job that runs a statement.

use std::sync::Arc;

use raftduck_query::{RequestContext, Statement, StatementKind, required_role};
use raftduck_request::caller::{Bearer, Caller, Role, TokenLimits};
use raftduck_request::meter::Meter;
use raftduck_request::problem::{Code, Problem};
use raftduck_request::settings::Settings;
use raftduck_sql::session::{SessionStatement, split_script};
use raftduck_wire::http::StatementJob;
use serde_json::value::RawValue;

#[derive(Debug)]
pub(super) struct Payload {
    /// The whole text, with its SET statements.
    pub sql: String,
    pub statement: Statement,
    pub export: Option<String>,
    /// Whether the statement changes rows, even if it also names a file for an export.
    pub writes: bool,
    settings: Arc<Settings>,
}

impl Payload {
    /// Refuses what gateways would not run.
    pub(super) fn parse(payload: &RawValue) -> Result<Self, Problem> {
        let StatementJob { sql, export } = serde_json::from_str(payload.get()).map_err(|error| {
            let detail = format!("the payload is not a statement such as {{\"sql\": \"DELETE FROM t\"}}: {error}");
            Problem::new(Code::BadBody, detail)
        })?;
        let (settings, rest) = leading_settings(&sql)?;
        if settings.role().is_some() {
            return Err(Problem::new(Code::NotSupported, "SET ROLE is not supported in a job")
                .hint("it runs as whoever adds it"));
        }
        let statement = Statement::parse(rest)?;
        let role = statement.head().map(|head| required_role(head)).ok_or_else(|| {
            Problem::new(Code::NotSupported, format!("{} is not supported as a job", statement.tag()))
                .hint("a job is one statement that reads or writes rows, after any number of SET statements")
        })?;
        if role > Role::Write {
            let detail = "statements of a queue only read and write rows, whatever the role of the token";
            return Err(Problem::new(Code::Forbidden, detail).hint("send the statement to /v1/sql"));
        }
        if role == Role::Read && export.is_none() {
            return Err(Problem::new(Code::BadRequest, "the query's rows would be lost")
                .hint("name a file with \"export\", or INSERT them into a table"));
        }
        if settings.is_read_only() && (role > Role::Read || statement.advances_sequences()) {
            return Err(Problem::new(Code::BadStatement, "the statement writes, but its settings are read-only"));
        }
        Ok(Self { sql, statement, export, writes: role > Role::Read, settings: settings.into() })
    }

    /// Files are shared, so no grant on tables covers them.
    pub(super) fn check_export(&self, author: &Bearer) -> Result<(), Problem> {
        self.export.as_ref().map_or(Ok(()), |_| author.check_unlimited(Role::Write, "export to a file"))
    }

    /// The statement has its author's rights, but takes its turns and its memory from the share of all jobs.
    pub(super) fn context(&self, author: Bearer) -> RequestContext {
        let context = RequestContext::of(author, Meter::default());
        let bounds = TokenLimits { statements: None, ..context.bounds };
        RequestContext { caller: Caller::Jobs, bounds, settings: self.settings.clone(), ..context }
    }
}

/// Applies the SET statements with which a text begins, and returns the rest. Without any, the text stays as it is: its
/// digest tells the attempts at a job from other requests.
fn leading_settings(sql: &str) -> Result<(Settings, &str), Problem> {
    let (mut settings, mut rest) = (Settings::default(), sql);
    for ((_, text), (next, _)) in split_script(sql).zip(split_script(sql).skip(1)) {
        let StatementKind::Session(SessionStatement::Set { name, value: Some(value), is_local: false }) =
            Statement::parse(text)?.kind
        else {
            break;
        };
        settings.set(&name, &value)?;
        rest = sql.get(next..).unwrap_or_default();
    }
    Ok((settings, rest))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use serde_json::value::to_raw_value;

    use super::*;

    fn parse(sql: &str) -> Result<Payload, Problem> {
        Payload::parse(&to_raw_value(&json!({"sql": sql, "export": "a.csv"})).unwrap())
    }

    #[test]
    fn whether_a_job_writes_depends_on_its_statement_and_not_on_its_file() {
        for (sql, expected) in [("INSERT INTO t SELECT 1", true), ("DELETE FROM t", true), ("SELECT 1", false)] {
            assert_eq!(parse(sql).unwrap().writes, expected, "{sql}");
        }
    }

    #[test]
    fn only_settings_may_come_before_the_statement() {
        let payload = parse("SET TimeZone = 'Asia/Tokyo'; USE s; DELETE FROM t").unwrap();
        assert_eq!((payload.settings.time_zone(), payload.statement.sql()), ("Asia/Tokyo", "DELETE FROM t"));
        assert_eq!(payload.settings.search_path(), ["s"]);
        assert_eq!(parse(" DELETE FROM t; ").unwrap().statement.sql(), " DELETE FROM t; ");
        for (sql, code) in [
            ("DELETE FROM t; DELETE FROM u", Code::BadStatement),
            ("USE s", Code::NotSupported),
            ("USE s; DROP TABLE t", Code::Forbidden),
            ("SET TimeZone = 'Mars/Olympus'; DELETE FROM t", Code::BadRequest),
            ("SET default_transaction_read_only = on; DELETE FROM t", Code::BadStatement),
        ] {
            assert_eq!(parse(sql).unwrap_err().code(), code, "{sql}");
        }
    }
}
