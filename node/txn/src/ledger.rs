//! What a partition knows of transactions. It is stored as keys that no user can name, so checkpoints and copies of
//! replicas have it, and it is known as soon as an entry is committed.

mod history;
mod home;
mod intents;
mod records;
mod update;

use raftduck_model::kv::KeyView;
use raftduck_model::ledger::TxnId;
use raftduck_model::{LogIndex, PartitionId, Stamp, TableId};

use self::records::{Clock, Key};

pub use self::history::{MAX_COMMITS, TableHistory};
pub use self::home::{ABANDONED_AFTER, HomeRecord, Status};
pub use self::intents::Intent;
pub use self::update::{Effect, Update, Verdict};

#[derive(Clone, Copy)]
pub struct Ledger<'a> {
    pub partition: PartitionId,
    pub keys: KeyView<'a>,
}

impl Ledger<'_> {
    /// The last entry's stamp. The partition is closed at it.
    pub fn stamp(self) -> Stamp {
        self.clock().stamp
    }

    /// The last entry that has changed the ledger.
    pub fn index(self) -> Option<LogIndex> {
        Some(self.keys.get(&Key::Clock.bytes())?.revision)
    }

    /// The stamp of the newest commit that the partition has logged or settled.
    pub fn newest_commit(self) -> Stamp {
        self.clock().committed
    }

    pub fn intent(self, txn: TxnId) -> Option<Intent> {
        self.get(Key::Intent(txn))
    }

    pub fn intents(self) -> Vec<Intent> {
        self.scan(&Key::INTENTS, &[]).collect()
    }

    /// The highest `_idx` before all writes to the table that may still be undone, or are yet to come with a stamp.
    pub fn settled_index(self, table: TableId) -> u64 {
        let open = self.intents().into_iter().filter(|intent| intent.tables.contains(&table));
        open.map(|intent| intent.first.previous()).fold(self.stamp(), Stamp::min).last_row_index()
    }

    pub fn history(self, table: TableId) -> TableHistory {
        self.get(Key::Table(table)).unwrap_or_else(|| TableHistory::new(table))
    }

    pub fn histories(self) -> Vec<TableHistory> {
        self.scan(&Key::TABLES, &[]).collect()
    }

    /// The records of the transactions whose home this is.
    pub fn home_records(self) -> Vec<HomeRecord> {
        self.scan(&Key::HOME_RECORDS, &[]).collect()
    }

    fn clock(self) -> Clock {
        self.get(Key::Clock).unwrap_or_default()
    }
}
