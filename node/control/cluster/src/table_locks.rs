//! Locks tables for the UPDATE and DELETE statements of this gateway, below level 9.
//!
//! Some statements look at several rows to decide about one, for example "delete the hundred oldest". They are correct
//! only if nobody else changes the table meanwhile. So on this gateway, other changes wait for them. Statements that
//! decide about each row independently do not wait for long. The partitions detect if the same rows are changed
//! elsewhere.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use raftduck_model::TableId;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

#[derive(Default)]
pub struct TableLocks(Mutex<HashMap<TableId, Arc<RwLock<()>>>>);

pub enum Access {
    /// For statements that decide about each row independently. Several of them may run at the same time.
    Shared,
    /// For all other statements.
    Exclusive,
}

pub enum Lock {
    Shared { _guard: OwnedRwLockReadGuard<()> },
    Exclusive { _guard: OwnedRwLockWriteGuard<()> },
}

impl TableLocks {
    pub async fn take(&self, table: TableId, access: Access) -> Lock {
        let lock = self.of(table);
        match access {
            Access::Shared => Lock::Shared { _guard: lock.read_owned().await },
            Access::Exclusive => Lock::Exclusive { _guard: lock.write_owned().await },
        }
    }

    pub fn of(&self, table: TableId) -> Arc<RwLock<()>> {
        let mut locks = self.0.lock();
        // Removes locks that nobody holds or waits for.
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        locks.entry(table).or_default().clone()
    }
}
