//! Asks another store for read indexes.

use std::time::Duration;

use raftduck_model::{LogIndex, StoreId};
use raftduck_wire::multiplex::{Answer, Call};
use raftduck_wire::proto::store::{ReadIndexOutcome, ReadIndexRequest};
use tokio::time::timeout;
use tonic::Response;

use crate::directory::Directory;

/// A read index, as a group's leader returned it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReadIndex {
    /// The last entry that a read that begins now has to see.
    pub index: LogIndex,
    /// The catalog version that the leader's store knows. None if its release does not report it.
    pub catalog_version: Option<u64>,
    pub(crate) store: StoreId,
}

impl ReadIndex {
    pub(crate) fn new(outcome: &ReadIndexOutcome, store: StoreId) -> Self {
        Self { index: LogIndex(outcome.index), catalog_version: outcome.catalog_version, store }
    }
}

/// Another store's answers about groups. Empty if it takes longer than `allowed`.
pub(crate) async fn ask(
    directory: &Directory,
    store: StoreId,
    request: ReadIndexRequest,
    allowed: Duration,
) -> Vec<ReadIndexOutcome> {
    let Ok(connection) = directory.connection(store) else { return Vec::new() };
    let answer = async {
        match connection.call(Call::ReadIndex(request.clone())).await? {
            Some(Answer::ReadIndex(response)) => Ok(response),
            _ => Box::pin(connection.client().read_index(request)).await.map(Response::into_inner),
        }
    };
    match timeout(allowed, answer).await {
        Ok(Ok(response)) => response.outcomes,
        Ok(Err(status)) => {
            tracing::debug!(%store, %status, "a peer did not give its read indexes");
            Vec::new()
        }
        Err(_) => Vec::new(),
    }
}
