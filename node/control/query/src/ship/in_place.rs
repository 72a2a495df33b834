//! Queries for stores that have all partitions, and so read their inputs from their own replicas.
//!
//! Such a store is asked for all partitions, and WITH clauses around the query say which rows each name stands for.
//! The store knows the tables only by other names, so no reference can get past these clauses.

use std::collections::BTreeMap;

use raftduck_model::ident::quote;
use raftduck_model::table::HIDDEN_COLUMNS;
use raftduck_model::{Column, ColumnType, PartitionId, Table};
use raftduck_sql::{Destination, Shipment};

const PARTITION: &str = HIDDEN_COLUMNS[0];

/// A store's part of the rows.
#[derive(Clone, Copy)]
pub(super) struct Share<'a> {
    /// Of tables that are divided by their partitions, it reads these. They are sorted.
    pub partitions: &'a [PartitionId],
    /// Of those that are divided by a column, it reads the rows whose hash is `place` modulo `count`.
    pub place: usize,
    pub count: usize,
}

/// A shipment with inputs that are [`Destination::InPlace`].
pub(super) struct InPlace<'a> {
    shipment: &'a Shipment,
    /// The inputs, each with the stored table and the column by which it is divided.
    inputs: Vec<(&'a Table, &'a Table, Option<&'a Column>)>,
}

impl<'a> InPlace<'a> {
    /// None if the shipment, which is one of `all`, has no such inputs.
    pub(crate) fn of(shipment: &'a Shipment, all: &'a [Shipment]) -> Option<Self> {
        let inputs = all.iter().filter(|input| shipment.inputs.contains(&input.table.name)).filter_map(|input| {
            let Destination::InPlace { column } = input.destination else { return None };
            Some((&input.table, input.reads.first()?, column.and_then(|column| input.table.columns.get(column))))
        });
        let inputs: Vec<_> = inputs.collect();
        (!inputs.is_empty()).then_some(Self { shipment, inputs })
    }

    /// Whether rows are divided by DuckDB's hash, which may differ between its releases.
    pub(crate) fn is_hashed(&self) -> bool {
        self.inputs.iter().any(|(.., column)| column.is_some())
    }

    /// The tables that [`Self::query`] reads.
    pub(crate) fn tables(&self) -> Vec<Table> {
        let read = self.shipment.reads.iter().chain(self.inputs.iter().map(|(_, stored, _)| *stored));
        let read: BTreeMap<_, _> = read.map(|table| (table.id, table)).collect();
        let exposed = |table: &Table| {
            let mut exposed = Table { name: stored_name(table), ..table.clone() };
            exposed.columns.push(Column { nullable: false, ..Column::new(PARTITION, ColumnType::UInteger) });
            exposed
        };
        read.into_values().map(exposed).collect()
    }

    /// Restricts the shipment's query to a share.
    pub(crate) fn query(&self, sql: &str, share: Share<'_>) -> String {
        let own = self.shipment.reads.iter();
        let own = own.map(|table| clause(table, table, (!table.is_replicated()).then(|| share.by_partition())));
        let inputs =
            self.inputs.iter().map(|(table, stored, by)| clause(table, stored, by.map(|by| share.by_hash(by))));
        format!("WITH {} SELECT * FROM ({sql})", own.chain(inputs).collect::<Vec<_>>().join(", "))
    }
}

impl Share<'_> {
    /// DuckDB checks ranges within its scan, but an IN only after it.
    fn by_partition(self) -> String {
        let runs = self.partitions.chunk_by(|one, next| one.0 + 1 == next.0);
        let ranges =
            runs.filter_map(|run| Some(format!("{PARTITION} BETWEEN {} AND {}", run.first()?.0, run.last()?.0)));
        ranges.collect::<Vec<_>>().join(" OR ")
    }

    fn by_hash(self, column: &Column) -> String {
        let name = quote(&column.name);
        // Equal integers of different types have to meet. Those beyond a BIGINT meet as NULL.
        let value = if column.kind.is_integer() { format!("TRY_CAST({name} AS BIGINT)") } else { name.to_string() };
        // DuckDB's hash tables use the lowest and the highest bits. After an `=`, it would expect few rows.
        format!("((hash({value}) >> 24) + {}) % {} < 1", self.count - self.place, self.count)
    }
}

fn stored_name(table: &Table) -> String {
    format!("all replicas of {}", table.id.0)
}

/// Defines `table` as the rows of `stored` that satisfy the condition.
fn clause(table: &Table, stored: &Table, condition: Option<String>) -> String {
    let columns: Vec<_> = table.columns.iter().map(|column| quote(&column.name)).collect();
    let (name, columns, stored) = (quote(&table.name), columns.join(", "), stored_name(stored));
    let filter = condition.map(|condition| format!(" WHERE {condition}")).unwrap_or_default();
    format!("{name} AS NOT MATERIALIZED (SELECT {columns} FROM {}{filter})", quote(&stored))
}
