//! Decides which rows of an entry a table with a primary key takes, and which rows they replace. Pure.
//!
//! A decision depends only on the partition's rows before the entry, and not on how entries share transactions.

use std::collections::{BTreeSet, HashMap, HashSet};

use raftduck_model::{OnConflict, RowIds};
use raftduck_rows::primary_key::PrimaryKeys;

/// A row of a partition: the index of its entry, and its position there.
pub(crate) type RowId = (u64, u32);

/// The rows that have the keys of a transaction's entries, after those that are decided.
#[derive(Default)]
pub(super) struct KeyHolders<'a> {
    rows: HashMap<&'a [u8], RowId>,
    keys: HashMap<RowId, &'a [u8]>,
    /// The `_idx` of the writes that have deleted rows with each key.
    past: HashMap<&'a [u8], Vec<u64>>,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// The entry changes nothing, because the key of its row at this position is taken.
    Duplicate(u32),
    /// The entry only checks its keys, and all are free.
    Free,
    Write {
        /// For each of the entry's rows, whether it is inserted.
        kept: Vec<bool>,
        replaced: Vec<RowId>,
    },
}

impl<'a> KeyHolders<'a> {
    pub(super) fn stored(&mut self, key: &'a [u8], row: RowId) {
        self.rows.insert(key, row);
        self.keys.insert(row, key);
    }

    /// Notes that the write with this `_idx` has deleted a row.
    pub(super) fn stored_past(&mut self, key: &'a [u8], deleted_by: u64) {
        self.past.entry(key).or_default().push(deleted_by);
    }

    /// The `_idx` of the writes on which it depends whether these keys are taken, once the rows `gone` are deleted.
    pub(super) fn writes(&self, keys: &PrimaryKeys, gone: &RowIds) -> BTreeSet<u64> {
        let gone: HashSet<RowId> = gone.iter().collect();
        let holders = keys.iter().filter_map(|key| self.rows.get(key)).filter(|row| !gone.contains(row));
        holders
            .map(|(index, _)| *index)
            .chain(keys.iter().filter_map(|key| self.past.get(key)).flatten().copied())
            .collect()
    }

    /// Decides the write with the `_idx` `index`, which deletes the rows `gone` and then inserts rows with these keys.
    pub(super) fn decide(&mut self, index: u64, keys: &'a PrimaryKeys, gone: &RowIds, action: OnConflict) -> Verdict {
        let gone: HashSet<RowId> = gone.iter().collect();
        let holder = |key| self.rows.get(key).copied().filter(|row| !gone.contains(row));
        let (kept, replaced): (Vec<bool>, Vec<RowId>) = if action == OnConflict::Replace {
            let kept = keys.lasts();
            let replaced = keys.iter().zip(&kept).filter_map(|(key, kept)| holder(key).filter(|_| *kept)).collect();
            (kept, replaced)
        } else {
            (keys.iter().zip(keys.firsts()).map(|(key, first)| first && holder(key).is_none()).collect(), Vec::new())
        };
        match (action, kept.iter().position(|kept| !kept)) {
            (OnConflict::Fail | OnConflict::Probe, Some(row)) => return Verdict::Duplicate(row as u32),
            (OnConflict::Probe, None) => return Verdict::Free,
            _ => {}
        }
        for row in gone.iter().chain(&replaced) {
            if let Some(key) = self.keys.remove(row) {
                self.rows.remove(key);
                self.stored_past(key, index);
            }
        }
        let inserted = keys.iter().zip(&kept).filter(|(_, kept)| **kept);
        inserted.zip(0..).for_each(|((key, _), position)| self.stored(key, (index, position)));
        Verdict::Write { kept, replaced }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int32Array, RecordBatch};

    use super::*;

    fn keys(values: &[i32]) -> PrimaryKeys {
        let column: ArrayRef = Arc::new(Int32Array::from(values.to_vec()));
        PrimaryKeys::new(&RecordBatch::try_from_iter([("k", column)]).unwrap()).unwrap()
    }

    #[test]
    fn an_entry_sees_what_earlier_entries_of_its_transaction_did() {
        let (one, two, both, none) = (keys(&[1]), keys(&[2]), keys(&[1, 2]), RowIds::default());
        let write = |kept: &[bool], replaced: &[RowId]| Verdict::Write { kept: kept.into(), replaced: replaced.into() };
        let mut holders = KeyHolders::default();
        holders.stored(one.get(0).unwrap(), (1, 0));
        assert_eq!(holders.decide(2, &both, &none, OnConflict::Fail), Verdict::Duplicate(0));
        assert_eq!(holders.decide(3, &two, &none, OnConflict::Probe), Verdict::Free);
        assert_eq!(holders.decide(4, &both, &none, OnConflict::Ignore), write(&[false, true], &[]));
        assert_eq!(holders.decide(5, &both, &none, OnConflict::Replace), write(&[true, true], &[(1, 0), (4, 0)]));
        let gone = RowIds::new(vec![(5, 0), (5, 1)]);
        assert_eq!(holders.decide(6, &two, &gone, OnConflict::Fail), write(&[true], &[]));
        assert_eq!(holders.decide(7, &both, &none, OnConflict::Fail), Verdict::Duplicate(1));
    }
}
