//! The log entries for the rows that a statement has found.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arrow::array::RecordBatch;
use raftduck_cluster::route::split::{cut, partitions_of};
use raftduck_cluster::route::{Part, Spread};
use raftduck_model::{PartitionId, Table};
use raftduck_query::{Execution, StatementError};

use crate::dml::found::FoundRows;
use crate::dml::replace::{DELETIONS_PER_ENTRY, replacement, take};
use crate::dml::spool::{Spool, Spooled};

/// The most parts, and about the most bytes of them, that are written at once.
const BATCH_PARTS: usize = 64;
const BATCH_BYTES: usize = 32 << 20;

pub struct PlannedPart {
    pub part: Part,
    /// The number of rows that it inserts, updates or deletes.
    pub rows: u64,
}

#[derive(Default)]
pub(super) struct Plan {
    pub parts: Vec<PlannedPart>,
    /// These insert the rows that `parts` only delete, since they get other keys. They are written last.
    pub moved: Vec<PlannedPart>,
}

pub(super) struct Planner {
    pub table: Arc<Table>,
    /// Whether all rows are deleted.
    pub deletes: bool,
    /// Whether rows are moved even if they stay in their partitions.
    pub moves_all: bool,
    pub returns: bool,
    pub spread: Spread,
}

impl Planner {
    /// Also returns the rows for RETURNING.
    pub(super) fn plan(&self, found: &FoundRows) -> Result<(Plan, Option<RecordBatch>), StatementError> {
        let (sizes, id) = (found.sizes()?, |row: &u32| found.id(*row));
        let mut targets = vec![None; found.ids.len()];
        for (partition, rows) in
            partitions_of(&found.values, &self.table, self.spread)?.iter().filter(|_| !self.deletes)
        {
            for row in rows.iter().filter(|row| !found.is_deleted(**row)) {
                let stays = id(row).filter(|_| self.table.key().is_none());
                targets[*row as usize] = Some(stays.map_or(*partition, |id| id.partition));
            }
        }
        let target = |row: &u32| targets.get(*row as usize).copied().flatten();
        let mut by_partition = BTreeMap::<PartitionId, Vec<u32>>::new();
        for row in 0..found.ids.len() as u32 {
            if let Some(partition) = id(&row).map(|id| id.partition).or(target(&row)) {
                by_partition.entry(partition).or_default().push(row);
            }
        }
        let (mut plan, mut moved, mut all) = (Plan::default(), BTreeMap::<_, Vec<u32>>::new(), Vec::new());
        for (partition, mut rows) in by_partition {
            rows.sort_by_key(id);
            // A join finds a row once for each match. The first one counts.
            rows.dedup_by(|one, other| id(one).is_some() && id(one) == id(other));
            let stays = |row: &u32| target(row) == Some(partition) && !self.moves_all;
            let entries =
                if rows.iter().any(stays) { cut(&rows, &sizes) } else { rows.chunks(DELETIONS_PER_ENTRY).collect() };
            for rows in entries {
                let new = take(&found.values, rows.iter().copied().filter(stays))?;
                let part = replacement(partition, &new, rows.iter().filter_map(id))?;
                plan.parts.push(PlannedPart { part, rows: rows.len() as u64 });
            }
            for (row, target) in rows.iter().filter(|row| !stays(row)).filter_map(|row| Some((*row, target(row)?))) {
                moved.entry(target).or_default().push(row);
            }
            all.extend(rows);
        }
        for (partition, rows) in moved {
            for rows in cut(&rows, &sizes) {
                let new = take(&found.values, rows.iter().copied())?;
                plan.moved.push(PlannedPart { part: replacement(partition, &new, [].into_iter())?, rows: 0 });
            }
        }
        Ok((plan, self.returns.then(|| take(&found.returned()?, all)).transpose()?))
    }
}

/// The plan of a large statement, mostly on the gateway's disk.
pub(super) struct SpooledPlan {
    spool: Spool,
    parts: VecDeque<SpooledPart>,
    moved: VecDeque<SpooledPart>,
}

struct SpooledPart {
    /// Without its bytes.
    planned: PlannedPart,
    data: Spooled,
    gone: Spooled,
}

impl SpooledPlan {
    pub(super) fn new(work: Execution<'_>) -> Self {
        Self { spool: Spool::new(work), parts: VecDeque::new(), moved: VecDeque::new() }
    }

    pub(super) async fn add(&mut self, plan: Plan) -> Result<(), StatementError> {
        for (queue, parts) in [(&mut self.parts, plan.parts), (&mut self.moved, plan.moved)] {
            for mut planned in parts {
                let data = self.spool.push(std::mem::take(&mut planned.part.data)).await?;
                let gone = self.spool.push(std::mem::take(&mut planned.part.gone)).await?;
                queue.push_back(SpooledPart { planned, data, gone });
            }
        }
        Ok(())
    }

    /// The next parts to write together.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<PlannedPart>>, StatementError> {
        let queue = if self.parts.is_empty() { &mut self.moved } else { &mut self.parts };
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < BATCH_PARTS
            && bytes < BATCH_BYTES
            && let Some(SpooledPart { mut planned, data, gone }) = queue.pop_front()
        {
            bytes += data.size() + gone.size();
            (planned.part.data, planned.part.gone) = (data.read().await?, gone.read().await?);
            batch.push(planned);
        }
        Ok(Some(batch).filter(|batch| !batch.is_empty()))
    }
}
