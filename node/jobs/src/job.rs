//! A job as it is stored, without its payload and its result.

use std::fmt;
use std::str::FromStr;

use raftduck_wire::http::{JobFailure, JobInfo, JobState, Period, Unique};
use serde::{Deserialize, Serialize};

use crate::{Author, Now};

/// A job's id: its request's id plus its position in the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId(pub u128);

impl JobId {
    /// The id of the request's job at this position.
    pub fn at(self, place: usize) -> Self {
        Self(self.0.wrapping_add(place as u128))
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for JobId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let hex = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte));
        let id = hex.then(|| u128::from_str_radix(text, 16).ok()).flatten();
        id.map(Self).ok_or_else(|| format!("{:?} is not a job's id", text.chars().take(40).collect::<String>()))
    }
}

impl Serialize for JobId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'a> Deserialize<'a> for JobId {
    fn deserialize<D: serde::Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// A stored job. Times are in microseconds, by one of the clocks of [`Now`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Job {
    /// Jobs with equal priorities run in the order of their numbers.
    pub number: u64,
    /// The wall clock's time when the job was added.
    pub added: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub priority: i32,
    /// How many attempts have started, and how many may.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub attempt: u32,
    pub attempts: u32,
    pub backoff_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unique: Option<Unique>,
    /// The log time until which the job keeps its unique key, even after it has finished.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unique_until: u64,
    /// The jobs that it still waits for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<JobId>,
    /// The payload's size in bytes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub size: u32,
    /// For the job of a schedule: the last time before it that had a job, and the time that it is for, by the wall
    /// clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period: Option<(u64, u64)>,
    /// The digest of the request's body, if the client sent an idempotency key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<u64>,
    /// The last lease that its holder ended, and how.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returned: Option<(u64, Returned)>,
    /// The wall clock's time when the latest attempt started, and the client that leased the job for it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub started: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<Box<Author>>,
    /// There was no room for the result.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub result_dropped: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<Failure>,
    pub state: State,
    /// When this leader saw the job become ready, by the wall clock. 0 if the job was ready when it was added, or
    /// before this store led.
    #[serde(skip)]
    pub ready: u64,
}

/// How a holder ended its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Returned {
    Completed,
    Failed,
    Snoozed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// The job will run once it is due and everything that it waits for is done.
    Open { due: Option<Due> },
    /// The job is leased. With a new leader, the lease starts again, so that none ends early.
    Running {
        lease: u64,
        lease_ms: u64,
        /// The log time when it was leased.
        began: u64,
        /// The log time when the lease ends, on this leader.
        #[serde(skip)]
        until: u64,
    },
    /// The job has finished, and only a call can change it.
    Over { end: End, log: u64, wall: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Due {
    /// By log time, for durations.
    Log(u64),
    /// By the wall clock, for points in time that a user has named.
    Wall(u64),
}

impl Due {
    /// The microseconds until then.
    pub(crate) fn within(self, now: Now) -> u64 {
        match self {
            Self::Log(at) => at.saturating_sub(now.log),
            Self::Wall(at) => at.saturating_sub(now.wall),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum End {
    Done,
    Dead,
    Cancelled,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub attempt: u32,
    pub wall: u64,
    pub error: String,
}

/// How long finished jobs are kept, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    pub dead: u64,
    /// For completed and cancelled jobs.
    pub others: u64,
}

/// How long finished jobs are kept by default, and at the least. The minimum lets clients that missed an answer repeat
/// their call.
pub(crate) const KEEP_MS: u64 = 60 * 60 * 1_000;
pub(crate) const MIN_KEEP_MS: u64 = 2 * 60 * 1_000;
/// How long finished jobs are kept if memory is low.
pub(crate) const MIN_RETENTION: Retention = Retention { dead: KEEP_MS * 1_000, others: MIN_KEEP_MS * 1_000 };

/// How many failures are remembered, and how much of each text.
const FAILURES: usize = 5;
const FAILURE_CHARS: usize = 1_000;

impl Job {
    /// Forgets the latest attempt, since it does not count.
    pub(crate) fn forget_attempt(&mut self) {
        (self.started, self.holder) = (0, None);
    }

    pub(crate) fn make_ready(&mut self, now: Now) {
        self.state = State::Open { due: None };
        self.ready = now.wall;
    }

    /// The wall clock's time since when the job has been ready, if it is.
    pub(crate) fn ready_since(&self) -> u64 {
        self.added.max(self.ready)
    }

    pub(crate) fn state(&self) -> JobState {
        match self.state {
            State::Open { .. } if !self.after.is_empty() => JobState::Blocked,
            State::Open { due: Some(_) } => JobState::Waiting,
            State::Open { due: None } => JobState::Ready,
            State::Running { .. } => JobState::Running,
            State::Over { end: End::Done, .. } => JobState::Done,
            State::Over { end: End::Dead, .. } => JobState::Dead,
            State::Over { end: End::Cancelled, .. } => JobState::Cancelled,
        }
    }

    /// When something is due for the job.
    pub(crate) fn due(&self, keep: Retention) -> Option<Due> {
        match self.state {
            State::Open { due } => due.filter(|_| self.after.is_empty()),
            State::Running { until, .. } => Some(Due::Log(until)),
            State::Over { end, log, .. } => {
                let keep = if end == End::Dead { keep.dead } else { keep.others };
                Some(Due::Log(log.saturating_add(keep).max(self.unique_until)))
            }
        }
    }

    /// Whether the jobs that wait for this one may continue: true if it is done, false if it never will be. None while
    /// neither is certain.
    pub(crate) fn dependents_continue(&self) -> Option<bool> {
        match self.state {
            State::Over { end: End::Done, .. } => Some(true),
            State::Over { end: End::Cancelled, .. } => Some(false),
            // It may still be done.
            State::Over { end: End::Dead, .. } | State::Open { .. } | State::Running { .. } => None,
        }
    }

    /// Cancels a dead job, so that it cannot run again.
    pub(crate) fn end_for_good(&mut self) {
        if let State::Over { end: end @ End::Dead, .. } = &mut self.state {
            *end = End::Cancelled;
        }
    }

    pub(crate) fn encoded_bytes(&self) -> usize {
        let failures = self.failures.iter().map(|failure| json_bytes(&failure.error) + 60).sum::<usize>();
        let unique = self.unique.as_ref().map_or(0, |unique| json_bytes(&unique.key));
        let holder = self.holder.as_ref().map_or(0, |holder| json_bytes(holder) + 12);
        let author =
            self.author.as_ref().map_or(0, |author| json_bytes(&author.name) + 70 + author.role.map_or(0, |_| 50));
        330 + failures + unique + holder + author + 35 * self.after.len()
    }

    pub(crate) fn add_failure(&mut self, error: &str, now: Now) {
        let error = error.chars().take(FAILURE_CHARS).collect();
        self.failures.push(Failure { attempt: self.attempt, wall: now.wall, error });
        if self.failures.len() > FAILURES {
            self.failures.remove(0);
        }
    }

    /// The job as the HTTP API returns it, without its payload and its result.
    pub(crate) fn info(&self, id: JobId, now: Now) -> JobInfo {
        let (mut lease, mut lease_ms, mut run_at, mut finished_at) = (None, None, None, None);
        match self.state {
            State::Running { lease: number, until, .. } => {
                lease = Some(number);
                lease_ms = Some(until.saturating_sub(now.log) / 1_000);
            }
            State::Open { due: Some(Due::Wall(at)) } => run_at = Some(format_time(at)),
            State::Open { due: Some(Due::Log(at)) } if now.wall > 0 => {
                run_at = Some(format_time(now.wall + at.saturating_sub(now.log)));
            }
            State::Open { .. } => {}
            State::Over { wall, .. } => finished_at = Some(format_time(wall)),
        }
        let failure = |failure: &Failure| JobFailure {
            attempt: failure.attempt,
            at: format_time(failure.wall),
            error: failure.error.clone(),
        };
        JobInfo {
            id: id.to_string(),
            state: self.state(),
            payload: None,
            result: None,
            result_dropped: self.result_dropped,
            lease,
            lease_ms,
            holder: self.holder.clone(),
            author: self.author.as_ref().map(|author| author.name.clone()),
            timeout_ms: self.timeout_ms,
            priority: self.priority,
            attempt: self.attempt,
            attempts: self.attempts,
            added_at: format_time(self.added),
            run_at,
            started_at: (self.started > 0).then(|| format_time(self.started)),
            finished_at,
            period: self.period.map(|(since, until)| Period { since: format_time(since), until: format_time(until) }),
            unique: self.unique.as_ref().map(|unique| unique.key.clone()),
            after: self.after.iter().map(JobId::to_string).collect(),
            failures: self.failures.iter().map(failure).collect(),
        }
    }
}

/// The most bytes that a text takes in JSON.
fn json_bytes(text: &str) -> usize {
    let escaped = |byte: u8| match byte {
        ..0x20 => 6,
        b'"' | b'\\' => 2,
        _ => 1,
    };
    text.bytes().map(escaped).sum()
}

/// Formats a time of the wall clock, to the millisecond.
pub(crate) fn format_time(wall: u64) -> String {
    let at = i64::try_from(wall / 1_000).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    at.map_or_else(String::new, |at| format!("{at:.3}"))
}

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored::{decode, encode};

    /// Later releases must read what is on volumes today.
    #[test]
    fn records_keep_their_bytes() {
        let job = Job {
            number: 7,
            added: 1_700_000_000_000_000,
            priority: 5,
            attempt: 1,
            attempts: 20,
            backoff_ms: 1_000,
            timeout_ms: None,
            unique: Some(Unique { key: "k".into(), period_ms: Some(60_000) }),
            unique_until: 9,
            after: vec![JobId(1)],
            size: 2,
            period: Some((10, 11)),
            body: Some(3),
            returned: Some((4, Returned::Failed)),
            started: 12,
            holder: Some("w".into()),
            author: Some(Box::new(Author { name: "ann".into(), token: Some(13), is_admin: true, role: None })),
            result_dropped: false,
            failures: vec![Failure { attempt: 1, wall: 8, error: "no".into() }],
            state: State::Running { lease: 5, lease_ms: 30_000, began: 6, until: 0 },
            ready: 0,
        };
        let text = r#"1{"number":7,"added":1700000000000000,"priority":5,"attempt":1,"attempts":20,"backoff_ms":1000,"#
            .to_owned()
            + r#""unique":{"key":"k","period_ms":60000},"unique_until":9,"after":["00000000000000000000000000000001"],"#
            + r#""size":2,"period":[10,11],"body":3,"returned":[4,"failed"],"started":12,"holder":"w","#
            + r#""author":{"name":"ann","token":13,"is_admin":true},"#
            + r#""failures":[{"attempt":1,"wall":8,"error":"no"}],"#
            + r#""state":{"running":{"lease":5,"lease_ms":30000,"began":6}}}"#;
        assert_eq!(String::from_utf8(encode(&job)).unwrap(), text);
        assert_eq!(decode::<Job>(text.as_bytes()).unwrap(), job);

        let least = r#"1{"number":1,"added":2,"attempts":3,"backoff_ms":4,"state":{"open":{"due":{"wall":5}}}}"#;
        let job: Job = decode(least.as_bytes()).unwrap();
        assert_eq!((job.state(), String::from_utf8(encode(&job)).unwrap().as_str()), (JobState::Waiting, least));
        assert_eq!(decode::<Job>(b"2{}"), None);
        assert_eq!(decode::<Job>(b""), None);
    }

    #[test]
    fn ids_are_read_as_they_are_written() {
        let id = JobId(u128::MAX).at(3);
        assert_eq!(id.to_string(), "00000000000000000000000000000002");
        assert_eq!(id.to_string().parse(), Ok(id));
        for wrong in ["", "2", "+0000000000000000000000000000002", "0000000000000000000000000000000G"] {
            assert!(wrong.parse::<JobId>().is_err(), "{wrong}");
        }
    }
}
