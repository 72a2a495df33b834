//! Takes the waiting entries of all partitions. If no caller waits for them, transactions keep a distance, so that each
//! has many entries. An entry after a pause is applied at once: queries read such rows with less work than others.

use std::sync::mpsc;
use std::time::Instant;

use super::{Applier, Job, LONGEST_STEP};
use crate::store::options::MAX_GATHER_BYTES;

/// A partition passes hardly more bytes before these are applied. If they were held back, it would fall behind.
const FULL_BATCH_BYTES: usize = 4 << 20;

impl Applier {
    /// Applies the entries of this job and of the jobs behind it, up to [`MAX_GATHER_BYTES`]. Stops at a job of
    /// another kind, and leaves it in `next`. Returns false if the store has halted.
    pub(super) fn drain(&mut self, first: Job, jobs: &mpsc::Receiver<Job>, next: &mut Option<Job>) -> bool {
        let mut total = 0;
        let mut waiting = Vec::new();
        let mut batches = Vec::new();
        let mut job = Some(first);
        let mut until = self.last_drained + self.shared.options.gather_time;
        while let Some(taken) = job.take() {
            if matches!(taken, Job::Wake) {
                job = self.next_job(jobs, until);
                continue;
            }
            let Job::Apply { batch, bytes, room, finished } = taken else {
                *next = Some(taken);
                break;
            };
            total += bytes;
            if total >= self.shared.options.gather_bytes || bytes >= FULL_BATCH_BYTES {
                until = Instant::now();
            }
            batches.push((batch.partition, batch.entries.last().map_or(0, |entry| entry.id.index), finished, room));
            waiting.extend(batch.entries.into_iter().map(|entry| (batch.partition, entry)));
            if total < MAX_GATHER_BYTES {
                job = self.next_job(jobs, until);
            }
        }
        let begun = Instant::now();
        let applied = self.apply(waiting).and_then(|()| self.prune());
        self.last_drained = Instant::now();
        if self.or_halt("applying", applied).is_none() {
            return false;
        }
        for (part, last, finished, room) in batches {
            drop(room);
            if self.is_blocked(part, last) {
                // Drop the sender without an answer, so that the caller looks up why the partition is blocked.
                continue;
            }
            // Sending fails if the caller no longer waits. The entries are applied anyway.
            let _ = finished.send(());
        }
        // Only now, so that nobody waits for it.
        let flushed = self.flush_due();
        self.background.yield_to(begun.elapsed());
        self.steps_until = Instant::now() + begun.elapsed().min(LONGEST_STEP);
        self.or_halt("applying", flushed).is_some()
    }

    /// The next job in the queue. If the queue is empty and no caller waits for the entries taken so far, this waits
    /// until `until` for another job.
    fn next_job(&self, jobs: &mpsc::Receiver<Job>, until: Instant) -> Option<Job> {
        let wait = || jobs.recv_timeout(until.saturating_duration_since(Instant::now())).ok();
        jobs.try_recv().ok().or_else(|| self.shared.waiters.hold_back(wait))
    }
}
