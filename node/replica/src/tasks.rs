//! The background tasks of a member. They run until the process stops. If one ends earlier, it stops the process, which
//! then restarts from its volume.

mod drop_tables;
mod locate;
mod meta_sync;
mod poll_clocks;
mod poll_replicas;
mod purge_catalog;
mod purge_log;
mod rebalance;
mod reconfigure;
mod register;
mod replica_lifecycle;
mod save_membership;
mod split;

use std::sync::Arc;

use futures::future::BoxFuture;
use raftduck_model::{Epoch, GroupId};

use crate::hand_over;
use crate::member::Member;
use crate::replicas::ReplicaError;
use crate::tier::mover;
use crate::transactions::settle;

impl Member {
    /// Opens this store's replica of the meta group, if it has one, and starts the background tasks.
    ///
    /// # Errors
    /// If that replica cannot be opened.
    pub fn start(self: &Arc<Self>) -> BoxFuture<'_, Result<(), ReplicaError>> {
        Box::pin(async move {
            match self.recorded_meta() {
                // A voter that has lost its log could vote twice in a term. It is rebuilt once the partition map is
                // known.
                Some(replica) if self.registry.epoch() > Epoch::default() && !self.holds(GroupId::META, replica.id) => {
                    tracing::error!(%replica.id, "the log of the meta group's replica is gone: it stays closed");
                }
                Some(replica) => match self.open_replica(GroupId::META, replica).await {
                    // This store's partitions still run. Once the partition map is known, the replica is deleted or
                    // rebuilt.
                    Err(error @ ReplicaError::Behind { .. }) => {
                        tracing::error!(%error, "the meta group's replica stays closed")
                    }
                    opened => opened?,
                },
                None => {}
            }
            self.spawn("register this store", register::run(self.clone()));
            self.spawn("say where this store runs", locate::run(self.clone()));
            self.spawn("follow the cluster state", meta_sync::run(self.clone()));
            self.spawn("remember the cluster", save_membership::run(self.clone()));
            self.spawn("open and remove replicas", replica_lifecycle::run(self.clone()));
            self.spawn("change groups' members", reconfigure::run(self.clone()));
            self.spawn("control the flow of rows", poll_replicas::run(self.clone()));
            self.spawn("read clocks", poll_clocks::run(self.clone()));
            self.spawn("settle transactions", settle::run(self.clone()));
            self.spawn("split partitions", split::run(self.clone()));
            self.spawn("move old rows", mover::run(self.clone()));
            self.spawn("drop tables", drop_tables::run(self.clone()));
            self.spawn("purge catalog", purge_catalog::run(self.clone()));
            self.spawn("purge logs", purge_log::run(self.clone()));
            self.spawn("hand over when the volume is full", hand_over::when_full(self.clone()));
            self.spawn("hand over when rows cannot be read", hand_over::when_damaged(self.clone()));
            self.spawn("place replicas and leaders", rebalance::run(self.clone()));
            Ok(())
        })
    }

    /// Starts a task that runs as long as the process.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        // Boxed, so that the rest is compiled once for all tasks.
        self.spawn_boxed(name, Box::pin(task));
    }

    fn spawn_boxed(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let stop = self.stop.clone();
        tokio::spawn(async move {
            // This cancels `stop` after a panic too.
            let ending = stop.clone().drop_guard();
            tokio::select! {
                () = task => tracing::error!(task = name, "a background task ended: this process ends too"),
                () = stop.cancelled() => {}
            }
            drop(ending);
        });
    }
}
