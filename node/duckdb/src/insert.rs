//! Inserts Arrow batches by one statement, which reads them from a table function.
//!
//! DuckDB's appender copies the rows, and then runs an `INSERT … SELECT` over the copy. It splits more than 2,048 rows
//! among all threads, and the apply thread would wait for these, which have a lower priority. With a statement for each
//! 2,048 rows, parsing and planning took twice as long as inserting. A table function has neither the copy nor the
//! threads.
//!
//! Each table's statement is parsed once. DuckDB binds it again for every run, and so gets that run's rows: it keeps no
//! plan that has a table function of its C API (`CTableBindData::SupportStatementCache`).

use std::cell::RefCell;
use std::error::Error;
use std::slice;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use arrow::array::RecordBatch;
use duckdb::Connection;
use duckdb::core::{DataChunkHandle, LogicalTypeHandle};
use duckdb::vtab::{BindInfo, InitInfo, TableFunctionInfo, VTab};

use crate::appendable;
use crate::fault::{Fault, catch_panic};

pub const FUNCTION: &str = "raftduck_inserted_rows";

thread_local! {
    /// The rows of the statement that this thread is running. DuckDB binds a statement on its caller's thread, so no
    /// other statement can read them.
    static OFFERED: RefCell<Option<Arc<Rows>>> = const { RefCell::new(None) };
}

struct Rows {
    /// See [`appendable::pieces`]. None is empty, which would end the scan.
    pieces: Vec<RecordBatch>,
    /// Why a piece could not be converted. DuckDB reports every failure of a table function as invalid input.
    fault: OnceLock<Fault>,
}

impl Rows {
    fn types(&self) -> Result<Vec<LogicalTypeHandle>, Box<dyn Error>> {
        self.pieces.first().map_or(Ok(Vec::new()), |piece| appendable::types(piece.schema_ref()))
    }

    /// Runs a conversion, and records its failure. An error depends only on the data.
    fn checked<T>(&self, convert: impl FnOnce() -> Result<T, Box<dyn Error>>) -> Result<T, Fault> {
        let converted = catch_panic(|| convert().map_err(|error| Fault::Statement(error.to_string())));
        converted.map_err(|fault| self.fault.get_or_init(|| fault).clone())
    }
}

/// Makes [`append`] available to all connections of this instance.
pub(crate) fn register(connection: &Connection) -> Result<(), Fault> {
    Ok(connection.register_table_function::<InsertedRows>(FUNCTION)?)
}

/// Appends rows to one of the file's tables, in their order. Columns are matched by their positions.
///
/// # Errors
/// [`Fault::Statement`] only if the rows cannot be converted. If DuckDB refuses them, this store's file is not as its
/// catalog says, and another replica would accept them.
pub fn append(connection: &Connection, table: &str, batch: &RecordBatch) -> Result<(), Fault> {
    append_selected(connection, table, &format!("FROM {FUNCTION}()"), slice::from_ref(batch))
}

/// Like [`append`], for the result of a SELECT that reads the batches from [`FUNCTION`].
pub fn append_selected(
    connection: &Connection,
    table: &str,
    select: &str,
    batches: &[RecordBatch],
) -> Result<(), Fault> {
    if batches.iter().all(|batch| batch.num_rows() == 0) {
        return Ok(());
    }
    let insert = || connection.prepare_cached(&format!("INSERT INTO store.main.{table} {select}"))?.execute([]);
    with_batches(batches, insert)?.map(drop).map_err(local_fault)
}

/// The fault of a statement that other replicas would not refuse.
pub fn local_fault(error: duckdb::Error) -> Fault {
    match Fault::from(error) {
        Fault::Statement(text) => Fault::Storage(text),
        fault => fault,
    }
}

/// Runs a statement for which [`FUNCTION`] returns the batch, with the columns `c0`, `c1`, and so on. The outer error
/// means that the rows cannot be passed to DuckDB.
pub fn with_rows<T>(batch: &RecordBatch, run: impl FnOnce() -> duckdb::Result<T>) -> Result<duckdb::Result<T>, Fault> {
    with_batches(slice::from_ref(batch), run)
}

/// The same for several batches with one schema.
pub(crate) fn with_batches<T>(
    batches: &[RecordBatch],
    run: impl FnOnce() -> duckdb::Result<T>,
) -> Result<duckdb::Result<T>, Fault> {
    let mut pieces = Vec::new();
    for batch in batches {
        pieces.extend(appendable::pieces(batch)?);
    }
    let rows = Arc::new(Rows { pieces, fault: OnceLock::new() });
    OFFERED.set(Some(Arc::clone(&rows)));
    let result = run();
    OFFERED.set(None);
    rows.fault.get().cloned().map_or(Ok(result), Err)
}

struct InsertedRows;

impl VTab for InsertedRows {
    type BindData = Arc<Rows>;
    /// The position of the next piece.
    type InitData = AtomicUsize;

    fn bind(bind: &BindInfo) -> Result<Arc<Rows>, Box<dyn Error>> {
        let rows = OFFERED.with_borrow(Clone::clone).ok_or("this function is for the store's own use")?;
        for (place, kind) in rows.checked(|| rows.types())?.into_iter().enumerate() {
            bind.add_result_column(&format!("c{place}"), kind);
        }
        Ok(rows)
    }

    fn init(_: &InitInfo) -> Result<AtomicUsize, Box<dyn Error>> {
        Ok(AtomicUsize::new(0))
    }

    fn func(call: &TableFunctionInfo<Self>, output: &mut DataChunkHandle) -> Result<(), Box<dyn Error>> {
        let rows = call.get_bind_data();
        let piece = rows.pieces.get(call.get_init_data().fetch_add(1, Ordering::Relaxed));
        Ok(rows.checked(|| appendable::write_chunk(piece, output))?)
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Int32Array, StringArray};

    use super::*;

    fn small_database() -> Connection {
        let connection = Connection::open_in_memory().unwrap();
        register(&connection).unwrap();
        let limits = "SET memory_limit = '16MB'; SET temp_directory = ''";
        connection
            .execute_batch(&format!("{limits}; ATTACH ':memory:' AS store; CREATE TABLE store.t (a TEXT)"))
            .unwrap();
        connection
    }

    fn texts(rows: usize, bytes: usize) -> RecordBatch {
        let texts: ArrayRef = Arc::new(StringArray::from_iter_values(vec!["x".repeat(bytes); rows]));
        RecordBatch::try_from_iter([("a", texts)]).unwrap()
    }

    #[test]
    fn a_lack_of_memory_is_an_error_and_does_not_abort_the_process() {
        let connection = small_database();
        let appended = append(&connection, "t", &texts(2_000, 20_000));
        assert!(matches!(appended, Err(Fault::Memory(_))), "{appended:?}");
        assert_eq!(append(&connection, "t", &texts(5_000, 20)), Ok(()));
        let bytes = connection.query_row("SELECT sum(len(a))::BIGINT FROM store.t", [], |row| row.get(0));
        assert_eq!(bytes, Ok(100_000_i64));
    }

    /// Fails with a DuckDB that keeps the plan, which would insert the first rows again.
    #[test]
    fn a_prepared_statement_inserts_the_rows_of_each_run_and_holds_none_afterwards() {
        let connection = small_database();
        let content = || -> String {
            connection.query_row("SELECT string_agg(a, ' ' ORDER BY rowid) FROM store.t", [], |row| row.get(0)).unwrap()
        };
        let number = RecordBatch::try_from_iter([("a", Arc::new(Int32Array::from(vec![7])) as ArrayRef)]).unwrap();
        for rows in [texts(1, 1), texts(2, 2), number, texts(0, 1), texts(1, 3)] {
            let values = rows.column(0).to_data().buffers()[0].clone();
            append(&connection, "t", &rows).unwrap();
            drop(rows);
            assert_eq!(values.strong_count(), 1);
        }
        assert_eq!(content(), "x xx xx 7 xxx");
        for (bytes, change) in [(1, "DROP TABLE store.t"), (2, "DETACH store; ATTACH ':memory:' AS store")] {
            connection.execute_batch(&format!("{change}; CREATE TABLE store.t (a TEXT)")).unwrap();
            append(&connection, "t", &texts(1, bytes)).unwrap();
            assert_eq!(content(), "x".repeat(bytes));
        }
    }

    #[test]
    fn a_missing_table_is_the_stores_fault_and_not_the_entrys() {
        let appended = append(&small_database(), "missing", &texts(1, 1));
        assert!(matches!(appended, Err(Fault::Storage(_))), "{appended:?}");
    }
}
