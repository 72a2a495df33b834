//! A request to run a statement: its body as it was sent, and the checked request made from it.

use std::sync::Arc;
use std::time::Duration;

use raftduck_engine::ProcessError;
use raftduck_formats::{MemoryReserver, ReserveError};
use raftduck_model::hash::BodyHasher;
use raftduck_model::{BodyDigest, StoreId, Table, limits};
use raftduck_sql::{Clock, Params};
use raftduck_wire::http::{Consistency, Numbers, Partial, RowsAnswer};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::StatementError;
use super::error::internal;
use super::prepare::clock;
use crate::ResultFormat;
use crate::answer::ResultError;
use crate::caller::{Bearer, Caller, TokenLimits};
use crate::control::Control;
use crate::meter::Meter;

/// The timeout of a statement that does not set one.
const USUAL_TIME: Duration = Duration::from_secs(60);

/// The body of `POST /v1/sql`: [`raftduck_wire::http::SqlRequest`], but with the numbers in its parameters as written.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct StatementBody {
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
}

/// What a statement runs with besides its body: the caller, the idempotency key and the limits.
#[derive(Clone)]
pub(crate) struct RequestContext {
    /// The client's `Idempotency-Key`.
    pub key: Option<String>,
    /// An earlier attempt under the key was cut short, or may have been. This holds even if no partition remembers the
    /// attempt any more.
    pub cut_short: bool,
    /// Ends a statement that writes, while it waits or reads. Queries end when they are dropped.
    pub cancelled: CancellationToken,
    /// The format of an answer that has rows.
    pub format: ResultFormat,
    /// Measures the request from its arrival on.
    pub meter: Meter,
    pub caller: Caller,
    pub bounds: TokenLimits,
    /// Reserves memory for rows that a statement finds and writes.
    pub room: MemoryReserver,
}

/// The sender of a request, and the meter that measures it.
#[derive(Clone)]
pub(crate) struct RequestOrigin {
    pub bearer: Bearer,
    pub meter: Meter,
}

impl RequestContext {
    /// The context of a query that this gateway makes itself for a request. It writes nothing.
    pub(crate) fn own(format: ResultFormat, RequestOrigin { bearer, meter }: RequestOrigin) -> Self {
        let room: MemoryReserver = Arc::new(|_| Err(ReserveError::TooLarge));
        let Bearer { caller, bounds, .. } = bearer;
        Self { key: None, cut_short: false, cancelled: CancellationToken::new(), format, meter, caller, bounds, room }
    }
}

/// A statement to run: the body and its [`RequestContext`], checked and with defaults filled in.
#[derive(Clone)]
pub(crate) struct StatementRequest {
    pub(super) sql: String,
    /// Identifies the statement's writes: the client's idempotency key, or a random one.
    pub(super) name: String,
    pub(super) params: Params,
    /// The parameters as they were sent.
    pub(super) params_text: String,
    /// The value of `now()`. An UPDATE or DELETE may search for its rows several times, and needs the same time then.
    pub(super) clock: Clock,
    pub(super) consistency: Consistency,
    /// Whether the answer may leave out partitions that are unavailable.
    pub(super) partial: Partial,
    pub(super) max_rows: Option<u64>,
    pub(super) timeout: Duration,
    pub(super) deadline: Instant,
    pub(super) call: RequestContext,
    /// How 64-bit integers appear in JSON.
    pub numbers: Numbers,
    /// If set, the query reads only the partitions that this store leads.
    pub led_by: Option<StoreId>,
}

impl StatementBody {
    /// A statement that this gateway runs itself. Its parameters are a list, an object or null, as in a request.
    pub(crate) fn own(sql: String, params: &Value) -> Result<Self, StatementError> {
        let params = (!params.is_null()).then(|| to_raw_value(params)).transpose().map_err(internal)?;
        Ok(Self { sql: Some(sql), params, ..Self::default() })
    }

    pub(crate) fn from_json(body: &[u8]) -> Result<Self, StatementError> {
        serde_json::from_slice(body).map_err(|error| {
            StatementError::Request(format!("the body is not a request such as {{\"sql\": \"SELECT 1\"}}: {error}"))
        })
    }

    pub(crate) fn from_text(body: &[u8]) -> Result<Self, StatementError> {
        let sql = std::str::from_utf8(body).map_err(|error| {
            StatementError::Request(format!("the statement is not valid UTF-8 from byte {} on", error.valid_up_to()))
        })?;
        Ok(Self { sql: Some(sql.to_owned()), ..Self::default() })
    }

    /// Adds the text of the prepared statement that the request names.
    pub(crate) fn with_text(self, sql: String) -> Result<Self, StatementError> {
        if self.sql.is_some() {
            return Err(StatementError::Request("a request has one of sql and statement, not both".into()));
        }
        Ok(Self { sql: Some(sql), ..self })
    }

    pub(crate) fn check(self, call: RequestContext) -> Result<StatementRequest, StatementError> {
        let sql = self.sql.ok_or_else(|| StatementError::Request("the body has neither sql nor statement".into()))?;
        let timeout = self.timeout_ms.map_or(USUAL_TIME, Duration::from_millis);
        if timeout.is_zero() || timeout > limits::STATEMENT_TIME {
            let longest = limits::STATEMENT_TIME.as_millis();
            return Err(StatementError::Request(format!("timeout_ms must be between 1 and {longest}")));
        }
        let timeout = call.bounds.time.map_or(timeout, |most| timeout.min(most));
        if self.max_rows == Some(0) {
            return Err(StatementError::Request("max_rows must be at least 1; LIMIT 0 gives the columns alone".into()));
        }
        let params = self.params.as_deref().map(Params::parse).transpose()?.unwrap_or_default();
        // Formats that cannot say in the body that partitions are missing do not leave any out, unless the client asks
        // for it.
        let partial = self.partial.unwrap_or(match call.format {
            ResultFormat::Json => Partial::Allow,
            _ => Partial::Deny,
        });
        Ok(StatementRequest {
            sql,
            name: call.key.clone().unwrap_or_else(|| Uuid::new_v4().to_string()),
            params,
            params_text: self.params.map(|params| params.get().to_owned()).unwrap_or_default(),
            clock: clock(),
            consistency: self.consistency,
            partial,
            max_rows: self.max_rows,
            timeout,
            deadline: call.meter.arrived() + timeout,
            call,
            numbers: self.numbers,
            led_by: None,
        })
    }
}

impl StatementRequest {
    pub(super) fn digest(&self) -> BodyDigest {
        let mut digest = BodyHasher::new();
        for part in [&self.sql, &self.params_text] {
            digest.update(&(part.len() as u64).to_le_bytes());
            digest.update(part.as_bytes());
        }
        digest.finish()
    }

    pub(crate) fn sql(&self) -> &str {
        &self.sql
    }

    pub(crate) fn call(&self) -> &RequestContext {
        &self.call
    }

    /// Does a part of the statement that writes nothing. If the statement is cancelled first, drops `work`.
    pub(super) async fn unless_cancelled<T>(&self, work: impl Future<Output = T>) -> Result<T, StatementError> {
        self.call.cancelled.run_until_cancelled(work).await.ok_or(StatementError::Cancelled)
    }

    pub(super) fn timeout_error(&self) -> StatementError {
        StatementError::Timeout { millis: self.timeout.as_millis() as u64 }
    }

    /// Converts the error of an answer that broke off. At the deadline, an answer ends like that of a lost store.
    pub(crate) fn answer_error(&self, broken: ResultError) -> StatementError {
        if self.time_left().is_zero() { self.timeout_error() } else { broken.into() }
    }

    /// Converts an error of the query process that ran the statement.
    pub(super) fn process_error(&self, error: ProcessError) -> StatementError {
        match error {
            ProcessError::Timeout => self.timeout_error(),
            error => error.into(),
        }
    }

    pub(super) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    pub(super) fn rows_answer(&self, table: &Table, rows: u64, duplicate: bool) -> RowsAnswer {
        let elapsed_ms = self.call.meter.elapsed_ms();
        RowsAnswer {
            table: table.name.clone(),
            rows,
            change: None,
            duplicate,
            created: false,
            notes: Vec::new(),
            elapsed_ms,
        }
    }

    /// Records in the meter and the metrics how the statement was run, once it has succeeded.
    pub(super) fn record_plan(&self, control: &Control, plan: &'static str) {
        self.call.meter.plan(plan);
        control.metrics.statement(plan, self.call.meter.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::statement::testkit::call;

    /// Otherwise a job that one release began would be refused by the next, which has another way to make its request.
    #[test]
    fn a_statement_of_this_gateway_has_the_digest_of_the_same_one_in_json() {
        let digest = |body: StatementBody| body.check(call()).unwrap().digest();
        for params in [json!(null), json!([1.5, "a"]), json!({"since": "2026-01-01"})] {
            let sent = json!({"sql": "DELETE FROM t", "params": params}).to_string();
            let own = StatementBody::own("DELETE FROM t".to_owned(), &params).unwrap();
            assert_eq!(digest(own), digest(StatementBody::from_json(sent.as_bytes()).unwrap()), "{params}");
        }
    }
}
