//! The bodies of `/v1/queues`: queues with their settings.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{JobState, ScheduleInfo};

/// The settings of a queue; the body of `PUT /v1/queues/{queue}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct QueueSettings {
    /// Whether no jobs are leased.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Whether no jobs are added. Existing jobs still run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// The maximum number of jobs that run at the same time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// The maximum number of jobs that start within a period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<Rate>,
    /// Milliseconds for which done and cancelled jobs are kept. The default is an hour.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
    /// Milliseconds for which dead jobs are kept. The default is seven days, or `keep_ms` if that is longer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_dead_ms: Option<u64>,
}

/// The maximum number of jobs that start in any period of this length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rate {
    /// The number of jobs.
    pub jobs: u32,
    /// The period in milliseconds.
    pub per_ms: u64,
}

/// The response to `GET /v1/queues`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueuesAnswer {
    /// The queues, sorted by name.
    pub queues: Vec<QueueInfo>,
}

/// A queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueueInfo {
    /// The queue's name.
    pub queue: String,
    /// The number of jobs in each state. States without jobs are left out.
    pub jobs: BTreeMap<JobState, u64>,
    /// An upper bound for how long the oldest ready job has been ready, in milliseconds. Jobs with a higher priority
    /// may overtake it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_ready_ms: Option<u64>,
    /// What has happened since the current leader of the queue's partition was elected.
    #[serde(default)]
    pub totals: JobTotals,
    /// The queue's settings.
    pub settings: QueueSettings,
    /// The schedules that add jobs to the queue, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub schedules: BTreeMap<String, ScheduleInfo>,
}

/// Counters of a queue's jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobTotals {
    /// Jobs that were added.
    pub added: u64,
    /// Jobs that were completed.
    pub completed: u64,
    /// Attempts that failed, or whose lease expired.
    pub failed: u64,
}
