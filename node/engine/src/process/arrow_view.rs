//! Views through which DuckDB reads Arrow batches where they are.
//!
//! Writing rows into a table takes DuckDB longer than most statements on them, and only one thread. It would also read
//! up to 122,880 of them with one thread.

use duckdb::Connection;
use raftduck_model::Table;
use raftduck_rows::arrow_schema;

use crate::arrow_scan::ArrowScan;
use crate::fault::Fault;
use crate::query::view::quoted;

/// With so few rows, a bad order of joins costs about as much as creating tables.
const FEW_ROWS_BYTES: usize = 64 << 10;
/// The functions whose results depend on the statistics of a column.
const STATISTICS_FUNCTIONS: [&str; 2] = ["bitstring_agg", "stats"];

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

/// Creates an empty view with the table's name and columns. Its rows have the schema in which a store returns them.
pub(super) fn create(connection: &Connection, table: &Table) -> Result<ArrowScan, Fault> {
    let scan = ArrowScan::new(arrow_schema::of_answer(table))?;
    connection.execute_batch(&format!("CREATE VIEW {} AS {}", quoted(&table.name), scan.select(table)))?;
    Ok(scan)
}
