//! Gives a leadership's entries their stamps, and closes its partition for readers.

use std::time::Duration;

use raftduck_consensus::Proposal;
use raftduck_model::ledger::{LedgerCommand, LedgerOp};
use raftduck_model::{Command, CommandBody, Feature, LogIndex, Stamp};
use tokio::time::{Instant, timeout_at};

use super::context::LeaderContext;
use crate::space::may_propose;

/// An entry that is not committed in this time may never have been proposed.
const COMMIT_TIME: Duration = Duration::from_millis(200);

impl LeaderContext {
    /// Whether writes get stamps.
    pub(super) fn has_stamps(&self) -> bool {
        self.stamper.lock().has_begun() || self.meta.borrow().has(Feature::Transactions)
    }

    /// Proposes a command with stamps above `after`.
    pub(super) fn propose_stamped(&self, op: LedgerOp, after: Stamp, body: CommandBody) -> Proposal {
        let now = Stamp::at(self.cluster_clock.now((self.wall_clock)()));
        let after = after.max(self.meta.borrow().recovered_stamp);
        // The lock keeps the entries in the order of their stamps.
        let mut stamper = self.stamper.lock();
        let stamp = stamper.take(now, after, op.stamps());
        let command = Command { time: self.clock.at(Instant::now()), ledger: Some(LedgerCommand { stamp, op }), body };
        self.propose_command(&command)
    }

    /// Returns an entry after which none gets a stamp up to this one. None if the leadership has ended. The entries of
    /// earlier terms must be previewed, and the caller has to set a timeout.
    pub(super) async fn close(self, stamp: Stamp) -> Option<LogIndex> {
        if stamp < Stamp::FIRST {
            return self.rows.position();
        }
        let (promise, mut positions) = (self.stamper.lock().promise(stamp), self.rows.positions());
        let mut tick_at = Instant::now() + if promise.needs_entry() { Duration::ZERO } else { COMMIT_TIME };
        loop {
            positions.mark_unchanged();
            let committed = self.rows.with_ledger(|ledger| ledger.stamp());
            // What a later leader has written reserves stamps for that one.
            self.group.last_vote().filter(|(term, _)| *term == self.term && !*self.is_sealed.read())?;
            if promise.is_kept(committed) {
                return self.rows.position_of_ledger();
            }
            if Instant::now() >= tick_at {
                if may_propose(self.space(), 0) {
                    drop(self.propose_stamped(LedgerOp::Tick, stamp, CommandBody::Empty));
                }
                tick_at = Instant::now() + COMMIT_TIME;
            }
            let _ = timeout_at(tick_at, positions.changed()).await;
        }
    }
}
