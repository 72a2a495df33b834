//! A table function through which DuckDB reads Arrow batches where they are.

mod feed;

use std::collections::BTreeMap;
use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use duckdb::Connection;
use duckdb::core::{DataChunkHandle, LogicalTypeHandle, LogicalTypeId};
use duckdb::vtab::{BindInfo, InitInfo, TableFunctionInfo, VTab};
use parking_lot::{Mutex, RwLock};
use raftduck_model::{ColumnType, Table};
use raftduck_rows::batch::value_bytes;

pub(crate) use self::feed::Feed;
use crate::appendable;
use crate::fault::Fault;
use crate::scanned::ScanStats;
use crate::sql::quoted;

const FUNCTION: &str = "raftduck_sent_rows";
/// A scan gets one thread for this many rows. Each further thread has groups or hash tables of its own to merge.
const ROWS_PER_THREAD: usize = 16 << 10;

/// The rows of all scans. Their numbers are random, so that no statement can name those of another.
static SCANS: Mutex<BTreeMap<i64, Arc<Rows>>> = Mutex::new(BTreeMap::new());

/// The rows of one vector: a batch, and a range in it. None is empty, which would end the scan.
type Piece = (Arc<RecordBatch>, Range<usize>);

fn pieces_of(batch: &Arc<RecordBatch>) -> impl Iterator<Item = Piece> {
    let piece = |from| (Arc::clone(batch), from..batch.num_rows().min(from + appendable::PIECE));
    (0..batch.num_rows()).step_by(appendable::PIECE).map(piece)
}

struct Rows {
    /// The schema in which DuckDB gets them.
    schema: SchemaRef,
    pieces: RwLock<Vec<Piece>>,
    /// The rows that follow these.
    feed: Mutex<Option<Arc<Feed>>>,
    /// What statements have read, which DuckDB's profiler does not count.
    read: Mutex<ScanStats>,
}

impl Rows {
    fn count(&self) -> usize {
        self.pieces.read().iter().map(|(_, rows)| rows.len()).sum()
    }
}

/// The state of one run over the rows.
struct Cursor {
    /// The position of the next piece.
    next: AtomicUsize,
    columns: Vec<usize>,
    feed: Option<Arc<Feed>>,
}

/// Makes [`ArrowScan`] available to all connections of this instance.
pub(crate) fn register(connection: &Connection) -> Result<(), Fault> {
    Ok(connection.register_table_function::<SentRows>(FUNCTION)?)
}

/// Rows that statements can read while this exists.
pub struct ArrowScan {
    number: i64,
    rows: Arc<Rows>,
}

impl ArrowScan {
    /// Whether DuckDB may push conditions into a scan of this table. Some values have to be cast from text. DuckDB takes
    /// a cast of a list or a struct for reversible, so it might compare these texts instead.
    pub(crate) fn is_flat(table: &Table) -> bool {
        table.columns.iter().all(|column| !column.kind.is_nested() && !matches!(column.kind, ColumnType::Enum(_)))
    }

    /// An empty scan for batches with this schema.
    pub fn new(schema: SchemaRef) -> Result<Self, Fault> {
        let rows = Arc::new(Rows {
            schema: appendable::schema(schema)?,
            pieces: RwLock::default(),
            feed: Mutex::default(),
            read: Mutex::default(),
        });
        let mut scans = SCANS.lock();
        let number = loop {
            let number = (RandomState::new().hash_one(()) >> 1).cast_signed();
            if !scans.contains_key(&number) {
                break number;
            }
        };
        scans.insert(number, Arc::clone(&rows));
        Ok(Self { number, rows })
    }

    /// The SELECT of the rows, which have the table's columns.
    pub fn select(&self, table: &Table) -> String {
        let columns = table.columns.iter().enumerate();
        let columns: Vec<String> = columns
            .map(|(place, column)| format!("CAST(c{place} AS {}) AS {}", column.kind, quoted(&column.name)))
            .collect();
        let select = format!("SELECT {} FROM {FUNCTION}({})", columns.join(", "), self.number);
        // No condition passes an OFFSET.
        if Self::is_flat(table) { select } else { format!("FROM ({select} OFFSET 0)") }
    }

    pub fn add(&self, batch: &Arc<RecordBatch>) {
        self.rows.pieces.write().extend(pieces_of(batch));
    }

    /// Has the next scan go on with rows that are still to come.
    pub(crate) fn feed(&self) -> Arc<Feed> {
        Arc::clone(self.rows.feed.lock().insert(Arc::default()))
    }

    /// What was read since the last call.
    pub fn take_read(&self) -> ScanStats {
        std::mem::take(&mut self.rows.read.lock())
    }

    /// Removes all rows.
    pub fn clear(&self) {
        *self.rows.pieces.write() = Vec::new();
        *self.rows.feed.lock() = None;
        self.take_read();
    }
}

impl Drop for ArrowScan {
    fn drop(&mut self) {
        // A cached statement may still refer to the rows.
        self.clear();
        SCANS.lock().remove(&self.number);
    }
}

struct SentRows;

impl VTab for SentRows {
    type BindData = Arc<Rows>;
    type InitData = Cursor;

    fn supports_pushdown() -> bool {
        true
    }

    fn parameters() -> Option<Vec<LogicalTypeHandle>> {
        Some(vec![LogicalTypeId::Bigint.into()])
    }

    fn bind(bind: &BindInfo) -> Result<Arc<Rows>, Box<dyn Error>> {
        let number = bind.get_parameter(0).to_int64();
        let rows = SCANS.lock().get(&number).cloned().ok_or("there are no such rows")?;
        for (place, kind) in appendable::types(&rows.schema)?.into_iter().enumerate() {
            bind.add_result_column(&format!("c{place}"), kind);
        }
        // DuckDB would drop a LIMIT because of an exact number.
        bind.set_cardinality(rows.count() as u64, false);
        Ok(rows)
    }

    fn init(init: &InitInfo) -> Result<Cursor, Box<dyn Error>> {
        // SAFETY: The bind data is what `bind` has returned, and DuckDB keeps it until the plan is dropped.
        #[expect(unsafe_code, reason = "the `duckdb` crate has no wrapper for this function")]
        let rows = unsafe { &*init.get_bind_data::<Self::BindData>() };
        let feed = rows.feed.lock().clone();
        feed.iter().try_for_each(|feed| feed.begin_scan())?;
        init.set_max_threads(if feed.is_some() {
            u32::MAX.into()
        } else {
            (rows.count() / ROWS_PER_THREAD).max(1) as u64
        });
        let columns = init.get_column_indices().into_iter().map(|column| column as usize).collect();
        Ok(Cursor { next: AtomicUsize::new(0), columns, feed })
    }

    fn func(call: &TableFunctionInfo<Self>, output: &mut DataChunkHandle) -> Result<(), Box<dyn Error>> {
        let Cursor { next, columns, feed } = call.get_init_data();
        let piece = call.get_bind_data().pieces.read().get(next.fetch_add(1, Ordering::Relaxed)).cloned();
        let converted = match piece.or_else(|| feed.as_ref()?.pop()) {
            Some((batch, rows)) => appendable::pieces(&batch.project(columns)?.slice(rows.start, rows.len()))?,
            None => Vec::new(),
        };
        if let Some(piece) = converted.first() {
            *call.get_bind_data().read.lock() +=
                ScanStats { rows: piece.num_rows() as u64, bytes: value_bytes(piece) as u64 };
        }
        appendable::write_chunk(converted.first(), output)
    }
}
