//! Reads the rows and keys of a point.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{BinaryArray, BooleanArray, RecordBatch, UInt32Array, UInt64Array, new_null_array};
use arrow::compute::filter_record_batch;
use arrow::error::ArrowError;
use bytes::Bytes;
use raftduck_model::kv::VersionedValue;
use raftduck_model::{LogIndex, PartitionId, Table};
use raftduck_rows::{arrow_schema, intervals};

use crate::backup::Backup;
use crate::error::Error;
use crate::manifest::{File, Manifest, Segment};
use crate::parquet_file::{self, column};

/// A partition, a log entry, and a number within the entry.
type RowId = (u32, u64, u32);

/// Which rows of a segment are not deleted: all, or those with a bit in one of these sorted words.
#[derive(Clone, Debug)]
pub struct LiveRows(Option<Arc<Vec<(RowId, u64)>>>);

impl LiveRows {
    fn filter(&self, batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
        let Some(words) = &self.0 else { return Ok(batch) };
        let is_live = |(part, index, ord): RowId| {
            let place = words.binary_search_by_key(&(part, index, ord / u64::BITS), |(id, _)| *id);
            place.is_ok_and(|place| (words[place].1 >> (ord % u64::BITS)) & 1 == 1)
        };
        let live: Vec<bool> = row_ids(&batch, "_ord")?.map(is_live).collect();
        filter_record_batch(&batch, &BooleanArray::from(live))
    }
}

impl Backup {
    pub async fn live_rows(&self, segment: &Segment) -> Result<LiveRows, Error> {
        let decode = |batch: RecordBatch| {
            let bits = column::<UInt64Array>(&batch, "_bits")?.values().iter().copied();
            Ok(row_ids(&batch, "_word")?.zip(bits).collect::<Vec<_>>())
        };
        let mut words = Vec::new();
        for file in &segment.live {
            words.extend(self.decode(file, decode).await?.into_iter().flatten());
        }
        words.sort_unstable();
        // After a split, several stores may have rows of one word.
        let merge = |same: &[(RowId, u64)]| (same[0].0, same.iter().fold(0, |all, (_, bits)| all | bits));
        let words = words.chunk_by(|one, next| one.0 == next.0).map(merge).collect();
        Ok(LiveRows((!segment.live.is_empty()).then(|| Arc::new(words))))
    }

    /// The rows in one of a segment's files, as they are written to `table`, which is the manifest's definition. The
    /// batches are the same each time, and none is empty.
    pub async fn rows(
        &self,
        table: &Table,
        segment: &Segment,
        live: &LiveRows,
        file: &File,
    ) -> Result<Vec<RecordBatch>, Error> {
        let (written, table, live) = (table.at(segment.version), table.clone(), live.clone());
        let mut batches = self.decode(file, move |batch| convert(&live.filter(batch)?, &written, &table)).await?;
        batches.retain(|batch| batch.num_rows() > 0);
        Ok(batches)
    }

    /// All keys of a partition, including the cluster's own, such as those of jobs.
    pub async fn keys(
        &self,
        manifest: &Manifest,
        partition: PartitionId,
    ) -> Result<BTreeMap<Bytes, VersionedValue>, Error> {
        let mut keys = BTreeMap::new();
        for layer in manifest.contents.keys.get(&partition).map_or(&[][..], Vec::as_slice) {
            for file in &layer.files {
                for (key, value) in self.decode(file, key_changes).await?.into_iter().flatten() {
                    match value {
                        Some(value) => keys.insert(key, value),
                        None => keys.remove(&key),
                    };
                }
            }
        }
        Ok(keys)
    }

    async fn decode<T: Send + 'static>(
        &self,
        file: &File,
        convert: impl Fn(RecordBatch) -> Result<T, ArrowError> + Send + 'static,
    ) -> Result<Vec<T>, Error> {
        let content = self.read(file).await?;
        let decode = move || -> Result<Vec<T>, ArrowError> {
            parquet_file::decode(content)?.map(|batch| convert(batch?)).collect()
        };
        let decoded = tokio::task::spawn_blocking(decode).await.map_err(|error| self.damaged(&file.name, error))?;
        decoded.map_err(|error| self.damaged(&file.name, error))
    }
}

fn row_ids(batch: &RecordBatch, number: &str) -> Result<impl Iterator<Item = RowId>, ArrowError> {
    let (parts, indexes) = (column::<UInt32Array>(batch, "_part")?, column::<UInt64Array>(batch, "_idx")?);
    let numbers = column::<UInt32Array>(batch, number)?;
    Ok((0..batch.num_rows()).map(move |row| (parts.value(row), indexes.value(row), numbers.value(row))))
}

/// Columns that were added after `written` are NULL. After any other change of values, the table is copied again.
fn convert(batch: &RecordBatch, written: &Table, table: &Table) -> Result<RecordBatch, ArrowError> {
    let columns = table.columns.iter().enumerate().map(|(position, column)| {
        let kind = arrow_schema::data_type(&column.kind);
        let Some(position) = written.position_of(table.column_id(position)) else {
            return Ok(new_null_array(&kind, batch.num_rows()));
        };
        let missing = || ArrowError::SchemaError(format!("the column {} is missing", column.name));
        let stored = batch.columns().get(position).ok_or_else(missing)?;
        arrow_schema::conform(&intervals::from_text(stored, &kind)?, &column.kind)
    });
    RecordBatch::try_new(arrow_schema::of_table(table), columns.collect::<Result<_, _>>()?)
}

fn key_changes(batch: RecordBatch) -> Result<Vec<(Bytes, Option<VersionedValue>)>, ArrowError> {
    let (keys, values) = (column::<BinaryArray>(&batch, "key")?, column::<BinaryArray>(&batch, "value")?);
    let revisions = column::<UInt64Array>(&batch, "revision")?;
    let change = |(row, value): (usize, Option<&[u8]>)| {
        let revision = LogIndex(revisions.value(row));
        let value = value.map(|value| VersionedValue { value: Bytes::copy_from_slice(value), revision });
        (Bytes::copy_from_slice(keys.value(row)), value)
    };
    Ok(values.iter().enumerate().map(change).collect())
}
