//! Calls to a queue and their replies, which gateways and the partition's leader exchange as JSON.

use raftduck_wire::http::{
    AddedJob, CancelJobsAnswer, CompleteRequest, ExtendRequest, FailRequest, JobInfo, JobState, LeaseRequest, NewJob,
    QueueInfo, QueueSettings, RequeueAnswer, Schedule, SnoozeRequest,
};
use serde::{Deserialize, Serialize};

use crate::record::Record;
use crate::{Author, JobId};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    pub queue: String,
    pub call: Call,
    /// Is stored with the jobs or the schedule that the call adds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<Box<Author>>,
}

impl Request {
    pub fn new(queue: String, call: Call) -> Self {
        Self { queue, call, author: None }
    }
}

/// The calls that a queue supports.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// Adds jobs, once for each request.
    Add {
        /// The id of the request, which is also the id of its first job.
        request: JobId,
        /// The digest of the request's body, if the client sent an idempotency key. The key is remembered as long as
        /// those of rows.
        body: Option<u64>,
        jobs: Vec<NewJob>,
    },
    Lease(LeaseRequest),
    Extend(JobId, ExtendRequest),
    Complete(JobId, CompleteRequest),
    /// Completes a job with this lease, but without its result, for which there is no room. Only the leader's store
    /// makes this call.
    #[serde(skip)]
    CompleteInShort(JobId, u64),
    Fail(JobId, FailRequest),
    Snooze(JobId, SnoozeRequest),
    Cancel(JobId),
    /// Has a job run now, in whatever state it is.
    Requeue(JobId),
    /// Requeues the jobs in this state, as many as one call can.
    RequeueAll(JobState),
    /// Cancels the jobs in this state, as many as one call can.
    CancelAll(JobState),
    /// Deletes a job that is not running.
    Delete(JobId),
    Job(JobId),
    /// Lists the jobs in a state: finished ones from newest to oldest, others in the order in which they run.
    Jobs {
        state: JobState,
        /// Only jobs after this one.
        after: Option<JobId>,
        limit: u32,
    },
    /// Returns the state of the queue.
    Look,
    /// Lists the partition's queues. The request then names no queue.
    Queues,
    Set(QueueSettings),
    /// Creates or changes a schedule.
    Schedule(String, Box<Schedule>),
    Unschedule(String),
    /// Adds records from the backup of a partition that had this log time.
    Restore {
        log_time: u64,
        records: Vec<(Record, String)>,
    },
}

impl Call {
    /// Whether the call changes nothing.
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Look | Self::Queues | Self::Job(_) | Self::Jobs { .. })
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// The jobs were added, now or by an earlier attempt.
    Added(Vec<AddedJob>),
    Jobs(Vec<JobInfo>),
    Queues(Vec<QueueInfo>),
    Requeued(RequeueAnswer),
    Cancelled(CancelJobsAnswer),
    Done,
    Refused(QueueRefusal),
}

/// Why a call changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum QueueRefusal {
    #[error("{0}")]
    Bad(String),
    /// The job does not exist, or was forgotten.
    #[error("there is no job {0} in this queue")]
    NoSuchJob(JobId),
    /// The schedule does not exist.
    #[error("the queue has no schedule {0:?}")]
    NoSuchSchedule(String),
    /// The lease no longer holds the job: it expired, or the job was cancelled.
    #[error("lease {lease} of job {job} is over")]
    LeaseOver { job: JobId, lease: u64 },
    /// The queue is being drained and accepts no jobs.
    #[error("the queue is being drained: it takes no jobs")]
    Draining,
    #[error("the idempotency key was used for other jobs")]
    KeyReused,
}

/// Checks the name of a queue or a schedule.
pub fn check_name(name: &str) -> Result<(), String> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=100).contains(&name.len()) && name.bytes().all(fits) {
        Ok(())
    } else {
        let shown: String = name.chars().take(100).collect();
        Err(format!("{shown:?}: a name has 1 to 100 letters, digits, dots, dashes and underscores"))
    }
}
