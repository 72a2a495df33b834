//! Takes the steps of work that no entry waits for, one at a time and between other jobs.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use raftduck_duckdb::Fault;

use super::{Applier, Job};

/// How often a task looks for work while it has none, and while it waits for a checkpoint or another thread.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Other work extends a pause by so many times its own duration.
const YIELD_FACTOR: u32 = 4;
/// Work delays a step until at most this long after its own end. On an overloaded machine, both take many seconds, and
/// the pause would otherwise outlast the load by minutes.
const MAX_DELAY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Task {
    Removal,
    ExpiredSpans,
    Expressions,
    Indexing,
    Compaction,
    Vacuum,
}

impl Task {
    const ALL: [Self; 6] =
        [Self::Removal, Self::ExpiredSpans, Self::Expressions, Self::Indexing, Self::Compaction, Self::Vacuum];
}

/// The time until a task's next step: `least` on an idle store, and up to `most` on a busy one.
#[derive(Clone, Copy)]
pub(super) struct Pause {
    least: Duration,
    most: Duration,
    /// The request for a checkpoint that has to come first.
    checkpoint: Option<u64>,
}

impl Pause {
    pub(super) const IDLE: Self = Self::between(IDLE_INTERVAL, IDLE_INTERVAL);
    pub(super) const POLL: Self = Self::between(POLL_INTERVAL, POLL_INTERVAL);
    /// For work that somebody waits for.
    pub(super) const BRIEF: Self = Self::between(Duration::ZERO, Duration::from_millis(60));

    const fn between(least: Duration, most: Duration) -> Self {
        Self { least, most, checkpoint: None }
    }

    /// After a step of this length. The task gets between a half of the time and the `share`th part.
    pub(super) fn after(step: Duration, share: u32) -> Self {
        Self::between(step, step * (share - 1))
    }

    pub(super) fn until_checkpoint(request: u64) -> Self {
        Self { checkpoint: Some(request), ..Self::POLL }
    }
}

/// When a task's next step begins, and how long other work can delay it.
struct Turn {
    due: Instant,
    latest: Instant,
    pause: Pause,
}

impl Turn {
    fn after(pause: Pause) -> Self {
        Self { due: Instant::now() + pause.least, latest: Instant::now() + pause.most, pause }
    }

    fn delay_until(&mut self, wanted: Instant) {
        self.due = self.due.max(wanted.min(self.latest).min(Instant::now() + MAX_DELAY));
    }
}

/// The turn of each [`Task`].
pub(super) struct Background([Turn; Task::ALL.len()]);

impl Background {
    pub(super) fn new() -> Self {
        Self(Task::ALL.map(|_| Turn::after(Pause::BRIEF)))
    }

    pub(super) fn pause(&mut self, task: Task, pause: Pause) {
        self.0[task as usize] = Turn::after(pause);
    }

    pub(super) fn yield_to(&mut self, work: Duration) {
        self.0.iter_mut().for_each(|turn| turn.delay_until(turn.due + work * YIELD_FACTOR));
    }

    /// The task that has been due for the longest time. `checkpoints` is the number of completed requests.
    fn due(&mut self, has_queries: bool, checkpoints: u64) -> Option<Task> {
        let now = Instant::now();
        for turn in self.0.iter_mut().filter(|turn| turn.due <= now) {
            if turn.pause.checkpoint.is_some_and(|request| checkpoints < request) {
                *turn = Turn::after(turn.pause);
            } else if has_queries && !turn.pause.least.is_zero() {
                turn.delay_until(turn.latest);
            }
        }
        let due = |task: &Task| self.0[*task as usize].due;
        Task::ALL.into_iter().filter(|task| due(task) <= now).min_by_key(due)
    }

    fn time_to_next(&self) -> Duration {
        self.0.iter().map(|turn| turn.due.saturating_duration_since(Instant::now())).min().unwrap_or_default()
    }
}

impl Applier {
    /// The next job, or None if no more will come. Takes the steps that are due until then.
    pub(super) fn wait_for_job(&mut self, jobs: &mpsc::Receiver<Job>) -> Result<Option<Job>, Fault> {
        loop {
            if self.compactor.has_moved() {
                self.finish_relocation()?;
            }
            let (has_queries, checkpoints) =
                (self.shared.running.count() > 0, *self.shared.checkpoints.completed.borrow());
            if !self.compactor.is_busy()
                && let Some(task) = self.background.due(has_queries, checkpoints)
            {
                self.step(task)?;
            }
            let pause = if self.compactor.is_busy() { POLL_INTERVAL } else { self.background.time_to_next() };
            match jobs.recv_timeout(pause) {
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                job => return Ok(job.ok()),
            }
        }
    }

    fn step(&mut self, task: Task) -> Result<(), Fault> {
        let pause = match task {
            Task::Removal => self.removal_step(),
            Task::ExpiredSpans => self.expired_spans_step(),
            Task::Expressions => self.expressions_step(),
            Task::Indexing => self.indexing_step(),
            Task::Compaction => self.compaction_step(),
            Task::Vacuum => self.vacuum_step(),
        };
        self.background.pause(task, pause?);
        Ok(())
    }

    /// What a step that deletes rows has to wait for, if anything. It may take a quarter of the memory, and leaves the rest
    /// to entries. DuckDB would keep it waiting during a checkpoint, and all entries with it.
    pub(super) fn obstacle_to_deleting(&self) -> Result<Option<Pause>, Fault> {
        if self.shared.checkpoints.is_running() || self.shared.checkpoints.is_held() {
            return Ok(Some(Pause::POLL));
        }
        Ok(self.needs_checkpoint()?.then(|| Pause::until_checkpoint(self.shared.checkpoints.request())))
    }

    /// Accepts the failure of work that can wait, unless the whole file is unusable. Queries report a damaged block, and the
    /// store goes on serving what it can read.
    pub(super) fn tolerate(&self, what: &str, fault: Fault) -> Result<(), Fault> {
        let _attached = self.shared.attachment.keep_attached();
        self.shared.check_halted()?;
        if matches!(fault, Fault::Storage(_)) && self.connection.execute_batch("FROM store.main.format").is_err() {
            return Err(fault);
        }
        tracing::warn!(%fault, "{what} has failed, and is left for later");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn work_delays_a_step_within_bounds_and_not_for_long_after_its_end() {
        let mut background = Background::new();
        let mut delayed = |pause| {
            background.pause(Task::Removal, pause);
            let before = background.0[0].due;
            background.yield_to(MINUTE);
            (before, background.0[0].due, background.0[0].latest)
        };
        let (_, due, latest) = delayed(Pause::after(Duration::from_millis(100), 20));
        assert_eq!(due, latest);
        let (before, due, _) = delayed(Pause::between(Duration::ZERO, 60 * MINUTE));
        assert!((before + MAX_DELAY..=Instant::now() + MAX_DELAY).contains(&due));
        let (before, due, _) = delayed(Pause::after(60 * MINUTE, 20));
        assert_eq!(due, before);
    }

    #[test]
    fn tasks_take_turns_and_wait_for_their_checkpoints() {
        let mut background = Background::new();
        Task::ALL.into_iter().for_each(|task| background.pause(task, Pause::after(MINUTE, 2)));
        let after_checkpoint = Pause { checkpoint: Some(7), ..Pause::BRIEF };
        background.pause(Task::Vacuum, after_checkpoint);
        assert_eq!(background.due(false, 7), Some(Task::Vacuum));
        background.0[Task::Vacuum as usize].pause.least = MINUTE;
        background.pause(Task::Indexing, Pause::BRIEF);
        assert_eq!(background.due(true, 6), Some(Task::Indexing));
    }
}
