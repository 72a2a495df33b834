//! Deletes the expired rows of tables with a retention.
//!
//! Every gateway does so at times of its own. They need no coordination: a row is deleted only once, and a search that
//! finds none reads little more than the statistics of row groups.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use jiff::Timestamp;
use raftduck_cluster::catalog;
use raftduck_cluster::control::Control;
use raftduck_cluster::transaction::{Claim, begin_attempt};
use raftduck_cluster::waiter::WaitOptions;
use raftduck_legacy::WritePath;
use raftduck_model::TableId;
use raftduck_model::catalog::Expired;
use raftduck_model::table_options::Retention;
use raftduck_query::{Execution, StatementRequest, Statements};
use raftduck_request::caller::Bodies;
use raftduck_request::problem::Code;
use raftduck_request::problem::Problem;
use raftduck_sql::materialized::expired;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::views::expire_with_history;

/// A table is searched this often within its retention, but within the following intervals.
const SEARCHES: u32 = 16;
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(600);
/// Tables are searched one after the other. One that is in use leaves that line after this time, and waits by itself.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest time until a table is tried again that was still in use.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Never returns.
pub fn enforce_retention<'a>(
    control: &'a Control,
    statements: &'a Statements,
    bodies: &'a Bodies,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let line = &Mutex::new(());
        // The next search of each table, or none while one runs. A changed retention is due at once.
        let mut due: BTreeMap<(TableId, Duration), Option<Instant>> = BTreeMap::new();
        let mut searches = FuturesUnordered::new();
        loop {
            let mut pause = pin!(sleep(MIN_INTERVAL));
            loop {
                tokio::select! {
                    Some((table, next)) = searches.next() => { due.insert(table, Some(next)); }
                    () = &mut pause => break,
                }
            }
            let (view, now) = (control.view(), Instant::now());
            let tables = view.meta.tables.values().filter_map(|table| Some((table.id, table.retention()?.age)));
            due = tables.map(|table| (table, due.get(&table).copied().unwrap_or(Some(now)))).collect();
            for (&(table, age), next) in &mut due {
                if next.take_if(|next| *next <= now && view.reaches_all_leaders()).is_some() {
                    searches.push(search(control, statements, bodies, line, table).map(move |longest| {
                        let interval = (age / SEARCHES).min(longest);
                        ((table, age), Instant::now() + interval.mul_f64(rand::random_range(0.5..1.0)))
                    }));
                }
            }
        }
    })
}

/// Returns the longest time until the next search.
async fn search(
    control: &Control,
    statements: &Statements,
    bodies: &Bodies,
    line: &Mutex<()>,
    table: TableId,
) -> Duration {
    let attempt = |lock_timeout| Box::pin(expire(control, statements, bodies, table, lock_timeout));
    let is_in_use = |problem: &Problem| {
        matches!(problem.code(), Code::Conflict | Code::Deadlock | Code::TableDropped | Code::StatementTimeout)
    };
    let place = line.lock().await;
    let mut outcome = attempt(Some(LOCK_TIMEOUT)).await;
    drop(place);
    if outcome.as_ref().is_err_and(is_in_use) {
        outcome = attempt(None).await;
    }
    match &outcome {
        Ok(rows) => tracing::debug!(%table, rows, "expired rows were deleted"),
        Err(problem) => tracing::warn!(%table, error = problem.body().detail, "expired rows are left for later"),
    }
    if outcome.as_ref().is_err_and(is_in_use) { RETRY_INTERVAL } else { MAX_INTERVAL }
}

/// Deletes by the newest catalog and the table's id, since the retention may have become longer, and another table may
/// take the name.
async fn expire(
    control: &Control,
    statements: &Statements,
    bodies: &Bodies,
    id: TableId,
    lock_timeout: Option<Duration>,
) -> Result<u64, Problem> {
    let control = &control.outside().for_statement(WaitOptions { lock_timeout, ..Default::default() });
    catalog::newest_view(control, control.deadline()).await?;
    begin_attempt(control, None, &|_| Some((id, Claim::Shared)), control.deadline()).await?;
    let (now, view) = (Timestamp::now(), control.view());
    let Some(table) = view.meta.tables.get(&id) else { return Ok(0) };
    let Some(Retention { column, age }) = table.retention() else { return Ok(0) };
    let has_history = view.meta.materialized_views().any(|view| view.keeps_history_of(table));
    // Each batch of a history has rows of its own for the groups that it touches, so fewer batches make it smaller.
    let step = if has_history { (age / SEARCHES).as_millis() as i64 } else { 1 };
    let millis = now.as_millisecond() - age.as_millis() as i64;
    let cutoff =
        Timestamp::from_millisecond(millis - millis.rem_euclid(step)).map_err(|error| Problem::internal(&error))?;
    let cutoff = format!("CAST('{cutoff:.3}' AS {})", column.kind);
    let rows = Expired { column: column.name.clone(), cutoff, until: None };

    let asked = StatementRequest::background(bodies)?;
    let work = Execution { control, statements, asked: &asked };
    Ok(if has_history {
        expire_with_history(work, &view.meta, table, rows).await?
    } else {
        WritePath::of(work.control).delete_where(work, &view, table, &expired(&rows), None).await?
    })
}
