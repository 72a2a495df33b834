//! The bodies of requests about the jobs of a queue.
//!
//! Payloads and results are JSON, and are passed on exactly as they were written.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

/// One job to add; `POST /v1/queues/{queue}/jobs` takes one, or an array of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewJob {
    /// The data for the client that runs the job.
    #[serde(default)]
    #[schemars(with = "Value")]
    pub payload: Box<RawValue>,
    /// Ready jobs with a higher priority run first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub priority: i32,
    /// The job runs at this time at the earliest, such as `2026-01-31T09:00:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_at: Option<String>,
    /// The job runs after this many milliseconds at the earliest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// The job is not added while another job has the same unique key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unique: Option<Unique>,
    /// The maximum number of attempts, after which the job is dead. The default is 20.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// Milliseconds to wait after the first failure. The wait doubles with each further failure, up to an hour. The
    /// default is one second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backoff_ms: Option<u64>,
    /// The maximum duration of one attempt in milliseconds, however often its lease is extended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The ids of jobs in the same queue that have to be done before this one runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
}

impl NewJob {
    /// A job with this payload, and defaults for everything else.
    pub fn new(payload: Box<RawValue>) -> Self {
        Self { payload, ..Self::default() }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A key that only one job of a queue can have at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Unique {
    /// The key.
    pub key: String,
    /// How many milliseconds the key stays taken at least, from when the job is added. It stays taken until the job is
    /// finished in any case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period_ms: Option<u64>,
}

/// The response to a request that adds jobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddedJobs {
    /// One element per job of the request, in order.
    pub jobs: Vec<AddedJob>,
}

/// A job that was added, or that existed already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddedJob {
    /// The job's id.
    pub id: String,
    /// Whether nothing was added, because the job with this id has the same unique key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub duplicate: bool,
}

/// The body of `POST /v1/queues/{queue}/lease`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LeaseRequest {
    /// The maximum number of jobs to lease, up to 1000.
    pub max: u32,
    /// Milliseconds to wait for the first job, up to a minute.
    pub wait_ms: u32,
    /// The duration of the leases in milliseconds. Until a lease ends, no other client gets its job.
    pub lease_ms: u64,
    /// The client's name, such as its host and process, of up to 100 bytes. It is shown with the jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
}

impl Default for LeaseRequest {
    fn default() -> Self {
        Self { max: 1, wait_ms: 0, lease_ms: 30_000, holder: None }
    }
}

/// A list of jobs.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobsAnswer {
    /// The jobs.
    pub jobs: Vec<JobInfo>,
}

/// The state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// The job can be leased.
    Ready,
    /// The job's time has not come yet.
    Waiting,
    /// The job waits for other jobs to be done.
    Blocked,
    /// A client has leased the job.
    Running,
    /// The job was completed.
    Done,
    /// The job has failed as often as it may.
    Dead,
    /// The job was cancelled.
    Cancelled,
}

impl JobState {
    /// All states.
    pub const ALL: [Self; 7] =
        [Self::Ready, Self::Waiting, Self::Blocked, Self::Running, Self::Done, Self::Dead, Self::Cancelled];

    /// The name of the state in JSON and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Waiting => "waiting",
            Self::Blocked => "blocked",
            Self::Running => "running",
            Self::Done => "done",
            Self::Dead => "dead",
            Self::Cancelled => "cancelled",
        }
    }
}

/// Reads a JSON `null` as a value, and not as an absent field: `null` is the payload of a job without one.
fn given<'a, D: Deserializer<'a>>(value: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(value).map(Some)
}

/// A job.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobInfo {
    /// The job's id.
    pub id: String,
    /// The job's state.
    pub state: JobState,
    /// The job's payload. Lists leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schemars(with = "Option<Value>")]
    pub payload: Option<Box<RawValue>>,
    /// The result that completed the job. Lists leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Value>")]
    pub result: Option<Box<RawValue>>,
    /// Whether the result was dropped, because there was no room for it when the job was completed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub result_dropped: bool,
    /// The number of the lease, which its holder needs to complete, extend or fail the job. A later lease of the same
    /// job has a higher number, so that a system to which the job writes can refuse the holder of an earlier lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    /// Milliseconds until the lease ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// Who leased the job last, if the client gave a name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// For a statement: the name of the token that added the job or its schedule, with whose rights it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The maximum duration of one attempt in milliseconds. No lease is extended beyond it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The job's priority.
    pub priority: i32,
    /// The number of attempts so far.
    pub attempt: u32,
    /// The maximum number of attempts.
    pub attempts: u32,
    /// When it was added.
    pub added_at: String,
    /// When the job will run, if that is in the future.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_at: Option<String>,
    /// When the latest attempt started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// When the job was finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<String>,
    /// The period that the job covers, if a schedule added it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period: Option<Period>,
    /// The job's unique key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unique: Option<String>,
    /// The ids of jobs that have to be done before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// The latest failures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<JobFailure>,
}

/// The period that a schedule's job covers. The periods of a schedule follow each other without gaps, even if it missed
/// times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Period {
    /// The schedule's previous time for which a job was added, or the time at which the schedule was created.
    pub since: String,
    /// The time for which this job was added.
    pub until: String,
}

/// One attempt that failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobFailure {
    /// The number of the attempt.
    pub attempt: u32,
    /// When it failed.
    pub at: String,
    /// The reason.
    pub error: String,
}

/// The body of `POST /v1/queues/{queue}/jobs/{job}/extend`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExtendRequest {
    /// The number of the job's lease.
    pub lease: u64,
    /// The new duration of the lease in milliseconds, from now.
    pub lease_ms: u64,
}

/// The body of `POST /v1/queues/{queue}/jobs/{job}/complete`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CompleteRequest {
    /// The number of the job's lease.
    pub lease: u64,
    /// The job's result, which is kept with the job for a while.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Value>")]
    pub result: Option<Box<RawValue>>,
}

/// The body of `POST /v1/queues/{queue}/jobs/{job}/fail`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FailRequest {
    /// The number of the job's lease.
    pub lease: u64,
    /// The reason of the failure.
    #[serde(default)]
    pub error: String,
    /// Whether the job is dead now, without further attempts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dead: bool,
    /// Milliseconds until the next attempt, instead of the job's own backoff.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
}

/// The body of `POST /v1/queues/{queue}/jobs/{job}/snooze`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SnoozeRequest {
    /// The number of the job's lease.
    pub lease: u64,
    /// Milliseconds until the job runs again. This attempt does not count.
    pub delay_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_null_payload_is_kept() {
        let job = r#"{"id":"1","state":"ready","payload":null,"priority":0,"attempt":0,"attempts":20,"added_at":""}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<JobInfo>(job).unwrap()).unwrap(), job);
    }
}
