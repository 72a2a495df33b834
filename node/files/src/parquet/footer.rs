//! Fetches and decodes the footers of files.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use arrow::datatypes::{DataType, TimeUnit};
use bytes::Bytes;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::basic::Type;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaDataReader, RowGroupMetaData};
use parquet::schema::types::SchemaDescPtr;
use raftduck_duckdb::{MAX_RANGE_BYTES, PendingRange, RemoteFiles, parquet_batch_rows, parquet_metadata};
use raftduck_model::bounds::{Bounds, Value};
use raftduck_model::{Column, ColumnType};
use raftduck_rows::{arrow_schema, statistics};

use super::types::column_type;
use crate::selection::Selection;
use crate::set::{Failure, FileSet};

/// The end of a file that is fetched first. Most footers fit into it.
const TAIL_BYTES: u64 = 16 << 10;
const MAX_FOOTER_BYTES: u64 = 64 << 20;
/// The most tails that are fetched before they are needed.
const AHEAD_FILES: usize = 16;
const BATCH_ROWS: usize = 8 << 10;
/// The footer's length, and the magic number.
const TRAILER_BYTES: u64 = 8;
const NOT_PARQUET: &str = "it is no Parquet file, or its end is missing";

/// The footers of some files, in their order.
pub(super) struct Footers {
    files: std::vec::IntoIter<usize>,
    tails: VecDeque<(usize, PendingRange)>,
    taken: usize,
}

impl Footers {
    pub(super) fn new(files: Vec<usize>) -> Self {
        Self { files: files.into_iter(), tails: VecDeque::new(), taken: 0 }
    }

    pub(super) fn next(&mut self, set: &FileSet, remote: &RemoteFiles) -> Result<Option<Footer>, String> {
        self.taken += 1;
        while self.tails.len() < self.taken.pow(2).min(AHEAD_FILES)
            && let Some(file) = self.files.next()
        {
            let size = set.size(file);
            let request = || {
                let tail = (size > TRAILER_BYTES).then(|| size.saturating_sub(TAIL_BYTES)..size).ok_or(NOT_PARQUET)?;
                Ok(remote.request(file, tail)?)
            };
            self.tails.push_back((file, set.with_file(file, request)?));
        }
        let Some((file, tail)) = self.tails.pop_front() else { return Ok(None) };
        set.with_file(file, || Footer::read(remote, file, set.size(file), tail.wait()?)).map(Some)
    }
}

pub(super) struct Footer {
    pub file: usize,
    pub size: u64,
    /// The file's last bytes, which for a small one are all.
    pub tail: Bytes,
    pub reader: ArrowReaderMetadata,
    pub batch_rows: usize,
    /// The schema before its corrections.
    stated: SchemaDescPtr,
    /// The positions of the columns, by their names in lower case.
    roots: HashMap<String, usize>,
}

impl Footer {
    fn read(remote: &RemoteFiles, file: usize, size: u64, tail: Bytes) -> Result<Self, Failure> {
        let (before, length) = match tail.split_last_chunk() {
            Some((before, &[a, b, c, d, b'P', b'A', b'R', b'1'])) => {
                (before, u64::from(u32::from_le_bytes([a, b, c, d])))
            }
            Some((_, [.., b'P', b'A', b'R', b'E'])) => return Err("it is encrypted, which is not supported".into()),
            _ => return Err(NOT_PARQUET.into()),
        };
        let start =
            size.checked_sub(TRAILER_BYTES + length).ok_or("it is damaged: its footer is longer than itself")?;
        if length > MAX_FOOTER_BYTES {
            return Err(format!("its footer has {length} bytes, and the limit is {MAX_FOOTER_BYTES}").into());
        }
        let (mut bytes, tail_start) = (Vec::new(), size.saturating_sub(tail.len() as u64));
        for from in (start..tail_start).step_by(MAX_RANGE_BYTES as usize) {
            bytes.extend_from_slice(&remote.request(file, from..tail_start.min(from + MAX_RANGE_BYTES))?.wait()?);
        }
        bytes.extend_from_slice(before.get(start.saturating_sub(tail_start) as usize..).unwrap_or_default());
        let footer = ParquetMetaDataReader::decode_metadata(&bytes).map_err(|it| format!("it is damaged: {it}"))?;
        let stated = footer.file_metadata().schema_descr_ptr();
        // As in DuckDB, the types are Parquet's, and not those that Arrow's writers add.
        let reader = parquet_metadata(Arc::new(footer), ArrowReaderOptions::new().with_skip_arrow_metadata(true))?;
        let names = reader.schema().fields().iter().map(|field| field.name().to_ascii_lowercase());
        let roots: HashMap<_, _> = names.zip(0..).collect();
        if roots.len() != stated.root_schema().get_fields().len() {
            return Err("it has two columns of the same name, or a struct without fields".into());
        }
        let batch_rows = parquet_batch_rows(reader.metadata(), BATCH_ROWS);
        Ok(Self { file, size, tail, reader, batch_rows, stated, roots })
    }

    pub(super) fn columns(&self, binary_as_string: bool) -> Result<Vec<Column>, Failure> {
        let (mut leaves, mut columns) = (self.stated.columns().iter(), Vec::new());
        for field in self.reader.schema().fields() {
            let unsupported = || format!("column {:?}: no type holds {}", field.name(), field.data_type());
            let kind = column_type(field.data_type(), &mut leaves, binary_as_string).ok_or_else(unsupported)?;
            columns.push(Column::new(field.name(), kind));
        }
        Ok(columns)
    }

    pub(super) fn root(&self, column: &Column) -> Option<usize> {
        self.roots.get(&column.name.to_ascii_lowercase()).copied()
    }

    pub(super) fn needed_groups(&self, selection: &Selection) -> Vec<usize> {
        let leaves = (0..self.stated.num_columns()).map(|leaf| (self.stated.get_column_root_idx(leaf), leaf));
        let leaves: HashMap<_, _> = leaves.collect();
        let is_needed = |group: &RowGroupMetaData| {
            selection.may_match(self.file, |column| match self.root(column) {
                Some(root) => self.bounds(group, root, *leaves.get(&root)?, &column.kind),
                None => selection.files.set.options.union_by_name.then(|| Bounds::of(None)),
            })
        };
        let groups = self.reader.metadata().row_groups().iter().enumerate();
        groups.filter(|(_, group)| group.num_rows() != 0 && is_needed(group)).map(|(number, _)| number).collect()
    }

    fn has_sound_statistics(&self, chunk: &ColumnChunkMetaData) -> bool {
        let writer = self.reader.metadata().file_metadata().created_by().unwrap_or_default();
        if chunk.column_type() == Type::FIXED_LEN_BYTE_ARRAY {
            // Arrow before version 4, and ClickHouse until 2025, compared the bytes of decimals in a wrong order.
            return writer.starts_with("parquet-cpp-arrow ") || writer.starts_with("parquet-mr ");
        }
        // It orders the values of pandas' categories as those are listed.
        !(writer.starts_with("fastparquet") && chunk.dictionary_page_offset().is_some())
    }

    /// Those of a column that is read as `kind`.
    fn bounds(&self, group: &RowGroupMetaData, root: usize, leaf: usize, kind: &ColumnType) -> Option<Bounds> {
        let stored = self.reader.schema().fields().get(root)?.data_type();
        let chunk = group.columns().get(leaf).filter(|chunk| self.has_sound_statistics(chunk))?;
        let bounds = statistics::bounds(chunk, stored, group.num_rows().try_into().ok()?)?;
        let (times, per) = match (stored, arrow_schema::data_type(kind)) {
            (DataType::Timestamp(from, _), DataType::Timestamp(to, _)) => (per_second(to), per_second(*from)),
            (stored, read) if *stored == read || stored.is_integer() && read.is_integer() => return Some(bounds),
            _ => return Some(Bounds { min: None, max: None, ..bounds }),
        };
        // An infinite time is the same number in any unit.
        let converted = |bound: Option<Value>| match bound? {
            Value::Int(time) if time.abs() < i64::MAX.into() => Some(Value::Int((time * times).div_euclid(per))),
            _ => None,
        };
        Some(Bounds { min: converted(bounds.min), max: converted(bounds.max), ..bounds })
    }
}

fn per_second(unit: TimeUnit) -> i128 {
    match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1_000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => 1_000_000_000,
    }
}
