//! Deletes the expired rows of tables with a retention.
//!
//! Every gateway does so at times of its own. They need no coordination: a row is deleted only once, and a search that
//! finds none reads little more than the statistics of row groups.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use raftduck_model::ident::quote;
use raftduck_model::table_options::Retention;
use raftduck_model::{TableId, limits};
use raftduck_sql::head::ParsedStatement;
use tokio::time::{Instant, sleep};

use super::RowChange;
use crate::caller::{Bearer, Bodies, Caller, Role};
use crate::catalog;
use crate::control::Control;
use crate::meter::Meter;
use crate::problem::Problem;
use crate::statement::names::with_named_tables;
use crate::statement::{Execution, Options, Params, RequestContext, Statement, StatementRequest, Statements};

/// A table is searched this often within its retention, but within the following intervals.
const SEARCHES: u32 = 16;
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(600);

/// Never returns.
pub(crate) async fn enforce_retention(control: &Control, statements: &Statements, bodies: &Bodies) {
    // The next search of each table. A changed retention is due at once.
    let mut due: BTreeMap<(TableId, Duration), Instant> = BTreeMap::new();
    loop {
        sleep(MIN_INTERVAL).await;
        let meta = control.view().meta.clone();
        let tables = meta.tables.values().filter_map(|table| Some((table.id, table.retention()?.age)));
        due = tables.map(|table| (table, due.get(&table).copied().unwrap_or_else(Instant::now))).collect();
        for (&(table, age), next) in &mut due {
            if *next > Instant::now() || !control.view().reaches_all_leaders() {
                continue;
            }
            match Box::pin(expire(control, statements, bodies, table)).await {
                Ok(rows) => tracing::debug!(%table, rows, "expired rows were deleted"),
                Err(problem) => {
                    tracing::warn!(%table, error = problem.body().detail, "expired rows are left for later")
                }
            }
            *next = Instant::now() + (age / SEARCHES).min(MAX_INTERVAL).mul_f64(rand::random_range(0.5..1.0));
        }
    }
}

/// Deletes by the newest catalog and the table's id, since the retention may have become longer, and another table may
/// take the name.
async fn expire(control: &Control, statements: &Statements, bodies: &Bodies, id: TableId) -> Result<u64, Problem> {
    let now = Timestamp::now();
    let view = catalog::newest_view(control, control.deadline()).await?;
    let Some((table, partitions)) = view.meta.tables.get(&id).zip(view.meta.partition_count()) else { return Ok(0) };
    let Some(Retention { column, age }) = table.retention() else { return Ok(0) };
    let cutoff = now.checked_sub(age).map_err(|error| Problem::internal(&error))?;
    let sql = format!("DELETE FROM expiring WHERE {} < CAST('{cutoff:.3}' AS {})", quote(&column.name), column.kind);

    let options = Options { timeout: Some(limits::STATEMENT_TIME), ..Options::default() };
    let call = RequestContext::of(Bearer::new(Caller::Jobs, Role::Write), Meter::default());
    let call = RequestContext { room: bodies.growing(Caller::Jobs, 0)?, ..call };
    let asked = StatementRequest::new(&Statement::parse(&sql)?, Params::default(), &options, call)?;
    let ParsedStatement::Change(head) = &*asked.head else { return Ok(0) };
    let work = Execution { control, statements, asked: &asked };
    Ok(RowChange::new(work, head, &with_named_tables(&view, &sql), table, partitions).run_once().await?.0)
}
