//! The operators of a query's plan and what each has taken, as DuckDB's profiler reports them.

use std::collections::BTreeMap;
use std::time::Duration;

use duckdb::Connection;
use duckdb::profiling::ProfilingInfo;
use serde::{Deserialize, Serialize};

use crate::fault::Fault;

/// These keep a profile within one message, whatever the query.
const MAX_OPERATORS: usize = 500;
const MAX_DETAIL_CHARS: usize = 400;

/// A plan's operators as JSON, each before its inputs. Empty if the query was not profiled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile(pub Vec<u8>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Operator {
    pub depth: usize,
    /// DuckDB's name for it, such as `HASH_JOIN`.
    pub kind: String,
    /// Such as `Table` or `Conditions`. Those with several values have one in each line.
    pub details: BTreeMap<String, String>,
    /// The rows that it has returned, and for a scan, those that it has read.
    pub rows: u64,
    pub rows_scanned: Option<u64>,
    /// The sum over all threads, without the time of its inputs.
    pub time: Duration,
}

impl Profile {
    pub fn operators(&self) -> Vec<Operator> {
        serde_json::from_slice(&self.0).unwrap_or_default()
    }

    /// With further operators before its own.
    pub fn after(self, mut first: Vec<Operator>) -> Self {
        first.extend(self.operators());
        Self(serde_json::to_vec(&first).unwrap_or_default())
    }
}

/// Has the connection's queries profiled. That includes what [`super::scanned`] needs.
pub fn begin(connection: &Connection) -> Result<(), Fault> {
    Ok(connection.execute_batch("SET enable_profiling = 'no_output'; SET tracked_metrics = ['operator.*']")?)
}

pub(crate) fn stop(connection: &Connection) -> Result<(), Fault> {
    Ok(connection.execute_batch("RESET enable_profiling")?)
}

/// The profile of the connection's last query, which has to be read to its end. This runs further queries.
pub fn end(connection: &Connection) -> Profile {
    let root = connection.get_profiling_info();
    let (mut operators, mut left) = (Vec::new(), Vec::from_iter(root.iter().map(|root| (root, 0))));
    while let Some((node, depth)) = left.pop().filter(|_| operators.len() < MAX_OPERATORS) {
        let operator = operator(connection, node, depth);
        left.extend(node.children.iter().rev().map(|input| (input, depth + usize::from(operator.is_some()))));
        operators.extend(operator);
    }
    Profile(serde_json::to_vec(&operators).unwrap_or_default())
}

/// None for the nodes that describe the query as a whole.
fn operator(connection: &Connection, node: &ProfilingInfo, depth: usize) -> Option<Operator> {
    let number = |name| node.metrics.get(name)?.parse::<u64>().ok();
    let time = || Duration::try_from_secs_f64(node.metrics.get("timing")?.parse().ok()?).ok();
    Some(Operator {
        depth,
        kind: node.metrics.get("type").filter(|kind| !matches!(kind.as_str(), "RESULT_COLLECTOR" | "EXECUTE"))?.clone(),
        details: node.metrics.get("extra_info").and_then(|text| details(connection, text)).unwrap_or_default(),
        rows: number("intermediate_rows").unwrap_or_default(),
        rows_scanned: number("rows_scanned"),
        time: time().unwrap_or_default(),
    })
}

/// DuckDB's C API has the details only as the text of a MAP.
fn details(connection: &Connection, text: &str) -> Option<BTreeMap<String, String>> {
    let sql = "SELECT to_json(?::VARCHAR::MAP(VARCHAR, VARCHAR))::VARCHAR";
    let json: String = connection.query_row(sql, [text], |row| row.get(0)).ok()?;
    let mut details: BTreeMap<String, String> = serde_json::from_str(&json).ok()?;
    for value in details.values_mut() {
        if let Some((end, _)) = value.char_indices().nth(MAX_DETAIL_CHARS) {
            value.replace_range(end.., "…");
        }
    }
    Some(details)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_come_before_their_inputs_with_rows_and_details() {
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch("CREATE TABLE t AS SELECT range AS n, range::VARCHAR AS s FROM range(5000)").unwrap();
        begin(&connection).unwrap();
        connection.execute_batch("SELECT a.s FROM t a JOIN t b ON a.n = b.n * 2 WHERE b.s <> 'x, ''y''}'").unwrap();
        let operators = end(&connection).operators();
        assert_eq!((operators[0].depth, operators[0].rows), (0, 2500), "{operators:?}");
        let join = operators.iter().find(|operator| operator.kind == "HASH_JOIN").unwrap();
        assert!(join.details["Join Type"] == "INNER" && join.time > Duration::ZERO, "{join:?}");
        let scans: Vec<_> = operators.iter().filter(|operator| operator.rows_scanned.is_some()).collect();
        assert!(scans.len() == 2 && scans.iter().all(|scan| scan.depth > join.depth), "{operators:?}");
    }
}
