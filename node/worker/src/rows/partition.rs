//! A partition's replicated state machine over the rows in DuckDB.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use raftduck_consensus::machine::{AppliedState, CommittedEntry, Snapshot, StateMachine, Streaming};
use raftduck_engine::{ApplyBatch, ApplyOutcome, EngineEntry, ExportError, Exported, InstallError, PartOutcome, Store};
use raftduck_model::kv::{KeyEvent, VersionedValue};
use raftduck_model::{
    Feature, KeyDigest, LogId, LogIndex, LogTime, PartitionId, SchemaVersion, Split, TableId, error_chain,
};
use raftduck_replica::{AppliedKey, Decision, PartitionRows, Range};
use raftduck_wire::http::Space;
use tokio::sync::{mpsc, watch};

/// The delay after a snapshot failed, since the next one is requested at once.
const RETRY_DELAY: Duration = Duration::from_secs(5);

pub(crate) struct EnginePartition {
    pub engine: Store,
    pub partition: PartitionId,
    /// How full the volume is.
    pub space: watch::Receiver<Space>,
}

impl EnginePartition {
    /// Runs an export, but stops if the volume becomes so full that nothing is acknowledged here.
    async fn export(&self, export: impl Future<Output = Result<Exported, ExportError>>) -> io::Result<Snapshot> {
        let mut space = self.space.clone();
        tokio::select! {
            biased;
            // Dropping the export deletes the files that it has written.
            Ok(_) = space.wait_for(|space| *space == Space::Spent) => {
                Err(io::Error::other("the volume has no room for its files"))
            }
            exported = export => match exported {
                Ok(exported) => Ok(Snapshot::new(exported.last, exported.membership, exported.folder)),
                Err(error) => Err(self.copy_error(&error)),
            },
        }
    }

    /// Includes the causes, which the code that logs this error does not print.
    fn copy_error(&self, error: &(dyn std::error::Error + 'static)) -> io::Error {
        let why = error_chain(error);
        self.engine.damage().note(&why);
        io::Error::other(why)
    }
}

impl StateMachine for EnginePartition {
    fn applied(&self) -> BoxFuture<'_, io::Result<AppliedState>> {
        let applied = self.engine.partition(self.partition).applied();
        Box::pin(async move { Ok(AppliedState { last: applied.last, membership: applied.membership }) })
    }

    fn apply(&self, entries: Vec<CommittedEntry>) -> BoxFuture<'_, io::Result<()>> {
        let entries = entries.into_iter().map(|entry| EngineEntry {
            id: entry.id,
            payload: entry.payload,
            done: entry
                .done
                .map(|done| -> raftduck_engine::OnApplied { Box::new(move |outcome| done(encode_decision(outcome))) }),
        });
        let batch = ApplyBatch { partition: self.partition, entries: entries.collect() };
        Box::pin(async move { self.engine.apply(batch).await.map_err(io::Error::other) })
    }

    fn set_waiting(&self, awaited: bool) {
        self.engine.set_waiting(awaited);
    }

    fn snapshot(&self) -> BoxFuture<'_, io::Result<Snapshot>> {
        Box::pin(async move {
            let made = self.export(self.engine.export(self.partition)).await;
            if made.is_err() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            made
        })
    }

    fn streaming(&self) -> Option<&dyn Streaming> {
        Feature::StreamedSnapshots.is_at(self.engine.level()).then_some(self)
    }

    fn verify<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            match self.engine.verify(self.partition, snapshot.folder()).await {
                Err(error) if install_error_kind(&error) == io::ErrorKind::InvalidData => {
                    Err(io::Error::other(error_chain(&error)))
                }
                // Another error may pass until the snapshot is installed.
                _ => Ok(()),
            }
        })
    }

    fn install<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let installed = self.engine.install(self.partition, snapshot.folder()).await;
            installed.map_err(|error| io::Error::new(install_error_kind(&error), error))
        })
    }
}

impl Streaming for EnginePartition {
    fn inventory(&self) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(async move { self.engine.inventory(self.partition).await.map_err(|error| self.copy_error(&error)) })
    }

    fn stream(&self, inventory: Bytes, pieces: mpsc::Sender<Bytes>) -> BoxFuture<'_, io::Result<Snapshot>> {
        Box::pin(self.export(self.engine.stream(self.partition, inventory, pieces)))
    }

    fn stage(&self, piece: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.engine.stage(self.partition, piece).await.map_err(|error| self.copy_error(&error)) })
    }
}

/// Encodes an entry's outcome for its proposer.
fn encode_decision(outcome: ApplyOutcome) -> Bytes {
    let decision = match outcome {
        ApplyOutcome::KeyTransaction { held, index } => Decision::Done { held, index },
        ApplyOutcome::Parts(parts) => match parts.first() {
            Some(PartOutcome::Written { .. } | PartOutcome::Duplicate { .. }) => Decision::Rewritten,
            Some(PartOutcome::Refused) => Decision::TxnEnded,
            Some(PartOutcome::KeyReused { .. }) | None => Decision::KeyReused,
        },
        ApplyOutcome::KeysChecked { duplicate: Some(row) } => Decision::DuplicateKey { row },
        ApplyOutcome::KeysChecked { duplicate: None } => Decision::Rewritten,
        ApplyOutcome::Blocked { holder } => Decision::Blocked { holder },
        ApplyOutcome::Verdict(verdict) => Decision::Verdict(verdict),
        ApplyOutcome::Rejected { .. } => Decision::Overtaken,
        ApplyOutcome::Done | ApplyOutcome::AppliedBefore => Decision::Unknown,
    };
    decision.to_bytes()
}

/// Whether installing the same snapshot may succeed a little later, see [`StateMachine::install`].
fn install_error_kind(error: &InstallError) -> io::ErrorKind {
    match error {
        InstallError::Manifest(_)
        | InstallError::Damaged(_)
        | InstallError::OtherPartition { .. }
        | InstallError::Behind(_)
        | InstallError::Superseded
        // The process ends.
        | InstallError::Halted(_) => io::ErrorKind::InvalidData,
        // DuckDB may have failed to read an undamaged file, because of the disk or the memory.
        InstallError::Rows(_) | InstallError::Io { .. } | InstallError::Engine(_) | InstallError::Checkpoint(_) => {
            io::ErrorKind::Other
        }
    }
}

impl PartitionRows for EnginePartition {
    fn key(&self, key: KeyDigest) -> Option<AppliedKey> {
        let found = self.engine.partition(self.partition).key(key)?;
        Some(AppliedKey { body: found.body, index: found.index.0, held: found.rows > 0, rows: found.rows })
    }

    fn has_schema(&self, table: TableId, version: SchemaVersion) -> bool {
        self.engine.knows(self.partition, table, version)
    }

    fn tables(&self) -> Vec<TableId> {
        self.engine.tables(self.partition)
    }

    fn time(&self) -> LogTime {
        self.engine.partition(self.partition).applied().time
    }

    fn value(&self, key: &[u8]) -> Option<VersionedValue> {
        self.engine.partition(self.partition).value(key)
    }

    fn values(&self, range: Range<'_>) -> Vec<(Bytes, VersionedValue)> {
        let Range { prefix, after, limit, bytes } = range;
        self.engine.partition(self.partition).values(prefix, after, limit, bytes)
    }

    fn changes(&self, after: LogIndex, prefix: &[u8]) -> Option<(Vec<KeyEvent>, LogIndex)> {
        self.engine.partition(self.partition).changes(after, prefix)
    }

    fn value_room(&self) -> usize {
        self.engine.free_value_bytes()
    }

    fn checkpointed(&self) -> Option<LogId> {
        self.engine.partition(self.partition).checkpointed()
    }

    fn expect_cut(&self, time: Duration) -> BoxFuture<'_, ()> {
        Box::pin(self.engine.expect_cut(time))
    }

    fn prepare_split(&self, split: Split) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.engine.prepare_split(split).await.map_err(io::Error::other) })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raftduck_engine::StoreOptions;

    use super::*;

    fn partition(space: Space) -> (tempfile::TempDir, EnginePartition, watch::Sender<Space>) {
        let folder = tempfile::tempdir().unwrap();
        let options = StoreOptions::new(128 << 20, 1, folder.path().join("spill"), Arc::new(|_| {}));
        let engine = Store::open(&folder.path().join("rows"), options).unwrap();
        let (sender, space) = watch::channel(space);
        (folder, EnginePartition { engine, partition: PartitionId(1), space }, sender)
    }

    /// Regression: a snapshot for another store filled the volume, and stopped all writes.
    #[tokio::test]
    async fn no_snapshot_is_made_on_a_full_volume() {
        let (_folder, partition, sender) = partition(Space::Spent);
        assert!(partition.export(partition.engine.export(partition.partition)).await.is_err());
        sender.send_replace(Space::Full);
        assert!(
            partition.export(partition.engine.export(partition.partition)).await.is_ok(),
            "what is small is still moved away"
        );
    }

    #[tokio::test]
    async fn damage_of_a_snapshot_is_found_before_it_is_accepted() {
        let (_folder, partition, _space) = partition(Space::Enough);
        let snapshot = partition.export(partition.engine.export(partition.partition)).await.unwrap();
        assert!(partition.verify(&snapshot).await.is_ok());
        let manifest = snapshot.folder().join("manifest");
        let mut bytes = std::fs::read(&manifest).unwrap();
        bytes[20] ^= 1;
        std::fs::write(&manifest, bytes).unwrap();
        assert!(partition.verify(&snapshot).await.is_err());
    }

    /// Regression: after one failed read, the replica stayed away until its worker was restarted.
    #[test]
    fn a_snapshot_whose_rows_could_not_be_read_is_tried_again() {
        assert_eq!(install_error_kind(&InstallError::Rows("IO Error: cannot read".to_owned())), io::ErrorKind::Other);
        assert_eq!(install_error_kind(&InstallError::Damaged("keys-0.parquet".to_owned())), io::ErrorKind::InvalidData);
    }
}
