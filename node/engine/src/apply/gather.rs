//! Takes the waiting entries of all partitions. If no caller waits for them, transactions keep a distance, so that each
//! has many entries. An entry after a pause is applied at once: queries read such rows with less work than others.

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use raftduck_model::{Command, CommandBody, PartitionId, Payload};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::entry::{ApplyBatch, EngineEntry};
use super::schedule::SLOW_DELETION_ROWS;
use super::{Applier, Job, LONGEST_STEP};
use crate::store::options::MAX_GATHER_BYTES;

/// A partition passes hardly more bytes before these are applied. If they were held back, it would fall behind.
const FULL_BATCH_BYTES: usize = 4 << 20;
/// For how long one drain takes further jobs between slow deletions. Work in the background waits meanwhile.
const MAX_INTERLEAVING: Duration = Duration::from_millis(500);

/// What a [`Job::Apply`] has brought.
struct Gathered {
    batch: ApplyBatch,
    room: OwnedSemaphorePermit,
    finished: oneshot::Sender<()>,
}

impl Applier {
    /// Applies the entries of this job and of the jobs behind it. Stops at a job of another kind, and leaves it in `next`.
    /// Returns false if the store has halted.
    pub(super) fn drain(&mut self, first: Job, jobs: &mpsc::Receiver<Job>, next: &mut Option<Job>) -> bool {
        let mut gathered = self.gather(Some(first), jobs, next, self.last_drained + self.shared.options.gather_time);
        let begun = Instant::now();
        while !gathered.is_empty() {
            let mut postponed = Vec::new();
            if next.is_none() && begun.elapsed() < MAX_INTERLEAVING {
                let parts = postponed_partitions(&Vec::from_iter(gathered.iter().map(|it| &it.batch)));
                postponed.extend(gathered.extract_if(.., |it| parts.contains(&it.batch.partition)));
            }
            if !self.apply_gathered(gathered) {
                return false;
            }
            gathered = postponed;
            if !gathered.is_empty() {
                gathered.extend(self.gather(jobs.try_recv().ok(), jobs, next, begun));
            }
        }
        // Only now, so that nobody waits for it.
        let flushed = self.flush_due();
        self.background.yield_to(begun.elapsed());
        self.steps_until = Instant::now() + begun.elapsed().min(LONGEST_STEP);
        self.or_halt("applying", flushed).is_some()
    }

    /// Takes this job and those behind it, up to [`MAX_GATHER_BYTES`].
    fn gather(
        &self,
        mut job: Option<Job>,
        jobs: &mpsc::Receiver<Job>,
        next: &mut Option<Job>,
        mut until: Instant,
    ) -> Vec<Gathered> {
        let (mut gathered, mut total) = (Vec::new(), 0);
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
            gathered.push(Gathered { batch, room, finished });
            if total < MAX_GATHER_BYTES {
                job = self.next_job(jobs, until);
            }
        }
        gathered
    }

    /// Returns false if the store has halted.
    fn apply_gathered(&mut self, gathered: Vec<Gathered>) -> bool {
        let (mut waiting, mut batches) = (Vec::new(), Vec::new());
        for Gathered { batch, room, finished } in gathered {
            batches.push((batch.partition, batch.entries.last().map_or(0, |entry| entry.id.index), finished, room));
            waiting.extend(batch.entries.into_iter().map(|entry| (batch.partition, entry)));
        }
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
        true
    }

    /// The next job in the queue. If the queue is empty and no caller waits for the entries taken so far, this waits
    /// until `until` for another job.
    fn next_job(&self, jobs: &mpsc::Receiver<Job>, until: Instant) -> Option<Job> {
        let wait = || jobs.recv_timeout(until.saturating_duration_since(Instant::now())).ok();
        jobs.try_recv().ok().or_else(|| self.shared.waiters.hold_back(wait))
    }
}

/// All but the first of the partitions with a slow deletion and no awaited entry. They take turns with the entries that
/// arrive meanwhile, so that a statement's commit need not wait for the followers of its other partitions.
fn postponed_partitions(batches: &[&ApplyBatch]) -> BTreeSet<PartitionId> {
    let having = |test: fn(&EngineEntry) -> bool| {
        batches.iter().filter(move |batch| batch.entries.iter().any(test)).map(|batch| batch.partition)
    };
    let awaited = BTreeSet::from_iter(having(|entry| entry.done.is_some()));
    let slow = having(|entry| entry.done.is_none() && is_slow_deletion(entry));
    let slow = Vec::from_iter(slow.filter(|part| !awaited.contains(part)));
    slow.iter().copied().filter(|part| Some(part) != slow.first()).collect()
}

fn is_slow_deletion(entry: &EngineEntry) -> bool {
    let Payload::Command(bytes) = &entry.payload else { return false };
    match Command::decode(bytes.clone()).map(|command| command.body) {
        Ok(CommandBody::Rewrite(rewrite) | CommandBody::Upsert(rewrite, _)) => {
            rewrite.gone.rows() >= SLOW_DELETION_ROWS
        }
        Ok(CommandBody::Tier(change)) => change.offloaded.rows() >= SLOW_DELETION_ROWS,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::{
        BodyDigest, KeyDigest, LogId, LogTime, Part, ReplicaId, Rewrite, RowIds, SchemaVersion, TableId,
    };

    use super::*;

    fn deletion(partition: u32, rows: u32, is_awaited: bool) -> ApplyBatch {
        let part = Part { key: KeyDigest(0), body: BodyDigest(0), rows: 0, data: Default::default() };
        let gone = RowIds::new((0..rows).map(|row| (1, row)).collect());
        let body = CommandBody::Rewrite(Rewrite { table: TableId(1), version: SchemaVersion(1), part, gone });
        let entry = EngineEntry {
            id: LogId { term: 1, leader: ReplicaId(1), index: 1 },
            payload: Payload::Command(Command::new(LogTime(1), body).encode()),
            done: is_awaited.then(|| Box::new(|_| {}) as _),
        };
        ApplyBatch { partition: PartitionId(partition), entries: vec![entry] }
    }

    #[test]
    fn slow_deletions_that_nobody_awaits_go_one_partition_at_a_time() {
        let batches = [
            deletion(1, 2_000, true),
            deletion(2, 2_000, false),
            deletion(5, 2_000, false),
            deletion(3, 2_000, false),
            deletion(4, 1, false),
            deletion(2, 1, true),
            deletion(5, 2_000, false),
        ];
        assert_eq!(postponed_partitions(&batches.each_ref()), [PartitionId(3)].into());
    }
}
