//! Decodes the rows that a slice has in a row group.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array, UInt64Array, new_null_array,
};
use arrow::datatypes::{DataType, UInt64Type};
use bytes::{Buf, Bytes};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder, RowSelection};
use parquet::errors::ParquetError;
use parquet::file::reader::{ChunkReader, Length};
use raftduck_model::tier::Chunk;
use raftduck_rows::keys::key_hashes;

use crate::error::Error;
use crate::footer::Footer;
use crate::layout::{Layout, with_types};
use crate::request::{HeldSlice, Request};

/// A multiple of DuckDB's vector size.
const BATCH_ROWS: usize = 8_192;
/// The position of `_idx` in a file.
const INDEX: usize = 0;

type Batches = Box<dyn Iterator<Item = Result<RecordBatch, Error>> + Send>;

pub struct RowGroup {
    pub(crate) held: HeldSlice,
    pub(crate) request: Arc<Request>,
    /// None for a whole slice whose rows are only counted.
    pub(crate) fetched: Option<Fetched>,
}

#[derive(Clone, Copy)]
enum Texts {
    Plain,
    AsStored,
}

pub(crate) struct Fetched {
    pub footer: Arc<Footer>,
    pub number: usize,
    /// Their positions in the file.
    pub rows: Range<u32>,
    /// Whether the slice's range of `_idx` has all of them.
    pub is_inside: bool,
    pub chunks: Arc<[(Chunk, Bytes)]>,
}

impl RowGroup {
    /// The positions of its rows in the file.
    pub fn positions(&self) -> Result<Vec<u32>, Error> {
        let Some(fetched) = &self.fetched else { return Ok(Vec::new()) };
        let selected = self.selected(fetched)?;
        let all = fetched.rows.clone().enumerate();
        Ok(all.filter(|(row, _)| selected.as_ref().is_none_or(|it| it[*row])).map(|(_, position)| position).collect())
    }

    /// Its rows, with the columns of the request.
    pub fn batches(self) -> Result<Batches, Error> {
        self.decode(Texts::Plain)
    }

    /// The same, but a column of texts that is stored as a dictionary stays one.
    pub fn encoded_batches(self) -> Result<Batches, Error> {
        self.decode(Texts::AsStored)
    }

    fn decode(self, texts: Texts) -> Result<Batches, Error> {
        let stored = self.request.stored_columns();
        let selected = self.fetched.as_ref().map(|fetched| self.selected(fetched)).transpose()?.flatten();
        let rows = match (&self.fetched, selected) {
            (Some(fetched), selected) if !stored.is_empty() => {
                Box::new(fetched.reader(&stored, selected, texts)?) as Box<_>
            }
            (_, Some(selected)) => without_columns(selected.into_iter().filter(|it| *it).count()),
            (Some(fetched), None) => without_columns(fetched.rows.len()),
            (None, None) => without_columns(self.held.1.rows as usize),
        };
        let (HeldSlice(part, slice), request) = (self.held, self.request);
        let (scanned, mut schema) = (request.layout.scanned.project(&request.columns)?, None);
        Ok(Box::new(rows.map(move |rows| {
            let (rows, mut columns) = (rows?, Vec::<ArrayRef>::new());
            for column in &request.columns {
                columns.push(match (*column, slice.deleted_by) {
                    (Layout::PART, _) => Arc::new(UInt32Array::from_value(part.0, rows.num_rows())),
                    (Layout::DELETED_BY, Some(write)) => Arc::new(UInt64Array::from_value(write, rows.num_rows())),
                    (Layout::DELETED_BY, None) => new_null_array(&DataType::UInt64, rows.num_rows()),
                    _ => Arc::clone(rows.column(stored.partition_point(|it| it + Layout::INDEX < *column))),
                });
            }
            let kind = |place: usize| match (columns[place].data_type(), scanned.field(place).data_type()) {
                (encoded @ DataType::Dictionary(_, values), plain) if **values == *plain => encoded.clone(),
                (_, plain) => plain.clone(),
            };
            let schema = schema.get_or_insert_with(|| with_types(&scanned, kind));
            Ok(RecordBatch::try_new(Arc::clone(schema), columns)?)
        })))
    }

    /// The file's columns that are asked for, and those that tell which rows the slice has.
    pub(crate) fn needed_columns(&self) -> Vec<usize> {
        let mut columns = self.request.stored_columns();
        columns.extend(self.fetched.iter().filter(|fetched| !fetched.is_inside).map(|_| INDEX));
        columns.extend(self.hashed_column());
        columns.sort_unstable();
        columns.dedup();
        columns
    }

    fn hashed_column(&self) -> Option<usize> {
        (!self.held.1.halves.is_empty()).then(|| self.request.layout.key.unwrap_or(INDEX))
    }

    /// Whether each row is wanted. None if all are.
    fn selected(&self, fetched: &Fetched) -> Result<Option<Vec<bool>>, Error> {
        let (slice, Range { start, end }) = (&self.held.1, fetched.rows.clone());
        let listed = self.request.positions_in(&fetched.rows);
        if fetched.is_inside && listed.is_none() && slice.halves.is_empty() && slice.recalled.is_empty() {
            return Ok(None);
        }
        let mut selected = vec![listed.is_none(); fetched.rows.len()];
        listed.into_iter().flatten().for_each(|position| selected[(position - start) as usize] = true);
        for run in slice.recalled.runs().filter(|run| run.start < end && start < run.end) {
            selected[(run.start.max(start) - start) as usize..(run.end.min(end) - start) as usize].fill(false);
        }
        let mut retain = |column: usize, is_hashed: bool, is_kept: &dyn Fn(u64) -> bool| {
            let mut flags = selected.iter_mut();
            for batch in fetched.reader(&[column], None, Texts::Plain)? {
                let values = Arc::clone(batch?.column(0));
                let values = if is_hashed { key_hashes(&values) } else { indexes(&values) };
                let values = values.ok_or_else(|| Error::Format("a partition key has no hash".to_owned()))?;
                values.into_iter().zip(&mut flags).for_each(|(value, flag)| *flag &= is_kept(value));
            }
            Ok::<_, Error>(())
        };
        if !fetched.is_inside {
            retain(INDEX, false, &|index| slice.indexes().contains(&index))?;
        }
        if let Some(column) = self.hashed_column() {
            retain(column, column != INDEX, &|hash| slice.has_hash(hash))?;
        }
        Ok(Some(selected))
    }
}

fn indexes(column: &ArrayRef) -> Option<Vec<u64>> {
    Some(column.as_primitive_opt::<UInt64Type>()?.values().to_vec())
}

fn without_columns(rows: usize) -> Box<dyn Iterator<Item = arrow::error::Result<RecordBatch>> + Send> {
    Box::new((0..rows).step_by(BATCH_ROWS).map(move |first| {
        let options = RecordBatchOptions::new().with_row_count(Some(BATCH_ROWS.min(rows - first)));
        RecordBatch::try_new_with_options(Arc::new(arrow::datatypes::Schema::empty()), Vec::new(), &options)
    }))
}

impl Fetched {
    fn reader(
        &self,
        columns: &[usize],
        selected: Option<Vec<bool>>,
        texts: Texts,
    ) -> Result<ParquetRecordBatchReader, ParquetError> {
        let metadata = match texts {
            Texts::Plain => self.footer.metadata.clone(),
            Texts::AsStored => self.footer.with_dictionaries(self.number, columns)?,
        };
        let chunks = Chunks(Arc::clone(&self.chunks));
        let columns = ProjectionMask::roots(metadata.parquet_schema(), columns.iter().copied());
        let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(chunks, metadata);
        let reader = reader.with_row_groups(vec![self.number]).with_projection(columns).with_batch_size(BATCH_ROWS);
        match selected {
            Some(selected) => reader.with_row_selection(RowSelection::from_filters(&[BooleanArray::from(selected)])),
            None => reader,
        }
        .build()
    }
}

/// A file of which only these bytes are there.
struct Chunks(Arc<[(Chunk, Bytes)]>);

impl Chunks {
    fn rest_from(&self, start: u64) -> Result<Bytes, ParquetError> {
        let found = self.0.iter().find(|(chunk, _)| (chunk.offset..chunk.offset + chunk.length).contains(&start));
        let (chunk, bytes) = found.ok_or_else(|| ParquetError::EOF(format!("byte {start} was not fetched")))?;
        Ok(bytes.slice((start - chunk.offset) as usize..))
    }
}

impl Length for Chunks {
    fn len(&self) -> u64 {
        self.0.last().map_or(0, |(chunk, _)| chunk.offset + chunk.length)
    }
}

impl ChunkReader for Chunks {
    type T = bytes::buf::Reader<Bytes>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        self.rest_from(start).map(Buf::reader)
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        if length == 0 { Ok(Bytes::new()) } else { self.rest_from(start)?.get_bytes(0, length) }
    }
}
