//! The bodies of `/v1/queues/{queue}/schedules`, and the payload of jobs that run SQL statements.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::NewJob;

/// The queue of SQL statements, which gateways run themselves.
pub const STATEMENTS: &str = "raftduck.sql";

/// The payload of a job in the queue [`STATEMENTS`].
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StatementJob {
    /// A statement that writes, or a query whose rows are exported. The parameters `$since` and `$until` are the job's
    /// period. `SET` statements may come before it.
    pub sql: String,
    /// The file for the query's rows, below the gateway's folder `--exports`. It ends in `.parquet`, `.csv`, `.ndjson`,
    /// `.json` or `.arrow`. `{until}` in its name is replaced with the end of the job's period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub export: Option<String>,
}

/// Which job a schedule adds, and when; the body of `PUT /v1/queues/{queue}/schedules/{schedule}`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// Minute, hour, day of the month, month and day of the week, such as `0 9 * * MON-FRI`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of `cron`, such as `Europe/Berlin`. The default is UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The interval in milliseconds, instead of `cron`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    /// The job to add each time.
    pub job: NewJob,
}

/// A schedule without its job's payload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleInfo {
    /// The cron expression with its time zone, or the interval, in words.
    pub when: String,
    /// For a statement: the name of the token that wrote the schedule last, with whose rights it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The last time for which a job was added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<String>,
    /// The next time for which a job will be added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}
