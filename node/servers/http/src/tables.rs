//! `GET /v1/schema`, `GET /v1/tables` and `GET /v1/tables/{table}`.

use std::time::Duration;

use axum::extract::{Request, State};
use raftduck_control::caller::Role;
use raftduck_control::{Code, Problem, table_bytes, table_info, tables_answer};
use raftduck_model::Table;
use raftduck_model::access::{Privileges, RowTest, Securable};
use raftduck_sql::dump;
use raftduck_wire::http::{SchemaAnswer, TableInfo, TablesAnswer};
use tokio::time::timeout;

use super::internal_query::run_query;
use super::openapi::Operation;
use super::uri::Names;
use super::{Answered, App, RequestOrigin, json, sender};

pub(super) async fn all(request: Request) -> Answered {
    let origin = sender(&request)?;
    let meta = origin.session.catalog().await?;
    Ok(json(&tables_answer(&meta)))
}

pub(super) async fn schema(State(app): State<App>, request: Request) -> Answered {
    let origin = sender(&request)?;
    let meta = origin.session.catalog().await?;
    let meta = app.control.with_current_sequences(meta.catalog.clone()).await?;
    let meta = app.control.with_replayable_definitions(meta).await?;
    let write = move || SchemaAnswer { tables: dump::tables(&meta), views: dump::views(&meta) };
    Ok(json(&tokio::task::spawn_blocking(write).await.map_err(|error| Problem::internal(&error))?))
}

pub(super) async fn one(State(app): State<App>, Names(name): Names<String>, request: Request) -> Answered {
    let origin = sender(&request)?;
    let meta = origin.session.catalog().await?;
    let table = meta.table_by_path(&name).ok_or_else(|| Problem::no_such_table(&name))?;
    let (rights, on) = (origin.session.bearer().rights(), Securable::relation(&table.qualified_name()));
    let may_read = meta.access.check(&rights, &on, Privileges::SELECT).is_ok()
        && meta.access.condition(&rights, &on, &[RowTest::SELECT]).is_none();
    let (rows, bytes) =
        tokio::join!(timeout(COUNTING, count(table, origin)), table_bytes(&app.control, table.id, PATIENCE));
    let rows = rows.ok().flatten();
    let bytes = bytes.filter(|_| may_read);
    Ok(json(&TableInfo { rows, bytes, ..table_info(table, &meta) }))
}

/// If counting the rows takes longer, their number is left out: other statements of the same token may use all its
/// turns.
const COUNTING: Duration = Duration::from_secs(30);
/// A store does not read rows to determine a table's size, but if it is busy, its queries have to wait.
const PATIENCE: Duration = Duration::from_secs(5);

/// The number of a table's rows. `None` if not all partitions answer now.
async fn count(table: &Table, sender: RequestOrigin) -> Option<u64> {
    let sql = format!("SELECT count(*) FROM {}", table.qualified_name().sql());
    let found = run_query(sender, sql, Vec::new(), None).await.ok().filter(|found| !found.coverage.is_partial())?;
    found.rows.first()?.first()?.as_u64()
}

pub(super) fn about_all() -> Operation {
    let about = Operation::of(Role::Read, "Lists the tables with their columns");
    about.answers::<TablesAnswer>("By name").fails(&[Code::NotReady, Code::NoLeader])
}

pub(super) fn about_schema() -> Operation {
    let about = Operation::of(Role::Read, "Writes the statements that create all schemas, tables and other objects");
    about.answers::<SchemaAnswer>("Two scripts").fails(&[Code::NotReady, Code::NoLeader])
}

pub(super) fn about_one() -> Operation {
    Operation::of(Role::Read, "Shows one table, with its number of rows and its size where that can be told")
        .name("table", "readings", "The table's name")
        .answers::<TableInfo>("The table")
        .fails(&[Code::NoSuchTable, Code::NotReady, Code::NoLeader])
}
