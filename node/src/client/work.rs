//! `raftduck work`: runs a program for each job of a queue.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use raftduck_wire::client::{Client, ClientError, JobAction};
use raftduck_wire::http::{
    CompleteRequest, ExtendRequest, FailRequest, JobInfo, JobState, LeaseRequest, QueueInfo, SnoozeRequest,
};
use raftduck_wire::process;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::cli::jobs::{ExitCodes, WorkOptions};
use crate::exit::Cancelled;
use crate::{client, shutdown};

mod program;

use program::ProgramOutcome;

/// How long a lease request waits for a job.
const WAIT_MS: u32 = 20_000;
/// The same with `--until-empty` while jobs run. The command may end this much later than the last of them.
const SHORT_WAIT_MS: u32 = 500;
/// The delay before the next attempt at a job whose program could not be started.
const SNOOZE_MS: u64 = 10_000;
/// The delay before a request is repeated that a store refused for lack of disk space or memory.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long the command tries to return the jobs whose programs it has killed.
const RETURN_TIMEOUT: Duration = Duration::from_secs(5);

struct JobRunner {
    client: Client,
    queue: String,
    program: Vec<String>,
    lease: Duration,
    exit_codes: ExitCodes,
    /// Cancelled when running programs are to be killed.
    kill: CancellationToken,
}

/// Runs the command `work`. At the first signal, running jobs are finished and no others are started.
pub(crate) async fn run(options: WorkOptions) -> anyhow::Result<()> {
    let WorkOptions { queue, program, jobs, lease, until_empty, exit_codes, server } = options;
    let lease = Duration::try_from(lease).unwrap_or_default();
    anyhow::ensure!(lease >= Duration::from_secs(1), "--lease is too short: a job is leased for 1s or more");
    let client = client::with_long_retries(&server).await?;
    let runner = Arc::new(JobRunner { client, queue, program, lease, exit_codes, kill: CancellationToken::new() });
    let (stop, at_once) = shutdown::on_signals()?;
    // Programs run in process groups of their own, so they do not notice a closed terminal.
    let (hangup, mut quit) = (shutdown::on_hangup()?, signal(SignalKind::quit())?);
    let mut running = JoinSet::new();
    let done = tokio::select! {
        done = run_jobs(&runner, jobs, until_empty, &stop, &mut running) => done,
        () = at_once.cancelled() => Err(Cancelled::Ended.into()),
        () = hangup => Err(Cancelled::Ended.into()),
        _ = quit.recv() => Err(Cancelled::Ended.into()),
    };
    runner.return_jobs(&mut running).await;
    done
}

async fn run_jobs(
    runner: &Arc<JobRunner>,
    jobs: u16,
    until_empty: bool,
    stop: &CancellationToken,
    running: &mut JoinSet<anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let free = Arc::new(Semaphore::new(jobs.into()));
    let lease_ms = runner.lease.as_millis() as u64;
    let usual_wait = if until_empty { 0 } else { WAIT_MS };
    let lease = async |wait_ms: u32| {
        let mut wanted = LeaseRequest { max: 1, wait_ms, lease_ms, holder: Some(process::name()) };
        let slot = free.clone().acquire_owned().await?;
        let mut is_reported = false;
        loop {
            match runner.client.lease(&runner.queue, &wanted).await {
                Err(error) if is_out_of_space(&error) => sleep(RETRY_DELAY).await,
                // A gateway of the previous release does not know this field.
                Err(error) if error.code() == Some("bad_body") && wanted.holder.is_some() => wanted.holder = None,
                // The client has paused between its own attempts.
                Err(error) if !until_empty && error.is_retryable() => {
                    if !std::mem::replace(&mut is_reported, true) {
                        eprint_line!("{error}; more jobs run once the server can lease them");
                    }
                }
                leased => return anyhow::Ok((slot, leased?)),
            }
        }
    };
    // The lease request continues while jobs end. If it were cancelled, the jobs that it leases would wait until their
    // leases expire.
    let mut leasing = Box::pin(lease(usual_wait));
    // After the first error, the command ends when the running jobs have ended.
    let mut failed = None;
    while failed.is_none() && !stop.is_cancelled() {
        let (slot, leased) = tokio::select! {
            leased = &mut leasing => match leased {
                Ok(leased) => leased,
                Err(error) => {
                    failed = Some(error);
                    break;
                }
            },
            () = stop.cancelled() => break,
            Some(ended) = running.join_next() => {
                failed = ended?.err();
                continue;
            }
        };
        leasing = Box::pin(lease(usual_wait));
        match leased.into_iter().next() {
            Some(job) => {
                let runner = runner.clone();
                running.spawn(async move {
                    let done = runner.run(job).await;
                    drop(slot);
                    done
                });
            }
            None if until_empty => {
                drop(slot);
                // A running job may fail and be ready again, or add others.
                if !running.is_empty() {
                    leasing = Box::pin(lease(SHORT_WAIT_MS));
                    continue;
                }
                match stop.run_until_cancelled(runner.is_limited()).await {
                    Some(Ok(true)) => leasing = Box::pin(lease(WAIT_MS)),
                    Some(Err(error)) => failed = Some(error),
                    Some(Ok(false)) | None => break,
                }
            }
            None => {}
        }
    }
    // A job that is leased after this waits until its lease expires.
    drop(leasing);
    if !running.is_empty() {
        eprint_line!("waiting for {} jobs; a second signal stops them, and they run again later", running.len());
    }
    while let Some(ended) = running.join_next().await {
        failed = failed.or(ended?.err());
    }
    failed.map_or(Ok(()), Err)
}

impl JobRunner {
    /// Whether jobs are ready that the queue gives out later because of its limits. Fails if it gives out none until
    /// its settings are changed.
    async fn is_limited(&self) -> anyhow::Result<bool> {
        let queue = &self.queue;
        let QueueInfo { jobs, settings, .. } = self.client.queue(queue).await?;
        if jobs.get(&JobState::Ready).is_none_or(|ready| *ready == 0) {
            return Ok(false);
        }
        anyhow::ensure!(!settings.paused, "jobs are ready, but {queue} is paused: `raftduck queue resume {queue}`");
        anyhow::ensure!(
            settings.concurrency != Some(0),
            "jobs are ready, but {queue} lets none run: `raftduck queue set {queue} --concurrency JOBS`"
        );
        Ok(true)
    }

    /// Kills the programs that still run, and lets the queue give out their jobs again at once.
    async fn return_jobs(&self, running: &mut JoinSet<anyhow::Result<()>>) {
        self.kill.cancel();
        let _ = timeout(RETURN_TIMEOUT, async { while running.join_next().await.is_some() {} }).await;
        running.shutdown().await;
    }

    /// Runs the program for a job and reports the outcome. If the outcome cannot be reported, the job is given out
    /// again.
    async fn run(&self, job: JobInfo) -> anyhow::Result<()> {
        let lease = job.lease.unwrap_or_default();
        let ended = tokio::select! {
            ended = program::run(&self.program, &self.queue, &job) => ended,
            why = self.extend(&job, lease) => {
                eprint_line!("{}: {why}; its program was ended", job.id);
                return Ok(());
            }
            () = self.kill.cancelled() => {
                self.report(&job, JobAction::Snooze(SnoozeRequest { lease, delay_ms: 0 })).await;
                return Ok(());
            }
        };
        match ended {
            Ok(ProgramOutcome::Done(result)) => {
                let has_result = result.is_some();
                let refused = self.report(&job, JobAction::Complete(CompleteRequest { lease, result })).await;
                // The job is done, even if its result cannot be stored.
                if has_result && refused.is_some_and(|code| matches!(&*code, "too_large" | "disk_full" | "memory_full"))
                {
                    self.report(&job, JobAction::Complete(CompleteRequest { lease, result: None })).await;
                }
            }
            Ok(ProgramOutcome::Failed { code, error }) => {
                let is_among = |codes: &[u8]| code.is_some_and(|code| codes.contains(&code));
                if is_among(&self.exit_codes.snooze_on) {
                    eprint_line!("{} runs again in {:#}", job.id, self.exit_codes.snooze);
                    let delay_ms = u64::try_from(self.exit_codes.snooze.as_millis()).unwrap_or_default();
                    self.report(&job, JobAction::Snooze(SnoozeRequest { lease, delay_ms })).await;
                    return Ok(());
                }
                eprint_line!("{} failed, attempt {} of {}: {}", job.id, job.attempt, job.attempts, error.trim_end());
                let dead = is_among(&self.exit_codes.dead_on);
                self.report(&job, JobAction::Fail(FailRequest { lease, error, dead, delay_ms: None })).await;
            }
            Err(error) => {
                // The failure is not the job's fault.
                self.report(&job, JobAction::Snooze(SnoozeRequest { lease, delay_ms: SNOOZE_MS })).await;
                return Err(error).context(format!("{} cannot be run", self.program.join(" ")));
            }
        }
        Ok(())
    }

    /// Reports a job's outcome. Returns the error code if the server refuses it. While a store has no space for the
    /// outcome, the request is repeated, but only for half a lease. An outcome with a result is not repeated, since one
    /// without may be accepted sooner.
    async fn report(&self, job: &JobInfo, action: JobAction) -> Option<String> {
        let has_result = matches!(&action, JobAction::Complete(CompleteRequest { result: Some(_), .. }));
        let until = Instant::now() + self.lease / 2;
        let error = loop {
            let error = self.client.act(&self.queue, &job.id, &action).await.err()?;
            if has_result || !is_out_of_space(&error) || Instant::now() + RETRY_DELAY > until {
                break error;
            }
            sleep(RETRY_DELAY).await;
        };
        eprint_line!("{}: {error}", job.id);
        error.code().map(str::to_owned)
    }

    /// Extends the lease until that fails, or until the lease has expired by this machine's clock, since another worker
    /// may then have the job. Returns the reason.
    async fn extend(&self, job: &JobInfo, lease: u64) -> String {
        let begun = Instant::now();
        let after = |ms: Option<u64>, other| begun + ms.map_or(other, Duration::from_millis);
        let longest = after(job.timeout_ms, Duration::from_secs(366 * 24 * 60 * 60));
        let mut until = after(job.lease_ms, self.lease).min(longest);
        loop {
            let next = Instant::now() + self.lease / 3;
            sleep_until(next.min(until)).await;
            let sent = Instant::now();
            if sent >= until {
                return if until == longest { "it took longer than it may" } else { "its lease ran out" }.to_owned();
            }
            let request = ExtendRequest { lease, lease_ms: self.lease.as_millis() as u64 };
            let action = JobAction::Extend(request);
            // A gateway that does not answer is given up, since the next attempt may reach another one.
            match timeout_at(until.min(sent + self.lease / 3), self.client.act(&self.queue, &job.id, &action)).await {
                Ok(Ok(())) => until = longest.min(sent + self.lease),
                Ok(Err(error)) if !error.is_retryable() && !is_out_of_space(&error) => return error.to_string(),
                Ok(Err(_)) | Err(_) => {}
            }
        }
    }
}

/// Whether a store had no disk space or memory for the request. There may be some in a moment, after a checkpoint or
/// when the volume is enlarged.
fn is_out_of_space(error: &ClientError) -> bool {
    matches!(error.code(), Some("disk_full" | "memory_full"))
}

#[cfg(test)]
mod tests;
