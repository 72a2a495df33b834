//! Asks each store once what tables take there, and computes from that what one copy of each takes.

use std::collections::HashMap;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use raftduck_model::meta::Partition;
use raftduck_model::{Table, TableId};
use raftduck_wire::proto::store::{TableUsage, UsageRequest, UsageResponse};
use tokio::time::{Instant, timeout_at};

use crate::Execution;

/// How long a statement waits for the stores, if that is at most half of its remaining time.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// How long it waits for further stores once those that have answered have all partitions.
const GRACE: Duration = Duration::from_secs(1);

/// What one copy of a table takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub rows: u64,
    pub table_bytes: u64,
    pub history_bytes: u64,
    pub index_bytes: u64,
    pub moved_bytes: u64,
    /// The bytes of all copies on volumes together.
    pub all_replicas_bytes: u64,
}

/// The usage of those tables whose partitions all have a store that answers in time. One of level 9 refuses the call.
pub(crate) async fn of(work: Execution<'_>, tables: &[&Table], rows_only: bool) -> HashMap<TableId, Usage> {
    if tables.is_empty() {
        return HashMap::new();
    }
    let view = work.control.view();
    let request = UsageRequest { tables: tables.iter().map(|table| table.id.0).collect(), rows_only };
    let mut calls = FuturesUnordered::new();
    for mut store in view.connected().filter_map(|store| work.control.stores.client(store)) {
        let request = request.clone();
        calls.push(async move { store.usage(request).await });
    }
    let mut deadline = Instant::now() + MAX_WAIT.min(work.asked.time_left() / 2);
    let mut answers = Vec::new();
    while let Ok(Some(answer)) = timeout_at(deadline, calls.next()).await {
        answers.extend(answer.ok().map(tonic::Response::into_inner));
        if Coverage::of(&view.meta.partitions, &answers).is_some() {
            deadline = deadline.min(Instant::now() + GRACE);
        }
    }
    let divided = Coverage::of(&view.meta.partitions, &answers);
    let replicated = Coverage::of(view.meta.everywhere.as_slice(), &answers);
    let usage = tables.iter().filter_map(|table| {
        let coverage = if table.is_replicated() { replicated } else { divided };
        Some((table.id, coverage?.usage(table.id, &answers)))
    });
    usage.collect()
}

/// How many replicas of a table's partitions the answers are about.
#[derive(Clone, Copy)]
struct Coverage {
    partitions: usize,
    /// At least one for each partition, and so never 0.
    answered: usize,
    replicas: usize,
}

impl Coverage {
    /// None if a partition is in no answer, since all rows of a table may be there.
    fn of(partitions: &[Partition], answers: &[UsageResponse]) -> Option<Self> {
        let mut coverage = Self { partitions: partitions.len(), answered: 0, replicas: 0 };
        for partition in partitions {
            let answered = answers.iter().filter(|answer| answer.partitions.contains(&partition.id.0)).count();
            if answered == 0 {
                return None;
            }
            coverage.answered += answered;
            // During a move, there is one more.
            coverage.replicas += partition.replicas.len().max(answered);
        }
        (coverage.answered > 0).then_some(coverage)
    }

    /// The rows are exact if the answers have each partition equally often.
    fn usage(self, table: TableId, answers: &[UsageResponse]) -> Usage {
        let scaled = |field: fn(&TableUsage) -> u64, replicas: usize| {
            let parts = answers.iter().filter_map(|answer| answer.tables.get(&table.0));
            let sum: u128 = parts.map(|part| u128::from(field(part))).sum();
            (sum * replicas as u128).div_ceil(self.answered as u128) as u64
        };
        Usage {
            rows: scaled(|part| part.rows, self.partitions),
            table_bytes: scaled(|part| part.table_bytes, self.partitions),
            history_bytes: scaled(|part| part.history_bytes, self.partitions),
            index_bytes: scaled(|part| part.index_bytes, self.partitions),
            moved_bytes: scaled(|part| part.moved_bytes, self.partitions),
            all_replicas_bytes: scaled(|part| part.table_bytes + part.history_bytes + part.index_bytes, self.replicas),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::meta::{PartitionState, Replica};
    use raftduck_model::{PartitionId, ReplicaId, StoreId};

    use super::*;

    /// That of a table in three partitions with two replicas, each with 10 rows of 8 bytes, if these stores answer.
    fn usage(stores: &[[u32; 2]]) -> Option<(u64, u64, u64)> {
        let replica = || Replica { id: ReplicaId(1), store: StoreId(uuid::Uuid::nil()) };
        let partitions = [1, 2, 3].map(|id| Partition {
            id: PartitionId(id),
            replicas: vec![replica(), replica()],
            state: PartitionState::Created,
            change: None,
        });
        let part = TableUsage { rows: 20, table_bytes: 160, ..TableUsage::default() };
        let answer = |held: &[u32; 2]| UsageResponse { partitions: held.to_vec(), tables: [(7, part)].into() };
        let answers = Vec::from_iter(stores.iter().map(answer));
        let usage = Coverage::of(&partitions, &answers)?.usage(TableId(7), &answers);
        Some((usage.rows, usage.table_bytes, usage.all_replicas_bytes))
    }

    #[test]
    fn a_size_is_known_while_each_partition_has_a_store_that_answers() {
        assert_eq!(usage(&[[1, 2], [2, 3], [3, 1]]), Some((30, 240, 480)));
        assert_eq!(usage(&[[1, 2], [2, 3]]), Some((30, 240, 480)));
        assert_eq!(usage(&[[1, 2]]), None);
    }
}
