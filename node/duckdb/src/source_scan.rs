//! A table function through which DuckDB reads rows that have to be fetched first. It says which columns a query needs,
//! and by which condition rows may be skipped.

mod extension;
mod filter;
mod v2;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::SchemaRef;
use parking_lot::Mutex;
use raftduck_model::bounds::{Bounds, Condition};
use raftduck_model::{Column, ColumnType, Table};

pub(crate) use self::extension::register;
use crate::appendable::{self, ChunkWriter};
use crate::fault::Fault;
use crate::scanned::ScanStats;
use crate::sql::quoted;

const FUNCTION: &str = "raftduck_source";
/// It has a name, since DuckDB takes two scans with equal positional arguments for one, whatever their conditions.
const PARAMETER: &str = "number";

/// All sources. Their numbers are random, so that no statement can name that of another.
static SOURCES: Mutex<BTreeMap<i64, Arc<Registered>>> = Mutex::new(BTreeMap::new());

/// Some of a scan's rows, with the columns that were asked for. One of texts may be a dictionary with keys of `Int32`.
pub type Batches = Box<dyn Iterator<Item = Result<RecordBatch, String>> + Send>;

pub trait Source: Send + Sync {
    /// An estimate.
    fn rows(&self) -> u64;

    /// Those of a column in all rows. A query does not read it for a comparison that all of them pass.
    fn bounds(&self, _column: usize) -> Option<Bounds> {
        None
    }

    /// Begins to read these columns, in this order. The first is asked for if a query only counts. Rows that do not
    /// meet the condition may be left out.
    fn scan(&self, columns: &[usize], condition: &Condition) -> Result<Arc<dyn Scan>, String>;
}

pub trait Scan: Send + Sync {
    /// How many threads it can keep busy.
    fn threads(&self) -> usize;

    /// The next work for one of them. It may block, but has to return when its query ends.
    fn next(&self) -> Result<Option<Batches>, String>;
}

struct Registered {
    /// The schema in which DuckDB gets the rows.
    schema: SchemaRef,
    source: Arc<dyn Source>,
    /// What statements have read, which DuckDB's profiler does not count.
    read: Mutex<ScanStats>,
    failure: Mutex<Option<String>>,
}

impl Registered {
    fn noted<T>(&self, outcome: Result<T, String>) -> Result<T, String> {
        outcome.inspect_err(|failure| *self.failure.lock() = Some(failure.clone()))
    }
}

/// A source that statements can read while this exists.
pub struct SourceScan {
    number: i64,
    registered: Arc<Registered>,
}

impl SourceScan {
    /// For a source of batches with this schema.
    pub fn new(schema: SchemaRef, source: Arc<dyn Source>) -> Result<Self, Fault> {
        let schema = appendable::schema(schema)?;
        let registered = Arc::new(Registered { schema, source, read: Mutex::default(), failure: Mutex::default() });
        let mut sources = SOURCES.lock();
        let number = loop {
            let number = (RandomState::new().hash_one(()) >> 1).cast_signed();
            if !sources.contains_key(&number) {
                break number;
            }
        };
        sources.insert(number, Arc::clone(&registered));
        Ok(Self { number, registered })
    }

    /// The SELECT of the rows, which have the table's columns.
    pub fn select(&self, table: &Table) -> String {
        let item = |(place, Column { name, kind, .. }): (usize, &Column)| {
            let value = format!("CAST(c{place} AS {kind})");
            // DuckDB may take the cast for reversible, and compare the values before it.
            let value = if has_risky_cast(kind) { format!("[{value}][1]") } else { value };
            format!("{value} AS {}", quoted(name))
        };
        let items = Vec::from_iter(table.columns.iter().enumerate().map(item));
        format!("SELECT {} FROM {FUNCTION}({PARAMETER} := {})", items.join(", "), self.number)
    }

    /// What was read since the last call.
    pub fn take_read(&self) -> ScanStats {
        std::mem::take(&mut self.registered.read.lock())
    }

    /// The source's error, if it has ended a statement since the last call.
    pub fn take_failure(&self) -> Option<String> {
        self.registered.failure.lock().take()
    }
}

impl Drop for SourceScan {
    fn drop(&mut self) {
        SOURCES.lock().remove(&self.number);
    }
}

/// Whether it is an ENUM, or has a type within it that Arrow lacks.
fn has_risky_cast(kind: &ColumnType) -> bool {
    use ColumnType::{Array, Enum, HugeInt, Interval, Json, Uuid};
    let is_cast = |kind: &ColumnType| matches!(kind, Array(..) | Enum(_) | HugeInt | Interval | Json | Uuid);
    matches!(kind, Enum(_)) || kind.is_nested() && kind.contains(&is_cast)
}

/// One mention of a source in a plan.
struct Bound {
    registered: Arc<Registered>,
    conditions: Mutex<Vec<Condition>>,
}

/// The state of one thread in a scan.
#[derive(Default)]
struct Cursor {
    batches: Option<Batches>,
    pieces: std::vec::IntoIter<RecordBatch>,
    writer: ChunkWriter,
}

impl Cursor {
    /// The rows of the next vector.
    fn next(&mut self, registered: &Registered, scan: &dyn Scan) -> Result<Option<RecordBatch>, String> {
        loop {
            if let Some(piece) = self.pieces.next() {
                return Ok(Some(piece));
            }
            if let Some(batch) = self.batches.as_mut().and_then(Iterator::next) {
                let batch = batch?;
                *registered.read.lock() += ScanStats { rows: batch.num_rows() as u64, bytes: plain_bytes(&batch) };
                self.pieces = appendable::encoded_pieces(&batch).map_err(|error| error.to_string())?.into_iter();
                continue;
            }
            self.batches = None;
            let Some(batches) = scan.next()? else { return Ok(None) };
            self.batches = Some(batches);
        }
    }
}

/// About the size of its values without dictionaries, each of which many batches share.
fn plain_bytes(batch: &RecordBatch) -> u64 {
    let size = |array: &ArrayRef| array.to_data().get_slice_memory_size().unwrap_or_default() as u64;
    let of_column = |column: &ArrayRef| match column.as_any_dictionary_opt().map(|it| it.values()) {
        Some(values) => size(values) * column.len() as u64 / values.len().max(1) as u64,
        None => size(column),
    };
    batch.columns().iter().map(of_column).sum()
}

#[cfg(test)]
mod tests;
