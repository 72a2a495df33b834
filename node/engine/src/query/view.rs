//! The tables that a statement sees: temporary views over the physical tables.

use std::collections::{BTreeSet, HashMap};

use duckdb::Connection;
use raftduck_duckdb::Fault;
use raftduck_duckdb::sql::quoted;
use raftduck_model::table::{HIDDEN_COLUMNS, Projection, QueryZone};
use raftduck_model::time_travel::CHANGE_COLUMNS;
use raftduck_model::{Column, PartitionId, SchemaVersion, Table};

use crate::apply::{conversion, padding};
use crate::scan::Scan;

/// A condition that is always true, and keeps DuckDB from optimizing each statement twice.
///
/// DuckDB plans a statement that reads tables again whenever it runs. When it prepares one, it notices that only after
/// it has optimized it, unless a function's value may change between runs (`LogicalPrepare::RequireOptimizer`).
const PLAN_ONCE: &str = "getvariable('') IS NULL";

/// With more ranges of partitions, the condition is a bit mask. Up to 8 ranges were measured, and were faster.
const MAX_RANGES: usize = 16;

/// The partitions whose rows a view shows.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Shown {
    Only(Vec<PartitionId>),
    /// All that the store has, except these.
    Except(Vec<PartitionId>),
}

impl Shown {
    /// The form with the cheaper condition, for a store that has `others` besides the `wanted` partitions and no
    /// further rows. DuckDB checks the condition against the statistics of each row group, one comparison at a time.
    pub(crate) fn cheapest(wanted: Vec<PartitionId>, others: Vec<PartitionId>) -> Self {
        let comparisons = 2 * ranges_of(&wanted).len().min(MAX_RANGES / 2);
        if others.len() < comparisons { Self::Except(others) } else { Self::Only(wanted) }
    }

    /// Leaves out the rows of other partitions, and padding.
    pub(crate) fn restrict(&self, rows: Scan) -> Scan {
        rows.filter(self.condition()).filter(PLAN_ONCE)
    }

    fn condition(&self) -> String {
        match self {
            Self::Only(partitions) => partition_filter(partitions),
            Self::Except(partitions) => {
                let others: String =
                    partitions.iter().map(|partition| format!(" AND _part <> {}", partition.0)).collect();
                format!("_part < {}{others}", padding::PADDING)
            }
        }
    }
}

/// Creates the view of a table on a connection.
pub(crate) fn create(connection: &Connection, table: &Table, select: &str) -> Result<(), Fault> {
    Ok(connection.execute_batch(&format!("CREATE OR REPLACE TEMP VIEW {} AS {select}", quoted(&table.name)))?)
}

/// The SELECT of a table's view. `stored` is the version of the physical table and the SQL for its rows, if there is one.
///
/// The physical table may be older than the definition, or not exist: no log of this store has named this version yet.
/// The view then converts its rows. If the definition ends in hidden columns or those of changes, the view has them too.
pub(crate) fn select(table: &Table, stored: Option<(SchemaVersion, Scan)>) -> String {
    select_with(table, stored, QueryZone::Utc, &[])
}

/// The same in any zone. Further items are only for a physical table whose rows need no conversion.
pub(super) fn select_with(
    table: &Table,
    stored: Option<(SchemaVersion, Scan)>,
    zone: QueryZone,
    items: &[String],
) -> String {
    let (values, from) = match stored {
        Some((stored, relation)) => {
            let (mut visible, mut carried) = (table.clone(), HIDDEN_COLUMNS.to_vec());
            carried.extend(CHANGE_COLUMNS.map(|(name, _)| name).into_iter().filter(|_| table.is_of_changes()));
            let hidden = visible.columns.extract_if(.., |column| carried.contains(&column.name.as_str()));
            let hidden: Vec<String> = hidden.map(|column| column.name).collect();
            let rows = conversion::stored_rows(&visible.at(stored), relation.to_string());
            let Projection { values, from } = visible.convert_in(zone, stored, rows, &carried);
            ([values, hidden].concat(), format!("FROM {from}"))
        }
        None => {
            let nulls = table.columns.iter().map(|column| format!("CAST(NULL AS {})", column.kind));
            (nulls.collect(), "WHERE false".to_owned())
        }
    };
    let column = |(value, column): (&String, &Column)| format!("{value} AS {}", quoted(&column.name));
    let columns: Vec<String> = values.iter().zip(&table.columns).map(column).chain(items.iter().cloned()).collect();
    format!("SELECT {} {from}", columns.join(", "))
}

/// The number of user columns of each physical table, by its name.
pub(crate) fn physical_columns(connection: &Connection) -> Result<HashMap<String, usize>, Fault> {
    let sql = "SELECT table_name, column_count FROM duckdb_tables() WHERE database_name = 'store'";
    let mut statement = connection.prepare(sql)?;
    let tables = statement.query_map([], |row| {
        let (name, columns) = (row.get::<_, String>(0)?, row.get::<_, u64>(1)? as usize);
        Ok((name, columns.saturating_sub(HIDDEN_COLUMNS.len())))
    })?;
    Ok(tables.collect::<Result<_, _>>()?)
}

/// The condition that a row belongs to one of these partitions.
///
/// DuckDB evaluates this condition within its scan, and reads the other columns only for matching rows. It turns an IN
/// into a filter after the scan, which then reads all columns of every replica's rows: TPC-H's first query took twice
/// as long. And no comparison may be with `=`: DuckDB would expect few rows, and build a join's hash table from the
/// larger side.
pub(crate) fn partition_filter(partitions: &[PartitionId]) -> String {
    let numbers: BTreeSet<u32> = partitions.iter().map(|partition| partition.0).collect();
    let ranges = ranges_of(partitions);
    let Some((_, last)) = ranges.last().copied() else { return "false".to_owned() };
    if ranges.len() <= MAX_RANGES {
        let ranges: Vec<String> =
            ranges.iter().map(|(first, last)| format!("_part BETWEEN {first} AND {last}")).collect();
        return format!("({})", ranges.join(" OR "));
    }
    if last < 64 {
        // Shifting a number by more than its bits gives 0.
        let mask = numbers.iter().fold(0_u64, |mask, number| mask | 1 << number);
        return format!("({mask}::UBIGINT >> _part) & 1 <> 0");
    }
    let bits: String = (0..=last).map(|number| if numbers.contains(&number) { '1' } else { '0' }).collect();
    format!("CASE WHEN _part <= {last} THEN get_bit('{bits}'::BIT, _part::INTEGER) = 1 ELSE false END")
}

/// The first and last number of each run of consecutive partitions, in order.
fn ranges_of(partitions: &[PartitionId]) -> Vec<(u32, u32)> {
    let mut ranges: Vec<(u32, u32)> = Vec::new();
    for number in partitions.iter().map(|partition| partition.0).collect::<BTreeSet<_>>() {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => ranges.push((number, number)),
        }
    }
    ranges
}
