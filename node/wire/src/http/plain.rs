//! The bodies of the plain endpoints: numbers in and aggregates out, without tables or SQL.
//!
//! Unlike elsewhere, unknown fields are ignored: some clients of these endpoints were written for other servers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Problem;

/// Paths of the plain endpoints. `GET` of [`METRICS`](path::METRICS) returns Prometheus metrics.
pub mod path {
    /// Inserts one value.
    pub const INSERT: &str = "/insert";
    /// The average of all inserted values.
    pub const ANALYTICS: &str = "/analytics";
    /// Aggregates over the partitions that one worker leads.
    pub const COMPUTE: &str = "/compute";
    /// Inserts one value of a metric.
    pub const METRICS: &str = super::super::path::METRICS;
    /// Inserts several values.
    pub const BATCH: &str = "/metrics/batch";
    /// The newest values of a metric.
    pub const METRIC: &str = "/metrics/{name}";
    /// One summary of all values of a metric.
    pub const SUMMARY: &str = "/metrics/{name}/aggregate";
    /// Aggregates grouped by time window and tag.
    pub const AGGREGATE: &str = "/aggregate";
    /// Runs one operation on a key.
    pub const COMMAND: &str = "/command";
    /// The Raft state of a node.
    pub const STATUS: &str = "/status";
    /// The same as [`STATUS`].
    pub const RAFT_STATUS: &str = "/raft/status";
    /// All paths.
    pub const ALL: [&str; 11] =
        [INSERT, ANALYTICS, COMPUTE, METRICS, BATCH, METRIC, SUMMARY, AGGREGATE, COMMAND, STATUS, RAFT_STATUS];
}

/// An error response of any plain endpoint: a problem that is also a valid response to `POST /command`. Clients that
/// were written for other servers read `success` first, whatever the status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Failure {
    /// The response to `POST /command`, with the reason of the failure.
    #[serde(flatten)]
    pub answer: KeyResult,
    /// The same failure as a problem, for clients that understand it.
    #[serde(flatten)]
    pub problem: Problem,
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self { answer: KeyResult { success: false, result: None, error: Some(problem.to_string()) }, problem }
    }
}

/// The body of `POST /command`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyCommand {
    /// The operation.
    #[serde(rename = "type")]
    pub kind: KeyCommandKind,
    /// The key.
    pub key: String,
    /// The value, for `SET`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

/// An operation on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum KeyCommandKind {
    /// Sets the value.
    Set,
    /// Reads the value.
    Get,
    /// Deletes the value.
    Delete,
}

/// The response to `GET /status`. A worker describes its replica of the meta group. A gateway describes that group's
/// leader, as of the last change of the cluster's state or of a leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    /// The worker's address, or the gateway's name.
    pub node_id: String,
    /// `leader`, `follower`, `candidate`, `learner`, or `none` if the node has no replica.
    pub state: String,
    /// The current term.
    pub current_term: u64,
    /// The leader's address. Null if unknown.
    pub leader_id: Option<String>,
    /// The index of the last entry that the replica knows to be committed.
    pub commit_index: u64,
    /// The index of the last applied entry.
    pub last_applied: u64,
    /// The number of entries since the beginning, including those that were purged from the log.
    pub log_length: u64,
    /// The addresses of the other workers.
    pub peers: Vec<String>,
}

/// The response to `POST /command`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyResult {
    /// Whether the operation succeeded.
    pub success: bool,
    /// The key's value. Null if it has none.
    pub result: Option<String>,
    /// Why the operation failed.
    pub error: Option<String>,
}

/// The body of `POST /insert`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Point {
    /// Determines the partition.
    pub partition_key: String,
    /// The value.
    pub value: f64,
    /// The value's time as in RFC 3339. The default is now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<String>,
    /// Any further data about the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Map<String, Value>>,
}

/// The response to `POST /insert`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Inserted {
    /// Whether a quorum has stored the row.
    pub success: bool,
    /// The partition that holds it.
    pub partition: u32,
    /// The address of the worker that leads the partition.
    pub worker: String,
}

/// The response to `GET /analytics`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Analytics {
    /// The average of all inserted values. Null if there are none.
    pub average: Option<f64>,
    /// Whether partitions are missing from the result.
    pub is_partial: bool,
    /// The number of registered stores.
    pub total_nodes: u32,
    /// The number of stores that were reachable.
    pub responding_nodes: u32,
}

/// The response to `POST /compute` without a body.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Computed {
    /// The average of the inserted values in the partitions that this worker leads. Null if there are none.
    pub average: Option<f64>,
    /// The number of these values.
    pub count: u64,
}

/// The body of `POST /compute` for a metric.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Compute {
    /// The metric.
    pub metric: String,
    /// `avg`, `sum`, `min`, `max`, `count`, `median`, `stddev`, or `p` with a percentage, such as `p95`. The default is
    /// `avg` and `count`.
    pub aggregations: Vec<String>,
    /// The time window of the values. The default is all values.
    pub time_window: Option<TimeWindow>,
    /// The tags to group by.
    pub group_by: Vec<String>,
}

/// A range of time. Its bounds are written as in RFC 3339.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TimeWindow {
    /// The start, inclusive. If absent, the range has no start.
    pub from: Option<String>,
    /// The end, exclusive. If absent, the range has no end.
    pub to: Option<String>,
}

/// The body of `POST /metrics`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Sample {
    /// The metric's name.
    #[serde(alias = "key")]
    pub metric_name: String,
    /// The value.
    pub value: f64,
    /// The value's time as in RFC 3339. The default is now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<String>,
    /// Tags of the value, such as `{"host": "a"}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tags: Option<Map<String, Value>>,
}

/// The body of `POST /metrics/batch`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Samples {
    /// The values. If one of them is invalid, none is written.
    pub metrics: Vec<Sample>,
}

/// The response to `POST /metrics` and `POST /metrics/batch`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Recorded {
    /// Whether a quorum has stored all values.
    pub success: bool,
    /// A summary in words.
    pub message: String,
}

/// The response to `GET /metrics/{name}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Newest {
    /// The metric's name.
    pub metric_name: String,
    /// The newest values, ordered by time.
    pub values: Vec<f64>,
    /// The time of the last value.
    pub timestamp: String,
}

/// The response to `GET /metrics/{name}/aggregate`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Summary {
    /// The metric's name.
    pub metric_name: String,
    /// The number of values.
    pub count: u64,
    /// The sum. Null in JSON if it exceeds the range of a double.
    #[schemars(with = "Option<f64>")]
    pub sum: f64,
    /// The mean. Null in JSON if the sum exceeds the range of a double.
    #[schemars(with = "Option<f64>")]
    pub mean: f64,
    /// The smallest value.
    pub min: f64,
    /// The largest value.
    pub max: f64,
    /// The time of the newest value.
    pub timestamp: String,
}

/// The response to `GET /aggregate`, and to `POST /compute` for a metric.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Groups {
    /// The metric's name.
    pub metric: String,
    /// One object per group: its tags, its aggregates, and `window` if the request has windows.
    pub groups: Vec<Map<String, Value>>,
    /// Whether partitions are missing from the result.
    pub is_partial: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_also_a_response_to_a_command() {
        let problem = Problem {
            status: 400,
            code: "bad_body".to_owned(),
            detail: "a SET has a value".to_owned(),
            hint: Some("send one".to_owned()),
            ..Problem::default()
        };
        let body = serde_json::to_value(Failure::from(problem.clone())).unwrap();
        assert_eq!((&body["success"], body.get("result")), (&Value::Bool(false), Some(&Value::Null)));
        assert_eq!(body["error"], "a SET has a value (bad_body, HTTP 400); send one");
        assert_eq!(serde_json::from_value::<Problem>(body).unwrap(), problem);
    }
}
