//! Holds a table's lock in all of its partitions: see [`table_lock`].

use std::time::Duration;

use futures::future::join_all;
use raftduck_cluster::keys::transact_own;
use raftduck_cluster::route::AppendError;
use raftduck_cluster::write_error::WriteError;
use raftduck_model::kv::{Change, Compare, Expected, Expiry};
use raftduck_model::{PartitionId, TableId, table_lock};
use raftduck_query::{Execution, StatementError};
use tokio::time::{Instant, sleep};

/// How long the lock outlasts a statement that was interrupted. A retry within this time finds all rows as they were.
const LEASE_TIME: Duration = Duration::from_secs(30);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// How often a statement checks whether another has released the lock.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Lease<'a> {
    pub work: Execution<'a>,
    pub table: TableId,
    pub partitions: Vec<PartitionId>,
    /// The same for all attempts of a statement.
    pub owner: u64,
}

impl Lease<'_> {
    /// Waits for the lock. The partitions are locked in order, so that two statements cannot wait for each other.
    pub(super) async fn acquire(&self) -> Result<(), StatementError> {
        let asked = self.work.asked;
        for partition in &self.partitions {
            let lock = |expected| async {
                let held = self.change(*partition, expected, self.locking(), asked.deadline).await;
                held.map_err(|error| WriteError::Unwritten(error.nothing_written()))
            };
            while !lock(Expected::Absent).await? && !lock(self.owned()).await? {
                asked.unless_cancelled(sleep(POLL_INTERVAL)).await?;
            }
        }
        Ok(())
    }

    /// Renews the lock until `work` has ended.
    pub(super) async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let renew = async {
            loop {
                sleep(RENEWAL_INTERVAL).await;
                self.change_owned(self.locking()).await;
            }
        };
        tokio::select! {
            done = work => done,
            never = renew => never,
        }
    }

    pub(super) async fn release(&self) {
        let key = table_lock::key(self.table);
        self.change_owned([Expiry::mark(&key), key].map(|key| Change { key, value: None }).into()).await;
    }

    /// If this fails, the lock expires. A statement that has lost it notices if rows are missing.
    async fn change_owned(&self, changes: Vec<Change>) {
        let deadline = Instant::now() + RENEWAL_INTERVAL;
        join_all(self.partitions.iter().map(|id| self.change(*id, self.owned(), changes.clone(), deadline))).await;
    }

    fn owned(&self) -> Expected {
        Expected::Value(table_lock::value(self.owner))
    }

    fn locking(&self) -> Vec<Change> {
        let key = table_lock::key(self.table);
        vec![
            Change { key: key.clone(), value: Some(table_lock::value(self.owner)) },
            Expiry { key, after: LEASE_TIME }.change(),
        ]
    }

    /// Returns whether the lock was as expected.
    async fn change(
        &self,
        partition: PartitionId,
        expected: Expected,
        then: Vec<Change>,
        deadline: Instant,
    ) -> Result<bool, AppendError> {
        let compare = vec![Compare { key: table_lock::key(self.table), expected }];
        transact_own(self.work.control, partition, compare, then, deadline).await
    }
}
