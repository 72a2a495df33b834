//! Checks statements that are added as jobs, so that one that no gateway would run is refused at once and not when it
//! is due.

use raftduck_model::access::Securable;
use raftduck_request::caller::{Bearer, TokenLimits};
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::ParsedStatement;
use raftduck_sql::head::CopyStatement;
use raftduck_sql::token::{Kind, Token, tokens};
use raftduck_wire::http::{NewJob, STATEMENTS};

use super::payload::Payload;
use crate::gateway::Gateway;
use crate::jobs::statements::{check_query, export_format};

pub(crate) fn check(bearer: &Bearer, queue: &str, job: &NewJob) -> Result<(), Problem> {
    check_bounds(bearer, queue)?;
    if queue == STATEMENTS {
        let payload = Payload::parse(&job.payload)?;
        payload.check_export(bearer)?;
        payload.export.as_deref().map(export_format).transpose()?;
    }
    Ok(())
}

/// Refuses a schedule whose statement can never run, as when it names a missing table: its jobs would fail unnoticed
/// for hours.
pub(crate) async fn check_schedule(
    gateway: &Gateway,
    bearer: &Bearer,
    queue: &str,
    job: &NewJob,
) -> Result<(), Problem> {
    if queue != STATEMENTS {
        return Ok(());
    }
    let payload = Payload::parse(&job.payload)?;
    check_parameters(&payload.sql)?;
    let (Some(head), context) = (payload.statement.head(), payload.context(bearer.clone())) else { return Ok(()) };
    let (table, query) = match ParsedStatement::clone(head) {
        ParsedStatement::InsertSelect(insert) => (Some(insert.table), Some(insert.rows)),
        ParsedStatement::InsertValues(insert) => (Some(insert.table), None),
        ParsedStatement::Copy(CopyStatement::From { table, .. }) => (Some(table), None),
        ParsedStatement::Copy(CopyStatement::To { query, .. }) => (None, Some(query)),
        ParsedStatement::Change(change) => (Some(change.table), None),
        ParsedStatement::Select { text, explain: None } => (None, Some(text)),
        _ => return Ok(()),
    };
    let catalog = gateway.catalog().await;
    match table {
        Some(table) => {
            let (catalog, path) = (catalog?, context.search_path());
            let found = catalog.find_table(&table, &path).ok_or_else(|| Problem::no_such_table(&table.to_string()))?;
            catalog.access.check_writer(&path.rights, &Securable::relation(&found.qualified_name()))?;
        }
        // What the query reads may have been created a moment ago.
        None if catalog.is_err() => return Ok(()),
        None => {}
    }
    match query {
        Some(query) => check_query(&gateway.control, &gateway.statements, &query, context).await,
        None => Ok(()),
    }
}

/// Refuses parameters for which the jobs of a schedule have no value.
fn check_parameters(sql: &str) -> Result<(), Problem> {
    let tokens = tokens(sql);
    let is_known = |token: &Token<'_>| ["$since", "$until"].iter().any(|name| token.text.eq_ignore_ascii_case(name));
    let is_unknown = |token: &&Token<'_>| token.kind == Kind::Parameter && !is_known(token);
    let Some(unknown) = tokens.iter().find(is_unknown) else { return Ok(()) };
    Err(Problem::new(
        Code::BadRequest,
        format!("at byte {}: the parameter {} has no value", unknown.offset, unknown.text),
    )
    .hint("statements on a schedule have the parameters $since and $until")
    .offset(Some(unknown.offset)))
}

/// No limits apply to the statements that gateways run, so a token with limits may neither add nor requeue them.
pub(crate) fn check_bounds(bearer: &Bearer, queue: &str) -> Result<(), Problem> {
    if queue == STATEMENTS && bearer.login.is_none() && bearer.bounds != TokenLimits::default() {
        let detail = "this token has limits, but statements of a queue run without any";
        return Err(
            Problem::new(Code::Forbidden, detail).hint("send the statement to /v1/sql, or use a token without bounds")
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use raftduck_cluster::testkit::{column, table};
    use raftduck_model::ColumnType;
    use raftduck_request::caller::{Caller, Role};
    use serde_json::value::RawValue;

    use super::*;

    fn added(payload: &str) -> Result<(), Code> {
        let bearer = Bearer::new(Caller::Anonymous, Role::Write);
        let job = NewJob::new(RawValue::from_string(payload.to_owned()).unwrap());
        check(&bearer, STATEMENTS, &job).map_err(|problem| problem.code())
    }

    #[test]
    fn a_query_without_a_file_is_refused_before_its_time_has_come() {
        assert_eq!(added(r#"{"sql": "SELECT 1"}"#), Err(Code::BadRequest));
        assert_eq!(added(r#"{"sql": "SELECT 1", "export": "a.csv"}"#), Ok(()));
        assert_eq!(added(r#"{"sql": "DELETE FROM t"}"#), Ok(()));
    }

    #[test]
    fn an_export_to_an_invalid_file_name_is_refused_as_well() {
        let exported = |name: &str| added(&format!(r#"{{"sql": "SELECT 1", "export": "{name}"}}"#));
        assert_eq!(exported("flights/{until}.parquet"), Ok(()));
        for name in ["", "/backups/r.parquet", "../r.parquet", "readings/{until}.csv.gz", "{until}", "r"] {
            assert_eq!(exported(name), Err(Code::BadRequest), "{name}");
        }
    }

    #[test]
    fn a_job_that_changes_tables_is_refused_whatever_the_role_of_its_token() {
        for sql in ["DROP TABLE t", "CREATE TABLE u AS FROM t"] {
            let payload = RawValue::from_string(format!(r#"{{"sql": "{sql}"}}"#)).unwrap();
            let refused = Payload::parse(&payload).unwrap_err();
            assert_eq!(refused.code(), Code::Forbidden);
            assert!(refused.body().detail.contains("whatever the role"), "{refused:?}");
        }
    }

    /// No store can run a query here, which is no reason to refuse one.
    #[tokio::test]
    async fn a_schedule_is_refused_if_its_statement_can_never_run() {
        let gateway = Gateway::without_tokens(
            raftduck_cluster::catalog::testkit::behind(table(vec![column("k", ColumnType::BigInt)])).await.into(),
        );
        for (sql, expected) in [
            ("INSERT INTO t SELECT k FROM t WHERE now() > CAST($until AS TIMESTAMP)", None),
            ("INSERT INTO t SELECT nobody FROM t", Some(Code::BadStatement)),
            ("INSERT INTO t SELECT k FROM nowhere", Some(Code::NoSuchTable)),
            ("SELECT nobody FROM t", Some(Code::BadStatement)),
            ("SUMMARIZE t", None),
            ("DELETE FROM t WHERE now() > CAST($since AS TIMESTAMP)", None),
            ("DELETE FROM t WHERE now() > CAST($sinse AS TIMESTAMP)", Some(Code::BadRequest)),
            ("DELETE FROM t WHERE k = ?", Some(Code::BadRequest)),
        ] {
            let payload = serde_json::json!({"sql": sql, "export": "a.csv"}).to_string();
            let job = NewJob::new(RawValue::from_string(payload).unwrap());
            let refused = check_schedule(&gateway, &gateway.auth.bearer(None).unwrap(), STATEMENTS, &job).await.err();
            assert_eq!(refused.map(|problem| problem.code()), expected, "{sql}");
        }
    }
}
