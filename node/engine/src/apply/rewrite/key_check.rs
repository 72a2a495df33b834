//! Checks the primary keys of a transaction's writes to one table, with one scan for all of them.

use std::collections::{BTreeMap, HashSet};
use std::iter::repeat_n;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use raftduck_duckdb::Fault;
use raftduck_model::{OnConflict, PartitionId, RowIds, Stamp, TableId};
use raftduck_rows::batch;
use raftduck_rows::primary_key::PrimaryKeys;

use super::deletion::{Deletion, ListedRow};
use super::{OVERTAKEN, Write, stored_columns};
use crate::apply::catalog::PhysicalTable;
use crate::apply::conflicts::{KeyHolders, Verdict};
use crate::apply::decode::{Action, EncodedRows};
use crate::apply::plan::DecodedEntry;
use crate::apply::stored_keys::SoughtKeys;
use crate::apply::{Applier, no_outcome};
use crate::past;

/// The rows that new ones replace.
#[derive(Default)]
pub(super) struct Replaced {
    /// The keys whose stored rows are deleted, if there are such rows, and the `_idx` of each key's write.
    pub keys: Option<(SoughtKeys, Vec<u64>)>,
    pub rows: Vec<ListedRow>,
}

impl Applier {
    /// Leaves only those rows in the writes that are inserted. All of them check keys, or none.
    pub(super) fn check_keys(
        &self,
        physical: &PhysicalTable,
        entries: &[DecodedEntry],
        writes: &mut [Write],
    ) -> Result<Replaced, Fault> {
        let (table, mut replaced) = (&physical.definition, Replaced::default());
        let checking = writes.iter_mut().filter(|write| write.change.on_conflict.is_some());
        let columns = checking.map(|write| key_columns(new_rows(&mut write.entry)?, physical));
        let columns = columns.collect::<Result<Vec<_>, Fault>>()?;
        let Some(first) = columns.first() else { return Ok(replaced) };
        let all = concat_batches(first.schema_ref(), &columns)?;
        let parts = columns.iter().zip(&*writes).flat_map(|(keys, write)| repeat_n(write.entry.part, keys.num_rows()));
        let parts = Vec::from_iter(parts);
        let sought =
            self.write(|connection, _, _| SoughtKeys::new(&self.shared, connection, table, all.clone(), &parts))?;
        let keys = columns.iter().map(PrimaryKeys::new).collect::<Result<Vec<_>, _>>()?;

        // Rows that are replaced in any case need not be found first. Only conflicts, padding and tombstones need their ids.
        let replaces =
            |Write { change, .. }: &Write| change.on_conflict == Some(OnConflict::Replace) && change.gone.rows() == 0;
        let since = writes.iter().filter_map(|write| write.unsettled.since()).min();
        let mut holders: BTreeMap<PartitionId, KeyHolders<'_>> = BTreeMap::new();
        if writes.iter().all(replaces)
            && past::can_move(all.num_rows(), stored_columns(table))
            && !self.catalog.learned.pads.are_in(table.id)
            && !self.held_by_deleting(table.id, 2 * all.num_rows() as u64)?.1
            && !since.map_or(Ok(false), |since| self.may_be_blocked(entries, &sought, &keys, since))?
        {
            let indexes = columns.iter().zip(&*writes).flat_map(|(keys, write)| repeat_n(write.index, keys.num_rows()));
            replaced.keys = Some((sought, indexes.collect()));
        } else {
            let (_, (found, deleted)) = self.write_entries(entries, None, |connection, _, _| {
                let deleted = since.map(|since| sought.find_deleted(connection, since)).transpose()?;
                Ok((sought.find(connection)?, deleted.unwrap_or_default()))
            })?;
            let keys =
                writes.iter().zip(&keys).flat_map(|(write, keys)| keys.iter().map(|key| (write.entry.part, key)));
            let keys: Vec<_> = keys.collect();
            for ((part, key), row) in keys.iter().zip(found).filter_map(|(key, row)| Some((*key, row?))) {
                holders.entry(part).or_default().stored(key, row);
            }
            for ((part, key), deleted_by) in deleted.into_iter().map(|(position, write)| (keys[position], write)) {
                holders.entry(part).or_default().stored_past(key, deleted_by);
            }
        }
        for (Write { entry, change, index, unsettled, .. }, keys) in writes.iter_mut().zip(&keys) {
            let holders = holders.entry(entry.part).or_default();
            if let Some(holder) = unsettled.writer(|| holders.writes(keys, &change.gone)) {
                entry.action = Action::Blocked(holder);
                continue;
            }
            match holders.decide(*index, keys, &change.gone, change.on_conflict.unwrap_or_default()) {
                Verdict::Duplicate(row) => {
                    self.check_not_overtaken(table.id, entry, &change.gone, entries.len() == 1)?;
                    entry.action = Action::KeysChecked { duplicate: Some(row) };
                }
                Verdict::Free => entry.action = Action::KeysChecked { duplicate: None },
                Verdict::Write { kept, replaced: rows } => {
                    replaced.rows.extend(rows.into_iter().map(|row| (entry.part, row, *index)));
                    retain(new_rows(entry)?, kept, physical)?;
                }
            }
        }
        Ok(replaced)
    }

    /// Whether a write may meet an unsettled one: a stored write from this stamp on, or another of these.
    fn may_be_blocked(
        &self,
        entries: &[DecodedEntry],
        sought: &SoughtKeys,
        keys: &[PrimaryKeys],
        since: Stamp,
    ) -> Result<bool, Fault> {
        let mut seen = HashSet::new();
        if !keys.iter().flat_map(PrimaryKeys::iter).all(|key| seen.insert(key)) {
            return Ok(true);
        }
        Ok(self.write_entries(entries, None, |connection, _, _| sought.are_changed(connection, since))?.1)
    }

    /// Fails unless the rows that an entry deletes exist. Otherwise a key may be taken only by the next version of its own
    /// row, which is a conflict and no duplicate.
    fn check_not_overtaken(
        &self,
        table: TableId,
        entry: &DecodedEntry,
        gone: &RowIds,
        is_alone: bool,
    ) -> Result<(), Fault> {
        let listed: Vec<ListedRow> = gone.iter().map(|row| (entry.part, row, 0)).collect();
        let Some(deletion) = Deletion::of_listed(&self.shared, table, &listed)?.filter(|_| entry.ledger.is_some())
        else {
            return Ok(());
        };
        // The table lacks what the transaction's other entries write, so that has to be divided first.
        let exist = is_alone && self.write(|connection, _, _| deletion.count(connection))? == listed.len() as u64;
        if exist { Ok(()) } else { Err(Fault::Statement(OVERTAKEN.into())) }
    }
}

fn new_rows(append: &mut DecodedEntry) -> Result<&mut EncodedRows, Fault> {
    let Action::Rows(rows) = &mut append.action else { return Err(no_outcome()) };
    rows.parts.first_mut().map(|part| &mut part.rows).ok_or_else(no_outcome)
}

fn key_columns(rows: &EncodedRows, physical: &PhysicalTable) -> Result<RecordBatch, Fault> {
    let positions = physical.layout(rows.version).definition.primary_key_positions();
    if positions.is_empty() {
        return Err(Fault::Statement(format!("table {} has no primary key", physical.definition.id)));
    }
    Ok(rows.read(physical).map_err(Fault::Statement)?.project(&positions)?)
}

fn retain(rows: &mut EncodedRows, kept: Vec<bool>, physical: &PhysicalTable) -> Result<(), Fault> {
    if kept.contains(&false) {
        let left = filter_record_batch(&rows.read(physical).map_err(Fault::Statement)?, &BooleanArray::from(kept))?;
        rows.data = batch::encode(&left).map_err(|error| Fault::Statement(error.to_string()))?;
        rows.count = left.num_rows() as u32;
    }
    Ok(())
}
