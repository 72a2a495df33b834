//! The changes that partitions have to make for the rows that an UPDATE or a DELETE found.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{Array, AsArray, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, take_record_batch};
use arrow::datatypes::{UInt32Type, UInt64Type};
use bytes::{Bytes, BytesMut};
use raftduck_model::hash::key_digest;
use raftduck_model::table::{HIDDEN_BYTES, HIDDEN_COLUMNS};
use raftduck_model::{BodyDigest, PartitionId, RowIds, Table, limits};
use raftduck_rows::{arrow_schema, batch};
use uuid::Uuid;

use super::columns::conform;
use crate::route::Part;
use crate::route::split::{MOST_ROW_BYTES, all_fit};
use crate::statement::StatementError;
use crate::statement::error::internal;

/// The most rows that one log entry deletes. This leaves twelve bytes for the id of each row, since ids are long if the
/// rows come from log entries that are far apart.
const DELETIONS_PER_ENTRY: usize = limits::REWRITE_BYTES / 12;
const _: () = assert!(DELETIONS_PER_ENTRY <= limits::REWRITTEN_ROWS);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FoundRow {
    /// The log entry that wrote the row.
    entry: u64,
    /// The row's position in that entry.
    place: u32,
    /// The row's position among all rows that were found.
    row: u32,
}

/// What an UPDATE or a DELETE does with the rows that it finds.
pub(super) struct RowRewrite {
    pub table: Arc<Table>,
    /// The table columns that an UPDATE sets, in the order of their new values in the query; none for a DELETE.
    pub columns: Option<Vec<usize>>,
    pub name: String,
    pub digest: BodyDigest,
}

impl RowRewrite {
    /// The changes for each partition, with their numbers of rows.
    pub(crate) fn parts(&self, found: &[RecordBatch]) -> Result<Vec<(Part, u64)>, StatementError> {
        let mut parts = Vec::new();
        let Some(first) = found.first() else { return Ok(parts) };
        let rows = concat_batches(&first.schema(), found).map_err(internal)?;
        let values = self.columns.as_ref().map(|columns| self.values(&rows, columns)).transpose()?;
        let nothing = batch::encode(&RecordBatch::new_empty(arrow_schema::of_table(&self.table))).map_err(internal)?;
        for (partition, mut found) in by_partition(&rows)? {
            found.sort_unstable();
            // A join finds a row once for each match. The first one counts.
            found.dedup_by_key(|found| (found.entry, found.place));
            match &values {
                Some(values) => {
                    let part = self.updated(partition, &found, values)?;
                    parts.push((part, found.len() as u64));
                }
                // The ids of this many rows fit into an entry, however far apart the rows are.
                None => parts.extend(found.chunks(DELETIONS_PER_ENTRY).map(|found| {
                    // A row cannot be deleted twice, so partitions do not have to recognise a repetition by its key.
                    let part =
                        self.part(partition, &Uuid::new_v4().to_string(), 0, nothing.clone(), encode_row_ids(found));
                    (part, found.len() as u64)
                })),
            }
        }
        Ok(parts)
    }

    /// The new rows, with the table's columns.
    fn values(&self, found: &RecordBatch, changed: &[usize]) -> Result<RecordBatch, StatementError> {
        let stay = (0..self.table.columns.len()).filter(|column| !changed.contains(column));
        let order: BTreeMap<usize, usize> = changed.iter().copied().chain(stay).zip(HIDDEN_COLUMNS.len()..).collect();
        let columns: Vec<usize> = order.into_values().collect();
        let values = conform(&found.project(&columns).map_err(internal)?, &self.table)?;
        if !all_fit(&values) {
            let detail = format!("a row would take more than {} MiB: split its long values", MOST_ROW_BYTES >> 20);
            return Err(StatementError::TooLarge { detail, offset: None });
        }
        Ok(values)
    }

    fn updated(
        &self,
        partition: PartitionId,
        found: &[FoundRow],
        values: &RecordBatch,
    ) -> Result<Part, StatementError> {
        let rows = UInt32Array::from_iter_values(found.iter().map(|found| found.row));
        let rows = take_record_batch(values, &rows).map_err(internal)?;
        let (data, gone) = (batch::encode(&rows).map_err(internal)?, encode_row_ids(found));
        // Computed like on the leader, which refuses entries that exceed the limit when unpacked.
        let unpacked = batch::unpacked_bytes(&data).unwrap_or(usize::MAX).saturating_add(HIDDEN_BYTES * found.len());
        if found.len() > limits::REWRITTEN_ROWS
            || data.len() > limits::ENTRY_BYTES
            || data.len() + gone.len() > limits::REWRITE_BYTES
            || unpacked > limits::PART_BYTES
        {
            let detail = format!(
                "{} rows of partition {partition} would change, which take {} KiB, and {} MiB uncompressed: at most {} \
                 rows, {} KiB and {} MiB of a partition change at once, so write several statements, each with a \
                 condition of its own",
                found.len(),
                (data.len() + gone.len()).div_ceil(1024),
                batch::value_bytes(&rows).div_ceil(1 << 20),
                limits::REWRITTEN_ROWS,
                limits::ENTRY_BYTES / 1024,
                limits::PART_BYTES >> 20
            );
            return Err(StatementError::TooLarge { detail, offset: None });
        }
        Ok(self.part(partition, &format!("{}\0update", self.name), found.len() as u32, data, gone))
    }

    fn part(&self, partition: PartitionId, name: &str, rows: u32, data: Bytes, gone: Bytes) -> Part {
        Part { partition, key: key_digest(self.table.id, name), digest: self.digest, rows, data, gone }
    }
}

/// The ids of the rows to remove, in the format that partitions read.
fn encode_row_ids(found: &[FoundRow]) -> Bytes {
    let mut bytes = BytesMut::new();
    RowIds::new(found.iter().map(|found| (found.entry, found.place)).collect()).encode(&mut bytes);
    bytes.freeze()
}

/// Groups the found rows by partition, using the hidden columns, which come first.
fn by_partition(rows: &RecordBatch) -> Result<BTreeMap<PartitionId, Vec<FoundRow>>, StatementError> {
    let column = |place: usize| rows.columns().get(place).map(|column| column.as_ref());
    let narrow = |place| column(place).and_then(|column: &dyn Array| column.as_primitive_opt::<UInt32Type>());
    let entries = column(1).and_then(|column| column.as_primitive_opt::<UInt64Type>());
    let (Some(partitions), Some(entries), Some(places)) = (narrow(0), entries, narrow(2)) else {
        return Err(StatementError::Internal("the rows came without their ids".to_owned()));
    };
    let mut found: BTreeMap<PartitionId, Vec<FoundRow>> = BTreeMap::new();
    let names = partitions.values().iter().zip(entries.values()).zip(places.values());
    for (((partition, entry), place), row) in names.zip(0..) {
        found.entry(PartitionId(*partition)).or_default().push(FoundRow { entry: *entry, place: *place, row });
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, StringArray, UInt64Array};
    use raftduck_model::ColumnType;

    use super::*;
    use crate::testkit;

    #[test]
    fn an_updated_row_may_be_as_large_as_an_inserted_one_and_all_rows_as_large_as_a_part() {
        const MIB: usize = 1 << 20;
        let table = Arc::new(testkit::table(vec![testkit::column("v", ColumnType::Varchar)]));
        let rewrite = RowRewrite { table, columns: Some(vec![0]), name: "k".to_owned(), digest: BodyDigest(1) };
        for (rows, bytes, said) in [(3, 20 * MIB, None), (1, 22 * MIB, Some("a row")), (4, 20 * MIB, Some("4 rows"))] {
            let found = RecordBatch::try_from_iter([
                (HIDDEN_COLUMNS[0], Arc::new(UInt32Array::from_value(1, rows)) as ArrayRef),
                (HIDDEN_COLUMNS[1], Arc::new(UInt64Array::from_value(9, rows))),
                (HIDDEN_COLUMNS[2], Arc::new(UInt32Array::from_iter_values(0..rows as u32))),
                ("c0", Arc::new(StringArray::from(vec!["x".repeat(bytes); rows]))),
            ]);
            let refused = rewrite.parts(&[found.unwrap()]).err();
            let detail = refused.as_ref().map(ToString::to_string);
            assert_eq!(matches!(refused, Some(StatementError::TooLarge { .. })), said.is_some(), "{detail:?}");
            assert!(detail.as_deref().unwrap_or_default().starts_with(said.unwrap_or_default()), "{detail:?}");
        }
    }
}
