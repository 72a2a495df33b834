//! This store's statistics: bytes, running queries, how far its followers lag behind, and what each table takes.

use std::time::Duration;

use raftduck_model::TableId;
use raftduck_replica::catch_up;
use raftduck_wire::proto::store::{FiguresResponse, Lag, TableUsage, UsageRequest, UsageResponse};
use tokio::time::Instant;
use tonic::Status;

use crate::metrics::entries_between;
use crate::store::Store;
use crate::volume::space;

/// A store that is further behind leaves it to the others to report the sizes of tables.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The current statistics. Blocks while the file system is asked for its free space.
pub(crate) fn figures(store: &Store) -> FiguresResponse {
    let (engine, log) = (store.engine.stats(), store.member.wal.stats());
    // If the file system does not answer, the other statistics are still useful.
    let (volume_bytes, free_bytes) = space::bytes(&store.records.folder).unwrap_or_default();
    let mut lag = Vec::new();
    for local in store.member.replicas() {
        let status = local.group.status();
        let status = status.borrow();
        lag.extend(status.followers.iter().map(|follower| Lag {
            group: local.id().0,
            store: follower.replica.store.to_string(),
            entries: entries_between(status.last, follower.matched),
        }));
    }
    FiguresResponse {
        rows_bytes: engine.file_bytes,
        log_bytes: log.disk_bytes,
        written_bytes: log.written_bytes,
        volume_bytes,
        free_bytes,
        queries: u32::try_from(engine.running_queries).unwrap_or(u32::MAX),
        lag,
        value_room: Some(store.engine.free_value_bytes() as u64),
    }
}

/// What these tables take here, with all rows that were acknowledged before the call.
pub(crate) async fn usage(store: &Store, request: UsageRequest) -> Result<UsageResponse, Status> {
    let mut replicas = store.member.replicas();
    replicas.retain(|local| local.id().partition().is_some());
    if let Err(behind) = catch_up(&store.member, &replicas, Instant::now() + CATCH_UP_TIMEOUT).await {
        return Err(Status::unavailable(format!("{} of this store's partitions may lack rows", behind.len())));
    }
    let partitions = store.engine.partitions().into_keys().map(|partition| partition.0).collect();
    let tables = request.tables.into_iter().map(TableId).collect();
    let usage = store.engine.usage(&tables, !request.rows_only).await;
    let tables = usage.map_err(|error| Status::unavailable(error.to_string()))?.into_iter().map(|(table, usage)| {
        let raftduck_engine::TableUsage { rows, table_bytes, history_bytes, index_bytes } = usage;
        let moved_bytes = store.engine.moved_size(table).bytes;
        (table.0, TableUsage { rows, table_bytes, history_bytes, index_bytes, moved_bytes })
    });
    Ok(UsageResponse { partitions, tables: tables.collect() })
}
