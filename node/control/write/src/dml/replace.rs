//! Makes the part that replaces stored rows.

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use bytes::BytesMut;
use raftduck_cluster::route::Part;
use raftduck_model::table::HIDDEN_BYTES;
use raftduck_model::{BodyDigest, KeyDigest, PartitionId, RowIds, limits};
use raftduck_query::StatementError;
use raftduck_query::error::internal;
use raftduck_rows::batch;

use super::found::RowId;

/// The most bytes of a row's id. Ids are that long if the rows come from log entries that are far apart.
const ID_BYTES: usize = 12;
/// The most rows that one log entry deletes.
pub const DELETIONS_PER_ENTRY: usize = limits::REWRITE_BYTES / ID_BYTES;
const _: () = assert!(DELETIONS_PER_ENTRY <= limits::REWRITTEN_ROWS);

pub fn take(rows: &RecordBatch, wanted: impl IntoIterator<Item = u32>) -> Result<RecordBatch, StatementError> {
    take_record_batch(rows, &UInt32Array::from(Vec::from_iter(wanted))).map_err(internal)
}

/// The part that deletes the rows `gone` and inserts `new`, without a key and a digest.
///
/// # Errors
/// [`StatementError::TooLarge`] if that is too much for one log entry.
pub fn replacement(
    partition: PartitionId,
    new: &RecordBatch,
    gone: impl Iterator<Item = RowId>,
) -> Result<Part, StatementError> {
    let (ids, mut gone) = (RowIds::new(gone.map(|id| (id.entry, id.place)).collect()), BytesMut::new());
    if ids.rows() > 0 {
        ids.encode(&mut gone);
    }
    let (data, rows) = (batch::encode(new).map_err(internal)?, new.num_rows());
    // Computed like on the leader, which refuses entries that exceed the limit when unpacked.
    let unpacked = batch::unpacked_bytes(&data).unwrap_or(usize::MAX).saturating_add(HIDDEN_BYTES * rows);
    if ids.rows() > limits::REWRITTEN_ROWS
        || data.len() > limits::ENTRY_BYTES
        || data.len() + gone.len() > limits::REWRITE_BYTES
        || unpacked > limits::PART_BYTES
    {
        let detail = format!(
            "{rows} rows of partition {partition} would change, which take {} KiB, and {} MiB uncompressed: at most {} \
             rows, {} KiB and {} MiB of a partition change at once, so write several statements with fewer rows",
            (data.len() + gone.len()).div_ceil(1024),
            batch::value_bytes(new).div_ceil(1 << 20),
            limits::REWRITTEN_ROWS,
            limits::ENTRY_BYTES / 1024,
            limits::PART_BYTES >> 20
        );
        return Err(StatementError::TooLarge { detail, offset: None });
    }
    Ok(Part { partition, key: KeyDigest(0), digest: BodyDigest(0), rows: rows as u32, data, gone: gone.freeze() })
}
