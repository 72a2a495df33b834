//! A partition's leader moves old rows to files, and brings back those that a statement changes. See
//! [`raftduck_model::tier`].

pub(crate) mod mover;
mod policy;
pub(crate) mod progress;
pub(crate) mod recall;

use std::time::Duration;

use raftduck_consensus::group::COMMAND_BYTES;
use raftduck_consensus::machine::ApplyWaiter;
use raftduck_model::tier::{self, Slices, TierChange};
use raftduck_model::{Command, CommandBody, LogIndex, LogTime, PartitionId, TableId};
use raftduck_wire::http::Space;
use tokio::time::timeout;

use crate::local_replica::LocalReplica;
use crate::member::Member;
use crate::rows::{Decision, PartitionRows, Range, Tier, decided};
use crate::space::{may_propose, space_for};

/// How long an entry may take until it is applied here.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum TierError {
    /// Something else has come first, or this replica no longer leads. A further attempt needs no pause.
    #[error("the rows have changed meanwhile")]
    Overtaken,
    #[error("a volume of the partition is too full")]
    Full,
    #[error("{0}")]
    Files(String),
}

impl From<String> for TierError {
    fn from(message: String) -> Self {
        Self::Files(message)
    }
}

/// One partition that this store leads.
#[derive(Clone, Copy)]
pub(crate) struct Led<'a> {
    pub member: &'a Member,
    pub local: &'a LocalReplica,
    pub rows: &'a dyn PartitionRows,
    pub tier: &'a dyn Tier,
}

impl<'a> Led<'a> {
    /// None for the meta group, and if the store has no files.
    pub(crate) fn new(member: &'a Member, local: &'a LocalReplica) -> Option<Self> {
        Some(Self { member, local, rows: local.rows.as_deref()?, tier: member.rows.tier()? })
    }

    pub(crate) fn partition(self) -> PartitionId {
        PartitionId(self.local.id().0)
    }

    pub(crate) fn slices(self, table: TableId) -> Slices {
        self.tier.slices(self.partition(), table)
    }

    fn space(self) -> Space {
        space_for(&self.local.group, &self.member.space_now)
    }

    /// Those that have slices.
    pub(crate) fn tables(self) -> Vec<TableId> {
        let next = |before: Option<&TableId>| {
            let after = before.map_or_else(Vec::new, |table| tier::prefix(TableId(table.0 + 1)));
            let found = self.rows.values(Range { prefix: &tier::SLICES, after: &after, limit: 1, bytes: 0 });
            tier::table_of(&found.first()?.0)
        };
        std::iter::successors(next(None), |table| next(Some(table))).collect()
    }

    /// Returns the entry, once it has taken effect here.
    async fn change(self, change: TierChange) -> Result<LogIndex, TierError> {
        let (table, offloaded, body) = (change.table, change.offloaded.clone(), CommandBody::Tier(change));
        let bytes = Command::new(LogTime::default(), body.clone()).encode().len();
        if bytes > COMMAND_BYTES {
            return Err(TierError::Files(format!("an entry for moved rows would take {bytes} bytes")));
        }
        let applied = async {
            let permit = self.member.flow_control.acquire(table, bytes, Some(&offloaded)).await;
            if !may_propose(self.space(), bytes) {
                return Err(TierError::Full);
            }
            let proposal = self.local.leadership().ok_or(TierError::Overtaken)?.propose(body);
            let _waiter = ApplyWaiter::new(self.rows);
            let Decision::Done { held: true, index } = decided(proposal).await else {
                return Err(TierError::Overtaken);
            };
            permit.into_iter().for_each(|permit| self.member.flow_control.hold(self.local.id(), index, permit));
            Ok(index)
        };
        timeout(ENTRY_TIMEOUT, applied).await.unwrap_or(Err(TierError::Overtaken))
    }
}

impl Member {
    /// The share of their files that the partitions have which this store leads.
    pub fn moved_bytes(&self) -> u64 {
        let replicas = self.replicas();
        let led = replicas.iter().filter(|local| local.is_ready()).filter_map(|local| Led::new(self, local));
        let tables = led.flat_map(|led| led.tables().into_iter().map(move |table| led.slices(table)));
        tables.map(|slices| slices.iter().map(|slice| slice.share(slice.file.bytes)).sum::<u64>()).sum()
    }

    /// The number of tables whose last move of rows has failed here.
    pub fn failing_moves(&self) -> usize {
        self.tiering.failing_tables()
    }
}
