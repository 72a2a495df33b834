//! Limits a statement that searches again to the rows that it has found first, as in PostgreSQL.
//!
//! Rows are recognised by their primary keys. If one of these is gone, its row may have any other now, so all rows that
//! match count.

use std::collections::HashSet;

use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::UInt64Type;
use raftduck_query::error::internal;
use raftduck_query::gather::gather;
use raftduck_query::{Execution, StatementError};

use super::search::Search;

/// The most keys that are looked for. More count as gone.
const MAX_MISSING_KEYS: usize = 1_024;

/// The hashes of the primary keys of a search's rows, in their order.
pub(super) struct FoundKeys(Vec<u64>);

impl FoundKeys {
    /// Takes the last column from the rows.
    pub(super) fn take(found: &mut [RecordBatch]) -> Self {
        let mut keys = Vec::new();
        for rows in found {
            let hashes = rows.remove_column(rows.num_columns().saturating_sub(1));
            keys.extend(hashes.as_primitive_opt::<UInt64Type>().map_or(&[][..], |hashes| hashes.values()));
        }
        Self(keys)
    }

    /// Leaves out those of a later search's rows that this one has not found.
    pub(super) async fn retain(
        &self,
        search: &Search<'_>,
        later: &Self,
        found: Vec<RecordBatch>,
    ) -> Result<Vec<RecordBatch>, StatementError> {
        let [first, again] = [self, later].map(|keys| HashSet::<u64>::from_iter(keys.0.iter().copied()));
        if again.is_subset(&first) || !all_exist(search, first.difference(&again).copied().collect()).await? {
            return Ok(found);
        }
        let mut are_first = later.0.iter().map(|key| first.contains(key));
        let filter = |rows: &RecordBatch| {
            let mask = BooleanArray::from(Vec::from_iter(are_first.by_ref().take(rows.num_rows())));
            filter_record_batch(rows, &mask).map_err(internal)
        };
        found.iter().map(filter).collect()
    }
}

async fn all_exist(search: &Search<'_>, keys: Vec<u64>) -> Result<bool, StatementError> {
    if keys.is_empty() || keys.len() > MAX_MISSING_KEYS {
        return Ok(keys.is_empty());
    }
    let sql = search.query_of_keys(&keys);
    let asked = search.request_for(&sql, None).for_part(&sql.text);
    let (rows, _) = gather(Execution { asked: &asked, ..search.work }, || search.view_now(), &sql.text).await?;
    Ok(rows.iter().map(RecordBatch::num_rows).sum::<usize>() >= keys.len())
}
