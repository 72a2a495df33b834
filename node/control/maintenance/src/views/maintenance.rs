//! Refreshes views in the background. Every gateway checks each view, and the first to find a refresh due does it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use raftduck_cluster::catalog;
use raftduck_cluster::control::Control;
use raftduck_model::catalog::MaterializedView;
use raftduck_query::materialized::record::{Record, try_lease};
use raftduck_query::{Execution, StatementError, StatementRequest, Statements};
use raftduck_request::caller::Bodies;
use raftduck_request::problem::Problem;
use tokio::time::{Instant, sleep};

use super::{incremental, refresh};

const TICK: Duration = Duration::from_secs(1);
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(30);
/// A gateway leaves an incremental view alone for this many times as long as it has worked on it.
const REST_FACTOR: u32 = 4;

/// Never returns.
pub fn maintain_views<'a>(control: &'a Control, statements: &'a Statements, bodies: &'a Bodies) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        // A long complete refresh must not hold up the incremental views.
        tokio::join!(maintain(control, statements, bodies, true), maintain(control, statements, bodies, false));
    })
}

async fn maintain(control: &Control, statements: &Statements, bodies: &Bodies, are_incremental: bool) {
    // The next check of each view, by its key.
    let mut due: BTreeMap<String, Instant> = BTreeMap::new();
    loop {
        sleep(TICK).await;
        let meta = control.view().meta.clone();
        for view in meta.materialized_views().filter(|view| view.incremental().is_some() == are_incremental) {
            due.entry(view.key().to_owned()).or_insert_with(Instant::now);
        }
        for (key, next) in std::mem::take(&mut due) {
            let began = Instant::now();
            if next > began || !control.view().reaches_all_leaders() {
                due.insert(key, next);
                continue;
            }
            let pause = match Box::pin(check(control, statements, bodies, &key)).await {
                Ok(None) => continue,
                Ok(Some(pause)) if are_incremental => pause.max(began.elapsed() * REST_FACTOR),
                Ok(Some(pause)) => pause,
                Err(problem) => {
                    let name = meta.materialized_view(&key).map(|view| view.object.name.to_string());
                    tracing::warn!(view = name, error = problem.body().detail, "a materialized view was not refreshed");
                    PAUSE_AFTER_ERROR
                }
            };
            due.insert(key, Instant::now() + pause);
        }
    }
}

/// Returns the time until the next check. None if the view is gone.
async fn check(
    control: &Control,
    statements: &Statements,
    bodies: &Bodies,
    key: &str,
) -> Result<Option<Duration>, Problem> {
    let asked = StatementRequest::background(bodies)?;
    let (work, meta) = (Execution { statements, control, asked: &asked }, control.view().meta.clone());
    let Some(view) = meta.materialized_view(key) else { return Ok(forget(work, key).await?) };
    if view.incremental().is_some() || view.interval().is_some() {
        refresh::if_due(work, &meta, view).await?;
    }
    Ok(Some(pause(view)))
}

fn pause(view: MaterializedView<'_>) -> Duration {
    view.interval().map_or(incremental::INTERVAL, |interval| (interval / 10).min(incremental::INTERVAL))
}

/// Deletes the record of a view that was dropped.
async fn forget(work: Execution<'_>, key: &str) -> Result<Option<Duration>, StatementError> {
    let is_gone = catalog::newest_view(work.control, work.asked.deadline).await?.meta.materialized_view(key).is_none();
    match if is_gone { try_lease(work, key).await? } else { None } {
        Some(lease) => lease.during(Record::delete(&lease, key)).await.map(|()| None),
        None => Ok(Some(TICK)),
    }
}
