//! Fetches and decodes the needed columns of one row group.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::Schema;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use parquet::basic::LogicalType;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::schema::types::Type;
use raftduck_duckdb::source_scan::Batches;
use raftduck_rows::values;

use super::blocks::Blocks;
use super::footer::Footer;
use crate::selection::Selection;
use crate::set::Failure;

pub(super) struct RowGroup {
    selection: Arc<Selection>,
    footer: Arc<Footer>,
    number: usize,
    rows: usize,
    /// The positions of the needed columns in the file.
    roots: BTreeSet<usize>,
    blocks: Blocks,
}

impl RowGroup {
    /// Begins to fetch it.
    pub(super) fn request(selection: &Arc<Selection>, footer: &Arc<Footer>, number: usize) -> Result<Self, Failure> {
        let files = &selection.files;
        let may_lack = files.set.options.union_by_name;
        if let Some(column) = selection.stored().find(|column| !may_lack && footer.root(column).is_none()) {
            return Err(format!("it lacks the first file's column {:?}: set union_by_name = true", column.name).into());
        }
        let roots: BTreeSet<_> = selection.stored().filter_map(|column| footer.root(column)).collect();
        let (group, schema) = (footer.reader.metadata().row_group(number), footer.reader.parquet_schema());
        let mut fields = roots.iter().filter_map(|root| schema.root_schema().get_fields().get(*root));
        if let Some(field) = fields.find(|field| has_variant(field)) {
            return Err(format!("column {:?}: a VARIANT of Parquet is not read: write it as JSON", field.name()).into());
        }
        let chunks = group.columns().iter().enumerate();
        let chunks = chunks.filter(|(leaf, _)| roots.contains(&schema.get_column_root_idx(*leaf)));
        let ranges = chunks.map(|(_, chunk)| range_of(chunk).filter(|range| range.end <= footer.size));
        let ranges = ranges.collect::<Option<_>>().ok_or("it is damaged: a column lies outside of it")?;
        let rows = group.num_rows().try_into().map_err(|_| "it is damaged: it has a negative number of rows")?;
        let blocks = Blocks::request(files.remote.clone(), footer, ranges)?;
        Ok(Self { selection: Arc::clone(selection), footer: Arc::clone(footer), number, rows, roots, blocks })
    }

    pub(super) fn requested_bytes(&self) -> u64 {
        self.blocks.first_bytes()
    }

    pub(super) fn read(self) -> Result<Batches, String> {
        let Self { selection, footer, number, rows, roots, blocks } = self;
        let (file, batch_rows) = (footer.file, footer.batch_rows);
        let open = || {
            let columns = ProjectionMask::roots(footer.reader.parquet_schema(), roots.iter().copied());
            let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(blocks, footer.reader.clone());
            Ok(reader.with_row_groups(vec![number]).with_projection(columns).with_batch_size(batch_rows).build()?)
        };
        let reader = if roots.is_empty() { None } else { Some(selection.files.set.with_file(file, open)?) };
        let mut rows = Rows { reader, left: rows, batch_rows };
        Ok(Box::new(std::iter::from_fn(move || {
            let next = || rows.next()?.map(|rows| checked(selection.complete(file, &rows)?)).transpose();
            selection.files.set.with_file(file, next).transpose()
        })))
    }
}

/// Parquet can hold values that DuckDB cannot, such as a negative time of day.
fn checked(rows: RecordBatch) -> Result<RecordBatch, Failure> {
    values::check(&rows).map_err(|invalid| format!("a value of column {:?}: {}", invalid.column, invalid.what))?;
    Ok(rows)
}

/// The crate would return the parts of its encoding.
fn has_variant(kind: &Type) -> bool {
    matches!(kind.get_basic_info().logical_type_ref(), Some(LogicalType::Variant { .. }))
        || kind.is_group() && kind.get_fields().iter().any(|field| has_variant(field))
}

fn range_of(chunk: &ColumnChunkMetaData) -> Option<Range<u64>> {
    let start = u64::try_from(chunk.dictionary_page_offset().unwrap_or(chunk.data_page_offset())).ok()?;
    Some(start..start.checked_add(chunk.compressed_size().try_into().ok()?)?)
}

struct Rows {
    /// None if no column is needed.
    reader: Option<ParquetRecordBatchReader>,
    /// By the footer.
    left: usize,
    batch_rows: usize,
}

impl Rows {
    fn next(&mut self) -> Result<Option<RecordBatch>, Failure> {
        let rows = match &mut self.reader {
            Some(reader) => reader.next().transpose().map_err(|error| format!("it is damaged: {error}"))?,
            None if self.left == 0 => None,
            None => {
                let options = RecordBatchOptions::new().with_row_count(Some(self.left.min(self.batch_rows)));
                Some(RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &options)?)
            }
        };
        let left = rows.as_ref().map_or((self.left == 0).then_some(0), |rows| self.left.checked_sub(rows.num_rows()));
        self.left = left.ok_or("it is damaged: a row group has more or fewer rows than the footer says")?;
        Ok(rows)
    }
}
