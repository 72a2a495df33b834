//! The state machine of one partition, over rows in memory.

use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raftduck_consensus::StateMachine;
use raftduck_consensus::machine::{AppliedState, CommittedEntry, Snapshot, Streaming};
use raftduck_model::kv::{KeyEvent, StoredKeys, VersionedValue};
use raftduck_model::{KeyDigest, LogId, LogIndex, LogTime, PartitionId, Payload, SchemaVersion, TableId};
use raftduck_replica::{AppliedKey, PartitionRows, Range};
use tokio::sync::mpsc;

use super::{MemoryRows, Partition};

/// The only file of a snapshot.
const FILE: &str = "rows.json";
/// The longest time that applying usually takes, and the longest on a store that is busy.
const APPLY: Duration = Duration::from_millis(4);
const APPLY_LATE: Duration = Duration::from_secs(4);

pub struct MemoryPartition {
    rows: MemoryRows,
    partition: PartitionId,
    incoming: Mutex<Incoming>,
}

#[derive(Default)]
struct Incoming {
    /// Each piece begins with this number. An entry or an inventory changes it.
    stream: u64,
    state: Vec<u8>,
}

impl MemoryPartition {
    pub fn new(rows: MemoryRows, partition: PartitionId) -> Self {
        Self { rows, partition, incoming: Mutex::default() }
    }

    fn next_stream(&self) -> u64 {
        let mut incoming = self.incoming.lock();
        *incoming = Incoming { stream: incoming.stream + 1, state: Vec::new() };
        incoming.stream
    }

    fn body_of<'a>(&self, piece: &'a [u8]) -> io::Result<&'a [u8]> {
        piece
            .strip_prefix(&self.incoming.lock().stream.to_le_bytes())
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the stream has ended"))
    }

    fn received(&self, snapshot: &Snapshot) -> io::Result<Vec<u8>> {
        let file = fs::read(snapshot.folder().join(FILE))?;
        if self.streaming().is_some() {
            self.body_of(&file).map(|_| self.incoming.lock().state.clone())
        } else {
            Ok(file)
        }
    }

    fn apply_now(&self, entries: Vec<CommittedEntry>) -> io::Result<()> {
        self.next_stream();
        let group = self.partition.group();
        self.rows.update_partition(self.partition, |state| {
            for CommittedEntry { id, payload, done } in entries {
                let next = state.last.map_or(0, |last| last.index + 1);
                if id.index != next {
                    return Err(io::Error::other(format!("entry {} comes where {next} belongs", id.index)));
                }
                state.last = Some(id);
                self.rows.applied(group, id, &payload);
                let answer = match payload {
                    Payload::Blank => Bytes::new(),
                    Payload::Membership(membership) => {
                        state.membership = membership.to_vec();
                        Bytes::new()
                    }
                    Payload::Command(bytes) => self.rows.command(self.partition, state, id.index, bytes)?,
                };
                if let Some(done) = done {
                    done(answer);
                }
            }
            Ok(())
        })
    }
}

impl StateMachine for MemoryPartition {
    fn applied(&self) -> BoxFuture<'_, io::Result<AppliedState>> {
        let (last, membership) =
            self.rows.read_partition(self.partition, |state| (state.last, state.membership.clone().into()));
        Box::pin(async move { Ok(AppliedState { last, membership }) })
    }

    fn apply(&self, entries: Vec<CommittedEntry>) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.rows.hold_back().await;
            tokio::time::sleep(self.rows.pause(APPLY, APPLY_LATE)).await;
            self.apply_now(entries)
        })
    }

    fn set_waiting(&self, awaited: bool) {
        self.rows.waiting.send_modify(|count| if awaited { *count += 1 } else { *count -= 1 });
    }

    fn snapshot(&self) -> BoxFuture<'_, io::Result<Snapshot>> {
        Box::pin(async move {
            let folder = self.rows.random.snapshot_folder(&self.rows.folder)?;
            let state = self.rows.read_partition(self.partition, Partition::clone);
            fs::write(folder.join(FILE), serde_json::to_vec(&state)?)?;
            Ok(Snapshot::new(state.last, state.membership.into(), folder))
        })
    }

    /// Some partitions are copied as before level 9.
    fn streaming(&self) -> Option<&dyn Streaming> {
        (!self.partition.0.is_multiple_of(3)).then_some(self)
    }

    fn verify<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            self.received(snapshot)?;
            tokio::time::sleep(self.rows.pause(APPLY, APPLY_LATE)).await;
            Ok(())
        })
    }

    fn install<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let read: Partition = serde_json::from_slice(&self.received(snapshot)?)?;
            self.rows.update_partition(self.partition, |state| {
                *state = read;
                // Entries that the sender had applied beyond the snapshot's announced end would come again from its
                // log, and double their rows.
                if state.last != snapshot.last {
                    return Err(io::Error::other("the snapshot is not what its sender announced"));
                }
                state.membership = snapshot.membership.to_vec();
                Ok(())
            })?;
            self.rows.checkpoint();
            Ok(())
        })
    }
}

impl Streaming for MemoryPartition {
    fn inventory(&self) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(async move { Ok(Bytes::from_owner(self.next_stream().to_le_bytes())) })
    }

    fn stream(&self, inventory: Bytes, pieces: mpsc::Sender<Bytes>) -> BoxFuture<'_, io::Result<Snapshot>> {
        Box::pin(async move {
            let snapshot = self.snapshot().await?;
            let state = fs::read(snapshot.folder().join(FILE))?;
            for half in state.chunks(state.len().div_ceil(2)) {
                pieces.send([&inventory, half].concat().into()).await.map_err(io::Error::other)?;
            }
            fs::write(snapshot.folder().join(FILE), inventory)?;
            Ok(snapshot)
        })
    }

    fn stage(&self, piece: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.body_of(&piece).map(|body| self.incoming.lock().state.extend(body)) })
    }
}

impl PartitionRows for MemoryPartition {
    fn key(&self, key: KeyDigest) -> Option<AppliedKey> {
        let found = self.rows.read_partition(self.partition, |state| state.key(key))?;
        Some(AppliedKey { body: found.body, index: found.index, held: found.held, rows: 0 })
    }

    fn has_schema(&self, table: TableId, version: SchemaVersion) -> bool {
        self.rows.read_partition(self.partition, |state| state.knows(table, version))
    }

    fn tables(&self) -> Vec<TableId> {
        self.rows.read_partition(self.partition, |state| state.tables().into_iter().collect())
    }

    fn time(&self) -> LogTime {
        self.rows.read_partition(self.partition, |state| state.time)
    }

    fn value(&self, key: &[u8]) -> Option<VersionedValue> {
        self.rows.read_partition(self.partition, |state| state.value(key))
    }

    fn values(&self, range: Range<'_>) -> Vec<(Bytes, VersionedValue)> {
        self.rows
            .read_partition(self.partition, |state| state.scan(range.prefix, range.after).take(range.limit).collect())
    }

    /// Nobody watches keys here.
    fn changes(&self, _: LogIndex, _: &[u8]) -> Option<(Vec<KeyEvent>, LogIndex)> {
        None
    }

    fn value_room(&self) -> usize {
        usize::MAX
    }

    fn checkpointed(&self) -> Option<LogId> {
        self.rows.durable_last(self.partition)
    }
}
