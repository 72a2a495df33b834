//! Writes a Parquet file, which is sent row group by row group.

use std::sync::{Arc, LazyLock};

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;

use super::cells::Column;
use super::text::MOST_BYTES;
use super::{Progress, RenderError, Writer};

/// The size limit of a row group. A row group is in memory until it is full, and then until the client has received it.
/// Readers skip whole groups and process several at once, so groups are as large as memory allows.
pub(super) const GROUP_BYTES: usize = 16 << 20;
const GROUP_ROWS: usize = 1 << 20;
/// The smallest size, however many results there are: smaller groups would hardly be compressed.
const LEAST_GROUP_BYTES: usize = 1 << 20;
/// The memory for the row groups of all results together, as long as that allows the smallest size.
const ALL_GROUPS_BYTES: usize = 256 << 20;

/// Every result in progress has a clone.
static ACTIVE_RESULTS: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

/// Counts a result until the returned value is dropped. Call this before the result's writer is created.
pub fn count() -> Arc<()> {
    Arc::clone(&ACTIVE_RESULTS)
}

/// The size limit for the row groups of a new result.
fn group_bytes() -> usize {
    // One reference is the static itself.
    let active = Arc::strong_count(&ACTIVE_RESULTS) - 1;
    (ALL_GROUPS_BYTES / active.max(1)).clamp(LEAST_GROUP_BYTES, GROUP_BYTES)
}

pub(super) struct Parquet {
    schema: SchemaRef,
    writer: ArrowWriter<Vec<u8>>,
}

impl Parquet {
    pub(crate) fn new(schema: &SchemaRef) -> Result<Self, RenderError> {
        let schema = Arc::new(Schema::new(schema.fields().iter().map(|field| written(field)).collect::<Vec<_>>()));
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_max_row_group_bytes(Some(group_bytes()))
            .set_max_row_group_row_count(Some(GROUP_ROWS))
            .build();
        Ok(Self { writer: ArrowWriter::try_new(Vec::new(), schema.clone(), Some(properties))?, schema })
    }
}

impl Writer for Parquet {
    fn rows(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<usize, RenderError> {
        let columns = self.schema.fields().iter().zip(rows.columns()).map(|(field, array)| column(field, array));
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        let rows =
            RecordBatch::try_new_with_options(self.schema.clone(), columns.collect::<Result<_, _>>()?, &options)?;
        self.writer.write(&rows)?;
        out.append(self.writer.inner_mut());
        Ok(rows.num_rows())
    }

    fn end(&mut self, _: Progress, out: &mut Vec<u8>) -> Result<(), RenderError> {
        self.writer.finish()?;
        out.append(self.writer.inner_mut());
        Ok(())
    }
}

impl From<ParquetError> for RenderError {
    fn from(error: ParquetError) -> Self {
        Self::Parquet(error.to_string())
    }
}

/// Parquet has no INTERVAL with microseconds. Columns with intervals are written as text, as in CSV, and their metadata
/// contain the type.
fn written(field: &Field) -> Field {
    if holds_interval(field.data_type()) { field.clone().with_data_type(DataType::Utf8) } else { field.clone() }
}

fn holds_interval(kind: &DataType) -> bool {
    match kind {
        DataType::Interval(_) => true,
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _) => holds_interval(item.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| holds_interval(field.data_type())),
        _ => false,
    }
}

fn column(field: &Field, array: &ArrayRef) -> Result<ArrayRef, RenderError> {
    if !holds_interval(array.data_type()) {
        return Ok(array.clone());
    }
    let column = Column::new(field.name(), array)?;
    let mut bytes = 0;
    let text = |row| {
        let text = (!column.is_null(row)).then(|| column.string(row));
        bytes += text.as_ref().map_or(0, String::len);
        if bytes > MOST_BYTES { Err(RenderError::LongRow) } else { Ok(text) }
    };
    let texts: StringArray = (0..array.len()).map(text).collect::<Result<_, _>>()?;
    Ok(Arc::new(texts))
}
