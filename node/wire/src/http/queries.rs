//! Running queries, and the cost of requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cost of a request, as far as it was known when this was sent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Statistics {
    /// How the request was run: `local` on one store, `ship` on rows from several stores, `process` without tables in a
    /// separate process, `catalog`, `explain`, `insert`, `ddl`, or `rows` for rows in the request's body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// The number of partitions that were read or written.
    pub partitions: u32,
    /// The number of rows read from tables. Absent until the last store has reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows_read: Option<u64>,
    /// The size in memory of the columns that were read, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_read: Option<u64>,
    /// The size of the rows that stores have sent to the gateway, in bytes, as they were sent.
    pub bytes_from_stores: u64,
    /// Milliseconds spent on parsing the statement or the request's rows.
    pub parse_ms: f64,
    /// Milliseconds spent on planning.
    pub plan_ms: f64,
    /// Milliseconds spent waiting in a queue.
    pub queue_ms: f64,
    /// Milliseconds spent on running the statement and sending its result, or on writing its rows.
    pub run_ms: f64,
}

/// One running statement or upload.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QueryInfo {
    /// The `X-Request-Id` of its request.
    pub id: String,
    /// The query's text. A long text is cut off.
    pub sql: String,
    /// When the query arrived, as in RFC 3339.
    pub began: String,
    /// Milliseconds since the query arrived.
    pub elapsed_ms: f64,
    /// `parse`, `plan`, `queue` or `run`.
    pub state: String,
    /// The query's cost so far.
    pub statistics: Statistics,
    /// The number of its session.
    pub pid: Option<i32>,
    /// The gateway that runs it.
    pub gateway: Option<String>,
    /// The name of its user or token.
    pub user_name: Option<String>,
    /// The IP address from which its connection comes.
    pub client_address: Option<String>,
    /// Its session's `application_name`, or else the client's `User-Agent`.
    pub application: Option<String>,
    /// What it waits for: `lock`, `row`, `advisory`, `slot` or `memory`.
    pub wait: Option<String>,
    /// The sessions whose locks it waits for.
    #[serde(default)]
    pub blocked_by: Vec<i32>,
    /// Its memory on all workers and in query processes, in bytes, while some run it.
    pub memory_bytes: Option<u64>,
    /// How far its slowest part on a worker is, from 0 to 1, if that is known.
    pub progress: Option<f64>,
}

/// The response to `GET /v1/queries`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QueriesAnswer {
    /// The gateway that has answered.
    pub gateway: String,
    /// Its queries, or with `all=true` the statements of all gateways. The oldest first.
    pub queries: Vec<QueryInfo>,
    /// Says which gateways are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The response to `DELETE /v1/sessions/{pid}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TerminateAnswer {
    /// The number of the session that was terminated.
    pub pid: i32,
}

/// The response to `DELETE /v1/queries/{id}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CancelAnswer {
    /// The number of queries with this id that were cancelled on this gateway. One that writes by now continues.
    pub cancelled: u32,
    /// The number of other gateways that were told to cancel their queries with this id.
    pub told: u32,
}
