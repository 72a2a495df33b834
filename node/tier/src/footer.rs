//! A file's metadata, which has the hash of each column chunk.

use std::ops::Range;
use std::sync::Arc;

use arrow::datatypes::DataType;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::basic::Encoding;
use parquet::errors::ParquetError;
use parquet::file::FOOTER_SIZE;
use parquet::file::metadata::{KeyValue, ParquetMetaDataReader, RowGroupMetaData};
use parquet::schema::types::SchemaDescriptor;
use raftduck_model::tier::Chunk;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::Error;
use crate::layout::{Layout, with_types};

/// Its value has the XXH3 of each chunk in 16 hexadecimal digits, one row group after the other.
const HASHES_KEY: &str = "raftduck:xxh3";
const DIGITS: usize = 16;

pub(crate) struct Footer {
    pub metadata: ArrowReaderMetadata,
    hashes: String,
}

impl Footer {
    /// From the bytes of [`raftduck_model::tier::File::footer`].
    pub(crate) fn decode(bytes: &[u8], layout: &Layout) -> Result<Self, Error> {
        let metadata = ParquetMetaDataReader::decode_metadata(&bytes[..bytes.len().saturating_sub(FOOTER_SIZE)])?;
        let mut pairs = metadata.file_metadata().key_value_metadata().into_iter().flatten();
        let hashes = pairs.find(|pair| pair.key == HASHES_KEY).and_then(|pair| pair.value.clone()).unwrap_or_default();
        let options = ArrowReaderOptions::new().with_schema(Arc::clone(&layout.stored));
        Ok(Self { metadata: ArrowReaderMetadata::try_new(Arc::new(metadata), options)?, hashes })
    }

    /// Metadata by which those of these columns stay dictionaries that are such, and texts, in all of a row group.
    pub(crate) fn with_dictionaries(
        &self,
        group: usize,
        columns: &[usize],
    ) -> Result<ArrowReaderMetadata, ParquetError> {
        let (metadata, schema) = (self.metadata.metadata(), self.metadata.schema());
        let is_encoded = |leaf| {
            let encodings = metadata.row_group(group).column(leaf).page_encoding_stats_mask();
            encodings.is_some_and(|it| it.is_only(Encoding::RLE_DICTIONARY))
        };
        let is_text = |column: &usize| schema.field(*column).data_type() == &DataType::Utf8;
        let texts = columns.iter().copied().filter(is_text);
        let kept = Vec::from_iter(texts.filter(|it| leaves(self.metadata.parquet_schema(), *it).all(is_encoded)));
        if kept.is_empty() {
            return Ok(self.metadata.clone());
        }
        let kind = |column: usize| match kept.contains(&column) {
            true => DataType::Dictionary(Box::new(DataType::Int32), Box::new(DataType::Utf8)),
            false => schema.field(column).data_type().clone(),
        };
        ArrowReaderMetadata::try_new(
            Arc::clone(metadata),
            ArrowReaderOptions::new().with_schema(with_types(schema, kind)),
        )
    }

    /// Each with the positions of its rows in the file.
    pub(crate) fn row_groups(&self) -> impl Iterator<Item = (&RowGroupMetaData, Range<u32>)> {
        self.metadata.metadata().row_groups().iter().scan(0, |end, group| {
            let start = std::mem::replace(end, *end + group.num_rows() as u32);
            Some((group, start..*end))
        })
    }

    /// Those that some of the file's columns have in a row group, in the order of the file.
    pub(crate) fn chunks(&self, group: usize, sorted_columns: &[usize]) -> Result<Vec<Chunk>, Error> {
        let (schema, chunks) = (self.metadata.parquet_schema(), self.metadata.metadata().row_group(group).columns());
        let chunk = |leaf: usize| {
            let (digits, (offset, length)) = ((group * chunks.len() + leaf) * DIGITS, chunks[leaf].byte_range());
            let hash = self.hashes.get(digits..digits + DIGITS).and_then(|digits| u64::from_str_radix(digits, 16).ok());
            Ok(Chunk { offset, length, hash: hash.ok_or_else(|| Error::Format("a chunk has no hash".to_owned()))? })
        };
        sorted_columns.iter().flat_map(|column| leaves(schema, *column)).map(chunk).collect()
    }
}

/// The columns of Parquet that make up one of the file's.
pub(crate) fn leaves(schema: &SchemaDescriptor, column: usize) -> impl Iterator<Item = usize> {
    (0..schema.num_columns()).filter(move |leaf| schema.get_column_root_idx(*leaf) == column)
}

/// For the footer of a file that begins with `content`.
pub(crate) fn hashes(groups: &[RowGroupMetaData], content: &[u8]) -> KeyValue {
    let ranges = groups.iter().flat_map(RowGroupMetaData::columns).map(|chunk| chunk.byte_range());
    let hashes = ranges.map(|(offset, length)| xxh3_64(&content[offset as usize..(offset + length) as usize]));
    KeyValue::new(HASHES_KEY.to_owned(), String::from_iter(hashes.map(|hash| format!("{hash:0DIGITS$x}"))))
}
