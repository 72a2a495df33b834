//! How partitions are to treat the parts of a write.

use raftduck_model::OnConflict;
use raftduck_wire::proto::store::RowsPart;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WriteMode {
    pub on_conflict: OnConflict,
    /// The new rows have the primary keys of those that they replace.
    pub keeps_keys: bool,
    /// The same for all other unique keys, and they stay in their partitions. Only gateways need to know.
    pub keeps_unique_keys: bool,
    /// See [`raftduck_model::table_lock`]. 0 without the lock.
    pub lock_owner: u64,
    /// The catalog may have been outdated when the request arrived, so its rows must not be converted.
    pub if_current: bool,
    /// Each part gets a log entry of its own, by which its rows can be counted later.
    pub alone: bool,
    /// The transaction has written to the table before another locked it.
    pub precedes_lock: bool,
    /// The table's [`raftduck_model::Table::renames`] when it was found by its name, if it must still have that name.
    pub renames: Option<u64>,
    /// The parts are refused if the table was changed after this version of the catalog.
    pub planned_at: Option<u64>,
    /// The parts only add rows to those that their statement has written, so they need no `planned_at`.
    pub continues_load: bool,
    /// With the id of a [`crate::waiter::Waiter`], small parts let statements go first that wait for their rows.
    pub waiter: Option<u64>,
    /// The sender reads rows again that were overtaken. After a wait for a single small part, it does so at once.
    pub reads_again: bool,
    /// The version of the map by which the parts were made, or an earlier one.
    pub splits: u32,
    /// After a split, parts are refused instead of divided. Those that delete rows always are.
    pub is_indivisible: bool,
}

impl WriteMode {
    pub fn fails_on_duplicates(self) -> bool {
        self.on_conflict == OnConflict::Fail && !self.keeps_keys
    }

    pub(super) fn apply_to(self, part: RowsPart) -> RowsPart {
        let Self { on_conflict, keeps_keys, lock_owner, if_current, alone, precedes_lock, renames, planned_at, .. } =
            self;
        let on_conflict = on_conflict as u32;
        RowsPart { on_conflict, keeps_keys, lock_owner, if_current, alone, precedes_lock, renames, planned_at, ..part }
    }
}

impl From<OnConflict> for WriteMode {
    fn from(on_conflict: OnConflict) -> Self {
        Self { on_conflict, ..Self::default() }
    }
}
