//! A request to run a statement: its options, its context, and the checked request made from them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use raftduck_cluster::audit::UsedObjects;
use raftduck_cluster::catalog::temporary::TemporarySchema;
use raftduck_cluster::control::Control;
use raftduck_cluster::history_holds::HistoryHold;
use raftduck_cluster::transaction::Transaction;
use raftduck_duckdb::{ProcessError, cast_sql, in_time_zone};
use raftduck_formats::{MemoryReserver, ReserveError};
use raftduck_model::catalog::{DatabaseName, Target};
use raftduck_model::hash::BodyHasher;
use raftduck_model::ledger::TxnId;
use raftduck_model::{BodyDigest, ColumnType, Stamp, StoreId, Table, TableId};
use raftduck_promql::Series;
use raftduck_request::answer::{ResultError, TimeLimit};
use raftduck_request::caller::{Bearer, Caller, Reservation, TokenLimits};
use raftduck_request::meter::Meter;
use raftduck_request::notice::Notices;
use raftduck_request::problem::Problem;
use raftduck_request::settings::{Settings, allowed_time};
use raftduck_sql::{Clock, ParsedStatement};
use raftduck_wire::http::{Consistency, Partial, RowsAnswer};
use raftduck_wire::proto::store::PartitionBound;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::files::in_place::StatementFiles;
use crate::parsed::parameters_in;
use crate::prepare::clock;
use crate::{Params, Statement, StatementError};

/// Returns SQL that casts a value to a column's type.
pub type ColumnCast = fn(&str, &ColumnType) -> String;

/// Makes a statement from a text in another dialect, whose meaning depends on the types of columns.
pub trait Translator: Send + Sync {
    /// That of the catalog for which the running statement was made.
    fn catalog_version(&self) -> u64;

    /// The statement for the present catalog, with the same parameters.
    fn translate(&self) -> BoxFuture<'_, Result<Statement, Problem>>;
}

/// How a client wants a statement to be run.
#[derive(Clone, Default)]
pub struct Options {
    /// The client's idempotency key.
    pub key: Option<String>,
    /// With a key, that of the script which has the statement.
    pub script_digest: BodyDigest,
    pub max_rows: Option<u64>,
    /// Zero means no limit. Without one, the session's `statement_timeout` applies.
    pub timeout: Option<Duration>,
    pub consistency: Consistency,
    /// Whether the result may leave out partitions that are unavailable.
    pub allows_partial: bool,
    /// If set, a query reads only the partitions that this store leads.
    pub led_by: Option<StoreId>,
    /// The id by which the statement is listed and cancelled. Without one, it gets a random id.
    pub id: Option<Arc<str>>,
    /// Measures the request from its arrival on.
    pub meter: Meter,
    /// The memory that the request has reserved already. It is kept until the statement ends.
    pub reservation: Option<Arc<Reservation>>,
    /// PostgreSQL's types for columns of a new table's or view's query, by their names in lower case.
    pub column_types: Arc<BTreeMap<String, &'static str>>,
    /// A new view's query before its translation.
    pub original_query: Option<Arc<str>>,
    pub translator: Option<Arc<dyn Translator>>,
}

impl Options {
    /// The timeout of a statement if neither its request nor its session sets one.
    pub const USUAL_TIMEOUT: Duration = Duration::from_secs(60);
}

/// What a statement runs with besides its options: the caller, the idempotency key and the limits.
#[derive(Clone)]
pub struct RequestContext {
    /// The client's `Idempotency-Key`.
    pub key: Option<String>,
    /// An earlier attempt under the key was cut short, or may have been. This holds even if no partition remembers the
    /// attempt any more.
    pub cut_short: bool,
    /// Ends a statement that writes, while it waits or reads. Queries end when they are dropped.
    pub cancelled: CancellationToken,
    pub bearer: Bearer,
    pub database: DatabaseName,
    pub temporary: Arc<TemporarySchema>,
    pub settings: Arc<Settings>,
    /// The transaction whose writes the statement sees, and adds to.
    pub transaction: Option<Arc<Transaction>>,
    /// Keeps the history of the tables that the statement reads.
    pub history: HistoryHold,
    pub notices: Notices,
    pub objects: UsedObjects,
    pub target: Option<Arc<Target>>,
    /// See [`raftduck_model::catalog::SearchPath::for_update`].
    pub for_update: Vec<TableId>,
    /// The rows of [`crate::system_tables::GIVEN_ROWS`].
    pub given_rows: Option<Arc<RecordBatch>>,
    /// By [`raftduck_sql::PromqlCall::table`].
    pub promql_results: Arc<BTreeMap<TableId, Vec<Series>>>,
    /// Measures the request from its arrival on.
    pub meter: Meter,
    pub caller: Caller,
    pub bounds: TokenLimits,
    /// Reserves memory for rows that a statement finds and writes.
    pub room: MemoryReserver,
}

impl RequestContext {
    /// The context of a statement outside of any session, without memory for rows.
    pub fn of(bearer: Bearer, meter: Meter) -> Self {
        Self {
            key: None,
            cut_short: false,
            cancelled: CancellationToken::new(),
            meter,
            caller: bearer.caller,
            bounds: bearer.bounds,
            bearer,
            database: DatabaseName::default(),
            temporary: Arc::default(),
            settings: Arc::default(),
            transaction: None,
            history: HistoryHold::default(),
            notices: Notices::default(),
            objects: UsedObjects::default(),
            target: None,
            for_update: Vec::new(),
            given_rows: None,
            promql_results: Arc::default(),
            room: Arc::new(|_| Err(ReserveError::TooLarge)),
        }
    }
}

/// Which writes of other transactions a statement's queries see.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Snapshot {
    /// Each takes its own, with all that was committed before.
    Newest,
    At(Stamp),
    /// Every row that may exist once the open transactions have ended.
    Speculative,
    /// As if all open transactions had committed.
    Uncommitted,
    /// What another transaction sees.
    Of(TxnId),
}

/// A statement to run: its options and its [`RequestContext`], checked and with defaults filled in.
#[derive(Clone)]
pub struct StatementRequest {
    pub sql: String,
    pub head: Arc<ParsedStatement>,
    /// Identifies the statement's writes: the client's idempotency key, or a random one.
    pub name: String,
    pub params: raftduck_sql::Params,
    /// See [`Options::original_query`].
    pub original_query: Option<Arc<str>>,
    /// See [`Options::column_types`].
    pub column_types: Arc<BTreeMap<String, &'static str>>,
    pub translator: Option<Arc<dyn Translator>>,
    /// The parameters as they were sent.
    pub params_text: String,
    /// The value of `now()`. An UPDATE or DELETE may search for its rows several times, and needs the same time then.
    pub clock: Clock,
    pub consistency: Consistency,
    pub snapshot: Snapshot,
    /// The read indexes that came with the snapshot, if it was taken for this statement.
    pub read_indexes: Arc<[PartitionBound]>,
    /// Whether the answer may leave out partitions that are unavailable.
    pub partial: Partial,
    pub max_rows: Option<u64>,
    pub timeout: Duration,
    /// What has set the timeout.
    pub time_limit: TimeLimit,
    pub deadline: Instant,
    pub call: RequestContext,
    /// If set, the query reads only the partitions that this store leads.
    pub led_by: Option<StoreId>,
    /// Whether its queries are those of an incremental view: see [`crate::prepare::Names::Generated`].
    pub is_generated: bool,
    /// Whether each store runs the whole query on its own partitions, even if that gives another result.
    pub is_per_store: bool,
    /// The version of the map by which its queries name partitions. Whoever plans them sets it.
    pub splits: u32,
    pub files: StatementFiles,
}

impl StatementRequest {
    pub fn new(
        statement: &Statement,
        params: Params,
        options: &Options,
        call: RequestContext,
    ) -> Result<Self, StatementError> {
        let head = statement.head().ok_or_else(|| {
            StatementError::refused(format!("{} is not supported here", statement.tag()), "send it in a script")
        })?;
        let (timeout, time_limit) = timeout_of(options.timeout, &call.settings, call.bounds.time);
        if options.max_rows == Some(0) {
            return Err(StatementError::Request("max_rows must be at least 1; LIMIT 0 gives the columns alone".into()));
        }
        Ok(Self {
            sql: statement.sql().to_owned(),
            head: head.clone(),
            name: call.key.clone().unwrap_or_else(|| Uuid::new_v4().to_string()),
            params: params.values,
            params_text: params.text,
            clock: Clock { offset: call.settings.utc_offset(), ..clock() },
            consistency: options.consistency,
            snapshot: Snapshot::Newest,
            read_indexes: Arc::default(),
            partial: if options.allows_partial { Partial::Allow } else { Partial::Deny },
            max_rows: options.max_rows,
            timeout,
            time_limit,
            deadline: call.meter.arrived() + timeout,
            call,
            led_by: options.led_by,
            column_types: options.column_types.clone(),
            original_query: options.original_query.clone(),
            translator: options.translator.clone(),
            is_generated: false,
            is_per_store: false,
            splits: 0,
            files: StatementFiles::default(),
        })
    }

    /// How the statement's values become those of columns. Only in UTC is text with an offset converted for a
    /// TIMESTAMP: in another zone, the way through TIMESTAMPTZ would change the times that its clocks skip.
    pub fn column_cast(&self) -> ColumnCast {
        if self.clock.offset.is_none() { cast_sql } else { |value, kind| format!("CAST({value} AS {kind})") }
    }

    /// The text by which DuckDB runs a query in the session's time zone.
    pub(crate) fn zoned(&self, sql: &str) -> String {
        in_time_zone(sql, self.call.settings.time_zone())
    }

    pub fn digest(&self) -> BodyDigest {
        let mut digest = BodyHasher::new();
        for part in [&self.sql, &self.params_text] {
            digest.update(&(part.len() as u64).to_le_bytes());
            digest.update(part.as_bytes());
        }
        digest.finish()
    }

    pub fn call(&self) -> &RequestContext {
        &self.call
    }

    /// Does a part of the statement that writes nothing. If the statement is cancelled first, drops `work`.
    pub async fn unless_cancelled<T>(&self, work: impl Future<Output = T>) -> Result<T, StatementError> {
        self.call.cancelled.run_until_cancelled(work).await.ok_or(StatementError::Cancelled)
    }

    /// Drops `work` at the statement's deadline, or when it is cancelled.
    pub async fn in_time<T>(&self, work: impl Future<Output = T>) -> Result<T, StatementError> {
        self.unless_cancelled(timeout_at(self.deadline, work)).await?.map_err(|_| self.timeout_error())
    }

    pub fn timeout_error(&self) -> StatementError {
        StatementError::Timeout { millis: self.timeout.as_millis() as u64, limit: self.time_limit }
    }

    /// Converts the error of an answer that broke off. At the deadline, an answer ends like that of a lost store.
    pub fn answer_error(&self, broken: ResultError) -> StatementError {
        if self.time_left().is_zero() { self.timeout_error() } else { broken.into() }
    }

    /// Converts an error of the query process that ran the statement.
    pub(crate) fn process_error(&self, error: ProcessError) -> StatementError {
        match error {
            ProcessError::Timeout => self.timeout_error(),
            error => self.files.take_failure().unwrap_or_else(|| error.into()),
        }
    }

    /// The request for a query that has only some of the statement's parameters.
    pub fn for_part(&self, sql: &str) -> Self {
        Self { params: self.params.clone().only(&parameters_in(sql)), ..self.clone() }
    }

    pub fn may_go_on(&self) -> bool {
        !self.time_left().is_zero() && !self.call.cancelled.is_cancelled()
    }

    pub fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    pub fn rows_answer(&self, table: &Table, rows: u64, duplicate: bool) -> RowsAnswer {
        let elapsed_ms = self.call.meter.elapsed_ms();
        RowsAnswer {
            table: table.qualified_name().to_string(),
            rows,
            change: None,
            duplicate,
            earlier: None,
            created: false,
            notes: Vec::new(),
            elapsed_ms,
        }
    }

    /// Records in the meter and the metrics how the statement was run, once it has succeeded.
    pub fn record_plan(&self, control: &Control, plan: &'static str) {
        self.call.meter.plan(plan);
        control.metrics.statement(plan, self.call.meter.elapsed());
    }
}

/// The time that a statement gets, and what sets it.
pub fn timeout_of(requested: Option<Duration>, settings: &Settings, quota: Option<Duration>) -> (Duration, TimeLimit) {
    let wanted = match requested {
        Some(timeout) => (allowed_time(timeout), TimeLimit::Request),
        None => (settings.statement_timeout().unwrap_or(Options::USUAL_TIMEOUT), TimeLimit::Setting),
    };
    quota.filter(|most| *most <= wanted.0).map_or(wanted, |most| (most, TimeLimit::Quota))
}

#[cfg(test)]
mod tests {
    use raftduck_model::limits::STATEMENT_TIME;

    use super::*;

    #[test]
    fn a_request_overrides_the_setting_and_a_quota_caps_both() {
        let hours = |hours: u64| Duration::from_secs(hours * 3_600);
        for (request, setting, quota, expected) in [
            (None, None, None, (Options::USUAL_TIMEOUT, TimeLimit::Setting)),
            (None, Some("5h"), Some(6), (hours(5), TimeLimit::Setting)),
            (Some(0), Some("5h"), None, (STATEMENT_TIME, TimeLimit::Request)),
            (Some(9_999), None, None, (STATEMENT_TIME, TimeLimit::Request)),
            (Some(0), None, Some(2), (hours(2), TimeLimit::Quota)),
            (None, Some("0"), Some(2), (hours(2), TimeLimit::Quota)),
        ] {
            let mut settings = Settings::default();
            if let Some(setting) = setting {
                settings.set("statement_timeout", setting).unwrap();
            }
            assert_eq!(timeout_of(request.map(hours), &settings, quota.map(hours)), expected);
        }
    }
}
