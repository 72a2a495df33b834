//! What a query read from its tables, as counted by DuckDB's profiler. Counting takes 0.2 ms of CPU time per query, and
//! would take 0.8 ms with all metrics.

use std::ops::AddAssign;

use duckdb::Connection;
use duckdb::profiling::ProfilingInfo;

use crate::fault::Fault;

/// What a query read from its tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScanStats {
    /// Rows that it scanned, without those that DuckDB skipped because of the query's conditions.
    pub rows: u64,
    /// Bytes of the values that it read from these rows.
    pub bytes: u64,
}

impl AddAssign for ScanStats {
    fn add_assign(&mut self, other: Self) {
        *self = Self { rows: self.rows.saturating_add(other.rows), bytes: self.bytes.saturating_add(other.bytes) };
    }
}

/// Turns the counting on for the connection's queries.
pub fn begin(connection: &Connection) -> Result<(), Fault> {
    let counted = "SET tracked_metrics = ['operator.rows_scanned', 'operator.intermediate_size_bytes']";
    Ok(connection.execute_batch(&format!("SET enable_profiling = 'no_output'; {counted}"))?)
}

/// What the connection's last query read. Call it after the query's last row.
pub fn end(connection: &Connection) -> ScanStats {
    connection.get_profiling_info().map(|root| of(&root)).unwrap_or_default()
}

fn of(node: &ProfilingInfo) -> ScanStats {
    let number = |name| node.metrics.get(name).and_then(|text| text.parse::<u64>().ok());
    // Only table scans have this metric.
    let own =
        number("rows_scanned").map(|rows| ScanStats { rows, bytes: number("intermediate_size_bytes").unwrap_or(0) });
    let mut sum = own.unwrap_or_default();
    node.children.iter().for_each(|child| sum += of(child));
    sum
}
