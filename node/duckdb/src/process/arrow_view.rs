//! Views through which DuckDB reads Arrow batches where they are.
//!
//! Writing rows into a table takes DuckDB longer than most statements on them, and only one thread. It would also read
//! up to 122,880 of them with one thread.

use duckdb::Connection;
use raftduck_model::{ColumnType, Table};
use raftduck_rows::arrow_schema;

use crate::arrow_scan::ArrowScan;
use crate::fault::Fault;
use crate::sql::quoted;

/// With so few rows, a bad order of joins costs about as much as creating tables.
const FEW_ROWS: usize = 4_096;
/// The functions whose results depend on the statistics of a column.
const STATISTICS_FUNCTIONS: [&str; 2] = ["bitstring_agg", "stats"];

/// Up to how many rows the statement with this syntax tree, as JSON, should read views instead of tables.
///
/// DuckDB orders joins by the numbers of distinct values, which it knows only of tables. Without them, it has joined
/// billions of rows for a result of thousands. And it would convert a view's rows again in each round of a recursion.
pub(super) fn max_rows(tree: &str) -> usize {
    let tree = tree.to_ascii_lowercase();
    // Quotes within names and constants are escaped, so these texts occur only in nodes.
    let count = |node: &str| tree.matches(node).count();
    // A subquery becomes a join. That of a scalar one adds no rows, wherever it stands in the order.
    let joins = count(r#""type":"join""#) + count(r#""class":"subquery""#) - count(r#""subquery_type":"scalar""#);
    let reads_statistics = STATISTICS_FUNCTIONS.iter().any(|name| count(&format!(r#""function_name":"{name}""#)) > 0);
    if reads_statistics || count(r#""type":"recursive_cte_node""#) > 0 {
        0
    } else if joins > 1 {
        FEW_ROWS
    } else {
        usize::MAX
    }
}

/// Whether the statement with this syntax tree scans one table once, in any plan that DuckDB may choose.
pub(super) fn scans_once(tree: &str) -> bool {
    let tree = tree.to_ascii_lowercase();
    let has_others = [r#""type":"join""#, r#""class":"subquery""#, r#""class":"window""#, r#""type":"show_ref""#];
    // A reference to a WITH clause looks like a table.
    tree.matches(r#""type":"base_table""#).count() == 1 && !has_others.iter().any(|node| tree.contains(node))
}

/// Whether a statement may compare two sums of the same floating-point numbers, as in `s = (SELECT max(s) …)`. Over a
/// table, DuckDB computes them once. Over a view, it may add them twice, in different orders.
pub(super) fn may_sum_twice(sql: &str, table: &Table) -> bool {
    let has_floats = table.columns.iter().any(|column| matches!(column.kind, ColumnType::Float | ColumnType::Double));
    has_floats && sql.matches(&table.name).nth(1).is_some()
}

/// Creates an empty view with the table's name and columns. Its rows have the schema in which a store returns them.
pub(super) fn create(connection: &Connection, table: &Table) -> Result<ArrowScan, Fault> {
    let scan = ArrowScan::new(arrow_schema::of_answer(table))?;
    connection.execute_batch(&format!("CREATE VIEW {} AS {}", quoted(&table.name), scan.select(table)))?;
    Ok(scan)
}
