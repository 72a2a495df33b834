//! Splits one batch of rows into parts. Each part belongs to one partition and fits into one log entry.
//!
//! A retry must be split in the same way on every gateway, because a part's key consists of the request's key and the
//! part's ordinal in its partition. So the cut depends only on the rows and their own sizes, not on how they are
//! encoded. A part's digest includes the layout of its partition: a part that was cut differently is refused like one
//! of another body.
//!
//! The rows of a table with a partition key are distributed by that key. Without one, all rows go to the home
//! partition, which the request chooses, so that one log entry contains all or none of them. Only rows that do not fit
//! into one entry continue in the next partitions.

use std::collections::BTreeMap;

use arrow::array::{Array, AsArray, RecordBatch, UInt32Array};
use arrow::compute::{filter_record_batch, take_record_batch};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use bytes::Bytes;
use raftduck_model::hash::{BodyHasher, KeyValue, key_digest, key_hash};
use raftduck_model::{BodyDigest, KeyDigest, PartitionId, Partitioning, Table, TableId, limits};
use raftduck_rows::arrow_schema::to_list;
use raftduck_rows::batch::{EncodeError, encode};
use raftduck_rows::keys::rows_by_hash;
use raftduck_rows::primary_key::{self, PrimaryKeys};
use raftduck_wire::proto::store::RowsPart;

/// The size limit of a part, by the rows' own sizes. It is below an entry's limit, because Arrow's headers and padding
/// are added.
const PART_BYTES: u64 = limits::ENTRY_BYTES as u64 / 4 * 3;
/// The largest row, uncompressed, that stays within [`limits::PART_BYTES`] however small its values are: a value of one
/// byte may count as three there.
pub const MOST_ROW_BYTES: u64 = limits::PART_BYTES as u64 / 3;
/// The size that a row has in addition to its values.
const ROW_BYTES: u64 = 8;

/// The rows of one partition for one log entry, without a request's key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chunk {
    pub partition: PartitionId,
    /// Its index among the partition's chunks.
    pub ordinal: u32,
    /// How many chunks the partition has.
    pub count: u32,
    pub rows: u32,
    pub data: Bytes,
}

/// The rows of one partition for one log entry, with a key that identifies them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Part {
    pub partition: PartitionId,
    /// Identifies the part. It is never used for other rows.
    pub key: KeyDigest,
    /// The digest that is recorded under the key.
    pub digest: BodyDigest,
    pub rows: u32,
    /// The encoded rows. A part without any data only asks for the digest that is recorded under its key.
    pub data: Bytes,
    /// The ids of rows that are deleted when these are written, encoded by [`raftduck_model::RowIds`]. Empty if there
    /// are none.
    pub gone: Bytes,
}

impl Part {
    /// Its size in a request.
    pub(crate) fn bytes(&self) -> usize {
        self.data.len() + self.gone.len()
    }

    /// The part as a protobuf message. Without a table, it is a transaction on keys.
    pub(crate) fn on_wire(&self, table: Option<&Table>) -> RowsPart {
        RowsPart {
            partition: self.partition.0,
            table: table.map_or(0, |table| table.id.0),
            schema_version: table.map_or(0, |table| table.version.0),
            transaction: table.is_none(),
            key: self.key.0.to_le_bytes().to_vec().into(),
            body_digest: self.digest.0,
            rows: self.rows,
            data: self.data.clone(),
            gone: self.gone.clone(),
            ask: self.data.is_empty(),
            ..RowsPart::default()
        }
    }
}

impl Chunk {
    /// The part of the request with this `Idempotency-Key`, either the client's or a generated one. `body` is the
    /// digest of the request's body after decompression.
    pub fn part_of(self, key: &str, body: BodyDigest, table: TableId) -> Part {
        let key = match self.ordinal {
            0 => key_digest(table, key),
            // No header contains a NUL, so this differs from every other request's key.
            ordinal => key_digest(table, &format!("{key}\0{ordinal}")),
        };
        let mut digest = BodyHasher::new();
        for number in [body.0, self.count.into(), self.ordinal.into(), self.rows.into()] {
            digest.update(&number.to_le_bytes());
        }
        Part {
            partition: self.partition,
            key,
            digest: digest.finish(),
            rows: self.rows,
            data: self.data,
            gone: Bytes::new(),
        }
    }
}

/// For a transaction, which gives its parts their keys.
impl From<Chunk> for Part {
    fn from(Chunk { partition, rows, data, .. }: Chunk) -> Self {
        Self { partition, key: KeyDigest(0), digest: BodyDigest(0), rows, data, gone: Bytes::new() }
    }
}

/// The partitions to which a request may write.
#[derive(Clone, Copy, Debug)]
pub struct Spread {
    pub map: Partitioning,
    /// The partition of rows that have no partition key.
    pub home: PartitionId,
}

impl Spread {
    /// The partitions of a request whose home partition is the hash of `home`. With only the number of buckets, it is split in
    /// the same way at any time, and the router divides its parts.
    pub fn of(home: &str, map: impl Into<Partitioning>) -> Self {
        let map = map.into();
        Self { map, home: map.of_hash(key_hash(KeyValue::Text(home))) }
    }

    /// The partition `places` after the home partition, in a circle.
    fn behind_home(self, places: usize) -> PartitionId {
        self.map.nth((self.map.position(self.home).unwrap_or_default() + places as u32) % self.map.count())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SplitError {
    #[error("row {row} takes more than {} MiB{}", most >> 20, if *most == MOST_ROW_BYTES { "" } else { " compressed" })]
    RowTooLarge {
        /// The row's number, from 1.
        row: u64,
        /// The limit that the row exceeds, in bytes: either of the row itself, or of the encoded row.
        most: u64,
    },
    #[error("Duplicate key \"{key}\" violates primary key constraint: row {row} has the key of an earlier row")]
    DuplicateKey { row: u64, key: String },
    /// The type of the key column cannot be hashed.
    #[error("column {0:?} cannot be a partition key")]
    NoKey(String),
    #[error("the rows cannot be picked out of their batch")]
    Take(#[from] ArrowError),
    #[error("the rows cannot be encoded")]
    Encode(#[from] EncodeError),
}

/// Encoded rows for one entry: their number and their bytes.
type Encoded = (u32, Bytes);

/// Splits `batch`, which has the table's columns, into chunks. Without a partition key, the first chunk is for the home
/// partition.
pub fn split(batch: &RecordBatch, table: &Table, spread: Spread) -> Result<Vec<Chunk>, SplitError> {
    let sizes = row_sizes(batch);
    if let Some(row) = sizes.iter().position(|size| *size > MOST_ROW_BYTES) {
        return Err(SplitError::RowTooLarge { row: row as u64 + 1, most: MOST_ROW_BYTES });
    }
    if !table.primary_key.is_empty()
        && let Some(row) = PrimaryKeys::of(batch, table)?.first_repeated()
    {
        return Err(SplitError::DuplicateKey { row: row as u64 + 1, key: primary_key::describe(batch, table, row) });
    }
    let encoded = |rows: &[u32]| -> Result<Vec<Encoded>, SplitError> {
        let mut encoded = Vec::new();
        cut(rows, &sizes).into_iter().try_for_each(|rows| encode_chunk(batch, rows, &mut encoded))?;
        Ok(encoded)
    };
    let mut chunks = Vec::new();
    if let Some(key) = table.key() {
        for (partition, rows) in by_key(batch, table, key, spread.map)? {
            chunks.extend(numbered(partition, encoded(&rows)?));
        }
    } else if table.is_replicated() {
        let all: Vec<u32> = (0..batch.num_rows() as u32).collect();
        chunks.extend(numbered(spread.map.replicated(), encoded(&all)?));
    } else {
        let all: Vec<u32> = (0..batch.num_rows() as u32).collect();
        let all = encoded(&all)?;
        let partitions = spread.map.count() as usize;
        for place in 0..partitions.min(all.len()) {
            let turns = all.iter().skip(place).step_by(partitions).cloned().collect();
            chunks.extend(numbered(spread.behind_home(place), turns));
        }
    }
    Ok(chunks)
}

/// Cuts a batch into slices of at most `bytes`, or of one row.
pub fn slices(batch: &RecordBatch, bytes: usize) -> Vec<RecordBatch> {
    let all: Vec<u32> = (0..batch.num_rows() as u32).collect();
    let runs = cut_at(&all, &row_sizes(batch), bytes as u64).into_iter();
    runs.filter_map(|run| Some(batch.slice(*run.first()? as usize, run.len()))).collect()
}

/// Of the rows with the same primary key, leaves the one that `kept` chooses.
pub fn one_row_per_key(
    batch: &RecordBatch,
    table: &Table,
    kept: fn(&PrimaryKeys) -> Vec<bool>,
) -> Result<RecordBatch, SplitError> {
    Ok(filter_record_batch(batch, &kept(&PrimaryKeys::of(batch, table)?).into())?)
}

/// The indices of each partition's rows. Without a partition key, all are in the home partition.
pub fn partitions_of(
    batch: &RecordBatch,
    table: &Table,
    spread: Spread,
) -> Result<BTreeMap<PartitionId, Vec<u32>>, SplitError> {
    let partition = match table.key() {
        Some(key) => return by_key(batch, table, key, spread.map),
        None if table.is_replicated() => spread.map.replicated(),
        None => spread.home,
    };
    Ok(BTreeMap::from([(partition, (0..batch.num_rows() as u32).collect())]))
}

/// The indices of each partition's rows.
pub(super) fn by_key(
    batch: &RecordBatch,
    table: &Table,
    key: usize,
    map: Partitioning,
) -> Result<BTreeMap<PartitionId, Vec<u32>>, SplitError> {
    let name = || SplitError::NoKey(table.key_column().map(|column| column.name.clone()).unwrap_or_default());
    let column = batch.columns().get(key).ok_or_else(name)?;
    rows_by_hash(column.as_ref(), map).ok_or_else(name)
}

/// Numbers the encoded rows of one partition as its chunks.
fn numbered(partition: PartitionId, encoded: Vec<Encoded>) -> impl Iterator<Item = Chunk> {
    let count = encoded.len() as u32;
    (0..).zip(encoded).map(move |(ordinal, (rows, data))| Chunk { partition, ordinal, count, rows, data })
}

/// Cuts the rows into runs below [`PART_BYTES`], each of at least one row.
pub fn cut<'a>(rows: &'a [u32], sizes: &[u64]) -> Vec<&'a [u32]> {
    cut_at(rows, sizes, PART_BYTES)
}

fn cut_at<'a>(rows: &'a [u32], sizes: &[u64], most: u64) -> Vec<&'a [u32]> {
    let (mut chunks, mut start, mut bytes) = (Vec::new(), 0, 0_u64);
    for (place, row) in rows.iter().enumerate() {
        let size = sizes.get(*row as usize).copied().unwrap_or(ROW_BYTES);
        if place > start && bytes.saturating_add(size) > most {
            chunks.extend(rows.get(start..place));
            (start, bytes) = (place, 0);
        }
        bytes = bytes.saturating_add(size);
    }
    chunks.extend(rows.get(start..).filter(|rest| !rest.is_empty()));
    chunks
}

/// Encodes a chunk. If the result is too large after all, splits it in halves.
fn encode_chunk(batch: &RecordBatch, rows: &[u32], out: &mut Vec<Encoded>) -> Result<(), SplitError> {
    let data = match rows {
        [first, ..] if rows.is_sorted_by(|one, next| one + 1 == *next) => {
            encode(&batch.slice(*first as usize, rows.len()))?
        }
        _ => encode(&take_record_batch(batch, &UInt32Array::from(rows.to_vec()))?)?,
    };
    match rows.split_at_checked(rows.len() / 2) {
        _ if data.len() <= limits::ENTRY_BYTES => out.push((rows.len() as u32, data)),
        Some((front, back)) if !front.is_empty() => {
            encode_chunk(batch, front, out)?;
            encode_chunk(batch, back, out)?;
        }
        _ => {
            let row = rows.first().map_or(0, |row| u64::from(*row) + 1);
            return Err(SplitError::RowTooLarge { row, most: limits::ENTRY_BYTES as u64 });
        }
    }
    Ok(())
}

/// The size of each row by its values in memory. A NULL counts as much as the smallest value of its type: when a row of
/// 1,600 NULLs is decoded, it takes as much memory as one of 1,600 numbers, although it is tiny when encoded.
pub fn row_sizes(batch: &RecordBatch) -> Vec<u64> {
    let mut sizes = vec![ROW_BYTES; batch.num_rows()];
    batch.columns().iter().for_each(|column| add_sizes(column.as_ref(), &mut sizes));
    sizes
}

fn add_sizes(array: &dyn Array, sizes: &mut [u64]) {
    let mut add = |of: &dyn Fn(usize) -> u64| {
        for (row, size) in sizes.iter_mut().enumerate() {
            *size = size.saturating_add(of(row));
        }
    };
    match array.data_type() {
        DataType::Utf8 => {
            let array = array.as_string::<i32>();
            add(&|row| 4 + array.value_length(row) as u64);
        }
        DataType::Binary => {
            let array = array.as_binary::<i32>();
            add(&|row| 4 + array.value_length(row) as u64);
        }
        DataType::List(_) | DataType::FixedSizeList(..) | DataType::Map(..) => {
            let Ok(array) = to_list(array) else { return add(&|_| u64::MAX) };
            let mut items = vec![0; array.values().len()];
            add_sizes(array.values().as_ref(), &mut items);
            let offsets = array.value_offsets();
            add(&|row| {
                let bounds = offsets.get(row).zip(offsets.get(row + 1));
                let items = bounds.and_then(|(start, end)| items.get(*start as usize..*end as usize));
                4 + items.map(|items| items.iter().sum()).unwrap_or(0)
            });
        }
        DataType::Struct(_) => array.as_struct().columns().iter().for_each(|field| add_sizes(field.as_ref(), sizes)),
        DataType::Boolean => add(&|_| 1),
        other => {
            let width = other.primitive_width().unwrap_or(16) as u64;
            add(&|_| width);
        }
    }
}

#[cfg(test)]
mod tests;
