//! Takes the snapshots of the tables that a statement reads at an earlier time, or whose changes it reads.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use raftduck_model::time_travel::PastRows;
use raftduck_model::{Stamp, Table};
use raftduck_txn::{TableSnapshot, Visibility};
use raftduck_wire::proto::store::QueryError;
use raftduck_wire::proto::store::query_error::Code;

use super::{failure, not_ready};
use crate::Indexes;
use crate::transactions::snapshot::Reader;

/// How far the clock of a gateway may be ahead of this store's.
const MAX_CLOCK_OFFSET: Duration = Duration::from_secs(2);

/// `visibility` is the statement's own. Raises `bounds` to the entries up to which the partitions have to be read.
pub(super) async fn snapshots(
    reader: Reader<'_>,
    tables: &[Table],
    visibility: &Visibility,
    bounds: &mut Indexes,
) -> Result<BTreeMap<String, TableSnapshot>, QueryError> {
    let mut snapshots = BTreeMap::new();
    for (table, rows) in tables.iter().filter_map(|table| Some((table, table.time_travel?.rows))) {
        let reader = Reader { tables: slice::from_ref(&table.id), own: None, ..reader };
        if let Some(since) = rows.since().filter(|since| *since > visibility.stamp) {
            wait_until_past(reader, since).await?;
        }
        let stamp = if let PastRows::At(stamp) = rows { stamp } else { visibility.stamp };
        let snapshot = Reader { stamp: Some(stamp), ..reader }.snapshot(bounds.clone()).await;
        let (visibility, reached) = snapshot.map_err(|groups| not_ready(&groups))?;
        *bounds = reached;
        let commits = match rows {
            PastRows::Changes { after: Some(after), .. } => reader.commits_between(after, stamp).await,
            PastRows::Changes { after: None, .. } | PastRows::At(_) => Ok(Vec::new()),
        };
        let commits = commits.map_err(|groups| not_ready(&groups))?;
        snapshots.insert(table.name.clone(), TableSnapshot { visibility, commits });
    }
    Ok(snapshots)
}

/// A snapshot closes the partitions at its stamp. One from the future would move their stamps ahead of the clocks.
async fn wait_until_past(reader: Reader<'_>, stamp: Stamp) -> Result<(), QueryError> {
    if reader.groups.iter().any(|local| local.closed_at(stamp).is_some()) {
        return Ok(());
    }
    let ahead = Duration::from_micros(stamp.unix_micros().saturating_sub((reader.member.config.wall_clock)()));
    if ahead > MAX_CLOCK_OFFSET {
        let detail = format!("the time or position is {} s in the future, by the clock of a worker", ahead.as_secs());
        return Err(failure(Code::Statement, detail));
    }
    if !ahead.is_zero() {
        tokio::time::sleep(ahead).await;
    }
    Ok(())
}

/// Call it after the read has begun, since history may expire until then.
pub(super) fn check_histories(reader: Reader<'_>, tables: &[Table]) -> Result<(), QueryError> {
    let is_too_old = |table: &&Table| {
        let since = table.time_travel.and_then(|travel| travel.rows.since());
        since.is_some_and(|since| !Reader { tables: slice::from_ref(&table.id), ..reader }.has_history(since))
    };
    let Some(table) = tables.iter().find(is_too_old) else { return Ok(()) };
    let name = reader.member.meta.borrow().tables.get(&table.id).map(Table::qualified_name);
    let name = name.map_or_else(|| table.name.clone(), |name| name.to_string());
    Err(failure(Code::SnapshotTooOld, format!("the history of table {name:?} does not reach back so far")))
}
