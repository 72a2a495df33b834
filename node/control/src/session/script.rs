//! Scripts: several statements in one request.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use futures::future::BoxFuture;
use raftduck_model::hash::body_digest;
use raftduck_model::limits::STATEMENT_BYTES;
use raftduck_query::{Options, Params, Statement, StatementError, StatementKind, StatementOutcome};
use raftduck_request::caller::Bearer;
use raftduck_request::problem::{Code, Problem};
use raftduck_sql::session::{self, SessionStatement};
use raftduck_sql::token::scan;
use raftduck_sql::{BindError, HeadError};
use sha2::{Digest, Sha256};

use super::{Refused, Session};
use crate::statement::{self, Description};

const MAX_STATEMENTS: usize = 10_000;
/// The tags of the statements after which every name means what it did before.
const KEEP_NAMES: [&str; 9] =
    ["SELECT", "SHOW", "INSERT", "UPDATE", "DELETE", "MERGE", "TRUNCATE TABLE", "BEGIN", "COMMIT"];

/// The statements of a script, each with its offset in bytes.
pub fn split_script(sql: &str) -> Result<Vec<(usize, &str)>, Problem> {
    let statements: Vec<_> = session::split_script(sql).take(MAX_STATEMENTS + 1).collect();
    if statements.len() > MAX_STATEMENTS {
        return Err(Problem::new(Code::TooLarge, format!("a script has at most {MAX_STATEMENTS} statements")));
    }
    Ok(statements)
}

impl Session {
    /// Runs a statement or script that is all that the session does, and returns the outcome of its last statement.
    /// It stops at the first error. Parameters, timeout and idempotency key are those of the whole script.
    pub fn run_script<'a>(
        &'a self,
        sql: &'a str,
        params: Params,
        options: Options,
    ) -> BoxFuture<'a, Result<StatementOutcome, Problem>> {
        Box::pin(async move {
            let failures = self.logged_failures();
            let outcome = self.run_statements(sql, params, options).await;
            if let Err(problem) = &outcome
                && self.logged_failures() == failures
            {
                self.log_refusal(Refused::Sql(sql), problem);
            }
            outcome
        })
    }

    async fn run_statements(&self, sql: &str, params: Params, options: Options) -> Result<StatementOutcome, Problem> {
        if sql.len() > STATEMENT_BYTES {
            return Err(StatementError::from(HeadError::TooLong(sql.len())).into());
        }
        let texts = if sql.contains(';') { split_script(sql)? } else { Vec::new() };
        if texts.len() < 2 {
            let statement = Statement::parse(sql)?;
            if matches!(&statement.kind, StatementKind::Session(it) if !it.outlasts_session())
                && !statement.returns_rows()
            {
                let detail = format!(
                    "{} alone is not supported: settings and transactions end with their request",
                    statement.tag()
                );
                return Err(Problem::new(Code::NotSupported, detail)
                    .hint("send it in one script with the statements that it is for"));
            }
            return self.execute(&statement, params, options).await;
        }
        let script = self.parse_script(&texts)?;
        check_parameters(sql, &script, &params)?;
        // Hashed, so that the keys of the statements have room for their numbers.
        let key = options.key.as_ref().map(|key| format!("script-{:x}", Sha256::digest(key)));
        let script_digest =
            key.as_ref().map(|_| body_digest(format!("{}\0{sql}", params.text).as_bytes())).unwrap_or_default();
        for (number, (statement, (offset, _))) in (1..).zip(script.iter().zip(&texts)) {
            let params = Params { values: params.values.only(&statement.parameters()), text: params.text.clone() };
            let options =
                Options { key: key.as_ref().map(|key| format!("{key}-{number}")), script_digest, ..options.clone() };
            let done = match self.execute(statement, params, options).await {
                Ok(outcome) if number == script.len() => return Ok(outcome),
                // Any of its rows may fail.
                Ok(StatementOutcome::Answer(answer)) => answer.batches().try_for_each(|_| async { Ok(()) }).await,
                outcome => outcome.map(drop),
            };
            done.map_err(|problem| {
                self.stopped(located(problem, number, *offset), &script[..number - 1], key.is_some())
            })?;
        }
        Err(StatementError::from(HeadError::Empty).into())
    }

    /// Describes the last statement of a script, without running any. `None` if that fails, perhaps because it needs
    /// what the others do. The schema is left out if they could change it.
    pub fn describe_script<'a>(&'a self, script: &'a [Statement]) -> BoxFuture<'a, Option<Description>> {
        Box::pin(async move {
            let (last, before) = script.split_last()?;
            let gateway = self.gateway();
            let trial = gateway.session(Bearer::clone(&self.0.bearer), self.0.protocol, self.0.database).ok()?;
            *trial.0.temporary.lock() = self.0.temporary.lock().clone();
            trial.apply_settings(&self.0.state.lock().settings().changed()).ok()?;
            let mut is_certain = true;
            for statement in before {
                match &statement.kind {
                    StatementKind::Session(SessionStatement::Set { name, value, is_local: false }) => {
                        trial.0.state.lock().set(name, value.as_deref(), false).ok()?;
                    }
                    _ => is_certain &= KEEP_NAMES.contains(&statement.tag()),
                }
            }
            if last.head().is_none() {
                return trial.describe(last, &[]).await.ok();
            }
            let asked = trial.request(last, Params::default(), &Options::default()).ok()?;
            let found = statement::describe(&gateway.control, &gateway.statements, &asked, last, &[]).await.ok()?;
            Some(Description { schema: found.schema.filter(|_| is_certain), parameters: found.parameters })
        })
    }

    /// Refuses what can be refused before anything has run.
    fn parse_script(&self, texts: &[(usize, &str)]) -> Result<Vec<Statement>, Problem> {
        let parse = |(number, (offset, text)): (usize, &(usize, &str))| {
            let statement = Statement::parse(text).and_then(|parsed| self.require_to_run(&parsed).map(|()| parsed));
            statement.map_err(|problem| located(problem, number, *offset))
        };
        let script: Vec<_> = (1..).zip(texts).map(parse).collect::<Result<_, _>>()?;
        if open_transaction(&script).is_some() {
            return Err(Problem::new(Code::BadStatement, "the script has a BEGIN without COMMIT or ROLLBACK")
                .hint("a transaction ends within its request"));
        }
        Ok(script)
    }

    /// Adds to an error what the statements before it leave behind.
    fn stopped(&self, problem: Problem, before: &[Statement], has_key: bool) -> Problem {
        let ended = open_transaction(before).unwrap_or(before.len());
        let has_written = before.iter().take(ended).any(|statement| !statement.is_read_only());
        let earlier = has_written.then(|| format!("what the script did before statement {}", ended + 1));
        let stays: Vec<_> = earlier.into_iter().chain(self.abandon()).collect();
        if stays.is_empty() {
            return problem;
        }
        let detail = format!("{problem}. This stays: {}", stays.join("; "));
        // Such errors promise that the request did nothing, and clients send it again.
        let invites_retry = problem.retry_delay().is_some() || problem.code() == Code::TableDropped;
        if invites_retry && !has_key { Problem::new(Code::PartlyWritten, detail) } else { problem.detail(detail) }
    }
}

/// Whether these statements have a BEGIN without its end.
pub fn leaves_transaction_open(script: &[Statement]) -> bool {
    open_transaction(script).is_some()
}

/// Whether it is COMMIT AND CHAIN or ROLLBACK AND CHAIN, after which the open transaction is another one.
pub fn is_chain(statement: &Statement) -> bool {
    matches!(statement.kind, StatementKind::Session(SessionStatement::Chain(_)))
}

/// The index of a BEGIN or AND CHAIN whose transaction is open after these statements.
fn open_transaction(script: &[Statement]) -> Option<usize> {
    script.iter().enumerate().fold(None, |open, (index, statement)| match statement.kind {
        StatementKind::Session(SessionStatement::Chain(_)) => open.and(Some(index)),
        StatementKind::Session(SessionStatement::Begin(_)) => open.or(Some(index)),
        StatementKind::Session(SessionStatement::Commit | SessionStatement::Rollback) => None,
        _ => open,
    })
}

fn check_parameters(sql: &str, script: &[Statement], params: &Params) -> Result<(), StatementError> {
    if script.iter().filter(|statement| !statement.parameters().is_empty()).count() > 1
        && scan(sql).any(|token| token.text == "?")
    {
        return Err(StatementError::Request(
            "the statements of a script share their parameters: write $1 or $name, not ?".to_owned(),
        ));
    }
    let used: BTreeSet<_> = script.iter().flat_map(Statement::parameters).collect();
    let given: BTreeSet<_> = params.values.names().cloned().collect();
    match used.symmetric_difference(&given).next().cloned() {
        Some(name) if used.contains(&name) => Err(BindError::Missing(name).into()),
        Some(name) => Err(BindError::Unused(name).into()),
        None => Ok(()),
    }
}

/// Makes an error of a statement one of its script.
fn located(problem: Problem, number: usize, start: usize) -> Problem {
    let (offset, detail) = (problem.body().offset.unwrap_or(0) as usize, format!("statement {number}: {problem}"));
    problem.detail(detail).offset(Some(start + offset))
}
