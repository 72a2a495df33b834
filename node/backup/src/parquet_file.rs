//! Encodes and decodes Parquet files, which are small enough to be held in memory.

use arrow::array::{Array, RecordBatch};
use arrow::datatypes::{DataType, Schema};
use arrow::error::ArrowError;
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::ColumnPath;

use crate::intervals;

const BATCH_ROWS: usize = 64 << 10;

pub(crate) fn encode(batches: Vec<RecordBatch>) -> Result<Bytes, ParquetError> {
    let batches: Vec<RecordBatch> = batches.into_iter().map(storable).collect::<Result<_, _>>()?;
    let schema = batches.first().ok_or_else(|| ParquetError::General("there are no rows".to_owned()))?.schema();
    let mut writer = ArrowWriter::try_new(Vec::new(), schema.clone(), Some(properties(&schema)))?;
    for batch in batches {
        writer.write(&batch)?;
    }
    Ok(writer.into_inner()?.into())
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
