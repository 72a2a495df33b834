//! This store's statistics for the list of all stores: bytes, running queries, and how far its followers lag behind.

use raftduck_wire::proto::store::{FiguresResponse, Lag};

use crate::metrics::entries_between;
use crate::store::Store;
use crate::volume::space;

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
