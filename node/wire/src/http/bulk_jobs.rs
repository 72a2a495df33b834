//! The bodies of requests that change many jobs of a queue at once.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use super::{JobState, Problem};

/// The body of `POST /v1/queues/{queue}/requeue`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RequeueRequest {
    /// The state of the jobs to run again, usually `dead`.
    pub state: JobState,
}

/// The response to `POST /v1/queues/{queue}/requeue`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RequeueAnswer {
    /// The number of jobs that are ready now.
    pub requeued: u64,
    /// Whether there are more such jobs. If so, repeat the request.
    pub more: bool,
}

/// The body of `POST /v1/queues/{queue}/cancel`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelJobsRequest {
    /// The state of the jobs to cancel, such as `ready`.
    pub state: JobState,
}

/// The response to `POST /v1/queues/{queue}/cancel`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CancelJobsAnswer {
    /// The number of jobs that this request has cancelled.
    pub cancelled: u64,
    /// Whether there are more such jobs. If so, repeat the request.
    pub more: bool,
}

/// One job to complete; `POST /v1/queues/{queue}/complete` takes an array of them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JobToComplete {
    /// The job's id.
    pub id: String,
    /// The number of the job's lease.
    pub lease: u64,
    /// The job's result, which is kept with the job for a while.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Value>")]
    pub result: Option<Box<RawValue>>,
}

/// The response to `POST /v1/queues/{queue}/complete`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CompletedJobs {
    /// One element per job of the request, in order.
    pub jobs: Vec<CompletedJob>,
}

/// The outcome for one job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CompletedJob {
    /// The job's id.
    pub id: String,
    /// Why the job was not completed. Absent if it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}
