//! What older snapshots of a table need: when its transactions committed, and its deleted rows.

use std::time::Duration;

use raftduck_model::{LogTime, PartitionId, Slot, Stamp, TableId};
use serde::{Deserialize, Serialize};

use super::Ledger;
use super::records::Key;
use super::update::Draft;
use crate::time_travel::CommittedSpan;
use crate::visibility::Span;

/// The most commits that a partition keeps for a table. Beyond that, its history gets shorter.
/// Each takes about 12 bytes of memory.
pub const MAX_COMMITS: u32 = 250_000;
const BLOCK_COMMITS: usize = 64;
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
    /// The key of the block that is being filled.
    pub(super) block: (Stamp, Slot),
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

/// The writes of some settled transactions. A key for each would take ten times as much memory.
#[derive(Serialize, Deserialize)]
struct Block {
    /// Its key: the newest commit, and a number that tells it from other blocks with the same.
    key: (Stamp, Slot),
    /// The oldest write.
    first: Stamp,
    base: Stamp,
    commits: Vec<BlockCommit>,
}

/// It has differences of stamps, which take fewer bytes.
#[derive(Serialize, Deserialize)]
struct BlockCommit {
    /// From the block's base to the commit.
    stamp: i64,
    slot: Slot,
    /// From the first and the last write to the commit.
    first: i64,
    last: i64,
}

impl Block {
    fn add(&mut self, &CommittedSpan { span: Span { slot, first, last, .. }, stamp }: &CommittedSpan) {
        let since = |earlier: Stamp| stamp.0.wrapping_sub(earlier.0).cast_signed();
        self.commits.push(BlockCommit { stamp: since(self.base), slot, first: since(first), last: since(last) });
        (self.key.0, self.first) = (self.key.0.max(stamp), self.first.min(first));
    }

    fn is_full(&self) -> bool {
        self.commits.len() >= BLOCK_COMMITS
    }

    fn commits(self, table: TableId, partition: PartitionId) -> impl Iterator<Item = CommittedSpan> {
        self.commits.into_iter().map(move |BlockCommit { stamp, slot, first, last }| {
            let stamp = Stamp(self.base.0.wrapping_add_signed(stamp));
            let [first, last] = [first, last].map(|before| Stamp(stamp.0.wrapping_add_signed(-before)));
            CommittedSpan { span: Span { table, partition, slot, first, last }, stamp }
        })
    }

    fn key(&self, table: TableId) -> Key {
        Key::Commit(table, self.key.0, self.key.1)
    }
}

impl TableHistory {
    pub(super) fn new(table: TableId) -> Self {
        let [committed, written, deleted, horizon] = [Stamp::default(); 4];
        Self { table, committed, written, deleted, horizon, commits: 0, block: Default::default(), marks: Vec::new() }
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
    /// The settled writes to a table that committed after a stamp.
    pub fn committed_after(self, table: TableId, stamp: Stamp) -> Vec<CommittedSpan> {
        self.commits(table, stamp, Stamp::MAX)
    }

    /// Those of them that began up to the stamp.
    pub fn committed_later(self, table: TableId, stamp: Stamp) -> Vec<Span> {
        self.commits(table, stamp, stamp).into_iter().map(|commit| commit.span).collect()
    }

    fn commits(self, table: TableId, after: Stamp, begun: Stamp) -> Vec<CommittedSpan> {
        let (prefix, earlier) = (Key::commits(table), Key::Commit(table, after, Slot::MAX).bytes());
        let blocks = self.scan::<Block>(&prefix, &earlier).filter(|block| block.first <= begun);
        let commits = blocks.flat_map(|block| block.commits(table, self.partition));
        commits.filter(|commit| commit.stamp > after && commit.span.first <= begun).collect()
    }
}

impl Draft<'_> {
    pub(super) fn record_commits(&mut self, table: TableId, commits: &[CommittedSpan]) {
        let mut history = self.now().history(table);
        let newest = Key::Commit(table, history.block.0, history.block.1);
        let mut open = self.now().get::<Block>(newest).filter(|block| !block.is_full());
        if open.is_some() {
            self.delete(newest);
        }
        for commit @ &CommittedSpan { span, stamp } in commits {
            let key = (stamp, Slot((history.block.1.0 + 1) % Slot::MAX.0));
            let block = open.get_or_insert(Block { key, first: span.first, base: stamp, commits: Vec::new() });
            block.add(commit);
            (history.committed, history.commits, history.block) =
                (history.committed.max(stamp), history.commits + 1, block.key);
            history.mark(self.time, stamp);
            if let Some(full) = open.take_if(|block| block.is_full()) {
                self.put(full.key(table), &full);
            }
        }
        if let Some(block) = open {
            self.put(block.key(table), &block);
        }
        while history.commits > MAX_COMMITS {
            let Some(oldest) = self.now().scan::<Block>(&Key::commits(table), &[]).next() else { break };
            self.forget_blocks(&mut history, [oldest]);
        }
        self.put(Key::Table(table), &history);
    }

    fn forget_blocks(&mut self, history: &mut TableHistory, blocks: impl IntoIterator<Item = Block>) {
        for block in blocks {
            self.delete(block.key(history.table));
            (history.horizon, history.commits) =
                (history.horizon.max(block.key.0), history.commits.saturating_sub(block.commits.len() as u32));
        }
    }

    /// Returns the stamp up to which deleted rows can go. A horizon of [`Stamp::MAX`] is for a dropped table.
    pub(super) fn expire(&mut self, table: TableId, horizon: Stamp) -> Stamp {
        let mut history = self.now().history(table);
        history.horizon = history.horizon.max(horizon);
        let is_expired = |block: &Block| block.key.0 <= history.horizon;
        let expired: Vec<_> = self.now().scan(&Key::commits(table), &[]).take_while(is_expired).collect();
        self.forget_blocks(&mut history, expired);
        let kept = self.now().committed_later(table, history.horizon);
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

#[cfg(test)]
mod tests {
    use raftduck_model::LogIndex;
    use raftduck_model::kv::{Changes, KeyValues, KeyView};
    use raftduck_model::ledger::{LedgerCommand, LedgerOp, PartWrite, TxnId, Writer};

    use super::*;
    use crate::Effect;

    const TABLE: TableId = TableId(1);
    const PARTITION: PartitionId = PartitionId(1);

    fn read<T>(keys: &KeyValues, read: impl FnOnce(Ledger<'_>) -> T) -> T {
        read(Ledger { partition: PARTITION, keys: KeyView { before: keys, since: &Changes::new() } })
    }

    fn apply(keys: &mut KeyValues, stamp: Stamp, op: LedgerOp) -> Effect {
        let update = read(keys, |ledger| ledger.apply(&LedgerCommand { stamp, op }, LogIndex(1), LogTime(0), false));
        keys.change(&update.changes.into_iter().map(|change| (change.key, (LogIndex(1), change.value))).collect());
        update.effect
    }

    #[test]
    fn commits_are_found_and_expire_in_whichever_order_they_were_settled() {
        const COUNT: u64 = 300;
        let (mut keys, mut all) = (KeyValues::default(), Vec::new());
        let txn = |number| TxnId { home: PartitionId(2), number };
        for number in 0..COUNT {
            let (first, writer) = (Stamp::FIRST.plus(10 * number), Some(Writer { txn: txn(number), epoch: 0 }));
            let parts = vec![PartWrite { writer, deletes: true, bytes: 1 }];
            apply(&mut keys, first, LedgerOp::Write { table: TABLE, parts });
            let span = Span { table: TABLE, partition: PARTITION, slot: Slot(number as u16 + 1), first, last: first };
            all.push(CommittedSpan { span, stamp: first.plus(1 + number * 37 % 100) });
        }
        let end = Stamp::FIRST.plus(20 * COUNT);
        let mut commits = (0..COUNT).map(|number| number ^ 3).map(|number| (txn(number), all[number as usize].stamp));
        for count in [1, 2, 61, 1, 150, 85] {
            apply(&mut keys, end, LedgerOp::Settle { commits: commits.by_ref().take(count).collect() });
        }
        assert!(keys.bytes() < 14 * COUNT as usize, "{}", keys.bytes());
        for horizon in (0..12 * COUNT).step_by(171).map(|ticks| Stamp::FIRST.plus(ticks)) {
            let effect = apply(&mut keys, end, LedgerOp::Expire { table: TABLE, horizon });
            all.retain(|commit| commit.stamp > horizon);
            let mut found = read(&keys, |ledger| ledger.committed_after(TABLE, horizon));
            found.sort();
            assert_eq!(found, all);
            let purged = all.iter().map(|commit| commit.span.first.previous()).fold(horizon, Stamp::min);
            assert_eq!(effect, Effect::Purge(TABLE, purged));
        }
        assert_eq!(
            read(&keys, |ledger| (ledger.history(TABLE).commits, ledger.commits(TABLE, Stamp(0), end))),
            (0, vec![])
        );
    }
}
