//! Views through which DuckDB reads Arrow batches where they are.
//!
//! Writing rows into a table takes DuckDB longer than most statements on them, and only one thread. It would also read
//! up to 122,880 of them with one thread.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use duckdb::Connection;
use duckdb::core::{DataChunkHandle, LogicalTypeHandle, LogicalTypeId};
use duckdb::vtab::{BindInfo, InitInfo, TableFunctionInfo, VTab};
use parking_lot::RwLock;
use raftduck_model::{ColumnType, Table};
use raftduck_rows::arrow_schema;

use crate::apply::appendable;
use crate::fault::Fault;
use crate::query::view::{PLAN_ONCE, quoted};

const FUNCTION: &str = "raftduck_sent_rows";
/// A scan gets one thread for this many rows. Each further thread has groups or hash tables of its own to merge.
const ROWS_PER_THREAD: usize = 16 << 10;
/// With so few rows, a bad order of joins costs about as much as creating tables.
const FEW_ROWS_BYTES: usize = 64 << 10;
/// The functions whose results depend on the statistics of a column.
const STATISTICS_FUNCTIONS: [&str; 2] = ["bitstring_agg", "stats"];

thread_local! {
    /// The rows of this thread's views, by number. DuckDB binds a statement on its caller's thread.
    static VIEWS: RefCell<BTreeMap<i64, Arc<Rows>>> = const { RefCell::new(BTreeMap::new()) };
}

struct Rows {
    /// The schema of the pieces.
    schema: SchemaRef,
    /// See [`appendable::pieces`]. None is empty, which would end the scan.
    pieces: RwLock<Vec<RecordBatch>>,
}

impl Rows {
    fn count(&self) -> usize {
        self.pieces.read().iter().map(RecordBatch::num_rows).sum()
    }
}

/// Makes [`ArrowView`] available to all connections of this instance.
pub(super) fn register(connection: &Connection) -> Result<(), Fault> {
    Ok(connection.register_table_function::<SentRows>(FUNCTION)?)
}

/// Up to how many bytes of rows the statement with this syntax tree, as JSON, should read views instead of tables.
///
/// DuckDB orders joins by the numbers of distinct values, which it knows only of tables. Without them, it has joined
/// billions of rows for a result of thousands. And it would convert a view's rows again in each round of a recursion.
pub(super) fn max_bytes(tree: &str) -> usize {
    let tree = tree.to_ascii_lowercase();
    // Quotes within names and constants are escaped, so these texts occur only in nodes. A subquery becomes a join.
    let count = |node: &str| tree.matches(node).count();
    let reads_statistics = STATISTICS_FUNCTIONS.iter().any(|name| count(&format!(r#""function_name":"{name}""#)) > 0);
    if reads_statistics || count(r#""type":"recursive_cte_node""#) > 0 {
        0
    } else if count(r#""type":"join""#) + count(r#""class":"subquery""#) > 1 {
        FEW_ROWS_BYTES
    } else {
        usize::MAX
    }
}

/// The rows of a view. Only statements of the thread that created it can read them, and only while this exists.
pub(super) struct ArrowView {
    number: i64,
    rows: Arc<Rows>,
}

impl ArrowView {
    /// Whether a view can stand for this table. Some values have to be cast from text. DuckDB takes a cast of a list or
    /// a struct for reversible, so it might compare these texts instead.
    pub(crate) fn can_show(table: &Table) -> bool {
        table.columns.iter().all(|column| !column.kind.is_nested() && !matches!(column.kind, ColumnType::Enum(_)))
    }

    /// Creates an empty view with the table's name and columns.
    pub(crate) fn create(connection: &Connection, table: &Table) -> Result<Self, Fault> {
        let schema = appendable::schema(arrow_schema::of_answer(table))?;
        let rows = Arc::new(Rows { schema, pieces: RwLock::default() });
        let number = VIEWS.with_borrow_mut(|views| {
            let number = views.last_key_value().map_or(0, |(last, _)| last + 1);
            views.insert(number, Arc::clone(&rows));
            number
        });
        let view = Self { number, rows };
        let columns = table.columns.iter().enumerate();
        let columns: Vec<String> = columns
            .map(|(place, column)| format!("CAST(c{place} AS {}) AS {}", column.kind, quoted(&column.name)))
            .collect();
        // With the condition, each run is planned for the number of rows that it reads.
        let query = format!("SELECT {} FROM {FUNCTION}({number}) WHERE {PLAN_ONCE}", columns.join(", "));
        connection.execute_batch(&format!("CREATE VIEW {} AS {query}", quoted(&table.name)))?;
        Ok(view)
    }

    /// Adds rows, which have the schema in which a store returns them.
    pub(crate) fn add(&self, rows: &RecordBatch) -> Result<(), Fault> {
        let pieces = appendable::pieces(rows)?;
        self.rows.pieces.write().extend(pieces);
        Ok(())
    }

    /// Removes all rows.
    pub(crate) fn clear(&self) {
        *self.rows.pieces.write() = Vec::new();
    }
}

impl Drop for ArrowView {
    fn drop(&mut self) {
        // A cached statement may still refer to the rows.
        self.clear();
        VIEWS.with_borrow_mut(|views| views.remove(&self.number));
    }
}

struct SentRows;

impl VTab for SentRows {
    type BindData = Arc<Rows>;
    /// The position of the next piece.
    type InitData = AtomicUsize;

    fn parameters() -> Option<Vec<LogicalTypeHandle>> {
        Some(vec![LogicalTypeId::Bigint.into()])
    }

    fn bind(bind: &BindInfo) -> Result<Arc<Rows>, Box<dyn Error>> {
        let number = bind.get_parameter(0).to_int64();
        let rows = VIEWS.with_borrow(|views| views.get(&number).cloned()).ok_or("there are no such rows")?;
        for (place, kind) in appendable::types(&rows.schema)?.into_iter().enumerate() {
            bind.add_result_column(&format!("c{place}"), kind);
        }
        // DuckDB would drop a LIMIT because of an exact number.
        bind.set_cardinality(rows.count() as u64, false);
        Ok(rows)
    }

    fn init(init: &InitInfo) -> Result<AtomicUsize, Box<dyn Error>> {
        // SAFETY: The bind data is what `bind` has returned, and DuckDB keeps it until the plan is dropped.
        #[expect(unsafe_code, reason = "the `duckdb` crate has no wrapper for this function")]
        let rows = unsafe { &*init.get_bind_data::<Self::BindData>() };
        init.set_max_threads((rows.count() / ROWS_PER_THREAD).max(1) as u64);
        Ok(AtomicUsize::new(0))
    }

    fn func(call: &TableFunctionInfo<Self>, output: &mut DataChunkHandle) -> Result<(), Box<dyn Error>> {
        let place = call.get_init_data().fetch_add(1, Ordering::Relaxed);
        appendable::write_chunk(call.get_bind_data().pieces.read().get(place), output)
    }
}
