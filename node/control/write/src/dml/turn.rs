//! Lets a gateway's statements take turns in a table after a conflict, so that none loses every time.

use std::time::Duration;

use raftduck_cluster::table_locks::{Access, Lock};
use raftduck_model::Table;
use raftduck_query::Execution;
use tokio::time::timeout;

use crate::atomic::Atomic;

/// A statement goes on without its turn after this time.
const TURN_TIME: Duration = Duration::from_secs(2);
/// Enough for a retry. A new statement waits no longer, since it may need other rows.
const YIELD_TIME: Duration = Duration::from_millis(100);

/// Waits for this gateway's other writes that have met a conflict in the table.
pub async fn take_turn(work: Execution<'_>, table: &Table) -> Option<Lock> {
    lock(work, table, Access::Exclusive, TURN_TIME).await
}

/// Gives such writes a head start. Otherwise the winner's next statement would overtake them again. A transaction that has
/// written does not yield: they may be waiting for it.
pub(super) async fn yield_to_retries(work: Execution<'_>, atomic: &Atomic<'_>, table: &Table) {
    if atomic.transaction.id().is_none() {
        lock(work, table, Access::Shared, YIELD_TIME).await;
    }
}

async fn lock(work: Execution<'_>, table: &Table, access: Access, patience: Duration) -> Option<Lock> {
    timeout(patience.min(work.asked.time_left() / 2), work.control.table_locks.take(table.id, access)).await.ok()
}
