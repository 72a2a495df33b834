//! What older snapshots of a table need: when its transactions committed, and its deleted rows.

use std::time::Duration;

use raftduck_model::{LogTime, Slot, Stamp, TableId};
use serde::{Deserialize, Serialize};

use super::Ledger;
use super::intents::Intent;
use super::records::Key;
use super::update::Draft;

/// The most commits that a partition keeps for a table. Beyond that, its history gets shorter.
pub const MAX_COMMITS: u32 = 10_000;
/// History expires in steps of this time, or of this share of its length.
const MIN_STEP: Duration = Duration::from_secs(10);
const STEPS: u64 = 8;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TableHistory {
    pub table: TableId,
    /// A snapshot from this stamp on has all writes that are settled.
    pub committed: Stamp,
    /// The stamps of the newest write, and of the newest that may have deleted rows.
    pub written: Stamp,
    pub deleted: Stamp,
    /// The oldest stamp at which the table can be read.
    pub horizon: Stamp,
    pub(super) commits: u32,
    /// The steps in which something has to expire, oldest first.
    pub(super) marks: Vec<Mark>,
}

/// Log time measures the age, since a wrong clock can move stamps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Mark {
    began: LogTime,
    ended: LogTime,
    stamp: Stamp,
}

/// The writes of a settled transaction.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct SettledCommit {
    pub stamp: Stamp,
    pub slot: Slot,
    pub first: Stamp,
    pub last: Stamp,
}

impl TableHistory {
    pub(super) fn new(table: TableId) -> Self {
        let [committed, written, deleted, horizon] = [Stamp::default(); 4];
        Self { table, committed, written, deleted, horizon, commits: 0, marks: Vec::new() }
    }

    /// The horizon for a history of this length, if anything would expire.
    pub fn due(&self, now: LogTime, length: Duration) -> Option<Stamp> {
        let is_due = |mark: &&Mark| Duration::from_micros(now.0.saturating_sub(mark.ended.0)) >= length;
        self.marks.iter().take_while(is_due).map(|mark| mark.stamp).max()
    }

    pub(super) fn mark(&mut self, now: LogTime, stamp: Stamp) {
        let length = self.marks.first().map_or(0, |oldest| now.0.saturating_sub(oldest.began.0));
        let step = (length / STEPS).max(MIN_STEP.as_micros() as u64);
        match self.marks.last_mut() {
            Some(last) if now.0 < last.began.0 + step => (last.ended, last.stamp) = (now, last.stamp.max(stamp)),
            _ => self.marks.push(Mark { began: now, ended: now, stamp }),
        }
    }
}

impl Ledger<'_> {
    pub(super) fn commits_after(self, table: TableId, stamp: Stamp) -> Vec<SettledCommit> {
        self.scan(&Key::commits(table), &Key::Commit(table, stamp, Slot::MAX).bytes()).collect()
    }

    fn oldest_commit(self, table: TableId) -> Option<SettledCommit> {
        self.scan(&Key::commits(table), &[]).next()
    }
}

impl Draft<'_> {
    pub(super) fn record_commit(&mut self, table: TableId, intent: &Intent, stamp: Stamp) {
        let Intent { slot, first, last, .. } = *intent;
        let mut history = self.now().history(table);
        self.put(Key::Commit(table, stamp, slot), &SettledCommit { stamp, slot, first, last });
        (history.committed, history.commits) = (history.committed.max(stamp), history.commits + 1);
        history.mark(self.time, stamp);
        if history.commits > MAX_COMMITS
            && let Some(oldest) = self.now().oldest_commit(table)
        {
            self.delete(Key::Commit(table, oldest.stamp, oldest.slot));
            (history.horizon, history.commits) = (history.horizon.max(oldest.stamp), MAX_COMMITS);
        }
        self.put(Key::Table(table), &history);
    }

    /// Returns the stamp up to which deleted rows can go. A horizon of [`Stamp::MAX`] is for a dropped table.
    pub(super) fn expire(&mut self, table: TableId, horizon: Stamp) -> Stamp {
        let mut history = self.now().history(table);
        history.horizon = history.horizon.max(horizon);
        let commits = self.now().commits_after(table, Stamp::default());
        let (expired, kept) = commits.split_at(commits.partition_point(|commit| commit.stamp <= history.horizon));
        expired.iter().for_each(|commit| self.delete(Key::Commit(table, commit.stamp, commit.slot)));
        history.commits = kept.len() as u32;
        history.marks.retain(|mark| mark.stamp > history.horizon);
        let intents = self.now().intents().into_iter().filter(|intent| intent.tables.contains(&table));
        let firsts = intents.map(|intent| intent.first).chain(kept.iter().map(|commit| commit.first));
        let purged = firsts.map(Stamp::previous).fold(history.horizon, Stamp::min);
        if horizon == Stamp::MAX {
            self.delete(Key::Table(table));
        } else {
            // The horizon may follow a deletion that is not committed, and the newest snapshot must not be below it.
            history.committed = history.committed.max(history.horizon);
            self.clock.committed = self.clock.committed.max(history.horizon);
            if purged < history.horizon {
                history.mark(self.time, history.horizon);
            }
            self.put(Key::Table(table), &history);
        }
        purged
    }
}
