//! Lets a repetition split its rows as the first attempt did, although volatile defaults decide about that.

use arrow::array::RecordBatch;
use bytes::Bytes;
use raftduck_cluster::control::Control;
use raftduck_cluster::route::{Part, SplitError};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::hash::key_digest;
use raftduck_model::{BodyDigest, ColumnType, Table};
use raftduck_rows::{arrow_schema, batch};
use raftduck_sql::expression::columns_read;
use tokio::time::Instant;

use crate::key::home_of;

/// Whether a column's values may decide about the partition of a row, or about its size.
pub fn affects_split(table: &Table, position: usize) -> bool {
    let varies = |kind: &ColumnType| {
        !arrow_schema::data_type(kind).is_primitive() && !matches!(kind, ColumnType::Uuid | ColumnType::Boolean)
    };
    let mut generated = table.columns.iter().filter_map(|column| column.generated.as_deref());
    table.key() == Some(position)
        || table.primary_key_positions().contains(&position)
        || table.columns.get(position).is_some_and(|column| varies(&column.kind))
        || generated.any(|sql| columns_read(sql, table).contains(&position))
}

/// Records a number under a client's key and `name`, unless one is recorded. Returns the one that is recorded then. It is
/// the digest of a part without rows in the key's home partition, so it is kept as long as the key.
pub async fn remember(
    control: &Control,
    table: &Table,
    key: &str,
    name: &str,
    number: u64,
    deadline: Instant,
) -> Result<u64, WriteError> {
    let mut part = Part {
        partition: home_of(control, key)?,
        key: key_digest(table.id, &format!("{key}\0drawn {name}")),
        digest: BodyDigest(number),
        rows: 0,
        data: batch::encode(&RecordBatch::new_empty(arrow_schema::of_table(table))).map_err(SplitError::from)?,
        gone: Bytes::new(),
    };
    loop {
        let Err(error) = control.router.register(table, part.clone(), deadline).await else { return Ok(part.digest.0) };
        // The other number may not be committed yet, so it is sent too.
        part.digest = error
            .remembered()
            .filter(|other| *other != part.digest)
            .ok_or_else(|| WriteError::Unwritten(error.nothing_written()))?;
    }
}
