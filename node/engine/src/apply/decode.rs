//! Decoded log entries: what each of them does, with rows still in their encoded form.

use arrow::array::{Array, RecordBatch};
use bytes::Bytes;
use raftduck_model::kv::Transaction;
use raftduck_model::table::HIDDEN_BYTES;
use raftduck_model::{Append, BodyDigest, KeyDigest, OnConflict, Part, PartitionId, RowIds, SchemaVersion, TableId};

use raftduck_model::ledger::TxnId;
use raftduck_rows::{batch, values};

use crate::apply::catalog::{Catalog, PhysicalTable};

/// An append to a table version that the partition knows. Its rows are not decoded yet.
#[derive(Debug, Clone)]
pub(crate) struct AppendRows {
    pub table: TableId,
    pub parts: Vec<AppendPart>,
}

/// The rows of one request.
#[derive(Debug, Clone)]
pub(crate) struct AppendPart {
    pub key: KeyDigest,
    pub body: BodyDigest,
    pub rows: EncodedRows,
}

/// The rows that a rewrite deletes, and how it checks the keys of its new ones.
#[derive(Debug)]
pub(crate) struct RowChange {
    pub request: KeyDigest,
    pub gone: RowIds,
    /// None if no keys have to be checked.
    pub on_conflict: Option<OnConflict>,
}

/// Rows as they are encoded in the log. They are decoded a few at a time while they are written, since decoded rows can
/// take a thousand times as much memory.
#[derive(Debug, Clone)]
pub(crate) struct EncodedRows {
    pub version: SchemaVersion,
    pub count: u32,
    pub data: Bytes,
    /// Their decoded size, including the columns that they lack and the physical table has.
    pub bytes: usize,
}

impl EncodedRows {
    /// Decodes and checks the rows. Their version of the table must be one that the partition has learned.
    ///
    /// The leader has checked all of this before it proposed the entry. So an error here means that a leader with
    /// another build treated the data differently. It is the same error on every replica.
    pub(crate) fn read(&self, table: &PhysicalTable) -> Result<RecordBatch, String> {
        let table = table.layout(self.version);
        let rows = batch::decode(self.data.clone(), &table.schema_at(self.version)).map_err(|error| match error {
            batch::DecodeError::Rows(inner) => format!("the rows are not of the table's schema: {inner}"),
            error => error.to_string(),
        })?;
        values::check(&rows).map_err(|error| error.to_string())?;
        if rows.num_rows() != self.count as usize {
            return Err(format!("the part says {} rows and holds {}", self.count, rows.num_rows()));
        }
        for (column, known) in rows.columns().iter().zip(&table.definition.columns) {
            if !known.nullable && column.null_count() > 0 {
                return Err(format!("column {:?} is NOT NULL and has a NULL", known.name));
            }
        }
        Ok(rows)
    }
}

/// The effect of an entry.
#[derive(Debug, Clone)]
pub(crate) enum Action {
    Nothing,
    /// Creates or widens a table. `schema_change` does that, and the plan only advances the applied index.
    ChangeTable(TableId),
    /// Likewise, but the plan also removes the table's slices.
    DropTable(TableId),
    Membership(Bytes),
    Rows(AppendRows),
    Transaction(Transaction),
    /// A transaction on keys whose own idempotency key is not remembered, since it is never retried.
    Maintenance(Transaction),
    /// Changes nothing, for this reason. Every replica refuses the entry alike.
    Rejected(String),
    /// Changes nothing: see [`crate::ApplyOutcome::Blocked`].
    Blocked(TxnId),
    /// Changes nothing: see [`crate::ApplyOutcome::KeysChecked`].
    KeysChecked {
        duplicate: Option<u32>,
    },
}

impl Action {
    /// The decoded size of its rows with their hidden columns, or the size of its keys and values, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Transaction(transaction) | Self::Maintenance(transaction) => transaction.bytes(),
            Self::Rows(rows) => {
                rows.parts.iter().map(|part| part.rows.bytes + HIDDEN_BYTES * part.rows.count as usize).sum()
            }
            _ => 0,
        }
    }

    pub(crate) fn table(&self) -> Option<TableId> {
        match self {
            Self::ChangeTable(table) | Self::DropTable(table) => Some(*table),
            Self::Rows(rows) => Some(rows.table),
            _ => None,
        }
    }
}

/// Checks the table and version of an append, without decoding its rows.
pub(crate) fn append(catalog: &Catalog, part: PartitionId, append: Append) -> Action {
    let table = append.table;
    parts(catalog, part, append).map_or_else(Action::Rejected, |parts| Action::Rows(AppendRows { table, parts }))
}

fn parts(catalog: &Catalog, part: PartitionId, append: Append) -> Result<Vec<AppendPart>, String> {
    let (table, version) = (append.table, append.version);
    if !catalog.knows(part, table) {
        return Err(format!("table {table} was dropped: create it again and send the rows again"));
    }
    if !catalog.learned.knows(part, table, version) {
        return Err(format!("version {version} of table {table} was never announced in this log"));
    }
    let lacked = catalog.physical(table).map_or(0, |it| it.missing_bytes(it.definition.width_at(version)));
    let packed = |sent: Part| {
        let bytes = batch::unpacked_bytes(&sent.data).map_err(|error| error.to_string())?;
        let bytes = bytes.saturating_add(lacked.saturating_mul(sent.rows as usize));
        let rows = EncodedRows { version, count: sent.rows, data: sent.data, bytes };
        Ok(AppendPart { key: sent.key, body: sent.body, rows })
    };
    append.parts.into_iter().map(packed).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, StringArray};
    use raftduck_model::{Column, ColumnType, Table};
    use raftduck_rows::arrow_schema;

    use super::*;

    /// Previously, only the columns that were sent counted. So nothing checked whether there was memory for the others.
    #[test]
    fn rows_of_an_older_version_count_with_the_columns_that_they_get() {
        const ROWS: usize = 100;
        const LONG: usize = 10_000;
        let column = |name: &str, kind| Column::new(name, kind);
        let columns = vec![column("a", ColumnType::BigInt), column("b", ColumnType::Varchar)];
        let (id, part) = (TableId(1), PartitionId(1));
        let table = Table { id, name: "t".into(), version: SchemaVersion(2), columns, ..Table::default() };
        let older = table.at(SchemaVersion(1));
        let default: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(LONG)]));
        let mut catalog = Catalog::default();
        catalog.set_physical(PhysicalTable::new(table, vec![None, Some(default)]));
        catalog.learn(part, id, older.version);

        let values: ArrayRef = Arc::new(Int64Array::from_iter_values(0..ROWS as i64));
        let sent = RecordBatch::try_new(arrow_schema::of_table(&older), vec![values]).unwrap();
        let data = batch::encode(&sent).unwrap();
        let parts = vec![Part { key: KeyDigest(1), body: BodyDigest(1), rows: ROWS as u32, data }];
        let bytes = append(&catalog, part, Append { table: id, version: older.version, parts }).bytes();
        assert!((ROWS * LONG..2 * ROWS * LONG).contains(&bytes), "{bytes} bytes");
    }
}
