//! The HTTP API: paths, headers, media types, and the bodies of requests and responses.
//!
//! The gateway serves this API, and [`crate::client`] calls it. An unknown field in a request is an error, so that a
//! misspelt option is not silently ignored. Unknown fields in a response are ignored, so that an older client can read
//! the responses of a newer server.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

mod admin;
mod backups;
mod bulk_jobs;
mod changes;
mod cluster;
mod jobs;
mod keys;
mod login;
pub mod plain;
mod problem;
mod queries;
mod queues;
mod schedules;
mod transactions;

pub use admin::{
    BootstrapRequest, EntryReport, FinaliseRequest, Identity, PassOverRequest, ResizeRequest, Safety, Space,
};
pub use backups::{
    BackupInfo, BackupsAnswer, OperationInfo, OperationKind, OperationRequest, OperationState, OperationsAnswer,
    RestorePoint, UnusableBackup,
};
pub use bulk_jobs::{
    CancelJobsAnswer, CancelJobsRequest, CompletedJob, CompletedJobs, JobToComplete, RequeueAnswer, RequeueRequest,
};
pub use changes::{ChangesRequest, FeedMessage};
pub use cluster::{
    ArchiveStatus, ChangeStatus, ClusterAnswer, HealthAnswer, PartitionStatus, ReplicaStatus, StoreFigures,
    StoreStatus, StoresAnswer,
};
pub use jobs::{
    AddedJob, AddedJobs, CompleteRequest, ExtendRequest, FailRequest, JobFailure, JobInfo, JobState, JobsAnswer,
    LeaseRequest, NewJob, Period, SnoozeRequest, Unique,
};
pub use keys::{
    KeyAnswer, KeyChange, KeyChanges, KeyCondition, KeyInfo, KeyWatchRequest, KeysAnswer, TransactionAnswer,
    TransactionRequest,
};
pub use login::{DeviceCode, IssuerAnswer, LoginAnswer, LoginRequest, PASSWORD_TOKEN, UserAnswer};
pub use problem::{Problem, WriteOutcome, WriteState};
pub use queries::{CancelAnswer, QueriesAnswer, QueryInfo, Statistics, TerminateAnswer};
pub use queues::{JobTotals, QueueInfo, QueueSettings, QueuesAnswer, Rate};
pub use schedules::{STATEMENTS, Schedule, ScheduleInfo, StatementJob};
pub use transactions::{BeginRequest, OpenedTransaction};

/// The default token of `raftduck dev` and `raftduck demo`. It is public.
pub const LOCAL_TOKEN: &str = "local-dev-token-123";

/// Paths, as the gateway's router and the client both use them. `{table}` stands for a table's name.
pub mod path {
    /// The web console.
    pub const CONSOLE: &str = "/";
    /// One SQL statement.
    pub const SQL: &str = "/v1/sql";
    /// Prepared statements.
    pub const STATEMENTS: &str = "/v1/statements";
    /// All tables.
    pub const TABLES: &str = "/v1/tables";
    pub const SCHEMA: &str = "/v1/schema";
    /// One table.
    pub const TABLE: &str = "/v1/tables/{table}";
    /// Rows for one table.
    pub const ROWS: &str = "/v1/tables/{table}/rows";
    /// The changes of one table.
    pub const CHANGES: &str = "/v1/tables/{table}/changes";
    /// The columns that would be inferred from a body's rows.
    pub const INFER: &str = "/v1/infer";
    /// Stores, the partition map and leaders.
    pub const CLUSTER: &str = "/v1/cluster";
    /// `GET`: who the client is.
    pub const USER: &str = "/v1/user";
    /// `GET`: the OIDC issuer. `POST`: one step of a sign-in.
    pub const LOGIN: &str = "/v1/login";
    /// Disk usage and load of the stores.
    pub const STORES: &str = "/v1/stores";
    /// Transactions that last for several requests.
    pub const TRANSACTIONS: &str = "/v1/transactions";
    pub const TRANSACTION: &str = "/v1/transactions/{id}";
    pub const COMMIT: &str = "/v1/transactions/{id}/commit";
    /// Running queries.
    pub const QUERIES: &str = "/v1/queries";
    /// One running query.
    pub const QUERY: &str = "/v1/queries/{id}";
    /// One session, of any protocol.
    pub const SESSION: &str = "/v1/sessions/{pid}";
    /// One key's value. A key may contain slashes.
    pub const KEY: &str = "/v1/kv/{*key}";
    /// Keys with their values, and transactions on them.
    pub const KEYS: &str = "/v1/kv";
    /// All queues.
    pub const QUEUES: &str = "/v1/queues";
    /// One queue.
    pub const QUEUE: &str = "/v1/queues/{queue}";
    /// A queue's jobs.
    pub const JOBS: &str = "/v1/queues/{queue}/jobs";
    /// One job.
    pub const JOB: &str = "/v1/queues/{queue}/jobs/{job}";
    /// An action on a job.
    pub const JOB_ACTION: &str = "/v1/queues/{queue}/jobs/{job}/{action}";
    /// Leases jobs to a client that runs them.
    pub const LEASE: &str = "/v1/queues/{queue}/lease";
    /// Completes leased jobs.
    pub const COMPLETE: &str = "/v1/queues/{queue}/complete";
    /// Makes jobs of one state ready again.
    pub const REQUEUE: &str = "/v1/queues/{queue}/requeue";
    /// Cancels jobs of one state.
    pub const CANCEL: &str = "/v1/queues/{queue}/cancel";
    /// Events of a queue's jobs.
    pub const JOB_EVENTS: &str = "/v1/queues/{queue}/events";
    /// A schedule that adds jobs to a queue.
    pub const SCHEDULE: &str = "/v1/queues/{queue}/schedules/{schedule}";
    /// The backups at a location.
    pub const BACKUPS: &str = "/v1/backups";
    /// Backups and restores that run, or have run.
    pub const OPERATIONS: &str = "/v1/operations";
    /// One of them.
    pub const OPERATION: &str = "/v1/operations/{id}";
    /// The OpenAPI description of this API.
    pub const OPENAPI: &str = "/v1/openapi.json";
    /// The cluster's health, for people.
    pub const HEALTH: &str = "/health";
    /// Succeeds if the process answers.
    pub const LIVEZ: &str = "/livez";
    /// Succeeds if the process can serve requests.
    pub const READYZ: &str = "/readyz";
    /// Metrics in Prometheus' text format.
    pub const METRICS: &str = "/metrics";
}

/// Header names that no HTTP standard defines.
pub mod header {
    /// Identifies a write, so that a retry writes nothing twice.
    pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
    /// Identifies one run of a loader that derives its idempotency keys from a file. The response then has
    /// [`super::RowsAnswer::earlier`], and the keys end when their table is emptied.
    pub const LOAD_ID: &str = "x-raftduck-load-id";
    /// Identifies a request: in its response, in the list of queries and in logs.
    pub const REQUEST_ID: &str = "x-request-id";
    /// The number of rows in a response whose body does not contain it. Short responses have it as a header, others as
    /// a trailer.
    pub const ROW_COUNT: &str = "x-raftduck-row-count";
    /// A warning about a result with rows. There may be several.
    pub const WARNING: &str = "x-raftduck-warning";
    /// `true` if `max_rows` truncated a response whose body cannot say so. A header or trailer, as above.
    pub const TRUNCATED: &str = "x-raftduck-truncated";
    /// The request's cost: a [`super::Statistics`] as JSON. A header or trailer, as above.
    pub const STATISTICS: &str = "x-raftduck-statistics";
    /// The partitions that are missing from a response whose body cannot say so.
    pub const MISSING_PARTITIONS: &str = "x-raftduck-missing-partitions";
    /// [`super::KeysAnswer::leader_heard_ms`] for the value of one key.
    pub const LEADER_HEARD_MS: &str = "x-raftduck-leader-heard-ms";
    /// [`super::KeysAnswer::applied`] for the value of one key.
    pub const APPLIED: &str = "x-raftduck-applied";
}

/// Media types of bodies.
pub mod media {
    /// JSON: an array of row objects in requests, an [`super::SqlAnswer`] in responses.
    pub const JSON: &str = "application/json";
    /// One JSON object per line.
    pub const NDJSON: &str = "application/x-ndjson";
    /// CSV as in RFC 4180, with a header row.
    pub const CSV: &str = "text/csv";
    /// An Arrow IPC stream.
    pub const ARROW: &str = "application/vnd.apache.arrow.stream";
    /// A Parquet file.
    pub const PARQUET: &str = "application/vnd.apache.parquet";
    /// An Excel workbook.
    pub const XLSX: &str = "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet";
    /// A problem as in RFC 9457.
    pub const PROBLEM: &str = "application/problem+json";
    /// An SQL statement as plain text.
    pub const TEXT: &str = "text/plain";
    /// A message of `proto/metrics.proto`.
    pub const PROTOBUF: &str = "application/x-protobuf";
}

/// Which replicas may serve a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    /// The result includes every acknowledged write.
    #[default]
    Linearizable,
    /// Any replica may respond, however old its state is.
    Stale,
}

/// What to do if some partitions do not respond in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Partial {
    /// Return the result of the other partitions, and set `is_partial`.
    Allow,
    /// Fail the request.
    Deny,
}

/// How 64-bit integers appear in JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Numbers {
    /// As numbers.
    #[default]
    Number,
    /// As strings, for clients that read numbers as doubles.
    String,
}

/// The body of `POST /v1/sql`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SqlRequest {
    /// One SQL statement. Absent if `statement` is given.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sql: String,
    /// The id of a prepared statement, instead of its text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement: Option<String>,
    /// Values for the parameters `?` or `$1`, `$2`, … in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Parameters")]
    pub params: Vec<Value>,
    /// Which replicas may serve it.
    #[serde(default)]
    pub consistency: Consistency,
    /// What to do if some partitions do not respond in time. The default depends on the response's media type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partial: Option<Partial>,
    /// The maximum number of rows in the response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_rows: Option<u64>,
    /// The statement is cancelled after this many milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// How 64-bit integers appear in JSON.
    #[serde(default)]
    pub numbers: Numbers,
    /// Writes CSV for a spreadsheet: with a byte order mark, and an apostrophe before text that looks like a formula.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spreadsheet: bool,
    /// Refuses everything but a single query, whatever the token may do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}

/// The parameters of a statement, as the gateway accepts them.
#[derive(JsonSchema)]
#[serde(untagged)]
#[allow(dead_code)] // Only its JSON schema is used.
enum Parameters {
    /// For `?` or `$1`, `$2`, … in order.
    InOrder(Vec<Value>),
    /// For `$name`.
    ByName(BTreeMap<String, Value>),
}

impl SqlRequest {
    /// A request for this statement, with defaults for everything else.
    pub fn new(sql: impl Into<String>) -> Self {
        Self { sql: sql.into(), ..Self::default() }
    }
}

/// The response to `POST /v1/statements`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PreparedStatement {
    /// The statement's id, valid on every gateway. The same text always has the same id.
    pub id: String,
}

/// One column of a result or a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ColumnInfo {
    /// The column's name.
    pub name: String,
    /// The column's type, as DuckDB writes it.
    #[serde(rename = "type")]
    pub kind: String,
}

/// The JSON response of `POST /v1/sql`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SqlAnswer {
    /// The columns, in order.
    pub columns: Vec<ColumnInfo>,
    /// The rows, each with one value per column.
    pub rows: Vec<Vec<Value>>,
    /// The number of rows.
    pub row_count: u64,
    /// Whether partitions are missing from the result.
    pub is_partial: bool,
    /// The number of registered stores.
    pub total_nodes: u32,
    /// The number of stores that were reachable when the statement ran.
    pub responding_nodes: u32,
    /// The numbers of the missing partitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_partitions: Vec<u32>,
    /// Whether `max_rows` truncated the result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
    /// Milliseconds from the arrival of the request to the end of the response.
    pub elapsed_ms: f64,
    /// What the statement cost.
    #[serde(default)]
    pub statistics: Statistics,
}

/// The response to a write: `POST /v1/tables/{t}/rows`, or INSERT, UPDATE, DELETE and CREATE TABLE … AS through
/// `POST /v1/sql`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RowsAnswer {
    /// The table's name.
    pub table: String,
    /// The number of rows that the request wrote or changed. A quorum has stored all of them.
    pub rows: u64,
    /// `UPDATE` or `DELETE`, if existing rows were changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<String>,
    /// Whether an earlier request with the same idempotency key wrote some or all of the rows.
    pub duplicate: bool,
    /// What another run has written under the same key. Only for requests with `X-Raftduck-Load-Id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier: Option<EarlierRows>,
    /// Whether this request created the table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub created: bool,
    /// What was skipped or interpreted in the body, for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Milliseconds since the arrival of the request.
    pub elapsed_ms: f64,
}

/// The rows of a request that were not written again, because an earlier run of the same load wrote them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EarlierRows {
    /// Their number.
    pub rows: u64,
    /// How many of them were deleted or changed since.
    pub missing: u64,
}

/// The response to CREATE, DROP and ALTER.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DdlAnswer {
    /// The kind of statement, such as `CREATE TABLE`.
    pub done: String,
    /// The table after the statement. Absent after DROP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<TableInfo>,
    /// The statement's notices and warnings, for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Milliseconds since the arrival of the request.
    pub elapsed_ms: f64,
}

/// A column as its table defines it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TableColumn {
    /// The column's name.
    pub name: String,
    /// The column's type, as DuckDB writes it.
    #[serde(rename = "type")]
    pub kind: String,
    /// False for a NOT NULL column.
    pub nullable: bool,
    /// The SQL expression for rows that do not set the column. Absent if that is NULL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<String>,
    /// The expression of a generated column.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generated: Option<String>,
}

/// One table: an element of `GET /v1/tables`, or `GET /v1/tables/{t}`, which adds the row count and the size.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TableInfo {
    /// The table's name in URLs: `schema.table` outside of the schema `main`.
    pub name: String,
    /// Its name in SQL, with its schema and any quotes. Absent in the schema `main`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sql_name: Option<String>,
    /// The text of `COMMENT ON`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// The table's id, which is never reused.
    pub id: u32,
    /// The schema version, which every schema change raises.
    pub version: u32,
    /// The column whose value determines a row's partition. Absent if the rows of each request stay together, and for
    /// replicated tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition_key: Option<String>,
    /// Whether every store has all rows of the table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replicated: bool,
    /// The number of partitions that hold the table's rows.
    pub partitions: u32,
    /// The statement that creates the table, if it has a primary key, a CHECK or a computed column.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
    /// The table's columns, in order.
    pub columns: Vec<TableColumn>,
    /// The number of rows. Absent if it was not requested, or if a partition did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// The bytes that the table takes on all volumes, including replicas, as of their last checkpoints. An estimate
    /// if the table is large. Absent if not requested, or if a store did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
}

/// The response to `GET /v1/schema`: SQL scripts that create all permanent objects, with their comments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SchemaAnswer {
    /// Schemas, types, sequences and tables.
    pub tables: String,
    /// Views and macros.
    pub views: String,
}

/// The response to `GET /v1/tables`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TablesAnswer {
    /// The tables, sorted by name.
    pub tables: Vec<TableInfo>,
    /// The views, sorted by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub views: Vec<ViewInfo>,
    /// The schemas other than `main`, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schemas: Vec<String>,
}

/// One view in `GET /v1/tables`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ViewInfo {
    /// The view's name: `schema.view` outside of the schema `main`.
    pub name: String,
    /// Its name in SQL, with any schema and quotes.
    pub sql_name: String,
    /// The text of `COMMENT ON`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// No other view ever has this id.
    pub id: u32,
    /// Its columns when it was created.
    pub columns: Vec<TableColumn>,
    /// Its query.
    pub query: String,
}

/// The response to `POST /v1/infer`: the columns of a table that could store all rows of the body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InferAnswer {
    /// The columns, in the order in which the rows name them.
    pub columns: Vec<ColumnInfo>,
    /// The first rows as they would be stored, with each value as text.
    #[serde(default)]
    pub rows: Vec<Vec<Option<String>>>,
    /// The number of rows in the body, if they were counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row_count: Option<u64>,
    /// Why the table would refuse the first rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// What would be skipped or interpreted, for people.
    #[serde(default)]
    pub notes: Vec<String>,
    /// How the body is read, or each file of an archive.
    #[serde(default)]
    pub files: Vec<FileInfo>,
}

/// How a file is read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileInfo {
    /// The file's name within an archive. Otherwise empty.
    pub name: String,
    /// `csv`, `json`, `ndjson`, `arrow`, `parquet` or `xlsx`.
    pub format: String,
    /// The given and the detected options, as names and values of query parameters.
    pub options: Vec<(String, String)>,
    /// The number of lines before the first row of CSV.
    pub header_lines: u64,
    /// The sheets of a workbook.
    pub sheets: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_with_a_misspelt_option_is_refused() {
        let error = serde_json::from_str::<SqlRequest>(r#"{"sql":"SELECT 1","maxrows":3}"#).unwrap_err();
        assert!(error.to_string().contains("maxrows"), "{error}");
    }

    #[test]
    fn a_bare_request_has_the_defaults() {
        let request: SqlRequest = serde_json::from_str(r#"{"sql":"SELECT 1"}"#).unwrap();
        assert_eq!(request, SqlRequest::new("SELECT 1"));
        assert_eq!(request.consistency, Consistency::Linearizable);
    }
}
