//! `raftduck queue`: adds jobs and manages queues.

use std::collections::BTreeMap;

use anyhow::Context;
use comfy_table::Table;
use jiff::SignedDuration;
use raftduck_terminal::{cells, new_table, print};
use raftduck_wire::client::{Client, JobAction};
use raftduck_wire::http::{
    JobInfo, JobState, NewJob, QueueInfo, QueueSettings, STATEMENTS, Schedule, StatementJob, Unique,
};
use serde_json::value::{RawValue, to_raw_value};
use uuid::Uuid;

use crate::cli::jobs::{
    AddOptions, CancelOptions, JobOptions, QueueCommand, QueueOptions, RequeueOptions, RunOptions, ScheduleOptions,
    SetOptions, StatementOptions, Times,
};
use crate::{client, exit};

pub(crate) async fn run(command: QueueCommand, client: Client) -> anyhow::Result<()> {
    match command {
        QueueCommand::Status { queue } => {
            let queues = match &queue {
                Some(queue) => vec![client.queue(queue).await?],
                None => client.queues().await?,
            };
            print_line!("{}", status_table(&queues));
            if queue.is_some() {
                print(describe_schedules(&queues))?;
            }
        }
        QueueCommand::Add(options) => add(&client, options).await?,
        QueueCommand::Jobs { queue, state, limit, after } => {
            let jobs = client.jobs_after(&queue, after.as_deref(), state, limit).await?;
            print_line!("{}", job_table(&jobs));
            if jobs.is_empty() {
                eprint_line!("no {} jobs: --state lists others", state.as_str());
            }
        }
        QueueCommand::Show(JobOptions { queue, job }) => {
            print_line!("{}", serde_json::to_string_pretty(&client.job(&queue, &job).await?)?);
        }
        QueueCommand::Cancel(options) => cancel(&client, options).await?,
        QueueCommand::Delete(JobOptions { queue, job }) => {
            client.delete_job(&queue, &job).await?;
            print_line!("{job} is deleted");
        }
        QueueCommand::Requeue(options) => requeue(&client, options).await?,
        QueueCommand::Events(QueueOptions { queue }) => {
            let mut events = client.job_events(&queue)?;
            loop {
                print(serde_json::to_string(&events.next().await?)? + "\n")?;
            }
        }
        QueueCommand::Set(options) => set_limits(&client, options).await?,
        QueueCommand::Pause(QueueOptions { queue }) => {
            update_settings(&client, &queue, |settings| settings.paused = true).await?;
            print_line!("{queue} leases no jobs until `raftduck queue resume {queue}`");
        }
        QueueCommand::Drain(QueueOptions { queue }) => {
            update_settings(&client, &queue, |settings| settings.draining = true).await?;
            print_line!("{queue} accepts no new jobs until `raftduck queue resume {queue}`");
        }
        QueueCommand::Resume(QueueOptions { queue }) => {
            let settings =
                update_settings(&client, &queue, |settings| (settings.paused, settings.draining) = (false, false));
            print_line!("{}", describe_resumed(&queue, &settings.await?));
        }
        QueueCommand::Schedule(ScheduleOptions { queue, schedule, payload: text, times, run }) => {
            add_schedule(&client, &queue, &schedule, times, new_job(payload(text)?, run)?).await?;
        }
        QueueCommand::Schedules(QueueOptions { queue }) => {
            let mut schedules = BTreeMap::new();
            for name in client.queue(&queue).await?.schedules.into_keys() {
                let schedule = client.schedule_definition(&queue, &name).await?;
                schedules.insert(name, schedule);
            }
            print_line!("{}", serde_json::to_string_pretty(&schedules)?);
        }
        QueueCommand::Unschedule { queue, schedule } => {
            client.unschedule(&queue, &schedule).await?;
            print_line!("{schedule} is deleted");
        }
    }
    Ok(())
}

async fn cancel(client: &Client, CancelOptions { queue, job, state }: CancelOptions) -> anyhow::Result<()> {
    if let Some(job) = job {
        client.act(&queue, &job, &JobAction::Cancel).await?;
        print_line!("{job} is cancelled");
    }
    if let Some(state) = state {
        let (mut cancelled, mut more) = (0, true);
        while more {
            let answer = client.cancel_jobs(&queue, state).await?;
            (cancelled, more) = (cancelled + answer.cancelled, answer.more);
        }
        print_line!("{cancelled} jobs are cancelled");
    }
    Ok(())
}

async fn requeue(client: &Client, RequeueOptions { queue, job, dead }: RequeueOptions) -> anyhow::Result<()> {
    if let Some(job) = job {
        client.act(&queue, &job, &JobAction::Requeue).await?;
        print_line!("{job} is ready again");
        return Ok(());
    }
    let (mut requeued, mut more) = (0, dead);
    while more {
        let answer = client.requeue(&queue, JobState::Dead).await?;
        (requeued, more) = (requeued + answer.requeued, answer.more);
    }
    print_line!("{requeued} jobs are ready again");
    Ok(())
}

async fn update_settings(
    client: &Client,
    queue: &str,
    change: impl FnOnce(&mut QueueSettings),
) -> anyhow::Result<QueueSettings> {
    let mut settings = client.queue(queue).await?.settings;
    change(&mut settings);
    client.set_queue(queue, &settings).await?;
    Ok(settings)
}

/// Describes a queue that is neither paused nor draining.
fn describe_resumed(queue: &str, settings: &QueueSettings) -> String {
    if settings.concurrency == Some(0) {
        format!("{queue} accepts jobs, but leases none until `raftduck queue set {queue} --concurrency JOBS`")
    } else {
        format!("{queue} accepts jobs and leases them")
    }
}

async fn set_limits(client: &Client, options: SetOptions) -> anyhow::Result<()> {
    let SetOptions { queue, concurrency, rate, keep, keep_dead, reset } = options;
    let (keep_ms, keep_dead_ms) = (millis(keep)?, millis(keep_dead)?);
    let settings = update_settings(client, &queue, |settings| {
        if reset {
            let QueueSettings { paused, draining, .. } = *settings;
            *settings = QueueSettings { paused, draining, ..QueueSettings::default() };
        }
        settings.concurrency = concurrency.or(settings.concurrency);
        settings.rate = rate.or(settings.rate);
        settings.keep_ms = keep_ms.or(settings.keep_ms);
        settings.keep_dead_ms = keep_dead_ms.or(settings.keep_dead_ms);
    });
    let how = describe_limits(&settings.await?);
    print_line!("{queue}: {}", if how.is_empty() { "no limits" } else { &how });
    Ok(())
}

/// Converts a duration to milliseconds for the API.
fn millis(time: Option<SignedDuration>) -> anyhow::Result<Option<u64>> {
    time.map(|time| u64::try_from(time.as_millis())).transpose().context("a time cannot be below zero")
}

/// The job's payload: valid JSON is sent as it is, and other text as a JSON string.
fn payload(text: String) -> anyhow::Result<Box<RawValue>> {
    let text = if text == "-" {
        std::io::read_to_string(std::io::stdin()).context("cannot read standard input")?
    } else {
        text
    };
    let json = serde_json::from_str::<&RawValue>(&text).map(ToOwned::to_owned);
    Ok(json.or_else(|_| to_raw_value(&text))?)
}

fn new_job(payload: Box<RawValue>, options: RunOptions) -> anyhow::Result<NewJob> {
    let period_ms = millis(options.unique_period)?;
    Ok(NewJob {
        priority: options.priority,
        unique: options.unique.map(|key| Unique { key, period_ms }),
        attempts: options.attempts,
        backoff_ms: millis(options.backoff)?,
        timeout_ms: millis(options.timeout)?,
        ..NewJob::new(payload)
    })
}

async fn add(client: &Client, options: AddOptions) -> anyhow::Result<()> {
    let job = NewJob {
        run_at: options.run_at,
        delay_ms: millis(options.delay)?,
        after: options.after,
        ..new_job(payload(options.payload)?, options.run)?
    };
    let is_safe = options.key.is_some();
    // Made here, so that the error can name it.
    let key = options.key.unwrap_or_else(|| Uuid::now_v7().to_string());
    let not_added = |error| {
        let advice = format!("The job may be added. Repeat the command only with `--key {key}`, to add it once.");
        exit::of_write(error, &advice, is_safe)
    };
    for added in client.add_jobs(&options.queue, &[job], Some(&key)).await.map_err(not_added)? {
        print_line!("{}{}", added.id, if added.duplicate { " existed already" } else { "" });
    }
    Ok(())
}

pub(crate) async fn schedule_statement(options: StatementOptions) -> anyhow::Result<()> {
    let StatementOptions { schedule, sql, export, times, run, server } = options;
    let job = new_job(to_raw_value(&StatementJob { sql, export })?, run)?;
    add_schedule(&client::connect(&server).await?, STATEMENTS, &schedule, times, job).await
}

async fn add_schedule(client: &Client, queue: &str, name: &str, times: Times, job: NewJob) -> anyhow::Result<()> {
    let Times { cron, time_zone, every } = times;
    let schedule = Schedule { cron, time_zone, every_ms: millis(every)?, job };
    client.schedule(queue, name, &schedule).await?;
    let next = client.queue(queue).await?.schedules.remove(name).and_then(|schedule| schedule.next);
    print_line!("{name} adds its next job to {queue} at {}", next.as_deref().unwrap_or("no time"));
    Ok(())
}

fn status_table(queues: &[QueueInfo]) -> Table {
    let states = JobState::ALL.map(JobState::as_str);
    let mut table = new_table([&["queue"], states.as_slice(), &["oldest ready", "limits"]].concat());
    for queue in queues {
        let age = queue.oldest_ready_ms.map_or_else(String::new, |ms| format!("{} s", ms / 1_000));
        let counts = JobState::ALL.map(|state| queue.jobs.get(&state).copied().unwrap_or_default().to_string());
        let values = std::iter::once(queue.queue.clone()).chain(counts).chain([age, describe_limits(&queue.settings)]);
        table.add_row(cells(values));
    }
    table
}

/// Describes the queue's settings that differ from the defaults.
fn describe_limits(settings: &QueueSettings) -> String {
    let QueueSettings { paused, draining, concurrency, rate, keep_ms, keep_dead_ms } = settings;
    let time = |ms: u64| format!("{:#}", SignedDuration::from_millis(i64::try_from(ms).unwrap_or(i64::MAX)));
    let limits = [
        paused.then(|| "paused".to_owned()),
        draining.then(|| "draining".to_owned()),
        concurrency.map(|most| format!("{most} at once")),
        rate.map(|rate| format!("{} in {}", rate.jobs, time(rate.per_ms))),
        keep_ms.map(|ms| format!("kept for {}", time(ms))),
        keep_dead_ms.map(|ms| format!("dead ones for {}", time(ms))),
    ];
    limits.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn describe_schedules(queues: &[QueueInfo]) -> String {
    let schedules = queues.iter().flat_map(|queue| &queue.schedules);
    schedules
        .map(|(name, schedule)| {
            let next = schedule.next.as_deref().unwrap_or("never");
            let author = cells(schedule.author.iter().map(|author| format!(", by {author}"))).concat();
            format!("schedule {name}: {}, next {next}{author}\n", schedule.when)
        })
        .collect()
}

fn job_table(jobs: &[JobInfo]) -> Table {
    let are_running = jobs.first().is_some_and(|job| job.state == JobState::Running);
    let (time, about) = if are_running { ("started", "holder") } else { ("added", "last failure") };
    let mut table = new_table(["job", "priority", "attempt", time, about]);
    for job in jobs {
        let failure = job.failures.last().and_then(|failure| failure.error.trim_start().lines().next());
        let failure: String = failure.unwrap_or_default().chars().take(60).collect();
        let attempt = format!("{} of {}", job.attempt, job.attempts);
        let (time, about) = if are_running {
            (job.started_at.clone().unwrap_or_default(), job.holder.clone().unwrap_or_default())
        } else {
            (job.added_at.clone(), failure)
        };
        table.add_row(cells([&job.id, &job.priority.to_string(), &attempt, &time, &about]));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_lets_no_job_run_is_not_said_to_give_them_out() {
        for (concurrency, leases) in [(None, true), (Some(1), true), (Some(0), false)] {
            let told = describe_resumed("emails", &QueueSettings { concurrency, ..QueueSettings::default() });
            assert_eq!(told.contains("leases them"), leases, "{told}");
        }
    }

    #[test]
    fn a_list_of_running_jobs_says_who_has_them() {
        let job = r#"{"id":"1","state":"running","holder":"worker-7/1","priority":0,"attempt":1,"attempts":2,
            "added_at":"","started_at":"2027-01-15T08:00:00.000Z"}"#;
        let table = job_table(&[serde_json::from_str(job).unwrap()]).to_string();
        assert!(table.contains("worker-7/1") && table.contains("08:00:00"), "{table}");
    }

    #[test]
    fn a_list_of_failed_jobs_shows_the_first_line_of_an_error() {
        let job = r#"{"id":"1","state":"dead","priority":0,"attempt":1,"attempts":1,"added_at":"",
            "failures":[{"attempt":1,"at":"","error":"\nno column x\nLINE 1: SELECT x\n  ^"}]}"#;
        let table = job_table(&[serde_json::from_str(job).unwrap()]).to_string();
        assert!(table.contains("no column x") && !table.contains('^'), "{table}");
    }

    #[test]
    fn a_failure_says_nothing_to_the_terminal() {
        let job = r#"{"id":"1","state":"dead","priority":0,"attempt":1,"attempts":1,"added_at":"",
            "failures":[{"attempt":1,"at":"","error":"\u001b[2Jno"}]}"#;
        let table = job_table(&[serde_json::from_str(job).unwrap()]).to_string();
        assert!(table.contains(r"\u{1b}[2Jno") && !table.contains('\u{1b}'), "{table}");
    }
}
