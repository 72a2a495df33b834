//! Test doubles: a store without rows, whose records are in memory.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, ThreadId};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_consensus::StateMachine;
use raftduck_consensus::machine::{AppliedState, CommittedEntry, Snapshot};
use raftduck_model::kv::{KeyEvent, VersionedValue};
use raftduck_model::{KeyDigest, LogId, LogIndex, LogTime, PartitionId, SchemaVersion, Table, TableId};
use raftduck_wire::proto::store::{QueryError, RowsPart};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::{
    AppliedKey, InvalidRows, Membership, PartitionRows, QueryAnswer, Range, Replicas, RowStore, Statement, TableError,
    VolumeRecords,
};

/// Records in memory. They do not include the meta group's state.
#[derive(Default)]
pub(crate) struct MemoryRecords {
    /// The replicas, and the thread that wrote them.
    replicas: Mutex<Option<(Replicas, ThreadId)>>,
}

impl MemoryRecords {
    /// The thread that last wrote the replicas.
    pub(crate) fn writer(&self) -> Option<ThreadId> {
        self.replicas.lock().as_ref().map(|(_, writer)| *writer)
    }
}

impl VolumeRecords for MemoryRecords {
    fn replicas(&self) -> io::Result<Option<Replicas>> {
        Ok(self.replicas.lock().as_ref().map(|(replicas, _)| replicas.clone()))
    }

    fn set_replicas(&self, replicas: &Replicas) -> io::Result<()> {
        *self.replicas.lock() = Some((replicas.clone(), thread::current().id()));
        Ok(())
    }

    fn set_membership(&self, _: &Membership) -> io::Result<()> {
        Ok(())
    }

    fn meta_state(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(None)
    }

    fn set_meta_state(&self, _: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn delete_meta_state(&self) -> io::Result<()> {
        Ok(())
    }

    fn snapshot_folder(&self) -> io::Result<PathBuf> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

pub(crate) struct NoRows;

impl RowStore for NoRows {
    fn partition(&self, _: PartitionId) -> Arc<dyn PartitionRows> {
        Arc::new(Self)
    }

    fn has(&self, _: PartitionId) -> bool {
        false
    }

    fn damage_reason(&self, _: PartitionId) -> Option<String> {
        None
    }

    fn remove(&self, _: PartitionId) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn try_table<'a>(&'a self, _: &'a Arc<Table>) -> BoxFuture<'a, Result<(), TableError>> {
        Box::pin(async { Ok(()) })
    }

    fn unpacked_bytes(&self, data: &Bytes) -> Result<usize, InvalidRows> {
        Ok(data.len())
    }

    fn check(&self, _: &RowsPart, _: &Table) -> Result<(), InvalidRows> {
        Ok(())
    }

    fn query(&self, _: Statement) -> BoxFuture<'_, Result<QueryAnswer, QueryError>> {
        Box::pin(async { Ok(QueryAnswer::complete(BTreeMap::new(), true, Vec::new())) })
    }
}

impl StateMachine for NoRows {
    fn applied(&self) -> BoxFuture<'_, io::Result<AppliedState>> {
        Box::pin(async { Ok(AppliedState::default()) })
    }

    fn apply(&self, _: Vec<CommittedEntry>) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn snapshot(&self) -> BoxFuture<'_, io::Result<Snapshot>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn install<'a>(&'a self, _: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

impl PartitionRows for NoRows {
    fn key(&self, _: KeyDigest) -> Option<AppliedKey> {
        None
    }

    fn has_schema(&self, _: TableId, _: SchemaVersion) -> bool {
        true
    }

    fn tables(&self) -> Vec<TableId> {
        Vec::new()
    }

    fn time(&self) -> LogTime {
        LogTime(0)
    }

    fn value(&self, _: &[u8]) -> Option<VersionedValue> {
        None
    }

    fn values(&self, _: Range<'_>) -> Vec<(Bytes, VersionedValue)> {
        Vec::new()
    }

    fn changes(&self, _: LogIndex, _: &[u8]) -> Option<(Vec<KeyEvent>, LogIndex)> {
        None
    }

    fn value_room(&self) -> usize {
        0
    }

    fn checkpointed(&self) -> Option<LogId> {
        None
    }
}

/// Counts the warnings and errors that are logged on the threads where it is set.
#[derive(Clone, Default)]
pub(crate) struct WarningCounter(Arc<AtomicUsize>);

impl WarningCounter {
    pub(crate) fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Subscriber for WarningCounter {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, _: &Event<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
