//! A partition's state machine, with what has to happen around a cut.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_consensus::StateMachine;
use raftduck_consensus::machine::{AppliedState, CommittedEntry, Snapshot, Streaming};
use raftduck_model::{LogIndex, ReplicaId};
use tokio::sync::watch;

use crate::replica_registry::ReplicaRegistry;
use crate::rows::PartitionRows;

const TOO_OLD: &str = "it is from before a split that was done when this replica was added";

pub(crate) struct Gate {
    pub rows: Arc<dyn PartitionRows>,
    pub replica: ReplicaId,
    /// See [`super::floor`].
    pub floor: Option<LogIndex>,
    pub registry: Arc<ReplicaRegistry>,
    pub groups_changed: watch::Sender<()>,
}

impl StateMachine for Gate {
    fn applied(&self) -> BoxFuture<'_, io::Result<AppliedState>> {
        self.rows.applied()
    }

    fn preview(&self, entry: &mut CommittedEntry) -> bool {
        Some(LogIndex(entry.id.index)) > self.floor && self.rows.preview(entry)
    }

    /// A cut has no preview, so it comes alone.
    fn apply(&self, entries: Vec<CommittedEntry>) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            if entries.first().is_some_and(|first| Some(LogIndex(first.id.index)) <= self.floor) {
                self.registry.give_up(self.replica, format!("its leader has sent the whole log: {TOO_OLD}"));
                self.groups_changed.send_replace(());
                return Err(io::Error::other(TOO_OLD));
            }
            let Some(split) = entries.first().and_then(|first| first.payload.cut()) else {
                return self.rows.apply(entries).await;
            };
            // A replica that was away has all of the work left, which must not stop other partitions.
            self.rows.prepare_split(split).await?;
            self.rows.apply(entries).await?;
            self.groups_changed.send_replace(());
            Ok(())
        })
    }

    fn set_waiting(&self, awaited: bool) {
        self.rows.set_waiting(awaited);
    }

    fn snapshot(&self) -> BoxFuture<'_, io::Result<Snapshot>> {
        self.rows.snapshot()
    }

    fn streaming(&self) -> Option<&dyn Streaming> {
        self.rows.streaming()
    }

    fn verify<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        if snapshot.last.map(|last| LogIndex(last.index)) < self.floor {
            return Box::pin(async { Err(io::Error::other(TOO_OLD)) });
        }
        self.rows.verify(snapshot)
    }

    fn install<'a>(&'a self, snapshot: &'a Snapshot) -> BoxFuture<'a, io::Result<()>> {
        self.rows.install(snapshot)
    }
}
