//! The read transaction in which a partition is exported, or its inventory taken.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::running::{Query, RegisteredQuery};
use raftduck_model::PartitionId;

use super::incoming::Incoming;
use super::inventory::{Inventory, Rows};
use crate::apply::catalog::staging_id;
use crate::store::shared::Shared;
use crate::system_tables::values::ValueLayout;
use crate::write_buffer::Scope;

/// A copy has no time limit. It ends when its caller gives up, or when the store needs its memory or a checkpoint.
pub(crate) fn register(shared: &Shared) -> RegisteredQuery {
    shared.running.register(Instant::now() + Duration::from_secs(u32::MAX.into()))
}

/// Begins the transaction, and calls `look` while the state in memory is the one that it sees.
pub(crate) fn begin<T>(
    shared: &Shared,
    connection: &Connection,
    query: &Query,
    part: PartitionId,
    look: impl FnOnce() -> Result<T, Fault>,
) -> Result<T, Fault> {
    // Hold the journal's lock, so that no transaction is written meanwhile, and flush the journal. So the position and
    // the keys match the rows.
    let mut journal = shared.checkpoints.journal();
    shared.flush_buffer(connection, &journal, Scope::Partition(part))?;
    journal.flush(connection, ValueLayout::at(shared.schemas.level()))?;
    // With this lock, the state in memory includes the last commit.
    let _between_commits = shared.commits.read();
    connection.execute_batch("BEGIN TRANSACTION READ ONLY; FROM store.main.format")?;
    // Count as a reader only now. A checkpoint that re-attaches the file waits for all readers, and the lock of the
    // journal above waits for that checkpoint. Also, the writing of the journal must not be interrupted.
    query.reads_on(connection);
    look()
}

/// Leaves out hidden rows and those with an alias, since the install deletes them.
pub(crate) fn inventory(shared: &Shared, connection: &Connection, incoming: &Incoming) -> Result<Inventory, Fault> {
    let (part, registered) = (incoming.part, register(shared));
    registered.0.on(connection, |connection| {
        let all = begin(shared, connection, &registered.0, part, || {
            let tables =
                BTreeSet::from_iter([part, staging_id(part)].into_iter().flat_map(|id| shared.schemas.tables(id)));
            let stored = tables.into_iter().map(|table| shared.table_rows(table, [part]));
            let own = format!("_part = {part}");
            Ok(Vec::from_iter(stored.flat_map(|rows| Rows::both(rows.table, rows.live(), rows.past_table(), &own))))
        })?;
        Inventory::take(connection, incoming.stream, incoming.first_new, &all)
    })
}
