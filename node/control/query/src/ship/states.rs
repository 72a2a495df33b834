//! Checks that all stores' answers for a statement are based on the same state of rows that several of them read.
//!
//! Stale reads share no snapshot, and neither do any below level 9. But each answer has the last log entry that
//! changed the table, and the last one that was applied. The answer is valid for the table's state at any entry between
//! these two. If all answers have such an entry in common, they are based on the same state.

use std::collections::BTreeMap;

use raftduck_model::{LogIndex, PartitionId, StoreId, TableId};

/// What the answers so far have in common, by table and partition.
#[derive(Default)]
pub(super) struct States(BTreeMap<(TableId, PartitionId), State>);

struct State {
    /// The newest change that any of the answers includes.
    changed: LogIndex,
    /// The last entry that was applied for the answer that is furthest behind, and the store that sent it.
    applied: (LogIndex, StoreId),
}

impl States {
    /// Adds a store's answer, for which it had applied the log up to `applied`. No entry after `changed` had changed
    /// the table.
    pub(crate) fn add(&mut self, rows: (TableId, PartitionId), store: StoreId, changed: LogIndex, applied: LogIndex) {
        let applied = (applied, store);
        let state = self.0.entry(rows).or_insert(State { changed, applied });
        *state = State { changed: state.changed.max(changed), applied: state.applied.min(applied) };
    }

    /// If the answers are based on different states of a table, returns the store that is furthest behind, and where.
    pub(crate) fn behind(&self) -> Option<(StoreId, PartitionId)> {
        let apart = self.0.iter().find(|(_, state)| state.changed > state.applied.0);
        apart.map(|((_, partition), state)| (state.applied.1, *partition))
    }
}

#[cfg(test)]
mod tests {
    use raftduck_cluster::testkit::store;

    use super::*;

    /// The store that is behind, for the answers of the stores 1, 2 and so on. Each answer has the last change and the
    /// last applied entry.
    fn behind(answers: &[(u64, u64)]) -> Option<StoreId> {
        let mut states = States::default();
        for (number, (changed, applied)) in (1..).zip(answers) {
            states.add((TableId(1), PartitionId(1)), store(number), LogIndex(*changed), LogIndex(*applied));
        }
        // Changes of another table or partition do not matter.
        states.add((TableId(2), PartitionId(1)), store(9), LogIndex(99), LogIndex(99));
        states.add((TableId(1), PartitionId(2)), store(9), LogIndex(99), LogIndex(99));
        states.behind().map(|(store, _)| store)
    }

    #[test]
    fn answers_have_the_same_state_if_they_have_an_entry_in_common() {
        assert_eq!(behind(&[(4, 9)]), None);
        assert_eq!(behind(&[(4, 9), (4, 12), (7, 7)]), None);
        assert_eq!(behind(&[(4, 9), (4, 6), (7, 8)]), Some(store(2)));
        // Any two of them have an entry in common, and so all of them do.
        assert_eq!(behind(&[(1, 5), (5, 9), (3, 7)]), None);
        // The same store, asked twice.
        assert_eq!(behind(&[(4, 4), (5, 5)]), Some(store(1)));
    }
}
