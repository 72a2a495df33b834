//! Options of `raftduck queue` and `raftduck work`.

use std::convert::Infallible;

use clap::{Args, Subcommand};
use raftduck_wire::http::{JobState, Rate};

use super::ServerOptions;
use super::data::idempotency_key;

/// The commands for queues.
#[derive(Subcommand, Debug)]
pub(crate) enum QueueCommand {
    /// Shows all queues, or one with its schedules.
    Status {
        /// The queue.
        queue: Option<String>,
    },
    /// Adds a job and prints its id.
    Add(AddOptions),
    /// Lists the jobs in one state.
    Jobs {
        /// The queue.
        queue: String,
        /// The jobs' state.
        #[arg(long, value_parser = state, default_value = "ready")]
        state: JobState,
        /// The most jobs to list.
        #[arg(long, default_value_t = 100)]
        limit: u32,
        /// Continues after this job, the last of an earlier list.
        #[arg(long, value_name = "JOB", value_parser = trimmed)]
        after: Option<String>,
    },
    /// Prints a job as JSON, with its payload, its result and its failures.
    Show(JobOptions),
    /// Cancels a job, or all in one state.
    Cancel(CancelOptions),
    /// Deletes a job that is not running, with its payload and its result.
    Delete(JobOptions),
    /// Makes a job ready now, whatever its state, or all dead ones.
    Requeue(RequeueOptions),
    /// Prints each job as a line of JSON whenever something happens to it, until Ctrl-C.
    Events(QueueOptions),
    /// Limits how many jobs run at once or start in a time, and how long they are kept.
    Set(SetOptions),
    /// Leases no jobs to clients until `resume`.
    Pause(QueueOptions),
    /// Accepts no new jobs until `resume`, and finishes those that it has.
    Drain(QueueOptions),
    /// Ends `pause` and `drain`.
    Resume(QueueOptions),
    /// Adds a job again and again: at the times of a cron expression, or at an interval.
    Schedule(ScheduleOptions),
    /// Prints a queue's schedules as JSON, with the jobs that they add.
    Schedules(QueueOptions),
    /// Deletes a schedule.
    Unschedule {
        /// The queue.
        queue: String,
        /// The schedule.
        schedule: String,
    },
}

fn state(text: &str) -> Result<JobState, String> {
    let found = JobState::ALL.into_iter().find(|state| state.as_str() == text);
    found.ok_or_else(|| format!("one of {}", JobState::ALL.map(JobState::as_str).join(", ")))
}

/// A queue.
#[derive(Args, Debug)]
pub(crate) struct QueueOptions {
    /// The queue.
    pub queue: String,
}

/// Removes white space around an id. Ids are often cut out of CSV, whose lines may end with CR and LF.
fn trimmed(text: &str) -> Result<String, Infallible> {
    Ok(text.trim().to_owned())
}

/// A job of a queue.
#[derive(Args, Debug)]
pub(crate) struct JobOptions {
    /// The queue.
    pub queue: String,
    /// The job's id.
    #[arg(value_parser = trimmed)]
    pub job: String,
}

#[derive(Args, Debug)]
pub(crate) struct CancelOptions {
    /// The queue.
    pub queue: String,
    /// The job's id.
    #[arg(value_parser = trimmed, required_unless_present = "state", conflicts_with = "state")]
    pub job: Option<String>,
    /// All jobs in this state, such as ready.
    #[arg(long, value_parser = state)]
    pub state: Option<JobState>,
}

#[derive(Args, Debug)]
pub(crate) struct RequeueOptions {
    /// The queue.
    pub queue: String,
    /// The job's id.
    #[arg(value_parser = trimmed, required_unless_present = "dead", conflicts_with = "dead")]
    pub job: Option<String>,
    /// All dead jobs, which have no attempts left.
    #[arg(long)]
    pub dead: bool,
}

#[derive(Args, Debug)]
pub(crate) struct SetOptions {
    /// The queue.
    pub queue: String,
    /// How many jobs may run at once.
    #[arg(long, value_name = "JOBS")]
    pub concurrency: Option<u32>,
    /// How many may start in a time, such as 100/1m.
    #[arg(long, value_parser = rate, value_name = "JOBS/TIME")]
    pub rate: Option<Rate>,
    /// How long completed and cancelled jobs are kept, such as 2h.
    #[arg(long, value_name = "TIME")]
    pub keep: Option<jiff::SignedDuration>,
    /// How long dead jobs are kept, such as 72h.
    #[arg(long, value_name = "TIME")]
    pub keep_dead: Option<jiff::SignedDuration>,
    /// Removes all earlier limits that are not given here.
    #[arg(long)]
    pub reset: bool,
}

fn rate(text: &str) -> Result<Rate, String> {
    let read = || {
        let (jobs, time) = text.split_once('/')?;
        let time: jiff::SignedDuration = time.parse().ok()?;
        Some(Rate { jobs: jobs.parse().ok()?, per_ms: time.as_millis().try_into().ok()? })
    };
    read().ok_or_else(|| "a number of jobs in a time, such as 100/1m".to_owned())
}

#[derive(Args, Debug)]
pub(crate) struct AddOptions {
    /// The queue, which is created with its first job.
    pub queue: String,
    /// The payload: JSON, or else text; `-` reads it from standard input.
    #[arg(default_value = "null", allow_negative_numbers = true)]
    pub payload: String,
    #[command(flatten)]
    pub run: RunOptions,
    /// Not before this time has passed, such as 90s or 2h. Time without a leader does not count: use --run-at for long
    /// delays.
    #[arg(long, value_name = "TIME")]
    pub delay: Option<jiff::SignedDuration>,
    /// Not before this moment, such as 2026-01-31T09:00:00Z.
    #[arg(long, value_name = "MOMENT", conflicts_with = "delay")]
    pub run_at: Option<String>,
    /// Not before this job of the queue is done; several are separated by commas.
    #[arg(long, value_name = "JOB", value_parser = trimmed, value_delimiter = ',')]
    pub after: Vec<String>,
    /// The idempotency key: the same request again adds nothing.
    #[arg(long, value_name = "KEY", value_parser = idempotency_key)]
    pub key: Option<String>,
}

/// How a job runs, also if a schedule adds it.
#[derive(Args, Debug)]
pub(crate) struct RunOptions {
    /// Ready jobs with a higher priority go first.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    pub priority: i32,
    /// Adds nothing while there is another job under the same key.
    #[arg(long, value_name = "KEY")]
    pub unique: Option<String>,
    /// How long the key stays reserved at least, even after the job has finished.
    #[arg(long, value_name = "TIME", requires = "unique")]
    pub unique_period: Option<jiff::SignedDuration>,
    /// How many attempts it has before it is dead.
    #[arg(long)]
    pub attempts: Option<u32>,
    /// The wait after its first failure, which doubles with each that follows.
    #[arg(long, value_name = "TIME")]
    pub backoff: Option<jiff::SignedDuration>,
    /// The longest that one attempt may take.
    #[arg(long, value_name = "TIME")]
    pub timeout: Option<jiff::SignedDuration>,
}

#[derive(Args, Debug)]
pub(crate) struct ScheduleOptions {
    /// The queue.
    pub queue: String,
    /// The schedule's name. An existing schedule is changed.
    pub schedule: String,
    /// Its jobs' payload: JSON, or else text.
    #[arg(default_value = "null", allow_negative_numbers = true)]
    pub payload: String,
    #[command(flatten)]
    pub times: Times,
    #[command(flatten)]
    pub run: RunOptions,
}

#[derive(Args, Debug)]
pub(crate) struct StatementOptions {
    /// The schedule's name. An existing schedule is changed.
    pub schedule: String,
    /// A statement that writes, or a query with --export. $since and $until in it are its last time and this one.
    pub sql: String,
    /// The file for the query's rows in the gateways' directory for exports, such as flights/{until}.parquet.
    #[arg(long, value_name = "FILE")]
    pub export: Option<String>,
    #[command(flatten)]
    pub times: Times,
    #[command(flatten)]
    pub run: RunOptions,
    #[command(flatten)]
    pub server: ServerOptions,
}

/// When a schedule runs.
#[derive(Args, Debug)]
pub(crate) struct Times {
    /// Minute, hour, day, month, day of the week, as "0 9 * * MON-FRI".
    #[arg(long, required_unless_present = "every", conflicts_with = "every")]
    pub cron: Option<String>,
    /// The expression's time zone, such as Europe/Berlin [default: UTC].
    #[arg(long, requires = "cron", value_name = "ZONE")]
    pub time_zone: Option<String>,
    /// The interval, such as 15m.
    #[arg(long, value_name = "TIME")]
    pub every: Option<jiff::SignedDuration>,
}

#[derive(Args, Debug)]
pub(crate) struct WorkOptions {
    /// The queue.
    pub queue: String,
    /// The program and its arguments. It reads a job's payload on standard input, and RAFTDUCK_JOB, RAFTDUCK_QUEUE,
    /// RAFTDUCK_ATTEMPT and RAFTDUCK_LEASE say which job that is. If it exits with 0, the job is completed, with the
    /// output as its result.
    #[arg(required = true, last = true, value_name = "PROGRAM")]
    pub program: Vec<String>,
    /// How many jobs run at once.
    #[arg(long, short, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: u16,
    /// How long a job is leased. The lease is extended while the program runs.
    #[arg(long, default_value = "30s", value_name = "TIME")]
    pub lease: jiff::SignedDuration,
    /// Ends when no job is ready.
    #[arg(long)]
    pub until_empty: bool,
    #[command(flatten)]
    pub exit_codes: ExitCodes,
    #[command(flatten)]
    pub server: ServerOptions,
}

/// What a program's exit code says about its job. After any other code but 0, the attempt has failed.
#[derive(Args, Debug)]
pub(crate) struct ExitCodes {
    /// The job is dead if the program exits with this code, such as 65: it is not tried again.
    #[arg(long, value_name = "CODE", value_delimiter = ',', value_parser = clap::value_parser!(u8).range(1..))]
    pub dead_on: Vec<u8>,
    /// The job runs again later if the program exits with this code, such as 75. The attempt does not count.
    #[arg(long, value_name = "CODE", value_delimiter = ',', value_parser = clap::value_parser!(u8).range(1..))]
    pub snooze_on: Vec<u8>,
    /// How much later.
    #[arg(long, value_name = "TIME", default_value = "1m", requires = "snooze_on")]
    pub snooze: jiff::SignedDuration,
}
