//! Encodes and decodes Parquet files, which are small enough to be held in memory.

use arrow::array::{Array, RecordBatch};
use arrow::datatypes::{DataType, Schema};
use arrow::error::ArrowError;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnPath;
use raftduck_rows::batch::value_bytes;
use raftduck_rows::intervals;
use tokio::task::spawn_blocking;

use crate::error::Error;

const BATCH_ROWS: usize = 64 << 10;
/// The size of a file's rows in Arrow format.
const FILE_BYTES: usize = 16 << 20;
/// Larger batches are cut, so that files stay small. DuckDB returns 2,048 rows at a time, however long they are.
const SLICE_BYTES: usize = 1 << 20;

pub struct ParquetFile {
    pub content: Bytes,
    pub rows: u64,
}

type Writer = Box<ArrowWriter<Vec<u8>>>;

/// Encodes rows as they arrive, and cuts them into files. It holds one file in memory.
pub fn to_parquet<'a, E: From<Error> + Send + 'a>(
    batches: BoxStream<'a, Result<RecordBatch, E>>,
) -> BoxStream<'a, Result<ParquetFile, E>> {
    let slices = batches.map_ok(|batch| stream::iter(slices(&batch)).map(Ok::<_, E>)).try_flatten().boxed().fuse();
    let files = stream::try_unfold(slices, |mut slices| async move {
        let (mut writer, mut rows, mut bytes) = (None::<Writer>, 0, 0);
        while bytes < FILE_BYTES
            && let Some((slice, size)) = slices.try_next().await?
        {
            rows += slice.num_rows() as u64;
            let next = blocking(move || append(writer, slice)).await?;
            bytes = (bytes + size).max(next.bytes_written() + next.in_progress_size());
            writer = Some(next);
        }
        let Some(writer) = writer else { return Ok::<_, E>(None) };
        let content = blocking(move || writer.into_inner()).await?.into();
        Ok(Some((ParquetFile { content, rows }, slices)))
    });
    files.boxed()
}

/// Parts with equally many rows, and their average size.
fn slices(batch: &RecordBatch) -> Vec<(RecordBatch, usize)> {
    let (rows, bytes) = (batch.num_rows(), value_bytes(batch));
    let each = rows.div_ceil((bytes / SLICE_BYTES).max(1)).max(1);
    let slice = |from| (batch.slice(from, each.min(rows - from)), bytes / rows.div_ceil(each));
    (0..rows).step_by(each).map(slice).collect()
}

fn append(writer: Option<Writer>, batch: RecordBatch) -> Result<Writer, ParquetError> {
    let batch = storable(batch)?;
    let mut writer = match writer {
        Some(writer) => writer,
        None => Box::new(ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties(batch.schema_ref())))?),
    };
    writer.write(&batch)?;
    Ok(writer)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ParquetError> + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(work).await.map_err(Error::encode)?.map_err(Error::encode)
}

fn storable(batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
    let columns = batch.schema_ref().fields().iter().zip(batch.columns());
    let columns = columns.map(|(field, column)| Ok((field.name(), intervals::to_text(column)?, true)));
    RecordBatch::try_from_iter_with_nullable(columns.collect::<Result<Vec<_>, ArrowError>>()?)
}

/// Files are written beside ingest and mostly read whole. So they have no statistics, and dictionaries only for text.
fn properties(schema: &Schema) -> WriterProperties {
    let mut properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_statistics_enabled(EnabledStatistics::None)
        .set_dictionary_enabled(false);
    for field in schema.fields() {
        let path = ColumnPath::from(field.name().as_str());
        properties = match field.data_type() {
            DataType::Utf8 => properties.set_column_dictionary_enabled(path, true),
            kind if kind.is_integer() || kind.is_temporal() => {
                properties.set_column_encoding(path, Encoding::DELTA_BINARY_PACKED)
            }
            _ => properties,
        };
    }
    properties.build()
}

pub(crate) fn decode(content: Bytes) -> Result<ParquetRecordBatchReader, ParquetError> {
    ParquetRecordBatchReader::try_new(content, BATCH_ROWS)
}

/// The column of this name and type.
pub(crate) fn column<'a, T: Array + 'static>(batch: &'a RecordBatch, name: &str) -> Result<&'a T, ArrowError> {
    let found = batch.column_by_name(name).and_then(|column| column.as_any().downcast_ref());
    found.ok_or_else(|| ArrowError::SchemaError(format!("the column {name} is missing or has another type")))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, BinaryArray};

    use super::*;

    #[tokio::test]
    async fn a_large_batch_becomes_several_files_with_each_row_once() {
        let values = BinaryArray::from_iter_values((0..100_u8).map(|row| vec![row; 400 << 10]));
        let batch = RecordBatch::try_from_iter([("v", Arc::new(values) as ArrayRef)]).unwrap();
        let batches = stream::iter([batch.slice(0, 0), batch]).map(Ok::<_, Error>).boxed();
        let files: Vec<_> = to_parquet(batches).try_collect().await.unwrap();
        assert_eq!((files.len(), files.iter().map(|file| file.rows).sum::<u64>()), (3, 100));
        let mut found = Vec::new();
        for batch in files.into_iter().flat_map(|file| decode(file.content).unwrap()) {
            found.extend(column::<BinaryArray>(&batch.unwrap(), "v").unwrap().iter().map(|value| value.unwrap()[0]));
        }
        assert!(found.into_iter().eq(0..100));
    }
}
