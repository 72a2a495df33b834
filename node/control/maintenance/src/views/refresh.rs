//! Refreshes a view under its lease, and records how that went.

use std::time::Duration;

use raftduck_cluster::catalog;
use raftduck_cluster::lease::Lease;
use raftduck_model::catalog::MaterializedView;
use raftduck_model::meta::Meta;
use raftduck_query::materialized::joins::Inputs;
use raftduck_query::materialized::record::{Record, try_lease};
use raftduck_query::prepare::clock;
use raftduck_query::{Execution, StatementError};
use tokio::time::sleep;

use super::storage::{ViewStorage, dropped};
use super::{complete, incremental};

/// How often a statement checks whether another refresh has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The most of an error that is recorded.
const ERROR_CHARS: usize = 1_000;

/// Refreshes the view with this key, after any refresh that is running.
pub(super) async fn now(work: Execution<'_>, key: &str) -> Result<(), StatementError> {
    loop {
        if let Some(lease) = try_lease(work, key).await? {
            return lease.during(Box::pin(refresh(work, key, &lease, true))).await;
        }
        if work.asked.time_left() < POLL_INTERVAL {
            return Err(work.asked.timeout_error());
        }
        work.asked.unless_cancelled(sleep(POLL_INTERVAL)).await?;
    }
}

/// Refreshes the view if that is due, and no other gateway does it. Otherwise this writes nothing.
pub(super) async fn if_due(work: Execution<'_>, meta: &Meta, view: MaterializedView<'_>) -> Result<(), StatementError> {
    if is_due(work, meta, view, &Record::load(work, view.key()).await?).await?
        && let Some(lease) = try_lease(work, view.key()).await?
    {
        lease.during(Box::pin(refresh(work, view.key(), &lease, false))).await?;
    }
    Ok(())
}

async fn is_due(
    work: Execution<'_>,
    meta: &Meta,
    view: MaterializedView<'_>,
    record: &Record,
) -> Result<bool, StatementError> {
    if view.interval().is_some_and(|interval| has_passed(record, interval)) {
        return Ok(true);
    }
    // Refreshes of the segments are spaced, so that a segment has time to show whether it changes.
    let Some(incremental) = view.incremental().filter(|_| has_passed(record, incremental::INTERVAL)) else {
        return Ok(false);
    };
    let inputs = Inputs::of(work, meta, view, incremental)?;
    Ok(record.error.is_some() || !record.is_current(meta, &inputs) || incremental::is_due(&inputs, record).await?)
}

fn has_passed(record: &Record, time: Duration) -> bool {
    record.refreshed.is_none_or(|refreshed| u128::from(clock().micros.abs_diff(refreshed)) >= time.as_micros())
}

async fn refresh(work: Execution<'_>, key: &str, lease: &Lease, is_forced: bool) -> Result<(), StatementError> {
    // The last holder of the lease may have changed both.
    let meta = catalog::newest_view(work.control, work.asked.deadline).await?.meta.clone();
    let (view, mut record) = (meta.materialized_view(key).ok_or_else(dropped)?, Record::load(work, key).await?);
    if !is_forced && !has_passed(&record, view.interval().unwrap_or(incremental::INTERVAL)) {
        return Ok(());
    }
    let (storage, began) = (ViewStorage { work, view, within: None }, clock().micros);
    let refreshed = async {
        let Some(incremental) = view.incremental() else { return complete::refresh(storage).await };
        let inputs = Inputs::of(work, &meta, view, incremental)?;
        incremental::Refresh { storage, meta: &meta, inputs, lease, record: &mut record }.run(is_forced).await
    }
    .await;
    record.error = refreshed.as_ref().err().map(|error| error.to_string().chars().take(ERROR_CHARS).collect());
    record.refreshed = if refreshed.is_ok() { Some(began) } else { record.refreshed };
    let saved = record.save(lease, key).await;
    refreshed.and(saved)
}
