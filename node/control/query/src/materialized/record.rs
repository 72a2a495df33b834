//! What gateways share about a view, as a key: its segments, and how its last refresh went.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use raftduck_cluster::keys::KeyReader;
use raftduck_cluster::lease::Lease;
use raftduck_cluster::route::AppendError;
use raftduck_model::catalog::Storage;
use raftduck_model::kv::{self, Change};
use raftduck_model::meta::Meta;
use raftduck_model::{SchemaVersion, Table, TableId};
use raftduck_wire::http::Consistency;
use serde::{Deserialize, Serialize};

use super::joins::Inputs;
use super::segments::Segments;
use crate::error::internal;
use crate::{Execution, StatementError};

/// Times are in microseconds since the Unix epoch.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Record {
    /// When the last successful refresh began.
    pub refreshed: Option<i64>,
    /// Why a later one failed.
    pub error: Option<String>,
    pub origin: Option<Origin>,
    pub segments: Segments,
    /// The number for the next partial result. None is used twice.
    pub next_batch: u64,
    /// Batches that belong to no segment and are not deleted yet, with the time since when.
    pub retired: BTreeMap<u64, i64>,
}

/// What the segments were computed from, and where they are.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Origin {
    pub source: TableId,
    pub version: SchemaVersion,
    pub storage: TableId,
    pub timeline: u64,
}

impl Record {
    pub fn load<'a>(work: Execution<'a>, view: &'a str) -> BoxFuture<'a, Result<Self, StatementError>> {
        Box::pin(async move {
            let reader = KeyReader {
                control: work.control,
                consistency: Consistency::Linearizable,
                deadline: work.asked.deadline,
            };
            let found = Box::pin(reader.get_beside(view, key(b'r', view))).await;
            let (found, _) = found.map_err(|problem| StatementError::NoQuorum(problem.body().detail.clone()))?;
            found.map_or(Ok(Self::default()), |found| serde_json::from_slice(&found.value).map_err(internal))
        })
    }

    /// Fails unless this gateway still has the view's lease.
    pub async fn save(&self, lease: &Lease, view: &str) -> Result<(), StatementError> {
        let value = Some(serde_json::to_vec(self).map_err(internal)?.into());
        let is_saved = lease.change(vec![Change { key: key(b'r', view), value }]).await.map_err(unsaved)?;
        is_saved.then_some(()).ok_or_else(|| StatementError::NoQuorum("the lease for the refresh has expired".into()))
    }

    pub async fn delete(lease: &Lease, view: &str) -> Result<(), StatementError> {
        lease.change(vec![Change { key: key(b'r', view), value: None }]).await.map(drop).map_err(unsaved)
    }

    /// Whether the segments belong to the tables and the storage that the view has now.
    pub fn is_current(&self, meta: &Meta, inputs: &Inputs<'_>) -> bool {
        let is_same = |table: &Table, id: TableId, version| table.id == id && !table.is_revised_since(version);
        let (bases, mut joined) = (&self.segments.bases, inputs.joined.iter().zip(&self.segments.bases));
        bases.len() == inputs.joined.len()
            && joined.all(|(joined, basis)| is_same(joined.table, basis.table, basis.version))
            && self.origin.is_some_and(|origin| {
                is_same(inputs.source.table, origin.source, origin.version)
                    && meta.storage(inputs.view, Storage::Segments).is_some_and(|table| table.id == origin.storage)
                    && origin.timeline == meta.timeline()
            })
    }

    /// Whether the rows of this batch, which was stored, still are.
    pub(super) fn has(&self, batch: u64) -> bool {
        self.retired.contains_key(&batch) || self.segments.batches().any(|stored| stored == batch)
    }
}

/// Takes the lease with this name, unless it has a holder. A view's lease is named by its key.
pub async fn try_lease(work: Execution<'_>, name: &str) -> Result<Option<Lease>, StatementError> {
    let partitions = work.control.view().meta.bucket_count().ok_or(StatementError::NotReady)?;
    let lease = Lease::new(work.control, kv::bucket_of(name, partitions), key(b'l', name));
    Ok(lease.acquire().await.map_err(unsaved)?.then_some(lease))
}

fn key(kind: u8, name: &str) -> Bytes {
    [&kv::VIEWS[..], &[kind], name.as_bytes()].concat().into()
}

fn unsaved(error: AppendError) -> StatementError {
    StatementError::NoQuorum(format!("the state of the materialized view cannot be saved: {error}"))
}
