//! What all tasks of a leadership share: the proposer, the queues and the expiry of values.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use raftduck_consensus::{Group, Proposal, ProposeError};
use raftduck_model::{Command, CommandBody};
use raftduck_txn::Stamper;
use raftduck_wire::http::Space;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::clock::LogClock;
use crate::cluster_clock::ClusterClock;
use crate::directory::MetaView;
use crate::follower_memory::FollowerMemory;
use crate::lookahead::Lookahead;
use crate::rows::PartitionRows;
use crate::space::{SpaceNow, space_for};

#[derive(Clone)]
pub(crate) struct LeaderContext {
    pub group: Group,
    pub term: u64,
    /// Set before a cut is proposed. All that this leadership has checked and loaded holds only up to there.
    pub is_sealed: Arc<RwLock<bool>>,
    pub rows: Arc<Lookahead>,
    pub clock: LogClock,
    pub stamper: Arc<Mutex<Stamper>>,
    pub wall_clock: fn() -> u64,
    pub cluster_clock: ClusterClock,
    pub meta: MetaView,
    pub space: SpaceNow,
    pub follower_memory: FollowerMemory,
    /// The store's free KiB for jobs in replies that are not sent yet.
    pub reply_budget: Arc<Semaphore>,
}

impl LeaderContext {
    /// Proposes a command, in this term only.
    pub(crate) fn propose(&self, body: CommandBody) -> Proposal {
        self.propose_command(&Command::new(self.clock.at(Instant::now()), body))
    }

    pub(super) fn propose_command(&self, command: &Command) -> Proposal {
        // While the lock is held, no cut can come first.
        let is_sealed = self.is_sealed.read();
        if *is_sealed && !matches!(command.body, CommandBody::Cut(_)) {
            return Proposal::refused(ProposeError::NotLeader);
        }
        self.group.propose_in(self.term, |entry| command.encode_to(entry))
    }

    /// How full the fullest volume is that the next entry needs.
    pub(crate) fn space(&self) -> Space {
        space_for(&self.group, &self.space)
    }

    /// Bytes of memory that are left for keys and jobs on every store that has this partition, as far as the stores
    /// have reported.
    pub(crate) fn value_room(&self) -> usize {
        let status = self.group.status();
        let followers = status.borrow().followers.iter().map(|follower| follower.replica.store).collect::<Vec<_>>();
        let room = self.rows.value_room();
        self.follower_memory.least(followers).map_or(room, |least| least.min(room))
    }
}
