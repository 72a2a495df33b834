//! Reads the rows that a partition's leader moves to a file.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use raftduck_duckdb::QueryError;
use raftduck_duckdb::sql::quoted;
use raftduck_model::tier::{OldRows, Slices};
use raftduck_model::{Column, PartitionId, Table, TableId, limits};
use raftduck_tier::Layout;

use super::Store;
use super::size::first_number;
use crate::apply::catalog::physical_columns;
use crate::apply::compaction::row_bytes_of;
use crate::query::spec::{QuerySpec, Tiers};

/// The most writes that a file has rows of. Their ids have to fit into an entry.
const MAX_WRITES: u64 = 1 << 16;

impl Store {
    /// The most memory that the rows of a file take.
    pub fn file_bytes(&self) -> u64 {
        self.shared().options.run_bytes()
    }

    /// That of the physical table.
    pub fn definition(&self, table: TableId) -> Option<Arc<Table>> {
        self.shared().schemas.definition(table)
    }

    /// No applied write of an open transaction to the table has an `_idx` up to this one. None if the partition does not
    /// have the table.
    pub fn settled(&self, part: PartitionId, table: TableId) -> Option<u64> {
        self.shared().schemas.newest(part, table)?;
        Some(self.partition(part).with_ledger(part, |ledger| ledger.settled_index(table)))
    }

    /// The number of these rows, up to `most`, and the highest `_idx` among them.
    pub async fn count_old(&self, old: &OldRows, most: u64) -> Result<(u64, u64), QueryError> {
        // Those that DuckDB finds first are about the oldest.
        let sql = format!("SELECT count(*), max(_idx)::BIGINT FROM (SELECT _idx {} LIMIT {most})", rows_of(old));
        let found = self.read(old.partition, &old.table, Tiers::Local, sql).await?;
        let number = |column| found.first().and_then(|row| first_number(row, column)).unwrap_or_default();
        Ok((number(0), number(1)))
    }

    /// The first of them, for one file of at most so many. It takes whole writes, whose ids are short.
    pub async fn read_old(&self, old: &OldRows, most: u64) -> Result<RecordBatch, QueryError> {
        let (OldRows { partition, table, .. }, (_, bound)) = (old, self.count_old(old, most).await?);
        let (rows, bytes) = (rows_of(old), self.file_bytes());
        let size = row_bytes_of(table, |place| quoted(&table.columns[place].name).to_string());
        let sql = format!(
            "SELECT _idx::BIGINT, (first + greatest(1, least({most}, n * {bytes} // size)))::BIGINT FROM (
                 SELECT _idx, min(_ord) AS first, count(*) AS n, sum({size}) AS size {rows} AND _idx <= {bound} GROUP BY _idx)
             WINDOW writes AS (ORDER BY _idx)
             QUALIFY count(*) OVER writes = 1
                  OR count(*) OVER writes <= {MAX_WRITES} AND sum(n) OVER writes <= {most} AND sum(size) OVER writes <= {bytes}
             ORDER BY _idx DESC LIMIT 1"
        );
        let last = self.read(*partition, table, Tiers::Local, sql).await?;
        let [last, end] = [0, 1].map(|it| last.first().and_then(|row| first_number(row, it)).unwrap_or_default());
        let rows = format!("FROM ({rows} AND _idx <= {last} AND (_idx < {last} OR _ord < {end}) LIMIT {most})");
        self.read_file(*partition, table, Tiers::Local, &rows).await
    }

    /// The rows of these slices, for a file of this version of their table.
    pub async fn read_slices(
        &self,
        part: PartitionId,
        table: &Table,
        slices: Slices,
    ) -> Result<RecordBatch, QueryError> {
        self.read_file(part, table, Tiers::Moved(slices), "FROM t").await
    }

    /// Sorted by their days, so that a row group has few, and then like the table's runs.
    async fn read_file(
        &self,
        part: PartitionId,
        table: &Table,
        tiers: Tiers,
        rows: &str,
    ) -> Result<RecordBatch, QueryError> {
        let name = |place: usize| quoted(&table.columns[place].name).to_string();
        let day = table.tiering().map(|tiering| format!("{}::DATE, ", name(tiering.position))).unwrap_or_default();
        let key = table.sort_key().into_iter().filter_map(|id| table.position_of(id)).map(|place| name(place) + ", ");
        let sql = format!(
            "SELECT _idx, _ord, * EXCLUDE (_part, _idx, _ord) {rows} ORDER BY {day}{}_idx, _ord",
            String::from_iter(key)
        );
        let (batches, table) = (self.read(part, table, tiers, sql).await?, table.clone());
        let convert = move || {
            let layout = Layout::new(&table)?;
            let stored =
                batches.into_iter().map(|rows| layout.to_stored(rows.columns())).collect::<Result<Vec<_>, _>>()?;
            Ok::<_, raftduck_tier::Error>(concat_batches(layout.stored(), &stored)?)
        };
        let converted = tokio::task::spawn_blocking(convert).await.map_err(|_| QueryError::Closing)?;
        converted.map_err(|error| QueryError::Store(error.to_string()))
    }

    /// Runs a query over `t`: the partition's applied rows of a table, with their hidden columns.
    async fn read(
        &self,
        part: PartitionId,
        table: &Table,
        tiers: Tiers,
        sql: String,
    ) -> Result<Vec<RecordBatch>, QueryError> {
        let mut table = Table { name: "t".to_owned(), ..table.clone() };
        table.columns.extend(physical_columns(&Table::default()).columns);
        let spec = QuerySpec::new(sql, vec![table], limits::INTERNAL_TIME);
        self.collect(QuerySpec { partitions: Some(vec![part]), tiers, is_one_select: true, ..spec }).await
    }
}

/// The clauses FROM and WHERE.
fn rows_of(OldRows { table, before, settled, .. }: &OldRows) -> String {
    let is_old =
        |Column { name, kind, .. }: &Column| format!("{} < CAST(make_timestamp({before}) AS {kind})", quoted(name));
    let is_old = table.tiering().map_or("false".to_owned(), |tiering| is_old(&table.columns[tiering.position]));
    format!("FROM t WHERE {is_old} AND _idx <= {settled}")
}
