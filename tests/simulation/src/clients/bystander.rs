//! Checks that keys and a table do not wait for the rows of another table: it uses them while no store applies anything.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raftduck_model::{PartitionId, Table};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::snapshots::Snapshot;
use super::{Clients, PAUSE, Write, WriteResult};
use crate::gateway::TABLE;
use crate::slices::SLICES;

#[derive(Default)]
pub struct Bystander {
    /// Notified once the stores are stuck.
    pub begin: Notify,
    pub is_done: AtomicBool,
}

impl Clients {
    pub(super) async fn run_bystander(self: Arc<Self>, quiet: Table, coins: Vec<Table>) {
        self.bystander.begin.notified().await;
        for PartitionId(partition) in SLICES.partitions() {
            if let Some(loaded) = self.gateway().table(TABLE) {
                self.write_row(loaded, partition).await;
            }
            self.write_row(quiet.clone(), partition).await;
            let before = self.counters.highest(partition);
            while self.counters.highest(partition) < before + 2 {
                self.count(partition).await;
            }
        }
        let mut left = self.begin_read(&quiet);
        // No more splits happen by now, and some gateway has just written to all partitions.
        let map = SLICES.at(self.gateways.iter().map(|gateway| gateway.map().splits).max().unwrap_or_default());
        while !left.is_empty() {
            self.read(self.gateway(), map, self.gateway().random_store(), &quiet, &mut left).await;
            sleep(PAUSE).await;
        }
        while self.read_coins(self.gateway(), &coins, Snapshot::Shared, None).await.is_none() {
            sleep(PAUSE).await;
        }
        self.bystander.is_done.store(true, Ordering::Relaxed);
    }

    async fn write_row(&self, table: Table, partition: u32) {
        let write = Write { table, partition, key: self.number(), rows: vec![self.row_in(partition)] };
        if let WriteResult::Written(index) = self.send(&write, usize::MAX).await {
            self.check.answered(write.table.id, PartitionId(partition), &write.rows, index, false);
        }
    }
}
